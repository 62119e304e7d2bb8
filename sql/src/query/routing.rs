//! Finds the node that leads a statement's tablets, for statement forwarding.
//!
//! Any node can run any statement that needs nothing of its session. The choice affects only latency.

use std::sync::Arc;

use meridian_sql_catalog::CatalogSnapshot;
use meridian_sql_catalog::codec::whole_table;
use meridian_storage::{KeyRange, NodeId, TabletId};
use meridian_txn::TabletDescriptor;

use super::planned::Planned;
use crate::bind::{Action, BoundKind, BoundTable, BoundWrite, Source, Unbound};
use crate::plan::scalar::Evaluator;
use crate::plan::supplied::Supplies;
use crate::plan::{Parameters, Scope};
use crate::tablets::Tablets;

/// Another node, and the tablets with their keys that it is expected to lead.
pub(crate) struct Route {
    pub(crate) leader: NodeId,
    pub(crate) tablets: Vec<(TabletId, KeyRange)>,
}

impl Route {
    /// The other node that leads all of these tablets.
    pub(crate) fn to<'t>(
        cluster: &dyn Tablets,
        all: impl IntoIterator<Item = &'t TabletDescriptor>,
    ) -> Option<Self> {
        let tablets: Vec<_> =
            all.into_iter().map(|tablet| (tablet.id, tablet.range.clone())).collect();
        let leader = cluster.led_elsewhere(tablets.first()?.0)?;
        tablets
            .iter()
            .all(|(id, _)| cluster.led_elsewhere(*id) == Some(leader))
            .then_some(Self { leader, tablets })
    }

    /// The route of an UPDATE or DELETE that reads and writes only rows of its table. Its errors are
    /// reported when it runs.
    pub(crate) async fn of_write(
        scope: &Scope,
        statement: &Unbound<'_>,
        parameters: &Parameters,
    ) -> Option<Self> {
        let is_candidate = matches!(statement.verb(), "UPDATE" | "DELETE");
        let bound = is_candidate.then(|| statement.bind(scope, parameters))?.ok()?;
        let BoundKind::Write(write) = bound.main() else { return None };
        if bound.parts.len() > 1
            || !bound.subqueries().is_empty()
            || bound.effects.scans != 1
            || bound.effects.needs_session
            || !stays_in_table(&scope.snapshot, write)
        {
            return None;
        }
        let cluster = scope.resources.tablets.as_ref();
        let all = cluster.tablets(&whole_table(&write.table.info)).await.ok()?;
        all.iter().find_map(|tablet| cluster.led_elsewhere(tablet.id))?;
        match Self::to(cluster, &all) {
            None => {
                Self::to(cluster, &tablets_read(scope, write.source.as_ref()?, parameters).await?)
            }
            route => route,
        }
    }
}

/// The tablets of a query that reads one table, by its primary key.
async fn tablets_read(
    scope: &Scope,
    source: &Source,
    parameters: &Parameters,
) -> Option<Vec<TabletDescriptor>> {
    let evaluator = Evaluator::new(scope, parameters, &Arc::default());
    let planned = Planned::new(source, &evaluator, &Supplies::new()).await.ok()?;
    Some(planned.only_scan()?.parts.iter().map(|part| part.tablet.clone()).collect())
}

/// Whether a write changes no key, index entry or row of another table. A referenced column is part of
/// a key or of an index.
fn stays_in_table(snapshot: &CatalogSnapshot, write: &BoundWrite) -> bool {
    let BoundTable { info, indexes, referenced, .. } = write.table.as_ref();
    let is_plain = |position: usize| {
        let id = info.columns[position].id;
        !info.is_key_column(position)
            && indexes.iter().flat_map(|it| &it.index.columns).all(|column| column.id != id)
            && info.foreign_keys.iter().all(|key| !key.columns.contains(&id))
    };
    match &write.action {
        Action::Update { assignments, .. } => {
            !write.rules.needs_session()
                && assignments.iter().all(|(position, _)| is_plain(*position))
        }
        Action::Delete { .. } => {
            indexes.is_empty()
                && referenced.is_empty()
                && snapshot.children(info.id).next().is_none()
        }
        Action::Insert(_) => false,
    }
}
