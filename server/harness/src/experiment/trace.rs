//! Records what all nodes of a virtual cluster do for one transaction.
//!
//! The cluster is otherwise idle, so every message between the first statement and the answer
//! belongs to the transaction. Periodic messages are left out.

use std::time::Duration;

use meridian_lab::benchmarks::Terminals;
use meridian_lab::benchmarks::rows::TABLET;
use meridian_lab::commit;
use meridian_lab::experiments::{Load, Protocol};
use meridian_lab::reports::{Arrow, Lane, Step, Timeline};
use meridian_storage::NodeId;
use meridian_truetime::{EnvironmentExt, Moment, Timestamp, TrueTime};
use meridian_txn::{CommitMethod, failpoints};

use super::testbed::{Testbed, TestbedError, failed};

/// The services whose messages are sent whether or not there is a transaction.
const PERIODIC: [&str; 3] = ["liveness", "safe time", "uncertainty"];

/// The workload that a testbed needs for [`record`]: tablets that the regions lead in turn.
#[must_use]
pub fn workload(participants: u64) -> Load {
    Load {
        name: "rows".to_owned(),
        participants: Some(participants),
        spread: Some(true),
        ..Load::default()
    }
}

/// Loads the tables, runs `setup`, and traces `sql` or else an insert into each tablet. The client
/// is in `region`. The cluster is shut down afterwards.
///
/// # Errors
/// When a statement fails.
pub async fn record(
    testbed: &Testbed<'_>,
    region: usize,
    setup: Option<&str>,
    sql: Option<&str>,
) -> Result<Timeline, TestbedError> {
    let (settings, world) = (testbed.settings, testbed.cluster.world());
    let participants = settings.workload.participants.unwrap_or(1);
    testbed.load().await?;
    let mut client = testbed.terminals().open(region).await.map_err(failed("no session"))?;
    if let Some(sql) = setup {
        client.execute(sql).await.map_err(failed(sql))?;
    }
    testbed.converge().await?;
    if sql.is_none() {
        // The gateway's first statement also fetches the catalog and finds the leaders.
        let first = inserts(participants, 1 << 30);
        client.execute(&first).await.map_err(failed(&first))?;
    }
    testbed.env.sleep(Duration::from_secs(2)).await;
    let sql = sql.map_or_else(|| inserts(participants, (1 << 30) + 1), str::to_owned);
    let earlier = commit::last_commit(&mut *client).await.map_err(failed("SHOW"))?;
    let (began, start) = (world.true_time(), testbed.env.moment());
    world.follow();
    testbed.cluster.network().listen();
    client.execute(&sql).await.map_err(failed(&sql))?;
    let took = testbed.env.moment().since(start);
    // The participants learn the outcome after the client. A parallel commit must first log it.
    let method = testbed.cluster.preset().mechanisms().map(|it| it.commit);
    let deciding = if method == Some(CommitMethod::Parallel) { took } else { Duration::ZERO };
    testbed.env.sleep(deciding + took / 2).await;
    let (lanes, mut arrows) = (lanes(testbed), arrows(testbed, start));
    let mut steps = steps(testbed, start, lanes.len());
    let outcomes = steps.iter().filter(|it| it.what == failpoints::OUTCOME_RECEIVED);
    let end = outcomes.map(|it| it.at).fold(signed(took + took / 2), i64::max);
    // A read after the answer is a node's own.
    steps.retain(|it| it.at <= if it.what == failpoints::READS { signed(took) } else { end });
    arrows.retain(|it| it.sent <= end);
    let report = client.execute(commit::ASK).await.map_err(failed("SHOW"))?;
    let report = report.rows.first().and_then(|row| row.first()?.as_deref()).unwrap_or_default();
    let commit = commit::last_commit(&mut *client).await.map_err(failed("SHOW"))?;
    // Statements that commit nothing leave the report of an earlier commit.
    let commit = commit.filter(|at| Some(at) != earlier.as_ref());
    let commit = commit.and_then(|at| at.parse::<Timestamp>().ok());
    testbed.cluster.shutdown().await;
    Ok(Timeline {
        title: format!("{sql}, {}, ε = {}", testbed.cluster.preset().name(), settings.epsilon),
        lanes,
        arrows,
        steps,
        phases: phases(report, settings.protocol),
        commit: commit.map(|at| between(began, at)),
        ended: signed(took),
        began: began.as_nanos(),
    })
}

/// An insert of keys that no other row has.
fn inserts(participants: u64, row: u64) -> String {
    let rows = (0..participants).map(|tablet| format!("({}, 0)", tablet * TABLET + row));
    format!("INSERT INTO rows VALUES {}", rows.collect::<Vec<_>>().join(", "))
}

fn signed(duration: Duration) -> i64 {
    i64::try_from(duration.as_nanos()).unwrap_or(i64::MAX)
}

/// Nanoseconds from one timestamp to another.
fn between(from: Timestamp, to: Timestamp) -> i64 {
    if to >= from { signed(to.since(from)) } else { -signed(from.since(to)) }
}

/// A node's lane has its number; the client has lane 0.
fn lane(node: u64) -> usize {
    usize::try_from(node).unwrap_or_default()
}

fn lanes(testbed: &Testbed<'_>) -> Vec<Lane> {
    let cluster = &testbed.cluster;
    let nodes = cluster.numbers().into_iter().map(|node| {
        let (now, real) = (cluster.clock(node).map(|it| it.now()), cluster.world().true_time());
        let interval = now.map(|now| (between(real, now.earliest), between(real, now.latest)));
        let name = format!("n{node} ({})", testbed.region_of(NodeId::new(node)));
        Lane { name, interval: interval.unwrap_or_default() }
    });
    std::iter::once(Lane { name: "client".to_owned(), interval: (0, 0) }).chain(nodes).collect()
}

fn arrows(testbed: &Testbed<'_>, start: Moment) -> Vec<Arrow> {
    let messages = testbed.cluster.network().overheard().into_iter();
    let arrows = messages.filter(|sent| !PERIODIC.contains(&sent.service)).map(|sent| Arrow {
        from: lane(sent.from.get()),
        to: lane(sent.to.get()),
        sent: signed(sent.sent.since(start)),
        arrived: signed(sent.arrives.since(start)),
        service: sent.service.to_owned(),
        answers: sent.answers,
        exchange: sent.exchange,
    });
    arrows.collect()
}

fn steps(testbed: &Testbed<'_>, start: Moment, lanes: usize) -> Vec<Step> {
    let passed = testbed.cluster.world().followed().into_iter();
    // Idle nodes pass this point whatever the transaction does.
    let steps = passed.filter(|it| it.point != failpoints::CLOSED_TOGETHER).map(|passed| {
        Step {
            // A node's environment has its number in its label.
            lane: lane(passed.label & u64::from(u32::MAX)),
            at: signed(passed.at.since(start)),
            what: passed.point.to_owned(),
        }
    });
    steps.filter(|step| (1..lanes).contains(&step.lane)).collect()
}

/// The phases in a report of `SHOW meridian.last_commit`, in the order of time.
fn phases(report: &str, protocol: Protocol) -> Vec<(String, i64)> {
    let names: &[&str] = match protocol {
        Protocol::Calvin => &[
            "reconnaissance",
            "epoch_wait",
            "replicate",
            "schedule_wait",
            "remote_reads",
            "execute",
        ],
        _ => &["gateway", "prepare", "replicate", "commit_wait", "notify"],
    };
    let report: serde_json::Value = serde_json::from_str(report).unwrap_or_default();
    let phase = |name: &&str| {
        let millis = report.get(format!("{name}_ms"))?.as_f64()?;
        Some((name.replace('_', " "), signed(Duration::from_secs_f64(millis / 1e3))))
    };
    names.iter().filter_map(phase).collect()
}
