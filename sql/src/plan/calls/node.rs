//! The logical node for expressions that call routines, and its physical planning.

use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use datafusion::arrow::datatypes::{Field, Schema};
use datafusion::catalog::Session;
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::common::{DFSchema, DFSchemaRef, Result, internal_err};
use datafusion::logical_expr::physical_planning_context::PhysicalPlanningContext;
use datafusion::logical_expr::{
    Expr, ExprSchemable, Extension, LogicalPlan, UserDefinedLogicalNode, UserDefinedLogicalNodeCore,
};
use datafusion::physical_expr::utils::collect_columns;
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_planner::{ExtensionPlanner, PhysicalPlanner};
use meridian_truetime_macros::async_impl;

use crate::exec::call::{CallExec, Calls};
use crate::expr::{Routine, RowExpr};
use crate::tree::Tree;

/// The rows of its input that pass a filter, with more columns.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(super) struct Call {
    input: LogicalPlan,
    filter: Option<Expr>,
    /// The name and the expression of each new column.
    computed: Vec<(String, Expr)>,
    schema: DFSchemaRef,
}

impl Call {
    /// Returns the input itself if there is nothing to evaluate.
    pub(super) fn over(
        input: LogicalPlan,
        filter: Option<Expr>,
        computed: Vec<(String, Expr)>,
    ) -> Result<LogicalPlan> {
        if filter.is_none() && computed.is_empty() {
            return Ok(input);
        }
        let field = |(name, expr): &(String, Expr)| {
            Ok(Field::clone(&expr.to_field(input.schema())?.1).with_name(name).with_nullable(true))
        };
        let added = Schema::new(computed.iter().map(field).collect::<Result<Vec<_>>>()?);
        let schema = Arc::new(input.schema().join(&DFSchema::try_from(added)?)?);
        Ok(LogicalPlan::Extension(Extension {
            node: Arc::new(Self { input, filter, computed, schema }),
        }))
    }

    /// Whether a call has an effect that must not happen for a row which nothing reads. Without a
    /// limit, `nextval` is called for whole batches, which is faster.
    fn is_lazy(&self, is_limited: bool) -> bool {
        let has_effect = |expr: &Expr| {
            Ok(Routine::called_by(expr)
                .is_some_and(|it| !it.is_stable() && (is_limited || it != Routine::NextValue)))
        };
        let expressions = UserDefinedLogicalNodeCore::expressions(self);
        self.filter.is_some()
            || expressions.iter().any(|it| it.any_node(has_effect).unwrap_or(true))
    }

    fn title(&self) -> String {
        let filter = self.filter.iter().map(|filter| format!("filter={filter}"));
        let computed = self.computed.iter().map(|(name, expr)| format!("{expr} as {name}"));
        format!("CallExec: {}", filter.chain(computed).collect::<Vec<_>>().join(", "))
    }
}

impl PartialOrd for Call {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        (self == other).then_some(Ordering::Equal)
    }
}

impl UserDefinedLogicalNodeCore for Call {
    fn name(&self) -> &'static str {
        "Call"
    }

    fn inputs(&self) -> Vec<&LogicalPlan> {
        vec![&self.input]
    }

    fn schema(&self) -> &DFSchemaRef {
        &self.schema
    }

    fn expressions(&self) -> Vec<Expr> {
        self.computed.iter().map(|(_, expr)| expr).chain(&self.filter).cloned().collect()
    }

    fn fmt_for_explain(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.title())
    }

    fn with_exprs_and_inputs(
        &self,
        exprs: Vec<Expr>,
        mut inputs: Vec<LogicalPlan>,
    ) -> Result<Self> {
        let Some(input) = inputs.pop() else { return internal_err!("Call needs an input") };
        let mut exprs = exprs.into_iter();
        let computed = self.computed.iter().map(|(name, _)| name.clone()).zip(&mut exprs).collect();
        Ok(Self { input, computed, filter: exprs.next(), schema: Arc::clone(&self.schema) })
    }
}

/// Plans [`Call`] nodes.
pub(crate) struct CallPlanner {
    /// Whether some part of the plan may stop before the end of its input.
    is_limited: bool,
}

impl CallPlanner {
    pub(crate) fn new(plan: &LogicalPlan) -> Result<Self> {
        let stop = |node: &LogicalPlan| match node {
            LogicalPlan::Limit(_) => Ok(TreeNodeRecursion::Stop),
            _ => Ok(TreeNodeRecursion::Continue),
        };
        Ok(Self { is_limited: plan.apply_with_subqueries(stop)? == TreeNodeRecursion::Stop })
    }
}

#[async_impl]
impl ExtensionPlanner for CallPlanner {
    async fn plan_extension(
        &self,
        planner: &dyn PhysicalPlanner,
        node: &dyn UserDefinedLogicalNode,
        _: &[&LogicalPlan],
        inputs: &[Arc<dyn ExecutionPlan>],
        session: &dyn Session,
        context: &PhysicalPlanningContext,
    ) -> Result<Option<Arc<dyn ExecutionPlan>>> {
        let (Some(call), [input]) = (node.as_any().downcast_ref::<Call>(), inputs) else {
            return Ok(None);
        };
        let (below, mut used) = (input.schema(), BTreeSet::new());
        let mut lower = |expr: &Expr| {
            let physical =
                planner.create_physical_expr(expr, call.input.schema(), session, context)?;
            used.extend(
                collect_columns(&physical)
                    .iter()
                    .map(datafusion::physical_expr::expressions::Column::index),
            );
            RowExpr::lower(&physical, &below, &[])
        };
        let filter = call.filter.as_ref().map(&mut lower).transpose()?;
        let computed = call.computed.iter().map(|(_, expr)| lower(expr)).collect::<Result<_>>()?;
        let added = &call.schema.fields()[below.fields().len()..];
        let schema = Schema::new([&below.fields()[..], added].concat());
        let (is_lazy, title) = (call.is_lazy(self.is_limited), call.title());
        let calls = Calls { used: Vec::from_iter(used), filter, computed, is_lazy, title };
        Ok(Some(Arc::new(CallExec::new(Arc::clone(input), calls, Arc::new(schema)))))
    }
}
