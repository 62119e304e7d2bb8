//! A node's cache of bound statements, and of the tables, expressions and routines that they share.

use std::any::{Any, TypeId};
use std::num::NonZeroUsize;
use std::sync::{Arc, Mutex, PoisonError};

use lru::LruCache;
use meridian_sql_catalog::{CatalogSnapshot, Lookups};
use meridian_sql_types::SqlError;

use super::parameters::ParameterType;
use super::{Resources, Scope};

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

/// The part of a [`Scope`] that decides whether a cached value is valid in it.
#[derive(Clone, Copy)]
pub(crate) struct Basis<'b> {
    pub(crate) resources: &'b Resources,
    pub(crate) snapshot: &'b CatalogSnapshot,
    pub(crate) settings: &'b Arc<str>,
    pub(crate) reads_past: bool,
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
        let Basis { resources, snapshot, settings, reads_past } = scope.basis();
        Self {
            node: std::ptr::from_ref(resources).addr(),
            catalog: snapshot.version,
            text: text.into(),
            parameters,
            settings: Arc::clone(settings),
            reads_past,
        }
    }

    /// Whether [`Self::new`] would return this key.
    fn matches(
        &self,
        basis: Basis<'_>,
        wanted: &Arc<str>,
        given: impl Iterator<Item = ParameterType>,
    ) -> bool {
        let Self { node, catalog, text, parameters, settings, reads_past } = self;
        let is_same = |one: &Arc<str>, other: &Arc<str>| Arc::ptr_eq(one, other) || one == other;
        *node == std::ptr::from_ref(basis.resources).addr()
            && *catalog == basis.snapshot.version
            && *reads_past == basis.reads_past
            && is_same(text, wanted)
            && is_same(settings, basis.settings)
            && given.eq(parameters.iter().cloned())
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
    pub(crate) fn basis(&self) -> Basis<'_> {
        let Self { resources, snapshot, settings, past, .. } = self;
        Basis { resources, snapshot, settings, reads_past: past.is_some() }
    }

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
    /// Returns the value and repeats its lookups, if it was made for this text and such parameters.
    pub(crate) fn get(
        &self,
        basis: Basis<'_>,
        text: &Arc<str>,
        parameters: impl Iterator<Item = ParameterType>,
    ) -> Option<Arc<T>> {
        let last = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let (_, value, lookups) =
            last.as_ref().filter(|(key, ..)| key.matches(basis, text, parameters))?;
        basis.snapshot.repeat(lookups);
        Some(Arc::clone(value))
    }

    /// Replaces the value by that of [`Scope::cached`].
    pub(crate) fn replace(
        &self,
        scope: &Scope,
        key: CacheKey,
        make: impl FnOnce() -> Result<T, SqlError>,
    ) -> Result<Arc<T>, SqlError> {
        let (value, lookups) = scope.snapshot.capture(|| scope.cached(key.clone(), make));
        let value = value?;
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) =
            value.is_reusable().then(|| (key, Arc::clone(&value), lookups));
        Ok(value)
    }
}
