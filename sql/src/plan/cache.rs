//! The plan cache.

use std::hash::Hash;
use std::num::NonZeroUsize;
use std::sync::{Arc, Mutex, PoisonError};

use datafusion::arrow::datatypes::DataType;
use datafusion::logical_expr::LogicalPlan;
use lru::LruCache;
use meridian_sql_catalog::Lookups;

use super::Scope;

/// What a plan depends on.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct PlanKey<P> {
    /// The catalog's version.
    catalog: u64,
    /// The query's text.
    sql: Arc<str>,
    /// The parameters' types.
    parameters: Vec<P>,
    /// The settings that planning looks at, written out.
    settings: Arc<str>,
    variant: Variant,
    /// See [`Scope::written`].
    written: Option<u64>,
}

impl<P> PlanKey<P> {
    /// Returns `None` in a scope whose plans are valid for one statement only.
    pub(crate) fn new(scope: &Scope, sql: Arc<str>, parameters: Vec<P>) -> Option<Self> {
        let (catalog, settings) = (scope.snapshot.version, Arc::clone(&scope.settings));
        Some(Self {
            catalog,
            sql,
            parameters,
            settings,
            variant: scope.seen?,
            written: scope.written,
        })
    }
}

/// How a query sees its tables.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Variant {
    /// As they may have been before.
    pub(crate) past: bool,
    /// The id of a table whose hidden key is visible.
    pub(crate) whole: Option<u64>,
}

/// A plan with placeholders for its parameters.
#[derive(Clone, Debug)]
pub(crate) struct CachedPlan {
    pub(crate) plan: Arc<LogicalPlan>,
    /// Whether it was optimized: not if it calls a function like `now()`, which the optimizer
    /// replaces by its value.
    pub(crate) optimized: bool,
}

/// How many plans are kept.
const CAPACITY: NonZeroUsize = NonZeroUsize::new(512).unwrap();
/// Statements longer than this are not kept: they are bulk inserts and the like.
const LONGEST: usize = 16 << 10;

/// The logical plans of a node. A parameter's type is Arrow's, and the name of PostgreSQL's.
pub(crate) type PlanCache = Cache<Option<(DataType, Option<String>)>, CachedPlan>;

/// The most recently used values of all sessions of a node, each with the lookups that it was made from.
#[derive(Debug)]
pub(crate) struct Cache<P: Hash + Eq, V>(Mutex<LruCache<PlanKey<P>, (V, Lookups)>>);

impl<P: Hash + Eq, V> Default for Cache<P, V> {
    fn default() -> Self {
        Self(Mutex::new(LruCache::new(CAPACITY)))
    }
}

impl<P: Hash + Eq, V: Clone> Cache<P, V> {
    /// Returns a cached value and repeats its lookups. Otherwise `make` gives the value, and whether
    /// other statements may use it.
    pub(crate) fn get_or_make<E>(
        &self,
        scope: &Scope,
        key: Option<PlanKey<P>>,
        make: impl FnOnce() -> Result<(V, bool), E>,
    ) -> Result<V, E> {
        let entries = || self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((value, lookups)) = key.as_ref().and_then(|key| entries().get(key).cloned()) {
            scope.snapshot.repeat(&lookups);
            return Ok(value);
        }
        let (made, lookups) = scope.snapshot.capture(make);
        let (value, is_sharable) = made?;
        if let Some(key) = key.filter(|key| is_sharable && key.sql.len() <= LONGEST) {
            entries().put(key, (value.clone(), lookups));
        }
        Ok(value)
    }
}
