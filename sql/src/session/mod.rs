//! A client's session, which dispatches each statement to the module that runs it.
//!
//! A new statement gets an arm in `Session::run_utility`. If sqlparser lacks its syntax, it becomes a
//! [`Command`] in the parser crate, with an arm in `Session::dispatch` or in `ddl`.

mod auto_parameters;
mod backends;
mod calls;
mod copy;
pub(crate) mod cursors;
mod definitions;
mod describe;
mod forward;
mod holdings;
mod lost_snapshot;
mod named_statements;
mod nested;
mod prepare;
mod replan;
mod state;
mod status;
mod timing;
mod utility;

pub(crate) use forward::{FORWARD, ForwardService};

use std::collections::BTreeMap;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use datafusion::common::ScalarValue;
use datafusion::sql::planner::object_name_to_table_reference;
use datafusion::sql::sqlparser::ast;
use futures::future::BoxFuture;
use futures::{FutureExt, TryFutureExt};
use meridian_sql_parser as parser;
use meridian_sql_parser::statement::command::Command;
use meridian_sql_parser::statement::copy::{Copying, Source};
use meridian_sql_parser::{Kind, Statement};
use meridian_sql_types::{SqlError, SqlState};
use meridian_truetime::threads::blocking;
use meridian_truetime::{EnvironmentExt, Moment, Timestamp};
use meridian_txn::{ClientSession, OwnWrites};

use self::calls::SessionHost;
use self::copy::{Copy, CopyIn};
use self::forward::Forwarded;
use self::holdings::HoldingsSlot;
use self::prepare::same_columns;
use self::timing::Timing;
use crate::activity::Registration;
use crate::admin::cluster_call;
use crate::bind::Unbound;
use crate::context::{PortalSnapshot, Series, SessionParameters, StatementContext};
use crate::error_mapping::{panicked, sql_error};
use crate::outcome::Outcome;
use crate::plan::{Parameters, Resources};
use crate::reply::Reply;

use crate::prepared::Prepared;
use crate::query::routing::Route;
use crate::{explain, plpgsql, query, write};

/// One client's session.
#[derive(Debug)]
pub struct Session {
    pub(crate) context: StatementContext,
    /// The current statement, while another node runs it.
    forwarded: Option<Forwarded>,
    /// Whether it runs one statement for a session of another node.
    is_guest: bool,
    /// The COPY FROM in progress.
    copying: Option<CopyIn>,
    /// Prepared statements by name.
    kept: BTreeMap<String, Prepared>,
    host: Arc<SessionHost>,
    /// Whether the settings of its role and database are in effect.
    has_started: bool,
    timing: Timing,
    /// Dropped last, so the session is listed until it has let go of its transaction.
    registration: Option<Registration>,
}

impl Session {
    pub(crate) fn open(
        resources: Arc<Resources>,
        parameters: SessionParameters,
    ) -> Result<Self, SqlError> {
        Ok(Self::new(StatementContext::new(resources, parameters)?))
    }

    pub(crate) fn new(mut context: StatementContext) -> Self {
        let host = Arc::new(SessionHost { holdings: HoldingsSlot::default() });
        context.host = Some(Arc::clone(&host) as _);
        Self {
            context,
            forwarded: None,
            is_guest: false,
            copying: None,
            kept: BTreeMap::new(),
            host,
            has_started: false,
            timing: Timing::default(),
            registration: None,
        }
    }

    /// Splits a text into its statements and parses them.
    ///
    /// # Errors
    /// `42601` with the position, `54000` or `54001` for a text too long or too deep.
    pub fn parse(&self, sql: &str) -> Result<Vec<Statement>, SqlError> {
        parse_with(parser::parse, sql)
    }

    /// Parses the one statement of the extended protocol, which may be empty.
    ///
    /// # Errors
    /// As [`Self::parse`]; `42601` if there are several.
    pub fn parse_one(&self, sql: &str) -> Result<Statement, SqlError> {
        parse_with(parser::parse_one, sql)
    }

    /// Runs a statement. The caller must report any error to [`Session::fail`], and the end of a
    /// series to [`Session::finish`].
    ///
    /// # Errors
    /// Whatever is wrong with it. An error can also come from the stream of its rows.
    pub fn execute<'a>(
        &'a mut self,
        prepared: &'a Prepared,
        parameters: Vec<ScalarValue>,
        series: Series,
    ) -> BoxFuture<'a, Result<Outcome, SqlError>> {
        self.execute_portal(prepared, parameters, series, None)
    }

    /// What a portal for this statement keeps from Bind until [`Self::execute_portal`]. Only a query has
    /// a snapshot before it runs.
    #[must_use]
    pub fn portal_snapshot(&self, prepared: &Prepared) -> Option<PortalSnapshot> {
        prepared.unbound()?.as_query().map(|_| self.context.portal_snapshot())
    }

    /// Like [`Self::execute`], but hides the transaction's writes since the snapshot from the query.
    ///
    /// # Errors
    /// As [`Self::execute`].
    pub fn execute_portal<'a>(
        &'a mut self,
        prepared: &'a Prepared,
        parameters: Vec<ScalarValue>,
        series: Series,
        snapshot: Option<PortalSnapshot>,
    ) -> BoxFuture<'a, Result<Outcome, SqlError>> {
        Box::pin(async move {
            if series == Series::Part {
                self.publish(|_| ());
            }
            let timer = self.start_timer(prepared);
            let seen = snapshot.and_then(|snapshot| self.context.writes_seen_by(snapshot));
            let outcome =
                timer.time(self.execute_untimed(prepared, parameters, series, seen)).await;
            let explain = self.context.conflict_explainer();
            Ok(timer.follow(
                outcome.and_then(Reply::into_outcome).map_err(&explain)?.map_errors(explain),
            ))
        })
    }

    /// Runs a statement that is part of a client's: of a CALL, of EXECUTE, or of another node's statement.
    fn execute_untimed<'a>(
        &'a mut self,
        prepared: &'a Prepared,
        parameters: Vec<ScalarValue>,
        series: Series,
        portal_writes: Option<OwnWrites>,
    ) -> BoxFuture<'a, Result<Reply, SqlError>> {
        Box::pin(async move {
            let _busy = self.context.client().map(ClientSession::busy);
            let result = self.execute_statement(prepared, parameters, series, portal_writes).await;
            self.release_transaction_locks().await;
            self.report_lost_snapshot(prepared, result)
        })
    }

    async fn execute_statement(
        &mut self,
        prepared: &Prepared,
        parameters: Vec<ScalarValue>,
        series: Series,
        portal_writes: Option<OwnWrites>,
    ) -> Result<Reply, SqlError> {
        match prepared.statement().kind() {
            Kind::Empty => return Ok(Outcome::Empty.into()),
            Kind::Control(_) => {}
            Kind::Sql(_) | Kind::Copy(_) | Kind::Cursor(_) | Kind::Definition(_) => {
                self.context.check_not_failed()?;
            }
        }

        if !self.has_started {
            Box::pin(self.start()).await?;
        }
        if self.host.holdings.get().is_some() {
            Box::pin(self.check_lease()).await?;
        }
        if !matches!(prepared.statement().kind(), Kind::Control(_)) {
            self.context.confirm_privileges().await?;
            self.context.begin_catalog().await?;
        }
        self.context.begin_statement();
        self.context.set_portal_writes(portal_writes);
        let types = prepared.parameters();
        if types.len() != parameters.len() {
            let message = format!(
                "bind message supplies {} parameters, but prepared statement requires {}",
                parameters.len(),
                types.len()
            );
            return Err(SqlError::new(SqlState::PROTOCOL_VIOLATION, message));
        }
        let env = Arc::clone(self.context.tablets().env());
        let timeout = self.context.settings().statement_timeout();
        {
            // The future is large, and each adapter would copy it.
            let run = std::pin::pin!(self.run_statement(prepared, &parameters, series));
            let run = AssertUnwindSafe(run).catch_unwind();
            let run = run.map(|outcome| outcome.unwrap_or_else(|panic| Err(panicked(&*panic))));
            let run = run.map_err(|error| prepared.inner.statement.locate(error));
            let Some(timeout) = timeout else {
                return run.await;
            };
            let deadline = env.moment().plus(timeout);
            if let Ok(reply) = env.timeout(timeout, run).await {
                return Ok(reply?.map_pending(|outcome| until(outcome, env, deadline)));
            }
        }
        Err(self.interrupted("canceling statement due to statement timeout").await)
    }

    /// Resolves the session's database, checks that its user may log in, and applies the stored settings.
    pub(crate) async fn start(&mut self) -> Result<(), SqlError> {
        self.context.connect().await?;
        if !(self.is_guest || self.context.is_deterministic()) {
            self.context.confirm_privileges().await?;
            self.context.reset_catalog();
            if self.context.check_login().is_err() {
                // Under Calvin, this node may not have executed a recent grant yet.
                self.context.reset_catalog();
                self.context.refresh(Timestamp::MIN).await?;
                self.context.check_login()?;
            }
            self.context.apply_stored_settings();
        }
        self.has_started = true;
        Ok(())
    }

    /// Each kind of statement has a box of its own, so that the futures above it stay small.
    async fn dispatch(
        &mut self,
        prepared: &Prepared,
        parameters: &Parameters,
        series: Series,
    ) -> Result<Reply, SqlError> {
        let (statement, alone) =
            (prepared.statement(), series == Series::Alone && !self.context.in_block());
        if let Some(Command::Do(body)) = statement.command() {
            return Box::pin(plpgsql::run_block(self, body, alone)).await.map(Reply::from);
        }
        let outcome = match statement.kind() {
            Kind::Sql(ast) if !definitions::is_definition(statement) => {
                return self.run(prepared, ast, parameters, series).await;
            }
            Kind::Control(control) => Box::pin(self.context.control(control, series)).await,
            Kind::Copy(copying) => Box::pin(self.run_copy(copying, series)).await,
            Kind::Cursor(cursor) => {
                let text = prepared.inner.statement.shared_sql();
                let reply =
                    Box::pin(self.run_cursor(text, cursor, parameters, series)).await?.into();
                return same_columns(prepared, &reply).map(|()| reply);
            }
            Kind::Sql(_) | Kind::Definition(_) => {
                Box::pin(definitions::run(&mut self.context, &self.host, statement, alone)).await
            }
            Kind::Empty => Ok(Outcome::Empty),
        };
        outcome.map(Reply::from)
    }

    async fn run_write(
        &mut self,
        prepared: &Prepared,
        write: &Unbound<'_>,
        parameters: &Parameters,
        series: Series,
    ) -> Result<Reply, SqlError> {
        self.context.check_may_write(write.verb())?;
        if series == Series::Part {
            self.context.open_series();
        }
        self.context.use_block().await?;
        if self.may_forward()
            && let Some(route) =
                Box::pin(Route::of_write(&self.context.scope(), write, parameters)).await
            && let Some(outcome) = Box::pin(self.forward(prepared, parameters, route)).await?
        {
            return Ok(outcome.into());
        }
        Box::pin(write::run(&mut self.context, write, parameters)).await
    }

    async fn run_query(
        &mut self,
        prepared: &Prepared,
        (statement, query): (&Unbound<'_>, &ast::Query),
        parameters: &Parameters,
        series: Series,
    ) -> Result<Outcome, SqlError> {
        if let Some(call) = cluster_call(query) {
            self.context.require_superuser("change the cluster")?;
            return Box::pin(call.run(&mut self.context, parameters)).await;
        }
        let past = self.context.begin_in_the_past(prepared.statement()).await?;
        if !past && (series == Series::Part || !query.locks.is_empty()) {
            self.context.open_series();
        }
        self.context.use_block().await?;
        let outcome = Box::pin(query::select(&mut self.context, statement, parameters)).await;
        if past {
            self.context.end_in_the_past();
        }
        outcome
    }

    async fn run_call(
        &mut self,
        prepared: &Prepared,
        call: &ast::Function,
        parameters: &Parameters,
        series: Series,
    ) -> Result<Outcome, SqlError> {
        let alone = series == Series::Alone && !self.context.in_block();
        if alone && self.may_forward() {
            let attempt = self.context.begin_attempt();
            let route = Box::pin(plpgsql::route(self, call, parameters)).await;
            // No result depends on the prediction.
            self.context.forget_lookups(attempt);
            if let Some(route) = route
                && let Some(outcome) = Box::pin(self.forward(prepared, parameters, route)).await?
            {
                return Ok(outcome);
            }
        }
        plpgsql::call(self, call, parameters, alone).await
    }

    async fn run(
        &mut self,
        prepared: &Prepared,
        ast: &ast::Statement,
        parameters: &Parameters,
        series: Series,
    ) -> Result<Reply, SqlError> {
        if let Some(statement) = prepared.unbound() {
            let reply = match statement.as_query() {
                Some(query) => {
                    self.run_query(prepared, (&statement, query), parameters, series).await?.into()
                }
                None => self.run_write(prepared, &statement, parameters, series).await?,
            };
            return same_columns(prepared, &reply).map(|()| reply);
        }
        match ast {
            ast::Statement::Call(call) => {
                Box::pin(self.run_call(prepared, call, parameters, series)).await
            }
            _ => Box::pin(self.run_utility(prepared, ast, parameters, series)).await,
        }
        .map(Reply::from)
    }

    /// Runs a statement that is neither a query, a write nor a CALL.
    async fn run_utility(
        &mut self,
        prepared: &Prepared,
        ast: &ast::Statement,
        parameters: &Parameters,
        series: Series,
    ) -> Result<Outcome, SqlError> {
        match ast {
            ast::Statement::Explain { .. } => match self.explained_execute(ast).await? {
                Some((ast, parameters)) => {
                    self.run_explain(prepared, &ast, &parameters, series).await
                }
                None => self.run_explain(prepared, ast, parameters, series).await,
            },
            ast::Statement::Prepare { .. }
            | ast::Statement::Execute { .. }
            | ast::Statement::Deallocate { .. } => {
                self.run_kept(prepared.inner.client_text.clone(), ast, series).await
            }
            other => {
                if series == Series::Part {
                    self.context.open_series();
                }
                if let Some((role, local)) = utility::role_set_by(other)? {
                    return Box::pin(utility::set_role(&mut self.context, &role, local)).await;
                }
                if let ast::Statement::Discard {
                    object_type: own @ (ast::DiscardObject::ALL | ast::DiscardObject::TEMP),
                } = other
                {
                    Box::pin(self.discard_holdings(*own == ast::DiscardObject::ALL)).await?;
                }
                utility::run(self, other)
            }
        }
    }

    async fn run_explain(
        &mut self,
        prepared: &Prepared,
        ast: &ast::Statement,
        parameters: &Parameters,
        series: Series,
    ) -> Result<Outcome, SqlError> {
        let past = self.context.begin_in_the_past(prepared.statement()).await?;
        let locks = matches!(ast, ast::Statement::Explain { statement, .. }
            if matches!(statement.as_ref(), ast::Statement::Query(query) if !query.locks.is_empty()));
        if !past && (series == Series::Part || locks) {
            self.context.open_series();
        }
        self.context.use_block().await?;
        let outcome = explain::explain(&mut self.context, ast, parameters).await;
        if past {
            self.context.end_in_the_past();
        }
        outcome
    }

    async fn run_copy(&mut self, copying: &Copying, series: Series) -> Result<Outcome, SqlError> {
        let copy = Copy::of(copying)?;
        if !copying.to {
            self.context.check_may_write("COPY FROM")?;
            if copy.commits() {
                self.context.stand_alone("COPY with batch_size").await?;
            } else {
                // The whole COPY is one transaction, explicit or implicit.
                self.context.open_series();
                self.context.use_block().await?;
            }
            return copy.begin_in(self).await;
        }
        if series == Series::Part {
            self.context.open_series();
        }
        self.context.use_block().await?;
        if let Source::Table(name, _) = &copying.source {
            self.refuse_view(name)?;
        }
        let (statement, writer) = copy.out(self)?;
        let none = Parameters::default();
        let outcome = match Unbound::of(&statement) {
            Some(write) if write.writes() => {
                self.context.check_may_write(write.verb())?;
                write::run(&mut self.context, &write, &none).await?.into_outcome()?
            }
            Some(query) => query::select(&mut self.context, &query, &none).await?,
            None => return Err(SqlError::syntax("COPY ... TO takes a query in parentheses")),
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
        if self.context.scope().view_named(&name).is_none() {
            return Ok(());
        }
        let message = format!("cannot copy from view \"{}\"", name.table());
        Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message)
            .hint("Try the COPY (SELECT ...) TO variant."))
    }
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
    Outcome::Rows { columns, batches: batches.fuse().boxed(), tag, counted }
}

/// Parses a text. A long one does not keep the sessions that share this thread waiting.
fn parse_with<T>(parse: fn(&str) -> T, sql: &str) -> T {
    const LONG: usize = 64 << 10;
    if sql.len() > LONG { blocking(|| parse(sql)) } else { parse(sql) }
}
