//! The extended protocol: prepared statements and portals.
//!
//! A portal runs when it is first executed, and keeps its rows until they are fetched, it is
//! closed, or the transaction that it belongs to ends; outside of a transaction block that is at
//! the next Sync. A statement whose Sync has come already is a transaction of its own; else those up
//! to the Sync are one.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use meridian_sql::types::{SessionFormat, binary, text};
use meridian_sql::{
    Outcome, PgType, PortalSnapshot, Prepared, ScalarValue, Series, SqlError, SqlState,
    TransactionStatus,
};
use pgwire::messages::PgWireBackendMessage as Backend;
use pgwire::messages::data::{NoData, ParameterDescription};
use pgwire::messages::extendedquery::{
    BindComplete, CloseComplete, ParseComplete, PortalSuspended,
};
use pgwire::messages::response::EmptyQueryResponse;
use tokio::io::{AsyncRead, AsyncWrite};

use super::connection::{Connection, Failure, RowSource};
use super::error::bad_text;
use super::frontend::{Bind, Message, Target, sync_follows};
use super::rows::{self, Format};

/// How many portals a session may keep.
const MAX_KEPT: usize = 10_000;

/// A session's portals by name.
#[derive(Default)]
pub struct Portals(BTreeMap<String, Portal>);

struct Portal {
    statement: Prepared,
    formats: Vec<Format>,
    /// How many savepoints the transaction had when the portal was made.
    savepoints: usize,
    state: State,
}

enum State {
    /// Not yet executed.
    Bound(Vec<ScalarValue>, Option<PortalSnapshot>),
    /// Executed, with rows that may not all be sent.
    Rows(Box<RowSource>),
    /// Executed; there is nothing more.
    Done,
    /// Its Bind failed. As in PostgreSQL, it has no statement, and executes as an empty query.
    Undefined,
}

impl<R, W> Connection<R, W>
where
    R: AsyncRead + Unpin + Send,
    W: AsyncWrite + Unpin + Send,
{
    /// Carries out a message of the extended protocol.
    pub(super) async fn extended(&mut self, message: Message) -> Result<(), Failure> {
        match message {
            Message::Parse { name, sql, types } => self.parse(name, &Arc::new(sql), &types).await,
            Message::Bind(bind) => self.bind(bind),
            Message::Describe(Target::Statement(name)) => self.describe_statement(&name),
            Message::Describe(Target::Portal(name)) => self.describe_portal(&name),
            Message::Execute { portal, limit } => self.execute_portal(&portal, limit).await,
            Message::Close(target) => {
                match target {
                    Target::Statement(name) => self.session.forget(&name),
                    Target::Portal(name) => {
                        if self.portals.0.remove(&name).is_none() {
                            self.session.close_cursor(&name);
                        }
                    }
                }
                self.put(Backend::CloseComplete(CloseComplete::new()))
            }
            Message::Flush => Ok(self.wire.flush().await?),
            // COPY's messages outside of a COPY are ignored, as the protocol says.
            _ => Ok(()),
        }
    }

    /// At Sync: outside of a transaction block every portal ends.
    pub(super) fn end_of_series(&mut self) {
        if self.session.transaction_status() == TransactionStatus::Idle {
            self.portals.0.clear();
        }
    }

    /// After an error, the portals made since the last savepoint can never run again. They give up
    /// their rows, but keep their names until the transaction is rolled back. `had_failed` says that
    /// the transaction had failed before this error.
    pub(super) fn fail_portals(&mut self, had_failed: bool) {
        let savepoints = self.session.savepoint_count();
        for portal in self.portals.0.values_mut().filter(|it| it.savepoints >= savepoints) {
            // One that was bound in a failed transaction ends it, and can still do so.
            let is_spared = match portal.state {
                State::Undefined => true,
                State::Bound(..) => had_failed,
                State::Rows(_) | State::Done => false,
            };
            if !is_spared {
                portal.state = State::Done;
            }
        }
        self.end_of_series();
    }

    /// Drops the portals that a statement with this command tag has ended.
    pub(super) fn end_portals_after(&mut self, tag: &str) {
        let savepoints = self.session.savepoint_count();
        match tag {
            "COMMIT" | "ROLLBACK" => self.portals.0.retain(|_, it| it.savepoints < savepoints),
            "RELEASE" => {
                for portal in self.portals.0.values_mut() {
                    portal.savepoints = portal.savepoints.min(savepoints);
                }
            }
            _ => {}
        }
    }

    /// Each statement of a simple query runs in the unnamed portal.
    pub(super) fn drop_unnamed_portal(&mut self) {
        self.portals.0.remove("");
    }

    /// A portal that has failed keeps its name until the transaction is rolled back.
    pub(super) fn keep_failed(&mut self, name: &str, statement: &Prepared) {
        self.keep_without_rows(name, statement, State::Done);
    }

    fn keep_undefined(&mut self, name: &str, statement: &Prepared) {
        self.keep_without_rows(name, statement, State::Undefined);
    }

    fn keep_without_rows(&mut self, name: &str, statement: &Prepared, state: State) {
        let (statement, savepoints) = (statement.clone(), self.session.savepoint_count());
        let portal = Portal { statement, formats: Vec::new(), savepoints, state };
        self.portals.0.insert(name.to_owned(), portal);
    }

    async fn parse(
        &mut self,
        name: String,
        sql: &Arc<String>,
        types: &[u32],
    ) -> Result<(), Failure> {
        self.session.report_query(sql);
        if name.is_empty() {
            self.session.forget("");
        }
        let own = |oid: &u32| {
            self.session.user_type(*oid).map_or_else(|| type_of(*oid), |own| Ok(Some(own)))
        };
        let types: Vec<_> = types.iter().map(own).collect::<Result<_, _>>()?;
        let statement = self.session.parse_one(sql)?;
        let prepared = self.session.prepare(&statement, &types);
        let prepared = {
            let prepared = self.wire.run(&self.cancel, prepared).await;
            self.uninterrupted(prepared).await??
        };
        self.session.keep(name, prepared)?;
        self.put(Backend::ParseComplete(ParseComplete::new()))
    }

    fn bind(&mut self, bind: Bind) -> Result<(), Failure> {
        let statement = self.session.kept(&bind.statement)?.clone();
        check_count(&bind, statement.parameters())?;
        self.session.check_may_run(statement.statement())?;
        if !bind.portal.is_empty() && self.portals.0.contains_key(&bind.portal) {
            return Err(SqlError::new(
                SqlState::DUPLICATE_CURSOR,
                format!("cursor \"{}\" already exists", bind.portal),
            )
            .into());
        }
        full(self.portals.0.len())?;
        let parameters = self.decode_parameters(&bind, statement.parameters());
        let parameters =
            parameters.inspect_err(|_| self.keep_undefined(&bind.portal, &statement))?;
        let columns = statement.columns().map_or(0, |columns| columns.len());
        let formats = Format::spread(&bind.result_formats, columns, "result")?;
        let state = State::Bound(parameters, self.session.portal_snapshot(&statement));
        let savepoints = self.session.savepoint_count();
        self.portals.0.insert(bind.portal, Portal { statement, formats, savepoints, state });
        self.put(Backend::BindComplete(BindComplete::new()))
    }

    fn decode_parameters(
        &self,
        bind: &Bind,
        types: &[PgType],
    ) -> Result<Vec<ScalarValue>, SqlError> {
        let formats = Format::spread(&bind.parameter_formats, types.len(), "parameter")?;
        let values = bind.parameters.iter().zip(types).zip(formats).enumerate();
        let session = self.session.format();
        let decode =
            |(i, ((value, pg_type), format)): (usize, ((&Option<Bytes>, &PgType), Format))| {
                decode_value(value.as_deref(), *pg_type, format, &session).map_err(
                    |error: SqlError| error.context(format!("portal parameter ${}", i + 1)),
                )
            };
        values.map(decode).collect()
    }

    fn describe_statement(&mut self, name: &str) -> Result<(), Failure> {
        let statement = self.session.kept(name)?.clone();
        if statement.columns().is_some() {
            self.session.check_may_run(statement.statement())?;
        }
        let oids = statement.parameters().iter().map(|pg_type| pg_type.oid()).collect();
        self.put(Backend::ParameterDescription(ParameterDescription::new(oids)))?;
        self.describe_columns(&statement, &[])
    }

    fn describe_portal(&mut self, name: &str) -> Result<(), Failure> {
        let Some(portal) = self.portals.0.get(name) else {
            let columns = self.session.describe_cursor(name).ok_or_else(|| no_portal(name))?;
            return Ok(rows::encode_description(&columns, &[], &mut self.wire.output)?);
        };
        if matches!(portal.state, State::Undefined) {
            return self.put(Backend::NoData(NoData::new()));
        }
        let (statement, formats) = (portal.statement.clone(), portal.formats.clone());
        if statement.columns().is_some() {
            self.session.check_may_run(statement.statement())?;
        }
        self.describe_columns(&statement, &formats)
    }

    fn describe_columns(
        &mut self,
        statement: &Prepared,
        formats: &[Format],
    ) -> Result<(), Failure> {
        match statement.columns() {
            Some(columns) => Ok(rows::encode_description(columns, formats, &mut self.wire.output)?),
            None => self.put(Backend::NoData(NoData::new())),
        }
    }

    async fn execute_portal(&mut self, name: &str, limit: i32) -> Result<(), Failure> {
        let mut portal = self.portals.0.remove(name).ok_or_else(|| no_portal(name))?;
        let limit = u64::try_from(limit).ok().filter(|rows| *rows > 0);
        self.session.report_statement(&portal.statement);
        let outcome = self.run_portal(name, &mut portal, limit).await;
        self.portals.0.insert(name.to_owned(), portal);
        if let Some(tag) = outcome? {
            self.end_portals_after(&tag);
            self.complete(tag)?;
        }
        Ok(())
    }

    /// Returns the command tag if the statement is complete.
    async fn run_portal(
        &mut self,
        name: &str,
        portal: &mut Portal,
        limit: Option<u64>,
    ) -> Result<Option<String>, Failure> {
        if portal.statement.statement().is_empty() || matches!(portal.state, State::Undefined) {
            self.put(Backend::EmptyQueryResponse(EmptyQueryResponse::new()))?;
            return Ok(None);
        }
        self.session.check_may_run(portal.statement.statement())?;
        if let State::Bound(parameters, snapshot) = &mut portal.state {
            let (parameters, snapshot) = (std::mem::take(parameters), snapshot.take());
            portal.state = State::Done;
            let alone = sync_follows(&self.wire.input);
            let series = if alone { Series::Alone } else { Series::Part };
            match self.execute(&portal.statement, parameters, series, snapshot).await? {
                Outcome::Rows { columns, batches, tag, counted } => {
                    let source = RowSource::new(columns, batches, tag, counted);
                    portal.state = State::Rows(Box::new(source));
                }
                Outcome::CopyIn { columns, binary } => {
                    return self.copy_in(columns, binary).await.map(Some);
                }
                Outcome::CopyOut { columns, batches, writer } => {
                    return self.copy_out(&columns, batches, writer).await.map(Some);
                }
                Outcome::Done { tag } => return Ok(Some(tag)),
                Outcome::Empty => {
                    self.put(Backend::EmptyQueryResponse(EmptyQueryResponse::new()))?;
                    return Ok(None);
                }
            }
        }
        match &mut portal.state {
            State::Rows(source) => {
                if self.send_rows(source, &portal.formats, limit).await? {
                    return Ok(Some(source.tag()));
                }
                self.put(Backend::PortalSuspended(PortalSuspended::new()))?;
                Ok(None)
            }
            State::Bound(..) | State::Done | State::Undefined => Err(SqlError::new(
                SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE,
                format!("portal \"{name}\" cannot be run"),
            )
            .into()),
        }
    }
}

fn check_count(bind: &Bind, types: &[PgType]) -> Result<(), SqlError> {
    if bind.parameters.len() != types.len() {
        return Err(SqlError::new(
            SqlState::PROTOCOL_VIOLATION,
            format!(
                "bind message supplies {} parameters, but prepared statement \"{}\" requires \
                 {}",
                bind.parameters.len(),
                bind.statement,
                types.len()
            ),
        ));
    }
    Ok(())
}

fn no_portal(name: &str) -> SqlError {
    let message = format!("portal \"{name}\" does not exist");
    SqlError::new(SqlState::INVALID_CURSOR_NAME, message)
}

fn full(kept: usize) -> Result<(), SqlError> {
    if kept < MAX_KEPT {
        return Ok(());
    }
    let message = format!("a session can keep at most {MAX_KEPT} portals");
    Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message)
        .hint("Close those that are no longer needed."))
}

/// The type that a client gives a parameter; `None` if it leaves that to the server.
fn type_of(oid: u32) -> Result<Option<PgType>, SqlError> {
    // A user type that this node has not heard of yet is inferred from the statement.
    if oid == 0 || oid >= FIRST_USER_OID {
        return Ok(None);
    }
    PgType::from_oid(oid, -1).map(Some).ok_or_else(|| {
        let message = format!("type with OID {oid} does not exist");
        SqlError::new(SqlState::UNDEFINED_OBJECT, message)
    })
}

/// The first object id that PostgreSQL gives to what users create.
const FIRST_USER_OID: u32 = 16_384;

fn decode_value(
    value: Option<&[u8]>,
    pg_type: PgType,
    format: Format,
    session: &SessionFormat,
) -> Result<ScalarValue, SqlError> {
    let Some(bytes) = value else {
        return ScalarValue::try_from(&pg_type.arrow_type())
            .map_err(|error| SqlError::internal(error.to_string()));
    };
    // The statement checks a label, because the type may have gained some since it was prepared.
    let pg_type = if matches!(pg_type, PgType::Enum(_)) { PgType::Text } else { pg_type };
    match format {
        Format::Binary => binary::decode(pg_type, bytes),
        Format::Text => {
            let value = std::str::from_utf8(bytes)
                .map_err(|error| bad_text(bytes.get(error.valid_up_to()..).unwrap_or_default()))?;
            text::parse(pg_type, value, session)
        }
    }
}
