//! Lets a query that groups by a [merged column](super::join_using) use the column that it comes
//! from, and the reverse.
//!
//! In `SELECT a.k FROM a JOIN b USING (k) GROUP BY k`, the two are one column unless `b.k` has a wider
//! type. PostgreSQL then refuses the query. Meridian groups by both, as released programs expect.

use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{Expr, GroupByExpr, OrderBy, Select, Visitor};
use meridian_sql_parser::walk::Walk;

use super::join_using::{Merged, first_column, is_same};
use super::whole_rows::Records;

/// Adds the missing keys to the GROUP BY of a SELECT whose merged columns are written out.
pub(super) fn complete(
    records: &Records<'_>,
    select: &mut Select,
    order_by: Option<&OrderBy>,
    merged: &Merged<'_, '_>,
) {
    let GroupByExpr::Expressions(keys, _) = &mut select.group_by else { return };
    for value in merged.values.values() {
        let source = first_column(value);
        let wanted = match (keys.contains(value), keys.iter().any(|key| is_same(key, source))) {
            (true, false) => source,
            (false, true) => value,
            _ => continue,
        };
        let mut search = Search { records, wanted, merged: value, skipped: 0 };
        if select.projection.walk(&mut search).is_break()
            || select.having.walk(&mut search).is_break()
            || order_by.is_some_and(|it| it.walk(&mut search).is_break())
        {
            keys.push(wanted.clone());
        }
    }
}

/// Finds `wanted`, but not inside an aggregate, a subquery or the merged column.
struct Search<'a, 's> {
    records: &'a Records<'s>,
    wanted: &'a Expr,
    merged: &'a Expr,
    /// How deep the visitor is inside one of those.
    skipped: usize,
}

impl Visitor for Search<'_, '_> {
    type Break = ();

    fn pre_visit_expr(&mut self, expr: &Expr) -> ControlFlow<()> {
        if self.skipped == 0 && is_same(expr, self.wanted) {
            return ControlFlow::Break(());
        }
        let skips = match expr {
            Expr::Function(call) => call.over.is_none() && self.records.is_aggregate(&call.name),
            Expr::Subquery(_) | Expr::Exists { .. } | Expr::InSubquery { .. } => true,
            _ => expr == self.merged,
        };
        self.skipped += usize::from(skips || self.skipped > 0);
        ControlFlow::Continue(())
    }

    fn post_visit_expr(&mut self, _: &Expr) -> ControlFlow<()> {
        self.skipped = self.skipped.saturating_sub(1);
        ControlFlow::Continue(())
    }
}
