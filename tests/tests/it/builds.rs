//! An index whose maker dies in the middle is finished by others, in virtual time.

use std::time::Duration;

use meridian_lab::Client as _;
use meridian_server_harness::clients::SessionClient;
use meridian_server_node::cluster::Cluster;
use meridian_tests::virtual_cluster::{session, start};
use meridian_truetime::{CostModel, EnvironmentExt, World};

/// The first value of a query's answer.
async fn value(client: &mut SessionClient, sql: &str) -> String {
    let reply = client.execute(sql).await.unwrap_or_else(|error| panic!("{sql}: {error}"));
    reply.rows.first().and_then(|row| row[0].clone()).unwrap_or_default()
}

/// The catalog's own rows: other gateways' views of it may lag.
const STATE: &str = "SELECT coalesce(string_agg(is_ready::text, ','), 'none')
                     FROM meridian.catalog_indexes i JOIN meridian.catalog_tables t ON t.table_id = i.index_id
                     WHERE t.name = 'made'";

/// Has a node make an index, and crashes it before that is ready; what is there a minute later.
async fn interrupted(cluster: &Cluster, create: &'static str) -> String {
    let (env, mut maker) = (cluster.env(2).expect("it runs"), session(cluster, 2));
    env.spawn(async move {
        let _ = maker.execute(create).await;
    });
    let (time, mut other) = (cluster.env(1).expect("it runs"), session(cluster, 1));
    while value(&mut other, STATE).await != "false" {
        time.sleep(Duration::from_millis(5)).await;
    }
    cluster.crash_node(2, 1).await.expect("it ran");
    assert_eq!(value(&mut other, STATE).await, "false", "it was ready already");
    // Others write meanwhile.
    other.execute("INSERT INTO t VALUES (100001, 0, -1)").await.expect("a row");
    time.sleep(Duration::from_mins(1)).await;
    cluster.start_node(2).await.expect("it starts");
    value(&mut other, STATE).await
}

#[test]
#[ignore = "long: .ci/full runs it"]
fn an_index_whose_maker_dies_is_finished_or_goes_away() {
    World::run_virtual(1, CostModel::default(), |world| async move {
        let cluster = start(world, "us-eu-3", Duration::from_millis(4)).await;
        let mut client = session(&cluster, 1);
        client.execute("CREATE TABLE t (k int PRIMARY KEY, a int, b int)").await.expect("created");
        let fill = "INSERT INTO t SELECT i, i % 1000, i FROM generate_series(1, 12000) i";
        client.execute(fill).await.expect("rows");

        let made = interrupted(&cluster, "CREATE INDEX made ON t (a)").await;
        assert_eq!(made, "true");
        let plan = client.execute("EXPLAIN SELECT k FROM t WHERE a = 7").await.expect("a plan");
        let plan: Vec<_> = plan.rows.into_iter().flatten().flatten().collect();
        assert!(plan.join("\n").contains("using made"), "{plan:?}");
        assert_eq!(value(&mut client, "SELECT count(*) FROM t WHERE a = 7").await, "12");
        client.execute("DROP INDEX made").await.expect("dropped");
        client.execute("DELETE FROM t WHERE k > 100000").await.expect("deleted");

        // There are several rows with each value.
        let made = interrupted(&cluster, "CREATE UNIQUE INDEX made ON t (a)").await;
        assert_eq!(made, "none");
        let left = "SELECT count(*) FROM meridian.catalog_builds";
        assert_eq!(value(&mut client, left).await, "0");
        cluster.shutdown().await;
    });
}
