//! The lab's comparisons are fair and its counts complete: scripts, open-loop load, the network, and
//! the placement under each protocol.

use std::fs;
use std::path::Path;

use meridian_tests::support::run_to_end;

use crate::lab::{Row, number, play, rows};

const SETUP: &str = "CREATE TABLE jar (id int PRIMARY KEY, coins int NOT NULL CHECK (coins >= 0));
INSERT INTO jar SELECT i, 50 FROM generate_series(1, 400) i;
SELECT meridian.split('jar', 201);
";
const MOVE: &str = "\\set from random(1, :half)
\\set to :from + :half
BEGIN;
UPDATE jar SET coins = coins - 1 WHERE id = :from;
UPDATE jar SET coins = coins + 1 WHERE id = :to;
COMMIT;
";

/// Runs `lab compare` with the setup above and these scripts. Returns the exit code and all output.
async fn compare(home: &Path, scripts: &[(&str, &str)], options: &str) -> (Option<i32>, String) {
    let file = |name: &str, text: &str| {
        fs::write(home.join(name.split('@').next().unwrap()), text).unwrap();
        home.join(name).display().to_string()
    };
    let mut args = vec!["--setup".to_owned(), file("setup.sql", SETUP)];
    for (name, text) in scripts {
        args.extend(["--script".to_owned(), file(name, text)]);
    }
    let options = options.replace("--out ", &format!("--out {}/", home.display()));
    let fixed = "lab compare -D half=200 --epsilon 4ms --warm-up 1s".split(' ');
    let args: Vec<&str> =
        fixed.chain(options.split(' ')).chain(args.iter().map(|it| &it[..])).collect();
    let (code, text, errors) = run_to_end(&args).await;
    (code, text + &errors)
}

fn total<'r>(rows: &'r [Row], transaction: &str) -> impl Iterator<Item = &'r Row> {
    rows.iter().filter(move |row| row["region"] == "all" && row["transaction"] == transaction)
}

#[tokio::test]
#[ignore = "long: .ci/full runs it"]
async fn scripts_run_at_a_rate_with_intervals_and_the_same_bytes_twice() {
    let home = tempfile::tempdir().unwrap();
    let options =
        "--rate 30 --jitter 2ms --protocol commit_wait,calvin --duration 3s --repetitions 2";
    for out in ["one", "two"] {
        let (code, said) =
            compare(home.path(), &[("move", MOVE)], &format!("{options} --out {out}")).await;
        assert_eq!(code, Some(0), "{said}");
    }
    let read =
        |out: &str, name: &str| fs::read_to_string(home.path().join(out).join(name)).unwrap();
    for name in ["results.csv", "summary.csv"] {
        assert_eq!(read("one", name), read("two", name));
    }
    assert!(read("one", "summary.csv").contains(",per_second_ci95,"));
    let rows = rows(&home.path().join("one"));
    let counts: Vec<f64> = total(&rows, "move").map(|row| number(row, "count")).collect();
    assert_eq!(counts[..2], counts[2..], "both protocols get the same arrivals");
    assert!(counts.iter().all(|count| (60.0..120.0).contains(count)), "{counts:?}");

    let resume = format!("{options} --out one --resume");
    let (code, said) = compare(home.path(), &[("move", "SELECT 1;")], &resume).await;
    assert_eq!(code, Some(1), "{said}");
    assert_eq!(fs::read_dir(home.path().join("one/inputs")).unwrap().count(), 2);
}

#[tokio::test]
async fn a_mistake_in_a_script_names_its_line_before_any_run() {
    for (text, line) in
        [("SELECT 1;\n\\set a 1 +\n", 2), ("SELECT 1;\n\nSELECT nothing FROM jar;\n", 3)]
    {
        let home = tempfile::tempdir().unwrap();
        let (code, said) =
            compare(home.path(), &[("bad", text)], "--protocol two_phase --out out").await;
        assert!(code == Some(1) && said.contains(&format!("bad:{line}: ")), "{said}");
        assert!(!home.path().join("out/runs/0001.json").exists());
    }
}

#[tokio::test]
#[ignore = "long: .ci/full runs it"]
async fn failures_and_the_servers_retries_are_counted_by_transaction_type() {
    let home = tempfile::tempdir().unwrap();
    let scripts = [
        ("hot@3", "UPDATE jar SET coins = coins + 1 WHERE id = 1;"),
        ("overdraw", "UPDATE jar SET coins = -1 WHERE id = 2;"),
    ];
    let options = "--protocol calvin --clients 2 --duration 3s --out out";
    let (code, said) = compare(home.path(), &scripts, options).await;
    assert_eq!(code, Some(0), "{said}");
    let rows = rows(&home.path().join("out"));
    let counts = |name| {
        let row = total(&rows, name).next().unwrap();
        ["count", "retries", "failed"].map(|column| number(row, column) > 0.0)
    };
    assert_eq!(counts("hot"), [true, true, false]);
    assert_eq!(counts("overdraw"), [false, false, true]);
}

#[tokio::test]
#[ignore = "long: .ci/full runs it"]
async fn jitter_loss_and_bandwidth_slow_commits_down_and_fail_none() {
    let home = tempfile::tempdir().unwrap();
    let mut means = Vec::new();
    for network in ["", "jitter = \"20ms\"", "loss = 0.05", "bandwidth = \"100kbit\""] {
        let text = format!(
            "{network}\nduration = \"5s\"\n[workload]\nname = \"rows\"\nfrom = \"eu-west\""
        );
        let (rows, _) = play(&text, home.path()).await;
        assert_eq!([&rows[0]["failed"], &rows[0]["unfinished"]], ["0", "0"], "{network}");
        means.push(number(&rows[0], "mean_ms"));
        assert!(number(&rows[0], "max_ms") < 2_000.0, "{network}: {rows:?}");
    }
    assert!(means[1..].iter().all(|mean| *mean > means[0] * 1.05), "{means:?}");
}

#[tokio::test]
#[ignore = "long: .ci/full runs it"]
async fn the_order_of_regions_does_not_matter_and_calvin_honours_replicas() {
    let home = tempfile::tempdir().unwrap();
    let text = r#"
topology = "world-10"
only = [ORDERS]
replicas = [1, 3]
protocol = "calvin"
service = "free"
warm-up = "0s"
duration = "1s"
[workload]
name = "rows"
from = "madrid"
"#;
    let topology = meridian_replication::net::Topology::load("world-10").unwrap();
    let mut regions: Vec<&str> = topology.regions().iter().map(|it| &it[..]).collect();
    regions.retain(|region| *region != "madrid");
    regions.truncate(4);
    regions.push("madrid");
    let forward = format!("{regions:?}");
    regions.reverse();
    let (_, out) =
        play(&text.replace("ORDERS", &format!("{forward}, {regions:?}")), home.path()).await;
    let results = fs::read_to_string(out.join("results.json")).unwrap();
    let results: serde_json::Value = serde_json::from_str(&results).unwrap();
    let bound = |run: usize| {
        let floors = results["runs"][run]["outcome"]["floors"].as_object().unwrap();
        floors.values().next().unwrap().clone()
    };
    assert_eq!([bound(0), bound(1)], [bound(2), bound(3)]);
    assert_ne!(bound(0), bound(1));
}

#[tokio::test]
#[ignore = "long: .ci/full runs it"]
async fn a_new_order_at_home_takes_one_round_of_replication_in_every_region() {
    let home = tempfile::tempdir().unwrap();
    let text = r#"
warm-up = "1s"
duration = "2s"
service = "free"
[workload]
name = "tpcc"
warehouses = 3
scale = 0.002
waits = false
remote = 0.0
procedures = [false, true]
"#;
    let (rows, _) = play(text, home.path()).await;
    let orders: Vec<&Row> = rows
        .iter()
        .filter(|row| row["transaction"] == "new order" && row["region"] != "all")
        .collect();
    assert_eq!(orders.len(), 6);
    for row in orders {
        let quorum = if row["region"] == "us-west" { 66.0 } else { 64.0 };
        assert!((quorum..quorum * 1.02).contains(&number(row, "p50_ms")), "{row:?}");
    }
}
