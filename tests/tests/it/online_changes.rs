//! Schema changes on the three-region demo while it runs TPC-C.

use std::time::Duration;

use meridian_tests::support::{PRESETS, Server, real_time, run_to_end, workspace};
use meridian_truetime::EnvironmentExt;

/// The definition of Payment with another body.
fn replaced_payment() -> String {
    let path = workspace().join("lab/src/benchmarks/tpcc/procedures.sql");
    let all = std::fs::read_to_string(path).unwrap();
    let payment = all.split("CREATE PROCEDURE ").find(|it| it.starts_with("tpcc_payment")).unwrap();
    format!("CREATE OR REPLACE PROCEDURE {}", payment.replacen("DECLARE", "DECLARE unused int;", 1))
}

async fn change_schema_during_tpcc(protocol: &str) {
    let server = Server::start(&["--topology", "us-eu-3", "--protocol", protocol]).await;
    let url = format!("postgres://tester@127.0.0.1:{}/meridian", server.port);
    let tpcc = async |args: &[&str]| {
        let args = [&["workload", "tpcc"], args, &["--url", &url]].concat();
        let (code, out, errors) = run_to_end(&args).await;
        assert_eq!(code, Some(0), "{out}{errors}");
        out
    };
    tpcc(&["init", "--warehouses", "3", "--scale", "0.01"]).await;
    let other = server.connect(2).await;
    let payments = async || -> i64 {
        other.query_one("SELECT count(*) FROM history", &[]).await.unwrap().get(0)
    };
    let loaded = payments().await;
    let changes = async {
        while payments().await == loaded {
            real_time().sleep(Duration::from_millis(200)).await;
        }
        for sql in [
            "ALTER TABLE customer ADD COLUMN c_note text",
            "CREATE INDEX by_balance ON customer (c_balance)",
            &replaced_payment(),
        ] {
            other.batch_execute(sql).await.unwrap();
        }
    };
    let run = ["run", "--procedures", "--no-wait", "6", "--duration", "25s", "--ramp", "1s"];
    tokio::join!(tpcc(&run), changes);
    assert_eq!(tpcc(&["check"]).await.matches(": holds").count(), 12);
    let damaged = "SELECT 1 FROM meridian.check('customer') WHERE status IN ('differs', 'error')";
    assert!(other.query(damaged, &[]).await.unwrap().is_empty());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: .ci/full runs it"]
async fn tpcc_stays_consistent_under_commit_wait() {
    change_schema_during_tpcc("commit_wait").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: .ci/full runs it"]
async fn tpcc_stays_consistent_under_calvin() {
    change_schema_during_tpcc("calvin").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow; .ci/full presets runs it"]
async fn tpcc_stays_consistent_under_each_preset() {
    for protocol in PRESETS {
        println!("{protocol}");
        change_schema_during_tpcc(protocol).await;
    }
}
