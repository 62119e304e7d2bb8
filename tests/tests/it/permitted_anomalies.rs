//! The checker finds the anomalies that a protocol permits, and no others. Each test runs a fixed
//! interleaving in virtual time.

use std::collections::BTreeMap;
use std::time::Duration;

use meridian_lab::Client;
use meridian_lab::histories::registers::Step;
use meridian_lab::histories::{Operation, Status};
use meridian_lab::workloads::recorder::Workload;
use meridian_lab::workloads::registers::Registers;
use meridian_server_node::cluster::Cluster;
use meridian_tests::virtual_cluster::{session, start_with_concurrency};
use meridian_truetime::{ClockSettings, CostModel, EnvironmentExt, Moment, World};
use meridian_txn::Protocol::{self, Hlc, Optimistic, Oracle, TwoPhase};
use meridian_txn::{ConcurrencyOptions, Isolation};

use self::Action::{Read, Sql, Write};

const EPSILON_MS: u32 = 50;
/// The nodes whose clocks are ahead and behind. Each leads the table with its number.
const FAST: u64 = 2;
const SLOW: u64 = 3;

enum Action {
    Sql(&'static str),
    Read(u64),
    Write(u64),
}

/// The number of a transaction, its gateway, and its next statement.
type Script = [(u64, u64, Action)];
type History = Vec<Operation<Vec<Step>>>;

const READ_AFTER_WRITE: &Script = &[
    (1, FAST, Write(FAST)),
    (2, SLOW, Sql("BEGIN ISOLATION LEVEL SERIALIZABLE READ ONLY")),
    (2, SLOW, Read(FAST)),
];
const READS_AROUND_TWO_WRITES: &Script = &[
    (1, FAST, Sql("BEGIN ISOLATION LEVEL SERIALIZABLE READ ONLY")),
    (1, FAST, Read(FAST)),
    (2, FAST, Write(FAST)),
    (3, SLOW, Write(SLOW)),
    (1, FAST, Read(SLOW)),
];

/// Runs a script with two clocks that are wrong by `error_ms`.
fn record(protocol: Protocol, error_ms: u32, script: &Script) -> History {
    World::run_virtual(1, CostModel::default(), |world| async move {
        let (mut options, epsilon) =
            (ConcurrencyOptions::default(), Duration::from_millis(EPSILON_MS.into()));
        (options.protocol, options.isolation) = (Some(protocol), Isolation::Postgres);
        let cluster =
            start_with_concurrency(world, "metro-3", epsilon, protocol.into(), options).await;
        for (key, sign) in [(FAST, 1), (SLOW, -1)] {
            let mut client = session(&cluster, key);
            let region = &cluster.options().topology.regions()[usize::try_from(key).unwrap() - 1];
            for sql in [
                format!("CREATE TABLE t{key} (k int PRIMARY KEY, v int)"),
                format!("SELECT meridian.place('t{key}', leader_region => '{region}')"),
                format!("INSERT INTO t{key} VALUES (0, 0)"),
            ] {
                client.execute(&sql).await.unwrap();
            }
            let mut clock = ClockSettings::constant(epsilon);
            (clock.offset_nanos, clock.faulty) =
                (sign * i64::from(error_ms) * 1_000_000, error_ms > EPSILON_MS);
            cluster.clock(key).unwrap().set(clock).unwrap();
        }
        // Fill the gateways' caches, because their requests would carry the fast clock's value.
        for _ in 0..10 {
            play(&cluster, &[(1, FAST, Read(FAST)), (2, SLOW, Read(SLOW))]).await;
            cluster.node(1).unwrap().env().sleep(Duration::from_millis(330)).await;
        }
        play(&cluster, script).await
    })
}

async fn play(cluster: &Cluster, script: &Script) -> History {
    let (mut open, now) = (BTreeMap::new(), || cluster.world().moment().since(Moment::START));
    for &(process, node, ref action) in script {
        cluster.node(1).unwrap().env().sleep(Duration::from_millis(1)).await;
        let new = Operation {
            process,
            invoked: now(),
            completed: now(),
            status: Status::Ok,
            value: Vec::new(),
        };
        let (client, operation) =
            open.entry(process).or_insert_with(|| (session(cluster, node), new));
        let sql = match action {
            Sql(sql) => (*sql).to_owned(),
            Read(key) => format!("SELECT v FROM t{key} WHERE k = 0"),
            Write(key) => format!("UPDATE t{key} SET v = {process} WHERE k = 0"),
        };
        match (action, client.execute(&sql).await) {
            (Sql(_), Ok(_)) => {}
            (Read(key), Ok(reply)) => operation
                .value
                .push(Step::Read(*key, Some(reply.numbers::<u64, 1>().unwrap()[0][0]))),
            (Write(key), Ok(_)) => operation.value.push(Step::Write(*key, process)),
            (_, Err(error)) => {
                assert_eq!((&*sql, &*error.sqlstate), ("COMMIT", "40001"), "{error}");
                operation.status = Status::Failed;
            }
        }
        operation.completed = now();
    }
    open.into_values().map(|(_, operation)| operation).collect()
}

/// The kind of the first violation, or else the permitted anomalies.
fn check(history: &History, promise: &str) -> String {
    let (violations, permitted) = Registers::new(1, 1, 1).check(history, promise.parse().unwrap());
    violations.first().map_or(permitted.to_string(), |it| it.split(':').next().unwrap().to_owned())
}

#[test]
fn hlc_reverses_a_pair_of_writes_and_the_oracle_does_not() {
    let [hlc, oracle] = [Hlc, Oracle].map(|it| record(it, EPSILON_MS, READS_AROUND_TWO_WRITES));
    assert_eq!(check(&hlc, "serializable:per-key"), "causal reversal: 1");
    assert_eq!([hlc, oracle].map(|it| check(&it, "strict")), ["G-single-realtime", "none"]);
}

#[test]
fn hlc_has_stale_reads_only_if_clocks_differ_by_more_than_twice_epsilon() {
    let found = [(TwoPhase, 1), (Hlc, 1), (Hlc, 2)].map(|(protocol, times)| {
        check(&record(protocol, times * EPSILON_MS, READ_AFTER_WRITE), "serializable:per-key")
    });
    assert_eq!(found, ["G-single-realtime", "none", "G-single-realtime"]);
}

#[test]
fn optimistic_snapshots_have_write_skew_but_lose_no_update() {
    for (begin, other, expected) in [
        ("BEGIN ISOLATION LEVEL REPEATABLE READ", SLOW, ("write skew: 2", Status::Ok)),
        ("BEGIN ISOLATION LEVEL READ COMMITTED", FAST, ("none", Status::Failed)),
        ("BEGIN ISOLATION LEVEL SERIALIZABLE", SLOW, ("none", Status::Failed)),
    ] {
        let script = [
            (1, 1, Sql(begin)),
            (2, 1, Sql(begin)),
            (1, 1, Read(FAST)),
            (2, 1, Read(other)),
            (1, 1, Write(other)),
            (2, 1, Write(FAST)),
            (1, 1, Sql("COMMIT")),
            (2, 1, Sql("COMMIT")),
        ];
        let history = record(Optimistic, 0, &script);
        assert_eq!(
            (&*check(&history, "snapshot:real-time"), history[1].status),
            expected,
            "{begin}"
        );
    }
}
