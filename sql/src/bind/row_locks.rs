//! Binds the plans with which a query [locks its rows one by one](crate::query::lock_rows).

use std::sync::Arc;

use datafusion::arrow::datatypes::{DataType, FieldRef};
use datafusion::common::ScalarValue;
use datafusion::logical_expr::{Expr, LogicalPlan, LogicalPlanBuilder, cast, lit};
use datafusion::optimizer::OptimizerRule;
use datafusion::optimizer::optimize_projections::OptimizeProjections;
use datafusion::sql::sqlparser::ast;

use super::source::Source;
use crate::error_mapping::QueryError;
use crate::expr::Routine;
use crate::plan::row_marks::{self, IfLocked, Input, Mark, Targets};
use crate::plan::{Scope, Template};
use crate::rewrite::rewritten;

#[derive(Debug)]
pub(crate) struct RowLocks {
    pub(crate) marks: Vec<Mark>,
    /// The query without its limit, with the keys of the marked tables behind its columns.
    pub(crate) candidates: Source,
    /// Whether `candidates` has only the keys, because the select list calls routines that must not
    /// run for rows that are left out.
    pub(crate) has_only_keys: bool,
    /// The query with those keys, over supplied rows in the place of the marked tables.
    pub(crate) recheck: Source,
    /// One row with the values of OFFSET and LIMIT.
    pub(crate) bounds: Option<Source>,
}

impl RowLocks {
    pub(super) fn bind(
        scope: &Scope,
        query: &ast::Query,
        fields: &[Option<FieldRef>],
        targets: &Targets,
    ) -> Result<Self, QueryError> {
        let (mut plan, shares) = scope.plan_unanalyzed(rewritten(query)?, fields)?;
        let source = |plan| Template::of(scope, plan).map(|it| Source::lowered(scope, it));
        let mut bounds = None;
        if let LogicalPlan::Limit(limit) = plan {
            let value = |(expr, name): (Option<Box<Expr>>, &str)| {
                expr.map_or(lit(ScalarValue::Int64(None)), |it| cast(*it, DataType::Int64))
                    .alias(name)
            };
            let values = [(limit.skip, "offset"), (limit.fetch, "limit")].map(value);
            let row = LogicalPlanBuilder::empty(true).project(values)?.build()?;
            bounds = Some(source(scope.analyze(row, shares)?)?);
            plan = Arc::unwrap_or_clone(limit.input);
        }
        let (candidates, marks) = row_marks::add(&plan, targets, Input::Stored)?;
        let mut candidates = scope.analyze(candidates, shares)?;
        let skips = marks.iter().any(|mark| matches!(mark.lock, Some((_, IfLocked::Skip))));
        let (calls, mut has_only_keys) = (Routine::all_in(&candidates).len(), false);
        if calls > 0 && (skips || bounds.is_some()) && !marks.is_empty() {
            let keys = row_marks::keys(&candidates);
            let keys = LogicalPlanBuilder::from(candidates.clone()).project(keys)?.build()?;
            // The whole optimizer would keep the calls.
            let keys = OptimizeProjections::new().rewrite(keys, scope.state())?.data;
            has_only_keys = Routine::all_in(&keys).len() < calls;
            candidates = if has_only_keys { keys } else { candidates };
        }
        let recheck = scope.analyze(row_marks::add(&plan, targets, Input::Supplied)?.0, shares)?;
        Ok(Self {
            marks,
            candidates: source(candidates)?,
            has_only_keys,
            recheck: source(recheck)?,
            bounds,
        })
    }
}
