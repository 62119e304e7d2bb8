//! A transaction's uncommitted changes to the catalog.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use meridian_storage::KeyRange;
use meridian_txn::table_range;

use crate::model::comment::Subject;
use crate::model::procedure::ProcedureInfo;
use crate::model::property::{Property, PropertyKey};
use crate::model::sequence::SequenceInfo;
use crate::model::snapshot::CatalogSnapshot;
use crate::model::statistics::Statistics;
use crate::model::table::TableInfo;
use crate::model::view::ViewInfo;

/// The changes of one transaction, by the tables' ids.
#[derive(Debug, Default)]
pub struct CatalogChanges {
    tables: BTreeMap<u64, Change>,
    /// What has become of sequences: none if one was dropped.
    sequences: BTreeMap<u64, Option<Arc<SequenceInfo>>>,
    /// The same of views.
    views: BTreeMap<u64, Option<Arc<ViewInfo>>>,
    comments: BTreeMap<Subject, Option<Arc<str>>>,
    /// What was counted in tables.
    counted: BTreeMap<u64, Option<Arc<Statistics>>>,
    /// The ids of schemas by their names.
    schemas: BTreeMap<String, Option<u64>>,
    /// Procedures by their names.
    procedures: BTreeMap<String, Option<Arc<ProcedureInfo>>>,
    properties: BTreeMap<PropertyKey, Option<Property>>,
    /// The catalog with these changes, and the version of the one that they were laid over.
    laid: Mutex<Option<(u64, Arc<CatalogSnapshot>)>>,
}

#[derive(Clone, Debug)]
enum Change {
    /// For its own statements it has the version that it was created with; its row has this one by now.
    Created(Arc<TableInfo>, u64),
    /// The definition that the transaction's own statements use, with the old version, and the new
    /// version of its row. The tablets of the key range, if given, refuse older versions.
    Altered(Arc<TableInfo>, u64, Option<KeyRange>),
    /// Its rows lie among these keys.
    Dropped(KeyRange),
}

impl Clone for CatalogChanges {
    fn clone(&self) -> Self {
        let (tables, sequences) = (self.tables.clone(), self.sequences.clone());
        let (views, comments) = (self.views.clone(), self.comments.clone());
        let (counted, schemas) = (self.counted.clone(), self.schemas.clone());
        let (procedures, laid) = (self.procedures.clone(), Mutex::default());
        let properties = self.properties.clone();
        Self { tables, sequences, views, comments, counted, schemas, procedures, properties, laid }
    }
}

impl CatalogChanges {
    /// No changes.
    #[must_use]
    pub const fn new() -> Self {
        Self {
            tables: BTreeMap::new(),
            sequences: BTreeMap::new(),
            views: BTreeMap::new(),
            comments: BTreeMap::new(),
            counted: BTreeMap::new(),
            schemas: BTreeMap::new(),
            procedures: BTreeMap::new(),
            properties: BTreeMap::new(),
            laid: Mutex::new(None),
        }
    }

    /// Whether nothing was changed.
    pub fn is_empty(&self) -> bool {
        let Self { tables, sequences, views, comments, counted, schemas, procedures, .. } = self;
        let relations = tables.is_empty() && sequences.is_empty() && views.is_empty();
        let others = comments.is_empty() && counted.is_empty() && schemas.is_empty();
        relations && others && procedures.is_empty() && self.properties.is_empty()
    }

    /// The catalog as the transaction sees it.
    pub fn over(
        &self,
        base: &Arc<CatalogSnapshot>,
        version: impl FnOnce() -> u64,
    ) -> Arc<CatalogSnapshot> {
        if self.is_empty() {
            return Arc::clone(base);
        }
        let mut laid = self.laid.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((over, snapshot)) = &*laid
            && *over == base.version
        {
            return Arc::clone(snapshot);
        }
        let stays = |table: &&Arc<TableInfo>| !self.tables.contains_key(&table.id);
        let changed = self.tables.values().filter_map(|change| match change {
            Change::Created(table, _) | Change::Altered(table, ..) => Some(table),
            Change::Dropped(_) => None,
        });
        let tables = base.relations().filter(stays).chain(changed).cloned().collect();
        let others = base.sequences().iter().filter(|old| !self.sequences.contains_key(&old.id));
        let sequences = others.chain(self.sequences.values().flatten()).cloned().collect();
        let others = base.views().iter().filter(|old| !self.views.contains_key(&old.id));
        let views = others.chain(self.views.values().flatten()).cloned().collect();
        let snapshot = CatalogSnapshot::new(version(), tables);
        let snapshot = snapshot
            .with_sequences(sequences)
            .with_views(views)
            .with_comments(changed_map(base.comments(), &self.comments))
            .with_counted(changed_map(base.counted(), &self.counted))
            .with_schemas(changed_map(base.schemas(), &self.schemas))
            .with_procedures(changed_map(base.procedures(), &self.procedures))
            .with_properties(changed_map(base.properties(), &self.properties));
        let snapshot = Arc::new(snapshot);
        *laid = Some((base.version, Arc::clone(&snapshot)));
        snapshot
    }

    fn change(&mut self, table: u64, change: Change) {
        self.tables.insert(table, change);
        self.laid = Mutex::default();
    }

    /// Records a new table.
    pub fn create(&mut self, table: TableInfo) {
        let version = table.version;
        self.change(table.id, Change::Created(Arc::new(table), version));
    }

    /// Whether the transaction has created the table itself.
    pub fn has_created(&self, table: u64) -> bool {
        matches!(self.tables.get(&table), Some(Change::Created(..)))
    }

    /// The version that a table's row has in the eyes of the transaction.
    pub fn version_of(&self, table: &TableInfo) -> u64 {
        match self.tables.get(&table.id) {
            Some(Change::Altered(_, version, _) | Change::Created(_, version)) => *version,
            Some(Change::Dropped(_)) | None => table.version,
        }
    }

    /// Its row has another version now: something that concerns it was created elsewhere.
    pub fn raise(&mut self, table: &TableInfo, version: u64) {
        match self.tables.get_mut(&table.id) {
            Some(Change::Created(_, row) | Change::Altered(_, row, _)) => *row = version,
            _ => self.change(table.id, Change::Altered(Arc::new(table.clone()), version, None)),
        }
    }

    /// Records a new definition and version. Tablets will refuse plans with older versions.
    pub fn alter(&mut self, table: TableInfo, version: u64) {
        let change = if self.has_created(table.id) {
            Change::Created(Arc::new(table.clone()), version)
        } else {
            let range = table_range(table.root);
            Change::Altered(Arc::new(table.clone()), version, Some(range))
        };
        self.change(table.id, change);
    }

    /// Records that a table is dropped.
    pub fn drop(&mut self, table: &TableInfo) {
        if self.has_created(table.id) {
            self.tables.remove(&table.id);
            self.laid = Mutex::default();
        } else {
            self.change(table.id, Change::Dropped(table_range(table.root)));
        }
    }

    /// A sequence is like this now; none if it is dropped.
    pub fn change_sequence(&mut self, id: u64, to: Option<SequenceInfo>) {
        self.sequences.insert(id, to.map(Arc::new));
        self.laid = Mutex::default();
    }

    /// A view is like this now; none if it is dropped.
    pub fn change_view(&mut self, id: u64, to: Option<ViewInfo>) {
        self.views.insert(id, to.map(Arc::new));
        self.laid = Mutex::default();
    }

    /// A procedure is like this now; none if it is dropped.
    pub fn change_procedure(&mut self, name: &str, to: Option<ProcedureInfo>) {
        self.procedures.insert(name.to_owned(), to.map(Arc::new));
        self.laid = Mutex::default();
    }

    /// A name stands for that schema now; none if it is gone.
    pub fn change_schema(&mut self, name: &str, to: Option<u64>) {
        self.schemas.insert(name.to_owned(), to);
        self.laid = Mutex::default();
    }

    /// This is said of something now.
    pub fn comment(&mut self, on: Subject, comment: Option<&str>) {
        self.comments.insert(on, comment.map(Arc::from));
        self.laid = Mutex::default();
    }

    /// Sets or removes a property.
    pub fn change_property(&mut self, key: PropertyKey, to: Option<Property>) {
        self.properties.insert(key, to);
        self.laid = Mutex::default();
    }

    /// This was counted in a table.
    pub fn count(&mut self, table: u64, statistics: Option<Statistics>) {
        self.counted.insert(table, statistics.map(Arc::new));
        self.laid = Mutex::default();
    }

    /// Each changed table with its version after the commit, and the key range whose tablets must
    /// then refuse older versions, if there is one. A dropped table has the version `u64::MAX`.
    pub fn new_versions(&self) -> impl Iterator<Item = (u64, u64, Option<&KeyRange>)> {
        self.tables.iter().map(|(table, change)| match change {
            Change::Created(_, version) => (*table, *version, None),
            Change::Altered(_, version, range) => (*table, *version, range.as_ref()),
            Change::Dropped(range) => (*table, u64::MAX, Some(range)),
        })
    }
}

/// A map with some entries set or removed.
fn changed_map<K: Ord + Clone, V: Clone>(
    base: &BTreeMap<K, V>,
    changes: &BTreeMap<K, Option<V>>,
) -> BTreeMap<K, V> {
    let mut changed = base.clone();
    for (key, value) in changes {
        match value {
            Some(value) => changed.insert(key.clone(), value.clone()),
            None => changed.remove(key),
        };
    }
    changed
}
