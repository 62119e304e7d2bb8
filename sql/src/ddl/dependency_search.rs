//! Searches the catalog for the objects that use a type, a function, an extension or a sequence.

use std::ops::ControlFlow;
use std::sync::Arc;

use datafusion::sql::sqlparser::ast;
use meridian_sql_catalog::lookup::{functions_in, types_in};
use meridian_sql_catalog::{
    CatalogSnapshot, FunctionInfo, ProcedureInfo, SequenceInfo, TableInfo, TriggerInfo, ViewInfo,
    relation_oid,
};
use meridian_sql_parser::inspect::called_functions;
use meridian_sql_parser::walk::visit_expressions;
use meridian_sql_types::PgType;

use super::dependents::Thing;
use super::stored_text::of_index;
use crate::bind::defaults::next_of;
use crate::extension_names::providing;
use crate::plan::Scope;
use crate::sequence_references;

/// The views that have a cast to a type.
pub(super) fn views_naming_type(
    snapshot: &CatalogSnapshot,
    id: u64,
) -> impl Iterator<Item = &Arc<ViewInfo>> {
    snapshot.views().iter().filter(move |view| {
        snapshot
            .query(&view.query)
            .is_ok_and(|query| types_in(snapshot, &view.search_path, &query).contains(&id))
    })
}

pub(super) fn views_calling<'s>(
    snapshot: &'s CatalogSnapshot,
    function: &'s FunctionInfo,
) -> impl Iterator<Item = &'s Arc<ViewInfo>> {
    snapshot.views().iter().filter(|view| {
        snapshot.query(&view.query).is_ok_and(|query| {
            functions_in(snapshot, &view.search_path, &query).contains(&function.routine.id)
        })
    })
}

pub(super) fn triggers_where(
    snapshot: &CatalogSnapshot,
    is_wanted: impl Fn(&TriggerInfo) -> bool,
) -> Vec<Thing> {
    let mut found = Vec::new();
    for table in snapshot.tables() {
        let own = snapshot.triggers(table.id).all.into_iter().filter(&is_wanted);
        found.extend(own.map(|it| Thing::Trigger(Arc::clone(table), it)));
    }
    found
}

/// The objects with a stored expression that `is_wanted`.
fn with_expression(
    snapshot: &CatalogSnapshot,
    is_wanted: impl Fn(&ast::Expr) -> bool,
) -> Vec<Thing> {
    let is_wanted = |text: &str| snapshot.expression(text).is_ok_and(|expr| is_wanted(&expr));
    let mut found = Vec::new();
    for table in snapshot.tables() {
        for column in &table.columns {
            if snapshot.generation(table.id, column.id).is_some_and(is_wanted) {
                found.push(Thing::Column(Arc::clone(table), column.id));
            } else if column.default.as_deref().is_some_and(is_wanted) {
                found.push(Thing::Default(Arc::clone(table), column.id));
            }
        }
        let checks = table.checks.iter().filter(|check| is_wanted(&check.expression));
        found.extend(checks.map(|check| Thing::Key(Arc::clone(table), check.name.clone())));
    }
    let computes = |index: &&Arc<TableInfo>| {
        snapshot.computed(index.id).into_iter().flat_map(of_index).any(is_wanted)
    };
    found.extend(snapshot.indexes().iter().filter(computes).cloned().map(Thing::Table));
    found.extend(triggers_where(snapshot, |it| it.condition.as_deref().is_some_and(is_wanted)));
    for (own, domain) in snapshot.types().filter_map(|it| Some((it, it.domain()?))) {
        if domain.default.as_deref().is_some_and(is_wanted) {
            found.push(Thing::Type(own.clone()));
        }
        let checks = domain.checks.iter().enumerate().filter(|(_, it)| is_wanted(&it.expression));
        found.extend(checks.map(|(place, _)| Thing::DomainCheck(own.clone(), place)));
    }
    found
}

/// The routines whose parameters or results have the domain or row type with this id.
pub(super) fn routines_declaring(snapshot: &CatalogSnapshot, id: u64) -> Vec<Thing> {
    let routine = |id| match snapshot.function_by_id(id) {
        Some(function) => Some(Thing::Function(function.clone())),
        None => {
            snapshot.procedures().values().find(|it| it.id == id).cloned().map(Thing::Procedure)
        }
    };
    snapshot.routines_declaring(id).into_iter().filter_map(routine).collect()
}

/// What has a type, or has a cast to it.
pub(super) fn users_of_type(snapshot: &CatalogSnapshot, id: u64) -> Vec<Thing> {
    let has_it = |table: &TableInfo, column| {
        snapshot.column_type(table.id, column).is_some_and(|own| own.id == id)
    };
    let mut found = with_expression(snapshot, |expr| types_in(snapshot, &[], expr).contains(&id));
    found.retain(|it| !matches!(it, Thing::Default(table, column) if has_it(table, *column)));
    found.extend(views_naming_type(snapshot, id).cloned().map(Thing::View));
    for table in snapshot.tables() {
        let columns = table.columns.iter().filter(|it| has_it(table, it.id));
        found.extend(columns.map(|it| Thing::Column(Arc::clone(table), it.id)));
    }
    let is_it = |it: PgType| it.oid() == relation_oid(id);
    let takes_it = |routine: &ProcedureInfo| routine.arguments.iter().any(|it| is_it(it.pg_type));
    let functions = snapshot.functions().filter(|it| is_it(it.returns) || takes_it(&it.routine));
    found.extend(functions.cloned().map(Thing::Function));
    found.extend(
        snapshot.procedures().values().filter(|it| takes_it(it)).cloned().map(Thing::Procedure),
    );
    found.extend(routines_declaring(snapshot, id));
    let derived =
        snapshot.types().filter(|it| snapshot.base_domain(it.id).is_some_and(|base| base.id == id));
    found.extend(derived.cloned().map(Thing::Type));
    let composites = snapshot.composite_types();
    found.extend(
        composites.filter(|it| it.attributes.iter().any(|it| is_it(it.1))).map(Thing::Composite),
    );
    found
}

/// What calls a function of the extension with this name.
pub(super) fn users_of_extension(snapshot: &CatalogSnapshot, name: &str) -> Vec<Thing> {
    let has_call = |path: &[String], called: Vec<ast::ObjectName>| {
        called.iter().any(|it| providing(snapshot, path, it).is_some_and(|it| it.name == name))
    };
    let views = snapshot.views().iter().filter(|view| {
        snapshot
            .query(&view.query)
            .is_ok_and(|query| has_call(&view.search_path, called_functions(&query)))
    });
    let mut found = with_expression(snapshot, |expr| has_call(&[], called_functions(expr)));
    found.extend(views.cloned().map(Thing::View));
    found
}

/// The defaults and views that name a sequence.
pub(super) fn users_of_sequence(scope: &Scope, sequence: &Arc<SequenceInfo>) -> Vec<Thing> {
    let views = sequence_references::on_sequence(&scope.snapshot, sequence.id);
    views.into_iter().map(Thing::View).chain(defaults_with(scope, sequence)).collect()
}

/// The defaults that take numbers of a sequence.
fn defaults_with(scope: &Scope, sequence: &SequenceInfo) -> Vec<Thing> {
    let mut found = Vec::new();
    let names = [sequence.oid().to_string(), sequence.name.to_lowercase()];
    let candidates: Vec<_> = scope.snapshot.search(move |all| {
        let may_call = |table: &&Arc<TableInfo>| {
            let mut defaults =
                table.columns.iter().filter_map(|it| Some(it.default.as_ref()?.to_lowercase()));
            defaults.any(|text| names.iter().any(|name| text.contains(name)))
        };
        all.tables().iter().filter(may_call).cloned().collect()
    });
    for table in &candidates {
        let calls = |default: &String| {
            let calls = |expr: &ast::Expr| match next_of(scope, Some(&table.schema), expr) {
                Some(found) if found.id == sequence.id => ControlFlow::Break(()),
                _ => ControlFlow::Continue(()),
            };
            scope
                .snapshot
                .expression(default)
                .is_ok_and(|expr| visit_expressions(&expr, calls).is_break())
        };
        let columns = table.columns.iter();
        let columns = columns.filter(|column| column.default.as_ref().is_some_and(calls));
        found.extend(columns.map(|column| Thing::Default(Arc::clone(table), column.id)));
    }
    found
}
