//! A SQL session as a workload's client.

use std::collections::BTreeMap;
use std::fmt;

use futures::StreamExt;
use futures::future::BoxFuture;
use meridian_lab::benchmarks::{RetryCause, Terminal, Waits};
use meridian_lab::{Client, ClientError, Reply};
use meridian_sql::arrow::array::RecordBatch;
use meridian_sql::types::{SessionFormat, cell, text};
use meridian_sql::{ColumnDescription, Notice, Outcome, Prepared, Series, Session, SqlError};
use meridian_txn::waits::Cause;

use super::copied;

/// A session in this process, as a workload's client.
pub struct SessionClient {
    session: Session,
    /// Statements that have come before, by their texts.
    prepared: BTreeMap<String, Prepared>,
    last_cause: Option<RetryCause>,
}

impl SessionClient {
    /// Runs statements in `session`.
    #[must_use]
    pub fn new(session: Session) -> Self {
        Self { session, prepared: BTreeMap::new(), last_cause: None }
    }

    /// See [`Session::exclude_from_statistics`].
    pub fn exclude_from_statistics(&mut self) {
        self.session.exclude_from_statistics();
    }

    /// The notices and warnings since the last call.
    pub fn take_notices(&mut self) -> Vec<Notice> {
        self.session.take_notices()
    }

    /// What a statement has come to; an error ends its transaction.
    fn told(&mut self, reply: Result<Reply, SqlError>) -> Result<Reply, ClientError> {
        reply.map_err(|error| {
            self.session.fail(&error);
            self.last_cause = Some(RetryCause::of_error(
                error.sqlstate.code(),
                &error.message,
                error.detail.as_deref(),
            ));
            ClientError::new(error.sqlstate.code(), &error.message)
        })
    }

    /// The statements of a text, one transaction unless they say otherwise; the reply of the last.
    async fn run_all(&mut self, sql: &str) -> Result<Reply, SqlError> {
        let mut reply = Reply::default();
        let statements = self.session.parse(sql)?;
        let series = if statements.len() == 1 { Series::Alone } else { Series::Part };
        for statement in statements {
            let prepared = self.session.prepare_untold(&statement, &[]).await?;
            let outcome = self.session.execute(&prepared, Vec::new(), series).await?;
            reply = answered(outcome).await?;
        }
        self.session.finish().await?;
        Ok(reply)
    }

    async fn run_prepared(&mut self, sql: &str, values: &[String]) -> Result<Reply, SqlError> {
        let prepared = match self.prepared.get(sql) {
            Some(prepared) => prepared.clone(),
            None => {
                let statement = self.session.parse_one(sql)?;
                let prepared = self.session.prepare(&statement, &[]).await?;
                self.prepared.insert(sql.to_owned(), prepared.clone());
                prepared
            }
        };
        let format = SessionFormat::default();
        let values = prepared.parameters().iter().zip(values);
        let values = values.map(|(own, value)| text::parse(*own, value, &format));
        let values = values.collect::<Result<_, _>>()?;
        let outcome = self.session.execute(&prepared, values, Series::Alone).await?;
        let reply = answered(outcome).await?;
        self.session.finish().await?;
        Ok(reply)
    }

    async fn copy_in(&mut self, sql: &str, rows: &str) -> Result<Reply, SqlError> {
        let statement = self.session.parse_one(sql)?;
        let prepared = self.session.prepare(&statement, &[]).await?;
        let outcome = self.session.execute(&prepared, Vec::new(), Series::Alone).await?;
        let Outcome::CopyIn { .. } = outcome else {
            return Err(SqlError::unsupported("rows are for COPY FROM STDIN"));
        };
        self.session.copy(rows.as_bytes()).await?;
        let tag = self.session.copy_done().await?;
        self.session.finish().await?;
        Ok(Reply { rows: Vec::new(), tag })
    }
}

/// What a client on the wire would be told.
async fn answered(outcome: Outcome) -> Result<Reply, SqlError> {
    Ok(match outcome {
        Outcome::Rows { columns, mut batches, tag, counted } => {
            let mut rows = Vec::new();
            while let Some(batch) = batches.next().await {
                append(&mut rows, &columns, &batch?)?;
            }
            let tag = if counted { format!("{tag} {}", rows.len()) } else { tag.into() };
            Reply { rows, tag }
        }
        Outcome::Done { tag } => Reply { rows: Vec::new(), tag },
        Outcome::Empty => Reply::default(),
        Outcome::CopyIn { .. } | Outcome::CopyOut { .. } => {
            return Err(SqlError::unsupported("COPY sends or takes rows"));
        }
    })
}

fn append(
    rows: &mut Vec<Vec<Option<String>>>,
    columns: &[ColumnDescription],
    batch: &RecordBatch,
) -> Result<(), SqlError> {
    let format = SessionFormat::default();
    for row in 0..batch.num_rows() {
        let mut values = Vec::with_capacity(columns.len());
        for (column, array) in columns.iter().zip(batch.columns()) {
            values.push(if cell::is_null(array, row) {
                None
            } else {
                Some(text::format(array, row, column.pg_type, &format)?)
            });
        }
        rows.push(values);
    }
    Ok(())
}

impl fmt::Debug for SessionClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SessionClient").finish_non_exhaustive()
    }
}

impl SessionClient {
    fn text<'a>(&'a mut self, sql: &'a str) -> BoxFuture<'a, Result<Reply, ClientError>> {
        Box::pin(async move {
            let reply = self.run_all(sql).await;
            self.told(reply)
        })
    }

    fn statement<'a>(
        &'a mut self,
        sql: &'a str,
        values: &'a [String],
    ) -> BoxFuture<'a, Result<Reply, ClientError>> {
        Box::pin(async move {
            let reply = self.run_prepared(sql, values).await;
            self.told(reply)
        })
    }

    fn rows<'a>(
        &'a mut self,
        sql: &'a str,
        rows: String,
    ) -> BoxFuture<'a, Result<u64, ClientError>> {
        Box::pin(async move {
            let reply = self.copy_in(sql, &rows).await;
            self.told(reply).map(|reply| copied(&reply.tag))
        })
    }
}

// These forward without `async_trait` to keep the build short (see `docs/development.md`).
impl Client for SessionClient {
    fn execute<'s: 'f, 'q: 'f, 'f>(
        &'s mut self,
        sql: &'q str,
    ) -> BoxFuture<'f, Result<Reply, ClientError>> {
        self.text(sql)
    }
}

impl Terminal for SessionClient {
    fn run<'s: 'f, 'q: 'f, 'v: 'f, 'f>(
        &'s mut self,
        sql: &'q str,
        values: &'v [String],
    ) -> BoxFuture<'f, Result<Reply, ClientError>> {
        self.statement(sql, values)
    }

    fn copy<'s: 'f, 'q: 'f, 'f>(
        &'s mut self,
        sql: &'q str,
        rows: String,
    ) -> BoxFuture<'f, Result<u64, ClientError>> {
        self.rows(sql, rows)
    }

    fn last_cause(&self) -> Option<RetryCause> {
        self.last_cause
    }

    fn last_waits(&self) -> Option<Waits> {
        let (times, mut waits) = (self.session.last_waits(), Waits::default());
        let millis = |cause| times.of(cause).as_secs_f64() * 1e3;
        waits.network_ms = millis(Cause::Network);
        waits.lock_wait_ms = millis(Cause::Lock);
        waits.replication_ms = millis(Cause::Replication);
        waits.commit_wait_ms = millis(Cause::CommitWait);
        waits.epoch_wait_ms = millis(Cause::Epoch);
        waits.cross_region_round_trips =
            u32::try_from(times.round_trips()).unwrap_or(u32::MAX).into();
        Some(waits)
    }
}
