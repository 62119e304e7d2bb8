//! Dynamic filter pushdown: a scan reads only the keys that the other side of a join has.
//!
//! DataFusion's hash join reads its build side first. It then gives the scans of the probe side a
//! *dynamic filter*: the join keys if they are few, else their minimum and maximum. A scan that
//! expects one chooses its ranges and its index when its first row is requested. A few rows joined
//! with a large table thus become lookups, and nothing else is read or locked.
//!
//! The comparison of a column with an uncorrelated subquery is treated alike, because the subquery's
//! value is computed before the scan starts.
//!
//! DataFusion chooses the build side by the estimated row counts. The join compares all rows again,
//! so a value that is not understood here costs time, never correctness.

use std::collections::BTreeSet;
use std::sync::Arc;

use datafusion::arrow::array::RecordBatch;
use datafusion::arrow::datatypes::{DataType, Schema};
use datafusion::common::{Result, ScalarValue};
use datafusion::functions::core::expr_fn::r#struct;
use datafusion::logical_expr::expr::InList;
use datafusion::logical_expr::{ColumnarValue, Expr, Operator, binary_expr, col};
use datafusion::physical_expr::expressions::{self, CastExpr, Column, InListExpr, Literal};
use datafusion::physical_expr::scalar_subquery::ScalarSubqueryExpr;
use datafusion::physical_expr::utils::collect_columns;
use datafusion::physical_expr::{
    DynamicFilterTracking, PhysicalExpr, ScalarFunctionExpr, split_conjunction,
};
use datafusion::physical_expr_common::physical_expr::snapshot_physical_expr;

use super::join_bounds::Bounds;

/// Filters that are known when the statement has begun.
#[derive(Clone, Debug, Default)]
pub(super) struct Joined {
    filters: Arc<[Arc<dyn PhysicalExpr>]>,
    pub(super) bounds: Vec<Arc<Bounds>>,
}

impl Joined {
    /// These, and those of the filters that are not known yet. Returns `None` if there are no such.
    pub(super) fn and(&self, filters: impl Iterator<Item = Arc<dyn PhysicalExpr>>) -> Option<Self> {
        let is_late = |filter: &Arc<_>| {
            DynamicFilterTracking::classify(filter).contains_dynamic_filter()
                || filter.downcast_ref::<expressions::BinaryExpr>().is_some_and(|compared| {
                    narrows(*compared.op())
                        && [compared.left(), compared.right()].into_iter().any(is_subquery)
                })
        };
        let late: Vec<_> = filters.filter(is_late).collect();
        (!late.is_empty()).then(|| Self {
            filters: self.filters.iter().cloned().chain(late).collect(),
            ..self.clone()
        })
    }

    pub(super) fn is_empty(&self) -> bool {
        self.filters.is_empty() && self.bounds.is_empty()
    }

    pub(super) fn filters(&self) -> &[Arc<dyn PhysicalExpr>] {
        &self.filters
    }

    /// The names of the columns that they are about.
    pub(super) fn columns(&self) -> BTreeSet<String> {
        let columns = self.filters.iter().flat_map(collect_columns);
        let bounded = self.bounds.iter().flat_map(|bounds| bounds.columns().cloned());
        columns.map(|column| column.name().to_owned()).chain(bounded).collect()
    }

    /// What of them is known by now and can say something of keys, over the columns of `schema`.
    pub(super) fn known(&self, schema: &Schema) -> Result<Vec<Expr>> {
        let mut known = Vec::new();
        for filter in self.filters.iter() {
            let now = snapshot_physical_expr(Arc::clone(filter))?;
            let parts = split_conjunction(&now);
            known.extend(parts.into_iter().filter_map(|part| condition(part, schema)));
        }
        known.extend(self.bounds.iter().filter_map(|bounds| bounds.condition().clone()));
        Ok(known)
    }
}

/// A comparison of columns with given values.
fn condition(expr: &Arc<dyn PhysicalExpr>, schema: &Schema) -> Option<Expr> {
    if let Some(compared) = expr.downcast_ref::<expressions::BinaryExpr>() {
        let (left, op, right) = match is_subquery(compared.left()) {
            true => (compared.right(), compared.op().swap()?, compared.left()),
            false => (compared.left(), *compared.op(), compared.right()),
        };
        let is_bound = matches!(op, Operator::GtEq | Operator::LtEq);
        let usable = is_bound || narrows(op) && is_subquery(right);
        let (left, right) = (column(left, schema)?, Expr::Literal(value(right)?, None));
        return usable.then(|| binary_expr(left, op, right));
    }
    let among = expr.downcast_ref::<InListExpr>().filter(|among| !among.negated())?;
    let list = among.list().iter().map(|item| Some(Expr::Literal(value(item)?, None)));
    let list = list.collect::<Option<Vec<_>>>()?;
    let expr = match among.expr().downcast_ref::<ScalarFunctionExpr>() {
        // Several columns are compared as one value.
        Some(row) if row.name() == "struct" => {
            let nothing = Expr::Literal(ScalarValue::Null, None);
            let part = |part| column(part, schema).unwrap_or_else(|| nothing.clone());
            r#struct(row.args().iter().map(part).collect())
        }
        _ => column(among.expr(), schema)?,
    };
    Some(Expr::InList(InList { expr: Box::new(expr), list, negated: false }))
}

fn narrows(op: Operator) -> bool {
    matches!(op, Operator::Eq | Operator::Lt | Operator::LtEq | Operator::Gt | Operator::GtEq)
}

/// Whether an expression is the value of a subquery, possibly with a cast.
fn is_subquery(expr: &Arc<dyn PhysicalExpr>) -> bool {
    expr.is::<ScalarSubqueryExpr>()
        || expr.downcast_ref::<CastExpr>().is_some_and(|cast| is_subquery(cast.expr()))
}

fn value(expr: &Arc<dyn PhysicalExpr>) -> Option<ScalarValue> {
    if !is_subquery(expr) {
        return Some(expr.downcast_ref::<Literal>()?.value().clone());
    }
    match expr.evaluate(&RecordBatch::new_empty(Arc::new(Schema::empty()))).ok()? {
        ColumnarValue::Scalar(value) => Some(value),
        ColumnarValue::Array(_) => None,
    }
}

fn column(expr: &Arc<dyn PhysicalExpr>, schema: &Schema) -> Option<Expr> {
    let name = schema.field(key_column(expr, schema)?).name();
    Some(col(datafusion::common::Column::new_unqualified(name)))
}

/// The position of a column whose values are equal exactly if the bytes of their keys are. It may have
/// been widened for a comparison.
pub(super) fn key_column(expr: &Arc<dyn PhysicalExpr>, schema: &Schema) -> Option<usize> {
    if let Some(cast) = expr.downcast_ref::<CastExpr>() {
        let from = cast.expr().data_type(schema).ok()?;
        let widens = from.is_signed_integer()
            && matches!(cast.cast_type(), DataType::Int32 | DataType::Int64)
            && from.primitive_width() <= cast.cast_type().primitive_width();
        return if widens { key_column(cast.expr(), schema) } else { None };
    }
    let column = expr.downcast_ref::<Column>()?;
    let field = schema.fields().get(column.index())?;
    meridian_sql_types::order::key_type(field.data_type(), false)
        .is_none()
        .then_some(column.index())
}
