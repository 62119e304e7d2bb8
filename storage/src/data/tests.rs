use std::collections::BTreeMap;
use std::sync::Arc;

use meridian_truetime::{CostModel, Env, EnvironmentExt, World};
use proptest::prelude::*;
use redb::ReadableTableMetadata;

use super::*;
use crate::disk::{DiskFaults, SimulatedDisk};
use crate::store::{Storage, StorageOptions};
use crate::writer::completion;

fn open(env: &Env, disk: &SimulatedDisk) -> DataStore {
    let disk = Arc::new(disk.clone());
    Storage::open(Env::clone(env), disk, StorageOptions::default()).expect("it opens").data
}

fn in_virtual_time<T: Future>(scenario: impl FnOnce(Env, SimulatedDisk) -> T) -> T::Output {
    World::run_virtual(1, CostModel::default(), |world| {
        scenario(world.node(1), SimulatedDisk::new())
    })
}

fn at(nanos: u64) -> Timestamp {
    Timestamp::from_nanos(nanos)
}

async fn flush(store: &DataStore) -> Result<(), StorageError> {
    let (done, completion) = completion();
    store.flush(done);
    completion.await
}

/// Versions by key and then time, as a person would keep them.
type Model = BTreeMap<Vec<u8>, BTreeMap<Timestamp, Option<Vec<u8>>>>;

#[derive(Clone, Debug)]
enum Step {
    Put(Vec<u8>, Timestamp, Option<Vec<u8>>),
    Clear(KeyRange),
    Collect(KeyRange, Timestamp),
}

/// Few keys, some a prefix of others, so that steps meet.
fn key() -> impl Strategy<Value = Vec<u8>> {
    prop::collection::vec(prop::sample::select(vec![0_u8, 1, 0xff]), 0..3)
}

/// About three of these make a period of the history.
const TICK: u64 = 3_000_000_000;

fn time() -> impl Strategy<Value = Timestamp> {
    prop_oneof![
        30 => (0..30_u64).prop_map(|tick| at(tick * TICK)),
        1 => Just(Timestamp::MIN),
        1 => Just(Timestamp::MAX),
    ]
}

fn range() -> impl Strategy<Value = KeyRange> {
    prop_oneof![
        Just(KeyRange::all()),
        (key(), prop::option::of(key())).prop_map(|(start, end)| KeyRange { start, end }),
        key().prop_map(KeyRange::prefix),
    ]
}

fn step() -> impl Strategy<Value = Step> {
    let value = prop_oneof![
        12 => prop::collection::vec(any::<u8>(), 0..4),
        // Too large to move to the history.
        1 => any::<u8>().prop_map(|byte| vec![byte; 5_000]),
    ];
    let value = prop::option::weighted(0.8, value);
    prop_oneof![
        40 => (key(), time(), value).prop_map(|(key, ts, value)| Step::Put(key, ts, value)),
        1 => range().prop_map(Step::Clear),
        3 => (range(), time()).prop_map(|(range, horizon)| Step::Collect(range, horizon)),
    ]
}

fn add(batch: &mut WriteBatch, step: &Step) {
    match step.clone() {
        Step::Put(key, ts, value) => batch.put(key, ts, value),
        Step::Clear(range) => batch.clear_range(range),
        Step::Collect(range, horizon) => batch.collect_garbage(range, horizon),
    }
}

fn apply(model: &mut Model, step: &Step) {
    match step {
        Step::Put(key, ts, value) => {
            model.entry(key.clone()).or_default().insert(*ts, value.clone());
        }
        Step::Clear(range) => model.retain(|key, _| !range.contains(key)),
        Step::Collect(range, horizon) => {
            for (_, versions) in model.iter_mut().filter(|(key, _)| range.contains(key)) {
                let newest = versions.range(..=*horizon).next_back();
                let Some((kept, value)) = newest.map(|(ts, value)| (*ts, value.clone())) else {
                    continue;
                };
                versions.retain(|ts, _| *ts > *horizon || *ts == kept && value.is_some());
            }
            model.retain(|_, versions| !versions.is_empty());
        }
    }
}

fn visible(model: &Model, range: &KeyRange, at: Timestamp) -> Vec<Row> {
    let keys = model.iter().filter(|(key, _)| range.contains(key));
    keys.filter_map(|(key, versions)| {
        let (ts, value) = versions.range(..=at).next_back()?;
        Some(Row { key: key.clone(), ts: *ts, value: value.clone()? })
    })
    .collect()
}

fn all_versions(model: &Model, range: &KeyRange) -> Vec<(Vec<u8>, Timestamp, Option<Vec<u8>>)> {
    let keys = model.iter().filter(|(key, _)| range.contains(key));
    keys.flat_map(|(key, versions)| {
        versions.iter().rev().map(|(ts, value)| (key.clone(), *ts, value.clone()))
    })
    .collect()
}

fn check(snapshot: &DataSnapshot, model: &Model, key: &[u8], range: &KeyRange, at: Timestamp) {
    let versions = model.get(key);
    let expected = versions.and_then(|versions| versions.range(..=at).next_back());
    let expected = expected.map(|(ts, value)| Version { ts: *ts, value: value.clone() });
    assert_eq!(snapshot.get(key, at).expect("readable"), expected);
    let newest = versions.and_then(|versions| versions.keys().next_back().copied());
    assert_eq!(snapshot.newest(key).expect("readable"), newest);

    let scan = |direction| {
        let rows = snapshot.scan(range, at, direction).expect("readable");
        rows.collect::<Result<Vec<_>, _>>().expect("readable")
    };
    let mut rows = visible(model, range, at);
    assert_eq!(scan(Direction::Forward), rows);
    rows.reverse();
    assert_eq!(scan(Direction::Backward), rows);

    let expected = all_versions(model, range);
    let found: Result<Vec<_>, _> = snapshot.versions(range).expect("readable").collect();
    assert_eq!(found.expect("readable"), expected);
    let soon = Timestamp::from_nanos(at.as_nanos().saturating_add(3 * TICK));
    for before in [Timestamp::MIN, at, soon, Timestamp::MAX] {
        let changed = expected.iter().any(|(_, ts, _)| *ts > at && *ts < before);
        assert_eq!(snapshot.changed_between(range, at, before).expect("readable"), changed);
    }
}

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

#[test]
fn reads_do_not_step_over_the_rows_of_an_uncommitted_load() {
    in_virtual_time(|env, disk| async move {
        let (store, all, mut batch) = (open(&env, &disk), KeyRange::all(), WriteBatch::new());
        batch.hide_provisional(all.clone());
        (0..1_000_u32).for_each(|key| batch.put_provisional(&key.to_be_bytes(), b"row"));
        store.commit(batch).expect("no fault");
        let (snapshot, before) = (store.snapshot().expect("readable"), merge::STEPS.get());
        check(&snapshot, &Model::new(), &[0; 4], &all, at(5));
        assert!(merge::STEPS.get() - before < 20, "{}", merge::STEPS.get() - before);
    });
}

#[test]
fn a_flush_outlives_a_crash_and_a_commit_alone_does_not() {
    in_virtual_time(|env, disk| async move {
        let store = open(&env, &disk);
        let mut batch = WriteBatch::new();
        batch.put(*b"a", at(1), Some(b"flushed".to_vec()));
        store.commit(batch).expect("no fault");
        flush(&store).await.expect("no fault");
        let mut batch = WriteBatch::new();
        batch.put(*b"b", at(2), Some(b"not flushed".to_vec()));
        store.commit(batch).expect("no fault");
        let snapshot = store.snapshot().expect("readable");
        assert!(snapshot.get(b"b", at(2)).expect("readable").is_some());
        disk.crash(0);
        let snapshot = open(&env, &disk).snapshot().expect("readable");
        assert!(snapshot.get(b"a", at(2)).expect("readable").is_some());
        assert!(snapshot.get(b"b", at(2)).expect("readable").is_none());
    });
}

#[test]
fn updates_do_not_spread_the_current_rows_over_more_pages() {
    in_virtual_time(|env, disk| async move {
        let store = open(&env, &disk);
        let mut pages = Vec::new();
        for round in 0..30_u8 {
            let mut batch = WriteBatch::new();
            for row in (0..900_u32).filter(|row| round == 0 || row % 3 == u32::from(round % 3)) {
                batch.put(row.to_be_bytes(), at(u64::from(round) * TICK), Some(vec![round; 300]));
            }
            store.commit(batch).expect("no fault");
            flush(&store).await.expect("no fault");
            pages.push(store.shared.file.layers().0.stored.rows.stats().unwrap().leaf_pages());
        }
        assert!(pages[29] <= pages[0] + pages[0] / 10, "{pages:?}");
    });
}

#[test]
fn a_read_of_the_past_of_a_hot_row_takes_few_seeks() {
    in_virtual_time(|env, disk| async move {
        let (store, mut batch) = (open(&env, &disk), WriteBatch::new());
        // Five minutes.
        for version in 0..3_000_u64 {
            batch.put(*b"hot", at(version * TICK / 30), Some(version.to_be_bytes().to_vec()));
        }
        store.commit(batch).expect("no fault");
        flush(&store).await.expect("no fault");
        for (version, seeks) in [(2_999_u64, 0), (2_990, 1), (7, 2)] {
            merge::STEPS.set(0);
            let found = store.snapshot().unwrap().get(b"hot", at(version * TICK / 30)).unwrap();
            assert_eq!(found.unwrap().value.unwrap(), version.to_be_bytes());
            assert_eq!(merge::STEPS.get(), 1 + seeks);
        }
    });
}

/// The first batch is larger than what waits in memory for the history.
#[test]
fn a_replica_snapshot_may_divide_the_versions_of_a_key_between_batches() {
    in_virtual_time(|env, disk| async move {
        let (store, mut model) = (open(&env, &disk), Model::new());
        let newest_first = (0..4_u8).flat_map(|key| (0..1_500).rev().map(move |ts| (key, ts)));
        let mut batches = vec![WriteBatch::new(); 3];
        for (number, (key, ts)) in newest_first.enumerate() {
            let step = Step::Put(vec![key], at(ts * TICK), Some(ts.to_be_bytes().repeat(400)));
            add(&mut batches[usize::from(number >= 4_800) + usize::from(number >= 5_000)], &step);
            apply(&mut model, &step);
        }
        store.replace(WriteBatch::new(), &mut batches.into_iter()).expect("no fault");
        flush(&store).await.expect("no fault");
        drop(store);
        env.sleep(std::time::Duration::from_millis(1)).await;
        let snapshot = open(&env, &disk).snapshot().expect("readable");
        for (key, ts) in [(0, 5), (2, 1_499), (3, 1_100), (3, 1_300)] {
            check(&snapshot, &model, &[key], &KeyRange::all(), at(ts * TICK));
        }
    });
}

#[test]
fn a_load_of_40_mib_needs_no_flush_but_400_batches_do() {
    in_virtual_time(|env, disk| async move {
        let store = open(&env, &disk);
        for number in 1..=400_u16 {
            let mut batch = WriteBatch::new();
            match number {
                ..=40 => batch.put(number.to_be_bytes(), at(1), Some(vec![0; 1 << 20])),
                _ => batch.clear_range(KeyRange::point(*b"absent")),
            }
            let is_due = store.shared.file.commit(batch).expect("no fault");
            assert_eq!(is_due, number == 400, "batch {number}");
        }
    });
}

#[test]
fn only_the_end_of_a_large_load_needs_a_flush() {
    in_virtual_time(|env, disk| async move {
        let store = open(&env, &disk);
        for number in 1..=32_u8 {
            let (mut rows, mut last) = (WriteBatch::new(), WriteBatch::new());
            rows.put([number], at(1), Some(vec![0; 1 << 20]));
            last.end_load();
            let are_due = [rows, last].map(|it| store.shared.file.commit(it).expect("no fault"));
            assert_eq!(are_due, [false, number == 32], "batch {number}");
        }
    });
}

#[test]
fn a_flush_of_nothing_is_free() {
    in_virtual_time(|env, disk| async move {
        let store = open(&env, &disk);
        let mut batch = WriteBatch::new();
        batch.put_record(*b"r", *b"v");
        store.commit(batch).expect("no fault");
        flush(&store).await.expect("no fault");
        let syncs = disk.syncs();
        flush(&store).await.expect("no fault");
        store.commit(WriteBatch::new()).expect("no fault");
        flush(&store).await.expect("no fault");
        assert_eq!(disk.syncs(), syncs);
    });
}

#[test]
fn after_a_failed_flush_the_store_refuses_everything() {
    in_virtual_time(|env, disk| async move {
        let store = open(&env, &disk);
        let mut batch = WriteBatch::new();
        batch.put(*b"a", at(1), Some(vec![]));
        store.commit(batch.clone()).expect("no fault");
        disk.set_faults(DiskFaults { fail_syncs: true, ..DiskFaults::default() });
        flush(&store).await.expect_err("the disk failed");
        disk.set_faults(DiskFaults::default());
        assert!(matches!(store.commit(batch), Err(StorageError::Stopped { .. })));
        assert!(matches!(store.snapshot(), Err(StorageError::Stopped { .. })));
        assert!(matches!(flush(&store).await, Err(StorageError::Stopped { .. })));
    });
}

#[test]
fn records_are_found_by_prefix() {
    in_virtual_time(|env, disk| async move {
        let store = open(&env, &disk);
        let mut batch = WriteBatch::new();
        for name in ["tablet/1", "tablet/2", "tablet/3", "tablets", "x"] {
            batch.put_record(name, name.to_uppercase());
        }
        batch.delete_record("tablet/2");
        store.commit(batch).expect("no fault");
        drop(store);
        env.sleep(std::time::Duration::from_millis(1)).await;
        // Closing the file makes it durable.
        let snapshot = open(&env, &disk).snapshot().expect("readable");
        let found: Result<Vec<_>, _> = snapshot.records(b"tablet/").expect("readable").collect();
        let pair = |name: &str| (name.as_bytes().to_vec(), name.to_uppercase().into_bytes());
        assert_eq!(found.expect("readable"), [pair("tablet/1"), pair("tablet/3")]);
        assert_eq!(snapshot.record(b"x").expect("readable"), Some(b"X".to_vec()));
        assert_eq!(snapshot.record(b"y").expect("readable"), None);
    });
}

#[test]
fn a_record_that_never_reached_the_file_leaves_no_deletion_in_the_memtable() {
    in_virtual_time(|env, disk| async move {
        let store = open(&env, &disk);
        let change = |name: u16, value: Option<&str>| {
            let mut batch = WriteBatch::new();
            match value {
                Some(value) => batch.put_record(name.to_be_bytes(), value),
                None => batch.delete_record(name.to_be_bytes()),
            }
            store.commit(batch).expect("no fault");
        };
        change(0, Some("stored"));
        flush(&store).await.expect("no fault");
        for name in 0..1_000 {
            change(name, Some("recent"));
            change(name, None);
        }
        let (layers, _) = store.shared.file.layers();
        assert_eq!(layers.memtables().flat_map(|it| it.records(b"")).count(), 1);
        assert_eq!(
            layers.memtables().map(memtable::Memtable::bytes).sum::<usize>(),
            2 + memtable::ENTRY_OVERHEAD
        );
        assert_eq!(store.snapshot().expect("readable").records(b"").expect("readable").count(), 0);
    });
}

#[test]
fn an_iterator_outlives_its_snapshot_and_moves_to_another_thread() {
    fn is_send<T: Send + 'static>(_: &T) {}
    in_virtual_time(|env, disk| async move {
        let store = open(&env, &disk);
        let mut batch = WriteBatch::new();
        batch.put(*b"a", at(1), Some(vec![1]));
        store.commit(batch).expect("no fault");
        let snapshot = store.snapshot().expect("readable");
        let rows = snapshot.scan(&KeyRange::all(), at(9), Direction::Forward).expect("readable");
        let versions = snapshot.versions(&KeyRange::all()).expect("readable");
        is_send(&snapshot);
        is_send(&rows);
        is_send(&versions);
        drop(snapshot);
        let mut batch = WriteBatch::new();
        batch.clear_range(KeyRange::all());
        store.commit(batch).expect("no fault");
        assert_eq!(rows.count(), 1);
        assert_eq!(versions.count(), 1);
    });
}

#[test]
fn a_range_is_about_as_large_as_what_was_written_to_it() {
    in_virtual_time(|env, disk| async move {
        let store = open(&env, &disk);
        let whole = KeyRange::all();
        let half = KeyRange::new(500_u32.to_be_bytes(), None);
        let write = |ts| {
            let mut batch = WriteBatch::new();
            for row in 0..1_000_u32 {
                batch.put(row.to_be_bytes(), at(ts), Some(vec![7; 4_000]));
            }
            store.commit(batch).expect("no fault");
        };
        let size = |range| store.snapshot().expect("readable").size_of(range).expect("readable");
        assert_eq!(size(&whole), 0);
        let one = 4 + 8 + 4_000;
        for versions in 1..=6 {
            write(versions);
            assert_eq!(size(&whole), versions * 1_000 * one);
            assert_eq!(size(&half), versions * 500 * one);
        }
        let point = KeyRange::point(7_u32.to_be_bytes());
        assert_eq!(size(&point), 6 * one);
        let mut batch = WriteBatch::new();
        batch.collect_garbage(whole.clone(), at(5));
        batch.clear_range(half.clone());
        store.commit(batch).expect("no fault");
        assert_eq!(size(&half), 0);
        assert_eq!(size(&whole), 2 * 500 * one);
    });
}

#[test]
fn a_size_is_measured_in_slices_and_kept_for_the_ranges_that_are_asked_about() {
    in_virtual_time(|env, disk| async move {
        let store = open(&env, &disk);
        let range =
            |from: u32, to: u32| KeyRange::new(from.to_be_bytes(), Some(to.to_be_bytes().to_vec()));
        let mut batch = WriteBatch::new();
        for row in 0..1_000_u32 {
            batch.put(row.to_be_bytes(), at(1), Some(vec![7; 4_000]));
        }
        store.commit(batch).expect("no fault");
        let one = 4 + 8 + 4_000;
        let ask = |range: &KeyRange| {
            store.snapshot().expect("readable").size_or_measure(range).expect("readable")
        };
        let asked = |range: &KeyRange| (0..).find_map(|times| Some((times, ask(range)?)));
        assert_eq!(asked(&range(0, 1_000)), Some((4, 1_000 * one)), "a mebibyte each time");
        assert_eq!(asked(&range(0, 1_000)), Some((0, 1_000 * one)), "and nothing again");
        // Two halves: what lay across their border is measured again.
        assert_eq!(asked(&range(0, 500)), Some((1, 500 * one)));
        assert_eq!(asked(&range(500, 1_000)), Some((1, 500 * one)));
        let mut batch = WriteBatch::new();
        batch.put(3_u32.to_be_bytes(), at(2), None);
        store.commit(batch).expect("no fault");
        assert_eq!(asked(&range(0, 500)), Some((0, 500 * one + 12)), "commits keep count");
        assert_eq!(asked(&range(0, 1_000)), Some((0, 1_000 * one + 12)), "and so do two in one");
    });
}

#[test]
fn the_history_of_one_key_is_measured_again_only_when_it_has_doubled() {
    in_virtual_time(|env, disk| async move {
        let store = open(&env, &disk);
        let mut measurements = 0;
        // 10 MB in all, which cannot be divided into buckets.
        for version in 1..=100 {
            let mut batch = WriteBatch::new();
            batch.put(*b"hot", at(version), Some(vec![7; 100_000]));
            store.commit(batch).expect("no fault");
            let snapshot = store.snapshot().expect("readable");
            let ask = || snapshot.size_or_measure(&KeyRange::all()).expect("readable");
            measurements += (0..10).take_while(|_| ask().is_none()).count();
            assert_eq!(ask(), Some(version * (3 + 8 + 100_000)));
        }
        assert_eq!(measurements, 4, "at first, and at 2, 4 and 8 MiB");
    });
}

#[test]
fn an_estimate_reads_little_and_leaves_the_rest_to_a_later_measurement() {
    in_virtual_time(|env, disk| async move {
        let store = open(&env, &disk);
        let middle = 200_u32.to_be_bytes();
        let halves = [KeyRange::new([], Some(middle.to_vec())), KeyRange::new(middle, None)];
        let write = |ts| {
            let mut batch = WriteBatch::new();
            for row in 0..400_u32 {
                batch.put(row.to_be_bytes(), at(ts), Some(vec![7; 40_000]));
            }
            store.commit(batch).expect("no fault");
            store.snapshot().expect("readable")
        };
        let half = 200 * (4 + 8 + 40_000);
        // Returns the sizes, and how many versions were read for them.
        let estimate = |snapshot: &DataSnapshot| {
            merge::STEPS.set(0);
            (snapshot.estimated_sizes(halves.iter()).expect("readable"), merge::STEPS.get())
        };
        let snapshot = write(1);
        let (sizes, read) = estimate(&snapshot);
        assert!(sizes[0] == half && sizes[1] < half && read < 250, "{sizes:?} after {read}");
        assert_eq!(snapshot.take_unmeasured(), halves[1..]);
        while snapshot.measure_next(&halves[1]).expect("readable") {}
        let inside = KeyRange::new(5_u32.to_be_bytes(), Some(9_u32.to_be_bytes().to_vec()));
        assert!(!snapshot.measure_next(&inside).expect("readable"));
        assert_eq!(estimate(&snapshot), (vec![half; 2], 0));

        write(2);
        let (sizes, read) = estimate(&write(3));
        assert_eq!(sizes, [3 * half; 2], "buckets that have grown too large keep their counts");
        assert!(read < 250, "{read}");
    });
}

/// More versions than a scan steps over before it descends the tree again.
#[test]
fn keys_of_many_versions_are_passed_in_both_directions() {
    in_virtual_time(|env, disk| async move {
        let store = open(&env, &disk);
        let mut model = Model::new();
        let mut batch = WriteBatch::new();
        for key in [&b""[..], b"a", b"a\0", b"b"] {
            for ts in 1..=50 {
                let value = (ts % 5 != 0).then(|| vec![7]);
                let step = Step::Put(key.to_vec(), at(ts), value);
                add(&mut batch, &step);
                apply(&mut model, &step);
            }
        }
        store.commit(batch).expect("no fault");
        let snapshot = store.snapshot().expect("readable");
        let from_a = KeyRange::new(*b"a", Some(b"b".to_vec()));
        for ts in 0..=51 {
            check(&snapshot, &model, b"a", &KeyRange::all(), at(ts));
            check(&snapshot, &model, b"a\0", &from_a, at(ts));
        }
    });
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

#[test]
fn the_head_of_a_queue_costs_the_same_after_many_deletions() {
    for direction in [Direction::Forward, Direction::Backward] {
        in_virtual_time(|env, disk| async move {
            let store = open(&env, &disk);
            let key =
                |job: u64| if direction == Direction::Forward { job } else { !job }.to_be_bytes();
            let time = |job: u64| at(job * 10_000_000);
            let head = |at| {
                merge::STEPS.set(0);
                let mut scan =
                    store.snapshot().unwrap().scan(&KeyRange::all(), at, direction).unwrap();
                (scan.next().unwrap().unwrap().key, merge::STEPS.get())
            };
            for job in 1..=3_000 {
                let mut batch = WriteBatch::new();
                batch.put(key(job), time(job), Some(Vec::new()));
                batch.put(key(job - 1), time(job), None);
                store.commit(batch).unwrap();
                if job % 700 == 0 {
                    flush(&store).await.unwrap();
                }
                // The first scan steps over everything.
                if job >= 2_000 {
                    let (found, steps) = head(time(job));
                    assert_eq!(found, key(job));
                    assert!(steps < 50 || job == 2_000, "{steps} steps after {job} jobs");
                }
            }
            let (found, steps) = head(time(2_950));
            assert_eq!(found, key(2_950));
            assert!(steps < 300, "{steps} steps for a snapshot that is half a second old");
        });
    }
}

#[test]
fn a_measured_range_is_divided_into_parts_of_similar_size() {
    in_virtual_time(|env, disk| async move {
        let (store, mut batch) = (open(&env, &disk), WriteBatch::new());
        for key in 0..128_u8 {
            batch.put([key], at(1), Some(vec![0; 64 << 10]));
        }
        store.commit(batch).expect("committed");
        let (snapshot, all) = (store.snapshot().expect("readable"), KeyRange::all());
        assert!(snapshot.split_points(&all, 4, 1 << 20).is_empty());
        snapshot.size_of(&all).expect("readable");
        assert_eq!(snapshot.split_points(&all, 4, 1 << 20), [[32], [64], [96]]);
        assert_eq!(snapshot.split_points(&all, 4, 3 << 20), [[64]]);
        assert_eq!(snapshot.split_points(&KeyRange::new([70], None), 2, 1 << 20), [[96]]);
        assert!(snapshot.split_points(&KeyRange::point([32]), 4, 1).is_empty());
    });
}
