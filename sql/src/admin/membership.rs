//! The functions that remove nodes from the cluster, or cancel a removal.

use meridian_sql_catalog::CatalogSnapshot;
use meridian_sql_catalog::codec::table_of;
use meridian_sql_catalog::key_text::readable_bound;
use meridian_sql_types::{SqlError, SqlState};
use meridian_storage::NodeId;
use meridian_truetime::Timestamp;
use meridian_txn::{LostGroup, SYSTEM_TABLET, TxnError};

use super::arguments::Arguments;
use crate::Notice;
use crate::cluster_view::Effect;
use crate::context::StatementContext;
use crate::error_mapping::txn_error;

pub(super) async fn run(
    context: &StatementContext,
    name: &str,
    arguments: &Arguments<'_>,
) -> Result<Effect, SqlError> {
    if name == "recover_quorum" {
        return recover_quorum(context, arguments).await;
    }
    let (tablets, node) = (context.tablets(), arguments.node("node")?);
    let changed = match name {
        "recommission" => tablets.recommission(node).await.map_err(|error| txn_error(&error)),
        _ => tablets.decommission(node).await.map_err(|error| not_removed(node, &error)),
    };
    changed.map(Effect::from)
}

/// The usual message for an unavailable tablet says that nothing was changed, which may be untrue here.
fn not_removed(node: NodeId, error: &TxnError) -> SqlError {
    let TxnError::Unavailable { tablet, reason } = error else { return txn_error(error) };
    SqlError::new(SqlState::CANNOT_CONNECT_NOW, format!("node {} is not removed yet", node.get()))
        .detail(format!("Waiting for tablet {}: {reason}.", tablet.get()))
        .hint("Call the function again. Replicas move only while a majority of them is reachable.")
}

async fn recover_quorum(
    context: &StatementContext,
    arguments: &Arguments<'_>,
) -> Result<Effect, SqlError> {
    let lost = arguments.texts("lost_nodes")?.unwrap_or_default();
    let lost: Option<Vec<_>> = lost.iter().map(|id| id.parse().ok().map(NodeId::new)).collect();
    let lost = lost.filter(|lost| !lost.is_empty()).ok_or_else(|| {
        SqlError::new(
            SqlState::INVALID_PARAMETER_VALUE,
            "lost_nodes must be a list of node ids, such as '{2,3}'",
        )
    })?;
    let is_accepted = arguments.boolean("accept_data_loss")?.unwrap_or(false);
    let groups =
        context.tablets().recover_quorum(&lost, is_accepted).await.map_err(
            |error| match error {
                TxnError::Refused { .. } => txn_error(&error),
                error => SqlError::new(
                    SqlState::CANNOT_CONNECT_NOW,
                    format!("the recovery is not complete: {error}"),
                )
                .hint("Repeat it."),
            },
        )?;
    let catalog = context.catalog_cache().for_diagnosis().await;
    let mut lines: Vec<String> =
        groups.iter().map(|group| describe(group, &catalog.snapshot)).collect();
    lines.dedup();
    lines.push(match groups.is_empty() {
        true => "Every Raft group keeps its majority, so no write is lost.".to_owned(),
        false => "A transaction may be lost in one tablet and kept in another, so indexes and constraints may be violated.".to_owned(),
    });
    if !is_accepted {
        return Err(SqlError::new(
            SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE,
            "the recovery must be confirmed",
        )
        .detail(lines.join("\n"))
        .hint("If the nodes will never run again, add accept_data_loss => true."));
    }
    let notices = lines.into_iter().map(|line| Notice::new(SqlState::SUCCESSFUL_COMPLETION, line));
    Ok(Effect { changed: true, notices: notices.collect() })
}

fn describe(group: &LostGroup, catalog: &CatalogSnapshot) -> String {
    let subject = match &group.range {
        None => "A sequencer (all tables)".to_owned(),
        Some(_) if group.id == SYSTEM_TABLET => {
            "The system tablet (definitions, roles and sequences)".to_owned()
        }
        Some(range) => {
            let table =
                table_of(catalog, &range.start).map(|it| format!("{}.{}", it.schema, it.name));
            let [from, to] =
                [Some(&*range.start), range.end.as_deref()].map(|key| readable_bound(catalog, key));
            format!(
                "Tablet {} ({}, from {from} to {to})",
                group.id.get(),
                table.as_deref().unwrap_or("no table of this database")
            )
        }
    };
    match group.survivor {
        None => format!(
            "{subject} has no copy left. All its rows are lost; drop and restore its table."
        ),
        Some((node, Timestamp::MIN)) => {
            format!("{subject} continues from node {}. Any write may be lost.", node.get())
        }
        Some((node, at)) => format!(
            "{subject} continues from node {}. Writes after {} may be lost.",
            node.get(),
            at.to_utc().format("%F %T UTC")
        ),
    }
}
