//! The fast path: statements that are compiled once and then run without planning.
//!
//! DataFusion's physical planner takes several times as long as reading a row. This module turns an
//! optimized plan with placeholders into a form that needs only the values of its parameters:
//!
//! | form | compiled from |
//! |---|---|
//! | [`CompiledQuery`] | a query of one table with conditions, a select list, a constant LIMIT, and an ORDER BY that a key provides; also the source query of a write |
//! | [`RowExpressions`] | RETURNING and CHECK, over rows in memory |
//! | [`stored::StoredExpressions`] | generated columns, and the expressions and predicates of indexes |
//! | [`Formula`] | an expression without columns: in VALUES, a default, or PL/pgSQL |
//!
//! All other plans take the general path. Both paths start from the same logical plan and end in the
//! same scan, so they share name resolution, types, locks and timestamps. The setting
//! `meridian.fast_path` turns the first two forms off, so that tests can compare the paths.
//!
//! A node caches each form for a catalog version, the parameters' types and the session's settings.

mod formula;
mod inputs;
mod query;
mod steps;
pub(crate) mod stored;
mod table_read;

pub(crate) use formula::Formula;
pub(crate) use inputs::Inputs;
pub(crate) use query::{CompiledQuery, RowExpressions};
pub(crate) use table_read::Located;

use std::sync::Arc;

use datafusion::arrow::datatypes::DataType;
use meridian_sql_types::{PgType, SqlError};

use super::cache::{Cache, PlanKey};
use super::{Parameters, Scope};

type ParameterType = (PgType, DataType);
type Key = PlanKey<ParameterType>;

/// The compiled forms of a node. `None` records that a statement has no such form.
#[derive(Debug, Default)]
pub(crate) struct CompiledCache {
    queries: Cache<ParameterType, Option<Arc<CompiledQuery>>>,
    row_expressions: Cache<ParameterType, Option<Arc<RowExpressions>>>,
    formulas: Cache<ParameterType, Arc<Formula>>,
}

/// The cache key of a text that uses the parameters at these positions.
fn key(
    scope: &Scope,
    text: &Arc<str>,
    parameters: &Parameters,
    used: impl Iterator<Item = usize>,
) -> Option<Key> {
    let types = used.map(|position| parameters.planned_type(position));
    PlanKey::new(scope, Arc::clone(text), types.collect::<Option<_>>()?)
}

/// Looks a form up, or compiles it. An error is left for the general path to report.
fn cached<T>(
    cache: &Cache<ParameterType, Option<Arc<T>>>,
    scope: &Scope,
    (text, parameters): (&Arc<str>, &Parameters),
    compile: impl FnOnce() -> Result<Option<T>, SqlError>,
) -> Option<Arc<T>> {
    if !scope.fast_path {
        return None;
    }
    let key = key(scope, text, parameters, 0..parameters.values.len())?;
    let make = || {
        let began = scope.resources.tablets.env().moment();
        let compiled = compile()?.map(Arc::new);
        scope.spent_since(began);
        Ok::<_, SqlError>((compiled, true))
    };
    cache.get_or_make(scope, Some(key), make).ok()?
}
