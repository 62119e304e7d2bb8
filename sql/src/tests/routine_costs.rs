//! The work of each step of a routine. `tests/sql` checks the results.

use std::thread::LocalKey;

use super::*;
use crate::plpgsql::Executor;

/// How much a counter grows for 50 more rounds of a loop with this body.
async fn growth(bench: &mut Bench, counter: &'static LocalKey<Cell<u64>>, body: &str) -> u64 {
    let mut counts = Vec::new();
    // The first run binds the statements.
    for rounds in [1, 10, 60] {
        let before = counter.get();
        let declarations = "n int := 0; list int[] := '{}'; found_row record";
        let steps = format!("for i in 1..{rounds} loop {body}; end loop");
        bench.ok(&format!("do $$ declare {declarations}; begin {steps}; end $$")).await;
        counts.push(counter.get() - before);
    }
    counts[2] - counts[1]
}

#[test]
fn a_bound_expression_needs_no_scope() {
    with_bench(|mut bench| async move {
        let body = "list := array_append(list, i); if i > 1 or n = 0 then n := n + list[i]; end if";
        assert_eq!(growth(&mut bench, &SCOPES, body).await, 0);
        assert_eq!(growth(&mut bench, &SCOPES, "n := i + length(current_user)").await, 50);
    });
}

#[test]
fn a_write_returns_its_row_to_a_routine_without_a_batch() {
    with_bench(|mut bench| async move {
        bench.ok("create table t (k int primary key, v int); insert into t values (1, 0)").await;
        let update = "update t set v = v + 1 where k = 1 returning v, k + i";
        assert_eq!(growth(&mut bench, &BATCHES, &format!("{update} into found_row")).await, 0);
        let each = format!("for found_row in {update} loop n := found_row.v; end loop");
        assert_eq!(growth(&mut bench, &BATCHES, &each).await, 0);
        let before = BATCHES.get();
        assert_eq!(bench.ok("delete from t where k = 1 returning v").await, "[v]\n142");
        assert_eq!(BATCHES.get(), before + 1);
    });
}

/// Every statement allocates and copies this future, whatever its kind.
#[test]
fn the_future_that_dispatches_a_statement_is_small() {
    with_bench(|mut bench| async move {
        let statement = bench.session.parse_one("select 1").unwrap();
        let prepared = bench.session.prepare(&statement, &[]).await.unwrap();
        let run = Executor::execute(&mut bench.session, &prepared, Vec::new());
        assert!(size_of_val(&*run) <= 3_000, "{} bytes", size_of_val(&*run));
    });
}

#[test]
fn returned_rows_count_with_their_contents_and_not_their_capacity() {
    with_bench(|mut bench| async move {
        bench.ok("create table t (k int primary key, s text)").await;
        bench.ok("insert into t select n, 'a,b' from generate_series(1, 10) n").await;
        bench.ok("set meridian.max_transaction_size = '8kB'").await;
        let update = "update t set s = s where k = 1 returning";
        let arrays = ["string_to_array(s, ',')"; 10].join(", ");
        bench.ok(&format!("{update} {arrays}")).await;
        let refused = bench.run(&format!("{update} repeat(s, 3000)")).await;
        assert!(refused.contains("54000"), "{refused}");
    });
}
