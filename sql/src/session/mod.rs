//! A client's session: statements in, outcomes out.

mod again;
mod alone;
mod calls;
mod computing;
mod constants;
pub(crate) mod cursors;
mod forward;
mod kept;
mod locking;
mod lost_snapshot;
mod only_table;
mod outcome;
mod parameters;
mod point;
mod prepare;
mod query;
pub(crate) mod settings;
mod skip_locked;
mod staleness;
mod transaction;
mod utility;

pub(crate) use again::Again;
pub(crate) use calls::{cluster_call, table_named};
pub(crate) use forward::{FORWARD, ForwardService};
pub(crate) use locking::Locking;
pub use outcome::{ColumnDescription, Notice, Outcome, TransactionStatus};
pub(crate) use parameters::{Inference, count as parameter_count, placeholder};
pub(crate) use prepare::Parameters;
pub use prepare::Prepared;
pub(crate) use query::{QueryError, Reading, Staleness, Watch, read, start};
pub use settings::SERVER_VERSION;
pub use transaction::Series;
pub(crate) use utility::rows as result_rows;

use std::collections::BTreeMap;
use std::panic::AssertUnwindSafe;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;

use datafusion::common::ScalarValue;
use datafusion::execution::session_state::SessionState;
use datafusion::logical_expr::ScalarUDF;
use datafusion::logical_expr::planner::ExprPlanner;
use datafusion::sql::planner::object_name_to_table_reference;
use datafusion::sql::sqlparser::ast;
use futures::future::BoxFuture;
use futures::{FutureExt, TryFutureExt};
use meridian_truetime::{EnvironmentExt, Moment, Timestamp, mutants};
use meridian_txn::{Age, CommitProtocol, CommitReport};

use self::cursors::Cursors;
use self::forward::Forwarded;
use self::prepare::same_columns;
use self::settings::Settings;
use self::transaction::Block;
use crate::catalog::CatalogSnapshot;
use crate::catalog::procedure::ProcedureInfo;
use crate::copy::{Copy, CopyIn};
use crate::dml::Dml;
use crate::engine::Engine;
use crate::error::{SqlError, SqlState};
use crate::pg_catalog::{Backend, PgCatalog, SessionInfo, SessionNumbers};
use crate::plan::cache::Variant;
use crate::plan::chance;
use crate::plan::copying::{Copying, Source};
use crate::plan::definition::Definition;
use crate::plan::errors::sql_error;
use crate::plan::parse::{self, Kind, Statement};
use crate::plan::planner::{Relations, Scope, Spent, expr_planners};
use crate::plan::views;
use crate::procedures::{self, Program, Programs, undetermined};
use crate::scan::HighWater;
use crate::sequences::Numbers;
use crate::tablets::Transaction;
use crate::types::SessionFormat;
use crate::{ddl, dml, explain, meridian_schema};

/// The settings that say what a statement means.
const PLANNING: [&str; 5] =
    ["TimeZone", "DateStyle", "extra_float_digits", "search_path", "meridian.max_transaction_size"];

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

/// One client's session.
#[derive(Debug)]
pub struct Session {
    engine: Arc<Engine>,
    user: String,
    database: String,
    backend: Backend,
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
    /// A commit that is under way.
    committing: Option<Arc<dyn Transaction>>,
    /// The present statement, while another node carries it out.
    forwarded: Option<Forwarded>,
    /// It carries out one statement for another node's session.
    is_guest: bool,
    /// It runs a procedure that other nodes run, too.
    determined: bool,
    /// What the settings were before the block whose commit is under way.
    before: Option<Settings>,
    /// What planning the present statement has taken.
    planning: Arc<Spent>,
    /// Somebody wants to know how the present statement is carried out.
    pub(crate) watch: Option<Watch>,
    /// The last one, and how it was made.
    last_commit: Option<(CommitProtocol, CommitReport)>,
    /// DataFusion's state with this session's functions, for one snapshot and epoch.
    prepared_state: Mutex<Option<PreparedState>>,
    /// The rows that a client is sending.
    pub(crate) copying: Option<CopyIn>,
    pub(crate) cursors: Cursors,
    /// The index that the present statement fills.
    pub(crate) making: Option<u64>,
    /// Prepared statements by their names.
    kept: BTreeMap<String, Prepared>,
    programs: Programs,
    /// Of sequences.
    numbers: Arc<Numbers>,
}

#[derive(Clone)]
struct PreparedState {
    catalog: u64,
    epoch: u64,
    state: Arc<SessionState>,
    relations: Arc<dyn Relations>,
    database: Arc<str>,
    search_path: Arc<[String]>,
    /// The settings that planning looks at, written out.
    settings: Arc<str>,
    format: SessionFormat,
    planners: Arc<[Arc<dyn ExprPlanner>]>,
}

impl std::fmt::Debug for PreparedState {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("PreparedState").field("catalog", &self.catalog).finish_non_exhaustive()
    }
}

impl Session {
    pub(crate) fn new(
        engine: Arc<Engine>,
        parameters: SessionParameters,
    ) -> Result<Self, SqlError> {
        let mut settings = Settings::new(&parameters.user, engine.protocol);
        for (name, value) in &parameters.options {
            settings.start_with(name, value)?;
        }
        let numbers = Arc::new(Numbers::new(&engine.sequences));
        Ok(Self {
            numbers,
            engine,
            user: parameters.user,
            database: parameters.database,
            backend: parameters.backend,
            settings,
            epoch: 0,
            high_water: HighWater::default(),
            notices: Vec::new(),
            changes: Vec::new(),
            block: None,
            retries: None,
            committing: None,
            forwarded: None,
            is_guest: false,
            determined: false,
            before: None,
            last_commit: None,
            planning: Arc::default(),
            watch: None,
            copying: None,
            cursors: Cursors::default(),
            making: None,
            kept: BTreeMap::new(),
            programs: Programs::default(),
            prepared_state: Mutex::default(),
        })
    }

    /// A session that runs a procedure as all nodes do: with this transaction, this catalog, and this `now()`.
    pub(crate) fn determined(
        engine: &Arc<Engine>,
        parameters: SessionParameters,
        (txn, catalog): (Arc<dyn Transaction>, Arc<CatalogSnapshot>),
        began: Timestamp,
    ) -> Result<Self, SqlError> {
        let mut session = Self::new(Arc::clone(engine), parameters)?;
        session.determined = true;
        // No numbers, whatever the engine has of them.
        session.numbers = Arc::new(Numbers::new(&Arc::default()));
        session.block = Some(session.block_of(txn, catalog, began));
        Ok(session)
    }

    /// Splits a text into its statements and parses them.
    ///
    /// # Errors
    /// `42601` with the position, `54000` or `54001` for a text too long or too deep.
    pub fn parse(&self, sql: &str) -> Result<Vec<Statement>, SqlError> {
        parse::parse(sql)
    }

    /// Parses the one statement of the extended protocol, which may be empty.
    ///
    /// # Errors
    /// As [`Self::parse`]; `42601` if there are several.
    pub fn parse_one(&self, sql: &str) -> Result<Statement, SqlError> {
        parse::parse_one(sql)
    }

    /// Runs a statement. Whoever calls says of any error ([`Session::fail`]), and of the end of a
    /// series ([`Session::finish`]).
    ///
    /// # Errors
    /// Whatever is wrong with it. An error can also come from the stream of its rows.
    pub fn execute<'a>(
        &'a mut self,
        prepared: &'a Prepared,
        parameters: Vec<ScalarValue>,
        series: Series,
    ) -> BoxFuture<'a, Result<Outcome, SqlError>> {
        Box::pin(async move {
            let result = self.execute_statement(prepared, parameters, series).await;
            self.report_lost_snapshot(prepared, result)
        })
    }

    async fn execute_statement(
        &mut self,
        prepared: &Prepared,
        parameters: Vec<ScalarValue>,
        series: Series,
    ) -> Result<Outcome, SqlError> {
        let kind = prepared.inner.statement.kind();
        match kind {
            Kind::Empty => return Ok(Outcome::Empty),
            Kind::Control(_) => {}
            Kind::Sql(_) | Kind::Copy(_) | Kind::Cursor(_) | Kind::Definition(_) => {
                self.check_not_failed()?;
            }
        }
        self.planning.reset();
        self.watch = None;
        let types = prepared.inner.parameters.clone();
        if types.len() != parameters.len() {
            let message = format!(
                "bind message supplies {} parameters, but prepared statement requires {}",
                parameters.len(),
                types.len()
            );
            return Err(SqlError::new(SqlState::PROTOCOL_VIOLATION, message));
        }
        let constants = &prepared.inner.constants;
        let parameters = match constants.types.as_slice() {
            [] => Parameters { types, values: parameters },
            _ => constants.clone(),
        };
        let env = Arc::clone(self.engine.tablets.env());
        let timeout = self.settings.statement_timeout();
        let run = async {
            match kind {
                Kind::Sql(ast) => self.run(prepared, ast, &parameters, series).await,
                Kind::Control(control) => self.control(control, series).await,
                Kind::Copy(copying) => self.run_copy(copying, series).await,
                Kind::Cursor(cursor) => {
                    let text = prepared.inner.statement.shared_sql();
                    let outcome = self.run_cursor(text, cursor, series).await?;
                    same_columns(prepared, &outcome)?;
                    Ok(outcome)
                }
                Kind::Definition(own) => {
                    if let Definition::Tend { vacuums: true, .. } = own.as_ref() {
                        self.check_outside("VACUUM")?;
                    }
                    self.check_may_write(own.tag())?;
                    let alone = series == Series::Alone && self.block.is_none();
                    ddl::define(self, own, alone).await
                }
                Kind::Empty => Ok(Outcome::Empty),
            }
        };
        let run = AssertUnwindSafe(run).catch_unwind();
        let run = run.map(|outcome| outcome.unwrap_or_else(|panic| Err(panicked(&*panic))));
        let run = run.map_err(|error| prepared.inner.statement.locate(error));
        let Some(timeout) = timeout else {
            return run.await;
        };
        let deadline = env.moment().plus(timeout);
        match env.timeout(timeout, run).await {
            Ok(outcome) => Ok(until(outcome?, env, deadline)),
            Err(_) => Err(self.interrupted("canceling statement due to statement timeout").await),
        }
    }

    async fn run_write(
        &mut self,
        prepared: &Prepared,
        ast: &ast::Statement,
        write: &Dml<'_>,
        parameters: &Parameters,
        series: Series,
    ) -> Result<Outcome, SqlError> {
        self.check_may_write(write.verb())?;
        if series == Series::Part {
            self.open_series();
        }
        self.use_block().await?;
        if let Some(outcome) = Box::pin(self.forward(prepared, write, parameters)).await? {
            return Ok(outcome);
        }
        if self.scope().may_be_hidden(ast)
            || !self.catalog().views.is_empty() && views::names_constant(&self.scope(), ast)
        {
            self.refresh(Timestamp::MIN).await?;
        }
        dml::run(self, write, parameters).await
    }

    async fn run(
        &mut self,
        prepared: &Prepared,
        ast: &ast::Statement,
        parameters: &Parameters,
        series: Series,
    ) -> Result<Outcome, SqlError> {
        if let Some(write) = Dml::of(ast) {
            let outcome = self.run_write(prepared, ast, &write, parameters, series).await?;
            same_columns(prepared, &outcome)?;
            return Ok(outcome);
        }
        match ast {
            ast::Statement::Query(query) => {
                if let Some(alone) = alone::Alone::of(query) {
                    return alone.run(self).await;
                }
                if let Some(call) = cluster_call(query) {
                    return call.run(self, parameters).await;
                }
                let past = self.begin_in_the_past(prepared).await?;
                if !past && (series == Series::Part || !query.locks.is_empty()) {
                    self.open_series();
                }
                self.use_block().await?;
                let sql = prepared.inner.statement.shared_sql();
                let outcome = query::select(self, Some(sql), query, parameters).await;
                if past {
                    self.block = None;
                }
                let outcome = outcome?;
                same_columns(prepared, &outcome)?;
                self.keep_catalog();
                Ok(outcome)
            }
            ast::Statement::AlterTable(alter)
                if alter.operations.iter().any(|operation| {
                    matches!(operation, ast::AlterTableOperation::SetOptionsParens { .. })
                }) =>
            {
                self.check_may_write("ALTER TABLE")?;
                self.stand_alone("ALTER TABLE ... SET").await?;
                ddl::place_table(self, alter).await
            }
            ast::Statement::CreateTable(_)
            | ast::Statement::CreateView(_)
            | ast::Statement::CreateIndex(_)
            | ast::Statement::CreateSequence { .. }
            | ast::Statement::AlterTable(_)
            | ast::Statement::Drop { .. }
            | ast::Statement::Truncate(_) => {
                self.check_may_write(match ast {
                    ast::Statement::CreateTable(_) => "CREATE TABLE",
                    ast::Statement::CreateView(_) => "CREATE VIEW",
                    ast::Statement::CreateIndex(_) => "CREATE INDEX",
                    ast::Statement::CreateSequence { .. } => "CREATE SEQUENCE",
                    ast::Statement::AlterTable(_) => "ALTER TABLE",
                    ast::Statement::Truncate(_) => "TRUNCATE TABLE",
                    ast::Statement::Drop { object_type: ast::ObjectType::Index, .. } => {
                        "DROP INDEX"
                    }
                    ast::Statement::Drop { object_type: ast::ObjectType::View, .. } => "DROP VIEW",
                    ast::Statement::Drop { object_type: ast::ObjectType::Schema, .. } => {
                        "DROP SCHEMA"
                    }
                    ast::Statement::Drop { object_type: ast::ObjectType::Sequence, .. } => {
                        "DROP SEQUENCE"
                    }
                    _ => "DROP TABLE",
                })?;
                let alone = series == Series::Alone && self.block.is_none();
                ddl::run(self, ast, alone).await
            }
            ast::Statement::Explain { statement, .. } => {
                let past = self.begin_in_the_past(prepared).await?;
                let locks = matches!(
                    statement.as_ref(),
                    ast::Statement::Query(query) if !query.locks.is_empty()
                );
                if !past && (series == Series::Part || locks) {
                    self.open_series();
                }
                self.use_block().await?;
                let outcome = explain::explain(self, ast, parameters).await;
                if past {
                    self.block = None;
                }
                outcome
            }
            ast::Statement::Prepare { .. }
            | ast::Statement::Execute { .. }
            | ast::Statement::Deallocate { .. } => self.run_kept(ast, series).await,
            ast::Statement::Call(call) => {
                let alone = series == Series::Alone && self.block.is_none();
                procedures::call(self, call, parameters, alone).await
            }
            other => {
                if series == Series::Part {
                    self.open_series();
                }
                utility::run(self, other)
            }
        }
    }

    async fn run_copy(&mut self, copying: &Copying, series: Series) -> Result<Outcome, SqlError> {
        let copy = Copy::of(copying)?;
        if !copying.to {
            self.check_may_write("COPY FROM")?;
            if copy.commits() {
                self.stand_alone("COPY with batch_size").await?;
            } else {
                // All of it is one transaction, whoever commits it.
                self.open_series();
                self.use_block().await?;
            }
            return match copy.begin_in(self) {
                Err(error) if catalog_may_lag(&error) => {
                    self.refresh(Timestamp::MIN).await?;
                    Copy::of(copying)?.begin_in(self)
                }
                begun => begun,
            };
        }
        if series == Series::Part {
            self.open_series();
        }
        self.use_block().await?;
        if let Source::Table(name, _) = &copying.source {
            self.refuse_view(name)?;
        }
        let (statement, writer) = copy.out(self)?;
        let none = Parameters::default();
        let outcome = match (Dml::of(&statement), &statement) {
            (Some(write), _) => {
                self.check_may_write(write.verb())?;
                dml::run(self, &write, &none).await?
            }
            (None, ast::Statement::Query(query)) => query::select(self, None, query, &none).await?,
            _ => return Err(SqlError::syntax("COPY ... TO takes a query in parentheses")),
        };
        match outcome {
            Outcome::Rows { columns, batches, .. } => {
                Ok(Outcome::CopyOut { columns, batches, writer })
            }
            _ => Err(SqlError::unsupported("COPY query must have a RETURNING clause")),
        }
    }

    /// `42809` for a view that is to be copied by its name.
    fn refuse_view(&self, name: &ast::ObjectName) -> Result<(), SqlError> {
        let name = object_name_to_table_reference(name.clone(), true);
        let name = name.map_err(|error| sql_error(&error))?;
        if self.scope().view_named(&name).is_none() {
            return Ok(());
        }
        let message = format!("cannot copy from view \"{}\"", name.table());
        Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message)
            .hint("Try the COPY (SELECT ...) TO variant."))
    }

    /// The point in time that a statement itself names.
    fn as_of(&self, statement: &Statement) -> Result<Option<Timestamp>, SqlError> {
        let Some(time) = statement.as_of() else { return Ok(None) };
        if self.block.is_some() {
            return Err(SqlError::unsupported("AS OF SYSTEM TIME inside a transaction")
                .detail("All of a transaction reads at one time.")
                .hint("Say it once: BEGIN READ ONLY AS OF SYSTEM TIME ..."));
        }
        self.point_in_time(time).map(Some)
    }

    /// Begins a transaction for a statement that itself names a time to read as of; whether it does.
    async fn begin_in_the_past(&mut self, prepared: &Prepared) -> Result<bool, SqlError> {
        let Some(at) = self.as_of(&prepared.inner.statement)? else { return Ok(false) };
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

    fn scope_in(&self, snapshot: Arc<CatalogSnapshot>) -> Scope {
        let prepared = self.state_for(&snapshot);
        let began = self.block.as_ref().map(|block| block.began);
        Scope {
            engine: Arc::clone(&self.engine),
            snapshot,
            relations: prepared.relations,
            session: prepared.state,
            own: OnceLock::new(),
            now: began.unwrap_or_else(|| self.engine.tablets.now().middle()).to_utc(),
            database: prepared.database,
            search_path: prepared.search_path,
            settings: prepared.settings,
            format: prepared.format,
            constants: None,
            within: views::Within::default(),
            planners: prepared.planners,
            numbers: Arc::clone(&self.numbers),
            planning: Arc::clone(&self.planning),
            past: None,
            seen: Some(Variant::default()),
            determined: self.determined,
        }
    }

    fn state_for(&self, snapshot: &Arc<CatalogSnapshot>) -> PreparedState {
        let mut cached = self.prepared_state.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(cached) = cached.as_ref()
            && cached.catalog == snapshot.version
            && cached.epoch == self.epoch
        {
            return cached.clone();
        }
        let postgres =
            PgCatalog::new(Arc::clone(snapshot), meridian_schema::views(), Arc::new(self.info()));
        let mut state = self.engine.base.clone();
        for function in postgres.functions() {
            register(&mut state, function);
        }
        if self.determined && !mutants::is("chance-executed") {
            for function in chance::functions(None) {
                register(&mut state, ScalarUDF::clone(&function));
            }
        }
        let (format, search_path) = (self.format(), self.settings.search_path(&self.user));
        state.config_mut().options_mut().execution.time_zone = Some(format.to_string());
        let relations = self.engine.relations(Arc::clone(snapshot), postgres.schemas());
        // Plans have functions in them.
        let determined = if self.determined { " determined" } else { "" };
        let settings = format!("{:?} {search_path:?} {format}{determined}", self.database);
        let fresh = PreparedState {
            catalog: snapshot.version,
            epoch: self.epoch,
            state: Arc::new(state),
            relations,
            database: self.database.as_str().into(),
            search_path: search_path.into(),
            settings: settings.into(),
            planners: expr_planners(&format),
            format,
        };
        *cached = Some(fresh.clone());
        fresh
    }

    /// How values are written for the client.
    #[must_use]
    pub fn format(&self) -> SessionFormat {
        self.settings.format()
    }

    fn info(&self) -> SessionInfo {
        SessionInfo {
            user: self.user.clone(),
            database: self.database.clone(),
            backend: self.backend.clone(),
            numbers: SessionNumbers(Some(Arc::clone(&self.numbers))),
            is_determined: self.determined,
            cursors: self.cursors.clone(),
            settings: self
                .settings
                .all()
                .map(|(name, value, _)| (name.to_lowercase(), value.to_owned()))
                .collect(),
        }
    }

    /// The catalog, with what the session's transaction has changed.
    pub(crate) fn catalog(&self) -> Arc<CatalogSnapshot> {
        let catalog = &self.engine.catalog;
        if let Some(kept) = self.kept_catalog() {
            return kept;
        }
        self.catalog_changes().over(&catalog.snapshot(), || catalog.new_version())
    }

    /// Reads the catalog again, with everything that was committed at or before `min`; in a transaction
    /// that only reads, as it was then.
    pub(crate) async fn refresh(&self, min: Timestamp) -> Result<Arc<CatalogSnapshot>, SqlError> {
        if self.determined {
            return Ok(self.catalog());
        }
        match self.keeps_catalog_of() {
            Some(at) => self.correct_catalog(self.engine.catalog.as_of(at).await?),
            None => drop(self.engine.catalog.refresh(min).await?),
        }
        Ok(self.catalog())
    }

    /// Reads the catalog again; whether it is another than the one of that version.
    pub(crate) async fn refresh_if_older(&self, version: u64) -> Result<bool, SqlError> {
        Ok(self.refresh(Timestamp::MIN).await?.version != version)
    }

    /// A statement begins that may take numbers of sequences.
    pub(crate) fn begin_numbers(&self) {
        self.numbers.begin();
    }

    /// Gets the numbers of a sequence for want of which a statement has ended, if that is why it did.
    pub(crate) async fn answer_numbers(&self) -> Result<bool, SqlError> {
        if self.determined {
            return if self.numbers.are_missing() { Err(undetermined()) } else { Ok(false) };
        }
        let tablets = self.engine.tablets.as_ref();
        self.numbers.answer(tablets, (self.settings.protocol(), self.lock_wait())).await
    }

    /// The program of a procedure, as the present catalog and settings make it.
    pub(crate) fn program(&mut self, of: &Arc<ProcedureInfo>) -> Result<Arc<Program>, SqlError> {
        let scope = self.scope();
        if self.determined {
            // The session is there for this only.
            let mut programs = self.engine.programs.lock().unwrap_or_else(PoisonError::into_inner);
            return programs.get(&scope, of);
        }
        self.programs.get(&scope, of)
    }

    /// What others need to know of the session to run a procedure as it would.
    pub(crate) fn parameters(&self) -> SessionParameters {
        let settings = self.settings.all().filter(|(name, ..)| PLANNING.contains(name));
        SessionParameters {
            user: self.user.clone(),
            database: self.database.clone(),
            backend: Backend::default(),
            options: settings.map(|(name, value, _)| (name.to_owned(), value.to_owned())).collect(),
        }
    }

    pub(crate) fn user(&self) -> &str {
        &self.user
    }

    pub(crate) fn engine(&self) -> &Arc<Engine> {
        &self.engine
    }

    pub(crate) fn high_water(&self) -> &HighWater {
        &self.high_water
    }

    pub(crate) fn notice(&mut self, notice: Notice) {
        self.notices.push(notice);
    }

    /// How long the client may take between two statements of a transaction.
    #[must_use]
    pub fn idle_timeout(&self) -> Option<Duration> {
        self.block.as_ref().and(self.settings.idle_in_transaction_timeout())
    }

    /// What the client is to be told since the last call.
    pub fn take_notices(&mut self) -> Vec<Notice> {
        std::mem::take(&mut self.notices)
    }

    /// Reported settings that changed since the last call: `ParameterStatus`.
    pub fn take_parameter_changes(&mut self) -> Vec<(String, String)> {
        std::mem::take(&mut self.changes)
    }

    /// How long the last statement was planned, so far.
    #[must_use]
    pub fn planning(&self) -> Duration {
        self.planning.get()
    }

    /// How long the last commit took.
    #[must_use]
    pub fn last_commit(&self) -> Duration {
        self.last_commit.map_or(Duration::ZERO, |(_, report)| report.took())
    }

    /// The settings that a client is told when it connects.
    #[must_use]
    pub fn reported_parameters(&self) -> Vec<(String, String)> {
        self.settings.reported()
    }

    /// The present value of a setting.
    ///
    /// # Errors
    /// `42704` for an unknown name.
    pub fn setting(&self, name: &str) -> Result<&str, SqlError> {
        Ok(self.settings.get(name)?.1)
    }
}

/// Registers a function under its name and aliases, in place of any other.
fn register(state: &mut SessionState, function: ScalarUDF) {
    use datafusion::execution::FunctionRegistry;
    // The error case is a registry that doesn't take functions.
    let _ = state.register_udf(Arc::new(function));
}

/// Whether the error may be gone once the catalog is read again: it says that a statement doesn't
/// fit the tables as this gateway knows them.
pub(crate) fn catalog_may_lag(error: &SqlError) -> bool {
    let code = error.sqlstate.code();
    let of_the_schema = code.starts_with("22") || code.starts_with("42") || code == "3F000";
    of_the_schema
        || [SqlState::NOT_NULL_VIOLATION, SqlState::FOREIGN_KEY_VIOLATION].contains(&error.sqlstate)
}

/// A panic in a library, as an error of the statement that set it off.
pub(crate) fn panicked(panic: &(dyn std::any::Any + Send)) -> SqlError {
    let text = panic
        .downcast_ref::<String>()
        .map(String::as_str)
        .or_else(|| panic.downcast_ref::<&str>().copied())
        .unwrap_or("of an unknown kind");
    tracing::error!(text, "a statement ended with a panic");
    SqlError::internal("the statement met a defect of the server").detail(format!("{text}."))
}

fn timed_out() -> SqlError {
    SqlError::new(SqlState::QUERY_CANCELED, "canceling statement due to statement timeout")
}

/// Ends the stream of rows with an error at the deadline.
fn until(outcome: Outcome, env: meridian_truetime::Env, deadline: Moment) -> Outcome {
    use futures::StreamExt;
    use futures::future::{Either, select};
    let Outcome::Rows { columns, batches, tag, counted } = outcome else {
        return outcome;
    };
    let timer = env.sleep_until(deadline);
    let batches = futures::stream::unfold(Some((batches, timer)), |state| async {
        let (mut batches, timer) = state?;
        match select(batches.next(), timer).await {
            Either::Left((next, timer)) => next.map(|batch| (batch, Some((batches, timer)))),
            Either::Right(((), _)) => Some((Err(timed_out()), None)),
        }
    });
    Outcome::Rows { columns, batches: batches.boxed(), tag, counted }
}
