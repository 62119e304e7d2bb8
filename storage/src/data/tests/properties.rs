//! Random writes, flushes and crashes, compared with the model.

use super::*;

proptest! {
    #![proptest_config(ProptestConfig::with_cases(40))]

    #[test]
    fn reads_agree_with_a_map_of_versions(
        batches in prop::collection::vec(prop::collection::vec(step(), 1..40), 1..8),
        probes in prop::collection::vec((key(), range(), time()), 20),
    ) {
        in_virtual_time(|env, disk| async move {
            let store = open(&env, &disk);
            let mut model = Model::new();
            let mut past = vec![];
            for steps in &batches {
                past.push((store.snapshot().expect("readable"), model.clone()));
                let mut batch = WriteBatch::new();
                for step in steps {
                    add(&mut batch, step);
                    apply(&mut model, step);
                }
                store.commit(batch).expect("no fault");
            }
            past.push((store.snapshot().expect("readable"), model));
            for (snapshot, model) in &past {
                for (key, range, at) in &probes {
                    check(snapshot, model, key, range, *at);
                }
            }
        });
    }

    /// Most versions arrive in order, as commits do, and so move to the history.
    #[test]
    fn reads_follow_the_history(
        steps in prop::collection::vec((step(), prop::bool::weighted(0.95), 0..8_u8), 1..240),
        probes in prop::collection::vec((key(), range(), time()), 8),
    ) {
        in_virtual_time(|env, disk| async move {
            let (store, mut model, mut batch) = (open(&env, &disk), Model::new(), WriteBatch::new());
            for (number, (mut step, is_in_order, then)) in (0_u64..).zip(steps) {
                if let Step::Put(key, ts, _) = &mut step {
                    key.truncate(1);
                    let now = at(number * TICK / 8);
                    *ts = if is_in_order { now } else { now.min(*ts) };
                }
                add(&mut batch, &step);
                apply(&mut model, &step);
                if then > 1 {
                    continue;
                }
                store.commit(std::mem::take(&mut batch)).expect("no fault");
                if then == 0 {
                    flush(&store).await.expect("no fault");
                }
                let snapshot = store.snapshot().expect("readable");
                for (key, range, at) in &probes {
                    check(&snapshot, &model, &key[..key.len().min(1)], range, *at);
                }
                let all = all_versions(&model, &KeyRange::all());
                let size = all.iter().map(|(key, _, row)| estimate::weight(key, row.as_deref()));
                let measured = Sizes::new().estimate(&snapshot, &mut [KeyRange::all()].iter());
                assert_eq!(measured.expect("readable"), [size.sum::<u64>()]);
                // Nothing is left in the history that no link leads to.
                let stored = &snapshot.inner.layers.stored;
                let moved = stored.history.as_ref().map_or(0, |it| it.len().unwrap());
                assert!(stored.rows.len().unwrap() + moved <= all.len() as u64);
            }
        });
    }

    /// The model has a loaded row only once it is published.
    #[test]
    fn provisional_rows_read_like_versions_at_their_commit(
        (loaded, ended, commits) in (range(), range(), any::<bool>()),
        keys in prop::collection::btree_set(key(), 0..13),
        [before, after] in prop::array::uniform2(prop::collection::vec((step(), any::<bool>()), 0..12)),
        probes in prop::collection::vec((key(), range(), time()), 12),
    ) {
        in_virtual_time(|env, disk| async move {
            let (store, mut model, mut batch) = (open(&env, &disk), Model::new(), WriteBatch::new());
            let (commit, mut now) = (at(10 * TICK), 10 * TICK);
            let mut hidden: Vec<_> = keys.iter().filter(|key| loaded.contains(key)).collect();
            batch.hide_provisional(loaded.clone());
            hidden.iter().for_each(|key| batch.put_provisional(key, key));
            for (steps, is_ended) in [(before, false), (after, true)] {
                if is_ended && commits {
                    batch.publish_provisional(ended.clone(), commit);
                    for key in hidden.iter().filter(|key| ended.contains(key)) {
                        apply(&mut model, &Step::Put((*key).clone(), commit, Some((*key).clone())));
                    }
                } else if is_ended {
                    batch.discard_provisional(ended.clone());
                }
                for (mut step, flushes) in steps.into_iter().chain([(Step::Clear(KeyRange::point([7])), true)]) {
                    now += TICK / 2;
                    match &mut step {
                        Step::Put(_, ts, _) => *ts = at(now),
                        Step::Clear(range) => hidden.retain(|key| !range.contains(key)),
                        // It may remove a hidden row that was replaced, whose load then cannot commit.
                        Step::Collect(..) if !is_ended => continue,
                        Step::Collect(..) => {}
                    }
                    add(&mut batch, &step);
                    apply(&mut model, &step);
                    store.commit(std::mem::take(&mut batch)).expect("no fault");
                    if flushes {
                        flush(&store).await.expect("no fault");
                    }
                    for (key, range, at) in &probes {
                        check(&store.snapshot().expect("readable"), &model, key, range, *at);
                    }
                }
            }
            disk.crash(0);
            let found = open(&env, &disk).snapshot().expect("readable");
            check(&found, &model, b"", &KeyRange::all(), commit);
            assert_eq!(found.hidden_ranges(&ended), []);
            let stored = found.versions_with_hidden(&ended).expect("readable").flatten();
            assert_eq!(stored.collect::<Vec<_>>(), all_versions(&model, &ended));
        });
    }

    /// As during a flush, the versions are spread over the file and two memtables.
    #[test]
    fn reads_merge_all_layers(
        layers in prop::collection::vec(prop::collection::vec(step(), 0..40), 3),
        probes in prop::collection::vec((key(), range(), time()), 20),
    ) {
        in_virtual_time(|env, disk| async move {
            let (store, mut model) = (open(&env, &disk), Model::new());
            let (mut records, mut frozen) = (BTreeMap::new(), None);
            for (layer, steps) in layers.iter().enumerate() {
                let mut batch = WriteBatch::new();
                for step in steps {
                    let Step::Put(key, _, value) = step.clone() else { continue };
                    add(&mut batch, step);
                    apply(&mut model, step);
                    match value.clone() {
                        Some(value) => batch.put_record(key.clone(), value),
                        None => batch.delete_record(key.clone()),
                    }
                    records.insert(key, value);
                }
                store.commit(batch).expect("no fault");
                match layer {
                    0 => flush(&store).await.expect("no fault"),
                    1 => frozen = Some(store.shared.file.freeze()),
                    _ => {}
                }
            }
            let during = store.snapshot().expect("readable");
            store.shared.file.write(&frozen.expect("frozen"), None).expect("no fault");
            for snapshot in [during, store.snapshot().expect("readable")] {
                for (key, range, at) in &probes {
                    check(&snapshot, &model, key, range, *at);
                    let expected = records.iter().filter(|(name, _)| name.starts_with(key));
                    let expected = expected.filter_map(|(name, it)| Some((name.clone(), it.clone()?)));
                    assert!(snapshot.records(key).expect("readable").flatten().eq(expected));
                    assert_eq!(snapshot.record(key).expect("readable"), records.get(key).cloned().flatten());
                }
            }
        });
    }

    /// The power fails in the middle of anything: what is found is the state after some commit at
    /// or behind the last flush that was answered, whole.
    #[test]
    fn a_crash_keeps_what_was_flushed_and_tears_nothing(
        batches in prop::collection::vec((prop::collection::vec(step(), 1..9), any::<bool>()), 1..30),
        changes_left in 0..200_u64,
        seed: u64,
    ) {
        in_virtual_time(|env, disk| async move {
            let store = open(&env, &disk);
            disk.set_faults(DiskFaults {
                changes_left: Some(changes_left),
                ..DiskFaults::default()
            });
            let mut history = vec![Model::new()];
            let mut flushed = 0;
            for (number, (steps, flushes)) in (1_u64..).zip(&batches) {
                let mut batch = WriteBatch::new();
                let mut model = history.last().expect("never empty").clone();
                for step in steps {
                    add(&mut batch, step);
                    apply(&mut model, step);
                }
                batch.put_record(*b"applied", number.to_be_bytes());
                history.push(model);
                if store.commit(batch).is_err() {
                    break;
                }
                if *flushes && flush(&store).await.is_ok() {
                    flushed = number;
                }
            }
            disk.crash(seed);
            disk.set_faults(DiskFaults::default());
            let found = open(&env, &disk).snapshot().expect("readable");
            let applied = found.record(b"applied").expect("readable");
            let applied = applied.map_or(0, |bytes| {
                u64::from_be_bytes(bytes.try_into().expect("eight bytes"))
            });
            assert!(applied >= flushed, "{applied} applied, {flushed} flushed");
            let model = &history[usize::try_from(applied).expect("small")];
            check(&found, model, b"", &KeyRange::all(), Timestamp::MAX);
        });
    }
}

/// Steps that write runs of adjacent keys, most of them deletions, at times that are seconds apart.
fn runs() -> impl Strategy<Value = Vec<Step>> {
    let length = prop_oneof![1..3_u8, 16..90_u8];
    (0..120_u8, length, 0..12_u64, prop::bool::weighted(0.3)).prop_map(
        |(first, length, time, is_row)| {
            let put = |key| Step::Put(vec![key], at(time * 700_000_000), is_row.then(|| vec![key]));
            (first..first + length).map(put).collect()
        },
    )
}

proptest! {
    // Each case takes long.
    #![proptest_config(ProptestConfig::with_cases(ProptestConfig::default().cases / 4))]

    /// Scans of old, new and overlaid snapshots record spans, between writes of every kind.
    #[test]
    fn skipping_deleted_spans_hides_no_row(
        rounds in prop::collection::vec((runs(), 0..8_u8, 0..4_usize, 0..14_u64, 0..200_u8), 1..30),
    ) {
        in_virtual_time(|env, disk| async move {
            let (store, mut model, mut past) = (open(&env, &disk), Model::new(), Vec::new());
            for (steps, kind, age, time, start) in rounds {
                let (mut batch, mut next) = (WriteBatch::new(), model.clone());
                let collect = (kind == 0).then(|| Step::Collect(KeyRange::all(), at(time * 200_000_000)));
                for step in steps.iter().chain(&collect) {
                    add(&mut batch, step);
                    apply(&mut next, step);
                }
                if kind == 1 {
                    past.push((store.snapshot().unwrap().with(&batch), next));
                } else {
                    store.commit(batch).unwrap();
                    model = next;
                }
                if kind == 2 {
                    flush(&store).await.unwrap();
                }
                past.push((store.snapshot().unwrap(), model.clone()));
                let (old, then) = &past[past.len().saturating_sub(age + 1)];
                check(old, then, &[], &KeyRange::new([start], Some(vec![start.saturating_add(80)])), at(time * 700_000_000));
                check(old, then, &[], &KeyRange::all(), Timestamp::MAX);
                for time in [at(time * 700_000_000), Timestamp::MAX] {
                    check(&store.snapshot().unwrap(), &model, &[], &KeyRange::all(), time);
                }
            }
        });
    }
}
