//! The fast path: it answers as the general path does, and plans nothing twice.

use meridian_truetime::EnvironmentExt;

use super::*;

const TABLES: &str = "\
    create table t (a int, b text, n bigint check (n < 100), d char(5) default upper('d'), \
        e numeric(6, 2), at date default now(), primary key (a, b)); \
    create index on t (n, e); \
    insert into t values (1, 'x', 7, 'seven', 1.5), (1, 'y', null, null, null), (2, 'x', 7, '', 0); \
    create table keyless (v int); insert into keyless values (1), (2); \
    create view sevens as select * from t where n = 7 with check option";

/// Statements whose `$1` is an integer.
const COMPILED: [&str; 32] = [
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
    "select $1 + 1, now() is null",
    "select b, d from t where a <= $1 order by d desc, b",
    "select a, b from t where a <= $1 order by d nulls first, b limit 2 offset 1",
    "select a from t where a <= $1 order by -n, length(d), b",
    "select distinct n, at from t where a <= $1 order by n desc",
    "select b from t where a >= $1 group by b order by b limit 1",
    "select count(*), sum(n), avg(e), count(distinct b) from t where a between $1 and 2",
    "select t.b, k.v from keyless k join t on t.a = k.v and t.b = 'x' where k.v <= $1 order by t.e",
    "select k.v, t.n from keyless k join t on t.a = k.v and t.b = 'x' where k.v <= $1",
    "select u.a, t.b from t u join t on u.a = t.n and u.b = t.b where t.a = $1",
    "select count(distinct u.n), sum(u.e) from t join t u on u.a = t.a and u.b = 'x' and u.n > t.a where t.a <= $1",
    "insert into t (a, b, n) values ($1, 'x', 3) on conflict (a, b) do update set n = t.n + excluded.n returning n",
    "with gone as (delete from t where a = $1 returning a, n) insert into keyless select a + n from gone",
    "update sevens set e = e + $1 where a = $1 and b = 'x' returning e",
];

fn plannings(bench: &Bench) -> u64 {
    let counts = bench.engine.planning_counts();
    counts.optimizations + counts.physical_plans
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
        bench.ok("analyze").await;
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
        bench.ok("analyze").await;
        for sql in COMPILED {
            let statement = bench.session.parse_one(sql).expect("it parses");
            let prepared = bench.session.prepare(&statement, &[Some(PgType::Int4)]).await;
            let (prepared, mut counts) = (prepared.expect(sql), Vec::new());
            for _ in 0..2 {
                bench.ok("begin").await;
                let outcome = bench.session.execute(&prepared, vec![1.into()], Series::Alone).await;
                collect(outcome, &mut Vec::new()).await;
                bench.ok("rollback").await;
                counts.push(bench.engine.planning_counts());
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

#[test]
fn a_statement_that_datafusion_runs_is_bound_once_for_all_sessions() {
    with_bench(|mut bench| async move {
        bench.ok(TABLES).await;
        let sql = "update t set n = (select max(v) from keyless) from keyless k where k.v = t.a returning k.v, (select count(*) from t)";
        let answer = bench.ok(sql).await;
        let before = bench.engine.planning_counts();
        assert_eq!(run(&mut session(&bench.engine), sql).await, answer);
        let after = bench.engine.planning_counts();
        assert_eq!((after.bindings, after.optimizations), (before.bindings, before.optimizations));
    });
}

#[test]
fn a_shared_statement_calls_the_functions_of_the_session_that_runs_it() {
    with_bench(|mut bench| async move {
        bench.ok("create table log (k int primary key, a text default current_setting('application_name'), b text)").await;
        let sql = "insert into log (k, b) values (1, current_setting('application_name')) on conflict (k) \
do update set a = excluded.a, b = excluded.b || current_setting('application_name') returning a, b";
        for (name, expected) in [("x", "x|x"), ("y", "y|yy"), ("z", "z|zz")] {
            bench.session = session(&bench.engine);
            bench.ok(&format!("set application_name = {name}")).await;
            assert_eq!(bench.ok(sql).await, format!("[a|b]\n{expected}"));
        }
    });
}

/// Only fragments and RETURNING build batches.
#[test]
fn a_keyed_write_reads_its_row_without_a_fragment() {
    with_bench(|mut bench| async move {
        bench.ok(TABLES).await;
        bench.tablets.take_fragments();
        let update = "update t set n = n + 1 where a = 1 and b = 'x'";
        let sql = format!(
            "{update}; {update}; delete from t where a = 1 and b = 'x' returning n; {update}"
        );
        assert_eq!(bench.ok(&sql).await, "UPDATE 1\nUPDATE 1\n[n]\n9\nUPDATE 0");
        assert!(bench.tablets.take_fragments().is_empty());
    });
}

#[test]
fn a_join_looks_up_200_keys_of_a_tablet_with_one_request() {
    with_bench(|mut bench| async move {
        bench.ok("create table line (cart int, item int, primary key (cart, item)); create table item (id int primary key, price int)").await;
        bench.ok("insert into item select n, 2 from generate_series(1, 500) n").await;
        bench.ok("insert into line select 1, 2 * n from generate_series(1, 200) n").await;
        bench.tablets.take_fragments();
        let before = bench.engine.planning_counts().physical_plans;
        assert_eq!(
            bench.ok("select sum(price) from line join item on id = item where cart = 1").await,
            "[sum]\n400"
        );
        let requests = bench.tablets.take_fragments();
        let requests: Vec<_> =
            requests.iter().map(|it| (it.table.name.as_str(), it.ranges.len())).collect();
        assert_eq!(requests, [("line", 1), ("item", 200)]);
        assert_eq!(bench.engine.planning_counts().physical_plans, before);
    });
}

#[test]
fn a_narrow_range_of_a_large_table_is_joined_by_lookups() {
    with_bench(|mut bench| async move {
        bench.ok("create table t (k int primary key, next int)").await;
        bench.ok("insert into t select k, k + 1 from generate_series(1, 10000) k").await;
        bench.ok("analyze").await;
        for (end, plans) in [(20, 0), (9000, 1)] {
            let before = bench.engine.planning_counts().physical_plans;
            let sql = format!(
                "select count(*) from t join t u on u.k = t.next where t.k > 0 and t.k <= {end}"
            );
            assert!(bench.ok(&sql).await.lines().any(|line| line == end.to_string()));
            assert_eq!(bench.engine.planning_counts().physical_plans - before, plans, "{sql}");
        }
    });
}

#[test]
fn a_sort_of_far_more_rows_than_expected_is_right() {
    with_bench(|mut bench| async move {
        bench.ok("create table t (k int primary key, v int); insert into t values (0, 0)").await;
        bench.ok("analyze").await;
        bench.ok("insert into t select k, k * 7919 % 5003 from generate_series(1, 20000) k").await;
        for rest in ["order by v, k", "order by v desc, k limit 3 offset 2", "order by v limit 9"] {
            let mut answers = Vec::new();
            for (path, plans) in [("on", 0), ("off", 1)] {
                bench.ok(&format!("set meridian.fast_path = {path}")).await;
                let before = bench.engine.planning_counts().physical_plans;
                let columns = if rest.contains(" k") { "k, v" } else { "v" };
                answers
                    .push(bench.ok(&format!("select {columns} from t where k > 0 {rest}")).await);
                assert_eq!(bench.engine.planning_counts().physical_plans - before, plans, "{rest}");
            }
            assert!(answers[0] == answers[1], "{rest}");
        }
    });
}

#[test]
fn the_first_rows_in_key_order_are_read_without_a_sort() {
    with_bench(|mut bench| async move {
        bench.ok("create table t (a int, k int, v int, primary key (a, k))").await;
        bench.ok("insert into t values (1, 1, 1), (1, 2, 0)").await;
        bench.ok("create view w as select a, k, v as renamed from t").await;
        for from in ["t", "w"] {
            bench.tablets.take_fragments();
            bench.ok(&format!("select * from {from} where a = 1 order by k limit 1")).await;
            let limits: Vec<_> = bench.tablets.take_fragments().iter().map(|it| it.limit).collect();
            assert_eq!(limits, [Some(1)], "{from}");
        }
    });
}

#[test]
fn a_scan_replaces_a_sort_only_if_its_key_gives_the_order() {
    with_bench(|mut bench| async move {
        bench.ok("create table t (a int, k int, v int, primary key (a, k)); create index on t (v, k)").await;
        bench
            .ok("insert into t select n % 3, n, nullif(n * 7 % 4, 2) from generate_series(1, 12) n")
            .await;
        let terms =
            ["a", "a desc", "k", "k desc", "k nulls first", "v", "v desc", "v nulls first", "-k"];
        let mut unsorted = Vec::new();
        for filter in ["true", "a = 1", "v = 1"] {
            for (first, second) in terms.iter().flat_map(|it| terms.map(|other| (*it, other))) {
                let [x, y] = [first, second].map(|it| it.split(' ').next().expect("a word"));
                let query = |from| {
                    format!(
                        "select {x} as x, {y} as y from {from} where {filter} order by {first}, {second} limit 3"
                    )
                };
                let expected = bench
                    .ok(&format!("with m as materialized (select * from t) {}", query("m")))
                    .await;
                bench.tablets.take_fragments();
                assert_eq!(bench.ok(&query("t")).await, expected, "{}", query("t"));
                if bench.tablets.take_fragments().iter().any(|it| it.limit.is_some()) {
                    unsorted.push((filter, first, second));
                }
            }
        }
        for case in [
            ("true", "a", "k"),
            ("true", "a", "k nulls first"),
            ("true", "a", "a desc"),
            ("true", "v", "k"),
            ("a = 1", "k desc", "a"),
        ] {
            assert!(unsorted.contains(&case), "{case:?}");
        }
    });
}

#[test]
fn a_sort_with_a_limit_holds_few_rows() {
    with_bench(|mut bench| async move {
        bench.ok("create table t (a int, k int, v int, body text, primary key (a, k))").await;
        let rows = "select 1, k, -k, repeat('x', 50000) from generate_series(1, 400) k";
        bench.ok(&format!("insert into t {rows}; set meridian.max_query_memory = '16MB'")).await;
        let answer = bench.ok("select k, v, body from t where a = 1 order by v limit 1").await;
        assert!(answer.starts_with("[k|v|body]\n400|-400|x"));
    });
}

#[test]
fn a_narrow_range_of_a_key_needs_no_statistics_to_run_as_a_row_plan() {
    with_bench(|mut bench| async move {
        bench.ok("create table t (k int primary key, v int, c char(9))").await;
        for (end, plans) in [(100, 0), (9000, 3)] {
            let before = bench.engine.planning_counts().physical_plans;
            let rows = format!("from t where k between 1 and {end}");
            bench.ok(&format!("select sum(v) {rows}; select c {rows} order by c")).await;
            bench.ok(&format!("select distinct c {rows} order by c")).await;
            assert_eq!(bench.engine.planning_counts().physical_plans - before, plans, "{rows}");
        }
    });
}
