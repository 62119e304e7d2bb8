//! Lets a query that groups by a [merged column](super::join_using) use the column that it comes
//! from, and the reverse.
//!
//! In `SELECT a.k FROM a JOIN b USING (k) GROUP BY k`, the two are one column unless `b.k` has a wider
//! type. PostgreSQL then refuses the query, but released programs may use it. Meridian groups by both
//! columns, provided that this cannot split a group.

use datafusion::sql::sqlparser::ast::{BinaryOperator, Expr, GroupByExpr, Select, Value};
use meridian_sql_parser::build;

use super::dialect::output_column;
use super::join_using::{Merged, first_column, is_same, without_name};

/// The operator that gives its left operand if the cast to the right operand's type loses nothing,
/// and otherwise its right operand.
pub(crate) const IF_DETERMINED_BY: &str = "if determined by";

pub(super) fn has_grouping_sets(select: &Select) -> bool {
    let is_set =
        |key: &Expr| matches!(key, Expr::Rollup(_) | Expr::Cube(_) | Expr::GroupingSets(_));
    matches!(&select.group_by, GroupByExpr::Expressions(keys, _) if keys.iter().any(is_set))
}

/// Adds the implied keys to the GROUP BY of a SELECT whose merged columns are written out.
pub(super) fn complete(select: &mut Select, merged: &Merged<'_, '_>) {
    // A grouping set may leave out one of the two columns, which is then NULL.
    if has_grouping_sets(select) {
        return;
    }
    for value in merged.values.values() {
        let implied = match (groups_by(select, value), groups_by(select, first_column(value))) {
            (true, false) => determined_source(value),
            (false, true) => value.clone(),
            _ => continue,
        };
        if let GroupByExpr::Expressions(keys, _) = &mut select.group_by {
            keys.push(implied);
        }
    }
}

fn groups_by(select: &Select, column: &Expr) -> bool {
    let GroupByExpr::Expressions(keys, _) = &select.group_by else { return false };
    keys.iter().any(|key| is_same(at_position(select, key).unwrap_or(key), column))
}

/// The selected expression that a number refers to, unless a wildcard precedes it.
fn at_position<'s>(select: &'s Select, key: &Expr) -> Option<&'s Expr> {
    let Expr::Value(key) = key else { return None };
    let Value::Number(position, _) = &key.value else { return None };
    let index = position.parse::<usize>().ok()?.checked_sub(1)?;
    Some(without_name(select.projection.iter().map_while(output_column).nth(index)?.1))
}

/// Follows a merged column back through its joins, as far as its value determines their columns.
fn determined_source(mut value: &Expr) -> Expr {
    let mut key = value.clone();
    while let Expr::BinaryOp { left, .. } = value {
        key =
            build::binary(*left.clone(), BinaryOperator::Custom(IF_DETERMINED_BY.to_owned()), key);
        value = left;
    }
    key
}
