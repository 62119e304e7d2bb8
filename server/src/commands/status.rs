//! `meridian status`: shows the state of a cluster, which it queries from any node over SQL.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::io::{self, IsTerminal, Write as _};
use std::time::Duration;

use chrono::{DateTime, Utc};
use clap::Args;
use meridian_server_harness::clients::connector::{self};
use meridian_server_node::console::StopSignals;
use meridian_server_node::options::fresh_seed;
use meridian_truetime::{Env, EnvironmentExt, World};
use meridian_txn::SYSTEM_TABLET;
use serde::Serialize;
use tokio_postgres::Client;

use crate::address::{Address, reason};
use crate::table::{right_align, table};

/// A replica is catching up if it has not applied after this time what another had applied before.
const CATCH_UP: Duration = Duration::from_millis(500);

/// How long the answers may take: longer than a node waits for those that don't answer it.
const ANSWER: Duration = Duration::from_secs(20);

/// Between two looks.
const AGAIN: Duration = Duration::from_secs(1);

/// Why there is nothing to show.
#[derive(Debug, thiserror::Error)]
pub enum StatusError {
    /// The server is unreachable.
    #[error("{address} can't be reached: {reason}")]
    Unreachable {
        /// Where.
        address: Address,
        /// Why.
        reason: String,
    },
    /// The server does not answer as a Meridian node does.
    #[error("could not get the cluster's status from {address}: {reason}")]
    Answer {
        /// Where.
        address: Address,
        /// Why.
        reason: String,
    },
    /// Signals or the terminal don't work.
    #[error("{0}")]
    Io(#[from] io::Error),
}

impl StatusError {
    /// What can be done about it.
    #[must_use]
    pub fn hint(&self) -> Option<&'static str> {
        match self {
            Self::Unreachable { .. } => {
                Some("Give a running node's SQL address with --connect HOST:PORT.")
            }
            Self::Answer { .. } => Some("Ask another node, or look at this one's log."),
            Self::Io(_) => None,
        }
    }
}

/// How a cluster stands.
#[derive(Clone, Debug, PartialEq, Serialize)]
struct Status {
    nodes: Vec<NodeStatus>,
    tablets: Vec<TabletStatus>,
}

#[derive(Clone, Debug, PartialEq, Serialize)]
struct NodeStatus {
    node: i64,
    region: String,
    sql_address: Option<String>,
    state: String,
    started: Option<DateTime<Utc>>,
    /// From the true time in the demo; in a real cluster, an estimate from the median clock.
    clock_offset_ms: Option<f64>,
}

#[derive(Clone, Debug, PartialEq, Serialize)]
struct TabletStatus {
    tablet: i64,
    table: Option<String>,
    range_start: String,
    range_end: String,
    leader: Option<i64>,
    size_bytes: Option<i64>,
    replicas: Vec<ReplicaStatus>,
    /// Whether a replica is missing, unreachable or catching up.
    under_replicated: bool,
}

#[derive(Clone, Debug, PartialEq, Serialize)]
struct ReplicaStatus {
    node: i64,
    /// Whether its node has answered; nothing else is known if it hasn't.
    reachable: bool,
    leads: bool,
    applied_index: Option<i64>,
    /// How many entries it has applied less than the replica that is the farthest.
    lag: Option<i64>,
    last_write: Option<DateTime<Utc>>,
}

/// Shows how a cluster stands, once or until it is told to stop.
///
/// # Errors
/// If it can't be found out; with `--watch`, the first time only.
pub async fn run(args: StatusArgs) -> Result<(), StatusError> {
    match look(args).await {
        // The reader is gone.
        Err(StatusError::Io(error)) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
        done => done,
    }
}

async fn look(args: StatusArgs) -> Result<(), StatusError> {
    let env: Env = World::real(fresh_seed()).node(0);
    let first = ask(&env, &args.connect).await?;
    if args.json {
        let document = serde_json::to_string_pretty(&first).map_err(io::Error::other)?;
        return Ok(print(&document)?);
    }
    if !args.watch {
        return Ok(print(&show(&first))?);
    }
    let mut stop = StopSignals::new()?;
    let clear = if io::stdout().is_terminal() { "\x1b[H\x1b[2J" } else { "" };
    let mut text = show(&first);
    loop {
        print(&format!("{clear}{text}\n"))?;
        let next = async {
            env.sleep(AGAIN).await;
            ask(&env, &args.connect).await
        };
        text = tokio::select! {
            status = next => status.map_or_else(|error| format!("error: {error}"), |s| show(&s)),
            () = stop.next() => return Ok(()),
        };
    }
}

fn print(text: &str) -> io::Result<()> {
    let mut out = io::stdout().lock();
    writeln!(out, "{text}").and_then(|()| out.flush())
}

async fn ask(env: &Env, address: &Address) -> Result<Status, StatusError> {
    let unreachable =
        |reason: String| StatusError::Unreachable { address: address.clone(), reason };
    let client = address.connect(env, "meridian status").await.map_err(unreachable)?;
    let failed = |reason| StatusError::Answer { address: address.clone(), reason };
    match env.timeout(ANSWER, read_settled(env, &client)).await {
        Ok(read) => read.map_err(|error| failed(reason(&error))),
        Err(_) => Err(failed(format!("no answer within {} s", ANSWER.as_secs()))),
    }
}

/// Under load every follower is a little behind, so lagging replicas get a second look.
async fn read_settled(env: &Env, client: &Client) -> Result<Status, tokio_postgres::Error> {
    let mut status = read(client).await?;
    let lags =
        |it: &TabletStatus| !it.under_replicated && it.replicas.iter().any(|own| own.lag > Some(0));
    if status.tablets.iter().any(lags) {
        env.sleep(CATCH_UP).await;
        let slowest = "SELECT tablet, min(applied_index) FROM meridian.replicas WHERE role IS NOT NULL GROUP BY 1";
        let mut later = BTreeMap::<i64, i64>::new();
        for row in client.query(slowest, &[]).await? {
            later.insert(row.try_get(0)?, row.try_get(1)?);
        }
        for tablet in &mut status.tablets {
            tablet.under_replicated |=
                later.get(&tablet.tablet).is_some_and(|slowest| tablet.was_ahead_of(*slowest));
        }
    }
    Ok(status)
}

impl TabletStatus {
    fn was_ahead_of(&self, index: i64) -> bool {
        self.replicas.iter().any(|replica| replica.applied_index > Some(index))
    }
}

async fn read(client: &Client) -> Result<Status, tokio_postgres::Error> {
    let nodes = "SELECT node, region, sql_address, state, started, offset_ms
                 FROM meridian.nodes LEFT JOIN meridian.clocks USING (node) ORDER BY 1";
    let tablets = "SELECT tablet, table_name, range_start, range_end, leader, size_bytes, replicas,
                          coalesce(raft_term, 0) > 0 AND cardinality(voters::bigint[]) < (placement->>'voters')::int
                   FROM meridian.tablets ORDER BY 1";
    let replicas = "SELECT tablet, node, leads, applied_index, last_write
                    FROM meridian.replicas ORDER BY 1, 2";
    let mut status = Status { nodes: Vec::new(), tablets: Vec::new() };
    for row in client.query(nodes, &[]).await? {
        status.nodes.push(NodeStatus {
            node: row.try_get(0)?,
            region: row.try_get(1)?,
            sql_address: row.try_get(2)?,
            state: row.try_get(3)?,
            started: row.try_get(4)?,
            clock_offset_ms: row.try_get(5)?,
        });
    }
    let mut found: BTreeMap<i64, Vec<ReplicaStatus>> = BTreeMap::new();
    for row in client.query(replicas, &[]).await? {
        found.entry(row.try_get(0)?).or_default().push(ReplicaStatus {
            node: row.try_get(1)?,
            reachable: true,
            leads: row.try_get(2)?,
            applied_index: row.try_get(3)?,
            lag: None,
            last_write: row.try_get(4)?,
        });
    }
    for row in client.query(tablets, &[]).await? {
        let tablet = row.try_get(0)?;
        let members: String = row.try_get(6)?;
        let replicas = with_lag(&members, found.remove(&tablet).unwrap_or_default());
        status.tablets.push(TabletStatus {
            tablet,
            table: row.try_get(1)?,
            range_start: row.try_get(2)?,
            range_end: row.try_get(3)?,
            leader: row.try_get(4)?,
            size_bytes: row.try_get(5)?,
            under_replicated: row.try_get(7)? || replicas.iter().any(|replica| !replica.reachable),
            replicas,
        });
    }
    Ok(status)
}

/// A tablet's replicas: those that have answered, with their lag, and the members that have not.
fn with_lag(members: &str, mut answered: Vec<ReplicaStatus>) -> Vec<ReplicaStatus> {
    let farthest = answered.iter().filter_map(|replica| replica.applied_index).max();
    for replica in &mut answered {
        replica.lag = farthest.zip(replica.applied_index).map(|(most, applied)| most - applied);
    }
    let members = members.trim_matches(['{', '}']).split(',').filter_map(|id| id.parse().ok());
    for node in members {
        if answered.iter().all(|replica| replica.node != node) {
            answered.push(ReplicaStatus {
                node,
                reachable: false,
                leads: false,
                applied_index: None,
                lag: None,
                last_write: None,
            });
        }
    }
    answered.sort_by_key(|replica| replica.node);
    answered
}

fn show(status: &Status) -> String {
    let mut nodes = table();
    nodes.set_header(["node", "region", "SQL", "state", "since", "clock offset"]);
    for node in &status.nodes {
        let since = node.started.map(|started| started.format("%F %T UTC").to_string());
        nodes.add_row([
            node.node.to_string(),
            node.region.clone(),
            node.sql_address.clone().unwrap_or_default(),
            node.state.clone(),
            since.unwrap_or_default(),
            node.clock_offset_ms.map_or_default(|offset| format!("{offset:+.1} ms")),
        ]);
    }
    right_align(&mut nodes, 0..1);
    right_align(&mut nodes, 5..6);
    let mut tablets = table();
    tablets.set_header(["tablet", "table", "from", "to", "leader", "replicas", "size"]);
    for tablet in &status.tablets {
        tablets.add_row([
            tablet.tablet.to_string(),
            tablet.table.clone().unwrap_or_else(|| unnamed(tablet).to_owned()),
            tablet.range_start.clone(),
            tablet.range_end.clone(),
            tablet.leader.map_or_else(|| "none".to_owned(), |leader| leader.to_string()),
            tablet.replicas.iter().map(one).collect::<Vec<_>>().join(", "),
            tablet.size_bytes.map_or_default(size),
        ]);
    }
    right_align(&mut tablets, 0..1);
    right_align(&mut tablets, 6..7);
    let mut text = nodes.trim_fmt();
    let _ = write!(text, "\n{}", tablets.trim_fmt());
    text.push_str("\nreplicas: each node, with the number of log entries that it is behind");
    let lacking = status.tablets.iter().filter(|tablet| tablet.under_replicated);
    let lacking: Vec<String> = lacking.map(|tablet| tablet.tablet.to_string()).collect();
    let list = if lacking.is_empty() { "none".to_owned() } else { lacking.join(", ") };
    let _ = write!(text, "\nunder-replicated tablets: {list}");
    text
}

/// What a tablet without a table is for.
fn unnamed(tablet: &TabletStatus) -> &'static str {
    if tablet.tablet.unsigned_abs() == SYSTEM_TABLET.get() { "(system)" } else { "" }
}

/// A replica in a list: the node, and what is not as it should be.
fn one(replica: &ReplicaStatus) -> String {
    match replica.lag {
        _ if !replica.reachable => format!("{} (unreachable)", replica.node),
        None | Some(0) => replica.node.to_string(),
        Some(lag) => format!("{} (-{lag})", replica.node),
    }
}

#[expect(clippy::cast_precision_loss, reason = "one digit is shown")]
fn size(bytes: i64) -> String {
    let units = [(1_i64 << 30, "GiB"), (1 << 20, "MiB"), (1 << 10, "KiB")];
    match units.iter().find(|(unit, _)| bytes >= *unit) {
        Some((unit, name)) => format!("{:.1} {name}", bytes as f64 / *unit as f64),
        None => format!("{bytes} B"),
    }
}

/// The options of `meridian status`.
#[derive(Clone, Debug, Args)]
#[command(after_help = connector::HELP)]
pub struct StatusArgs {
    /// SQL address or URL of any node
    #[arg(long, value_name = "HOST:PORT", default_value = "127.0.0.1:5433", value_parser = crate::address::server)]
    pub connect: Address,
    /// Print one JSON document instead of tables
    #[arg(long, conflicts_with = "watch")]
    pub json: bool,
    /// Refresh every second, until Ctrl-C
    #[arg(long)]
    pub watch: bool,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn replica(node: i64, applied: i64) -> ReplicaStatus {
        ReplicaStatus {
            node,
            reachable: true,
            leads: node == 1,
            applied_index: Some(applied),
            lag: None,
            last_write: None,
        }
    }

    #[test]
    fn replicas_that_lag_or_are_not_there_are_seen() {
        let replicas = with_lag("{1,2,3}", vec![replica(1, 90), replica(3, 77)]);
        let lags: Vec<_> = replicas.iter().map(|r| (r.node, r.reachable, r.lag)).collect();
        assert_eq!(lags, [(1, true, Some(0)), (2, false, None), (3, true, Some(13))]);
        let tablet = TabletStatus {
            tablet: 7,
            table: Some("public.t".into()),
            range_start: "a".into(),
            range_end: "b".into(),
            leader: Some(1),
            size_bytes: Some(1_536),
            replicas,
            under_replicated: true,
        };
        let node = NodeStatus {
            node: 1,
            region: "us-east".into(),
            sql_address: None,
            state: "running".into(),
            started: None,
            clock_offset_ms: Some(-1.5),
        };
        let text = show(&Status { nodes: vec![node], tablets: vec![tablet] });
        assert!(text.ends_with("under-replicated tablets: 7"), "{text}");
        for part in
            ["us-east", "running", "-1.5 ms", "1, 2 (unreachable), 3 (-13)", "1.5 KiB", "public.t"]
        {
            assert!(text.contains(part), "{part} is missing:\n{text}");
        }
    }
}
