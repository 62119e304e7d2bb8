//! `meridian sim` and `meridian lab` as somebody would run them. `.ci/full` runs more seeds.

use meridian_tests::support::{Server, run_to_end};

/// What a simulation prints last.
async fn seed(options: &[&str]) -> String {
    let (code, out, err) = run_to_end(&[&["sim"], options].concat()).await;
    assert_eq!(code, Some(0), "{out}{err}");
    out.trim().lines().last().expect("a summary").to_owned()
}

fn digest(summary: &str) -> &str {
    summary.rsplit_once("digest ").expect("a digest").1
}

#[tokio::test]
#[ignore = "long: .ci/full runs it"]
async fn a_seed_is_the_same_run_each_time() {
    let first = seed(&["--seed", "3"]).await;
    assert_eq!(digest(&first), digest(&seed(&["--seed", "3", "--replay"]).await));
    let calm = seed(&["--seed", "3", "--faults", "none"]).await;
    assert!(calm.contains(" 0 faults"), "{calm}");
    let digests = [digest(&first), digest(&calm)];
    assert_ne!(digests[0], digests[1]);
}

#[tokio::test]
#[ignore = "long: .ci/full runs it"]
async fn promises_are_kept_whatever_happens() {
    let (code, out, err) = run_to_end(&["sim", "--count", "3", "--jobs", "1"]).await;
    assert_eq!(code, Some(0), "{out}{err}");
    assert!(out.contains("0 of 9 runs have violations"), "{out}");
}

#[tokio::test]
#[ignore = "long: .ci/full runs it"]
async fn savepoints_and_schema_changes_are_serializable() {
    for (workload, protocol, number) in [
        ("savepoints", "two_phase", "0"),
        ("definitions", "calvin", "3"),
        ("constraints", "commit_wait", "9"),
        ("dependencies", "commit_wait", "9"),
    ] {
        let options = ["--seed", number, "--protocol", protocol, "--workloads", workload];
        let summary = seed(&options).await;
        assert!(summary.contains(workload), "{summary}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: .ci/full runs it"]
async fn a_cluster_in_real_time_keeps_its_promises_too() {
    let server = Server::start(&["--topology", "local", "--epsilon", "5ms"]).await;
    let nodes: Vec<_> = (1..=3).map(|node| format!("127.0.0.1:{}", server.port_of(node))).collect();
    let connect = nodes.join(",");
    let check = ["lab", "check", "--connect", &connect, "--duration", "3s", "--clients", "2"];
    let (code, out, err) = run_to_end(&check).await;
    assert_eq!(code, Some(0), "{out}{err}");
    let (code, _, err) = run_to_end(&check).await;
    assert!(code == Some(1) && err.contains("--replace"), "{err}");
    let again = [&check[..], &["--workloads", "tables,bank", "--replace"]].concat();
    let (code, out, err) = run_to_end(&again).await;
    assert_eq!(code, Some(0), "{out}{err}");
}

#[tokio::test]
#[ignore = "long: .ci/full runs it"]
async fn each_level_and_lock_policy_keeps_its_promise() {
    for (level, policy, workload) in [
        ("read-committed", "wait", "locks"),
        ("read-committed", "wound_wait", "moves"),
        ("repeatable-read", "wait", "references"),
        ("serializable", "wait", "queue"),
        ("serializable", "wound_wait", "columns"),
    ] {
        let options =
            ["--seed=3", "--level", level, "--lock-policy", policy, "--workloads", workload];
        let summary = seed(&options).await;
        let settings = format!(", {policy}, {}; {workload}", level.replace('-', " "));
        assert!(summary.contains(&settings), "{summary}");
    }
}

#[tokio::test]
async fn the_settings_select_a_preset_or_are_refused() {
    let summary = seed(&[
        "--seed=3",
        "--timestamps=hlc",
        "--commit=parallel",
        "--workloads=inserts",
        "--faults=none",
    ])
    .await;
    assert!(summary.starts_with("seed 3, hlc:"), "{summary}");
    let (code, _, err) =
        run_to_end(&["sim", "--protocol=hlc,optimistic", "--commit=parallel"]).await;
    assert!(code == Some(2) && err.contains("optimistic + parallel is not supported"), "{err}");
}

/// In one seed an upsert loses the lock on an index entry. In the other, ε rises just before a snapshot.
#[tokio::test]
#[ignore = "long: .ci/full runs it"]
async fn faults_cause_only_retryable_errors_at_read_committed() {
    for number in ["150", "153"] {
        seed(&["--seed", number, "--level=read-committed"]).await;
    }
}

/// A transaction locks a table, and then waits for the advisory lock of a session whose node has crashed.
///
/// A change in Raft's timing can lead the run elsewhere. About 3% of the subsets of this seed's faults
/// reach that state.
#[tokio::test]
#[ignore = "long: .ci/full runs it"]
async fn writes_may_wait_for_the_lease_of_a_dead_session() {
    let faults = "--faults=1,3,6,7,9,12,13,14,15";
    let replay = ["sim", "--seed=1799032000028", "--protocol=commit_wait", faults, "--replay"];
    let (code, out, err) = run_to_end(&replay).await;
    assert_eq!(code, Some(0), "{out}{err}");
    assert!((out + &err).contains("waits for a dead session's lease"));
}

/// `.ci/full checkers` runs it on PostgreSQL, which validates the checkers and the workloads.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: .ci/full runs it"]
async fn the_checkers_find_what_a_level_permits_and_nothing_else() {
    let server = Server::local_with(&["--isolation", "postgres"]).await;
    let mut url = format!("postgresql://127.0.0.1:{}", server.port_of(1));
    if server.is_postgres() {
        // Otherwise the clients spend most of the run in deadlocks.
        url += "?options=-cdeadlock_timeout%3D20ms";
    }
    let check = async |options: String| {
        let command = format!("lab check --connect={url} --user=tester --replace {options}");
        let (code, out, err) = run_to_end(&command.split(' ').collect::<Vec<_>>()).await;
        (code, out + &err)
    };
    for (level, order, permitted) in [
        ("read-committed", "real-time", [true, true, true]),
        ("repeatable-read", "real-time", [false, false, true]),
        // PostgreSQL's serial order can differ from the order of commits.
        ("serializable", "none", [false, false, false]),
    ] {
        let mut found = String::new();
        for load in [
            "--clients=12 --workloads=lists,savepoints",
            "--clients=4 --workloads=columns,locks,moves,queue,references,registers",
        ] {
            let (code, out) =
                check(format!("--level={level} --promise={level}:{order} {load}")).await;
            println!("{level}\n{out}");
            assert_eq!(code, Some(0));
            found += &out;
        }
        let kinds = ["lost update", "read skew", "write skew"];
        assert_eq!(kinds.map(|it| found.contains(it)), permitted, "{level}");
    }
    for (level, promise, anomaly) in
        [("read-committed", "snapshot", "G-single"), ("repeatable-read", "serializable", "G2-item")]
    {
        let options = format!("--level={level} --promise={promise} --workloads=lists,savepoints");
        let (code, out) = check(format!("{options} --clients=12")).await;
        assert!(code == Some(1) && out.contains(anomaly), "{level}: {out}");
    }
}
