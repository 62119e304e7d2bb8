//! Reads the views of the schema `meridian`, and `pg_stat_statements`, for the page.
//!
//! Each view is read in a session of its own and has its own error, so that the page still shows the
//! nodes when the user may not read the tablets, or when a query cannot finish.

use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use meridian_lab::Client;
use meridian_server_node::monitoring::LocalNodes;
use meridian_sql::Engine;
use meridian_truetime::EnvironmentExt;
use serde_json::{Map, Value, json};

use self::Type::{Boolean, Number, Text};
use crate::gauges::safe_time_lag;
use crate::load::millis;
use crate::login::{User, gateway};
use crate::state::Shared;

/// How long a query may take. A superuser waits up to 4 s for a system tablet that does not answer.
const TIMEOUT: Duration = Duration::from_secs(8);

#[derive(Clone, Copy)]
enum Type {
    Text,
    Number,
    Boolean,
}

struct View {
    name: &'static str,
    columns: &'static [(&'static str, Type)],
    /// What follows the view's name in the query.
    clauses: &'static str,
    /// The most rows that the page gets.
    limit: usize,
}

const CLUSTER: [View; 3] = [
    View {
        name: "meridian.nodes",
        columns: &[("node", Number), ("region", Text), ("sql_address", Text), ("state", Text)],
        clauses: "",
        limit: 100,
    },
    View {
        name: "meridian.clocks",
        columns: &[("node", Number), ("epsilon_ms", Number), ("offset_ms", Number)],
        clauses: "",
        limit: 100,
    },
    View {
        name: "meridian.links",
        columns: &[
            ("from_node", Number),
            ("to_node", Number),
            ("rtt_ms", Number),
            ("loss", Number),
            ("state", Text),
        ],
        clauses: "",
        limit: 10_000,
    },
];

const TABLETS: [View; 2] = [
    View {
        name: "meridian.tablets",
        columns: &[
            ("tablet", Number),
            ("table_name", Text),
            ("range_start", Text),
            ("range_end", Text),
            ("leader", Number),
            ("replicas", Text),
            ("read_only", Text),
            ("size_bytes", Number),
        ],
        clauses: "",
        limit: 500,
    },
    View {
        name: "meridian.replicas",
        columns: &[("tablet", Number), ("node", Number), ("lag", Number)],
        clauses: "WHERE lag > 0 ORDER BY lag DESC",
        limit: 500,
    },
];

const LOCKS: [View; 2] = [
    View {
        name: "meridian.transactions",
        columns: &[
            ("transaction", Text),
            ("gateway", Number),
            ("began", Text),
            ("state", Text),
            ("tablets", Number),
            ("locks", Number),
            ("waits_for", Text),
        ],
        clauses: "ORDER BY began",
        limit: 200,
    },
    View {
        name: "meridian.locks",
        columns: &[
            ("transaction", Text),
            ("table_name", Text),
            ("range_start", Text),
            ("range_end", Text),
            ("mode", Text),
            ("granted", Boolean),
            ("waits_for", Text),
        ],
        clauses: "ORDER BY granted",
        limit: 200,
    },
];

const STATEMENTS: View = View {
    name: "pg_catalog.pg_stat_statements",
    columns: &[
        ("query", Text),
        ("calls", Number),
        ("mean_exec_time", Number),
        ("network_time", Number),
        ("lock_wait_time", Number),
        ("replication_time", Number),
        ("commit_wait_time", Number),
        ("epoch_wait_time", Number),
        ("cross_region_round_trips", Number),
    ],
    clauses: "ORDER BY total_exec_time DESC",
    limit: 50,
};

/// Nodes, clocks, links, sequencers and safe times, none of which needs a majority.
pub(crate) async fn cluster(shared: &Shared, user: &User) -> Value {
    let mut views = read_all(shared, user, &CLUSTER).await;
    views.insert("sequencers".to_owned(), sequencers(&*shared.nodes));
    views.insert("safe_times".to_owned(), safe_times(&*shared.nodes));
    views.into()
}

/// Tablets and lagging replicas.
pub(crate) async fn tablets(shared: &Shared, user: &User) -> Value {
    read_all(shared, user, &TABLETS).await.into()
}

/// Transactions and their locks.
pub(crate) async fn locks(shared: &Shared, user: &User) -> Value {
    read_all(shared, user, &LOCKS).await.into()
}

/// The statements of each local node's clients.
pub(crate) async fn statements(shared: &Shared, user: &User) -> Value {
    let serving = shared.nodes.local_nodes().into_iter().filter_map(|it| it.serving);
    let reads = serving.map(|(node, engine)| {
        let (number, region) = (node.id().get(), node.member(node.id()).map(|it| it.region));
        async move {
            let statements = read_one(shared, user, &STATEMENTS, Some(engine)).await;
            json!({ "node": number, "region": region, "statements": statements })
        }
    });
    join_all(reads).await.into()
}

async fn read_all(shared: &Shared, user: &User, views: &[View]) -> Map<String, Value> {
    let reads = views.iter().map(|view| async move {
        let result = read_one(shared, user, view, gateway(&*shared.nodes, None)).await;
        (view.name.trim_start_matches("meridian.").to_owned(), result)
    });
    join_all(reads).await.into_iter().collect()
}

async fn read_one(shared: &Shared, user: &User, view: &View, engine: Option<Arc<Engine>>) -> Value {
    let rows = shared.env.timeout(TIMEOUT, read(engine, user, view)).await;
    match rows.unwrap_or_else(|_| Err("the query timed out".to_owned())) {
        Ok(mut rows) => {
            let is_truncated = rows.len() > view.limit;
            rows.truncate(view.limit);
            json!({ "rows": rows, "is_truncated": is_truncated })
        }
        Err(error) => json!({ "rows": [], "error": error }),
    }
}

fn read<'a>(
    engine: Option<Arc<Engine>>,
    user: &'a User,
    view: &'a View,
) -> BoxFuture<'a, Result<Vec<Map<String, Value>>, String>> {
    Box::pin(async move {
        let View { name, columns, clauses, limit } = view;
        let engine = engine.ok_or("no node is running")?;
        let mut session = user.session(engine).await.map_err(|error| error.message.clone())?;
        session.exclude_from_statistics();
        let names: Vec<_> = columns.iter().map(|(name, _)| format!("\"{name}\"")).collect();
        let sql = format!("SELECT {} FROM {name} {clauses} LIMIT {}", names.join(", "), limit + 1);
        let reply = session.execute(&sql).await.map_err(|error| error.message)?;
        let object = |row: Vec<Option<String>>| {
            let cells = columns.iter().zip(row);
            cells.map(|((name, of), text)| ((*name).to_owned(), value(*of, text))).collect()
        };
        Ok(reply.rows.into_iter().map(object).collect())
    })
}

fn value(of: Type, text: Option<String>) -> Value {
    text.map_or(Value::Null, |text| match of {
        Text => text.into(),
        // JSON has no NaN.
        Number => text.parse().map_or(Value::Null, Value::Number),
        Boolean => (text == "t").into(),
    })
}

/// Calvin's sequencers. A leader is known only if a local node has a replica.
fn sequencers(nodes: &dyn LocalNodes) -> Value {
    let running = nodes.local_nodes().into_iter().filter_map(|node| Some(node.serving?.0));
    let running: Vec<_> = running.collect();
    let groups: Vec<_> = running.iter().flat_map(|node| node.raft_groups()).collect();
    let sequencers = running.first().map_or_default(|node| node.sequencers());
    let rows = sequencers.iter().map(|sequencer| {
        let replicas = groups.iter().filter(|replica| replica.group == sequencer.id);
        let newest = replicas.max_by_key(|replica| (replica.term, replica.leader));
        json!({
            "leader": newest.and_then(|replica| Some(replica.leader?.get())),
            "voters": sequencer.voters.iter().map(|node| node.get()).collect::<Vec<_>>(),
        })
    });
    rows.collect()
}

/// The safe-time lag of each local node.
fn safe_times(nodes: &dyn LocalNodes) -> Value {
    let rows = nodes.local_nodes().into_iter().filter_map(|local| {
        let (node, _) = local.serving?;
        let lag = safe_time_lag(&node, &node.replicas().ok()?)?;
        Some(json!({ "node": local.number, "lag_ms": millis(lag) }))
    });
    rows.collect()
}
