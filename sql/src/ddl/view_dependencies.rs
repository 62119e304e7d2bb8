//! The dependency of a view on a primary key, which the catalog does not record.

use std::sync::Arc;

use meridian_sql_catalog::ViewInfo;
use meridian_sql_types::SqlState;

use crate::plan::{Scope, views};

/// The views whose GROUP BY has become invalid, because a table has lost its primary key.
pub(super) fn on_dropped_key(scope: &Scope, table: u64) -> Vec<Arc<ViewInfo>> {
    let scope = Scope { authority: None, ..scope.clone() };
    let mut all = scope.snapshot.views_using(table, None);
    all.retain(|view| {
        views::plan(&scope, view).is_err_and(|it| it.sqlstate == SqlState::GROUPING_ERROR)
    });
    all
}
