//! Aggregates: what the tablets make of their rows, and what is made of that.

use std::time::Duration;

use datafusion::common::ScalarValue;
use meridian_sql_catalog::codec::row_codec;

use meridian_truetime::{CostModel, World};

use super::{Bench, with_bench};

/// A table over three tablets.
async fn scores(b: &mut Bench) {
    b.ok("create table score (a int primary key, b int, c text)").await;
    b.ok("create index by_c on score (c)").await;
    let table =
        b.engine.resources.catalog.snapshot().table("public", "score").expect("there").clone();
    let codec = row_codec(&table).expect("a codec");
    for key in [30, 60] {
        b.tablets.split(codec.key_of(&[ScalarValue::Int32(Some(key))]).expect("a key"));
    }
    let rows = "select i, nullif(i % 7, 0), chr(97 + i % 3) from generate_series(1, 90) i";
    b.ok(&format!("insert into score {rows}")).await;
}

/// What a query answers, and how many tablets were asked, each for what its rows come to.
async fn divided(b: &mut Bench, query: &str) -> (String, usize) {
    b.tablets.take_fragments();
    let rows = b.ok(query).await;
    let fragments = b.tablets.take_fragments();
    assert!(fragments.iter().all(|fragment| fragment.partial.is_some()), "{query}: {fragments:?}");
    (rows, fragments.len())
}

#[test]
fn tablets_send_what_their_rows_come_to() {
    with_bench(|mut b| async move {
        scores(&mut b).await;
        for (query, rows, tablets) in [
            (
                "count(*), count(b), sum(b), min(b), max(a), avg(b)::float8 from score",
                "90|78|273|1|90|3.5",
                3,
            ),
            ("count(*), sum(b) from score where a > 90", "0|null", 1),
            ("count(*) filter (where b = 1), bool_or(b > 5) from score where a < 40", "6|t", 2),
            ("count(*), min(a) from score where c = 'b'", "30|1", 1),
            (
                "c, count(*), sum(a) from score group by c order by c",
                "a|30|1395\nb|30|1335\nc|30|1365",
                3,
            ),
            ("b from score group by b having count(*) = 12 order by b", "null", 3),
        ] {
            let (found, asked) = divided(&mut b, &format!("select {query}")).await;
            let (_, found) = found.split_once('\n').unwrap_or_default();
            assert_eq!((found, asked), (rows, tablets), "{query}");
        }
    });
}

#[test]
fn a_transaction_counts_what_it_has_changed() {
    with_bench(|mut b| async move {
        scores(&mut b).await;
        b.ok("begin; delete from score where a = 90; update score set b = 100 where a = 1").await;
        b.ok("insert into score values (200, 5, 'z')").await;
        // Its own changes lie over the tablets' rows: it counts by itself.
        let query = "select count(*), sum(b), max(a) from score";
        assert_eq!(b.ok(query).await, "[count|sum|max]\n90|371|200");
        let query = "select c, count(*) from score group by c order by c";
        assert_eq!(b.ok(query).await, "[c|count]\na|29\nb|30\nc|30\nz|1");
        b.ok("rollback").await;
        assert_eq!(divided(&mut b, query).await.0, "[c|count]\na|30\nb|30\nc|30");
    });
}

/// The virtual time that an aggregate over three tablets takes if reading a row costs a millisecond.
fn time_with(cores: usize) -> Duration {
    let cost = CostModel { row_read: Duration::from_millis(1), cores, ..CostModel::default() };
    World::run_virtual(1, cost, |world| async move {
        let mut b = Bench::new(&world);
        scores(&mut b).await;
        let began = world.moment();
        assert_eq!(divided(&mut b, "select sum(b) from score").await.0, "[sum]\n273");
        world.moment().since(began)
    })
}

#[test]
fn the_tablets_of_an_aggregate_and_their_pieces_are_read_in_parallel() {
    assert!(time_with(1) >= Duration::from_millis(90));
    assert!(time_with(16) < Duration::from_millis(15));
}
