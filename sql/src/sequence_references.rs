//! Finds the sequences that the text of a default or a view names.

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::sync::Arc;

use datafusion::sql::sqlparser::ast::{
    Expr, Function, FunctionArg, FunctionArgExpr, FunctionArguments,
};
use meridian_sql_catalog::lookup::split;
use meridian_sql_catalog::{CatalogSnapshot, SequenceInfo, ViewInfo};
use meridian_sql_parser::identifier::identifiers;
use meridian_sql_parser::inspect::names_of_with;
use meridian_sql_parser::walk::{visit_expressions, visit_expressions_mut, visit_relations};
use meridian_sql_parser::{build, quote_identifier};
use meridian_sql_types::{PgType, SqlError};

pub(crate) const SEQUENCE_FUNCTIONS: &[&str] = &["nextval", "currval", "setval"];

/// The constant first argument of a call of one of these functions.
pub(crate) fn sequence_argument(expr: &Expr, functions: &[&str]) -> Option<String> {
    let Expr::Function(call) = expr else { return None };
    let FunctionArguments::List(list) = &call.args else { return None };
    let FunctionArg::Unnamed(FunctionArgExpr::Expr(argument)) = list.args.first()? else {
        return None;
    };
    let argument = match argument {
        Expr::Cast { expr, .. } => expr.as_ref(),
        other => other,
    };
    let Expr::Value(value) = argument else { return None };
    let name = call.name.to_string();
    let name = name.strip_prefix("pg_catalog.").unwrap_or(&name);
    let is_called = functions.iter().any(|function| name.eq_ignore_ascii_case(function));
    let has_arity = list.args.len() == 1 || !name.eq_ignore_ascii_case("nextval");
    value.value.clone().into_string().filter(|_| is_called && has_arity)
}

/// Whether a call casts its first argument to a string, which defers the lookup to each execution.
pub(crate) fn is_late_bound(call: &Expr) -> bool {
    let Expr::Function(Function { args: FunctionArguments::List(list), .. }) = call else {
        return false;
    };
    let Some(FunctionArg::Unnamed(FunctionArgExpr::Expr(Expr::Cast { data_type, .. }))) =
        list.args.first()
    else {
        return false;
    };
    PgType::from_sql(data_type).is_ok_and(PgType::is_string)
}

/// The views that read a sequence, or pass its name to a sequence function.
pub(crate) fn on_sequence(snapshot: &CatalogSnapshot, sequence: u64) -> Vec<Arc<ViewInfo>> {
    snapshot.search(move |all| {
        all.views()
            .iter()
            .filter(|view| sequences_of(all, view).contains(&sequence))
            .cloned()
            .collect()
    })
}

/// The ids of the sequences that a view names.
pub(crate) fn sequences_of(snapshot: &CatalogSnapshot, view: &ViewInfo) -> BTreeSet<u64> {
    let mut ids = BTreeSet::new();
    let Ok(query) = snapshot.query(&view.query) else { return ids };
    let with_queries = names_of_with(&query);
    let is_other = |name: &String| {
        with_queries.contains(name) || view.sources.iter().any(|it| it.name == *name)
    };
    let _: ControlFlow<()> = visit_relations(&query, |name| {
        let name = split(name).filter(|(_, name)| !is_other(name));
        ids.extend(name.and_then(|(schema, name)| resolve(snapshot, view, schema.as_ref(), &name)));
        ControlFlow::Continue(())
    });
    let _: ControlFlow<()> = visit_expressions(&query, |expr| {
        ids.extend(called_on(snapshot, view, expr));
        ControlFlow::Continue(())
    });
    ids
}

fn resolve(
    snapshot: &CatalogSnapshot,
    view: &ViewInfo,
    schema: Option<&String>,
    name: &str,
) -> Option<u64> {
    let on_path = || view.search_path.iter().find(|it| snapshot.is_taken(it, name));
    Some(snapshot.sequence(schema.or_else(on_path)?, name)?.id)
}

/// The sequence of a call of a sequence function.
fn called_on(snapshot: &CatalogSnapshot, view: &ViewInfo, expr: &Expr) -> Option<u64> {
    let parts =
        identifiers(&sequence_argument(expr, SEQUENCE_FUNCTIONS).filter(|_| !is_late_bound(expr))?)
            .ok()?;
    resolve(snapshot, view, parts.iter().nth_back(1), parts.last()?)
}

/// A view whose calls use the new name of a sequence. The snapshot still has the old name.
pub(crate) fn following(
    snapshot: &CatalogSnapshot,
    view: &ViewInfo,
    new: &SequenceInfo,
) -> Result<ViewInfo, SqlError> {
    let found =
        view.search_path.iter().find(|it| **it == new.schema || snapshot.is_taken(it, &new.name));
    let mut name = quote_identifier(&new.name);
    if found != Some(&new.schema) {
        name = format!("{}.{name}", quote_identifier(&new.schema));
    }
    let mut query = snapshot.query(&view.query)?;
    let _: ControlFlow<()> = visit_expressions_mut(&mut query, |expr| {
        if called_on(snapshot, view, expr) == Some(new.id)
            && let Expr::Function(Function { args: FunctionArguments::List(list), .. }) = expr
        {
            list.args[0] = FunctionArg::Unnamed(build::string(&name).into());
        }
        ControlFlow::Continue(())
    });
    Ok(ViewInfo { query: query.to_string(), ..view.clone() })
}
