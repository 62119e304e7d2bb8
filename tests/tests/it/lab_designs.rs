//! The presets in the lab: their latencies, their anomalies, their traces, and suites.

use std::fs;
use std::path::Path;

use meridian_tests::support::run_in;

use crate::lab::{Row, number, rows};
use crate::lab_inputs::folder_with;

async fn lab(home: &Path, command: &str) -> String {
    let args: Vec<_> = ["lab"].into_iter().chain(command.split(' ')).collect();
    let (code, out, errors) = run_in(home, &args).await;
    assert_eq!(code, Some(0), "{out}{errors}");
    out
}

async fn compare(options: &str) -> Vec<Row> {
    let home = folder_with(&[]);
    lab(home.path(), &format!("compare --out out --warm-up 1s --duration 1s {options}")).await;
    rows(&home.path().join("out"))
}

/// Checks a row of the table in `docs/latency.md`: the medians of five presets in three regions.
/// Work is free, so that the result does not depend on a calibration.
async fn assert_latencies(epsilon: &str, workload: &str, expected: [[u16; 3]; 5]) {
    let experiment = format!(
        "protocol = ['commit_wait', 'optimistic', 'parallel_commit', 'hlc', 'oracle']
         topology = 'us-eu-3'
         epsilon = '{epsilon}'
         service = 'free'
         warm-up = '1s'
         duration = '1s'
         workload = {{ {workload} }}"
    );
    let home = folder_with(&[("bounds.toml", &experiment)]);
    lab(home.path(), "run bounds.toml --out out").await;
    let mut rows = rows(&home.path().join("out"));
    rows.retain(|row| row["region"] != "all");
    assert_eq!(rows.len(), expected.as_flattened().len());
    for (row, expected) in rows.iter().zip(expected.as_flattened()) {
        let expected = format!("{expected}.000");
        assert_eq!(row["p50_ms"], expected, "{row:?}");
        if row["transaction"] == "insert" {
            assert_eq!(row["floor_ms"], expected, "{row:?}");
        }
    }
}

#[tokio::test]
#[ignore = "long: .ci/full runs it"]
async fn a_local_write_pays_for_commit_wait_or_for_the_oracle() {
    let (local, waits, fetches) = ([64, 66, 64], [200; 3], [64, 132, 128]);
    assert_latencies("4ms", "name = 'micro'", [local, local, local, local, fetches]).await;
    assert_latencies("100ms", "name = 'micro'", [waits, waits, waits, local, fetches]).await;
}

#[tokio::test]
async fn parallel_commit_saves_a_round_of_replication() {
    let (two, one) = ([128, 194, 192], [64, 130, 128]);
    let workload = "name = 'rows', participants = 3";
    assert_latencies("4ms", workload, [two, two, one, one, [64, 196, 192]]).await;
}

#[tokio::test]
#[ignore = "long: .ci/full runs it"]
async fn parallel_commit_waits_for_the_farthest_vote() {
    let (two, one) = ([196, 276, 276], [132, 210, 212]);
    let workload = "name = 'rows', participants = 3, spread = true";
    assert_latencies("4ms", workload, [two, two, one, one, [132, 276, 276]]).await;
}

#[tokio::test]
#[ignore = "long: .ci/full runs it"]
async fn only_hybrid_clocks_reverse_pairs_within_the_bound() {
    let options = "--workload pairs --topology metro-3 --epsilon 20ms --skew 36ms";
    let rows =
        compare(&format!("{options} --commit parallel --timestamps truetime,hlc,oracle")).await;
    let reversed: Vec<_> = rows.iter().map(|row| number(row, "reversed") > 0.0).collect();
    assert_eq!(reversed, [false, true, false]);
    assert!(rows[1]["guarantee"].starts_with("serializability without stale reads"));
}

#[tokio::test]
async fn a_trace_shows_the_fetch_and_a_decision_after_the_votes() {
    use meridian_txn::failpoints::{DECIDED, ISSUES, OUTCOME_RECEIVED, PREPARED, VOTES_LOGGED};
    let out = lab(folder_with(&[]).path(), "trace --protocol oracle --from eu-west").await;
    let steps = [ISSUES, PREPARED, VOTES_LOGGED, DECIDED, OUTCOME_RECEIVED];
    assert!(steps.map(|step| out.find(step).expect(&out)).is_sorted(), "{out}");
}

#[tokio::test]
async fn a_suite_reports_its_parts_and_their_traffic_between_regions() {
    let common = "warm-up = '0s'\nduration = '1s'\n[workload]\nname = 'rows'\nthink = '50ms'";
    let home = folder_with(&[
        ("both.toml", "part = [{experiment = 'near.toml'}, {experiment = 'far.toml'}]"),
        ("near.toml", &format!("topology = 'one-region'\nnodes = 3\n{common}")),
        ("far.toml", common),
    ]);
    lab(home.path(), "run both.toml --out out").await;
    let [near, far] = ["out/near", "out/far"].map(|it| rows(&home.path().join(it)).remove(0));
    assert!(number(&near, "bytes") > 0.0 && near["cross_region_bytes"] == "0", "{near:?}");
    assert_eq!(far["cross_region_bytes"], far["bytes"]);

    // The results have copies of the parts.
    fs::remove_file(home.path().join("far.toml")).unwrap();
    lab(home.path(), "run out/experiment.toml --out out --resume").await;
    let page = fs::read_to_string(home.path().join("out/report.html")).unwrap();
    assert!(page.contains("<svg") && page.contains("href=\"far/report.html\""));
}
