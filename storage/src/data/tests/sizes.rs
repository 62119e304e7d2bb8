//! Sizes of ranges, and the keys at which to split them.

use super::*;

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
