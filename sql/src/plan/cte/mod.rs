//! Common table expressions: materialized and recursive WITH queries.

pub(super) mod materialized;
pub(crate) mod recursive;

use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{Query, Visitor};
use meridian_sql_parser::fold;
use meridian_sql_parser::walk::Walk;

/// The names of all WITH queries in a query, at any depth.
pub(crate) fn names_in(query: &Query) -> Vec<String> {
    struct Names(Vec<String>);

    impl Visitor for Names {
        type Break = ();

        fn pre_visit_query(&mut self, query: &Query) -> ControlFlow<()> {
            let tables = query.with.iter().flat_map(|with| &with.cte_tables);
            self.0.extend(tables.map(|table| fold(&table.alias.name)));
            ControlFlow::Continue(())
        }
    }

    let mut names = Names(Vec::new());
    let _ = query.walk(&mut names);
    names.0
}
