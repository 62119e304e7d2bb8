//! Sessions on any PostgreSQL server, over the wire.

use std::collections::BTreeMap;
use std::error::Error;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::{Bytes, BytesMut};
use futures::{SinkExt, TryStreamExt};
use meridian_lab::benchmarks::{RetryCause, Terminal, Terminals, Waits};
use meridian_lab::{Client, ClientError, Database, Reply};
use meridian_sql::PgType;
use meridian_sql::types::{SessionFormat, binary, text};
use meridian_truetime::Env;
use meridian_truetime_macros::async_impl;
use postgres_types::{Format, FromSql, IsNull, ToSql, Type};
use tokio::sync::watch;
use tokio_postgres::{Config, Row, SimpleQueryMessage, Statement};

use super::connector::{Connector, reason};

/// Servers that take turns: the nodes of a cluster, or one server alone.
#[derive(Debug)]
pub struct WireDatabase {
    env: Env,
    servers: Vec<Config>,
    next: AtomicUsize,
    connector: Connector,
}

impl WireDatabase {
    /// Sessions at these servers; their connections are tasks of `env`.
    #[must_use]
    pub fn new(env: Env, servers: Vec<Config>) -> Self {
        Self { env, servers, next: AtomicUsize::new(0), connector: Connector::default() }
    }

    /// The same, with a password and TLS.
    #[must_use]
    pub fn with_connector(self, connector: Connector) -> Self {
        Self { connector, ..self }
    }
}

/// One session. The client library hides the command tag, so it is rebuilt from the statement and
/// the row count. A COMMIT therefore always seems to have committed, even after an error.
struct WireClient {
    connection: tokio_postgres::Client,
    /// Statements that have come before, by their texts.
    prepared: BTreeMap<String, Statement>,
    /// The last notice of `meridian.report_waits`.
    waits: watch::Sender<Option<Waits>>,
    last_cause: Option<RetryCause>,
}

/// A parameter as text, of whatever type the server takes it for.
#[derive(Debug)]
struct Text<'a>(&'a str);

impl ToSql for Text<'_> {
    fn to_sql(&self, _: &Type, out: &mut BytesMut) -> Result<IsNull, Box<dyn Error + Sync + Send>> {
        out.extend_from_slice(self.0.as_bytes());
        Ok(IsNull::No)
    }

    fn accepts(_: &Type) -> bool {
        true
    }

    fn encode_format(&self, _: &Type) -> Format {
        Format::Text
    }

    postgres_types::to_sql_checked!();
}

/// A value as text, whatever its type.
struct Shown(String);

impl<'a> FromSql<'a> for Shown {
    fn from_sql(own: &Type, raw: &'a [u8]) -> Result<Self, Box<dyn Error + Sync + Send>> {
        let pg_type = PgType::from_oid(own.oid(), -1).ok_or("unsupported parameter type")?;
        let value = binary::decode(pg_type, raw)?;
        Ok(Self(text::format_scalar(&value, pg_type, &SessionFormat::default())?))
    }

    fn accepts(_: &Type) -> bool {
        true
    }
}

fn cells(row: &Row) -> Result<Vec<Option<String>>, tokio_postgres::Error> {
    let cell = |at| Ok(row.try_get::<_, Option<Shown>>(at)?.map(|shown| shown.0));
    (0..row.len()).map(cell).collect()
}

impl WireClient {
    fn failed(&mut self, error: &tokio_postgres::Error) -> ClientError {
        self.last_cause = error
            .as_db_error()
            .map(|it| RetryCause::of_error(it.code().code(), it.message(), it.detail()));
        match error.as_db_error() {
            Some(error) => ClientError::new(error.code().code(), error.message()),
            // The connection has broken.
            None => ClientError::new("08006", &error.to_string()),
        }
    }
}

impl WireDatabase {
    async fn session(&self, place: usize) -> Result<WireClient, ClientError> {
        let server = self.servers.get(place % self.servers.len().max(1));
        let server = server.ok_or_else(|| ClientError::new("08001", "there is no server"))?;
        let waits = watch::Sender::new(None);
        let reported = waits.clone();
        let on_notice = move |message: &str| {
            if let Some(json) = message.strip_prefix("waits: ") {
                reported.send_replace(serde_json::from_str(json).ok());
            }
        };
        let client = self.connector.connect_with_notices(&self.env, server, on_notice).await;
        let client = client.map_err(|error| {
            ClientError::new(error.code().map_or("08006", |code| code.code()), &reason(&error))
        })?;
        Ok(WireClient { connection: client, prepared: BTreeMap::new(), waits, last_cause: None })
    }
}

#[async_impl]
impl Database for WireDatabase {
    async fn connect(&self) -> Result<Box<dyn Client>, ClientError> {
        Ok(Box::new(self.session(self.next.fetch_add(1, Ordering::Relaxed)).await?))
    }
}

/// The servers stand for regions.
#[async_impl]
impl Terminals for WireDatabase {
    async fn open(&self, region: usize) -> Result<Box<dyn Terminal>, ClientError> {
        Ok(Box::new(self.session(region).await?))
    }
}

#[async_impl]
impl Terminal for WireClient {
    async fn run(&mut self, sql: &str, values: &[String]) -> Result<Reply, ClientError> {
        self.waits.send_replace(None);
        let run = async {
            let statement = match self.prepared.get(sql) {
                Some(statement) => statement.clone(),
                None => {
                    let statement = self.connection.prepare(sql).await?;
                    self.prepared.insert(sql.to_owned(), statement.clone());
                    statement
                }
            };
            let values = values.iter().map(|value| Text(value));
            let rows = self.connection.query_raw(&statement, values).await?;
            let mut rows = std::pin::pin!(rows);
            let mut reply = Reply::default();
            while let Some(row) = rows.try_next().await? {
                reply.rows.push(cells(&row)?);
            }
            reply.tag = tag(sql, rows.rows_affected().unwrap_or_default());
            Ok(reply)
        };
        run.await.map_err(|error| self.failed(&error))
    }

    async fn copy(&mut self, sql: &str, rows: String) -> Result<u64, ClientError> {
        self.waits.send_replace(None);
        let copy = async {
            let to = self.connection.copy_in(sql).await?;
            let mut to = std::pin::pin!(to);
            to.send(Bytes::from(rows)).await?;
            to.finish().await
        };
        copy.await.map_err(|error| self.failed(&error))
    }

    fn last_cause(&self) -> Option<RetryCause> {
        self.last_cause
    }

    fn last_waits(&self) -> Option<Waits> {
        *self.waits.borrow()
    }
}

#[async_impl]
impl Client for WireClient {
    async fn execute(&mut self, sql: &str) -> Result<Reply, ClientError> {
        self.waits.send_replace(None);
        let messages =
            self.connection.simple_query(sql).await.map_err(|error| self.failed(&error))?;
        let mut reply = Reply::default();
        for message in messages {
            match message {
                // Another statement of the same text begins.
                SimpleQueryMessage::RowDescription(_) => reply.rows.clear(),
                SimpleQueryMessage::Row(row) => {
                    let columns = (0..row.len()).map(|column| row.get(column).map(str::to_owned));
                    reply.rows.push(columns.collect());
                }
                SimpleQueryMessage::CommandComplete(count) => reply.tag = tag(sql, count),
                _ => {}
            }
        }
        Ok(reply)
    }
}

/// The tag of a statement that stands alone.
fn tag(sql: &str, count: u64) -> String {
    let verb = sql.split_whitespace().next().unwrap_or_default().to_uppercase();
    match verb.as_str() {
        "INSERT" => format!("INSERT 0 {count}"),
        "SELECT" | "UPDATE" | "DELETE" => format!("{verb} {count}"),
        _ => verb,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tag_is_what_the_server_says() {
        for (sql, expected) in [
            ("INSERT INTO t VALUES (1), (2)", "INSERT 0 2"),
            ("update t set v = 1", "UPDATE 2"),
            ("COMMIT", "COMMIT"),
        ] {
            assert_eq!(tag(sql, 2), expected);
        }
    }
}
