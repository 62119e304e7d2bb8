//! Records what a transaction looks up in the catalog, including what it does not find.
//!
//! Every accessor of a [`CatalogSnapshot`] adds a [`Lookup`] to the snapshot's [`ReadSet`], so no
//! statement lists its dependencies. An accessor that returns a whole collection records
//! [`Lookup::Everything`], which any change invalidates: a careless caller costs retries, and
//! never correctness.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher, Hash};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use meridian_txn::FIRST_USER_TABLE;

use super::access::Securable;
use super::property::PropertyKey;
use super::schema::{PUBLIC_ID, temporary_owner};
use super::snapshot::CatalogSnapshot;
use super::table::relation_oid;

/// A question to the catalog. Names are hashed; a collision only causes a needless conflict.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Lookup {
    Everything,
    /// The definition of the object with this object id. That of a table includes its indexes and
    /// sequences, which foreign keys refer to it, and which tables are interleaved in it.
    Object(u32),
    /// Which relation has a name in a schema.
    Name {
        schema: u64,
        name: u64,
    },
    Schema(u64),
    Procedure(u64),
    Property(u64),
    /// All properties of the object with this id.
    Properties(u64),
    /// All comments on the object with this id.
    Comments(u64),
    Role(u64),
    Owner(u64),
    /// The privileges of one grantee on an object.
    Grants(u64),
}

pub(crate) fn hash(value: impl Hash) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(value)
}

pub(crate) fn hash_key(key: &PropertyKey) -> u64 {
    hash((key.on.relation, &key.on.part, key.kind))
}

impl Lookup {
    pub(crate) fn object(id: u64) -> Option<Self> {
        Self::oid(relation_oid(id))
    }

    /// `None` for the system's objects, which never change.
    pub(crate) fn oid(oid: u32) -> Option<Self> {
        let may_change = oid >= relation_oid(FIRST_USER_TABLE) || oid == relation_oid(PUBLIC_ID);
        may_change.then_some(Self::Object(oid))
    }

    /// `None` in the schemas in which no other session creates anything.
    pub(crate) fn name(schema: &str, name: &str) -> Option<Self> {
        Self::schema(schema).map(|_| Self::Name { schema: hash(schema), name: hash(name) })
    }

    pub(crate) fn schema(name: &str) -> Option<Self> {
        let is_fixed = matches!(name, "pg_catalog" | "information_schema" | "meridian");
        (!is_fixed && temporary_owner(name).is_none()).then(|| Self::Schema(hash(name)))
    }

    pub(crate) fn grants(object: &PropertyKey, kind: Securable, grantee: &str) -> Self {
        Self::Grants(hash((hash_key(object), kind as u8, grantee)))
    }

    pub(crate) fn is_privilege(self) -> bool {
        matches!(self, Self::Role(_) | Self::Owner(_) | Self::Grants(_))
    }
}

/// Tells whether a [search](CatalogSnapshot::search) has the same result in two catalogs.
pub(crate) type Search = Arc<dyn Fn(&CatalogSnapshot, &CatalogSnapshot) -> bool + Send + Sync>;

/// The lookups of one transaction.
#[derive(Default)]
pub struct ReadSet(Mutex<Log>);

/// Each entry has the position at which it was first recorded.
#[derive(Default)]
pub(crate) struct Log {
    pub(crate) lookups: BTreeMap<Lookup, usize>,
    pub(crate) searches: Vec<(Search, usize)>,
    pub(crate) listings: Vec<(Search, usize)>,
    /// One set for each [`CatalogSnapshot::capture`] that is running.
    captures: Vec<BTreeSet<Lookup>>,
}

/// The lookups behind a cached value, which every later use of the value has to repeat.
#[derive(Clone, Debug, Default)]
pub struct Lookups(Arc<[Lookup]>);

impl fmt::Debug for ReadSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.log().lookups.keys()).finish()
    }
}

impl Log {
    fn position(&self) -> usize {
        self.lookups.len() + self.searches.len() + self.listings.len()
    }

    pub(crate) fn has_only_lookups(&self) -> bool {
        self.position() == self.lookups.len()
    }

    fn capture(&mut self, lookup: Lookup) {
        for capture in &mut self.captures {
            capture.insert(lookup);
        }
    }
}

impl ReadSet {
    pub(crate) fn log(&self) -> MutexGuard<'_, Log> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn record(&self, lookups: impl IntoIterator<Item = Lookup>) {
        let mut log = self.log();
        for lookup in lookups {
            let position = log.position();
            log.lookups.entry(lookup).or_insert(position);
            log.capture(lookup);
        }
    }

    /// How many different lookups it has.
    #[must_use]
    pub fn position(&self) -> usize {
        self.log().position()
    }

    /// Whether it has the definition of the object with this id.
    #[must_use]
    pub fn has_object(&self, id: u64) -> bool {
        Lookup::object(id).is_some_and(|lookup| self.log().lookups.contains_key(&lookup))
    }

    /// Whether it has no lookups other than these.
    #[must_use]
    pub fn is_within(&self, lookups: &Lookups) -> bool {
        let log = self.log();
        log.has_only_lookups() && log.lookups.keys().all(|it| lookups.0.contains(it))
    }

    /// Forgets the lookups after a position. No client may have seen anything that depends on them.
    pub fn truncate(&self, position: usize) {
        let mut log = self.log();
        log.lookups.retain(|_, first| *first < position);
        log.searches.retain(|(_, first)| *first < position);
        log.listings.retain(|(_, first)| *first < position);
        // A panic may have left some behind.
        log.captures.clear();
    }

    /// Makes it conflict with every change, even in another database.
    pub fn depend_on_cluster(&self) {
        self.add_search(Arc::new(|_, _| false));
    }

    fn add_search(&self, search: Search) {
        let mut log = self.log();
        let position = log.position();
        log.searches.push((search, position));
        log.capture(Lookup::Everything);
    }
}

/// Where a snapshot records its lookups. It is no part of the snapshot's value.
#[derive(Clone, Debug, Default)]
pub(super) struct Recorder(Option<Arc<ReadSet>>);

impl PartialEq for Recorder {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl CatalogSnapshot {
    /// The same catalog, which records its lookups in `reads`.
    #[must_use]
    pub fn recorded_in(&self, reads: &Arc<ReadSet>) -> Self {
        Self { recorder: Recorder(Some(Arc::clone(reads))), ..self.clone() }
    }

    /// The same catalog, for uses on which no guarantee depends.
    #[must_use]
    pub fn unrecorded(&self) -> Self {
        Self { recorder: Recorder(None), ..self.clone() }
    }

    pub(super) fn record(&self, lookups: impl IntoIterator<Item = Lookup>) {
        if let Some(reads) = &self.recorder.0 {
            reads.record(lookups);
        }
    }

    /// Runs a search through the catalog, and records a dependency on its result alone.
    ///
    /// The search is validated on committed catalogs, without the transaction's own changes. It
    /// should therefore select objects by their own definitions, and return those definitions.
    pub fn search<T: PartialEq>(&self, search: impl Fn(&Self) -> T + Send + Sync + 'static) -> T {
        let found = search(&self.unrecorded());
        if let Some(reads) = &self.recorder.0 {
            reads.add_search(Arc::new(move |old, new| search(old) == search(new)));
        }
        found
    }

    /// A [search](Self::search) whose result goes to the client. Changes of statistics and of private
    /// temporary tables alone do not invalidate it.
    pub fn listing<T: PartialEq>(&self, list: impl Fn(&Self) -> T + Send + Sync + 'static) -> T {
        let used = Arc::default();
        let found = list(&self.recorded_in(&used));
        if let Some(reads) = self.recorder.0.as_ref().filter(|_| used.position() > 0) {
            let mut log = reads.log();
            let position = log.position();
            log.listings.push((Arc::new(move |old, new| list(old) == list(new)), position));
            log.capture(Lookup::Everything);
        }
        found
    }

    /// Computes a value that will be cached, and returns the lookups that it has made.
    pub fn capture<T>(&self, compute: impl FnOnce() -> T) -> (T, Lookups) {
        let reads = self.recorder.0.as_ref();
        if let Some(reads) = reads {
            reads.log().captures.push(BTreeSet::new());
        }
        let value = compute();
        let captured = reads.and_then(|reads| reads.log().captures.pop());
        let captured = captured.unwrap_or_else(|| [Lookup::Everything].into());
        (value, Lookups(captured.into_iter().collect()))
    }

    /// Records the lookups of a cached value.
    pub fn repeat(&self, lookups: &Lookups) {
        self.record(lookups.0.iter().copied());
    }
}
