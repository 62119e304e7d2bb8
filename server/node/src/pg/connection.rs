//! The message loop of one client's connection.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::BytesMut;
use futures::StreamExt;
use futures::stream::BoxStream;
use meridian_sql::arrow::array::RecordBatch;
use meridian_sql::{
    ColumnDescription, Outcome, PortalSnapshot, Prepared, ScalarValue, Series, Session, SqlError,
    SqlState,
};
use meridian_truetime::EnvironmentExt;
use pgwire::messages::PgWireBackendMessage as Backend;
use pgwire::messages::response::{
    CommandComplete, EmptyQueryResponse, ReadyForQuery, TransactionStatus,
};
use pgwire::messages::startup::ParameterStatus;
use tokio::io::{AsyncRead, AsyncWrite};

use super::cancel::Cancel;
use super::error::{End, Severity, bad_text, encode_error, encode_notice};
use super::extended::Portals;
use super::frontend::Message;
use super::rows::{self, Format};
use super::wire::{Interrupt, Wire, going_down};

/// Why a message wasn't carried out.
#[derive(Debug)]
pub enum Failure {
    /// The client is told and goes on.
    Statement(SqlError),
    /// The session ends.
    End(End),
}

impl From<SqlError> for Failure {
    fn from(error: SqlError) -> Self {
        Self::Statement(error)
    }
}

impl From<End> for Failure {
    fn from(end: End) -> Self {
        Self::End(end)
    }
}

/// A session and its connection.
pub struct Connection<R, W> {
    pub(super) wire: Wire<R, W>,
    pub(super) session: Session,
    pub(super) cancel: Arc<Cancel>,
    pub(super) portals: Portals,
    /// The values of settings as the client last heard them.
    reported: BTreeMap<String, String>,
    longest_message: usize,
}

impl<R, W> Connection<R, W>
where
    R: AsyncRead + Unpin + Send,
    W: AsyncWrite + Unpin + Send,
{
    /// A session that was just accepted.
    pub fn new(
        wire: Wire<R, W>,
        session: Session,
        cancel: Arc<Cancel>,
        longest_message: usize,
    ) -> Self {
        let reported = session.reported_parameters().into_iter().collect();
        Self { wire, session, cancel, portals: Portals::default(), reported, longest_message }
    }

    /// Serves the client to the end of its session.
    pub async fn serve(mut self) {
        let cancel = Arc::clone(&self.cancel);
        let end = tokio::select! {
            biased;
            () = cancel.terminated() => going_down(),
            ended = self.converse() => ended.err().unwrap_or(End::Gone),
        };
        // What the session holds is given back before the client's goodbye is waited for.
        let Self { wire, session, portals, .. } = self;
        drop((session, portals));
        wire.close(end).await;
    }

    async fn converse(&mut self) -> Result<(), End> {
        self.ready().await?;
        // After an error in the extended protocol: messages are skipped until the next Sync.
        let mut skipping = false;
        loop {
            let message = self.receive().await?;
            if skipping && !matches!(message, Message::Sync | Message::Terminate) {
                continue;
            }
            self.cancel.arm();
            let (simple, outcome) = match message {
                Message::Terminate => return Ok(()),
                Message::Sync => {
                    skipping = false;
                    match self.finish_series().await {
                        Ok(()) => {}
                        Err(Failure::End(end)) => return Err(end),
                        Err(Failure::Statement(error)) => self.report_error(&error),
                    }
                    self.end_of_series();
                    self.ready().await?;
                    continue;
                }
                Message::Query(sql) => (true, self.query(&Arc::new(sql)).await),
                Message::FunctionCall => (true, Err(no_function_calls().into())),
                Message::NotUtf8 { simple, bytes } => (simple, Err(bad_text(&bytes).into())),
                other => (false, self.extended(other).await),
            };
            match outcome {
                Ok(()) => {}
                Err(Failure::End(end)) => return Err(end),
                Err(Failure::Statement(error)) => {
                    self.report_error(&error);
                    skipping = !simple;
                }
            }
            if simple {
                self.end_of_series();
                self.ready().await?;
            } else if skipping {
                // The client may wait for the error before it sends Sync, and its Flush is skipped.
                self.wire.flush().await?;
            } else {
                self.wire.flush_if_long().await?;
            }
        }
    }

    /// The next message. A client that leaves a transaction open for too long is sent away.
    pub(super) async fn receive(&mut self) -> Result<Message, End> {
        let longest = self.longest_message;
        let idle = self.session.idle_timeout();
        let env = self.wire.env();
        let message = self.wire.receive(|input| Message::decode(input, longest));
        let Some(idle) = idle else { return message.await };
        env.timeout(idle, message).await.unwrap_or_else(|_| {
            Err(End::fatal(
                SqlState::IDLE_IN_TRANSACTION_SESSION_TIMEOUT,
                "terminating connection due to idle-in-transaction timeout",
            ))
        })
    }

    /// Reports an error to the client, and fails the session's transaction.
    fn report_error(&mut self, error: &SqlError) {
        let had_failed = self.status() == TransactionStatus::Error;
        self.session.fail(error);
        self.fail_portals(had_failed);
        self.report_notices();
        encode_error(Severity::Error, error, &mut self.wire.output);
    }

    /// Commits the implicit transaction, if there is one.
    async fn finish_series(&mut self) -> Result<(), Failure> {
        let work = self.session.finish();
        let finished = self.wire.run(&self.cancel, work).await;
        self.uninterrupted(finished).await??;
        Ok(())
    }

    /// Runs the statements of a simple query, up to the first that fails.
    async fn query(&mut self, sql: &Arc<String>) -> Result<(), Failure> {
        self.session.report_query(sql);
        self.session.forget("");
        let statements = self.session.parse(sql)?;
        if statements.is_empty() {
            self.finish_series().await?;
            return self.put(Backend::EmptyQueryResponse(EmptyQueryResponse::new()));
        }
        let series = if statements.len() == 1 { Series::Alone } else { Series::Part };
        for (place, statement) in statements.iter().enumerate() {
            let prepared = self.session.prepare_untold(statement, &[]);
            let prepared = self.wire.run(&self.cancel, prepared).await;
            let prepared = self.uninterrupted(prepared).await??;
            if !prepared.parameters().is_empty() {
                let error =
                    SqlError::new(SqlState::UNDEFINED_PARAMETER, "there is no parameter $1");
                return Err(error.into());
            }
            let last = place + 1 == statements.len();

            self.drop_unnamed_portal();
            let outcome = self.simple_statement(&prepared, series, last).await;
            outcome.inspect_err(|_| self.keep_failed("", &prepared))?;
        }
        Ok(())
    }

    /// The last statement is done when what all of them did is committed.
    async fn simple_statement(
        &mut self,
        prepared: &Prepared,
        series: Series,
        last: bool,
    ) -> Result<(), Failure> {
        let tag = match self.execute(prepared, Vec::new(), series, None).await? {
            Outcome::Rows { columns, batches, tag, counted } => {
                let binary = if self.session.is_binary(prepared) { columns.len() } else { 0 };
                let formats = vec![Format::Binary; binary];
                rows::encode_description(&columns, &formats, &mut self.wire.output)?;
                let mut source = RowSource::new(columns, batches, tag, counted);
                self.send_rows(&mut source, &formats, None).await?;
                source.tag()
            }
            Outcome::CopyIn { columns, binary } => self.copy_in(columns, binary).await?,
            Outcome::CopyOut { columns, batches, writer } => {
                self.copy_out(&columns, batches, writer).await?
            }
            Outcome::Done { tag } => {
                self.end_portals_after(&tag);
                tag
            }
            Outcome::Empty => {
                return self.put(Backend::EmptyQueryResponse(EmptyQueryResponse::new()));
            }
        };
        if last {
            self.finish_series().await?;
        }
        self.report_notices();
        self.complete(tag)
    }

    /// Runs a statement up to its first rows.
    pub(super) async fn execute(
        &mut self,
        prepared: &Prepared,
        parameters: Vec<ScalarValue>,
        series: Series,
        snapshot: Option<PortalSnapshot>,
    ) -> Result<Outcome, Failure> {
        let work = self.session.execute_portal(prepared, parameters, series, snapshot);
        let outcome = self.wire.run(&self.cancel, work).await;
        self.report_notices();
        Ok(self.uninterrupted(outcome).await??)
    }

    /// Sends up to `limit` rows; whether that were all that are left.
    pub(super) async fn send_rows(
        &mut self,
        source: &mut RowSource,
        formats: &[Format],
        limit: Option<u64>,
    ) -> Result<bool, Failure> {
        let session_format = self.session.format();
        source.sent = 0;
        while limit.is_none_or(|limit| source.sent < limit) {
            let Some((batch, row)) = &mut source.current else {
                let next = self.wire.run(&self.cancel, source.batches.next()).await;
                match self.uninterrupted(next).await? {
                    None => return Ok(true),
                    Some(batch) => source.current = Some((batch?, 0)),
                }
                continue;
            };
            if *row == batch.num_rows() {
                source.current = None;
                continue;
            }
            let output = &mut self.wire.output;
            rows::encode_row(batch, *row, &source.columns, formats, &session_format, output)?;
            *row += 1;
            source.sent += 1;
            self.wire.flush_if_long().await?;
        }
        Ok(false)
    }

    /// Says that a statement is done.
    pub(super) fn complete(&mut self, tag: String) -> Result<(), Failure> {
        self.put(Backend::CommandComplete(CommandComplete::new(tag)))
    }

    /// Appends a message to the output.
    pub(super) fn put(&mut self, message: Backend) -> Result<(), Failure> {
        put(message, &mut self.wire.output)?;
        Ok(())
    }

    fn report_notices(&mut self) {
        for notice in self.session.take_notices() {
            encode_notice(&notice, &mut self.wire.output);
        }
    }

    /// Sends `ReadyForQuery` and everything before it.
    async fn ready(&mut self) -> Result<(), End> {
        self.session.report_idle();
        self.report_notices();
        let latest: BTreeMap<_, _> = self.session.take_parameter_changes().into_iter().collect();
        for (name, value) in latest {
            if self.reported.insert(name.clone(), value.clone()).as_ref() == Some(&value) {
                continue;
            }
            let status = ParameterStatus::new(name, value);
            put(Backend::ParameterStatus(status), &mut self.wire.output).map_err(End::Fatal)?;
        }
        let ready = ReadyForQuery::new(self.status());
        put(Backend::ReadyForQuery(ready), &mut self.wire.output).map_err(End::Fatal)?;
        self.wire.flush().await
    }

    /// A wait's result; an interruption becomes the reason to stop.
    pub(super) async fn uninterrupted<T>(
        &mut self,
        waited: Result<T, Interrupt>,
    ) -> Result<T, Failure> {
        match waited {
            Ok(done) => Ok(done),
            Err(Interrupt::Canceled) => {
                let why = "canceling statement due to user request";
                Err(Failure::Statement(self.session.interrupted(why).await))
            }
            Err(Interrupt::End(end)) => Err(Failure::End(end)),
        }
    }

    fn status(&self) -> TransactionStatus {
        match self.session.transaction_status() {
            meridian_sql::TransactionStatus::Idle => TransactionStatus::Idle,
            meridian_sql::TransactionStatus::InTransaction => TransactionStatus::Transaction,
            meridian_sql::TransactionStatus::Failed => TransactionStatus::Error,
        }
    }
}

/// A statement's rows on their way to the client.
pub struct RowSource {
    columns: Arc<[ColumnDescription]>,
    batches: BoxStream<'static, Result<RecordBatch, SqlError>>,
    tag: &'static str,
    /// Whether the number of rows belongs to the tag.
    counted: bool,
    /// The batch being sent, and its next row.
    current: Option<(RecordBatch, usize)>,
    /// How many rows the present Execute has sent.
    sent: u64,
}

impl RowSource {
    /// Rows of which none was sent.
    pub fn new(
        columns: Arc<[ColumnDescription]>,
        batches: BoxStream<'static, Result<RecordBatch, SqlError>>,
        tag: &'static str,
        counted: bool,
    ) -> Self {
        // A client may execute a portal again after its last row.
        let batches = batches.fuse().boxed();
        Self { columns, batches, tag, counted, current: None, sent: 0 }
    }

    /// What the client is told when they are all sent.
    pub fn tag(&self) -> String {
        if self.counted { format!("{} {}", self.tag, self.sent) } else { self.tag.to_owned() }
    }
}

fn no_function_calls() -> SqlError {
    SqlError::unsupported("function call messages are not supported")
        .hint("Call the function in a SELECT.")
}

fn put(message: Backend, output: &mut BytesMut) -> Result<(), SqlError> {
    message.encode(output).map_err(|error| {
        SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, format!("message not sent: {error}"))
    })
}
