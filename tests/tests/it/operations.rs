//! Entries of `docs/recovery.md` and `docs/cluster.md`, on real processes.

use std::fs;
use std::process::Command;

use meridian_tests::support::{Http, PASSWORD, Processes, SecureCluster, eventually};
use serde_json::Value;

async fn execute(cluster: &Processes, node: u16, sql: &str) -> u64 {
    eventually(sql, async || cluster.connect(node).await.execute(sql, &[]).await).await
}

async fn logged(log: impl Fn() -> String, text: &str, times: usize) {
    eventually(text, async || {
        (log().matches(text).count() >= times).then_some(()).ok_or("not yet")
    })
    .await;
}

#[tokio::test]
#[ignore = "long: .ci/full runs it"]
async fn nodes_on_empty_folders_do_not_stop_the_members() {
    let mut cluster = Processes::start(3).await;
    execute(&cluster, 1, "CREATE TABLE t AS SELECT 1 AS k").await;
    (1..=3).for_each(|node| cluster.kill(node));
    for node in [2, 3] {
        cluster.spawn_with(node, &cluster.config(node).replace("\"data", "\"empty"), &[]);
    }
    logged(|| cluster.stdout(3), &format!("Waiting for node 1 at {}.", cluster.address(1)), 1)
        .await;
    cluster.kill(2);
    cluster.spawn(2);
    assert_eq!(cluster.ended(3).await, Some(1));
    cluster.spawn(1);
    assert_eq!(execute(&cluster, 2, "UPDATE t SET k = 2").await, 1);
}

#[tokio::test]
#[ignore = "long: .ci/full runs it"]
async fn a_node_of_another_cluster_at_a_members_address_is_ignored() {
    for name in ["\"test\"", "\"other\""] {
        let mut cluster = Processes::start(3).await;
        execute(&cluster, 1, "CREATE TABLE t AS SELECT 1 AS k").await;
        let foreign = |cluster: &Processes, node| {
            cluster.config(node).replace("\"data", "\"foreign").replace("\"test\"", name)
        };
        (1..=3).for_each(|node| cluster.kill(node));
        (1..=3).for_each(|node| cluster.spawn_with(node, &foreign(&cluster, node), &[]));
        execute(&cluster, 3, "CREATE TABLE u (k int)").await;
        for node in [1, 2] {
            cluster.kill(node);
            cluster.spawn(node);
        }
        assert_eq!(execute(&cluster, 2, "UPDATE t SET k = 2").await, 1);
    }
}

#[tokio::test]
#[ignore = "long: .ci/full runs it"]
async fn a_clock_offset_opens_a_folder_with_timestamps_in_the_future() {
    let mut cluster = Processes::start(1).await;
    let restart = |cluster: &mut Processes, offset| {
        cluster.kill(1);
        cluster.spawn_with(1, &cluster.config(1), &["--clock-offset", offset]);
    };
    restart(&mut cluster, "1h");
    execute(&cluster, 1, "CREATE TABLE t AS SELECT 1 AS k").await;
    restart(&mut cluster, "0s");
    logged(|| cluster.stderr(1), "s in the future", 1).await;
    restart(&mut cluster, "1h");
    assert_eq!(execute(&cluster, 1, "UPDATE t SET k = 2").await, 1);
}

#[tokio::test]
#[ignore = "long: .ci/full runs it"]
async fn the_last_node_shows_the_outage_after_a_restart_and_recovers() {
    for protocol in ["commit_wait", "calvin"] {
        let mut cluster = SecureCluster::start(protocol).await;
        let client = cluster.connect(1, "admin", PASSWORD).await.unwrap();
        client.batch_execute("CREATE TABLE t AS SELECT 1 AS k").await.unwrap();
        client.batch_execute("CREATE TABLE later (k int)").await.unwrap();
        (1..=3).for_each(|node| cluster.kill(node));
        cluster.restart(1);
        let url = format!("postgres://127.0.0.1:{}?sslmode=verify-full", cluster.sql_port(1));
        let status: Value = eventually("the status", async || {
            serde_json::from_slice(&cluster.run(&["status", "--json", "--connect", &url]).stdout)
        })
        .await;
        assert_eq!(
            [0, 1, 2].map(|node| &status["nodes"][node]["state"]),
            ["running", "unreachable", "unreachable"]
        );
        assert!(
            status["tablets"][1]["table"] == "public.t"
                && status["tablets"][1]["under_replicated"] == true,
            "{status}"
        );
        let console = Http::at(cluster.http_port(1)).trusting(&cluster.file("ca.crt"));
        assert!(
            console.as_user("admin", PASSWORD).get("/api/tablets").await.body.contains("public.t")
        );

        let recover = ["node", "recover", "--lost", "2,3", "--connect", &url, "--accept-data-loss"];
        let plan = String::from_utf8(cluster.run(&recover[..6]).stdout).unwrap();
        assert!(plan.contains("may be lost") && plan.contains("Nothing was changed"), "{plan}");
        assert!(cluster.run(&recover).status.success());
        let client = cluster.connect(1, "admin", PASSWORD).await.unwrap();
        assert_eq!(client.execute("UPDATE t SET k = 2", &[]).await.unwrap(), 1);
    }
}

#[tokio::test]
#[ignore = "long: .ci/full runs it"]
async fn certificates_are_replaced_without_a_stop_or_a_change_of_the_password() {
    let mut cluster = SecureCluster::start("commit_wait").await;
    let client = cluster.connect(2, "admin", PASSWORD).await.unwrap();
    client
        .batch_execute("ALTER ROLE admin PASSWORD 'chosen'; CREATE TABLE t (k int)")
        .await
        .unwrap();
    assert!(["new", "scratch"].iter().all(|name| cluster.run(&["init", name]).status.success()));
    let read = |name: &str| fs::read_to_string(cluster.file(name)).unwrap();
    let new = |name: String| (read(&format!("new/{name}")), name);
    fs::write(cluster.file("old.crt"), read("ca.crt")).unwrap();
    let steps = [
        vec![(read("ca.crt") + &read("new/ca.crt"), "ca.crt".to_owned())],
        (1..=3)
            .flat_map(|node| [format!("node{node}.crt"), format!("node{node}.key")])
            .map(new)
            .collect(),
        ["ca.crt", "admin.scram"].map(str::to_owned).map(new).to_vec(),
    ];
    for (step, files) in (1..).zip(steps) {
        files.iter().for_each(|(text, name)| fs::write(cluster.file(name), text).unwrap());
        for node in 1..=3 {
            logged(|| read(&format!("log{node}")), "certificates were reloaded", step).await;
        }
        client.batch_execute("INSERT INTO t VALUES (1)").await.unwrap();
    }
    for (parameters, is_accepted) in [
        ("sslmode=verify-full", true),
        ("sslmode=verify-full&channel_binding=require", true),
        ("sslmode=require&sslrootcert=", true),
        ("sslmode=verify-ca&sslrootcert=old.crt", false),
        ("sslmode=disable", false),
    ] {
        let url = format!(
            "postgres://admin:chosen@127.0.0.1:{}/meridian?{parameters}",
            cluster.sql_port(1)
        );
        let output =
            cluster.run(&["workload", "ycsb", "init", "--rows", "10", "--replace", "--url", &url]);
        assert_eq!(output.status.success(), is_accepted, "{parameters}: {output:?}");
    }

    // Only a verifier that did not come with the CA resets the password.
    for (verifier, password) in [("new/admin.scram", "chosen"), ("scratch/admin.scram", PASSWORD)] {
        fs::copy(cluster.file(verifier), cluster.file("admin.scram")).unwrap();
        cluster.restart(3);
        eventually("a write", async || {
            cluster
                .connect(3, "admin", password)
                .await?
                .batch_execute("INSERT INTO t VALUES (1)")
                .await
        })
        .await;
        cluster.connect(3, "admin", password).await.unwrap();
    }
}

#[tokio::test]
#[ignore = "long: .ci/full runs it"]
async fn a_copy_that_starts_beside_its_original_is_refused() {
    let mut cluster = Processes::start(3).await;
    execute(&cluster, 3, "CREATE TABLE t AS SELECT 1 AS k").await;
    assert!(
        Command::new("cp")
            .arg("-r")
            .args([cluster.data(3), cluster.data(4)])
            .status()
            .unwrap()
            .success()
    );
    cluster.spawn_with(4, &cluster.config_beside(3, "data4"), &[]);
    logged(|| cluster.stderr(4), "the id 3 is in use", 1).await;
    assert_eq!(execute(&cluster, 3, "UPDATE t SET k = 2").await, 1);
    assert!(!cluster.stderr(3).contains("has stopped"));
}
