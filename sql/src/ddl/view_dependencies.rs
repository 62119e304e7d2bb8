//! The dependencies of views that the catalog does not record.

use std::ops::ControlFlow;
use std::sync::Arc;

use meridian_sql_catalog::lookup::split;
use meridian_sql_catalog::{CatalogSnapshot, SequenceInfo, ViewInfo};
use meridian_sql_parser::identifier::identifiers;
use meridian_sql_parser::inspect::names_of_with;
use meridian_sql_parser::walk::{visit_expressions, visit_relations};
use meridian_sql_types::SqlState;

use crate::bind::defaults::sequence_argument;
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

/// The views that read a sequence, or pass its name to a sequence function.
pub(super) fn on_sequence(
    snapshot: &CatalogSnapshot,
    sequence: &Arc<SequenceInfo>,
) -> Vec<Arc<ViewInfo>> {
    let sequence = Arc::clone(sequence);
    snapshot.search(move |all| {
        all.views().iter().filter(|view| names_sequence(all, view, &sequence)).cloned().collect()
    })
}

fn names_sequence(snapshot: &CatalogSnapshot, view: &ViewInfo, sequence: &SequenceInfo) -> bool {
    let Ok(query) = snapshot.query(&view.query) else { return false };
    let (mut names, with_queries) = (Vec::new(), names_of_with(&query));
    let is_other = |name: &String| {
        with_queries.contains(name) || view.sources.iter().any(|it| it.name == *name)
    };
    let _: ControlFlow<()> = visit_relations(&query, |name| {
        names.extend(split(name).filter(|(_, name)| !is_other(name)));
        ControlFlow::Continue(())
    });
    let _: ControlFlow<()> = visit_expressions(&query, |expr| {
        let text = sequence_argument(expr, &["nextval", "currval", "setval"]);
        let mut parts = text.and_then(|it| identifiers(&it).ok()).unwrap_or_default();
        names.extend(parts.pop().map(|name| (parts.pop(), name)));
        ControlFlow::Continue(())
    });
    names.iter().any(|(schema, name)| {
        let on_path = || view.search_path.iter().find(|it| snapshot.is_taken(it, name));
        *name == sequence.name && schema.as_ref().or_else(on_path) == Some(&sequence.schema)
    })
}
