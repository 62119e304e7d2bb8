//! Traverses DataFusion's plans and expressions with a closure behind a `dyn` pointer.
//!
//! DataFusion's traversals are generic over the closure, so each use would compile its own copy of
//! the code for every kind of node. These adapters share one copy; clippy refuses the direct calls.

#![expect(clippy::disallowed_methods, reason = "these are the adapters")]

use datafusion::common::Result;
use datafusion::common::tree_node::{Transformed, TreeNode, TreeNodeContainer};
use datafusion::logical_expr::{Expr, LogicalPlan};

/// Defines methods that forward to the named methods of `$owner`.
macro_rules! forward {
    ($owner:ty { $($name:ident($node:ty) => $method:ident;)+ }) => {$(
        #[doc = concat!("DataFusion's `", stringify!($method), "`.")]
        fn $name(
            self,
            mut rewrite: impl FnMut($node) -> Result<Transformed<$node>>,
        ) -> Result<Transformed<$owner>> {
            <$owner>::$method(self.into(), &mut rewrite as &mut dyn FnMut(_) -> _)
        }
    )+};
}

/// A plan or an expression, without its subqueries.
pub(crate) trait Tree: TreeNode {
    forward!(Self {
        rewrite_up(Self) => transform_up;
        rewrite_down(Self) => transform_down;
        rewrite_children(Self) => map_children;
    });

    /// DataFusion's `exists`.
    fn any_node(&self, mut test: impl FnMut(&Self) -> Result<bool>) -> Result<bool> {
        self.exists(&mut test as &mut dyn FnMut(&Self) -> _)
    }
}

impl<T: TreeNode> Tree for T {}

/// A logical plan, with its expressions and subqueries.
pub(crate) trait PlanTree: Into<LogicalPlan> {
    forward!(LogicalPlan {
        rewrite_all_up(LogicalPlan) => transform_up_with_subqueries;
        rewrite_all_down(LogicalPlan) => transform_down_with_subqueries;
        rewrite_subqueries(LogicalPlan) => map_subqueries;
    });

    /// DataFusion's `map_expressions`, except that a projection keeps its schema, as other nodes do. So
    /// an expression may name a column that the caller then adds to the input.
    fn rewrite_expressions(
        self,
        mut rewrite: impl FnMut(Expr) -> Result<Transformed<Expr>>,
    ) -> Result<Transformed<LogicalPlan>> {
        rewrite_expressions(self.into(), &mut rewrite)
    }
}

impl PlanTree for LogicalPlan {}

fn rewrite_expressions(
    plan: LogicalPlan,
    rewrite: &mut dyn FnMut(Expr) -> Result<Transformed<Expr>>,
) -> Result<Transformed<LogicalPlan>> {
    let LogicalPlan::Projection(mut select) = plan else { return plan.map_expressions(rewrite) };
    let rewritten = std::mem::take(&mut select.expr).map_elements(rewrite)?;
    Ok(rewritten.update_data(|expressions| {
        select.expr = expressions;
        LogicalPlan::Projection(select)
    }))
}
