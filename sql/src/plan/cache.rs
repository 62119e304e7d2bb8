//! A node's cache of bound statements, and of the tables, expressions and routines that they share.

use std::any::{Any, TypeId};
use std::num::NonZeroUsize;
use std::sync::{Arc, Mutex, PoisonError};

use lru::LruCache;
use meridian_sql_catalog::Lookups;
use meridian_sql_types::SqlError;

use super::Scope;
use super::parameters::ParameterType;

const CAPACITY: NonZeroUsize = NonZeroUsize::new(2_048).unwrap();
/// Longer texts are not cached: they are bulk inserts and the like.
const LONGEST: usize = 16 << 10;

/// All that a bound value depends on.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct CacheKey {
    /// Catalog versions are local to a node, so this is the address of its resources.
    node: usize,
    catalog: u64,
    text: Arc<str>,
    parameters: Vec<ParameterType>,
    /// The role and the settings that affect planning.
    settings: Arc<str>,
    reads_past: bool,
}

impl CacheKey {
    /// The key for what is made of a table or a routine.
    pub(crate) fn of_object(scope: &Scope, id: u64) -> Self {
        Self::new(scope, id.to_string(), Vec::new())
    }

    pub(crate) fn new(
        scope: &Scope,
        text: impl Into<Arc<str>>,
        parameters: Vec<ParameterType>,
    ) -> Self {
        Self {
            node: Arc::as_ptr(&scope.resources).addr(),
            catalog: scope.snapshot.version,
            text: text.into(),
            parameters,
            settings: Arc::clone(&scope.settings),
            reads_past: scope.past.is_some(),
        }
    }
}

/// A value that can be cached.
pub(crate) trait Cached: Any + Send + Sync {
    /// Whether it is valid for later executions, also those of other sessions.
    fn is_reusable(&self) -> bool {
        true
    }

    /// Whether making it takes long enough to let it displace another entry.
    fn is_costly(&self) -> bool {
        true
    }
}

/// The most recently used values, each with the catalog lookups that it was made from.
#[derive(Debug)]
pub(crate) struct Cache(Mutex<LruCache<(TypeId, CacheKey), (Arc<dyn Any + Send + Sync>, Lookups)>>);

impl Default for Cache {
    fn default() -> Self {
        Self(Mutex::new(LruCache::new(CAPACITY)))
    }
}

impl Scope {
    /// Returns a cached value and repeats its lookups, or else makes the value.
    pub(crate) fn cached<T: Cached>(
        &self,
        key: CacheKey,
        make: impl FnOnce() -> Result<T, SqlError>,
    ) -> Result<Arc<T>, SqlError> {
        let entries = || self.resources.cache.0.lock().unwrap_or_else(PoisonError::into_inner);
        let key = (key.text.len() <= LONGEST).then_some((TypeId::of::<T>(), key));
        if let Some((value, lookups)) = key.as_ref().and_then(|key| entries().get(key).cloned())
            && let Ok(value) = value.downcast()
        {
            self.snapshot.repeat(&lookups);
            return Ok(value);
        }
        let (value, lookups) = self.snapshot.capture(make);
        let value = Arc::new(value?);
        if let Some(key) = key.filter(|_| value.is_reusable() && value.is_costly()) {
            entries().put(key, (Arc::clone(&value) as _, lookups));
        }
        Ok(value)
    }
}

/// The value that a prepared statement or an expression of a routine has used last. The cache cannot
/// evict it.
#[derive(Debug)]
pub(crate) struct Pinned<T>(Mutex<Option<(CacheKey, Arc<T>, Lookups)>>);

impl<T> Default for Pinned<T> {
    fn default() -> Self {
        Self(Mutex::new(None))
    }
}

impl<T: Cached> Pinned<T> {
    /// As [`Scope::cached`].
    pub(crate) fn get(
        &self,
        scope: &Scope,
        key: CacheKey,
        make: impl FnOnce() -> Result<T, SqlError>,
    ) -> Result<Arc<T>, SqlError> {
        let last = || self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((_, value, lookups)) = last().as_ref().filter(|(known, ..)| *known == key) {
            scope.snapshot.repeat(lookups);
            return Ok(Arc::clone(value));
        }
        let (value, lookups) = scope.snapshot.capture(|| scope.cached(key.clone(), make));
        let value = value?;
        *last() = value.is_reusable().then(|| (key, Arc::clone(&value), lookups));
        Ok(value)
    }
}
