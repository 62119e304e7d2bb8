//! Isolation levels and lock policies in the lab and on the command line.

use std::collections::BTreeMap;

use meridian_tests::support::{Server, run_in};

use crate::lab_clients::rows;
use crate::lab_inputs::folder_with;

type Row = BTreeMap<String, String>;

/// The rows of `results.csv` for all regions together.
async fn compare(options: &str) -> Vec<Row> {
    let home = folder_with(&[]);
    let command = format!("lab compare --out out --epsilon 4ms --warm-up 0s {options}");
    let (code, out, errors) = run_in(home.path(), &command.split(' ').collect::<Vec<_>>()).await;
    assert_eq!(code, Some(0), "{out}{errors}");
    let mut rows = rows(&home.path().join("out/results.csv"));
    for row in &rows {
        let causes = row.keys().filter(|name| name.starts_with("retries_"));
        assert_eq!(causes.map(|name| count(row, name)).sum::<u64>(), count(row, "retries"));
    }
    rows.retain(|row| row["region"] == "all");
    rows
}

fn count(row: &Row, column: &str) -> u64 {
    row[column].parse().unwrap()
}

const CONTENDED: &str = "--protocol commit_wait --workload anomalies --clients 4 --duration 2s";

#[tokio::test]
async fn each_level_has_its_guarantee_anomalies_and_retries() {
    let levels = "read_committed,repeatable_read,serializable";
    let rows =
        compare(&format!("{CONTENDED} --isolation postgres --isolation-level {levels}")).await;
    let columns = ["lost_updates", "write_skews", "retries_write_conflict", "retries_deadlock"];
    for (row, guarantee, expected) in [
        (&rows[0], "read committed", [true, true, false, false]),
        (&rows[2], "snapshot isolation", [false, true, true, false]),
        (&rows[4], "external consistency", [false, false, false, true]),
    ] {
        assert_eq!(columns.map(|name| count(row, name) > 0), expected, "{row:?}");
        assert_eq!(row["level_in_force"], row["isolation-level"]);
        assert!(row["guarantee"].starts_with(guarantee), "{row:?}");
    }
}

#[tokio::test]
async fn the_lock_policy_decides_between_deadlocks_and_wounds() {
    let rows = compare(&format!("{CONTENDED} --lock-policy wait,wound_wait")).await;
    for (row, policy, cause) in
        [(&rows[0], "wait", "retries_deadlock"), (&rows[2], "wound_wait", "retries_wound")]
    {
        assert_eq!(row["policy_in_force"], policy);
        assert!(count(row, cause) > 0 && row[cause] == row["retries"], "{row:?}");
    }
    assert_eq!(count(&rows[1], "retries"), 0, "writers that lock in key order only wait");
}

#[tokio::test]
async fn the_servers_own_retries_have_a_cause() {
    let rows = compare("--protocol calvin --operation update --hot 1 --duration 1s").await;
    assert!(count(&rows[0], "retries_read_validation") > count(&rows[0], "failed_attempts"));
    assert_eq!(rows[0]["policy_in_force"], "");
}

#[tokio::test]
#[ignore = "long: .ci/full runs it"]
async fn a_check_permits_the_anomalies_of_the_level() {
    let workload = "--workload smallbank --rows 3 --clients 3 --duration 20s";
    let rows =
        compare(&format!("--protocol commit_wait --isolation postgres --check {workload}")).await;
    assert!(count(&rows[0], "permitted_anomalies") > 0 && count(&rows[0], "violations") == 0);
}

#[tokio::test]
async fn the_demo_has_weak_levels_unless_it_runs_calvin() {
    for (protocol, level) in [("commit_wait", "read committed"), ("calvin", "serializable")] {
        let server = Server::local_with(&["--isolation", "postgres", "--protocol", protocol]).await;
        let shown = server.connect(1).await.query_one("SHOW transaction_isolation", &[]).await;
        assert_eq!(shown.unwrap().get::<_, &str>(0), level);
        assert_eq!(server.stderr().contains("WARNING: calvin"), protocol == "calvin");
    }
}
