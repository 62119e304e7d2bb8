//! The statement context: the part of a session that queries, DML and DDL run in.

pub(crate) mod authority;
mod calls;
mod catalog;
mod catalog_proof;
mod commit;
mod conflicts;
mod database;
pub(crate) mod deferred;
mod execution;
mod isolation;
mod last_commit;
mod monitor;
mod portal_snapshot;
mod reads;
mod retries;
mod routines;
mod savepoints;
pub(crate) mod settings;
mod snapshots;
pub(crate) mod staleness;
mod table_locks;
pub(crate) mod transaction;
mod uncertainty;
mod watch;

pub(crate) use calls::{Host, Requests};
pub(crate) use execution::Execution;
pub use portal_snapshot::PortalSnapshot;
pub(crate) use reads::Survey;
pub(crate) use snapshots::TableUse;
pub(crate) use transaction::Series;
pub(crate) use watch::Watch;

use std::collections::BTreeMap;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;

use chrono::{DateTime, Utc};
use datafusion::common::ScalarValue;
use datafusion::execution::session_state::SessionState;
use datafusion::logical_expr::ScalarUDF;
use datafusion::logical_expr::planner::ExprPlanner;
use meridian_sql_catalog::{
    Authority, CatalogSnapshot, Lookups, Property, PropertyKey, RoleInfo, temporary_owner,
};
use meridian_sql_functions::random;
use meridian_sql_parser::Statement;
use meridian_sql_types::{Notice, SessionFormat, SqlError, set_session_format};
use meridian_truetime::{Moment, Timestamp, mutants};
use meridian_txn::{Age, ClientSession, TableLocks};

use self::calls::{Checkpoint, Frame};
use self::catalog::CatalogView;
use self::monitor::TransactionMonitor;
use self::routines::RoutineState;
use self::settings::Settings;
use self::transaction::Block;
use crate::activity::Observer;
use crate::exec::cursors::Cursors;
use crate::exec::scan::HighWater;
use crate::expr::Inputs;
use crate::plan::Parameters;
use crate::plan::cache::{Basis, Cached, Pinned};
use crate::plan::resources::expr_planners;
use crate::plan::scope::{LazyState, Spent};
use crate::plan::{Relations, Resources, Scope, privileges, views};
use crate::system::meridian;
use crate::system::pg_catalog::{Backend, NamedStatements, PgCatalog, SessionInfo, SessionNumbers};
use crate::tablets::advisory_locks::TransactionHolds;
use crate::tablets::catalog_cache::{CatalogCache, Loaded};
use crate::tablets::sequences::Numbers;
use crate::tablets::{Tablets, Transaction};

pub(crate) use self::last_commit::LastCommit;
pub use self::retries::RetryCounter;

/// The settings that say what a statement means.
const PLANNING: [&str; 8] = [
    "plpgsql.check_asserts",
    "IntervalStyle",
    "role",
    "TimeZone",
    "DateStyle",
    "extra_float_digits",
    "search_path",
    "meridian.max_transaction_size",
];

/// What a client says of itself when it connects.
#[derive(Clone, Debug, Default)]
pub struct SessionParameters {
    /// The user's name.
    pub user: String,
    /// The database's name.
    pub database: String,
    /// Its connection.
    pub backend: Backend,
    /// Initial values of settings, by name.
    pub options: BTreeMap<String, String>,
}

/// What a statement runs in: the settings, the open transaction and the catalog as that
/// transaction sees it.
#[derive(Debug)]
pub(crate) struct StatementContext {
    resources: Arc<Resources>,
    user: String,
    /// The id of the user's role, if its privileges are checked ([`authority`]).
    role_id: OnceLock<u64>,
    /// Whether the user and the database were looked up.
    is_connected: AtomicBool,
    /// When a superuser last failed to confirm its privileges.
    unconfirmed: Option<Moment>,
    database: String,
    backend: Backend,
    /// The session as the deadlock detector knows it.
    client: Option<Arc<ClientSession>>,
    table_locks: Option<Arc<TableLocks>>,
    pub(crate) observer: Arc<Observer>,
    settings: Settings,
    /// Counts changes of the settings.
    epoch: u64,
    high_water: HighWater,
    notices: Vec<Notice>,
    changes: Vec<(String, String)>,
    /// The transaction of several statements that is open.
    block: Option<Block>,
    /// The age of a transaction that lost a conflict, for the next one.
    retries: Option<Age>,
    /// The transaction whose commit is in progress.
    committing: Option<Arc<dyn Transaction>>,
    pub(crate) advisory_holds: TransactionHolds,
    /// Whether it re-executes a procedure, which must give the same result on every node.
    deterministic: bool,
    /// What the settings were before the block whose commit is under way.
    before: Option<Settings>,
    /// What planning the present statement has taken.
    planning: Arc<Spent>,
    /// Collects what EXPLAIN ANALYZE shows of the current write.
    pub(crate) watch: Option<Arc<Watch>>,
    /// The last commit.
    last_commit: Option<LastCommit>,
    /// How many commits the session has made.
    commits: u64,
    /// How often a statement was retried since the last of them.
    pub(crate) retried: RetryCounter,
    pub(crate) monitor: TransactionMonitor,
    /// DataFusion's state with this session's functions, for one snapshot and epoch.
    prepared_state: Mutex<Option<Arc<PreparedState>>>,
    cursors: Cursors,
    pub(crate) statements: NamedStatements,
    /// By procedure, how many more calls Calvin does not re-execute.
    pub(crate) skipped_reexecutions: BTreeMap<u64, u32>,
    /// The index that the current statement backfills.
    pub(crate) backfilling: Option<u64>,
    /// The values of sequences that the session has taken.
    numbers: Arc<Numbers>,
    /// Runs the routines that statements call. A context without a session has none.
    pub(crate) host: Option<Arc<dyn Host>>,
    frame: Frame,
    routines: RoutineState,
    /// Counts the calls whose effect a rollback does not undo, such as `pg_advisory_lock`.
    irreversible_calls: u64,
    /// Counts the calls of user functions.
    function_calls: u64,
    statement_began: Checkpoint,
    /// The catalog of the session's database, once its name is resolved.
    catalog_cache: OnceLock<Arc<CatalogCache>>,
    view: CatalogView,
    /// Whether the current statement reserves the tables that it scans, as a schema change does.
    pub(crate) reserves_tables: bool,
    /// Whether the current statement locks what it reads at any isolation level, as a schema change does.
    pub(crate) reads_under_locks: bool,
    /// The session's schema for temporary tables, which need not exist yet.
    temporary_schema: Option<String>,
}

struct PreparedState {
    catalog: u64,
    /// The version of the catalog that `authority` is from.
    privileges: Option<u64>,
    authority: Option<Arc<Authority>>,
    /// Whether that is limited to the privileges in `catalog`.
    is_limited: bool,
    /// What the role and the search path were derived from.
    lookups: Lookups,
    epoch: u64,
    isolation: isolation::Level,
    state: Arc<LazyState>,
    relations: Arc<dyn Relations>,
    database: Arc<str>,
    search_path: Arc<[String]>,
    /// The settings that planning looks at, written out.
    settings: Arc<str>,
    format: SessionFormat,
    planners: Arc<[Arc<dyn ExprPlanner>]>,
    fast_path: bool,
}

impl std::fmt::Debug for PreparedState {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("PreparedState").field("catalog", &self.catalog).finish_non_exhaustive()
    }
}

/// Registers a function under its name and aliases, in place of any other.
fn register(state: &mut SessionState, function: ScalarUDF) {
    use datafusion::execution::FunctionRegistry;
    // The error case is a registry that doesn't take functions.
    let _ = state.register_udf(Arc::new(function));
}

/// DataFusion's state with a session's functions and format.
fn session_state(
    resources: &Resources,
    postgres: &PgCatalog,
    is_deterministic: bool,
    format: SessionFormat,
) -> SessionState {
    resources.counts().session_states += 1;
    let mut state = resources.base.clone();
    for function in postgres.functions() {
        register(&mut state, function);
    }
    if is_deterministic && !mutants::is("chance-executed") {
        for function in random::functions(None) {
            register(&mut state, ScalarUDF::clone(&function));
        }
        for function in meridian_sql_functions::extensions::volatile_functions(None, || 0) {
            register(&mut state, function);
        }
    }
    set_session_format(state.config_mut().options_mut(), format);
    state
}

impl StatementContext {
    pub(crate) fn new(
        resources: Arc<Resources>,
        parameters: SessionParameters,
    ) -> Result<Self, SqlError> {
        let (user, role_id) = authority::split(&parameters.user);
        let node = resources.tablets.node();
        let preset = node.and_then(|node| node.concurrency().protocol);
        let mut settings = Settings::new(user, preset.unwrap_or(resources.protocol.into()));
        settings.has_weak_isolation = resources.has_weak_isolation();
        for (name, value) in &parameters.options {
            settings.start_with(name, value)?;
        }
        let numbers = Arc::new(Numbers::new(&resources.sequences));
        let (database, id) = database::split(&parameters.database);
        let catalog_cache = id.map_or_else(OnceLock::new, |id| resources.catalog.of(id).into());
        let client = node.map(|node| node.open_session(parameters.backend.pid));
        let locker = node.zip(client.as_ref()).filter(|_| settings.has_weak_isolation);
        let table_locks = locker.map(|(node, client)| Arc::new(TableLocks::new(node, client)));
        Ok(Self {
            numbers,
            host: None,
            frame: Frame::default(),
            routines: RoutineState::default(),
            irreversible_calls: 0,
            function_calls: 0,
            statement_began: Checkpoint::default(),
            catalog_cache,
            view: CatalogView::default(),
            reserves_tables: false,
            reads_under_locks: false,
            client,
            table_locks,
            observer: Arc::new(Observer::new(&resources.connections)),
            temporary_schema: None,
            monitor: TransactionMonitor::new(Arc::clone(resources.tablets.env())),
            resources,
            role_id: role_id.map_or_else(OnceLock::new, OnceLock::from),
            unconfirmed: None,
            // Another node has looked both up before it sends a database with its id.
            is_connected: AtomicBool::new(parameters.database.contains('\0')),
            user: user.to_owned(),
            database: database.to_owned(),
            backend: parameters.backend,
            settings,
            epoch: 0,
            high_water: HighWater::default(),
            notices: Vec::new(),
            changes: Vec::new(),
            block: None,
            retries: None,
            committing: None,
            advisory_holds: TransactionHolds::default(),
            deterministic: false,
            before: None,
            last_commit: None,
            commits: 0,
            retried: RetryCounter::default(),
            planning: Arc::default(),
            watch: None,
            cursors: Cursors::default(),
            statements: NamedStatements::default(),
            skipped_reexecutions: BTreeMap::new(),
            backfilling: None,
            prepared_state: Mutex::default(),
        })
    }

    /// A context for re-executing a procedure, with a given transaction, catalog and `now()`.
    pub(crate) fn deterministic(
        resources: &Arc<Resources>,
        parameters: SessionParameters,
        (txn, catalog): (Arc<dyn Transaction>, Arc<Loaded>),
        began: Timestamp,
    ) -> Result<Self, SqlError> {
        let mut context = Self::new(Arc::clone(resources), parameters)?;
        context.deterministic = true;
        context.catalog_cache.get_or_init(|| Arc::clone(&resources.catalog));
        // No numbers, whatever the engine has of them.
        context.numbers = Arc::new(Numbers::new(&Arc::default()));
        context.view.pin(catalog, began);
        context.block = Some(context.block_of(txn, began));
        Ok(context)
    }

    /// The point in time that a statement itself names.
    pub(crate) fn as_of(&self, statement: &Statement) -> Result<Option<Timestamp>, SqlError> {
        let Some(time) = statement.as_of() else { return Ok(None) };
        if self.block.is_some() {
            return Err(SqlError::unsupported("AS OF SYSTEM TIME inside a transaction")
                .detail("A transaction reads at one timestamp.")
                .hint("Say it once: BEGIN READ ONLY AS OF SYSTEM TIME ..."));
        }
        self.point_in_time(time).map(Some)
    }

    /// Begins a transaction for a statement that itself names a time to read as of; whether it does.
    pub(crate) async fn begin_in_the_past(
        &mut self,
        statement: &Statement,
    ) -> Result<bool, SqlError> {
        let Some(at) = self.as_of(statement)? else { return Ok(false) };
        self.block = Some(self.past_block(at, true).await?);
        Ok(true)
    }

    /// How many bytes a transaction may write.
    pub(crate) fn max_transaction_size(&self) -> usize {
        self.settings.max_transaction_size()
    }

    /// What the statement in hand is planned in.
    pub(crate) fn scope(&self) -> Scope {
        let scope = self.scope_in(self.catalog());
        match self.reads_as_of() {
            Some(at) => scope.reading_as_of(at),
            None => scope,
        }
    }

    /// What [`Pinned::get`] returns in [`Self::scope`], without the cost of building that.
    pub(crate) fn pinned<T: Cached>(
        &self,
        pinned: &Pinned<T>,
        text: &Arc<str>,
        parameters: &Parameters,
    ) -> Option<Arc<T>> {
        let (resources, snapshot) = (&self.resources, &self.catalog());
        let (settings, reads_past) =
            (&self.state_for(snapshot).settings, self.reads_as_of().is_some());
        let basis = Basis { resources, snapshot, settings, reads_past };
        pinned.get(basis, text, parameters.each_planned_type())
    }

    /// The inputs of an expression that calls no routine.
    pub(crate) fn inputs(&self, parameters: Vec<ScalarValue>) -> Inputs {
        let (now, format) = (self.now().timestamp_micros(), self.format());
        Inputs { parameters, now, format, routines: Arc::default() }
    }

    /// The value of `now()`.
    fn now(&self) -> DateTime<Utc> {
        let began = self.block.as_ref().map(|block| block.began);
        began.unwrap_or_else(|| self.resources.tablets.now().middle()).to_utc()
    }

    fn scope_in(&self, snapshot: Arc<CatalogSnapshot>) -> Scope {
        #[cfg(test)]
        crate::tests::SCOPES.set(crate::tests::SCOPES.get() + 1);
        let prepared = self.state_for(&snapshot);
        Scope {
            resources: Arc::clone(&self.resources),
            snapshot,
            relations: Arc::clone(&prepared.relations),
            authority: prepared.authority.clone(),
            written: None,
            used: None,
            session: Arc::clone(&prepared.state),
            own: OnceLock::new(),
            now: self.now(),
            database: Arc::clone(&prepared.database),
            search_path: Arc::clone(&prepared.search_path),
            settings: Arc::clone(&prepared.settings),
            format: prepared.format.clone(),
            constants: None,
            within: views::Within::default(),
            with_names: Vec::new(),
            planners: Arc::clone(&prepared.planners),
            numbers: Arc::clone(&self.numbers),
            catalog: Arc::clone(self.catalog_cache()),
            planning: Arc::clone(&self.planning),
            past: None,

            deterministic: self.deterministic,
            // EXPLAIN ANALYZE shows the operators of the general path.
            fast_path: prepared.fast_path && self.watch.is_none(),
        }
    }

    fn state_for(&self, snapshot: &Arc<CatalogSnapshot>) -> Arc<PreparedState> {
        let privileges = self.privileges();
        let version = privileges.as_ref().map(|own| own.version);
        let is_limited =
            self.reads_strong_snapshot() && version.is_some_and(|it| it != snapshot.version);
        let mut cached = self.prepared_state.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(cached) = cached.as_ref()
            && cached.catalog == snapshot.version
            && cached.epoch == self.epoch
            && cached.isolation == self.isolation()
            && cached.privileges == version
            && cached.is_limited == is_limited
        {
            snapshot.repeat(&cached.lookups);
            return Arc::clone(cached);
        }
        let (format, mut search_path) = (self.format(), self.settings.search_path(self.user()));
        let (authority, lookups) = snapshot.capture(|| {
            let authority = self
                .authority_in(privileges?)?
                .limited_by(is_limited.then(|| Arc::clone(snapshot)));
            search_path.retain(|schema| privileges::may_use(&authority, snapshot, schema));
            Some(Arc::new(authority))
        });
        let postgres =
            PgCatalog::new(Arc::clone(snapshot), meridian::views(), Arc::new(self.info()))
                .in_cluster(self.tablets(), self.temporary_schema.clone(), authority.clone())
                .with_changes(self.catalog_changes())
                .with_observer(&self.observer)
                .with_statements(&self.statements, &self.resources.statistics);
        search_path.retain(|schema| temporary_owner(schema).is_none());
        search_path.splice(..0, self.temporary_schema.clone());
        let relations = self.resources.relations(Arc::clone(snapshot), postgres.schemas());
        let (resources, is_deterministic, own_format) =
            (Arc::clone(&self.resources), self.deterministic, format.clone());
        let state = LazyState::new(Box::new(move || {
            session_state(&resources, &postgres, is_deterministic, own_format)
        }));
        // Plans have functions in them.
        let deterministic = if self.deterministic { " determined" } else { "" };
        // A cached plan was checked for one role, under one version of its privileges.
        let checked = authority.as_ref().map(|own| (&own.role().name, version, is_limited));
        let settings =
            format!("{:?} {search_path:?} {format}{deterministic} {checked:?}", self.database);
        let fresh = PreparedState {
            catalog: snapshot.version,
            privileges: version,
            authority,
            is_limited,
            lookups,
            epoch: self.epoch,
            isolation: self.isolation(),
            state: Arc::new(state),
            relations,
            database: self.database.as_str().into(),
            search_path: search_path.into(),
            settings: settings.into(),
            planners: expr_planners(&format),
            fast_path: self.settings.is_on("meridian.fast_path"),
            format,
        };
        Arc::clone(cached.insert(Arc::new(fresh)))
    }

    /// How values are written for the client.
    pub(crate) fn format(&self) -> SessionFormat {
        self.settings.format()
    }

    fn info(&self) -> SessionInfo {
        SessionInfo {
            user: self.user().to_owned(),
            database: self.database.clone(),
            backend: self.backend.clone(),
            numbers: SessionNumbers(Some(Arc::clone(&self.numbers))),
            is_determined: self.deterministic,
            cursors: self.cursors.clone(),
            settings: self
                .settings
                .all()
                .map(|(name, value, _)| (name, value))
                .chain(self.settings.custom())
                .map(|(name, value)| (name.to_lowercase(), value.to_owned()))
                .chain([("transaction_isolation".to_owned(), self.isolation().name().to_owned())])
                .collect(),
        }
    }

    /// Whether the transaction has looked up only what every statement of the session does, such as
    /// `SELECT 1`. That was confirmed with the privileges.
    fn has_only_session_lookups(&self) -> bool {
        let prepared = self.prepared_state.lock().unwrap_or_else(PoisonError::into_inner);
        prepared
            .as_ref()
            .map_or(self.view.reads.position() == 0, |it| self.view.reads.is_within(&it.lookups))
    }

    /// What others need to know of the session to run a procedure as it would.
    pub(crate) fn parameters(&self) -> SessionParameters {
        let settings = self.settings.all().filter(|(name, ..)| PLANNING.contains(name));
        SessionParameters {
            user: self.resolved_user(),
            database: self.resolved_database(),
            backend: Backend::default(),
            options: settings.map(|(name, value, _)| (name.to_owned(), value.to_owned())).collect(),
        }
    }

    pub(crate) fn resources(&self) -> &Arc<Resources> {
        &self.resources
    }

    pub(crate) fn client(&self) -> Option<&Arc<ClientSession>> {
        self.client.as_ref()
    }

    pub(crate) fn backend(&self) -> &Backend {
        &self.backend
    }

    pub(crate) fn role_id(&self) -> Option<u64> {
        self.role_id.get().copied()
    }

    pub(crate) fn database_name(&self) -> &str {
        &self.database
    }

    /// `now()` of the open transaction block.
    pub(crate) fn block_start(&self) -> Option<Timestamp> {
        self.block.as_ref().map(|block| block.began)
    }

    pub(crate) fn high_water(&self) -> &HighWater {
        &self.high_water
    }

    pub(crate) fn notice(&mut self, notice: Notice) {
        self.notices.push(notice);
    }

    /// How long the client may take between two statements of a transaction.
    pub(crate) fn idle_timeout(&self) -> Option<Duration> {
        self.block.as_ref().and(self.settings.idle_in_transaction_timeout())
    }

    /// What the client is to be told since the last call.
    pub(crate) fn take_notices(&mut self) -> Vec<Notice> {
        std::mem::take(&mut self.notices)
    }

    /// Reported settings that changed since the last call: `ParameterStatus`.
    pub(crate) fn take_parameter_changes(&mut self) -> Vec<(String, String)> {
        std::mem::take(&mut self.changes)
    }

    /// How long the last statement was planned, so far.
    pub(crate) fn planning(&self) -> Duration {
        self.planning.get()
    }

    /// How long the last commit took.
    pub(crate) fn last_commit(&self) -> Duration {
        self.last_commit.map_or(Duration::ZERO, |commit| commit.report.took())
    }

    /// Ends the transaction that [`Self::begin_in_the_past`] began.
    pub(crate) fn end_in_the_past(&mut self) {
        self.block = None;
    }

    /// Forgets what was measured of the previous statement.
    pub(crate) fn begin_statement(&mut self) {
        self.planning.reset();
        self.observer.forget();
        self.numbers.forget_taken();
        self.monitor.forget_retry();
        self.watch = None;
        (self.reserves_tables, self.reads_under_locks) = (false, false);
        // A statement that was canceled may have left a function's frame.
        self.frame = Frame::default();
        self.forget_uncertainty();
        self.statement_began = self.checkpoint();
    }

    /// Gives the session the settings of its role and its database, as far as this gateway knows them.
    pub(crate) fn apply_stored_settings(&mut self) {
        let snapshot = self.catalog_cache().snapshot();
        for key in
            [PropertyKey::role(&self.user), PropertyKey::database_settings(self.database_id())]
        {
            if let Some(Property::Role(RoleInfo { settings, .. }) | Property::Settings(settings)) =
                snapshot.properties().get(&key)
            {
                let changes = self.settings.start_with_defaults(settings);
                self.settings_changed(changes);
            }
        }
    }

    /// Whether a transaction of several statements is open, explicit or implicit.
    pub(crate) fn in_block(&self) -> bool {
        self.block.is_some()
    }

    pub(crate) fn is_deterministic(&self) -> bool {
        self.deterministic
    }

    pub(crate) fn temporary_schema(&self) -> Option<&str> {
        self.temporary_schema.as_deref()
    }

    pub(crate) fn set_temporary_schema(&mut self, schema: Option<String>) {
        self.temporary_schema = schema;
        self.epoch += 1;
    }

    pub(crate) fn tablets(&self) -> &Arc<dyn Tablets> {
        &self.resources.tablets
    }

    pub(crate) fn cursors(&self) -> &Cursors {
        &self.cursors
    }

    pub(crate) fn numbers(&self) -> &Numbers {
        &self.numbers
    }

    pub(crate) fn settings(&self) -> &Settings {
        &self.settings
    }

    /// The caller must call [`Self::settings_changed`] afterwards.
    pub(crate) fn settings_mut(&mut self) -> &mut Settings {
        &mut self.settings
    }

    /// Invalidates what depends on the settings, and queues `changes` for the client.
    pub(crate) fn settings_changed(&mut self, changes: impl IntoIterator<Item = (String, String)>) {
        self.changes.extend(changes);
        self.epoch += 1;
    }

    /// Records a commit of this session, which another node may have made.
    pub(crate) fn record_commit(&mut self, seen: Timestamp, commit: LastCommit) {
        self.monitor.commit(&commit);
        self.high_water.raise(seen);
        let retries = commit.retries.plus(self.retried.take());
        self.last_commit = Some(LastCommit { retries, ..commit });
        self.commits += 1;
        self.reset_catalog();
    }

    /// The server is about to retry a statement after a conflict.
    pub(crate) fn count_retry(&mut self, error: &SqlError) {
        self.monitor.retry();
        self.retried.count(self.cause_finder()(error).as_ref());
    }

    /// How many transactions the session has committed.
    pub(crate) fn commits(&self) -> u64 {
        self.commits
    }

    pub(crate) fn commit_report(&self) -> LastCommit {
        self.last_commit.unwrap_or_default()
    }
}
