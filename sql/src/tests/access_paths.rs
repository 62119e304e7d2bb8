//! Predicates on a key or an index read only the rows that they name, whatever type a driver sends.

use std::sync::atomic::Ordering;

use meridian_sql_types::{SessionFormat, text};

use super::*;

const ROWS: i32 = 2_000;

/// Predicates on a column `c`, and how many rows each may read if `$1` is 5.
const PREDICATES: [(&str, usize); 17] = [
    ("c = $1", 1),
    ("$1 = c", 1),
    ("c = $1 + 1", 1),
    ("c = abs($1)", 1),
    ("c = $1::int", 1),
    ("c in ($1, 7)", 2),
    ("c = $1 or c = 7", 2),
    ("c = any (array[$1, 7])", 2),
    ("c between $1 and $1 + 2", 3),
    ("c < $1", 4),
    ("c > $1 and c <= 8", 3),
    ("not (c <> $1)", 1),
    ("c = (select $1)", 1),
    ("(select $1) > c", 4),
    ("c in (select $1)", 1),
    ("c in (values ($1), (7))", 2),
    ("exists (select 1 where c = $1)", 1),
];

/// How many of the table's rows lie in the ranges that a statement reads.
async fn rows_read(bench: &mut Bench, sql: &str, of: PgType, value: &str) -> usize {
    let value = text::parse(of, value, &SessionFormat::default()).expect("a valid value");
    bench.ok("begin").await;
    bench.tablets.take_fragments();
    let answer = run_with(&mut bench.session, sql, &[Some(of)], vec![value]).await;
    assert!(!answer.contains("ERROR"), "{sql} with {of}: {answer}");
    let fragments = bench.tablets.take_fragments();
    bench.ok("rollback").await;
    let of_table = fragments.iter().filter(|fragment| fragment.table.index.is_none());
    let rows = of_table.map(|fragment| {
        let codec = codec::row_codec(&fragment.table).expect("a stored table");
        let keys = (1..=ROWS).map(|id| codec.key_of(&[id.into()]).expect("a key"));
        keys.filter(|key| fragment.ranges.iter().any(|range| range.contains(key))).count()
    });
    rows.sum()
}

async fn filled(world: &World) -> Bench {
    let mut bench = Bench::new(world);
    bench.ok("create table t (id int primary key, k bigint, v int); create index on t (k)").await;
    bench.ok(&format!("insert into t select n, n, n from generate_series(1, {ROWS}) s (n)")).await;
    bench
}

#[test]
#[ignore = "long: .ci/full runs it"]
fn reads_and_writes_use_the_key_or_the_index_for_every_numeric_parameter_type() {
    in_world(|world| async move {
        let (mut bench, mut scans) = (filled(&world).await, Vec::new());
        for (verb, column) in [
            ("select v from t", "id"),
            ("select v from t", "k"),
            ("update t set v = v + 1", "id"),
            ("delete from t", "k"),
        ] {
            for (predicate, most) in PREDICATES {
                let named = |word| if word == "c" { column } else { word };
                let words: Vec<_> = predicate.split(' ').map(named).collect();
                let predicate = words.join(" ").replace("(c ", &format!("({column} "));
                let sql = format!("{verb} where {predicate}");
                for of in [PgType::Int2, PgType::Int4, PgType::Int8, PgType::UnboundedNumeric] {
                    // PostgreSQL also converts the column to compare it with such a subquery.
                    let has_subquery =
                        predicate.contains("(select $1)") || predicate.contains("values");
                    if of == PgType::UnboundedNumeric && has_subquery {
                        continue;
                    }
                    let read = rows_read(&mut bench, &sql, of, "5").await;
                    scans.extend((read > most).then(|| format!("{sql} with {of}: {read}")));
                }
            }
        }
        assert!(scans.is_empty(), "{}", scans.join("\n"));
    });
}

#[test]
fn a_value_beyond_the_range_of_the_key_reads_nothing() {
    in_world(|world| async move {
        let mut bench = filled(&world).await;
        for predicate in
            ["id = $1", "id > $1", "id < -$1", "id in ($1, $1 + 1)", "id = any (array[$1])"]
        {
            let sql = format!("select v from t where {predicate}");
            assert_eq!(rows_read(&mut bench, &sql, PgType::Int8, "4294967301").await, 0, "{sql}");
        }
        let all = "select count(*) from t where id < 4294967301 and id <> 4294967301";
        assert_eq!(bench.ok(all).await, format!("[count]\n{ROWS}"));
    });
}

#[test]
fn explain_execute_shows_the_plan_for_the_given_values() {
    in_world(|world| async move {
        let mut bench = filled(&world).await;
        bench.ok("prepare by_id (bigint) as select v from t where id = $1").await;
        bench.ok("prepare bump as update t set v = 0 where id = 6").await;
        let plain = bench.ok("explain select v from t where id = 5").await;
        assert_eq!(bench.ok("explain execute by_id (2 + 3)").await, plain);
        bench.ok("explain analyze execute bump").await;
        assert_eq!(bench.ok("execute by_id (6)").await, "[v]\n0");
        assert!(bench.run("explain execute by_id").await.starts_with("ERROR 42601"));
        assert!(bench.run("explain execute missing").await.starts_with("ERROR 26000"));
    });
}

/// Queries over the tables of [`the_rows_that_a_plan_reads_do_not_grow_with_the_table`], with the
/// number of rows that each returns or changes, and the most rows and index entries that it may read.
const SHAPES: [(&str, usize, usize); 11] = [
    ("select p.stock from pick k join part p on p.id = k.part", 5, 10),
    (
        "update part set stock = stock + u.more from unnest(array[1, 500, 999], array[1, 2, 3]) u \
         (id, more) where part.id = u.id returning stock",
        3,
        3,
    ),
    (
        "select e.part from book b join entry e on e.book = b.id and e.line >= b.next_line - 20 \
         and e.line < b.next_line where b.id = 1",
        20,
        21,
    ),
    ("select id from pick k where exists (select 1 from part p where p.id = k.part)", 5, 10),
    ("select (select min(line) from entry e where e.book = b.id) from book b", 2, 6),
    ("select book, max(line) from entry where book in (1, 2) group by book", 2, 2),
    ("select id from part where urgent order by weight limit 3", 3, 10),
    ("select id from part where urgent and weight > 700", 2, 4),
    ("select id from part where lower(label) = 'part77'", 1, 2),
    (
        "select p.stock from pick k, part p, pick j, entry e \
         where e.book = 1 and e.line = k.line and j.line = e.line and p.id = j.part",
        5,
        20,
    ),
    (
        "select p.stock from pick k, part p, pick j, entry e \
         where e.book = 1 and e.line = k.line and j.line = e.line and p.id = j.part \
         and not exists (select 1 from book b where b.next_line = e.line)",
        5,
        22,
    ),
];

#[test]
fn the_rows_that_a_plan_reads_do_not_grow_with_the_table() {
    with_bench(|mut bench| async move {
        let tables = "
            create table part (id int primary key, label text, urgent bool, weight int, stock int);
            create index on part (weight) where urgent;
            create index on part (lower(label));
            create table entry (book int, line int, part int, primary key (book, line));
            create table book (id int primary key, next_line int);
            create table pick (id int primary key, part int, line int);
            insert into book values (1, 500), (2, 500);
            insert into pick select n, n * 200, n * 100 - 1 from generate_series(1, 5) n;
            insert into part select n, 'Part' || n, n % 200 = 0, n, 1 from generate_series(1, 1000) n;
            insert into entry select 1 + n % 2, (n - 1) / 2, n from generate_series(1, 1000) n";
        bench.ok(tables).await;
        bench.ok("analyze").await;
        let mut wrong = Vec::new();
        for (sql, rows, most) in SHAPES {
            bench.ok(&format!("explain {sql}")).await;
            bench.tablets.reads.store(0, Ordering::Relaxed);
            let found = bench.ok(sql).await.lines().count() - 1;
            let read = bench.tablets.reads.load(Ordering::Relaxed);
            let explained = bench.ok(&format!("explain analyze {sql}")).await;
            let reported =
                explained.lines().filter_map(|line| line.trim().strip_prefix("Rows Read: "));
            let reported: usize =
                reported.map(|count| count.parse::<usize>().expect("a count")).sum();
            if found != rows || read > most || !(rows..=most).contains(&reported) {
                wrong.push(format!("{sql}: {found} rows, {read} read, {reported} reported"));
            }
        }
        assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    });
}
