//! The fast path: it answers as the general path does, and plans nothing twice.

use std::sync::atomic::Ordering;

use meridian_truetime::EnvironmentExt;

use super::*;

const TABLES: &str = "\
    create table t (a int, b text, n bigint check (n < 100), d char(5) default upper('d'), \
        e numeric(6, 2), at date default now(), primary key (a, b)); \
    create index on t (n, e); \
    insert into t values (1, 'x', 7, 'seven', 1.5), (1, 'y', null, null, null), (2, 'x', 7, '', 0); \
    create table keyless (v int); insert into keyless values (1), (2)";

/// Statements whose `$1` is an integer.
const COMPILED: [&str; 18] = [
    "select * from t where a = $1 and b = 'x'",
    "select n, n, n + $1 as m from t as u where 'y' = u.b and $1 = a",
    "select b from t where a = $1 and b = 'x' and n = 8",
    "select b from t where a = $1 and b = 'x' and a = 2",
    "select b, case when n > $1 then d else 'none' end from t where a <= $1 order by a desc, b desc",
    "select a, b from t where a between $1 and $1 + 1 order by a, b limit 1 offset 1",
    "select b, n in ($1, 7, null) from t where n = $1 + 6 and at <= now()",
    "select n * n + n * n, 10 / (n - 6 - $1) from t where a = $1 and b = 'x' for update",
    "select v from public.keyless where v = $1",
    "update t set n = n + $1, e = e * 2 where a = $1 and b = 'x' returning n - 1, d, e + $1",
    "update t set n = n + 99 * $1 where a = $1 and b = 'x'",
    "update t set at = now()::timestamp, d = default where a = $1 returning at = current_date, d",
    "update t set a = a + 10 where n = $1 + 6 returning *",
    "update keyless set v = v + $1 where v = $1 returning v",
    "delete from t where a = $1 and b = 'x' returning b || n",
    "delete from keyless where v > $1",
    "insert into t (a, b, n) values ($1 + 10, 'z', $1 * 2) returning n, d, at = current_date",
    "insert into keyless values (abs($1)) returning v + $1",
];

fn plannings(bench: &Bench) -> u64 {
    bench.session.context.resources().plannings.load(Ordering::Relaxed)
}

/// What a statement answers and leaves behind, in a transaction that is then rolled back.
async fn effect(bench: &mut Bench, sql: &str, (of, value): &(PgType, ScalarValue)) -> String {
    bench.ok("begin").await;
    let answer = run_with(&mut bench.session, sql, &[Some(*of)], vec![value.clone()]).await;
    let tables = bench.run("select a, b, n, d, e, at from t; select * from keyless").await;
    bench.ok("rollback").await;
    format!("{answer}\n{tables}")
}

#[test]
fn both_paths_give_the_same_rows_errors_and_changes() {
    in_world(|world| async move {
        let mut bench = Bench::new(&world);
        bench.ok(TABLES).await;
        let parameters = [
            (PgType::Int4, ScalarValue::Int32(Some(1))),
            (PgType::Int4, ScalarValue::Int32(Some(2))),
            (PgType::Int4, ScalarValue::Int32(None)),
            (PgType::Int4, ScalarValue::Int32(Some(i32::MAX))),
            (PgType::Int2, ScalarValue::Int16(Some(1))),
            (PgType::Int8, ScalarValue::Int64(Some(1))),
            (PgType::Int8, ScalarValue::Int64(Some((1 << 32) + 1))),
        ];
        for (sql, parameter) in
            COMPILED.iter().flat_map(|sql| parameters.iter().map(move |p| (sql, p)))
        {
            bench.ok("set meridian.fast_path = on").await;
            let fast = effect(&mut bench, sql, parameter).await;
            bench.ok("set meridian.fast_path = off").await;
            assert_eq!(fast, effect(&mut bench, sql, parameter).await, "{sql}, {parameter:?}");
        }
    });
}

#[test]
fn a_prepared_statement_is_planned_only_for_its_first_execution() {
    in_world(|world| async move {
        let mut bench = Bench::new(&world);
        bench.ok(TABLES).await;
        for sql in COMPILED {
            let statement = bench.session.parse_one(sql).expect("it parses");
            let prepared = bench.session.prepare(&statement, &[Some(PgType::Int4)]).await;
            let (prepared, mut counts) = (prepared.expect(sql), Vec::new());
            for _ in 0..2 {
                bench.ok("begin").await;
                let outcome = bench.session.execute(&prepared, vec![1.into()], Series::Alone).await;
                collect(outcome, &mut Vec::new()).await;
                bench.ok("rollback").await;
                counts.push(plannings(&bench));
            }
            assert_eq!(counts[0], counts[1], "{sql}");
        }
    });
}

#[test]
fn statements_that_differ_only_in_literals_share_one_compiled_form() {
    in_world(|world| async move {
        let mut bench = Bench::new(&world);
        bench.ok(TABLES).await;
        let mut counts = Vec::new();
        for (a, b) in [(1, "y"), (2, "x")] {
            bench.ok(&format!("select n from t where a = {a} and b = '{b}'")).await;
            bench
                .ok(&format!("update t set n = n + {a}, d = '{b}' where a = {a} and b = '{b}'"))
                .await;
            bench.ok(&format!("insert into t values ({a}, 'new', {a}, '{b}', 0, now())")).await;
            counts.push(plannings(&bench));
        }
        assert_eq!(counts[0], counts[1]);
    });
}

#[test]
fn a_compiled_statement_follows_the_schema_the_clock_and_the_settings() {
    in_world(|world| async move {
        let mut bench = Bench::new(&world);
        bench.ok("create table u (k int primary key); insert into u values (1)").await;
        let read = "select now(), current_date, * from u where k = 1";
        let before = bench.ok(read).await;
        bench.session.context.tablets().env().sleep(std::time::Duration::from_secs(1)).await;
        assert_ne!(bench.ok(read).await, before);
        bench.ok("alter table u add column v int default 5").await;
        assert!(bench.ok(read).await.ends_with("|1|5"));
        let hour = "select extract(hour from to_timestamp(k)) as h from u where k = 1";
        assert_eq!(bench.ok(hour).await, "[h]\n0");
        bench.ok("set timezone = 'Asia/Tokyo'").await;
        assert_eq!(bench.ok(hour).await, "[h]\n9");
    });
}
