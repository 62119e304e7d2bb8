//! Runs the scripts of `tests/interleavings` on three regions, in virtual time.
//!
//! A blank line separates two cases, each of which gets a new cluster under each protocol.
//!
//! | line | meaning |
//! |---|---|
//! | `2: SQL` | the session `2` (or `2b`, `2c`), on node 2, runs statements that must succeed |
//! | `2: SQL => 1,a;2,b` | they return these rows, or this SQLSTATE |
//! | `2: SQL => 1 calvin 2` | the same, with another result under Calvin |
//! | `2: SQL => ~text` | the result contains the text |
//! | `2: SQL <= 64` | they take at most 64 ms |
//! | `2& SQL` | the same in the background; the next line starts 2 s later |
//! | `2^ SQL` | the same, but the next line starts at once |
//! | `2* SQL` | the session repeats a statement until `wait`, and it never fails |
//! | `wait`, `sleep 5`, `crash 3` | wait for all sessions; for 5 s; kill node 3 |
//! | `only calvin` | the protocols of the case |
//! | `option postgres`, `option wound_wait` | the isolation levels and the lock policy; without `only`, both imply `only commit_wait` |

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};

use futures::future::select;
use futures::{FutureExt, StreamExt};
use meridian_tests::virtual_cluster::start_with_concurrency;
use meridian_txn::{ConcurrencyOptions, Isolation, LockPolicy, Protocol};
use tokio::sync::Mutex;

use super::*;

fn is_expected(found: &str, expected: &str) -> bool {
    expected.strip_prefix('~').map_or(found == expected, |part| found.contains(part))
}

/// Runs one line. Returns what was wrong.
async fn check(
    client: &mut SessionClient,
    env: &Env,
    line: &str,
    is_calvin: bool,
) -> Option<String> {
    let (rest, limit) = line.rsplit_once(" <= ").unwrap_or((line, "60000"));
    let (sql, expected) = rest.split_once(" =>").unwrap_or((rest, "ok"));
    let (others, calvin) = expected.split_once(" calvin").unwrap_or((expected, expected));
    let expected = if is_calvin { calvin } else { others }.trim();
    let began = env.moment();
    let found = match env.timeout(Duration::from_mins(1), client.execute(sql)).await {
        Ok(Ok(_)) if expected == "ok" => "ok".to_owned(),
        Ok(Ok(reply)) => {
            let row = |row: Vec<Option<String>>| {
                row.into_iter().map(Option::unwrap_or_default).collect::<Vec<_>>().join(",")
            };
            reply.rows.into_iter().map(row).collect::<Vec<_>>().join(";")
        }
        Ok(Err(error)) if error.sqlstate == expected => error.sqlstate,
        Ok(Err(error)) => format!("{error:?}"),
        Err(_) => "no answer".to_owned(),
    };
    let took = env.moment().since(began).as_millis();
    (!is_expected(&found, expected) || took > limit.parse().unwrap())
        .then(|| format!("{line}: got {found} after {took} ms"))
}

async fn run_case(world: World, case: &str, protocol: Protocol) -> Vec<String> {
    let env: Env = world.node(u64::MAX);
    let mut options = ConcurrencyOptions::default();
    options.protocol = Some(protocol);
    if case.contains("option postgres") {
        options.isolation = Isolation::Postgres;
    }
    if case.contains("option wound_wait") {
        options.lock_policy = LockPolicy::WoundWait;
    }
    let cluster = start_with_concurrency(
        world,
        "us-eu-3",
        Duration::from_millis(4),
        protocol.into(),
        options,
    )
    .await;
    let (mut sessions, mut wrong) = (BTreeMap::new(), Vec::new());
    let (stops, mut running) = (AtomicBool::new(false), futures::stream::FuturesUnordered::new());
    for line in case.lines().filter(|it| !it.starts_with(['#', 'o'])).chain(["wait"]) {
        let (word, rest) = line.split_once(' ').unwrap_or((line, ""));
        let pause = |seconds| env.sleep(Duration::from_secs(seconds)).map(|()| None).boxed_local();
        let step = match word {
            "sleep" => pause(rest.parse().unwrap()),
            "crash" => cluster
                .crash_node(rest.parse().unwrap(), 1)
                .map(|it| it.err().map(|it| it.to_string()))
                .boxed_local(),
            "wait" => {
                stops.store(true, Ordering::Relaxed);
                while let Some(result) = running.next().await {
                    wrong.extend(result);
                }
                stops.store(false, Ordering::Relaxed);
                continue;
            }
            _ => {
                let (name, mode) = word.split_at(word.len() - 1);
                let open = || Arc::new(Mutex::new(session(&cluster, name[..1].parse().unwrap())));
                let (client, env, stops) =
                    (Arc::clone(sessions.entry(name).or_insert_with(open)), &env, &stops);
                let run = async move {
                    let mut client = client.lock().await;
                    loop {
                        let result =
                            check(&mut client, env, rest, protocol == Protocol::Calvin).await;
                        if mode != "*" || result.is_some() || stops.load(Ordering::Relaxed) {
                            return result;
                        }
                        env.sleep(Duration::from_millis(20)).await;
                    }
                };
                if mode == ":" {
                    run.boxed_local()
                } else {
                    running.push(run.boxed_local());
                    pause(if mode == "&" { 2 } else { 0 })
                }
            }
        };
        let others = async {
            while let Some(result) = running.next().await {
                wrong.extend(result);
            }
            std::future::pending().await
        };
        let result = select(step, others.boxed_local()).await.factor_first().0;
        wrong.extend(result);
    }
    cluster.shutdown().await;
    wrong
}

fn run_file(name: &str) {
    let path = meridian_tests::support::workspace().join(format!("tests/interleavings/{name}.txt"));
    let mut report = String::new();
    for case in std::fs::read_to_string(path).unwrap().split("\n\n") {
        let only = case.lines().find_map(|line| line.strip_prefix("only "));
        for protocol in only
            .or(case.contains("\noption ").then_some("commit_wait"))
            .unwrap_or("commit_wait calvin")
            .split(' ')
        {
            let run = |world| run_case(world, case, Protocol::named(protocol).unwrap());
            for line in World::run_virtual(1, CostModel::default(), run) {
                report += &format!("\n{} ({protocol})\n  {line}", case.lines().next().unwrap());
            }
        }
    }
    assert!(report.is_empty(), "{report}");
}

#[test]
fn deadlocks_are_broken_and_other_waits_are_not() {
    run_file("deadlocks");
}

#[test]
fn transactions_conflict_by_row_lock_mode_and_by_column() {
    run_file("lock_modes");
}

#[test]
fn a_referenced_row_is_locked_once_and_until_the_lock_is_undone() {
    run_file("referenced_rows");
}

#[test]
fn weaker_levels_behave_as_in_postgresql() {
    run_file("isolation");
}

#[test]
fn routines_commit_whole_transactions_and_meet_their_limits() {
    run_file("routines");
}

#[test]
fn triggers_fire_on_every_path_with_the_statements_privileges() {
    run_file("triggers");
}

#[test]
fn table_locks_behave_as_in_postgresql() {
    run_file("table_locks");
}

/// The table "Conflicting Lock Modes" of the PostgreSQL manual, with sessions on two nodes.
#[test]
fn table_lock_modes_conflict_as_in_postgresql() {
    let modes = [
        ("ACCESS SHARE", ".......X"),
        ("ROW SHARE", "......XX"),
        ("ROW EXCLUSIVE", "....XXXX"),
        ("SHARE UPDATE EXCLUSIVE", "...XXXXX"),
        ("SHARE", "..XX.XXX"),
        ("SHARE ROW EXCLUSIVE", "..XXXXXX"),
        ("EXCLUSIVE", ".XXXXXXX"),
        ("ACCESS EXCLUSIVE", "XXXXXXXX"),
    ];
    let mut lines = vec!["option postgres\n1: CREATE TABLE t (k int)".to_owned()];
    for (held, conflicts) in modes {
        lines.push(format!("1: ROLLBACK; BEGIN; LOCK t IN {held} MODE"));
        for ((wanted, _), cell) in modes.iter().zip(conflicts.chars()) {
            let result = if cell == 'X' { "55P03" } else { "ok" };
            lines
                .push(format!("2: BEGIN; LOCK t IN {wanted} MODE NOWAIT => {result}\n2: ROLLBACK"));
        }
    }
    let case = lines.join("\n");
    let run = |world| run_case(world, &case, Protocol::CommitWait);
    assert_eq!(World::run_virtual(1, CostModel::default(), run), [""; 0]);
}

#[test]
fn each_mechanism_keeps_its_rules() {
    run_file("mechanisms");
}

#[test]
fn reads_survive_savepoints() {
    run_file("savepoints");
}

#[test]
#[ignore = "long: .ci/full runs it"]
fn every_node_sees_an_acknowledged_schema_change() {
    run_file("stale_nodes");
}

#[test]
fn concurrent_schema_changes_are_serializable() {
    run_file("races");
}

#[test]
#[ignore = "long: .ci/full runs it"]
fn unrelated_work_continues_beside_schema_changes_and_outages() {
    run_file("progress");
}

/// The large change waits for a lock on a span of the system tablet. The span includes rows that the
/// older transaction changes through separate transactions.
#[test]
fn a_large_schema_change_does_not_deadlock_with_an_older_one() {
    let case = format!(
        "1: CREATE SEQUENCE q
1: BEGIN; CREATE SCHEMA s
2& CREATE TABLE large (v text DEFAULT '{}')
1: CREATE TABLE s.t (n int) <= 2000
1: CREATE SCHEMA other <= 2000
1: SELECT nextval('q') => 1 <= 2000
1: CREATE TEMP TABLE own (n int) <= 2000
1: COMMIT",
        "x".repeat(300_000)
    );
    let run = |world| run_case(world, &case, Protocol::CommitWait);
    assert_eq!(World::run_virtual(1, CostModel::default(), run), [""; 0]);
}
