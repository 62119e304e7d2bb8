//! Joins: what is read of their tables.

use meridian_sql_catalog::key_text::readable_range;
use meridian_txn::ReadAt;

use super::{Bench, with_bench};
use crate::tablets::fragment::{Access, Fragment};

/// The fragments that a query reads, each with its table or index and the keys.
async fn read(b: &mut Bench, query: &str) -> Vec<String> {
    b.tablets.take_fragments();
    b.ok(query).await;
    let fragment = |fragment: &Fragment| {
        let keys = fragment.ranges.iter().map(|range| readable_range(&fragment.table, range));
        format!("{}: {}", fragment.table.name, keys.collect::<Vec<_>>().join("; "))
    };
    b.tablets.take_fragments().iter().map(fragment).collect()
}

async fn shop(b: &mut Bench) {
    b.ok("create table item (i int primary key, name text)").await;
    b.ok("create table line (o int, n int, item int, primary key (o, n))").await;
    b.ok("create table sent (s int primary key, o int, n int)").await;
    b.ok("create index by_item on line (item)").await;
    b.ok("insert into item select i, 'item ' || i from generate_series(1, 100) i").await;
    b.ok("insert into line select o, n, 10 * n + o from generate_series(1, 9) o, generate_series(1, 3) n")
        .await;
    b.ok("insert into sent values (1, 1, 2), (2, 5, 3), (3, null, 1)").await;
}

#[test]
fn a_single_row_that_bounds_a_key_is_joined_first() {
    with_bench(|mut b| async move {
        shop(&mut b).await;
        for tables in [
            "line, item, sent",
            "item, line, sent",
            "sent, item, line",
            "line, sent, item",
            "item, sent, line",
        ] {
            let query = format!(
                "select i, sent.o, line.o from {tables}
                 where s = 2 and line.o < sent.o and line.o >= sent.o - 1 and i = item order by i"
            );
            assert_eq!(b.ok(&query).await, "[i|o|o]\n14|5|4\n24|5|4\n34|5|4");
            let read = read(&mut b, &query).await;
            assert_eq!(read.last().unwrap(), "item: i = 14; i = 24; i = 34", "{tables}: {read:?}");
        }
        let divides = "select count(*) from line, item, sent
                       where s = 2 and line.o < sent.o and line.o >= sent.o - 1
                       and i = item + 80 and sent.o / (line.n - 3) < 0";
        assert_eq!(b.ok(divides).await, "[count]\n1");
    });
}

#[test]
fn the_other_side_is_looked_up() {
    with_bench(|mut b| async move {
        shop(&mut b).await;
        let line = "line: o = 1";
        let items = "item: i = 11; i = 21; i = 31";
        for query in [
            "select name from line join item on i = item where o = 1",
            "select name from item join line on i = item where o = 1",
            "select name from item, line where i = item and o = 1",
            "select name from line left join item on i = item where o = 1",
            "select name from item where i in (select item from line where o = 1)",
            "select name from item where exists (select 1 from line where item = i and o = 1)",
            "select name from item join (select item::bigint as j from line where o = 1) l on i = j",
        ] {
            assert_eq!(read(&mut b, query).await, [line, items], "{query}");
        }
    });
}

#[test]
fn keys_are_looked_up_below_an_aggregate_whose_input_repeats_their_name() {
    with_bench(|mut b| async move {
        shop(&mut b).await;
        let query = "select * from (values (2), (5)) v (i) join (
                       select a.i, sum(b.i) from item a left join item b on b.i = a.i + 1 group by a.i
                     ) s using (i) order by i";
        assert_eq!(b.ok(query).await, "[i|sum]\n2|3\n5|6");
        assert_eq!(read(&mut b, query).await[0], "item: i = 2; i = 5");
    });
}

#[test]
fn several_columns_and_indexes_lead_there() {
    with_bench(|mut b| async move {
        shop(&mut b).await;
        let query = "select item from sent join line using (o, n)";
        let lines = "line: o = 1 AND n = 2; o = 5 AND n = 3";
        assert_eq!(read(&mut b, query).await, ["sent: all", lines]);
        let named = "name in ('item 21', 'item 23')";
        let query = format!("select o, n from item join line on item = i where {named}");
        let entries = "by_item: item = 21; item = 23";
        assert_eq!(read(&mut b, &query).await, ["item: all", entries]);
        // What is in its order anyway stays so.
        let query =
            "select line.* from item join line on item = i where i between 21 and 33 order by o, n";
        let rows = b.ok(query).await;
        assert_eq!(
            rows,
            "[o|n|item]\n1|2|21\n1|3|31\n2|2|22\n2|3|32\n3|2|23\n3|3|33\n4|2|24\n5|2|25\n6|2|26\n7|2|27\n8|2|28\n9|2|29"
        );
    });
}

#[test]
fn transactions_see_and_lock_what_they_look_up() {
    with_bench(|mut b| async move {
        shop(&mut b).await;
        b.ok("begin; insert into item values (200, 'new'); update line set item = 200 where o = 1 and n = 1").await;
        let query = "select name from line join item on i = item where o = 1 order by n";
        assert_eq!(b.ok(query).await, "[name]\nnew\nitem 21\nitem 31");
        // Where it has changed something, it asks for the rows that are in the way.
        let looked_up = "item: i = 21; i = 31; i = 200";
        assert_eq!(read(&mut b, query).await, ["line: o = 1", looked_up]);
        b.ok(query).await;
        let fragments = b.tablets.take_fragments();
        // As the fake has it for what a transaction reads.
        let locked = Access::At(ReadAt::Unconfirmed);
        assert!(fragments.iter().all(|fragment| fragment.access == locked), "{fragments:?}");
        b.ok("rollback").await;
        assert_eq!(b.ok(query).await, "[name]\nitem 11\nitem 21\nitem 31");
    });
}

#[test]
fn analyze_tells_which_way_is_short() {
    with_bench(|mut b| async move {
        b.ok("create table big (id int primary key, kind int, code int)").await;
        b.ok("create table small (id int primary key, big int)").await;
        b.ok("create index by_kind on big (kind); create index by_code on big (code)").await;
        b.ok("insert into big select i, i % 2, i % 1000 from generate_series(1, 2000) i").await;
        b.ok("insert into small values (1, 17), (2, 1017)").await;
        let query = "select * from big where kind = 1 and code = 17";
        assert_eq!(read(&mut b, query).await[0], "by_kind: kind = 1");
        assert_eq!(b.ok("vacuum analyze big, small").await, "VACUUM");
        let counted = "select reltuples from pg_class where relname in ('big', 'small') order by 1";
        assert_eq!(b.ok(counted).await, "[reltuples]\n2\n2000");
        let query = "select * from big where kind = 1 and code = 17";
        assert_eq!(read(&mut b, query).await[0], "by_code: code = 17");
        // Half of the table isn't worth an index.
        assert_eq!(read(&mut b, "select * from big where kind = 1").await, ["big: all"]);
        // The table with few rows is read first, whichever is named first.
        let query = "select b.* from big b join small s on b.id = s.big";
        assert_eq!(read(&mut b, query).await, ["small: all", "big: id = 17; id = 1017"]);
        // A key that comes later makes another table of it, with the same rows.
        b.ok("create table heap (a int not null); insert into heap values (1), (2)").await;
        b.ok("analyze heap").await;
        b.ok("alter table heap add primary key (a)").await;
        let counted = "select reltuples from pg_class where relname = 'heap'";
        assert_eq!(b.ok(counted).await, "[reltuples]\n2");
    });
}
