//! Qualifies tables of the same name in different schemas.
//!
//! DataFusion takes `other.t.a` for a column of a table that the query calls only `t`. So where a
//! query also reads `other.t`, the unqualified `t` gets its schema.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{Ident, ObjectName, ObjectNamePart, Query, Visitor};
use meridian_sql_parser::fold;
use meridian_sql_parser::walk::{Walk, visit_relations_mut};

use super::Resolver;

#[derive(Default)]
struct Names {
    /// The schemas that the query writes in front of each table name.
    schemas: BTreeMap<String, BTreeSet<String>>,
    /// The names of WITH queries.
    common: BTreeSet<String>,
}

impl Visitor for Names {
    type Break = ();

    fn pre_visit_query(&mut self, query: &Query) -> ControlFlow<()> {
        let common = query.with.iter().flat_map(|with| &with.cte_tables);
        self.common.extend(common.map(|table| fold(&table.alias.name)));
        ControlFlow::Continue(())
    }

    fn pre_visit_relation(&mut self, name: &ObjectName) -> ControlFlow<()> {
        if let [.., ObjectNamePart::Identifier(schema), ObjectNamePart::Identifier(table)] =
            name.0.as_slice()
        {
            self.schemas.entry(fold(table)).or_default().insert(fold(schema));
        }
        ControlFlow::Continue(())
    }
}

pub(super) fn qualify(resolver: &dyn Resolver, query: &mut Query) {
    let mut names = Names::default();
    let _ = query.walk(&mut names);
    if names.schemas.is_empty() {
        return;
    }
    let _: ControlFlow<()> = visit_relations_mut(query, |name| {
        if let [ObjectNamePart::Identifier(table)] = name.0.as_slice()
            && let table = fold(table)
            && !names.common.contains(&table)
            && let Some(own) = resolver.schema_of(&table)
            && names.schemas.get(&table).is_some_and(|all| all.iter().any(|other| other != own))
        {
            name.0.insert(0, ObjectNamePart::Identifier(Ident::with_quote('"', own)));
        }
        ControlFlow::Continue(())
    });
}
