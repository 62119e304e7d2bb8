//! The types of the columns that a subquery takes from the queries around it.
//!
//! DataFusion records the type of an outer column while it plans the subquery. Analysis may then
//! change that type, for example to the common type of a UNION, or to that of a quotient.

use crate::tree::Tree;
use std::sync::Arc;

use datafusion::arrow::datatypes::FieldRef;
use datafusion::common::tree_node::{Transformed, TransformedResult};
use datafusion::common::{Column, DFSchemaRef, Result};
use datafusion::logical_expr::{Expr, LogicalPlan};

/// The analyzed columns of the enclosing queries, innermost last.
#[derive(Default)]
pub(super) struct OuterColumns(Vec<DFSchemaRef>);

impl OuterColumns {
    pub(super) fn depth(&self) -> usize {
        self.0.len()
    }

    pub(super) fn push(&mut self, columns: DFSchemaRef) {
        self.0.push(columns);
    }

    pub(super) fn truncate(&mut self, depth: usize) {
        self.0.truncate(depth);
    }

    /// Gives the outer references of an expression the types that their columns have now. All become
    /// nullable, because only decorrelation finds out whether a scalar subquery's value can be NULL.
    pub(super) fn retyped(&self, expr: Expr) -> Result<Expr> {
        if self.0.is_empty() {
            return Ok(expr);
        }
        expr.rewrite_up(|expr| match expr {
            Expr::OuterReferenceColumn(planned, column) => {
                let field = self.field(&column).unwrap_or(&planned).as_ref().clone();
                let field = Arc::new(field.with_nullable(true));
                Ok(Transformed::yes(Expr::OuterReferenceColumn(field, column)))
            }
            other => Ok(Transformed::no(other)),
        })
        .data()
    }

    fn field(&self, column: &Column) -> Option<&FieldRef> {
        let mut columns = self.0.iter().rev().flat_map(|schema| schema.iter());
        let found = columns.find(|(relation, field)| {
            *relation == column.relation.as_ref() && *field.name() == column.name
        });
        found.map(|(_, field)| field)
    }
}

/// Whether the right side of a join has a LATERAL item, which sees the left side.
pub(super) fn has_lateral(item: &LogicalPlan) -> bool {
    match item {
        LogicalPlan::Subquery(_) => true,
        LogicalPlan::Join(_) | LogicalPlan::SubqueryAlias(_) | LogicalPlan::Projection(_) => {
            item.inputs().into_iter().any(has_lateral)
        }
        _ => false,
    }
}
