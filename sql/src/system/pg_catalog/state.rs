//! The state that the system catalogs describe: a [`CatalogSnapshot`], the system relations, and
//! the session.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, OnceLock};

use meridian_sql_catalog::updatable::Updatable;
use meridian_sql_catalog::{
    Authority, CatalogChanges, CatalogSnapshot, ForeignKey, IndexInfo, Lookups, PUBLIC_ID,
    SequenceInfo, Subject, TEMPORARY, TableInfo, ViewInfo, relation_oid,
};
use meridian_sql_parser::quote_identifier;
use meridian_sql_parser::search_path::{schemas_of, with_system};
use meridian_sql_types::PgType;

use super::definition::{self, Definition};
use super::{NamedStatements, viewdef};
use crate::activity::Observer;
use crate::exec::cursors::Cursors;
use crate::statement_statistics::StatementStatistics;
use crate::tablets::Tablets;
use crate::tablets::sequences::Numbers;

/// The role that owns the system's objects: PostgreSQL's bootstrap superuser.
pub(super) const OWNER: u32 = 10;

/// The object id of the default database.
pub(super) const DATABASE: u32 = 5;

/// The access methods of tables and of indexes.
pub(super) const HEAP: u32 = 2;
pub(super) const BTREE: u32 = 403;
/// The object id of the encoding UTF8.
pub(super) const UTF8: i32 = 6;

/// The collation of every string: by its bytes.
pub(super) const COLLATION: &str = "C.UTF-8";
pub(super) const PG_CATALOG: u32 = 11;
pub(super) const PUBLIC: u32 = 2200;

const INFORMATION_SCHEMA: u32 = 13_207;
/// Below 16384, where PostgreSQL's tools expect what users created.
pub(super) const MERIDIAN: u32 = 16_382;
const SYSTEM_SCHEMAS: [(u32, &str); 3] = [
    (PG_CATALOG, "pg_catalog"),
    (INFORMATION_SCHEMA, "information_schema"),
    (MERIDIAN, "meridian"),
];
/// The functions of the schema `meridian` follow from here.
pub(super) const FUNCTIONS: u32 = 15_500;

/// The views follow from here, as they are given.
const VIEWS: u32 = 16_000;

/// A session's connection, among those of its port.
#[derive(Clone)]
pub struct Backend {
    /// What `pg_backend_pid()` answers.
    pub pid: i32,
    /// Cancels the statement of a session that is not registered with the engine; false if there is
    /// none of that number.
    pub cancel: Arc<dyn Fn(i32) -> bool + Send + Sync>,
}

impl Default for Backend {
    fn default() -> Self {
        Self { pid: 0, cancel: Arc::new(|_| false) }
    }
}

impl fmt::Debug for Backend {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Backend").field("pid", &self.pid).finish_non_exhaustive()
    }
}

impl PartialEq for Backend {
    fn eq(&self, other: &Self) -> bool {
        self.pid == other.pid
    }
}

impl Eq for Backend {}

/// The numbers of sequences that a session takes; none in tests of the catalogs alone.
#[derive(Clone, Default)]
pub struct SessionNumbers(pub(crate) Option<Arc<Numbers>>);

impl fmt::Debug for SessionNumbers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SessionNumbers")
    }
}

impl PartialEq for SessionNumbers {
    fn eq(&self, other: &Self) -> bool {
        self.0.as_ref().map(Arc::as_ptr) == other.0.as_ref().map(Arc::as_ptr)
    }
}

impl Eq for SessionNumbers {}

/// What the catalogs say of the session that asks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SessionInfo {
    /// The role that it runs as.
    pub user: String,
    /// The database that it is connected to.
    pub database: String,
    /// Its connection.
    pub backend: Backend,
    /// What `nextval` and its like answer.
    pub numbers: SessionNumbers,
    /// Whether it has no client, and runs a procedure that other nodes run, too.
    pub is_determined: bool,
    /// Its cursors.
    pub cursors: Cursors,
    /// Every setting (`SHOW ALL`) with its present value, by its lower-case name. Those that the
    /// catalogs themselves ask for: `search_path`, `server_version`.
    pub settings: BTreeMap<String, String>,
}

/// A view that is no row of the catalog: one of those that show the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SystemView {
    /// The schema that it is in.
    pub schema: String,
    /// Its name.
    pub name: String,
    /// The names and types of its columns.
    pub columns: Vec<(String, PgType)>,
}

/// All that a row of a catalog is made from.
#[derive(Debug)]
pub(crate) struct CatalogState {
    pub(super) snapshot: Arc<CatalogSnapshot>,
    pub(super) session: Arc<SessionInfo>,
    pub(super) views: Arc<[SystemView]>,
    pub(super) tablets: Option<Arc<dyn Tablets>>,
    pub(super) temporary_schema: Option<String>,
    /// The current role, unless it is a superuser.
    pub(super) authority: Option<Arc<Authority>>,
    /// The uncommitted changes that the snapshot includes.
    pub(super) changes: Arc<CatalogChanges>,
    pub(super) statements: NamedStatements,
    pub(super) statistics: StatementStatistics,
    pub(super) observer: Option<Arc<Observer>>,
    namespaces: OnceLock<Vec<(u32, String)>>,
    search_path: OnceLock<(Vec<String>, Lookups)>,
}

/// Something with a row in `pg_class`.
#[derive(Clone, Copy, Debug)]
pub(super) enum Relation<'a> {
    Table(&'a TableInfo),
    /// The index of this table's primary key.
    PrimaryKey(&'a TableInfo),
    /// Any other index.
    Index(&'a TableInfo),
    Sequence(&'a Arc<SequenceInfo>),
    View(&'a Arc<ViewInfo>),
    /// A view that is no row of the catalog, and its position among these.
    SystemView(&'a SystemView, usize),
    System(&'static Definition),
}

impl Relation<'_> {
    pub(super) fn oid(&self) -> u32 {
        match self {
            Self::Table(relation) | Self::Index(relation) => relation.oid(),
            Self::PrimaryKey(table) => table.primary_key_oid(),
            Self::Sequence(sequence) => sequence.oid(),
            Self::View(view) => view.oid(),
            Self::SystemView(_, position) => view_oid(*position),
            Self::System(definition) => definition.oid,
        }
    }

    pub(super) fn schema(&self) -> &str {
        match self {
            Self::Table(relation) | Self::PrimaryKey(relation) | Self::Index(relation) => {
                &relation.schema
            }
            Self::Sequence(sequence) => &sequence.schema,
            Self::View(view) => &view.schema,
            Self::SystemView(view, _) => &view.schema,
            Self::System(definition) => definition.schema,
        }
    }
}

fn view_oid(position: usize) -> u32 {
    u32::try_from(position).map_or(u32::MAX, |position| VIEWS.saturating_add(position))
}

impl CatalogState {
    pub(super) fn new(
        snapshot: Arc<CatalogSnapshot>,
        session: Arc<SessionInfo>,
        views: Arc<[SystemView]>,
    ) -> Self {
        let snapshot = snapshot.as_shown();
        let (namespaces, search_path) = (OnceLock::new(), OnceLock::new());
        Self {
            snapshot,
            session,
            views,
            tablets: None,
            temporary_schema: None,
            authority: None,
            changes: Arc::default(),
            statements: NamedStatements::default(),
            statistics: StatementStatistics::default(),
            observer: None,
            namespaces,
            search_path,
        }
    }

    pub(super) fn name_of(&self, relation: Relation<'_>) -> String {
        match relation {
            Relation::Table(relation) | Relation::Index(relation) => relation.name.clone(),
            Relation::PrimaryKey(table) => self.snapshot.primary_key_name(table),
            Relation::Sequence(sequence) => sequence.name.clone(),
            Relation::View(view) => view.name.clone(),
            Relation::SystemView(view, _) => view.name.clone(),
            Relation::System(definition) => definition.name.to_owned(),
        }
    }

    /// Every relation: tables and their indexes, views, then the system's own.
    pub(super) fn relations(&self) -> impl Iterator<Item = Relation<'_>> {
        let tables = self.snapshot.tables().iter();
        let tables = tables.flat_map(|table| {
            let key = (!table.primary_key.is_empty()).then_some(Relation::PrimaryKey(table));
            std::iter::once(Relation::Table(table)).chain(key)
        });
        let system = self.views.iter().enumerate();
        let system = system.map(|(position, view)| Relation::SystemView(view, position));
        let views = self.snapshot.views().iter().map(Relation::View).chain(system);
        let indexes = self.snapshot.indexes().iter().map(|index| Relation::Index(index));
        let indexes = indexes.chain(self.snapshot.sequences().iter().map(Relation::Sequence));
        tables.chain(indexes).chain(views).chain(definition::all().map(Relation::System))
    }

    pub(super) fn relation(&self, oid: u32) -> Option<Relation<'_>> {
        // The index of a primary key has the odd number after that of its table.
        match self.snapshot.relation_by_oid(oid & !1) {
            Some(index) if index.index.is_some() => {
                return (index.oid() == oid).then_some(Relation::Index(index));
            }
            Some(table) if table.oid() == oid => return Some(Relation::Table(table)),
            Some(table) => {
                return (!table.primary_key.is_empty()).then_some(Relation::PrimaryKey(table));
            }
            None => {}
        }
        if let Some(sequence) = self.snapshot.sequence_by_oid(oid) {
            return Some(Relation::Sequence(sequence));
        }
        if let Some(view) = self.snapshot.view_by_oid(oid) {
            return Some(Relation::View(view));
        }
        let views = self.views.iter().enumerate();
        let views = views.map(|(position, view)| Relation::SystemView(view, position));
        let mut others = views.chain(definition::all().map(Relation::System));
        others.find(|relation| relation.oid() == oid)
    }

    /// The relation of that name. Without a schema, the system catalogs come first, then those of
    /// the search path.
    pub(super) fn find_relation(&self, schema: Option<&str>, name: &str) -> Option<Relation<'_>> {
        let Some(schema) = schema else {
            let mut path =
                self.temporary_schema.as_deref().into_iter().chain(with_system(self.search_path()));
            return path.find_map(|schema| self.find_relation(Some(schema), name));
        };
        let schema =
            self.temporary_schema.as_deref().filter(|_| schema == TEMPORARY).unwrap_or(schema);
        let system = definition::relations(schema).and_then(|relations| relations.get(name));
        if let Some(definition) = system {
            return Some(Relation::System(definition));
        }
        match self.snapshot.relation(schema, name) {
            Some(index) if index.index.is_some() => return Some(Relation::Index(index)),
            Some(table) => return Some(Relation::Table(table)),
            None => {}
        }
        if let Some(sequence) = self.snapshot.sequence(schema, name) {
            return Some(Relation::Sequence(sequence));
        }
        if let Some(view) = self.snapshot.view(schema, name) {
            return Some(Relation::View(view));
        }
        let mut views = self.views.iter().enumerate();
        if let Some((at, view)) = views.find(|(_, v)| v.schema == schema && v.name == name) {
            return Some(Relation::SystemView(view, at));
        }
        self.snapshot.table_with_key(schema, name).map(|table| Relation::PrimaryKey(table))
    }

    /// The indexes that aren't a primary key's, each with its table.
    pub(super) fn indexes(&self) -> impl Iterator<Item = (&TableInfo, &TableInfo, IndexInfo)> {
        self.snapshot.indexes().iter().filter_map(|index| {
            let info = index.index?;
            Some((index.as_ref(), self.snapshot.table_by_id(info.table)?.as_ref(), info))
        })
    }

    /// The table whose primary key's index (and constraint) has this object id.
    pub(super) fn primary_key(&self, oid: u32) -> Option<&TableInfo> {
        match self.relation(oid)? {
            Relation::PrimaryKey(table) => Some(table),
            _ => None,
        }
    }

    /// Every schema with its object id.
    pub(super) fn namespaces(&self) -> &[(u32, String)] {
        // Every use is a lookup, also when the list is cached.
        let schemas = self.snapshot.schemas();
        self.namespaces.get_or_init(|| {
            let system = SYSTEM_SCHEMAS.map(|(oid, name)| (oid, name.to_owned()));
            let oid = |id| if id == PUBLIC_ID { PUBLIC } else { relation_oid(id) };
            let users = schemas.iter().map(|(name, id)| (oid(*id), name.clone()));
            let mut all: Vec<_> = system.into_iter().chain(users).collect();
            all.sort_by(|(_, one), (_, other)| one.cmp(other));
            all
        })
    }

    pub(super) fn namespace_oid(&self, name: &str) -> Option<u32> {
        self.namespaces().iter().find_map(|(oid, schema)| (schema == name).then_some(*oid))
    }

    pub(super) fn namespace_name(&self, oid: u32) -> Option<&str> {
        self.namespaces().iter().find_map(|(own, schema)| (*own == oid).then_some(schema.as_str()))
    }

    /// The schemas in which unqualified names are looked for, without the system's.
    pub(super) fn search_path(&self) -> &[String] {
        let existing = || {
            let setting = self.session.settings.get("search_path");
            let path = setting.map_or("\"$user\", public", String::as_str);
            let mut schemas = schemas_of(path, &self.session.user);
            schemas.retain(|name| {
                SYSTEM_SCHEMAS.iter().any(|(_, it)| it == name)
                    || self.snapshot.schema(name).is_some()
            });
            schemas
        };
        let (schemas, lookups) = self.search_path.get_or_init(|| self.snapshot.capture(existing));
        self.snapshot.repeat(lookups);
        schemas
    }

    /// Whether a relation is found by its name alone.
    pub(super) fn is_visible(&self, relation: &Relation) -> bool {
        let found = self.find_relation(None, &self.name_of(*relation));
        found.is_some_and(|found| found.oid() == relation.oid())
    }

    /// A relation's name as an expression of SQL: with the schema where it isn't found without.
    pub(super) fn regclass_name(&self, oid: u32) -> String {
        let Some(relation) = self.relation(oid) else { return oid.to_string() };
        let name = quote_identifier(&self.name_of(relation));
        if self.is_visible(&relation) {
            return name;
        }
        format!("{}.{name}", quote_identifier(relation.schema()))
    }

    /// The tables that have a primary key.
    pub(super) fn keyed_tables(&self) -> impl Iterator<Item = &TableInfo> {
        let tables = self.snapshot.tables().iter().map(AsRef::as_ref);
        tables.filter(|table| !table.primary_key.is_empty())
    }

    /// The tables that are interleaved in another, each with that.
    pub(super) fn interleaved(&self) -> impl Iterator<Item = (&TableInfo, &TableInfo)> {
        let tables = self.snapshot.tables().iter();
        tables.filter_map(|table| Some((table.as_ref(), self.snapshot.parent(table)?.as_ref())))
    }

    /// The foreign keys, each with its table, the one that it refers to, and its object id.
    pub(super) fn foreign_keys(
        &self,
    ) -> impl Iterator<Item = (&TableInfo, &TableInfo, &ForeignKey, u32)> {
        self.snapshot.tables().iter().flat_map(|table| {
            let keys = table.foreign_keys.iter().enumerate();
            keys.filter_map(|(place, key)| {
                let parent = self.snapshot.table_by_id(key.parent)?;
                let oid = table.check_oid(table.checks.len() + place);
                Some((table.as_ref(), parent.as_ref(), key, oid))
            })
        })
    }

    /// How many rows a table had when it was last counted.
    pub(super) fn rows_of(&self, table: u64) -> Option<usize> {
        usize::try_from(self.snapshot.counted().get(&table)?.rows).ok()
    }

    /// The comments on everything: the catalog that lists it, its object id there, and the number of the column.
    pub(super) fn comments(&self) -> Vec<(&'static str, u32, usize, &str)> {
        let all = self.snapshot.comments().iter().filter(|(_, comment)| !comment.is_empty());
        let mut comments: Vec<_> = all
            .filter_map(|(on, comment)| {
                let (catalog, oid, column) = self.subject(on)?;
                Some((catalog, oid, column, comment.as_ref()))
            })
            .collect();
        if self.snapshot.comment(&Subject::schema("public")).is_none()
            && self.snapshot.schema("public") == Some(PUBLIC_ID)
        {
            comments.push(("pg_namespace", PUBLIC, 0, "standard public schema"));
        }
        comments
    }

    /// The comment on a relation that users have created, or on one of its columns.
    pub(super) fn relation_comment(&self, id: u64, column: usize) -> Option<&str> {
        let wanted = Some(("pg_class", relation_oid(id), column));
        let found = self.snapshot.comments_on(id).find(|(on, _)| self.subject(on) == wanted);
        found.map(|(_, comment)| comment).filter(|comment| !comment.is_empty())
    }

    /// The catalog that lists the object with this id.
    fn catalog_of(&self, id: u64) -> Option<&'static str> {
        let (snapshot, oid) = (&self.snapshot, relation_oid(id));
        Some(if self.relation(oid).is_some() {
            "pg_class"
        } else if self.type_name(oid).is_some() {
            "pg_type"
        } else if snapshot.function_by_id(id).is_some()
            || snapshot.procedures().values().any(|it| it.id == id)
        {
            "pg_proc"
        } else {
            snapshot.extensions().find(|it| it.id == id).map(|_| "pg_extension")?
        })
    }

    fn subject(&self, on: &Subject) -> Option<(&'static str, u32, usize)> {
        let id = on.relation;
        if id == 0 {
            return match on.part.strip_prefix("schema ") {
                Some(schema) => Some(("pg_namespace", self.namespace_oid(schema)?, 0)),
                None => Some(("pg_database", self.database_oid(), 0)),
            };
        }
        let table = self.snapshot.relation_by_id(id);
        let oid = relation_oid(id);
        let columns = match (table, self.snapshot.view_by_id(id)) {
            (Some(table), _) => table.columns.as_slice(),
            (None, Some(view)) => view.columns.as_slice(),
            (None, None) => [].as_slice(),
        };
        if let Some(place) = columns.iter().position(|own| Subject::column(id, own.id) == *on) {
            return Some(("pg_class", oid, place + 1));
        }
        Some(match table {
            _ if *on == Subject::relation(id) => (self.catalog_of(id)?, oid, 0),
            _ if on.part.starts_with("trigger ") => {
                let mut triggers = self.snapshot.triggers(id).all.into_iter();
                ("pg_trigger", triggers.find(|it| Subject::trigger(id, it.id) == *on)?.oid(), 0)
            }
            Some(table) if *on == Subject::key_index(id) => {
                ("pg_class", table.primary_key_oid(), 0)
            }
            Some(table) if *on == Subject::key(id) && table.index.is_none() => {
                ("pg_constraint", table.primary_key_oid(), 0)
            }
            Some(table) if *on == Subject::interleave(id) => {
                ("pg_constraint", table.interleave_oid(), 0)
            }
            Some(_) if *on == Subject::key(id) => ("pg_constraint", oid, 0),
            Some(table) => {
                let checks = table.checks.iter().map(|check| &check.name);
                let mut names = checks.chain(table.foreign_keys.iter().map(|key| &key.name));
                let place = names.position(|name| Subject::constraint(id, name) == *on)?;
                ("pg_constraint", table.check_oid(place), 0)
            }
            None => return None,
        })
    }

    /// How a view can be written to, if it can.
    pub(super) fn updatable(&self, view: &Arc<ViewInfo>) -> Option<Updatable> {
        Updatable::of(&self.snapshot, view).ok().filter(Updatable::has_columns)
    }

    /// The query of a view; `pretty` without parentheses that needn't be.
    pub(super) fn view_definition(&self, oid: u32, pretty: bool) -> Option<String> {
        match self.relation(oid)? {
            Relation::View(view) => Some(viewdef::definition(self, view, pretty)),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::system::pg_catalog::sample;

    #[test]
    fn object_ids_and_names_find_each_other() {
        let world = sample::world();
        for relation in world.relations() {
            let found = world.relation(relation.oid()).expect("it was listed");
            assert_eq!(
                (found.schema(), world.name_of(found)),
                (relation.schema(), world.name_of(relation))
            );
            let by_name = world.find_relation(Some(relation.schema()), &world.name_of(relation));
            assert_eq!(by_name.map(|found| found.oid()), Some(relation.oid()));
        }
        for (oid, name) in world.namespaces() {
            assert_eq!(world.namespace_oid(name), Some(*oid));
            assert_eq!(world.namespace_name(*oid), Some(name.as_str()));
        }
        assert!(world.find_relation(None, "nothing_pkey").is_none());
        assert!(world.find_relation(Some("nowhere"), "accounts").is_none());
    }

    #[test]
    fn names_are_quoted_where_sql_needs_it() {
        let world = sample::world();
        let oid = |schema, name| world.find_relation(Some(schema), name).unwrap().oid();
        assert_eq!(world.regclass_name(oid("public", "accounts")), "accounts");
        assert_eq!(world.regclass_name(oid("public", "Odd Name")), "\"Odd Name\"");
        assert_eq!(world.regclass_name(oid("pg_catalog", "pg_class")), "pg_class");
        assert_eq!(
            world.regclass_name(oid("information_schema", "tables")),
            "information_schema.tables"
        );
        assert_eq!(world.regclass_name(99), "99");
        assert_eq!(quote_identifier("user"), "\"user\"");
        assert_eq!(quote_identifier("a\"b"), "\"a\"\"b\"");
        assert_eq!(quote_identifier("_a1$"), "_a1$");
        assert_eq!(quote_identifier(""), "\"\"");
    }
}
