//! What reads return, and how many steps they take.

use super::*;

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
