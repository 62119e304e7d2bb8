//! The plan cache.

use std::num::NonZeroUsize;
use std::sync::{Arc, Mutex, PoisonError};

use datafusion::arrow::datatypes::DataType;
use datafusion::logical_expr::LogicalPlan;
use lru::LruCache;

/// What a plan depends on.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct PlanKey {
    /// The catalog's version.
    pub(crate) catalog: u64,
    /// The query's text.
    pub(crate) sql: Arc<str>,
    /// The parameters' types: Arrow's, and the name of PostgreSQL's.
    pub(crate) parameters: Vec<Option<(DataType, Option<String>)>>,
    /// The settings that planning looks at, written out.
    pub(crate) settings: Arc<str>,
    /// How the query sees its tables.
    pub(crate) variant: Variant,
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

/// The most recently used plans of all sessions of a node.
#[derive(Debug)]
pub(crate) struct PlanCache(Mutex<LruCache<PlanKey, CachedPlan>>);

impl Default for PlanCache {
    fn default() -> Self {
        Self(Mutex::new(LruCache::new(CAPACITY)))
    }
}

impl PlanCache {
    pub(crate) fn get(&self, key: &PlanKey) -> Option<CachedPlan> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).get(key).cloned()
    }

    pub(crate) fn put(&self, key: PlanKey, plan: CachedPlan) {
        if key.sql.len() <= LONGEST {
            self.0.lock().unwrap_or_else(PoisonError::into_inner).put(key, plan);
        }
    }
}
