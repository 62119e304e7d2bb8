//! The whole catalog at one version.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::comment::{Comments, Subject};
use super::procedure::{ProcedureInfo, Procedures};
use super::property::{Properties, Property};
use super::schema::{self, Schemas};
use super::sequence::{OwnedBy, SequenceInfo};
use super::statistics::Counted;
use super::table::{ColumnInfo, ForeignKey, TableInfo};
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
    comments: Comments,
    counted: Counted,
    schemas: Schemas,
    procedures: Procedures,
    properties: Properties,
    names: BTreeMap<String, BTreeMap<String, u64>>,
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
        let schemas = schema::first();
        let mut this = Self { version, tables, indexes, schemas, ..Self::default() };
        for (position, table) in this.tables.iter().enumerate() {
            // A table's id is greater than its parent's, so that nothing lies below itself.
            if let Some(above) = table.interleaved.filter(|above| above.parent < table.id) {
                this.children.entry(above.parent).or_default().push(position);
            }
        }
        for (position, table) in this.tables.iter().enumerate() {
            for (place, key) in table.foreign_keys.iter().enumerate() {
                this.referring.entry(key.parent).or_default().push((position, place));
            }
        }
        for (position, index) in this.indexes.iter().enumerate() {
            let table = index.index.map_or(0, |index| index.table);
            this.indexes_of.entry(table).or_default().push(position);
        }
        for relation in this.tables.iter().chain(&this.indexes) {
            let names = this.names.entry(relation.schema.clone()).or_default();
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
            let names = self.names.entry(sequence.schema.clone()).or_default();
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
            let names = self.names.entry(view.schema.clone()).or_default();
            names.insert(view.name.clone(), view.id);
        }
        self.views = views;
        self
    }

    /// The same with these comments.
    #[must_use]
    pub fn with_comments(self, comments: Comments) -> Self {
        Self { comments, ..self }
    }

    /// The same with what was counted in tables.
    #[must_use]
    pub fn with_counted(self, counted: Counted) -> Self {
        Self { counted, ..self }
    }

    /// What was counted in all tables.
    #[must_use]
    pub fn counted(&self) -> &Counted {
        &self.counted
    }

    /// The same with these schemas.
    #[must_use]
    pub fn with_schemas(self, schemas: Schemas) -> Self {
        Self { schemas, ..self }
    }

    /// The schemas that relations are created in.
    #[must_use]
    pub fn schemas(&self) -> &Schemas {
        &self.schemas
    }

    /// The id of the schema of that name, if relations are created there.
    #[must_use]
    pub fn schema(&self, name: &str) -> Option<u64> {
        self.schemas.get(name).copied()
    }

    /// The same with these procedures.
    #[must_use]
    pub fn with_procedures(self, procedures: Procedures) -> Self {
        Self { procedures, ..self }
    }

    /// The same with these properties. They give columns their enum types, so they come last.
    #[must_use]
    pub fn with_properties(mut self, properties: Properties) -> Self {
        self.properties = properties;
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
        &self.properties
    }

    /// All procedures.
    #[must_use]
    pub fn procedures(&self) -> &Procedures {
        &self.procedures
    }

    /// The procedure of that name.
    #[must_use]
    pub fn procedure(&self, name: &str) -> Option<&Arc<ProcedureInfo>> {
        self.procedures.get(name)
    }

    /// The comments on everything.
    #[must_use]
    pub fn comments(&self) -> &Comments {
        &self.comments
    }

    /// What was said of something.
    #[must_use]
    pub fn comment(&self, on: &Subject) -> Option<&str> {
        self.comments.get(on).map(AsRef::as_ref)
    }

    /// The comments on a relation and its parts.
    pub fn comments_on(&self, relation: u64) -> impl Iterator<Item = (&Subject, &str)> {
        let all = self.comments.range(Subject::relation(relation)..);
        let own = all.take_while(move |(on, _)| on.relation == relation);
        own.map(|(on, comment)| (on, comment.as_ref()))
    }

    /// Whether a relation has that name.
    #[must_use]
    pub fn is_taken(&self, schema: &str, name: &str) -> bool {
        self.names.get(schema).is_some_and(|names| names.contains_key(name))
    }

    /// The sequence of that schema and name.
    #[must_use]
    pub fn sequence(&self, schema: &str, name: &str) -> Option<&Arc<SequenceInfo>> {
        let id = self.names.get(schema)?.get(name)?;
        let position = self.sequences.binary_search_by_key(id, |sequence| sequence.id).ok()?;
        Some(&self.sequences[position])
    }

    /// The sequence with that object id.
    #[must_use]
    pub fn sequence_by_oid(&self, oid: u32) -> Option<&Arc<SequenceInfo>> {
        let position = self.sequences.binary_search_by_key(&oid, |own| own.oid()).ok()?;
        Some(&self.sequences[position])
    }

    /// The view of that schema and name.
    #[must_use]
    pub fn view(&self, schema: &str, name: &str) -> Option<&Arc<ViewInfo>> {
        self.view_by_id(*self.names.get(schema)?.get(name)?)
    }

    /// The view with that id.
    #[must_use]
    pub fn view_by_id(&self, id: u64) -> Option<&Arc<ViewInfo>> {
        let position = self.views.binary_search_by_key(&id, |view| view.id).ok()?;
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
        self.tables.iter().chain(&self.indexes)
    }

    /// The table or index of that schema and name.
    #[must_use]
    pub fn relation(&self, schema: &str, name: &str) -> Option<&Arc<TableInfo>> {
        self.relation_by_id(*self.names.get(schema)?.get(name)?)
    }

    /// The table of that schema and name.
    #[must_use]
    pub fn table(&self, schema: &str, name: &str) -> Option<&Arc<TableInfo>> {
        self.relation(schema, name).filter(|relation| relation.index.is_none())
    }

    /// The table or index with that id.
    #[must_use]
    pub fn relation_by_id(&self, id: u64) -> Option<&Arc<TableInfo>> {
        let found = |relations: &[Arc<TableInfo>]| {
            relations.binary_search_by_key(&id, |relation| relation.id).ok()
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
        self.indexes_of.get(&table).into_iter().flatten().map(|&position| &self.indexes[position])
    }

    /// The foreign keys that refer to a table, each with its own table.
    pub fn references_to(
        &self,
        table: u64,
    ) -> impl Iterator<Item = (&Arc<TableInfo>, &ForeignKey)> {
        self.referring.get(&table).into_iter().flatten().map(|&(position, place)| {
            let table = &self.tables[position];
            (table, &table.foreign_keys[place])
        })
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
        self.children.get(&table).into_iter().flatten().map(|&position| &self.tables[position])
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
