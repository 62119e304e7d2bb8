//! Matches the filters of a scan with partial indexes and indexes on expressions.
//!
//! A partial index can serve a scan whose filters imply its predicate. An expression of an index
//! stands for the same expression in a filter. Both are compared in their planned form.

use std::cmp::Ordering;
use std::sync::Arc;

use datafusion::common::tree_node::Transformed;
use datafusion::common::{Column, ScalarValue};
use datafusion::logical_expr::utils::split_conjunction;
use datafusion::logical_expr::{BinaryExpr, Expr, Operator};
use meridian_sql_catalog::TableInfo;

use crate::tablets::fragment::strip_qualifiers;
use crate::tree::Tree;

/// An index with its predicate and its expressions, over the unqualified columns of its table.
#[derive(Debug)]
pub(crate) struct ComputedIndex {
    /// The names of its expression columns are not those of any column of the table.
    pub(crate) index: Arc<TableInfo>,
    /// The conjuncts of the predicate.
    pub(crate) predicate: Arc<[Expr]>,
    /// Each expression with the name of its column.
    pub(crate) expressions: Vec<(Expr, String)>,
}

impl ComputedIndex {
    /// The filters in terms of the index's columns, if it has an entry for every row that passes them.
    pub(super) fn translate(&self, filters: &[Expr]) -> Option<Vec<Expr>> {
        let filters: Vec<Expr> =
            filters.iter().flat_map(split_conjunction).map(strip_qualifiers).collect();
        if !self.predicate.iter().all(|part| filters.iter().any(|filter| implies(filter, part))) {
            return None;
        }
        let column = |expr: Expr| {
            Ok(match self.expressions.iter().find(|(own, _)| *own == expr) {
                Some((_, name)) => Transformed::yes(Expr::Column(Column::new_unqualified(name))),
                None => Transformed::no(expr),
            })
        };
        filters.into_iter().map(|filter| Some(filter.rewrite_down(column).ok()?.data)).collect()
    }
}

/// Whether `wanted` is true for every row for which `known` is. False may mean that it is not known.
pub(super) fn implies(known: &Expr, wanted: &Expr) -> bool {
    use Operator::{And, Or};
    if known == wanted {
        return true;
    }
    if let Some(cases) = alternatives(known) {
        return cases.iter().all(|case| implies(case, wanted));
    }
    if let Some(cases) = alternatives(wanted) {
        return cases.iter().any(|case| implies(known, case));
    }
    match (known, wanted) {
        (_, Expr::BinaryExpr(BinaryExpr { left, op: And, right })) => {
            implies(known, left) && implies(known, right)
        }
        (Expr::BinaryExpr(BinaryExpr { left, op: And, right }), _) => {
            implies(left, wanted) || implies(right, wanted)
        }
        (Expr::BinaryExpr(BinaryExpr { op: Or, .. }), _) => false,
        (_, Expr::IsNotNull(operand)) => comparison(known).is_some_and(|it| it.0 == &**operand),
        _ => match comparison(known).zip(comparison(wanted)) {
            Some(((operand, op, value), (other, wanted, bound))) if operand == other => {
                let is_ordered =
                    value.data_type() == bound.data_type() && !value.data_type().is_floating();
                value
                    .partial_cmp(bound)
                    .is_some_and(|order| is_ordered && follows(op, order, wanted))
            }
            _ => false,
        },
    }
}

/// The cases of an OR or an IN list.
fn alternatives(expr: &Expr) -> Option<Vec<Expr>> {
    match expr {
        Expr::BinaryExpr(BinaryExpr { left, op: Operator::Or, right }) => {
            Some(vec![Expr::clone(left), Expr::clone(right)])
        }
        Expr::InList(among) if !among.negated => Some(
            among.list.iter().map(|value| Expr::clone(&among.expr).eq(value.clone())).collect(),
        ),
        _ => None,
    }
}

/// The parts of `operand op constant`.
fn comparison(expr: &Expr) -> Option<(&Expr, Operator, &ScalarValue)> {
    use Operator::{Eq, Gt, GtEq, Lt, LtEq, NotEq};
    let Expr::BinaryExpr(BinaryExpr { left, op: op @ (Eq | NotEq | Lt | LtEq | Gt | GtEq), right }) =
        expr
    else {
        return None;
    };
    let found = match (left.as_literal(), right.as_literal()) {
        (None, Some(value)) => (&**left, *op, value),
        (Some(value), None) => (&**right, op.swap()?, value),
        _ => return None,
    };
    (!found.2.is_null()).then_some(found)
}

/// Whether `x known a` implies `x wanted b`, given how `a` compares with `b`.
fn follows(known: Operator, order: Ordering, wanted: Operator) -> bool {
    use Operator::{Eq, Gt, GtEq, Lt, LtEq, NotEq};
    match (order, known) {
        (Ordering::Equal, Eq) => matches!(wanted, Eq | LtEq | GtEq),
        (Ordering::Less, Eq | Lt | LtEq) | (Ordering::Equal, Lt) => {
            matches!(wanted, Lt | LtEq | NotEq)
        }
        (Ordering::Greater, Eq | Gt | GtEq) | (Ordering::Equal, Gt) => {
            matches!(wanted, Gt | GtEq | NotEq)
        }
        (Ordering::Equal, _) => known == wanted,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use datafusion::logical_expr::{binary_expr, col, lit};

    use super::*;

    #[test]
    fn one_comparison_implies_another_exactly_if_no_value_contradicts_it() {
        use Operator::{Eq, Gt, GtEq, Lt, LtEq, NotEq};
        let holds = |x: i32, op, bound: i32| match op {
            Eq => x == bound,
            NotEq => x != bound,
            Lt => x < bound,
            LtEq => x <= bound,
            Gt => x > bound,
            _ => x >= bound,
        };
        let all =
            [Eq, NotEq, Lt, LtEq, Gt, GtEq].into_iter().flat_map(|op| [0, 10].map(|it| (op, it)));
        let expr = |(op, bound): (Operator, i32)| binary_expr(col("x"), op, lit(bound));
        for known in all.clone() {
            for wanted in all.clone() {
                let is_true =
                    (-5..15).all(|x| !holds(x, known.0, known.1) || holds(x, wanted.0, wanted.1));
                assert_eq!(implies(&expr(known), &expr(wanted)), is_true, "{known:?}, {wanted:?}");
            }
        }
    }
}
