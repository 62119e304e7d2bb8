//! WITH RECURSIVE: PostgreSQL's checks and column types.
//!
//! The recursive term reads the rows of the previous step from a *work table*.
//! [`crate::exec::recursion`] runs the steps.

use std::sync::Arc;

use datafusion::arrow::datatypes::{DataType, Field, FieldRef, Schema, SchemaRef};
use datafusion::common::tree_node::{Transformed, TreeNodeRecursion};
use datafusion::common::{Column, DataFusionError, Result, ScalarValue};
use datafusion::datasource::{provider_as_source, source_as_provider};
use datafusion::logical_expr::{
    Expr, ExprSchemable, JoinType, LogicalPlan, Projection, RecursiveQuery, TableScan, TableSource,
    lit,
};
use meridian_sql_functions::arithmetic::numeric::{self, Operation};
use meridian_sql_types::error::external;
use meridian_sql_types::{PgType, SqlError, SqlState};

use crate::exec::recursion::WorkTable;
use crate::plan::analyze::cast::{self, Formats};
use crate::plan::analyze::common_type::common_type;
use crate::rewrite::dialect::RECURSIVE_TERM;
use crate::tree::PlanTree;

/// The work table for a non-recursive term with these columns. Later steps may give a `numeric`
/// more digits, except in the `carried` columns, whose values every step passes on unchanged.
pub(crate) fn work_table(
    name: &str,
    own: &[FieldRef],
    carried: &[FieldRef],
) -> Arc<dyn TableSource> {
    let column = |field: &FieldRef, is_carried: bool| match PgType::of_field(field) {
        own if numeric::is_numeric(own) && is_carried => field.as_ref().clone().with_nullable(true),
        own if numeric::is_numeric(own) => PgType::UnboundedNumeric.field(field.name(), true),
        own if is_plain(field.data_type()) => own.field(field.name(), true),
        _ => field.as_ref().clone(),
    };
    let own = own.iter().map(|field| column(field, false));
    let columns: Vec<Field> = own.chain(carried.iter().map(|field| column(field, true))).collect();
    let schema = Arc::new(Schema::new(columns));
    provider_as_source(Arc::new(WorkTable { name: name.to_owned(), schema }))
}

/// Whether PostgreSQL's name of a type says all about it.
fn is_plain(data_type: &DataType) -> bool {
    match data_type {
        DataType::List(item) => !item.data_type().is_nested(),
        other => !other.is_nested(),
    }
}

/// The name of the recursive query, if a scan reads its work table.
pub(crate) fn work_table_name(scan: &TableScan) -> Option<String> {
    let provider = source_as_provider(&scan.source).ok()?;
    provider.downcast_ref::<WorkTable>().map(|table| table.name.clone())
}

/// The work tables that a plan reads, except those of recursive queries inside it.
fn outer_work_tables(plan: &LogicalPlan) -> Vec<(String, SchemaRef)> {
    let (mut read, mut own) = (Vec::new(), Vec::new());
    // The closure never fails.
    let _ = plan.apply_with_subqueries(|node| {
        match node {
            LogicalPlan::RecursiveQuery(query) => own.push(query.name.clone()),
            LogicalPlan::TableScan(scan) => {
                read.extend(work_table_name(scan).map(|name| (name, scan.source.schema())));
            }
            _ => {}
        }
        Ok(TreeNodeRecursion::Continue)
    });
    read.retain(|(name, _)| !own.contains(name));
    read
}

pub(super) fn reads_outer_work_table(plan: &LogicalPlan) -> bool {
    !outer_work_tables(plan).is_empty()
}

fn reads(name: &str, plan: &LogicalPlan) -> bool {
    outer_work_tables(plan).iter().any(|(own, _)| own == name)
}

fn misplaced(name: &str, place: &str) -> DataFusionError {
    let message = format!("recursive reference to query \"{name}\" must not appear {place}");
    external(SqlError::new(SqlState::INVALID_RECURSION, message))
}

/// Refuses recursive terms for which repeating a step is not defined.
fn check(name: &str, term: &LogicalPlan) -> Result<()> {
    let reads = |plan: &LogicalPlan| reads(name, plan);
    term.apply_subqueries(|subquery| match reads(subquery) {
        true => Err(misplaced(name, "within a subquery")),
        false => Ok(TreeNodeRecursion::Continue),
    })?;
    match term {
        LogicalPlan::Aggregate(it) if !it.aggr_expr.is_empty() && reads_directly(&it.input) => {
            let message =
                "aggregate functions are not allowed in a recursive query's recursive term";
            Err(external(SqlError::new(SqlState::INVALID_RECURSION, message)))
        }
        LogicalPlan::Join(join) if join.join_type == JoinType::Full && reads(term) => {
            Err(misplaced(name, "within an outer join"))
        }
        _ => term.inputs().into_iter().filter(|it| reads(it)).try_for_each(|it| check(name, it)),
    }
}

/// Whether a work table is in the FROM clause that a plan stands for.
fn reads_directly(plan: &LogicalPlan) -> bool {
    match plan {
        LogicalPlan::TableScan(scan) => work_table_name(scan).is_some(),
        LogicalPlan::Projection(_) => false,
        _ => plan.inputs().into_iter().any(reads_directly),
    }
}

/// Checks a recursive term, and puts a projection of NULLs over it, which [`with_term`] removes.
///
/// DataFusion compares the Arrow types of the two terms. It would refuse many pairs that PostgreSQL
/// accepts, such as `numeric`s of different scales, and cast others. [`typed`] applies PostgreSQL's rule.
pub(crate) fn without_types(name: &str, term: LogicalPlan) -> Result<LogicalPlan> {
    check(name, &term)?;
    if !reads(name, &term) {
        // DataFusion plans an ordinary union.
        return Ok(term);
    }
    let null = |it: Column| lit(ScalarValue::Null).alias_qualified(it.relation, it.name);
    let nulls = term.schema().columns().into_iter().map(null).collect();
    Projection::try_new(nulls, Arc::new(term)).map(LogicalPlan::Projection)
}

/// The term that was given to [`without_types`], unless it has been restored already.
fn with_types(mut plan: &LogicalPlan) -> Option<&Arc<LogicalPlan>> {
    let is_null = |it: &Expr| it.clone().unalias().as_literal() == Some(&ScalarValue::Null);
    let mut is_inside = false;
    loop {
        plan = match plan {
            LogicalPlan::Projection(nulls) if is_inside && nulls.expr.iter().all(is_null) => {
                return Some(&nulls.input);
            }
            LogicalPlan::Projection(projection) => &projection.input,
            LogicalPlan::SubqueryAlias(named)
                if named.alias.table().starts_with(RECURSIVE_TERM) =>
            {
                is_inside = true;
                &named.input
            }
            _ => return None,
        };
    }
}

/// Restores the recursive term of a fresh recursive query.
pub(crate) fn with_term(mut query: RecursiveQuery) -> RecursiveQuery {
    // A statement that is rewritten twice has two projections of NULLs.
    while let Some(term) = with_types(&query.recursive_term) {
        query.recursive_term = Arc::clone(term);
    }
    query
}

/// Gives both terms the types of the work table.
pub(crate) fn typed(query: RecursiveQuery, formats: Formats<'_>) -> Result<RecursiveQuery> {
    let RecursiveQuery { name, static_term, recursive_term, is_distinct, .. } = query;
    let mut tables = outer_work_tables(&recursive_term).into_iter();
    let Some((_, wanted)) = tables.find(|(own, _)| *own == name) else {
        return RecursiveQuery::try_new(name, static_term, recursive_term, is_distinct);
    };
    let columns = wanted.fields().iter().zip(recursive_term.schema().fields());
    for (place, (first, later)) in columns.enumerate() {
        let (first, own) = (PgType::of_field(first), PgType::of_field(later));
        // A quoted literal or NULL is a text by now, and may be read as any type.
        if own != PgType::Text
            && let Some(overall) = common_type("UNION", [first, own])?
            && overall.oid() != first.oid()
        {
            let message = format!(
                "recursive query \"{name}\" column {} has type {} in non-recursive term but type \
                 {} overall",
                place + 1,
                first.display_name(),
                overall.display_name()
            );
            let error = SqlError::new(SqlState::DATATYPE_MISMATCH, message)
                .hint("Cast the output of the non-recursive term to the correct type.");
            return Err(external(error));
        }
    }
    let first = converted(static_term, &wanted, formats)?;
    RecursiveQuery::try_new(name, first, converted(recursive_term, &wanted, formats)?, is_distinct)
}

fn converted(
    term: Arc<LogicalPlan>,
    wanted: &Schema,
    formats: Formats<'_>,
) -> Result<Arc<LogicalPlan>> {
    let schema = term.schema();
    let convert = |((column, own), wanted): ((Column, &FieldRef), &FieldRef)| {
        let (value, target) = (Expr::Column(column.clone()), PgType::of_field(wanted));
        if own.data_type() == wanted.data_type() && own.metadata() == wanted.metadata() {
            return Ok(value);
        }
        let value = match cast::to(value, target, schema, formats)? {
            value if numeric::is_numeric(target) => numeric::call(Operation::Own, vec![value]),
            value if is_plain(wanted.data_type()) => cast::itself(value, target),
            value => value.cast_to(wanted.data_type(), schema)?,
        };
        Ok(value.alias_qualified(column.relation, column.name))
    };
    let columns = schema.columns().into_iter().zip(schema.fields()).zip(wanted.fields());
    let columns = columns.map(convert).collect::<Result<_>>()?;
    Ok(Arc::new(LogicalPlan::Projection(Projection::try_new(columns, term)?)))
}

/// Prepares an optimized plan for physical planning, or returns `None` if it has no recursive query.
///
/// DataFusion requires the same metadata in both terms, and the optimizer adds some to a text that it
/// has folded to a constant. A cast that comes after the optimizer removes it.
pub(crate) fn with_plain_text(plan: &LogicalPlan) -> Result<Option<LogicalPlan>> {
    let mut found = false;
    plan.apply_with_subqueries(|node| {
        found |= matches!(node, LogicalPlan::RecursiveQuery(_));
        Ok(TreeNodeRecursion::Continue)
    })?;
    if !found {
        return Ok(None);
    }
    let plain = |term: Arc<LogicalPlan>| {
        let column = |(column, field): (Column, &FieldRef)| match PgType::of_field(field) {
            PgType::Text => cast::itself(Expr::Column(column.clone()), PgType::Text)
                .alias_qualified(column.relation, column.name),
            _ => Expr::Column(column),
        };
        let columns = term.schema().columns().into_iter().zip(term.schema().fields()).map(column);
        Projection::try_new(columns.collect(), Arc::clone(&term))
            .map(|projection| Arc::new(LogicalPlan::Projection(projection)))
    };
    let plan = plan.clone().rewrite_all_up(|node| {
        let LogicalPlan::RecursiveQuery(query) = node else { return Ok(Transformed::no(node)) };
        let (first, later) = (plain(query.static_term)?, plain(query.recursive_term)?);
        let query = RecursiveQuery::try_new(query.name, first, later, query.is_distinct)?;
        Ok(Transformed::yes(LogicalPlan::RecursiveQuery(query)))
    })?;
    Ok(Some(plan.data))
}
