//! `meridian.check` on healthy and damaged tables, in virtual time.

use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join;
use meridian_lab::Client;
use meridian_replication::net::Topology;
use meridian_server_harness::clients::SessionClient;
use meridian_server_node::cluster::{Cluster, ClusterOptions};
use meridian_storage::{Direction, KeyRange, Storage, StorageOptions, TabletId, WriteBatch};
use meridian_tests::virtual_cluster::session;
use meridian_truetime::{CostModel, EnvironmentExt, Timestamp, World};
use meridian_txn::{
    CommitProtocol, Mutation, ReadAt, ReadSet, Row, ScanRequest, WriteRequest, new_table,
    table_range,
};

/// Protocols, each with a number of partitions.
const CLUSTERS: [(CommitProtocol, usize); 4] = [
    (CommitProtocol::CommitWait, 1),
    (CommitProtocol::TwoPhase, 1),
    (CommitProtocol::Calvin, 1),
    (CommitProtocol::Calvin, 2),
];

const FAULTS: &str =
    "SELECT relation, kind, node, status FROM meridian.check('t') WHERE status <> 'ok'";

/// The rows of the result, with `|` between columns.
async fn rows(client: &mut SessionClient, sql: &str) -> Vec<String> {
    let reply = client.execute(sql).await.unwrap_or_else(|error| panic!("{sql}: {error:?}"));
    let line = |row: Vec<Option<String>>| {
        row.into_iter().map(Option::unwrap_or_default).collect::<Vec<_>>().join("|")
    };
    reply.rows.into_iter().map(line).collect()
}

/// Runs a test on a table `t` with 20 rows and an index `t_v`. Each tablet has three replicas.
fn run<F: Future<Output = ()>>(
    (protocol, partitions): (CommitProtocol, usize),
    test: impl FnOnce(Arc<Cluster>, SessionClient) -> F,
) {
    World::run_virtual(1, CostModel::default(), |world| async move {
        let topology = Topology::load("us-eu-3").expect("a shipped topology");
        let options = ClusterOptions::in_memory(topology, 3 * partitions, Duration::from_millis(4));
        let options = ClusterOptions { protocol, partitions, ..options };
        let cluster = Cluster::start(world, options).await.expect("the cluster starts");
        let mut client = session(&cluster, 1);
        for sql in [
            "CREATE TABLE t (k int PRIMARY KEY, v int, u text)",
            "CREATE INDEX t_v ON t (v)",
            "INSERT INTO t SELECT k, k * 10, NULL FROM generate_series(0, 19) k",
        ] {
            rows(&mut client, sql).await;
        }
        test(Arc::clone(&cluster), client).await;
    });
}

/// The only tablet of a relation, and its keys.
async fn tablet_of(client: &mut SessionClient, name: &str) -> (TabletId, KeyRange) {
    let sql = format!("SELECT tablet FROM meridian.tablets WHERE table_name = 'public.{name}'");
    let tablet = TabletId::new(rows(client, &sql).await[0].parse().expect("a number"));
    (tablet, table_range(new_table(tablet)))
}

#[test]
#[ignore = "long: .ci/full runs it"]
fn a_healthy_table_is_ok_during_writes_splits_and_index_builds() {
    for kind in CLUSTERS {
        run(kind, |cluster, mut client| async move {
            for sql in [
                "CREATE TABLE c (k int, n int, w numeric, PRIMARY KEY (k, n)) \
                 INTERLEAVE IN PARENT t",
                "CREATE INDEX c_w ON c (k, n DESC) INCLUDE (w), INTERLEAVE IN t",
                "INSERT INTO c SELECT k, 1, 1.50 FROM t",
            ] {
                rows(&mut client, sql).await;
            }
            let done = Cell::new(false);
            let write = async {
                let mut writer = session(&cluster, 2);
                for k in 0..8 {
                    let change = match k {
                        2 => "SELECT meridian.split('t', 10)".to_owned(),
                        4 => "CREATE UNIQUE INDEX t_u ON t (u) INCLUDE (v)".to_owned(),
                        _ => format!("DELETE FROM c WHERE k = {k}"),
                    };
                    rows(&mut writer, &change).await;
                    let update = format!("UPDATE t SET v = v + 1, u = k::text WHERE k % 9 = {k}");
                    rows(&mut writer, &update).await;
                }
                done.set(true);
            };
            let check = async {
                while !done.get() {
                    let faults =
                        rows(&mut client, &format!("{FAULTS} AND status <> 'building'")).await;
                    assert!(faults.is_empty(), "{kind:?}: {faults:?}");
                }
            };
            join(write, check).await;
            let summary = |table: &str| {
                format!(
                    "SELECT relation, kind, status, count(*), sum(row_count) \
                     FROM meridian.check('{table}') GROUP BY 1, 2, 3 ORDER BY 1, 2"
                )
            };
            // The tablets of `t` hold 20 rows of `t`, 14 of `c` and 14 entries of `c_w`.
            let of_t = [
                "public.t|replica|ok|6|144",
                "public.t_u|index|ok|1|20",
                "public.t_u|replica|ok|3|60",
                "public.t_v|index|ok|1|20",
                "public.t_v|replica|ok|3|60",
            ];
            assert_eq!(rows(&mut client, &summary("t")).await, of_t, "{kind:?}");
            let of_c = ["public.c|replica|ok|6|144", "public.c_w|index|ok|1|14"];
            assert_eq!(rows(&mut client, &summary("c")).await, of_c, "{kind:?}");
        });
    }
}

/// Stops a node, changes the last byte of a range's last row on its disk, and starts it again.
async fn damage(cluster: &Cluster, node: u64, range: &KeyRange) {
    let env = cluster.env(1).expect("it runs");
    env.sleep(Duration::from_secs(2)).await;
    cluster.stop_node(node).await.expect("it stops");
    env.sleep(Duration::from_secs(1)).await;
    {
        let disk = cluster.disk(node).expect("a disk in memory");
        let storage = Storage::open(Arc::clone(&env), disk, StorageOptions::default());
        let data = storage.expect("it opens").data;
        let view = data.snapshot().expect("readable");
        let last = view.scan(range, Timestamp::MAX, Direction::Backward).expect("readable").next();
        let mut row = last.expect("a row").expect("readable");
        *row.value.last_mut().expect("a value") ^= 1;
        let mut batch = WriteBatch::new();
        batch.put(row.key, row.ts, Some(row.value));
        data.commit(batch).expect("written");
        let (tell, flushed) = tokio::sync::oneshot::channel();
        data.flush(Box::new(move |result| drop(tell.send(result))));
        flushed.await.expect("an answer").expect("flushed");
    }
    env.sleep(Duration::from_secs(1)).await;
    cluster.start_node(node).await.expect("it starts");
    env.sleep(Duration::from_secs(5)).await;
}

#[test]
#[ignore = "long: .ci/full runs it"]
fn a_replica_with_a_changed_byte_differs() {
    for kind in [CLUSTERS[0], CLUSTERS[2]] {
        run(kind, |cluster, mut client| async move {
            // Several pieces, of which the last has the damage.
            rows(&mut client, "UPDATE t SET u = repeat('x', 150000)").await;
            let (_, range) = tablet_of(&mut client, "t").await;
            damage(&cluster, 3, &range).await;
            assert_eq!(rows(&mut client, FAULTS).await, ["public.t|replica|3|differs"]);
            let sql = "SELECT row_count, detail FROM meridian.check('t') WHERE status = 'differs'";
            let detail = rows(&mut client, sql).await.remove(0);
            assert!(detail.starts_with("20|differs from nodes {1,2} between t (1"), "{detail}");
        });
    }
}

#[test]
fn a_stopped_replica_is_unreachable() {
    for kind in [CLUSTERS[0], CLUSTERS[2]] {
        run(kind, |cluster, mut client| async move {
            cluster.stop_node(3).await.expect("it stops");
            let expected = ["public.t|replica|3|unreachable", "public.t_v|replica|3|unreachable"];
            assert_eq!(rows(&mut client, FAULTS).await, expected, "{kind:?}");
        });
    }
}

#[test]
#[ignore = "long: .ci/full runs it"]
fn missing_and_surplus_index_entries_are_found() {
    for kind in [CLUSTERS[0], CLUSTERS[3]] {
        run(kind, |cluster, mut client| async move {
            let (tablet, range) = tablet_of(&mut client, "t_v").await;
            let node = cluster.node(1).expect("it runs");
            let at = ReadAt::strong(node.clock().now());
            let scan = ScanRequest { range, at, limit: 100, reverse: false };
            let entries = node.scan(tablet, scan).await.expect("readable").rows;
            rows(&mut client, "UPDATE t SET v = -1 WHERE k = 7").await;
            let Row { key, value, .. } = entries[7].clone();
            let mutations = vec![
                Mutation::Delete { key: entries[3].key.clone() },
                Mutation::Put { key, value },
            ];
            let (schema, reads, after) = (Vec::new(), ReadSet::default(), Timestamp::MIN);
            let write = WriteRequest { tablet, schema, reads, mutations, after, txn: None };
            node.write(write).await.expect("written");
            let sql =
                "SELECT relation, status, detail FROM meridian.check('t') WHERE status <> 'ok'";
            let expected = "public.t_v|differs|1 missing entry, for row (k)=(3); \
                            1 surplus entry, at (v, k)=(70, 7)";
            assert_eq!(rows(&mut client, sql).await, [expected], "{kind:?}");
        });
    }
}

#[test]
fn the_argument_is_a_constant_or_a_parameter_that_names_a_table() {
    run(CLUSTERS[0], |_, mut client| async move {
        rows(&mut client, "PREPARE p AS SELECT count(*) FROM meridian.check($1)").await;
        rows(&mut client, "CREATE VIEW checked AS SELECT * FROM meridian.check('t')").await;
        for sql in [
            "SELECT count(*) FROM checked",
            "EXECUTE p ('t')",
            "SELECT count(c.status) FROM meridian.check(table_name => 'public.' || 'T') AS c",
        ] {
            assert_eq!(rows(&mut client, sql).await, ["7"], "{sql}");
        }
        for (sql, state) in [
            ("SELECT * FROM meridian.check('nothing')", "42P01"),
            ("SELECT * FROM meridian.check('t_v')", "42809"),
            ("SELECT * FROM meridian.check('meridian.nodes')", "42809"),
            ("SELECT * FROM meridian.check()", "0A000"),
            ("SELECT * FROM meridian.check", "0A000"),
            ("SELECT meridian.check('t')", "0A000"),
            ("SELECT * FROM t, meridian.check(t.u)", "0A000"),
        ] {
            let error = client.execute(sql).await.expect_err(sql);
            assert_eq!(error.sqlstate, state, "{sql}: {error:?}");
        }
    });
}
