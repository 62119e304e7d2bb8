//! How the binary chooses a protocol, and which choices it refuses.

use meridian_tests::support::{Http, Processes, Server, metric, run_in, run_to_end};
use serde_json::json;
use tempfile::TempDir;

#[tokio::test]
async fn init_writes_the_preset_that_the_settings_select() {
    for (options, expected) in [
        ("--protocol oracle", Ok("oracle")),
        ("--concurrency optimistic", Ok("optimistic")),
        ("--protocol hlc --timestamps truetime", Ok("parallel_commit")),
        ("--timestamps hlc", Err("hlc + locking + 2pc is not supported")),
        ("--protocol calvin --commit 2pc", Err("calvin orders transactions itself")),
    ] {
        let home = TempDir::new().unwrap();
        let arguments: Vec<_> = ["init", "."].into_iter().chain(options.split(' ')).collect();
        let (code, _, error) = run_in(home.path(), &arguments).await;
        let file = std::fs::read_to_string(home.path().join("node1.toml"));
        match expected {
            Ok(name) => assert!(file.unwrap().contains(&format!("protocol = \"{name}\""))),
            Err(why) => assert!(code == Some(1) && file.is_err() && error.contains(why), "{error}"),
        }
    }
}

#[tokio::test]
async fn a_demo_names_its_protocol_and_its_data_keeps_it() {
    let options = ["--nodes", "1", "--timestamps", "hlc", "--commit", "parallel"];
    let mut server = Server::start(&options).await;
    assert!(server.stdout().contains("Protocol           hlc"));
    let client = server.connect(1).await;
    for sql in ["CREATE TABLE t (k int PRIMARY KEY)", "INSERT INTO t VALUES (1)"] {
        client.batch_execute(sql).await.unwrap();
    }
    let http = Http::from_banner(&server.stdout());
    assert_eq!(http.get("/api/about").await.json()["protocols"], json!(["hlc"]));
    let metrics = http.get("/metrics").await.body;
    assert!(metric(&metrics, "meridian_commits_total", &["protocol=\"hlc\""]) >= Some(1.0));

    server.kill();
    let (data, port) = (server.data(), server.port.to_string());
    for other in ["two_phase", "oracle"] {
        let data = data.to_str().unwrap();
        let options = ["--nodes", "1", "--port", &port, "--data-dir", data, "--protocol", other];
        let (code, _, error) = run_to_end(&options).await;
        assert!(code == Some(1) && error.contains("the data belongs to a cluster"), "{error}");
        assert!(error.contains("use --protocol hlc"), "{error}");
    }
    let server = server.start_again().await;
    server.connect(1).await.query_one("SELECT k FROM t", &[]).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow; .ci/full presets runs it"]
async fn a_node_of_another_preset_is_refused_until_it_is_corrected() {
    let mut cluster = Processes::start_with(0, "hlc").await;
    cluster.list(3);
    cluster.spawn(1);
    cluster.spawn(2);
    let seed = cluster.address(1);
    for (node, arguments, reason) in [
        (3, &[][..], "its protocol oracle is incompatible with hlc on node"),
        (4, &["--join", &seed], "the cluster runs hlc"),
    ] {
        let config = cluster.config(node);
        cluster.spawn_with(node, &config.replace("hlc", "oracle"), arguments);
        assert_eq!(cluster.ended(node).await, Some(1));
        assert!(cluster.stderr(node).contains(reason));
        cluster.spawn_with(node, &config, arguments);
        cluster.up(node).await;
    }
    cluster.connect(4).await.batch_execute("CREATE TABLE t (k int PRIMARY KEY)").await.unwrap();
}
