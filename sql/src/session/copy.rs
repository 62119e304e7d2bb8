//! Runs COPY FROM and COPY TO.
//!
//! Incoming rows go to the transaction in groups, so memory is bounded. Outside of a block a COPY
//! is one transaction. With `batch_size` it commits each batch, and an error says how many rows
//! were committed.
//!
//! A group with a bad row is retried in parts until the first bad row is known. Errors are
//! therefore those of PostgreSQL, which handles one row at a time, and name the line.
//!
//! # Caveats
//!
//! * No file of the server is read or written, and FREEZE has no effect.
//! * Constraints are checked for each group. A row that refers to another row of its table must come
//!   after it, or in the same group.

use datafusion::sql::sqlparser::ast;
use futures::future::BoxFuture;
use meridian_sql_parser::build;
use meridian_sql_parser::statement::copy::{Copying, Source};
use meridian_sql_types::{SqlError, SqlState};
use meridian_txn::{ClientSession, TableMode};

use super::{Session, timing};
use crate::bind::copy::{copied_columns, readable_columns};
use crate::copy::binary::BinaryReader;
use crate::copy::options::{Format, Options};
use crate::copy::reader::Reader;
use crate::copy::{Copied, CopyWriter, Record, options_of};
use crate::outcome::Outcome;
use crate::write;

/// So many rows, or bytes of them, go to the transaction at a time.
const GROUP: (usize, usize) = (1_000, 1 << 20);
/// A batch that is committed has no more bytes, however many rows it was to have.
const LARGEST_BATCH: usize = 16 << 20;

/// After so many rows the transaction tries to lock the whole table, in place of every row.
const MANY: u64 = 10_000;

/// The rows of a COPY ... FROM STDIN, on their way into their table.
#[derive(Debug)]
pub(crate) struct CopyIn {
    rows: Copied,
    progress: write::CopyProgress,
    reader: AnyReader,
    /// The size of what is gathered.
    bytes: usize,
    /// So many were added, and so many were taken from the client for that.
    count: u64,
    taken: u64,
    /// So many rows are committed at a time.
    batch: Option<usize>,
    /// After how many rows it next tries to lock the table. `None` once it has that lock.
    escalates_at: Option<u64>,
}

#[derive(Debug)]
enum AnyReader {
    Lines(Reader),
    Binary(BinaryReader),
}

impl CopyIn {
    /// The next row that is whole; `all`: no more will come.
    fn next(&mut self, all: bool) -> Result<Option<Record>, SqlError> {
        match &mut self.reader {
            AnyReader::Lines(reader) => reader.next(all),
            AnyReader::Binary(reader) => reader.next(all),
        }
    }

    /// Takes all rows that are whole.
    async fn take(&mut self, session: &mut Session, all: bool) -> Result<(), SqlError> {
        loop {
            match self.next(all) {
                Ok(Some(row)) => {
                    self.bytes += row.size();
                    self.rows.rows.push(row);
                }
                Ok(None) if all => return self.flush(session, true).await,
                Ok(None) => return Ok(()),
                Err(error) => {
                    // What came before may be wrong, too.
                    self.flush(session, false).await?;
                    let place = error.context.clone();
                    let place =
                        place.map(|place| format!("COPY {}, {place}", self.rows.table_name()));
                    return Err(self.so_far(match place {
                        Some(place) => error.context(place),
                        None => error,
                    }));
                }
            }
            let (rows, bytes) = match self.batch {
                Some(batch) => (batch, LARGEST_BATCH),
                None => GROUP,
            };
            if self.rows.rows.len() >= rows || self.bytes >= bytes {
                self.flush(session, false).await?;
            }
        }
    }

    /// Adds what is gathered.
    async fn flush(&mut self, session: &mut Session, is_last: bool) -> Result<(), SqlError> {
        // Triggers may be due after the last row. Each batch is a statement of its own.
        if self.rows.rows.is_empty() && (!is_last || self.batch.is_some()) {
            return Ok(());
        }
        self.progress.continues = !is_last && self.batch.is_none();
        let _busy = session.context.client().map(ClientSession::busy);
        let explain = session.context.conflict_explainer();
        if !is_last && self.escalates_at.is_some_and(|rows| self.taken >= rows) {
            let is_locked =
                write::try_lock_copied(&session.context, &self.rows).await.map_err(&explain)?;
            self.escalates_at = (!is_locked).then_some(self.taken + MANY);
        }
        let added =
            write::copy(&mut session.context, &self.rows, &self.progress, self.batch.is_some())
                .await;
        self.count += added.map_err(|error| self.so_far(explain(error)))?;
        self.taken += self.rows.rows.len() as u64;
        match &mut self.reader {
            AnyReader::Lines(reader) => reader.reuse(&mut self.rows.rows),
            AnyReader::Binary(_) => self.rows.rows.clear(),
        }
        self.bytes = 0;
        Ok(())
    }

    /// Says how much is there, if anything stays.
    fn so_far(&self, error: SqlError) -> SqlError {
        if self.batch.is_none() || error.hint.is_some() {
            return error;
        }
        let (taken, count) = (self.taken, self.count);
        error.hint(format!("The first {taken} rows were committed before ({count} were added)."))
    }
}

/// A COPY in parts.
pub(crate) struct Copy<'a> {
    copying: &'a Copying,
    options: Options,
}

impl<'a> Copy<'a> {
    /// With options that make sense.
    pub(crate) fn of(copying: &'a Copying) -> Result<Self, SqlError> {
        Ok(Self { copying, options: options_of(copying)? })
    }

    /// Whether it commits as it goes.
    pub(crate) fn commits(&self) -> bool {
        self.options.batch.is_some()
    }

    /// Begins to take rows.
    pub(crate) async fn begin_in(self, session: &mut Session) -> Result<Outcome, SqlError> {
        let (Source::Table(table, columns), false) =
            (&self.copying.source, self.copying.of_the_server)
        else {
            return Err(of_the_server("from"));
        };
        let filter = self.copying.filter.clone();
        let scope = session.context.scope();
        let (info, names) = copied_columns(&scope, table, columns, filter.as_deref())?;
        let all: Vec<String> = info.columns.iter().map(|column| column.name.clone()).collect();
        self.options.check_columns(&names, Some((&info.name, &all[..info.shown()])))?;
        let (width, batch) = (names.len(), self.options.batch);
        if batch.is_none() {
            session.context.lock_table(info.id, TableMode::RowExclusive).await?;
        }
        let binary = self.options.format == Format::Binary;
        let reader = if binary {
            AnyReader::Binary(BinaryReader::new(names.clone()))
        } else {
            AnyReader::Lines(Reader::new(self.options, names.clone()))
        };
        let (table, columns) = (table.clone(), columns.clone());
        let rows = Copied { table, columns, names, filter, rows: Vec::new() };
        let (progress, bytes, count, taken) = Default::default();
        let escalates_at = batch.is_none().then_some(MANY);
        session.copying =
            Some(CopyIn { rows, progress, reader, bytes, count, taken, batch, escalates_at });
        Ok(Outcome::CopyIn { columns: width, binary })
    }

    /// The statement whose rows are sent, and how.
    pub(crate) fn out(self, session: &Session) -> Result<(ast::Statement, CopyWriter), SqlError> {
        if self.copying.of_the_server {
            return Err(of_the_server("to"));
        }
        let statement = match &self.copying.source {
            Source::Statement(statement) => ast::Statement::clone(statement),
            Source::Table(table, columns) => {
                let (info, names) = readable_columns(&session.context.scope(), table, columns)?;
                self.options
                    .check_columns(&names, info.as_ref().map(|(t, a)| (t.as_str(), &a[..])))?;
                let column = |name| ast::Expr::Identifier(ast::Ident::with_quote('"', name));
                let mut items: Vec<_> =
                    names.into_iter().map(column).map(ast::SelectItem::UnnamedExpr).collect();
                if items.is_empty() {
                    items.push(build::wildcard());
                }
                let from = build::from(build::table(table.clone(), None, None));
                let query = build::select(items, from, None);
                ast::Statement::Query(Box::new(query))
            }
        };
        Ok((statement, CopyWriter::new(self.options)))
    }
}

fn of_the_server(direction: &str) -> SqlError {
    SqlError::unsupported(format!(
        "COPY {direction} a file or program of the server is not supported"
    ))
    .hint("Use STDIN and STDOUT, or psql's \\copy.")
}

impl Session {
    /// Takes more of what a client copies into a table, after [`Outcome::CopyIn`].
    ///
    /// # Errors
    /// What is wrong with the rows so far; the COPY is over.
    pub fn copy<'a>(&'a mut self, data: &'a [u8]) -> BoxFuture<'a, Result<(), SqlError>> {
        Box::pin(async move {
            let Some(mut copying) = self.copying.take() else {
                return Err(SqlError::new(SqlState::PROTOCOL_VIOLATION, "no COPY in progress"));
            };
            match &mut copying.reader {
                AnyReader::Lines(reader) => reader.add(data),
                AnyReader::Binary(reader) => reader.add(data),
            }
            timing::resume(self.timing.current(), Box::pin(copying.take(self, false))).await?;
            self.copying = Some(copying);
            Ok(())
        })
    }

    /// The client has sent everything; the command tag.
    ///
    /// # Errors
    /// What is wrong with the last rows.
    pub fn copy_done(&mut self) -> BoxFuture<'_, Result<String, SqlError>> {
        Box::pin(async move {
            let Some(mut copying) = self.copying.take() else {
                return Err(SqlError::new(SqlState::PROTOCOL_VIOLATION, "no COPY in progress"));
            };
            timing::resume(self.timing.current(), Box::pin(copying.take(self, true))).await?;
            self.timing.add_rows(copying.count);
            Ok(format!("COPY {}", copying.count))
        })
    }
}
