//! The whole catalog at one version.
//!
//! Every accessor records what it was asked ([`super::read_set`]), and [`super::difference`] must
//! report that lookup whenever the answer changes.
#![expect(clippy::disallowed_fields, reason = "these are the accessors")]

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::comment::{Comments, Subject};
use super::procedure::{ProcedureInfo, Procedures};
use super::property::{Properties, Property};
use super::read_set::{Lookup, Recorder, hash};
use super::schema::{self, Schemas};
use super::sequence::{OwnedBy, SequenceInfo};
use super::statistics::Counted;
use super::table::{ColumnInfo, ForeignKey, TableInfo, relation_oid};
use super::view::ViewInfo;

/// All tables and indexes, as a gateway saw them at one moment.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct CatalogSnapshot {
    /// Differs between snapshots that differ, on one gateway; plans are cached under it.
    pub version: u64,
    /// In order of their ids: the system's tables first.
    pub tables: Vec<Arc<TableInfo>>,
    /// In order of their ids.
    pub indexes: Vec<Arc<TableInfo>>,
    /// In order of their ids.
    pub sequences: Vec<Arc<SequenceInfo>>,
    /// In order of their ids.
    pub views: Vec<Arc<ViewInfo>>,
    pub(super) comments: Arc<Comments>,
    pub(super) counted: Arc<Counted>,
    pub(super) schemas: Arc<Schemas>,
    pub(super) procedures: Arc<Procedures>,
    pub(super) properties: Arc<Properties>,
    pub(super) names: Arc<BTreeMap<String, BTreeMap<String, u64>>>,
    pub(super) links: Arc<Links>,
    pub(super) recorder: Recorder,
    pub(super) parsed: super::definitions::Parsed,
}

/// How the tables of a snapshot refer to each other.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Links {
    /// Positions of what is interleaved right in a table, by its id.
    children: BTreeMap<u64, Vec<usize>>,
    /// Positions of a table's indexes, by its id.
    indexes_of: BTreeMap<u64, Vec<usize>>,
    /// Positions of tables that refer to a table, and of the foreign key among theirs, by its id.
    referring: BTreeMap<u64, Vec<(usize, usize)>>,
}

impl CatalogSnapshot {
    /// A snapshot of these tables and indexes.
    #[must_use]
    pub fn new(version: u64, mut relations: Vec<Arc<TableInfo>>) -> Self {
        relations.sort_by_key(|relation| relation.id);
        let (indexes, tables): (Vec<_>, Vec<_>) =
            relations.into_iter().partition(|relation| relation.index.is_some());
        let (schemas, mut links) = (Arc::new(schema::first()), Links::default());
        let mut this = Self { version, tables, indexes, schemas, ..Self::default() };
        for (position, table) in this.tables.iter().enumerate() {
            // A table's id is greater than its parent's, so that nothing lies below itself.
            if let Some(above) = table.interleaved.filter(|above| above.parent < table.id) {
                links.children.entry(above.parent).or_default().push(position);
            }
        }
        for (position, table) in this.tables.iter().enumerate() {
            for (place, key) in table.foreign_keys.iter().enumerate() {
                links.referring.entry(key.parent).or_default().push((position, place));
            }
        }
        for (position, index) in this.indexes.iter().enumerate() {
            let table = index.index.map_or(0, |index| index.table);
            links.indexes_of.entry(table).or_default().push(position);
        }
        this.links = Arc::new(links);
        for relation in this.tables.iter().chain(&this.indexes) {
            let names = Arc::make_mut(&mut this.names).entry(relation.schema.clone()).or_default();
            names.insert(relation.name.clone(), relation.id);
        }
        this
    }

    /// The same under another version.
    #[must_use]
    pub fn with_version(self, version: u64) -> Self {
        Self { version, ..self }
    }

    /// The same with these sequences.
    #[must_use]
    pub fn with_sequences(mut self, mut sequences: Vec<Arc<SequenceInfo>>) -> Self {
        sequences.sort_by_key(|sequence| sequence.id);
        for sequence in &sequences {
            let names = Arc::make_mut(&mut self.names).entry(sequence.schema.clone()).or_default();
            names.insert(sequence.name.clone(), sequence.id);
        }
        self.sequences = sequences;
        self
    }

    /// The same with these views.
    #[must_use]
    pub fn with_views(mut self, mut views: Vec<Arc<ViewInfo>>) -> Self {
        views.sort_by_key(|view| view.id);
        for view in &views {
            let names = Arc::make_mut(&mut self.names).entry(view.schema.clone()).or_default();
            names.insert(view.name.clone(), view.id);
        }
        self.views = views;
        self
    }

    /// The same with these comments.
    #[must_use]
    pub fn with_comments(self, comments: Comments) -> Self {
        Self { comments: Arc::new(comments), ..self }
    }

    /// The same with what was counted in tables.
    #[must_use]
    pub fn with_counted(self, counted: Counted) -> Self {
        Self { counted: Arc::new(counted), ..self }
    }

    /// What was counted in all tables.
    #[must_use]
    pub fn counted(&self) -> &Counted {
        &self.counted
    }

    /// The same with these schemas.
    #[must_use]
    pub fn with_schemas(self, schemas: Schemas) -> Self {
        Self { schemas: Arc::new(schemas), ..self }
    }

    /// The schemas that relations are created in.
    #[must_use]
    pub fn schemas(&self) -> &Schemas {
        self.record([Lookup::Everything]);
        &self.schemas
    }

    /// The id of the schema of that name, if relations are created there.
    #[must_use]
    pub fn schema(&self, name: &str) -> Option<u64> {
        self.record(Lookup::schema(name));
        self.schemas.get(name).copied()
    }

    /// The same with these procedures.
    #[must_use]
    pub fn with_procedures(self, procedures: Procedures) -> Self {
        Self { procedures: Arc::new(procedures), ..self }
    }

    /// The same with these properties. They give columns their enum types, so they come last.
    #[must_use]
    pub fn with_properties(mut self, properties: Properties) -> Self {
        self.properties = Arc::new(properties);
        let typed = self.properties.iter().filter_map(|(key, property)| match property {
            Property::ColumnType(column, id) => {
                Some((key.on.relation, *column, self.type_by_id(*id)?.pg_type()))
            }
            _ => None,
        });
        for (relation, id, pg_type) in typed.collect::<Vec<_>>() {
            let retype = |columns: &mut Vec<ColumnInfo>| {
                columns.iter_mut().filter(|own| own.id == id).for_each(|own| own.pg_type = pg_type);
            };
            for table in self.tables.iter_mut().chain(&mut self.indexes) {
                if table.id == relation || table.index.is_some_and(|index| index.table == relation)
                {
                    retype(&mut Arc::make_mut(table).columns);
                }
            }
            for view in self.views.iter_mut().filter(|view| view.id == relation) {
                retype(&mut Arc::make_mut(view).columns);
            }
        }
        self
    }

    /// All properties.
    #[must_use]
    pub fn properties(&self) -> &Properties {
        self.record([Lookup::Everything]);
        &self.properties
    }

    /// All procedures.
    #[must_use]
    pub fn procedures(&self) -> &Procedures {
        self.record([Lookup::Everything]);
        &self.procedures
    }

    /// The procedure of that name.
    #[must_use]
    pub fn procedure(&self, name: &str) -> Option<&Arc<ProcedureInfo>> {
        self.record([Lookup::Procedure(hash(name))]);
        self.procedures.get(name)
    }

    /// The comments on everything.
    #[must_use]
    pub fn comments(&self) -> &Comments {
        self.record([Lookup::Everything]);
        &self.comments
    }

    /// What was said of something.
    #[must_use]
    pub fn comment(&self, on: &Subject) -> Option<&str> {
        self.record([Lookup::Comments(on.relation)]);
        self.comments.get(on).map(AsRef::as_ref)
    }

    /// The comments on a relation and its parts.
    pub fn comments_on(&self, relation: u64) -> impl Iterator<Item = (&Subject, &str)> {
        self.record([Lookup::Comments(relation)]);
        let all = self.comments.range(Subject::relation(relation)..);
        let own = all.take_while(move |(on, _)| on.relation == relation);
        own.map(|(on, comment)| (on, comment.as_ref()))
    }

    /// Whether a relation has that name.
    #[must_use]
    pub fn is_taken(&self, schema: &str, name: &str) -> bool {
        self.id_named(schema, name).is_some()
    }

    fn id_named(&self, schema: &str, name: &str) -> Option<u64> {
        self.record(Lookup::name(schema, name));
        self.names.get(schema)?.get(name).copied()
    }

    /// The sequence of that schema and name.
    #[must_use]
    pub fn sequence(&self, schema: &str, name: &str) -> Option<&Arc<SequenceInfo>> {
        self.sequence_by_id(self.id_named(schema, name)?)
    }

    /// The sequence with that id.
    #[must_use]
    pub fn sequence_by_id(&self, id: u64) -> Option<&Arc<SequenceInfo>> {
        self.sequence_by_oid(relation_oid(id))
    }

    /// The sequence with that object id.
    #[must_use]
    pub fn sequence_by_oid(&self, oid: u32) -> Option<&Arc<SequenceInfo>> {
        self.record(Lookup::oid(oid));
        let position = self.sequences.binary_search_by_key(&oid, |own| own.oid()).ok()?;
        Some(&self.sequences[position])
    }

    /// The view of that schema and name.
    #[must_use]
    pub fn view(&self, schema: &str, name: &str) -> Option<&Arc<ViewInfo>> {
        self.view_by_id(self.id_named(schema, name)?)
    }

    /// The view with that id.
    #[must_use]
    pub fn view_by_id(&self, id: u64) -> Option<&Arc<ViewInfo>> {
        self.view_by_oid(relation_oid(id))
    }

    /// The view with that object id.
    #[must_use]
    pub fn view_by_oid(&self, oid: u32) -> Option<&Arc<ViewInfo>> {
        self.record(Lookup::oid(oid));
        let position = self.views.binary_search_by_key(&oid, |view| view.oid()).ok()?;
        Some(&self.views[position])
    }

    /// The tables and views that a view reads, also through other views.
    #[must_use]
    pub fn read_by(&self, view: &ViewInfo) -> BTreeSet<u64> {
        let mut read = BTreeSet::new();
        let mut waiting: Vec<&ViewInfo> = vec![view];
        while let Some(view) = waiting.pop() {
            for source in &view.sources {
                if read.insert(source.relation) {
                    waiting.extend(self.view_by_id(source.relation).map(AsRef::as_ref));
                }
            }
        }
        read
    }

    /// The sequences that belong to columns of a table.
    pub fn owned_sequences(&self, table: u64) -> impl Iterator<Item = &Arc<SequenceInfo>> {
        self.record(Lookup::object(table));
        self.sequences
            .iter()
            .filter(move |sequence| sequence.owner.is_some_and(|(owner, ..)| owner == table))
    }

    /// How a column of a table came to have a sequence, if it has one.
    #[must_use]
    pub fn sequence_of(&self, table: u64, column: u32) -> Option<(&Arc<SequenceInfo>, OwnedBy)> {
        self.owned_sequences(table).find_map(|sequence| {
            let (_, owner, kind) = sequence.owner?;
            (owner == column).then_some((sequence, kind))
        })
    }

    /// All tables and indexes.
    pub fn relations(&self) -> impl Iterator<Item = &Arc<TableInfo>> {
        self.tables().iter().chain(&self.indexes)
    }

    /// All tables, in order of their ids.
    #[must_use]
    pub fn tables(&self) -> &[Arc<TableInfo>] {
        self.record([Lookup::Everything]);
        &self.tables
    }

    /// All indexes, in order of their ids.
    #[must_use]
    pub fn indexes(&self) -> &[Arc<TableInfo>] {
        self.record([Lookup::Everything]);
        &self.indexes
    }

    /// All sequences, in order of their ids.
    #[must_use]
    pub fn sequences(&self) -> &[Arc<SequenceInfo>] {
        self.record([Lookup::Everything]);
        &self.sequences
    }

    /// All views, in order of their ids.
    #[must_use]
    pub fn views(&self) -> &[Arc<ViewInfo>] {
        self.record([Lookup::Everything]);
        &self.views
    }

    /// The same catalog without hidden key columns.
    #[must_use]
    pub fn as_shown(self: Arc<Self>) -> Arc<Self> {
        let hides = |table: &Arc<TableInfo>| table.shown() < table.columns.len();
        if !self.tables.iter().any(hides) {
            return self;
        }
        let mut shown = Arc::unwrap_or_clone(self);
        for table in shown.tables.iter_mut().filter(|table| hides(table)) {
            *table = Arc::new(table.as_shown());
        }
        Arc::new(shown)
    }

    /// The table whose primary key has that schema and name.
    #[must_use]
    pub fn table_with_key(&self, schema: &str, name: &str) -> Option<&Arc<TableInfo>> {
        self.record(Lookup::name(schema, name));
        let mut keyed =
            self.tables.iter().filter(|it| it.schema == schema && it.has_declared_key());
        self.table_by_id(keyed.find(|table| self.key_name(table) == name)?.id)
    }

    /// The tables, sequences and views of a schema.
    #[must_use]
    pub fn relations_in(
        &self,
        schema: &str,
    ) -> (Vec<Arc<TableInfo>>, Vec<Arc<SequenceInfo>>, Vec<Arc<ViewInfo>>) {
        let schema = schema.to_owned();
        self.search(move |all| {
            (
                all.tables.iter().filter(|it| it.schema == schema).cloned().collect(),
                all.sequences.iter().filter(|it| it.schema == schema).cloned().collect(),
                all.views.iter().filter(|it| it.schema == schema).cloned().collect(),
            )
        })
    }

    /// The views that name a relation, or use one of its columns.
    #[must_use]
    pub fn views_using(&self, relation: u64, column: Option<u32>) -> Vec<Arc<ViewInfo>> {
        self.search(move |all| {
            all.views.iter().filter(|view| view.uses(relation, column)).cloned().collect()
        })
    }

    /// The table or index of that schema and name.
    #[must_use]
    pub fn relation(&self, schema: &str, name: &str) -> Option<&Arc<TableInfo>> {
        self.relation_by_id(self.id_named(schema, name)?)
    }

    /// The table of that schema and name.
    #[must_use]
    pub fn table(&self, schema: &str, name: &str) -> Option<&Arc<TableInfo>> {
        self.relation(schema, name).filter(|relation| relation.index.is_none())
    }

    /// The table or index with that id.
    #[must_use]
    pub fn relation_by_id(&self, id: u64) -> Option<&Arc<TableInfo>> {
        self.relation_by_oid(relation_oid(id))
    }

    /// The table or index with that object id.
    #[must_use]
    pub fn relation_by_oid(&self, oid: u32) -> Option<&Arc<TableInfo>> {
        self.record(Lookup::oid(oid));
        let found = |relations: &[Arc<TableInfo>]| {
            relations.binary_search_by_key(&oid, |relation| relation.oid()).ok()
        };
        match found(&self.tables) {
            Some(position) => Some(&self.tables[position]),
            None => found(&self.indexes).map(|position| &self.indexes[position]),
        }
    }

    /// The table with that id.
    #[must_use]
    pub fn table_by_id(&self, id: u64) -> Option<&Arc<TableInfo>> {
        self.relation_by_id(id).filter(|relation| relation.index.is_none())
    }

    /// The indexes of a table, in order of their ids. Every change of its rows changes them too.
    pub fn indexes_of(&self, table: u64) -> impl Iterator<Item = &Arc<TableInfo>> {
        self.record(Lookup::object(table));
        self.links
            .indexes_of
            .get(&table)
            .into_iter()
            .flatten()
            .map(|&position| &self.indexes[position])
    }

    /// The foreign keys that refer to a table, each with its own table.
    pub fn references_to(
        &self,
        table: u64,
    ) -> impl Iterator<Item = (&Arc<TableInfo>, &ForeignKey)> {
        self.record(Lookup::object(table));
        self.links.referring.get(&table).into_iter().flatten().map(|&(position, place)| {
            let table = self.table_at(position);
            (table, &table.foreign_keys[place])
        })
    }

    /// The same foreign keys with the ids of their tables, on whose definitions this does not depend.
    pub fn keys_to(&self, table: u64) -> impl Iterator<Item = (u64, &ForeignKey)> {
        self.record(Lookup::object(table));
        self.links.referring.get(&table).into_iter().flatten().map(|&(position, place)| {
            let table = &self.tables[position];
            (table.id, &table.foreign_keys[place])
        })
    }

    fn table_at(&self, position: usize) -> &Arc<TableInfo> {
        self.record(Lookup::object(self.tables[position].id));
        &self.tables[position]
    }

    /// The table that another is interleaved in.
    #[must_use]
    pub fn parent(&self, table: &TableInfo) -> Option<&Arc<TableInfo>> {
        self.table_by_id(table.interleaved.filter(|above| above.parent < table.id)?.parent)
    }

    /// The tables that a table is interleaved in: its parent, that one's parent, up to the root.
    pub fn ancestors(&self, table: &TableInfo) -> impl Iterator<Item = &Arc<TableInfo>> {
        std::iter::successors(self.parent(table), |above| self.parent(above))
    }

    /// The tables that are interleaved right in this one, in order of their ids.
    pub fn children(&self, table: u64) -> impl Iterator<Item = &Arc<TableInfo>> {
        self.record(Lookup::object(table));
        self.links
            .children
            .get(&table)
            .into_iter()
            .flatten()
            .map(|&position| self.table_at(position))
    }

    /// All tables below this one, each before those below it.
    #[must_use]
    pub fn descendants(&self, table: u64) -> Vec<&Arc<TableInfo>> {
        let mut found = Vec::new();
        for child in self.children(table) {
            found.push(child);
            found.extend(self.descendants(child.id));
        }
        found
    }
}
