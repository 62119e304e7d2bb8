//! When a flush is due, and what it makes durable.

use super::*;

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
