//! Rewrites a query's syntax from PostgreSQL's dialect into what DataFusion plans correctly.
//!
//! | entry point | applies |
//! |---|---|
//! | [`rewritten`] | the rewrites that depend only on the text |
//! | [`resolve_names`] | those that need the catalog |
//! | [`dialect::rewrite_expression`] | those for a lone expression, such as a default |

mod aliases;
mod ambiguity;
pub(crate) mod catalog_queries;
pub(crate) mod dialect;
pub(crate) mod join_using;
pub(crate) mod output_names;
mod qualify;
mod select_lists;
mod sort_keys;
pub(crate) mod tags;
mod whole_rows;
mod with_scope;

pub(crate) use aliases::factors;
pub(crate) use whole_rows::alias;

use std::sync::Arc;

use datafusion::catalog::TableProvider;
use datafusion::common::{Result, TableReference};
use datafusion::sql::sqlparser::ast;
use meridian_sql_parser::limits;
use meridian_sql_types::SqlError;

use self::output_names::name_columns;

/// Applies the rewrites that depend only on the text of a query.
pub(crate) fn rewritten(query: &ast::Query) -> Result<ast::Query, SqlError> {
    limits::syntax::check(query)?;
    let mut query = query.clone();
    // The executor takes the locks.
    query.locks.clear();
    name_columns(&mut query);
    dialect::rewrite(&mut query)?;
    catalog_queries::rewrite_query(&mut query)?;
    dialect::rewrite_tables(&mut query);
    dialect::type_numbers(&mut query);
    Ok(query)
}

/// What the rewrites need to know about the names in a query.
pub(crate) trait Resolver {
    /// The table or view that a name refers to.
    fn table(&self, name: &TableReference) -> Option<Arc<dyn TableProvider>>;

    /// The first schema of the search path that has a relation of this name.
    fn schema_of(&self, relation: &str) -> Option<&str>;

    fn is_aggregate(&self, function: &str) -> bool;

    fn is_volatile(&self, function: &str) -> bool;
}

/// Applies the rewrites that depend on the catalog, after those of [`rewritten`].
pub(crate) fn resolve_names(names: &dyn Resolver, query: &mut ast::Query) -> Result<(), SqlError> {
    qualify::qualify(names, query);
    whole_rows::rewrite(names, query)?;
    tags::add(names, query);
    Ok(())
}
