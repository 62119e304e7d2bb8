//! The lab's clients: failover, and runs on a running server.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use meridian_tests::support::{Server, run_in};

use crate::lab_inputs::folder_with;

/// The rows of a CSV file without quoted fields.
pub(crate) fn rows(file: &Path) -> Vec<BTreeMap<String, String>> {
    let text = fs::read_to_string(file).unwrap();
    let mut lines = text.lines().map(|line| line.split(',').map(str::to_owned));
    let header = lines.next().unwrap();
    lines.map(|line| header.clone().zip(line).collect()).collect()
}

/// The downtime of eu-west in a fault of 4 s, for each of these values of `failover`.
async fn downtime(fault: &str, failover: &str) -> Vec<f64> {
    let experiment = format!(
        "failover = {failover}\nwarm-up = '1s'\nduration = '7s'\n[workload]\nname = 'rows'\nfrom = 'eu-west'\n\
         [[fault]]\nat = '2s'\nlasts = '4s'\nwhat = '{fault}'\nregion = 'eu-west'"
    );
    let home = folder_with(&[("x.toml", &experiment)]);
    let (code, _, errors) = run_in(home.path(), &["lab", "run", "x.toml", "--out", "out"]).await;
    assert_eq!(code, Some(0), "{errors}");
    rows(&home.path().join("out/downtime.csv"))
        .iter()
        .map(|it| it["downtime_s"].parse().unwrap())
        .collect()
}

#[tokio::test]
async fn failover_ends_the_outage_of_a_crashed_region() {
    let found = downtime("crash", "[false, true]").await;
    assert!(matches!(found[..], [4.0..6.0, ..1.0]), "{found:?}");
}

#[tokio::test]
#[ignore = "long: .ci/full runs it"]
async fn health_checks_find_a_paused_region_but_cross_no_partition() {
    let found = [downtime("pause", "true").await, downtime("partition", "true").await].concat();
    assert!(matches!(found[..], [1.0..2.2, 4.0..7.0]), "{found:?}");
}

#[tokio::test]
async fn a_run_on_a_server_changes_no_table_and_keeps_no_password() {
    let server = Server::local().await;
    let client = server.connect(1).await;
    client.batch_execute("CREATE TABLE t (n bigint); INSERT INTO t VALUES (0)").await.unwrap();
    let number = async |sql: &str| client.query_one(sql, &[]).await.unwrap().get::<_, i64>(0);
    let home = folder_with(&[
        (
            "setup",
            "DROP TABLE IF EXISTS public.t; CREATE TABLE public.t (n int); INSERT INTO t VALUES (7);",
        ),
        ("wide", "/* all */ DROP DATABASE IF EXISTS other;"),
        ("bump", "UPDATE t SET n = n + 1;"),
    ]);
    let compare = async |options: &str| {
        let command = format!(
            "lab compare --url postgres://tester:hunter2@127.0.0.1:{}/meridian --warm-up 0s --duration 500ms --script bump {options}",
            server.port_of(1)
        );
        let (code, out, errors) =
            run_in(home.path(), &command.split(' ').collect::<Vec<_>>()).await;
        (code == Some(0), out + &errors)
    };
    for (options, advice) in
        [("--out a", "--in-place"), ("--out b --setup wide --in-place", "remove this statement")]
    {
        let (succeeded, said) = compare(options).await;
        assert!(!succeeded && said.contains(advice), "{said}");
    }
    let (succeeded, mut said) = compare("--out c --setup setup --epsilon 1ms,2ms").await;
    assert!(succeeded && said.matches("has no effect").count() == 1, "{said}");
    let statement = rows(&home.path().join("c/statements.csv")).remove(0);
    assert!(statement["replication_ms"].parse::<f64>().unwrap() > 0.0);
    said.extend(
        fs::read_dir(home.path().join("c")).unwrap().flat_map(|it| fs::read_to_string(it?.path())),
    );
    assert!(!said.contains("hunter2") && !said.contains("us-eu-3"));
    assert_eq!(
        (number("SELECT n FROM t").await, number("SELECT count(*) FROM pg_database").await),
        (0, 1)
    );

    assert!(compare("--out d --in-place").await.0);
    assert_eq!(
        number("SELECT n FROM t").await.to_string(),
        rows(&home.path().join("d/results.csv"))[0]["count"]
    );
}
