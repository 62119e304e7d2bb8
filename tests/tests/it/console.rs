//! The console's routes and their guards, through the binary. The page itself is tested in a browser,
//! by `.ci/full browser`.

use std::net::TcpListener;
use std::path::Path;

use meridian_tests::support::{
    Http, PASSWORD, Processes, SecureCluster, Server, eventually, free_ports, metric, run_to_end,
    workspace,
};
use serde_json::{Value, json};

async fn demo(options: &[&str]) -> (Server, Http) {
    let server = Server::start(&[&["--topology", "local"], options].concat()).await;
    let http = Http::from_banner(&server.stdout());
    (server, http)
}

/// Polls a route until the value at a JSON pointer passes a check. Returns the whole answer.
async fn until(http: &Http, path: &str, pointer: &str, check: impl Fn(&Value) -> bool) -> Value {
    eventually(pointer, async || {
        let answer = http.get(path).await.json();
        if answer.pointer(pointer).is_some_and(&check) { Ok(answer) } else { Err(answer) }
    })
    .await
}

/// Waits until `/ready` answers with a status.
async fn readiness(http: &Http, expected: u16) {
    eventually("the readiness", async || {
        let answer = http.get("/ready").await;
        if answer.status == expected { Ok(()) } else { Err(answer) }
    })
    .await;
}

async fn control(http: &Http, body: Value) -> Value {
    http.post("/api/control", &body).await.json()
}

fn files_in(folder: &Path, prefix: &str) -> Vec<String> {
    let entries =
        std::fs::read_dir(folder).expect("a folder").map(|entry| entry.expect("an entry"));
    let paths = entries.flat_map(|entry| {
        let path = format!("{prefix}/{}", entry.file_name().display());
        if entry.path().is_dir() { files_in(&entry.path(), &path) } else { vec![path] }
    });
    paths.collect()
}

#[tokio::test]
#[ignore = "long: .ci/full runs it"]
async fn the_demo_serves_the_whole_page_and_its_probes() {
    // Either this test has the default port, or another process has.
    let _taken = TcpListener::bind("127.0.0.1:8080");
    let (server, http) = demo(&[]).await;
    let page = http.get("/").await;
    assert!(
        page.head.contains("default-src 'self'") && page.head.contains("frame-ancestors 'none'")
    );
    let files = files_in(&workspace().join("server/console/web"), "");
    assert!(files.len() > 20, "{files:?}");
    for file in files.iter().filter(|file| *file != "/types.d.ts") {
        assert_eq!(http.get(file.trim_end_matches("index.html")).await.status, 200, "{file}");
    }
    for (path, status) in [("/health", 200), ("/none", 404), ("/../Cargo.toml", 404)] {
        assert_eq!(http.get(path).await.status, status, "{path}");
    }

    readiness(&http, 200).await;

    let connections = async |expected: f64| {
        eventually("the connections are counted", async || {
            let found =
                metric(&http.get("/metrics").await.body, "meridian_connections", &["node=\"2\""]);
            if found == Some(expected) { Ok(()) } else { Err(found) }
        })
        .await;
    };
    let client = server.connect(2).await;
    connections(1.0).await;
    control(&http, json!({ "action": "stop_node", "node": 2 })).await;
    connections(0.0).await;
    drop(client);
    let text = http.get("/metrics").await.body;
    assert_eq!(metric(&text, "meridian_node_up", &[]), Some(2.0));
    assert_eq!(metric(&text, "meridian_clock_epsilon_seconds", &["node=\"1\""]), Some(0.004));
    assert_eq!(metric(&text, "meridian_raft_leaders", &["node=\"2\""]), None);
    assert!(
        text.lines()
            .all(|line| line.is_empty() || line.starts_with('#') || line.starts_with("meridian_"))
    );

    // Without a majority the process is healthy but not ready, and the page still shows the nodes.
    control(&http, json!({ "action": "stop_node", "node": 1 })).await;
    readiness(&http, 503).await;
    assert_eq!(http.get("/health").await.status, 200);
    until(&http, "/api/cluster", "/nodes/rows/0/state", |state| state == "stopped").await;
    let last = http.post("/api/control", &json!({ "action": "stop_node", "node": 3 })).await;
    assert_eq!(last.status, 409, "{last:?}");
    control(&http, json!({ "action": "start_node", "node": 1 })).await;
    readiness(&http, 200).await;
}

#[tokio::test]
async fn other_web_pages_cannot_read_or_operate_the_demo() {
    let (_server, http) = demo(&[]).await;
    let stop = json!({ "action": "stop_node", "node": 3 });
    let rebound = format!("other.test:{}", http.port);
    for stranger in [
        http.with("Origin", "http://other.test"),
        http.with("Origin", "null"),
        http.with("Origin", "http://127.0.0.1:1"),
        http.with("Host", &rebound),
        http.with("Host", &rebound).with("Origin", &format!("http://{rebound}")),
    ] {
        for path in ["/", "/metrics", "/api/cluster", "/api/demo"] {
            assert_eq!(stranger.get(path).await.status, 403, "{path} {stranger:?}");
        }
        for path in ["/api/control", "/api/trace"] {
            assert_eq!(stranger.post(path, &stop).await.status, 403, "{path} {stranger:?}");
        }
    }
    let (as_json, as_form) =
        (http.with("Content-Type", "application/json"), http.with("Content-Type", "text/plain"));
    let (stop, huge) = (stop.to_string(), format!("{stop}{}", " ".repeat(17 << 10)));
    for (client, method, body, status) in [
        (&as_json, "GET", stop.as_str(), 405),
        (&as_json, "OPTIONS", "", 405),
        (&as_form, "POST", &stop, 415),
        (&as_json, "POST", &huge, 413),
        (&as_json, "POST", "{", 400),
        (&as_json, "POST", r#"{"action": "sql"}"#, 422),
        (&as_json, "POST", r#"{"action": "stop_node", "node": "3); --"}"#, 422),
    ] {
        let answer = client.send(method, "/api/control", body).await;
        assert!(answer.status == status && !answer.head.contains("access-control"), "{answer:?}");
    }
    assert_eq!(http.get("/api/demo").await.json()["log"], json!([]));
    until(&http, "/api/cluster", "/nodes/rows/2/state", |state| state == "running").await;
    let own = http.with("Origin", &format!("http://127.0.0.1:{}", http.port));
    assert_eq!(control(&own, json!({ "action": "heal" })).await[0]["error"], Value::Null);
}

#[tokio::test]
async fn each_control_runs_and_shows_its_statement() {
    let (server, http) = demo(&[]).await;
    let clock = json!({ "action": "set_clocks", "clocks": [{ "node": 1, "epsilon_ms": 7.5, "offset_ms": -2 }] });
    let latency = json!({ "action": "set_latency", "a": 1, "b": 2, "rtt_ms": 9 });
    for (body, call, pointer, expected) in [
        (
            clock,
            "set_clock(1, epsilon => '7.5ms', offset => '-2ms')",
            "/clocks/rows/0/offset_ms",
            json!(-2),
        ),
        (latency, "set_latency(1, 2, rtt => '9ms')", "/links/rows/0/rtt_ms", json!(9)),
        (
            json!({ "action": "partition", "a": 1, "b": 2 }),
            "partition(1, 2)",
            "/links/rows/0/state",
            json!("partitioned"),
        ),
        (json!({ "action": "heal" }), "heal()", "/links/rows/0/state", json!("up")),
    ] {
        let sql = format!("SELECT meridian.{call}");
        assert_eq!(
            control(&http, body).await,
            json!([{ "sql": sql, "notices": [], "error": null }])
        );
        until(&http, "/api/cluster", pointer, |found| *found == expected).await;
    }
    let text = http.get("/metrics").await.body;
    let gauge = |name: &str| metric(&text, &format!("meridian_{name}"), &["node=\"1\""]);
    assert_eq!(
        [gauge("clock_epsilon_seconds"), gauge("clock_offset_seconds")],
        [Some(0.0075), Some(-0.002)]
    );
    assert!(
        gauge("raft_replicas") == Some(1.0) && gauge("storage_file_bytes") > Some(0.0),
        "{text}"
    );
    for (body, part) in [
        (json!({ "action": "partition", "a": "x', 1); SELECT ('", "b": 2 }), "no node in a region"),
        (json!({ "action": "set_clocks", "clocks": [{ "node": 1, "epsilon_ms": 1e6 }] }), "22023"),
        (json!({ "action": "set_protocol", "protocol": "calvin" }), "calvin"),
    ] {
        let executed = control(&http, body).await;
        assert!(executed[0]["error"].as_str().is_some_and(|it| it.contains(part)), "{executed}");
    }
    assert_eq!(http.get("/api/demo").await.json()["protocol"], "commit_wait");

    let (holder, waiter) = (server.connect(1).await, server.connect(2).await);
    holder
        .batch_execute(r#"CREATE TABLE "<b>" (k int PRIMARY KEY); INSERT INTO "<b>" VALUES (1)"#)
        .await
        .expect("a row");
    holder.batch_execute(r#"BEGIN; DELETE FROM "<b>" WHERE k = 1"#).await.expect("a lock");
    let watch = async {
        let locks = until(&http, "/api/locks", "/locks/rows/0/granted", |it| it == false).await;
        holder.batch_execute("ROLLBACK").await.expect("released");
        locks
    };
    let (deleted, locks) =
        tokio::join!(waiter.batch_execute(r#"DELETE FROM "<b>" WHERE k = 1"#), watch);
    deleted.expect("its turn");
    let [wanted, held] = [0, 1].map(|row| &locks["locks"]["rows"][row]);
    assert_eq!(wanted["table_name"], "public.<b>");
    assert_eq!(
        wanted["waits_for"],
        format!("{{{}}}", held["transaction"].as_str().expect("an id"))
    );
}

#[tokio::test]
#[ignore = "long: .ci/full runs it"]
async fn the_workloads_commit_and_only_plain_two_phase_commit_reverses_pairs() {
    let (_server, http) = demo(&[]).await;
    let start = async |workload| {
        control(&http, json!({ "action": "start_workload", "workload": workload })).await
    };
    // The second start of a workload finds its table.
    for (workload, protocol) in
        [("transfers", "commit_wait"), ("updates", "two_phase"), ("transfers", "two_phase")]
    {
        control(&http, json!({ "action": "set_protocol", "protocol": protocol })).await;
        start(workload).await;
        until(&http, "/api/demo", "/is_running", |it| it == true).await;
        let commits = async || {
            metric(&http.get("/metrics").await.body, "meridian_commits_total", &[protocol])
        };
        let enough = commits().await.map(|before| before + 10.0);
        eventually(workload, async || (commits().await >= enough).then_some(()).ok_or("too few"))
            .await;
    }
    let has_latency = |samples: &Value| {
        samples.as_array().is_some_and(|all| all.iter().any(|it| it["latency"].is_object()))
    };
    until(&http, "/api/load", "/samples", has_latency).await;

    start("pairs").await;
    let ahead =
        until(&http, "/api/demo", "/pair_nodes/0", Value::is_u64).await["pair_nodes"][0].clone();
    let clocks = [1, 2, 3].map(|node| json!({ "node": node, "epsilon_ms": 200, "offset_ms": if ahead == node { 190 } else { -190 } }));
    control(&http, json!({ "action": "set_clocks", "clocks": clocks })).await;
    let status = until(&http, "/api/demo", "/pairs", |counts| {
        counts[0]["seen"].as_u64() >= Some(1) && counts[1]["pairs"].as_u64() >= Some(2)
    })
    .await;
    assert_eq!(
        [&status["pairs"][0]["protocol"], &status["pairs"][1]["protocol"]],
        ["two_phase", "commit_wait"]
    );
    assert_eq!(status["pairs"][1]["reversed"], 0);
    control(&http, json!({ "action": "stop_workload" })).await;
    assert_eq!(http.get("/api/demo").await.json()["workload"], Value::Null);
}

#[tokio::test]
#[ignore = "long: .ci/full runs it"]
async fn the_page_and_the_workload_leave_a_node_that_is_cut_off() {
    let (_server, http) = demo(&[]).await;
    control(&http, json!({ "action": "start_workload", "workload": "updates" })).await;
    until(&http, "/api/demo", "/is_running", |it| it == true).await;
    for other in [2, 3] {
        control(&http, json!({ "action": "partition", "a": 1, "b": other })).await;
    }
    until(&http, "/api/tablets", "/tablets/rows/1/leader", |it| it.as_u64() > Some(1)).await;
    // Node 1 receives no entries, so its leader's follower lag grows.
    eventually("a lagging follower", async || {
        let lag =
            metric(&http.get("/metrics").await.body, "meridian_raft_follower_lag_entries", &[]);
        if lag > Some(20.0) { Ok(()) } else { Err(lag) }
    })
    .await;
    eventually("commits at node 2", async || {
        let commits =
            metric(&http.get("/metrics").await.body, "meridian_commits_total", &["node=\"2\""]);
        if commits > Some(0.0) { Ok(()) } else { Err(commits) }
    })
    .await;
}

#[tokio::test]
async fn a_trace_has_the_current_clocks_and_links() {
    let server = Server::start(&[]).await;
    let http = Http::from_banner(&server.stdout());
    control(&http, json!({ "action": "set_clocks", "clocks": [{ "node": 1, "epsilon_ms": 50 }] }))
        .await;
    control(
        &http,
        json!({ "action": "set_latency", "a": "us-east", "b": "eu-west", "rtt_ms": 30 }),
    )
    .await;
    let trace = async |participants, region| {
        http.post("/api/trace", &json!({ "participants": participants, "region": region })).await
    };
    let traced = trace(1, "us-east").await.json();
    let timeline = &traced["timeline"];
    assert_eq!(
        (&traced["coordinator"], &timeline["lanes"][1]["name"]),
        (&json!(1), &json!("n1 (us-east)"))
    );
    let millis = |nanos: &Value| (nanos.as_i64().expect("a time") + 500_000) / 1_000_000;
    assert_eq!(
        [&timeline["phases"][2][1], &timeline["commit"], &timeline["ended"]].map(millis),
        [30, 50, 100]
    );
    assert_eq!([trace(0, "us-east").await.status, trace(1, "mars").await.status], [422, 422]);
}

#[tokio::test]
async fn the_address_is_chosen_or_off_and_a_taken_one_is_an_error() {
    let off = Server::start(&["--topology", "local", "--http", "off"]).await;
    assert!(!off.stdout().contains("http"), "{}", off.stdout());
    let (taken, port) = (format!("127.0.0.1:{}", off.port), free_ports(3).to_string());
    for (address, part) in
        [(taken.as_str(), "choose another address with --http"), ("8080", "or off")]
    {
        let (code, _, error) =
            run_to_end(&["--ephemeral", "--port", &port, "--http", address]).await;
        assert!(code != Some(0) && error.contains(part), "{error}");
    }
}

#[tokio::test]
async fn a_real_node_has_no_console_unless_asked_and_never_has_controls() {
    let mut cluster = Processes::start(1).await;
    assert!(!cluster.stdout(1).contains("console"), "{}", cluster.stdout(1));
    cluster.stop(1).await;
    let (config, port) = (cluster.config(1), free_ports(1));
    cluster.spawn_with(1, &config, &["--http", &format!("127.0.0.1:{port}")]);
    cluster.up(1).await;
    let http = Http::from_banner(&cluster.stdout(1));
    assert_eq!((http.port, &http.get("/api/about").await.json()["is_demo"]), (port, &json!(false)));
    until(&http, "/api/tablets", "/tablets/rows/0/leader", |leader| leader == 1).await;
    for path in ["/api/control", "/api/trace"] {
        assert_eq!(http.post(path, &json!({ "action": "heal" })).await.status, 404);
    }
    assert_eq!(http.with("Host", "other.test").get("/metrics").await.status, 403);
}

#[tokio::test]
#[ignore = "long: .ci/full runs it"]
async fn a_secure_cluster_requires_tls_and_a_password_and_applies_privileges() {
    let mut cluster = SecureCluster::start("commit_wait").await;
    let sql = cluster.connect(1, "admin", PASSWORD).await.expect("a session");
    let roles = "CREATE USER watcher PASSWORD 'a:b'; CREATE ROLE team PASSWORD 'x'; CREATE USER blank; CREATE USER scraper PASSWORD 's'";
    sql.batch_execute(roles).await.expect("roles");
    let plain = Http::at(cluster.http_port(2));
    assert_eq!(plain.as_user("admin", PASSWORD).get("/health").await.status, 0);
    let http = plain.trusting(&cluster.file("ca.crt"));
    assert_eq!(http.get("/health").await.status, 200);
    readiness(&http, 200).await;
    for path in [
        "/",
        "/main.js",
        "/metrics",
        "/api/about",
        "/api/cluster",
        "/api/tablets",
        "/api/locks",
        "/api/load",
    ] {
        let refused = http.get(path).await;
        assert!(
            refused.status == 401 && refused.head.contains("www-authenticate: basic"),
            "{path}: {refused:?}"
        );
        assert_eq!(http.as_user("admin", PASSWORD).get(path).await.status, 200, "{path}");
    }
    for (user, password, status) in [
        ("admin", "wrong", 401),
        ("nobody", PASSWORD, 401),
        ("", "", 401),
        ("meridian", "", 401),
        ("blank", "", 401),
        ("team", "x", 403),
        ("watcher", "a:b", 200),
    ] {
        assert_eq!(http.as_user(user, password).get("/metrics").await.status, status, "{user}");
    }

    let (admin, watcher) = (http.as_user("admin", PASSWORD), http.as_user("watcher", "a:b"));
    until(&admin, "/api/tablets", "/tablets/rows/0/leader", Value::is_u64).await;
    until(&watcher, "/api/cluster", "/nodes/rows/2/state", |it| it == "running").await;
    for view in ["tablets", "locks"] {
        let is_denied =
            |error: &Value| error.as_str().is_some_and(|it| it.contains("permission denied"));
        until(&watcher, &format!("/api/{view}"), &format!("/{view}/error"), is_denied).await;
    }
    assert_eq!(admin.post("/api/control", &json!({ "action": "heal" })).await.status, 404);
    sql.batch_execute("DROP ROLE watcher").await.expect("dropped");
    assert_eq!(watcher.get("/metrics").await.status, 401);

    // A node without a majority can still be scraped, by the roles that it has last admitted.
    let scraper = http.as_user("scraper", "s");
    assert_eq!(scraper.get("/metrics").await.status, 200);
    [1, 3].into_iter().for_each(|node| cluster.kill(node));
    readiness(&http, 503).await;
    assert_eq!(scraper.get("/metrics").await.status, 200);
    for refused in [http.as_user("scraper", "wrong"), watcher] {
        assert_eq!(refused.get("/metrics").await.status, 401);
    }
}
