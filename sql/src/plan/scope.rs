//! The scope that a statement is planned in: a catalog snapshot, settings, and name resolution.

use std::borrow::Cow;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, LazyLock, OnceLock};
use std::time::Duration;

use chrono::{DateTime, Utc};
use datafusion::catalog::TableProvider;
use datafusion::common::{Result, TableReference};
use datafusion::execution::session_state::SessionState;
use datafusion::logical_expr::Volatility;
use datafusion::logical_expr::planner::{ContextProvider, ExprPlanner};
use meridian_sql_catalog as catalog;
use meridian_sql_catalog::admin_functions::check;
use meridian_sql_catalog::{
    Authority, CatalogSnapshot, SequenceInfo, TEMPORARY, TableInfo, ViewInfo, temporary_owner,
};
use meridian_sql_parser::identifier::identifiers;
use meridian_sql_parser::quote_identifier;
use meridian_sql_parser::search_path::with_system;
use meridian_sql_types::{DateOrder, SessionFormat, SqlError, SqlState};
use meridian_truetime::Timestamp;

use super::resources::{Resources, expr_planners};
use super::used_relations::UsedRelations;
use super::{computed_indexes, stored, views};
use crate::exec::scan::{ReadsAsOf, TabletTable};
use crate::rewrite::Resolver;
use crate::system::meridian;
use crate::tablets::catalog_cache::CatalogCache;
use crate::tablets::sequences::Numbers;

/// Finds tables that aren't the catalog's own rows.
pub(crate) trait Relations: Send + Sync {
    /// The table of that schema and name.
    fn table(&self, schema: &str, name: &str) -> Option<Arc<dyn TableProvider>>;

    /// The view of that schema and name that users created.
    fn view(&self, schema: &str, name: &str) -> Option<Arc<ViewInfo>>;

    /// Whether there is such a schema.
    fn has_schema(&self, schema: &str) -> bool;
}

/// Building DataFusion's state takes a millisecond, and a cached statement with a row plan never needs it.
/// Each forwarded or re-executed statement has a new session.
pub(crate) type LazyState = LazyLock<SessionState, Box<dyn FnOnce() -> SessionState + Send>>;

/// What one statement is planned in.
#[derive(Clone)]
pub(crate) struct Scope {
    pub(crate) resources: Arc<Resources>,
    pub(crate) snapshot: Arc<CatalogSnapshot>,
    pub(crate) relations: Arc<dyn Relations>,
    /// The role whose [privileges](super::privileges) are checked; `None` for a superuser.
    pub(crate) authority: Option<Arc<Authority>>,
    /// The target of a write, which the write may read without SELECT.
    pub(crate) written: Option<u64>,
    /// While a statement is bound, collects the table locks that it needs.
    pub(crate) used: Option<Arc<UsedRelations>>,
    /// DataFusion's state with the session's functions and settings.
    pub(crate) session: Arc<LazyState>,
    /// The same for this statement, made when it is asked for.
    pub(crate) own: OnceLock<Box<SessionState>>,
    /// When the statement's transaction began.
    pub(crate) now: DateTime<Utc>,
    pub(crate) database: Arc<str>,
    pub(crate) search_path: Arc<[String]>,
    /// The settings that planning looks at, written out.
    pub(crate) settings: Arc<str>,
    pub(crate) format: SessionFormat,
    /// How constants are read, if otherwise.
    pub(crate) constants: Option<SessionFormat>,
    /// The views that it is in.
    pub(crate) within: views::Within,
    /// The names of WITH queries, which the planner does not look up in the catalog.
    pub(crate) with_names: Vec<String>,
    pub(crate) planners: Arc<[Arc<dyn ExprPlanner>]>,
    /// The session's, of sequences.
    pub(crate) numbers: Arc<Numbers>,
    /// The cache of its database's catalog.
    pub(crate) catalog: Arc<CatalogCache>,
    /// Counts what planning takes.
    pub(crate) planning: Arc<Spent>,
    /// The earliest time that the statement may read as of, if that isn't now.
    pub(crate) past: Option<Timestamp>,

    /// Whatever it comes to must depend on the data alone, for other nodes do the same.
    pub(crate) deterministic: bool,
    /// Whether statements may run as [row plans](crate::row_plan).
    pub(crate) fast_path: bool,
}

/// Time that adds up.
#[derive(Debug, Default)]
pub(crate) struct Spent(AtomicU64);

impl Spent {
    pub(crate) fn get(&self) -> Duration {
        Duration::from_nanos(self.0.load(Ordering::Relaxed))
    }

    pub(crate) fn reset(&self) {
        self.0.store(0, Ordering::Relaxed);
    }

    pub(super) fn add(&self, time: Duration) {
        self.0.fetch_add(u64::try_from(time.as_nanos()).unwrap_or_default(), Ordering::Relaxed);
    }
}

/// Relations, with another in the place of one.
struct Replaced {
    others: Arc<dyn Relations>,
    schema: String,
    name: String,
    by: Arc<dyn TableProvider>,
}

/// Relations as they may have been before.
struct Then(Arc<dyn Relations>);

impl Relations for Then {
    fn table(&self, schema: &str, name: &str) -> Option<Arc<dyn TableProvider>> {
        let found = self.0.table(schema, name)?;
        Some(match found.downcast_ref::<TabletTable>() {
            Some(table) => Arc::new(table.then()),
            None => found,
        })
    }

    fn view(&self, schema: &str, name: &str) -> Option<Arc<ViewInfo>> {
        self.0.view(schema, name)
    }

    fn has_schema(&self, schema: &str) -> bool {
        self.0.has_schema(schema)
    }
}

impl Relations for Replaced {
    fn table(&self, schema: &str, name: &str) -> Option<Arc<dyn TableProvider>> {
        if schema == self.schema && name == self.name {
            return Some(Arc::clone(&self.by));
        }
        self.others.table(schema, name)
    }

    fn view(&self, schema: &str, name: &str) -> Option<Arc<ViewInfo>> {
        self.others.view(schema, name)
    }

    fn has_schema(&self, schema: &str) -> bool {
        self.others.has_schema(schema)
    }
}

impl Scope {
    /// DataFusion's state for this statement, which tells planning the time.
    pub(crate) fn state(&self) -> &SessionState {
        self.own.get_or_init(|| {
            let mut state = SessionState::clone(&self.session);
            let options = Arc::clone(state.config_options());
            let properties = state.execution_props_mut();
            properties.mark_start_execution(options);
            properties.query_execution_start_time = Some(self.now);
            if let Some(past) = self.past {
                state.config_mut().set_extension(Arc::new(ReadsAsOf(past)));
            }
            Box::new(state)
        })
    }

    /// The same scope, in which something else stands in a table's place.
    pub(crate) fn replacing(&self, table: &Arc<TableInfo>, by: Arc<dyn TableProvider>) -> Self {
        self.placing((&table.schema, &table.name), by)
    }

    /// The same scope, in which something else stands under a schema and a name.
    pub(crate) fn placing(&self, (schema, name): (&str, &str), by: Arc<dyn TableProvider>) -> Self {
        let (others, schema) = (Arc::clone(&self.relations), schema.to_owned());
        let relations = Arc::new(Replaced { others, schema, name: name.to_owned(), by });
        Self { relations, ..self.clone() }
    }

    /// The same, for a statement that needs a table's hidden key.
    pub(crate) fn with_key(&self, table: &Arc<TableInfo>) -> Cow<'_, Self> {
        let found = self.relations.table(&table.schema, &table.name);
        match found.as_deref().and_then(|found| found.downcast_ref::<TabletTable>()) {
            Some(found) if table.shown() < table.columns.len() => {
                Cow::Owned(self.replacing(table, Arc::new(found.whole())))
            }
            _ => Cow::Borrowed(self),
        }
    }

    /// The same, for defaults and CHECK constraints. They are stored as text, which must mean the
    /// same under every `DateStyle`.
    pub(crate) fn for_stored_expressions(&self) -> Cow<'_, Self> {
        if self.format.date_order() == DateOrder::Mdy {
            return Cow::Borrowed(self);
        }
        let format = self.format.clone().with_date_order(DateOrder::Mdy);
        Cow::Owned(Self { planners: expr_planners(&format), format, ..self.clone() })
    }

    /// The same, for a statement that reads as of a time, or a later one.
    pub(crate) fn reading_as_of(mut self, at: Timestamp) -> Self {
        self.relations = Arc::new(Then(self.relations));
        self.past = Some(at);

        self.own = OnceLock::new();
        self
    }

    /// The table that a name stands for.
    ///
    /// # Errors
    /// `42P01` if there is none, `42809` if it is an index, `0A000` for a sequence; what keeps a view from
    /// being planned.
    pub(crate) fn resolve(
        &self,
        name: &TableReference,
    ) -> Result<Arc<dyn TableProvider>, SqlError> {
        self.locate(name).map(|(_, provider)| provider)
    }

    /// The same, with the schema in which it was found.
    pub(crate) fn locate<'n>(
        &'n self,
        name: &'n TableReference,
    ) -> Result<(&'n str, Arc<dyn TableProvider>), SqlError> {
        let look = |schema: &'n str| {
            Some(self.relation(schema, name.table())?.map(|found| (schema, found)))
        };
        let found = match name {
            TableReference::Bare { .. } => with_system(&self.search_path).find_map(look),
            TableReference::Partial { schema, .. } => look(schema),
            TableReference::Full { catalog, schema, table } => {
                if *catalog != self.database {
                    return Err(SqlError::unsupported(format!(
                        "cross-database references are not implemented: \"{catalog}.{schema}.{table}\""
                    )));
                }
                look(schema)
            }
        };
        found.unwrap_or_else(|| {
            if let Some(index) = self.index_named(name) {
                return Err(not_opened(&index));
            }
            Err(undefined_table(name))
        })
    }

    /// The table or view of that schema and name.
    fn relation(
        &self,
        schema: &str,
        name: &str,
    ) -> Option<Result<Arc<dyn TableProvider>, SqlError>> {
        let schema = self.schema_meant(schema);
        match self.relations.table(schema, name) {
            Some(table) => {
                if let Some(stored) = table.downcast_ref::<TabletTable>() {
                    stored.bind_computed_indexes(|| computed_indexes::of(self, stored.table()));
                }
                Some(Ok(table))
            }
            None if (schema, name) == (catalog::SYSTEM_SCHEMA, check::NAME) => {
                Some(Ok(self.check_relation()))
            }
            None => self.relations.view(schema, name).map(|view| views::expand(self, &view)),
        }
    }

    /// The hidden relation behind `meridian.check`, whose argument is resolved in this scope.
    fn check_relation(&self) -> Arc<dyn TableProvider> {
        let Resources { tablets, protocol, .. } = self.resources.as_ref();
        let (tablets, catalog, scope, own) =
            (Arc::clone(tablets), Arc::clone(&self.catalog), self.clone(), self.clone());
        let entries = Arc::new(
            move |snapshot: &Arc<CatalogSnapshot>,
                  table: &Arc<TableInfo>,
                  index: &Arc<TableInfo>| {
                stored::entries(
                    &Self { snapshot: Arc::clone(snapshot), ..own.clone() },
                    table,
                    index,
                )
            },
        );
        let checker = meridian::check::Checker { tablets, catalog, protocol: *protocol, entries };
        meridian::check::relation(checker, Box::new(move |name| user_table(&scope, name)))
    }

    /// The session's schema for temporary tables, which comes first in its search path.
    pub(crate) fn temporary_schema(&self) -> Option<&str> {
        self.search_path
            .first()
            .map(String::as_str)
            .filter(|schema| temporary_owner(schema).is_some())
    }

    /// `pg_temp` stands for that schema.
    pub(crate) fn schema_meant<'n>(&'n self, schema: &'n str) -> &'n str {
        self.temporary_schema().filter(|_| schema == TEMPORARY).unwrap_or(schema)
    }

    /// The view that a name stands for.
    pub(crate) fn view_named(&self, name: &TableReference) -> Option<Arc<ViewInfo>> {
        self.snapshot.view(self.schema_with(name.schema(), name.table())?, name.table()).cloned()
    }

    /// Where users have created what a name stands for.
    pub(crate) fn schema_with<'n>(
        &'n self,
        schema: Option<&'n str>,
        name: &str,
    ) -> Option<&'n str> {
        let is_there = |schema: &&str| self.snapshot.is_taken(schema, name);
        schema
            .map(|schema| self.schema_meant(schema))
            .or_else(|| self.search_path.iter().map(String::as_str).find(is_there))
    }

    /// A relation's name as an identifier, with its schema where it isn't found without.
    pub(crate) fn shown_name(&self, schema: &str, name: &str) -> String {
        let own = quote_identifier(name);
        if self.schema_with(None, name) == Some(schema) {
            return own;
        }
        format!("{}.{own}", quote_identifier(schema))
    }

    /// The index that a name stands for.
    pub(crate) fn index_named(&self, name: &TableReference) -> Option<Arc<TableInfo>> {
        self.relation_named(name).filter(|relation| relation.index.is_some())
    }

    /// The sequence that a name stands for.
    pub(crate) fn sequence_named(
        &self,
        schema: Option<&str>,
        name: &str,
    ) -> Option<Arc<SequenceInfo>> {
        self.snapshot.sequence(self.schema_with(schema, name)?, name).cloned()
    }

    /// The sequence that the text of a `regclass` names.
    pub(crate) fn sequence_in_text(&self, text: &str) -> Option<Arc<SequenceInfo>> {
        if let Ok(oid) = text.parse() {
            return self.snapshot.sequence_by_oid(oid).cloned();
        }
        match identifiers(text).ok()?.as_slice() {
            [name] => self.sequence_named(None, name),
            [schema, name] => self.sequence_named(Some(schema), name),
            [database, schema, name] if **database == *self.database => {
                self.sequence_named(Some(schema), name)
            }
            _ => None,
        }
    }

    /// The table of the catalog that a name stands for.
    pub(crate) fn table_named(&self, name: &TableReference) -> Option<Arc<TableInfo>> {
        self.relation_named(name).filter(|relation| relation.index.is_none())
    }

    fn relation_named(&self, name: &TableReference) -> Option<Arc<TableInfo>> {
        let schema = self.schema_with(name.schema(), name.table())?;
        self.snapshot.relation(schema, name.table()).cloned()
    }
}

fn not_opened(index: &TableInfo) -> SqlError {
    SqlError::new(SqlState::WRONG_OBJECT_TYPE, format!("\"{}\" is an index", index.name))
}

pub(crate) fn undefined_table(name: &TableReference) -> SqlError {
    let parts = [name.catalog(), name.schema(), Some(name.table())];
    let parts: Vec<&str> = parts.into_iter().flatten().collect();
    let message = format!("relation \"{}\" does not exist", parts.join("."));
    SqlError::new(SqlState::UNDEFINED_TABLE, message).name(parts)
}

impl Resolver for Scope {
    fn table(&self, name: &TableReference) -> Option<Arc<dyn TableProvider>> {
        self.resolve(name).ok()
    }

    fn schema_of(&self, relation: &str) -> Option<&str> {
        self.schema_with(None, relation)
    }

    fn is_aggregate(&self, function: &str) -> bool {
        self.get_aggregate_meta(function).is_some()
    }

    fn is_volatile(&self, function: &str) -> bool {
        let function = self.get_function_meta(function);
        function.is_some_and(|function| function.signature().volatility == Volatility::Volatile)
    }
}

/// The table of that name, as `regclass` would read it, if tablets of its own hold it.
pub(crate) fn user_table(scope: &Scope, name: &str) -> Result<Arc<TableInfo>, SqlError> {
    let parts = identifiers(name)?;
    let reference = match parts.as_slice() {
        [table] => TableReference::bare(table.as_str()),
        [schema, table] => TableReference::partial(schema.as_str(), table.as_str()),
        [database, schema, table] => {
            TableReference::full(database.as_str(), schema.as_str(), table.as_str())
        }
        _ => return Err(SqlError::new(SqlState::INVALID_NAME, "invalid name syntax")),
    };
    let provider = match scope.resolve(&reference) {
        // Inside a view, only the tables in the view's FROM clauses resolve.
        Err(error) if error.sqlstate == SqlState::UNDEFINED_TABLE => {
            return scope.table_named(&reference).ok_or(error);
        }
        provider => provider?,
    };
    let Some(table) = provider.downcast_ref::<TabletTable>() else {
        let message = format!("\"{}\" is not a table", reference.table());
        return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message));
    };
    let table = table.table();
    if table.is_system() {
        let message = format!("permission denied for table {}", table.name);
        return Err(SqlError::new(SqlState::INSUFFICIENT_PRIVILEGE, message)
            .detail("The system tablet cannot be split or moved."));
    }
    Ok(Arc::clone(table))
}
