//! What a statement that calls functions reads and locks. `tests/sql` checks its results.

use std::sync::atomic::Ordering;

use super::*;

const SETUP: &str = "
    create table t (k int primary key, v int);
    insert into t select n, 0 from generate_series(1, 3000) n;
    create sequence s;
    create function fixed(x int) returns int immutable language plpgsql as 'begin return x; end';
    create function varying(x int) returns int language plpgsql as 'begin return x; end'";

#[test]
fn the_input_of_a_call_is_read_once() {
    with_bench(|mut bench| async move {
        bench.ok(SETUP).await;
        for call in ["fixed(k)", "varying(k)", "nextval('s')"] {
            bench.tablets.reads.store(0, Ordering::Relaxed);
            let sum = bench.ok(&format!("select sum({call}) from t")).await;
            assert_eq!(sum, "[sum]\n4501500", "{call}");
            assert_eq!(bench.tablets.reads.load(Ordering::Relaxed), 3_000, "{call}");
        }
    });
}

#[test]
fn an_immutable_call_without_columns_bounds_the_keys_that_are_locked() {
    with_bench(|mut bench| async move {
        bench.ok(SETUP).await;
        bench.tablets.take_fragments();
        assert_eq!(bench.ok("update t set v = 1 where k = fixed(4)").await, "UPDATE 1");
        let fragments = bench.tablets.take_fragments();
        let ranges: Vec<_> = fragments.iter().flat_map(|fragment| &fragment.ranges).collect();
        assert!(matches!(ranges[..], [range] if range.is_point()), "{ranges:?}");
    });
}
