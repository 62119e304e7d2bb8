//! The syntax of stored definitions. Each text is parsed at most once for each version of the catalog.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};

use datafusion::sql::sqlparser::ast;
use meridian_sql_parser::{parse_expression, parse_query};
use meridian_sql_types::SqlError;

use crate::CatalogSnapshot;

type ByText<T> = Mutex<BTreeMap<String, T>>;

/// The definitions that were parsed, shared by the clones of a snapshot. They are no part of its value.
#[derive(Clone, Default)]
pub(super) struct Parsed(Arc<(ByText<ast::Expr>, ByText<ast::Query>)>);

impl PartialEq for Parsed {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl fmt::Debug for Parsed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Parsed").finish_non_exhaustive()
    }
}

impl CatalogSnapshot {
    /// The syntax of a stored default, constraint, generated column or index expression.
    ///
    /// # Errors
    /// `42601` if the text is no expression.
    pub fn expression(&self, text: &str) -> Result<ast::Expr, SqlError> {
        once(&self.parsed.0.0, text, parse_expression)
    }

    /// The syntax of a view's query.
    ///
    /// # Errors
    /// `42601` if the text is no query.
    pub fn query(&self, text: &str) -> Result<ast::Query, SqlError> {
        once(&self.parsed.0.1, text, parse_query)
    }
}

fn once<T: Clone>(
    known: &ByText<T>,
    text: &str,
    parse: fn(&str) -> Result<T, SqlError>,
) -> Result<T, SqlError> {
    /// Schema changes that fail add texts without a new version, so their number needs a limit.
    const MOST: usize = 4_096;
    let mut known = known.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(syntax) = known.get(text) {
        return Ok(syntax.clone());
    }
    if known.len() == MOST {
        known.clear();
    }
    Ok(known.entry(text.to_owned()).or_insert(parse(text)?).clone())
}
