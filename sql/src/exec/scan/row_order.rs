//! The order in which a scan returns its rows.

use std::sync::Arc;

use datafusion::arrow::compute::SortOptions;
use datafusion::arrow::datatypes::SchemaRef;
use datafusion::common::Result;
use datafusion::logical_expr::utils::split_conjunction;
use datafusion::logical_expr::{BinaryExpr, Expr, Operator};
use datafusion::physical_expr::expressions::Column;
use datafusion::physical_expr::{
    AcrossPartitions, ConstExpr, EquivalenceProperties, PhysicalExpr, PhysicalSortExpr,
};
use meridian_sql_types::PgType;
use meridian_storage::Order;

use super::access_path::Path;
use super::operator::Scan;

/// The order and the constant columns of a scan that reads by `path`, or else by the primary key.
pub(super) fn equivalences(
    scan: &Scan,
    path: Option<&Path>,
    reverse: bool,
    schema: &SchemaRef,
) -> EquivalenceProperties {
    let mut equivalences = EquivalenceProperties::new(Arc::clone(schema));
    if scan.partial.is_some() {
        return equivalences;
    }
    // DataFusion derives the order of the other columns from the constants below, but a window operator
    // forgets it. It is therefore stated too.
    let whole = ordering(scan, path, reverse);
    let varies = |by: &PhysicalSortExpr| {
        by.expr.downcast_ref::<Column>().is_none_or(|column| !is_fixed(scan, column.name()))
    };
    let varying = whole.iter().filter(|by| varies(by)).cloned().collect();
    equivalences.add_orderings([whole, varying]);
    let constants = scan.projection.iter().enumerate().filter_map(|(place, &position)| {
        let name = &scan.table.columns[position].name;
        let column: Arc<dyn PhysicalExpr> = Arc::new(Column::new(name, place));
        is_fixed(scan, name).then(|| ConstExpr::new(column, AcrossPartitions::default()))
    });
    // Fails only for expressions that aren't columns.
    let _ = equivalences.add_constants(constants.collect::<Vec<_>>());
    equivalences
}

/// Whether a scan by `path` or by the primary key returns its rows in `order`.
///
/// A row plan asks at each execution, and DataFusion's general test takes as long as reading the rows.
/// Orders of plain columns are therefore compared here.
pub(super) fn is_sorted(
    scan: &Scan,
    path: Option<&Path>,
    reverse: bool,
    schema: &SchemaRef,
    order: &[PhysicalSortExpr],
) -> Result<bool> {
    let columns = |order: &[PhysicalSortExpr]| varying_columns(scan, schema, order);
    if scan.partial.is_none()
        && let Some(wanted) = columns(order)
        && let Some(own) = columns(&ordering(scan, path, reverse))
    {
        return Ok(own.starts_with(&wanted));
    }
    equivalences(scan, path, reverse, schema).ordering_satisfy(order.iter().cloned())
}

/// The places and directions of the columns that decide an order. `None` if it has other expressions.
fn varying_columns(
    scan: &Scan,
    schema: &SchemaRef,
    order: &[PhysicalSortExpr],
) -> Option<Vec<(usize, SortOptions)>> {
    let mut columns: Vec<(usize, SortOptions)> = Vec::with_capacity(order.len());
    for PhysicalSortExpr { expr, options } in order {
        let place = expr.downcast_ref::<Column>()?.index();
        let field = schema.fields().get(place)?;
        let name = &scan.table.columns[*scan.projection.get(place)?].name;
        if !is_fixed(scan, name) && columns.iter().all(|(earlier, _)| *earlier != place) {
            let nulls_first = options.nulls_first && field.is_nullable();
            columns.push((place, SortOptions { nulls_first, ..*options }));
        }
    }
    Some(columns)
}

/// The order of the rows: by the columns of the key that they are read by, as far as they are all in the
/// projection. A column whose encoded order isn't Arrow's ends it.
fn ordering(scan: &Scan, path: Option<&Path>, reverse: bool) -> Vec<PhysicalSortExpr> {
    let key = path.map_or(&scan.table, |path| &path.index);
    let mut ordering = Vec::new();
    for (place, column) in key.key_columns().enumerate() {
        let descending = reverse != (key.key_order(place) == Order::Desc);
        let options = SortOptions { descending, nulls_first: descending };
        let fixed = is_fixed(scan, &column.name);
        let in_projection =
            scan.projection.iter().position(|&p| scan.table.columns[p].id == column.id);
        let Some(place) = in_projection else {
            // Where all rows have the same value, the order is that of the columns behind.
            if fixed {
                continue;
            }
            break;
        };
        if matches!(column.pg_type, PgType::Interval | PgType::UnboundedNumeric) {
            break;
        }
        let column: Arc<dyn PhysicalExpr> = Arc::new(Column::new(&column.name, place));
        ordering.push(PhysicalSortExpr::new(column, options));
    }
    ordering
}

/// Whether the filters let only one value of the column pass.
fn is_fixed(scan: &Scan, name: &str) -> bool {
    let fixes = |filter: &Expr| match filter {
        Expr::BinaryExpr(BinaryExpr { left, op: Operator::Eq, right }) => {
            matches!((left.as_ref(), right.as_ref()),
                (Expr::Column(c), Expr::Literal(..)) | (Expr::Literal(..), Expr::Column(c))
                    if c.name == name)
        }
        _ => false,
    };
    scan.filters.iter().flat_map(split_conjunction).any(fixes)
}
