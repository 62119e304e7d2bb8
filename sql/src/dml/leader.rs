//! Finds the node that leads all tablets of an UPDATE or DELETE, for statement forwarding.
//!
//! Any node can run any statement. The choice affects latency, and what functions know of the
//! session.

use std::ops::ControlFlow;
use std::sync::Arc;

use datafusion::physical_plan::ExecutionPlan;
use datafusion::sql::sqlparser::ast::{self};
use meridian_sql_catalog::codec::whole_table;
use meridian_sql_catalog::{CatalogSnapshot, TableInfo};
use meridian_sql_parser::walk::Walk;
use meridian_storage::{KeyRange, NodeId, TabletId};
use meridian_txn::TabletDescriptor;

use super::target::Target;
use super::values::is_default;
use super::{Dml, Verb, explain, update};
use crate::context::StatementContext;
use crate::exec::scan::ScanExec;
use crate::plan::{Parameters, Scope};
use crate::tablets::Tablets;

/// The other node that leads all that a statement reads and writes, and the tablets with their keys. None as
/// well for a statement of which this can't be seen before it runs, or that depends on more of its session than another
/// node is told.
pub(crate) async fn only_leader(
    context: &StatementContext,
    statement: &Dml<'_>,
    parameters: &Parameters,
) -> Option<(Vec<(TabletId, KeyRange)>, NodeId)> {
    let scope = context.scope();
    let target = match statement.write {
        Verb::Update(update) => update::updated(&scope, update),
        Verb::Delete(delete) => update::deleted(&scope, delete),
        Verb::Insert(_) | Verb::Copy(..) | Verb::Truncate(_) | Verb::Select(_) => return None,
    };
    let target = target.ok().filter(|target| !target.is_view())?;
    let tablets = context.tablets().as_ref();
    let all = tablets.tablets(&whole_table(&target.table)).await.ok()?;
    all.iter().find_map(|tablet| tablets.led_elsewhere(tablet.id))?;
    if !concerns_only(&scope, statement, &target) {
        return None;
    }
    if let Some(leader) = common_leader(tablets, &all) {
        return Some(leader);
    }
    // What is wrong with it shows when it runs.
    let (_, _, plan) = explain(context, statement, parameters).await.ok()?;
    common_leader(tablets, scan_of(&plan?)?.scan().parts.iter().map(|part| &part.tablet))
}

/// The tablets with their keys, and the other node that leads them all.
fn common_leader<'t>(
    tablets: &dyn Tablets,
    concerned: impl IntoIterator<Item = &'t TabletDescriptor>,
) -> Option<(Vec<(TabletId, KeyRange)>, NodeId)> {
    let concerned = concerned.into_iter().map(|tablet| (tablet.id, tablet.range.clone()));
    let concerned: Vec<_> = concerned.collect();
    let leader = tablets.led_elsewhere(concerned.first()?.0)?;
    let is_led = |(id, _): &(TabletId, KeyRange)| tablets.led_elsewhere(*id) == Some(leader);
    concerned.iter().all(is_led).then_some((concerned, leader))
}

/// What reads a table by its key, if a plan reads nothing else.
fn scan_of(plan: &Arc<dyn ExecutionPlan>) -> Option<&ScanExec> {
    if let Some(scan) = plan.downcast_ref::<ScanExec>() {
        return scan.index().is_none().then_some(scan);
    }
    let [below] = plan.children()[..] else { return None };
    scan_of(below)
}

/// Whether an UPDATE or DELETE has to do with no other table, and with no index, and knows nothing that only its
/// session does.
fn concerns_only(scope: &Scope, statement: &Dml<'_>, target: &Target) -> bool {
    let (snapshot, table) = (&scope.snapshot, &target.table);
    let mut others = Others(scope);
    statement.with.is_none()
        && match statement.write {
            Verb::Update(update) => {
                update.from.is_none()
                    && update.walk(&mut others).is_continue()
                    && update::assigned(target, update)
                        .is_ok_and(|assigned| entries_stay(snapshot, table, &assigned))
            }
            Verb::Delete(delete) => {
                delete.using.is_none()
                    && delete.walk(&mut others).is_continue()
                    && has_nobody(snapshot, table)
            }
            Verb::Insert(_) | Verb::Copy(..) | Verb::Truncate(_) | Verb::Select(_) => false,
        }
}

/// Looks for subqueries, and for what a session knows.
struct Others<'s>(&'s Scope);

impl ast::Visitor for Others<'_> {
    type Break = ();

    fn pre_visit_query(&mut self, _: &ast::Query) -> ControlFlow<()> {
        ControlFlow::Break(())
    }

    fn pre_visit_expr(&mut self, expr: &ast::Expr) -> ControlFlow<()> {
        let found = match expr {
            ast::Expr::Function(call) => {
                let name = call.name.to_string().to_lowercase();
                let name = name.strip_prefix("pg_catalog.").unwrap_or(&name);
                let Self(scope) = self;
                let [own, common] = [&*scope.session, &scope.resources.base]
                    .map(|state| state.scalar_functions().get(name));
                // The others know its settings, or which numbers it took of sequences.
                !matches!((own, common), (Some(own), Some(common)) if Arc::ptr_eq(own, common))
            }
            // That may be the next number of a sequence.
            expr => is_default(expr),
        };
        if found { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    }
}

/// Whether rows keep their places, and so do all entries and rows elsewhere that have to do with them, when these
/// columns change. What others refer to is a key, or has an index.
fn entries_stay(snapshot: &CatalogSnapshot, table: &TableInfo, assigned: &[usize]) -> bool {
    let changes = |id: &u32| assigned.iter().any(|&position| table.columns[position].id == *id);
    let mut entries = snapshot.indexes_of(table.id).flat_map(|index| &index.columns);
    let mut references = table.foreign_keys.iter().flat_map(|key| &key.columns);
    !assigned.iter().any(|&position| table.is_key_column(position))
        && !entries.any(|column| changes(&column.id))
        && !references.any(changes)
}

/// Whether rows can go without anything elsewhere going, or being in the way.
fn has_nobody(snapshot: &CatalogSnapshot, table: &TableInfo) -> bool {
    snapshot.indexes_of(table.id).next().is_none()
        && snapshot.keys_to(table.id).next().is_none()
        && snapshot.children(table.id).next().is_none()
}
