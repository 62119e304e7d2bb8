//! `pg_typeof` of domains. In a plan their values have the base type, so this module traces an
//! argument back to the cast or the column that gives it a domain.

use datafusion::common::tree_node::Transformed;
use datafusion::common::{Column, Result};
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::{Expr, LogicalPlan, lit};
use meridian_sql_catalog::TypeInfo;
use meridian_sql_functions as functions;
use meridian_sql_parser::quote_identifier;

use super::template::has_expression;
use super::{Scope, domains};
use crate::exec::scan::tablet_provider;
use crate::tree::{PlanTree, Tree};

fn argument(expr: &Expr) -> Option<&Expr> {
    match expr {
        Expr::ScalarFunction(call) if call.name() == "pg_typeof" => call.args.first(),
        _ => None,
    }
}

/// Makes the calls whose arguments have a domain return its name.
pub(super) fn name_domains(scope: &Scope, plan: LogicalPlan) -> Result<LogicalPlan> {
    if !has_expression(&plan, |it| argument(it).is_some()) {
        return Ok(plan);
    }
    let rewritten = plan.rewrite_all_up(|node| {
        let named = |expr: &Expr| {
            let argument = argument(expr)?;
            let name = shown_name(scope, of_expression(scope, &node, argument)?);
            functions::call("domain_typeof", vec![argument.clone(), lit(name)])
        };
        node.clone().rewrite_expressions(|expr| {
            let name = NamePreserver::new(&node).save(&expr);
            let expr =
                expr.rewrite_up(|it| Ok(named(&it).map_or(Transformed::no(it), Transformed::yes)))?;
            Ok(expr.update_data(|it| name.restore(it)))
        })
    });
    Ok(rewritten?.data)
}

/// The name of a domain, with its schema if the search path does not find it.
fn shown_name(scope: &Scope, domain: &TypeInfo) -> String {
    let (catalog, name) = (&scope.snapshot, quote_identifier(&domain.name));
    match scope.search_path.iter().find_map(|schema| catalog.user_type(schema, &domain.name)) {
        Some(found) if found.id == domain.id => name,
        _ => format!("{}.{name}", quote_identifier(catalog.schema_name(domain.schema))),
    }
}

/// A choice among values has a domain only if all of them have it.
fn shared<'s>(mut all: impl Iterator<Item = Option<&'s TypeInfo>>) -> Option<&'s TypeInfo> {
    all.next()?.filter(|first| all.all(|other| other == Some(first)))
}

fn of_expression<'s>(scope: &'s Scope, node: &LogicalPlan, expr: &Expr) -> Option<&'s TypeInfo> {
    let of = |expr: &Expr| of_expression(scope, node, expr);
    match expr {
        Expr::Alias(alias) => of(&alias.expr),
        Expr::Column(column) => node
            .inputs()
            .into_iter()
            .find_map(|it| of_column(scope, it, it.schema().maybe_index_of_column(column)?)),
        Expr::Case(case) => {
            let results = case.when_then_expr.iter().map(|(_, then)| of(then));
            shared(results.chain([of(case.else_expr.as_ref()?)]))
        }
        Expr::ScalarFunction(call) if matches!(call.name(), "coalesce" | "greatest" | "least") => {
            shared(call.args.iter().map(of))
        }
        Expr::ScalarFunction(call) => domains::checked_by(scope, call.name()),
        Expr::ScalarSubquery(query) => of_column(scope, &query.subquery, 0),
        _ => None,
    }
}

fn of_column<'s>(scope: &'s Scope, plan: &LogicalPlan, position: usize) -> Option<&'s TypeInfo> {
    let column = Column::from(plan.schema().qualified_field(position));
    match plan {
        LogicalPlan::TableScan(scan) => {
            let provider = tablet_provider(&scan.source)?;
            let table = provider.table();
            let id = table.columns[table.position(&column.name)?].id;
            scope.snapshot.column_type(table.id, id).filter(|it| it.domain().is_some())
        }
        LogicalPlan::Projection(it) => of_expression(scope, plan, &it.expr[position]),
        LogicalPlan::Aggregate(it) => of_expression(scope, plan, it.group_expr.get(position)?),
        LogicalPlan::Values(it) => {
            shared(it.values.iter().map(|row| of_expression(scope, plan, &row[position])))
        }
        LogicalPlan::SubqueryAlias(_) | LogicalPlan::Union(_) => {
            shared(plan.inputs().into_iter().map(|it| of_column(scope, it, position)))
        }
        _ => of_expression(scope, plan, &column.into()),
    }
}
