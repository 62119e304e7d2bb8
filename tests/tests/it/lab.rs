//! Experiments through the command line: the shipped ones in a short form, and what must be true of each.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use meridian_tests::support::{PRESETS, Server, run_to_end, workspace};

/// A row of `results.csv`, by its columns.
pub type Row = BTreeMap<String, String>;

fn shipped(name: &str) -> String {
    let file = workspace().join("docs/experiments").join(name);
    fs::read_to_string(file).expect("it is shipped")
}

/// A shipped experiment with some of its lines replaced.
fn changed(name: &str, changes: &[(&str, &str)]) -> String {
    let mut text = shipped(name);
    for (key, value) in changes {
        let begins = format!("{key} = ");
        let line = text.lines().find(|line| line.starts_with(&begins)).expect("it has such a line");
        text = text.replace(line, &format!("{begins}{value}"));
    }
    text
}

/// Runs it; what came of it.
async fn run(name: &str, changes: &[(&str, &str)], home: &Path) -> (Vec<Row>, PathBuf) {
    play(&changed(name, changes), home).await
}

/// Runs an experiment; what came of it.
pub async fn play(text: &str, home: &Path) -> (Vec<Row>, PathBuf) {
    let file = home.join("experiment.toml");
    fs::write(&file, text).expect("written");
    let out = tempfile::tempdir_in(home).expect("a folder").keep();
    let (file, folder) = (file.display().to_string(), out.display().to_string());
    let (code, text, errors) = run_to_end(&["lab", "run", &file, "--out", &folder]).await;
    assert_eq!(code, Some(0), "{text}{errors}");
    (rows(&out), out)
}

pub fn rows(folder: &Path) -> Vec<Row> {
    let text = fs::read_to_string(folder.join("results.csv")).expect("it is there");
    let mut lines = text.lines();
    let names: Vec<&str> = lines.next().expect("a header").split(',').collect();
    let row = |line: &str| {
        let cells = line.split(',').map(str::to_owned);
        names.iter().map(ToString::to_string).zip(cells).collect()
    };
    lines.map(row).collect()
}

pub fn number(row: &Row, column: &str) -> f64 {
    row[column].parse().unwrap_or_else(|_| panic!("{column} of {row:?}"))
}

#[tokio::test]
#[ignore = "long: .ci/full runs it"]
async fn commit_wait_is_free_until_it_is_longer_than_replication() {
    let home = tempfile::tempdir().expect("a folder");
    let changes = [
        ("topology", "\"us-eu-3\""),
        ("epsilon", "[\"4ms\", \"32ms\", \"40ms\"]"),
        ("duration", "\"2s\""),
    ];
    let (rows, out) = run("commit-wait.toml", &changes, home.path()).await;
    for row in &rows {
        let (median, floor) = (number(row, "p50_ms"), number(row, "floor_ms"));
        assert!((floor..=floor * 1.02).contains(&median), "{row:?}");
        let waits = row["protocol"] == "commit_wait" && row["epsilon"] == "40ms";
        assert_eq!(row["floor_ms"], if waits { "80.000" } else { "64.000" }, "{row:?}");
    }
    assert_eq!(rows.len(), 6);
    let page = fs::read_to_string(out.join("report.html")).expect("it is there");
    assert!(page.contains("<svg") && page.contains("meridian lab run"), "{page}");

    // What is done isn't done again, and comes to the same.
    let file = out.join("experiment.toml").display().to_string();
    let first = fs::read(out.join("results.csv")).expect("it is there");
    fs::remove_file(out.join("runs/0003.json")).expect("it is there");
    let kept = fs::read_to_string(out.join("runs/0001.json")).expect("it is there");
    let marked = kept.replace("\"digest\":\"", "\"digest\":\"kept ");
    fs::write(out.join("runs/0001.json"), marked).expect("written");
    let folder = out.display().to_string();
    let (code, _, errors) = run_to_end(&["lab", "run", &file, "--out", &folder]).await;
    assert!(code == Some(1) && errors.contains("--resume"), "{errors}");
    let (code, _, errors) = run_to_end(&["lab", "run", &file, "--out", &folder, "--resume"]).await;
    assert_eq!(code, Some(0), "{errors}");
    assert_eq!(fs::read(out.join("results.csv")).expect("it is there"), first);
    let results = fs::read_to_string(out.join("results.json")).expect("it is there");
    assert_eq!(results.matches("\"digest\":\"kept ").count(), 1);
}

#[tokio::test]
#[ignore = "long: .ci/full runs it"]
async fn without_commit_wait_the_second_may_come_first() {
    let home = tempfile::tempdir().expect("a folder");
    let changes = [("skew", "[\"0ms\", \"36ms\", \"100ms\"]"), ("duration", "\"2s\"")];
    let (rows, _) = run("causal-reverse.toml", &changes, home.path()).await;
    assert_eq!(rows.len(), 6);
    for row in &rows {
        let apart = match row["protocol"].as_str() {
            "two_phase" => row["skew"] != "0ms",
            // Only beyond what clocks declare.
            _ => row["skew"] == "100ms",
        };
        let share = if apart { "1.000" } else { "0.000" };
        assert_eq!([&row["reversed"], &row["seen"]], [share; 2], "{row:?}");
    }
}

#[tokio::test]
#[ignore = "long: .ci/full runs it"]
async fn clocks_are_set_apart_in_real_time_too() {
    let home = tempfile::tempdir().expect("a folder");
    let (file, out) = (home.path().join("pairs.toml"), home.path().join("out"));
    let changes = [("skew", "\"500ms\""), ("protocol", "\"two_phase\""), ("duration", "\"1s\"")];
    fs::write(&file, changed("causal-reverse.toml", &changes)).expect("written");
    // Such as a run leaves that was broken off.
    fs::create_dir_all(out.join("disks")).expect("created");
    fs::write(out.join("disks/node1"), "no folder").expect("written");
    let (file, folder) = (file.display().to_string(), out.display().to_string());
    let (code, text, errors) = run_to_end(&["lab", "run", &file, "--real", "--out", &folder]).await;
    assert_eq!(code, Some(0), "{text}{errors}");
    assert!(number(&rows(&out)[0], "reversed") > 0.0, "{text}");
    assert!(!out.join("disks").exists());
}

#[tokio::test]
#[ignore = "long: .ci/full runs it"]
async fn clocks_beyond_their_bound_are_caught() {
    let home = tempfile::tempdir().expect("a folder");
    let text = r#"
topology = "metro-3"
epsilon = "1ms"
skew = ["0ms", "200ms"]
check = true
expect-violations = true
service = "free"
duration = "5s"

[workload]
name = "rows"
think = "50ms"
"#;
    let (rows, _) = play(text, home.path()).await;
    let violations = |skew: &str| {
        let row = rows.iter().find(|row| row["skew"] == skew && row["region"] == "all");
        number(row.expect("it ran"), "violations")
    };
    assert!(violations("0ms") == 0.0 && violations("200ms") > 0.0, "{rows:?}");

    let (file, out) = (home.path().join("unexpected.toml"), home.path().join("unexpected"));
    let text = text.replace("expect-violations = true", "").replace("\"0ms\", ", "");
    fs::write(&file, text).expect("written");
    let (file, folder) = (file.display().to_string(), out.display().to_string());
    let (code, _, errors) = run_to_end(&["lab", "run", &file, "--out", &folder]).await;
    assert!(code == Some(1) && errors.contains("violations"), "{errors}");
    assert!(out.join("report.html").exists());
}

#[tokio::test]
#[ignore = "long: .ci/full runs it"]
async fn a_small_tpcc_runs_in_virtual_time() {
    let home = tempfile::tempdir().expect("a folder");
    let out = home.path().join("out").display().to_string();
    let options = [
        "lab",
        "compare",
        "--workload",
        "tpcc",
        "--warehouses",
        "3",
        "--scale",
        "0.01",
        "--no-wait",
        "--epsilon",
        "4ms",
        "--protocol",
        "commit_wait",
        "--duration",
        "5s",
        "--out",
        &out,
    ];
    let (code, text, errors) = run_to_end(&options).await;
    assert_eq!(code, Some(0), "{text}{errors}");
    let rows = rows(Path::new(&out));
    let orders = rows.iter().find(|row| row["transaction"] == "new order").expect("some");
    assert!(number(orders, "count") > 10.0, "{orders:?}");
}

#[tokio::test]
async fn mistakes_are_told_before_anything_runs() {
    let home = tempfile::tempdir().expect("a folder");
    let file = home.path().join("x.toml");
    let tell = async |text: &str| {
        fs::write(&file, text).expect("written");
        let path = file.display().to_string();
        let (code, _, errors) = run_to_end(&["lab", "run", &path]).await;
        assert_eq!(code, Some(1), "{errors}");
        errors.replace(&path, "x.toml")
    };
    let rest = "\n[workload]\nname = \"rows\"\n";
    let told = tell(&format!("topology = \"mars\"{rest}")).await;
    assert!(told.starts_with("error: x.toml, line 1: topology \"mars\" is neither"), "{told}");
    let told = tell(&format!("seed = 1\nleader = \"mars\"{rest}")).await;
    assert!(told.starts_with("error: x.toml, line 2: there is no region \"mars\""), "{told}");
    let told = tell(&format!("replicas = 5{rest}")).await;
    assert!(told.starts_with("error: x.toml, line 1: 5 replicas need as many nodes"), "{told}");
    let told = tell("check = true\n[workload]\nname = \"pairs\"\n").await;
    assert_eq!(told, "error: x.toml, line 1: the workload pairs has its own check\n");
    fs::write(&file, "[workload]\nname = \"pairs\"\n").expect("written");
    let (code, _, errors) =
        run_to_end(&["lab", "run", &file.display().to_string(), "--records"]).await;
    assert!(code == Some(1) && errors.contains("x.toml: the workload pairs keeps no"), "{errors}");
    let good = home.path().join("good.toml");
    fs::write(&good, rest).expect("written");
    let (good, taken) = (good.display().to_string(), file.display().to_string());
    let (code, _, errors) = run_to_end(&["lab", "run", &good, "--out", &taken]).await;
    assert!(code == Some(1) && errors.contains("x.toml"), "{errors}");
    let matrix = home.path().join("m.csv");
    fs::write(&matrix, "region,a,b\na,0,soon\n").expect("written");
    let told = tell(&format!("topology = {:?}{rest}", matrix.display().to_string())).await;
    assert!(told.contains("x.toml, line 1: ") && told.contains("m.csv, line"), "{told}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: .ci/full runs it"]
async fn tpcc_runs_on_a_server_and_its_conditions_can_be_violated() {
    tpcc_on(&["--epsilon", "0ms"]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: .ci/full runs it"]
async fn tpcc_runs_over_calvins_partitions() {
    tpcc_on(&["--protocol", "calvin", "--nodes", "6", "--partitions", "2", "--epoch", "20ms"])
        .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow; .ci/full presets runs it"]
async fn tpcc_runs_under_each_preset() {
    for protocol in PRESETS {
        println!("{protocol}");
        tpcc_on(&["--protocol", protocol]).await;
    }
}

async fn tpcc_on(options: &[&str]) {
    let server = Server::start(&[&["--topology", "local"], options].concat()).await;
    let url = format!("postgres://tester@127.0.0.1:{}/meridian", server.port);
    let run = async |args: &[&str]| {
        let args = [&["workload", "tpcc"], args, &["--url", &url]].concat();
        run_to_end(&args).await
    };
    let (code, _, errors) = run(&["init", "--warehouses", "2", "--scale", "0.01"]).await;
    assert_eq!(code, Some(0), "{errors}");
    let (code, out, errors) = run(&["check"]).await;
    assert!(code == Some(0) && out.matches(": holds").count() == 12, "{out}{errors}");
    for how in [&[][..], &["--procedures"]] {
        let args = [&["run", "--no-wait", "4", "--duration", "3s", "--ramp", "1s"], how].concat();
        let (code, out, errors) = run(&args).await;
        assert!(code == Some(0) && out.contains("_elapsed_______tpmC"), "{out}{errors}");
    }
    let (code, out, errors) = run(&["check"]).await;
    assert!(code == Some(0) && out.matches(": holds").count() == 12, "{out}{errors}");
    let client = server.connect(1).await;
    let spoil = "UPDATE warehouse SET w_ytd = w_ytd + 1 WHERE w_id = 2;
                 UPDATE customer SET c_delivery_cnt = c_delivery_cnt + 1 WHERE c_id = 1";
    client.batch_execute(spoil).await.expect("it runs");
    let (code, out, _) = run(&["check"]).await;
    assert!(out.contains("sum(c_delivery_cnt): is VIOLATED"), "{out}");
    assert!(
        code == Some(1) && out.contains("condition 1, w_ytd = sum(d_ytd): is VIOLATED"),
        "{out}"
    );
}

/// How many transactions there were in each second of each run.
fn seconds(folder: &Path) -> Vec<Vec<u64>> {
    let text = fs::read_to_string(folder.join("results.json")).expect("it is there");
    let results: serde_json::Value = serde_json::from_str(&text).expect("valid");
    let runs = results["runs"].as_array().expect("a list").iter();
    let of = |run: &serde_json::Value| {
        let seconds = run["outcome"]["measured"]["seconds"].as_array().expect("a list").clone();
        seconds.iter().map(|second| second["count"].as_u64().expect("a number")).collect()
    };
    runs.map(of).collect()
}

#[tokio::test]
#[ignore = "long: .ci/full runs it"]
async fn participants_cost_little_and_replicas_nothing() {
    let home = tempfile::tempdir().expect("a folder");
    let changes = [("participants", "[1, 20]"), ("duration", "\"300ms\"")];
    let (rows, _) = run("participants.toml", &changes, home.path()).await;
    let median = |protocol: &str, participants: &str| {
        let row = rows.iter().find(|row| {
            row["protocol"] == protocol
                && row["participants"].parse() == participants.parse::<f64>()
        });
        number(row.expect("it ran"), "p50_ms")
    };
    assert!(median("two_phase", "1") < median("two_phase", "20"));
    // All of it hides behind the wait.
    assert!((8.0..9.5).contains(&median("commit_wait", "1")), "{rows:?}");
    let changes = [("replicas", "[1, 3]"), ("clients", "1"), ("duration", "\"300ms\"")];
    let (rows, _) = run("replicas.toml", &changes, home.path()).await;
    for row in &rows {
        let most = match (row["operation"].as_str(), row["protocol"].as_str()) {
            ("read", _) => 1.0,
            (_, "two_phase") => 2.5,
            _ => 9.0,
        };
        assert!(number(row, "p50_ms") < most, "{row:?}");
    }
    assert_eq!(rows.len(), 8);
}

#[tokio::test]
#[ignore = "long: .ci/full runs it"]
async fn who_is_far_from_the_leader_pays() {
    let home = tempfile::tempdir().expect("a folder");
    let changes = [("leader", "[\"us-east\", \"eu-west\"]"), ("duration", "\"1s\"")];
    let (rows, _) = run("leaders.toml", &changes, home.path()).await;
    for row in rows.iter().filter(|row| row["region"] != "all") {
        let (median, floor) = (number(row, "p50_ms"), number(row, "floor_ms"));
        assert!((floor..=floor * 1.02 + 0.5).contains(&median), "{row:?}");
    }
    assert_eq!(rows.iter().filter(|row| row["region"] != "all").count(), 18);
}

#[tokio::test]
#[ignore = "long: .ci/full runs it"]
async fn a_calvin_commit_takes_its_floor_and_half_an_epoch() {
    let home = tempfile::tempdir().expect("a folder");
    let topologies = ("topology", "[\"metro-3\", \"us-eu-3\"]");
    let changes =
        [topologies, ("epoch", "\"10ms\""), ("warm-up", "\"2s\""), ("duration", "\"8s\"")];
    let (rows, _) = run("epochs.toml", &changes, home.path()).await;
    for row in rows.iter().filter(|row| row["region"] != "all") {
        // On average half an epoch goes by until it is over; so many draws tell that to a millisecond.
        let (mean, expected) = (number(row, "mean_ms"), number(row, "floor_ms") + 5.0);
        assert!((mean - expected).abs() < expected * 0.02 + 1.0, "{row:?}");
    }
    assert_eq!(rows.iter().filter(|row| row["region"] != "all").count(), 6);
}

#[tokio::test]
#[ignore = "long: .ci/full runs it"]
async fn calvin_beats_two_phase_commit_under_contention() {
    let home = tempfile::tempdir().expect("a folder");
    let changes = [("hot", "10"), ("distributed", "1"), ("duration", "\"3s\"")];
    let (rows, _) = run("protocols.toml", &changes, home.path()).await;
    let all: Vec<&Row> = rows.iter().filter(|row| row["region"] == "all").collect();
    let rate = |protocol: &str, calls: &str| {
        let own = all.iter().find(|r| r["protocol"] == protocol && r["procedures"] == calls);
        number(own.expect("it ran"), "per_second")
    };
    assert!(rate("calvin", "false") > rate("two_phase", "false"), "{all:?}");
    assert!(rate("calvin", "true") > 1.5 * rate("calvin", "false"), "{all:?}");
}

#[tokio::test]
#[ignore = "long: .ci/full runs it"]
async fn a_zone_dies_and_others_take_over() {
    let home = tempfile::tempdir().expect("a folder");
    let changes = [("duration", "\"13s\""), ("lasts", "\"5s\"")];
    let (_, out) = run("leader-crash.toml", &changes, home.path()).await;
    let seconds = seconds(&out).swap_remove(0);
    let (before, after) = (seconds[3], seconds[8]);
    assert!(before > 20 && after > before / 2 && seconds[5] < before, "{seconds:?}");
}

#[tokio::test]
#[ignore = "long: .ci/full runs it"]
async fn two_phase_commit_blocks_without_replicas() {
    let home = tempfile::tempdir().expect("a folder");
    let changes = [("duration", "\"14s\""), ("at", "\"4s\""), ("lasts", "\"5s\"")];
    let (_, out) = run("blocking.toml", &changes, home.path()).await;
    let seconds = seconds(&out);
    assert!(seconds[0][6] == 0 && seconds[1][7] > 0, "{seconds:?}");
}

#[tokio::test]
#[ignore = "long: .ci/full runs it"]
async fn a_row_that_everybody_wants_is_had_by_one_at_a_time() {
    let home = tempfile::tempdir().expect("a folder");
    let changes = [("hot", "[100, 1]"), ("duration", "\"4s\""), ("protocol", "\"two_phase\"")];
    let (rows, _) = run("contention.toml", &changes, home.path()).await;
    let all: Vec<&Row> = rows.iter().filter(|row| row["region"] == "all").collect();
    assert!(number(all[0], "per_second") > 3.0 * number(all[1], "per_second"), "{all:?}");
    assert!(number(all[1], "lock_wait_ms") > number(all[0], "lock_wait_ms"), "{all:?}");

    let changes = [("duration", "\"30s\""), ("at", "\"5s\""), ("lasts", "\"20s\"")];
    let (rows, _) = run("sawtooth.toml", &changes, home.path()).await;
    // The wait is twice the uncertainty, which grows by 200 µs in each second.
    assert!((4.5..6.0).contains(&number(&rows[0], "p50_ms")), "{rows:?}");
    assert!((10.0..14.0).contains(&number(&rows[0], "max_ms")), "{rows:?}");
}

#[tokio::test]
#[ignore = "long: .ci/full runs it"]
async fn every_workload_runs_and_keeps_its_promises() {
    let home = tempfile::tempdir().expect("a folder");
    let loads: [(&str, &[&str]); 6] = [
        ("tpcb", &["--scale", "0.001"]),
        ("smallbank", &["--rows", "50"]),
        ("ycsb", &["--mix", "a", "--rows", "200"]),
        ("ycsb", &["--mix", "e", "--rows", "200"]),
        ("micro", &["--hot", "5", "--rows", "50", "--distributed", "0.5"]),
        ("tpcc", &["--warehouses", "1", "--scale", "0.01", "--no-wait"]),
    ];
    for (number, (name, options)) in loads.iter().enumerate() {
        let out = home.path().join(number.to_string()).display().to_string();
        let common = ["lab", "compare", "--workload", name, "--epsilon", "4ms", "--duration", "3s"];
        let rest = ["--protocol", "commit_wait", "--check", "--records", "--out", &out];
        let (code, text, errors) = run_to_end(&[&common[..], &rest, options].concat()).await;
        assert_eq!(code, Some(0), "{name}: {text}{errors}");
        let rows = rows(Path::new(&out));
        assert_eq!(rows[0]["violations"], "0", "{name}: {rows:?}");
        let records = fs::read_to_string(Path::new(&out).join("runs/0001.csv")).expect("kept");
        assert!(records.lines().count() > 5, "{name}: {rows:?}");
    }
}

#[tokio::test]
#[ignore = "long: .ci/full runs it"]
async fn large_experiments_run_in_a_short_form() {
    let home = tempfile::tempdir().expect("a folder");
    let all = |rows: Vec<Row>, transaction: &str| -> Vec<Row> {
        let all = rows.into_iter().filter(|row| row["region"] == "all");
        all.filter(|row| row["transaction"] == transaction).collect()
    };
    let changes = [("mix", "\"a\""), ("theta", "[0.0, 0.99]"), ("duration", "\"300ms\"")];
    let (rows, _) = run("ycsb.toml", &changes, home.path()).await;
    let updates = all(rows, "update");
    assert!(number(&updates[1], "p99_ms") > number(&updates[0], "p99_ms"), "{updates:?}");

    let changes = [
        ("protocol", "\"two_phase\""),
        ("procedures", "false"),
        ("remote", "[0.0, 1.0]"),
        ("terminals", "1"),
        ("duration", "\"1s\""),
    ];
    let (rows, _) = run("tpcc.toml", &changes, home.path()).await;
    let orders = all(rows, "new order");
    assert!(number(&orders[0], "per_second") > number(&orders[1], "per_second"), "{orders:?}");

    let (rows, _) = run("hundred-nodes.toml", &[("duration", "\"500ms\"")], home.path()).await;
    let done = all(rows, "one partition");
    assert!(number(&done[0], "count") > 10.0, "{done:?}");
}

#[tokio::test]
#[ignore = "long: .ci/full runs it"]
async fn calvin_does_more_with_more_nodes() {
    let home = tempfile::tempdir().expect("a folder");
    let changes = [("nodes", "[2, 8]"), ("distributed", "0.1")];
    let (rows, _) = run("scaling.toml", &changes, home.path()).await;
    let calls: Vec<Row> =
        rows.into_iter().filter(|row| row["transaction"] == "one partition").collect();
    let [few, more] = [0, 1].map(|row| number(&calls[row], "per_second"));
    assert!(more > 3.0 * few, "{calls:?}");

    let changes = [("nodes", "4"), ("hot", "1"), ("rows", "100"), ("clients", "4")];
    let (rows, _) = run("scaling-contention.toml", &changes, home.path()).await;
    let [two_phase, calvin] = [0, 1].map(|row| number(&rows[row], "lock_hold_ms"));
    assert!(2.0 * calvin < two_phase, "{rows:?}");

    let changes = [("nodes", "2"), ("duration", "\"300ms\"")];
    let (rows, _) = run("scaling-tpcc.toml", &changes, home.path()).await;
    assert!(number(&rows[0], "count") > 5.0, "{rows:?}");
}

#[tokio::test]
#[ignore = "long: .ci/full runs it"]
async fn a_transaction_is_traced() {
    let home = tempfile::tempdir().expect("a folder");
    let out = home.path().display().to_string();
    let (code, text, errors) = run_to_end(&["lab", "trace", "--out", &out]).await;
    assert_eq!(code, Some(0), "{errors}");
    for step in [
        "a participant has logged its vote",
        "a coordinator has logged a commit",
        "answered after 196.000 ms",
    ] {
        assert!(text.contains(step), "{text}");
    }
    let svg = fs::read_to_string(home.path().join("trace.svg")).expect("it is there");
    assert!(svg.starts_with("<svg") && svg.contains("timestamp of the commit"), "{svg}");
    let setup = "CREATE TABLE t (a int PRIMARY KEY)";
    let own = [
        "lab",
        "trace",
        "--setup",
        setup,
        "--sql",
        "INSERT INTO t VALUES (1)",
        "--epsilon",
        "40ms",
        "--out",
        &out,
    ];
    let (code, text, errors) = run_to_end(&own).await;
    assert!(code == Some(0) && text.contains("commit wait"), "{text}{errors}");
    let calvin = ["lab", "trace", "--protocol", "calvin", "--out", &out];
    let (code, text, errors) = run_to_end(&calvin).await;
    for phase in ["reconnaissance", "epoch wait", "schedule wait", "remote reads", "execute"] {
        assert!(code == Some(0) && text.contains(phase), "{text}{errors}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: .ci/full runs it"]
async fn other_benchmarks_run_on_a_server_and_their_tables_can_be_spoilt() {
    let server = Server::start(&["--topology", "local", "--epsilon", "0ms"]).await;
    let url = format!("postgres://tester@127.0.0.1:{}/meridian", server.port);
    let client = server.connect(1).await;
    let loads: [(&str, &[&str], &str, &str); 3] = [
        (
            "tpcb",
            &[],
            "UPDATE pgbench_branches SET bbalance = bbalance + 1",
            "a branch and its tellers differ: 1, ",
        ),
        (
            "smallbank",
            &["--rows", "100"],
            "UPDATE savings SET bal = -5 WHERE custid = 7",
            "a savings balance is negative: 7, -5",
        ),
        (
            "ycsb",
            &["--rows", "100"],
            "UPDATE usertable SET field3 = 'short'",
            "a field has the wrong length: user",
        ),
    ];
    for (name, sizes, spoil, told) in loads {
        let run = async |args: &[&str], wanted: i32| {
            let (code, out, errors) =
                run_to_end(&[&["workload", name], args, &["--url", &url]].concat()).await;
            assert_eq!(code, Some(wanted), "{name}: {out}{errors}");
            out
        };
        run(&[&["init"], sizes].concat(), 0).await;
        let out = run(&["run", "--clients", "4", "--duration", "1s", "--ramp", "100ms"], 0).await;
        assert!(out.contains("transactions per second"), "{out}");
        assert!(run(&["check"], 0).await.contains("the tables are consistent"));
        client.batch_execute(spoil).await.expect("it runs");
        let out = run(&["check"], 1).await;
        assert!(out.contains(told), "{out}");
    }
}
