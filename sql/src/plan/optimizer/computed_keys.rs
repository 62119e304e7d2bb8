//! Computes some keys of sorts, windows and ordered aggregates in a select list below them.
//!
//! - DataFusion evaluates a key whenever it needs it: to sort, to merge sorted batches, and to find
//!   partitions and peers. With `random()`, each of these steps would see other values.
//! - It cannot tell that rows are sorted by a key such as `length(s) > 1`, because its analysis of an
//!   operator fails on a function's result. It then refuses the window or aggregate above the sort.

use std::sync::Arc;

use datafusion::common::tree_node::Transformed;
use datafusion::common::{Column, Result};
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::{Aggregate, Expr, LogicalPlan, Projection, Sort, Window};
use datafusion::optimizer::{ApplyOrder, OptimizerConfig, OptimizerRule};

use crate::tree::Tree;

#[derive(Debug)]
pub(super) struct ComputeKeys;

impl OptimizerRule for ComputeKeys {
    fn name(&self) -> &'static str {
        "compute_keys"
    }

    fn apply_order(&self) -> Option<ApplyOrder> {
        Some(ApplyOrder::BottomUp)
    }

    fn rewrite(
        &self,
        plan: LogicalPlan,
        config: &dyn OptimizerConfig,
    ) -> Result<Transformed<LogicalPlan>> {
        let mut keys = Keys { computed: Vec::new(), unshared: 0, node: &plan, config };
        let schema = Arc::clone(plan.schema());
        let with_keys = match &plan {
            LogicalPlan::Sort(sort) if sort.expr.iter().any(|by| by.expr.is_volatile()) => {
                let mut expr = sort.expr.clone();
                expr.iter_mut().for_each(|by| keys.replace(&mut by.expr));
                LogicalPlan::Sort(Sort { expr, input: keys.over(&sort.input)?, fetch: sort.fetch })
            }
            LogicalPlan::Window(window) if window.window_expr.iter().any(has_key_to_compute) => {
                let calls = keys.replace_in_calls(&window.window_expr);
                LogicalPlan::Window(Window::try_new(calls, keys.over(&window.input)?)?)
            }
            LogicalPlan::Aggregate(it) if it.aggr_expr.iter().any(has_key_to_compute) => {
                let calls = keys.replace_in_calls(&it.aggr_expr);
                let (input, groups) = (keys.over(&it.input)?, it.group_expr.clone());
                let aggregate = Aggregate::try_new_with_schema(input, groups, calls, schema)?;
                return Ok(Transformed::yes(LogicalPlan::Aggregate(aggregate)));
            }
            _ => return Ok(Transformed::no(plan)),
        };
        let without_keys = Projection::new_from_schema(Arc::new(with_keys), schema);
        Ok(Transformed::yes(LogicalPlan::Projection(without_keys)))
    }
}

fn must_be_computed(key: &Expr) -> bool {
    key.is_volatile() || key.any_node(|it| Ok(matches!(it, Expr::BinaryExpr(_)))).unwrap_or(true)
}

fn has_key_to_compute(call: &Expr) -> bool {
    let (partition, order) = match call {
        Expr::Alias(alias) => return has_key_to_compute(&alias.expr),
        Expr::WindowFunction(call) => (call.params.partition_by.as_slice(), &call.params.order_by),
        Expr::AggregateFunction(call) => (&[][..], &call.params.order_by),
        _ => return false,
    };
    partition.iter().chain(order.iter().map(|by| &by.expr)).any(must_be_computed)
}

/// The computed keys of one node, with the names of their columns.
struct Keys<'a> {
    computed: Vec<(Expr, String)>,
    /// How many keys belong to earlier aggregate calls. Each call has its own values of a volatile key.
    unshared: usize,
    node: &'a LogicalPlan,
    config: &'a dyn OptimizerConfig,
}

impl Keys<'_> {
    /// Replaces a key by a column if it must be computed. As in PostgreSQL, equal keys have the same values.
    fn replace(&mut self, key: &mut Expr) {
        if !must_be_computed(key) {
            return;
        }
        let known = self.computed[self.unshared..].iter().find(|(known, _)| known == key);
        let name = if let Some((_, name)) = known {
            name.clone()
        } else {
            let name = self.unused_name();
            self.computed.push((key.clone(), name.clone()));
            name
        };
        *key = Expr::Column(Column::new_unqualified(name));
    }

    fn unused_name(&self) -> String {
        let inputs = self.node.inputs();
        loop {
            let name = self.config.alias_generator().next("__key");
            if !inputs.iter().any(|input| input.schema().has_column_with_unqualified_name(&name)) {
                return name;
            }
        }
    }

    /// The node's calls with their keys replaced, under the same names.
    fn replace_in_calls(&mut self, calls: &[Expr]) -> Vec<Expr> {
        let names = NamePreserver::new(self.node);
        let replaced = calls.iter().map(|call| {
            let (name, mut call) = (names.save(call), call.clone());
            self.replace_in_call(&mut call);
            name.restore(call)
        });
        replaced.collect()
    }

    fn replace_in_call(&mut self, call: &mut Expr) {
        match call {
            Expr::Alias(alias) => self.replace_in_call(&mut alias.expr),
            Expr::WindowFunction(call) => {
                call.params.partition_by.iter_mut().for_each(|key| self.replace(key));
                call.params.order_by.iter_mut().for_each(|by| self.replace(&mut by.expr));
            }
            // DISTINCT and WITHIN GROUP require that the key stays the same as the argument.
            Expr::AggregateFunction(call) => {
                let (arguments, order) = (&mut call.params.args, &mut call.params.order_by);
                let sorted =
                    arguments.iter_mut().filter(|it| order.iter().any(|by| by.expr == **it));
                sorted.for_each(|argument| self.replace(argument));
                order.iter_mut().for_each(|by| self.replace(&mut by.expr));
                if self.computed.iter().any(|(key, _)| key.is_volatile()) {
                    self.unshared = self.computed.len();
                }
            }
            _ => {}
        }
    }

    /// The columns of `input`, and then the keys.
    fn over(self, input: &Arc<LogicalPlan>) -> Result<Arc<LogicalPlan>> {
        let columns = input.schema().columns().into_iter().map(Expr::Column);
        let keys = self.computed.into_iter().map(|(key, name)| key.unalias().alias(name));
        let select = Projection::try_new(columns.chain(keys).collect(), Arc::clone(input))?;
        Ok(Arc::new(LogicalPlan::Projection(select)))
    }
}
