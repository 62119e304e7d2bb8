//! What a session publishes about itself.

use std::net::SocketAddr;
use std::sync::Arc;

use meridian_sql_catalog::{CatalogSnapshot, RoleInfo};
use meridian_truetime::Timestamp;
use serde::{Deserialize, Serialize};

/// How many bytes of a query are shown, as with PostgreSQL's default `track_activity_query_size`.
const QUERY_BYTES: usize = 1023;

/// A client's session at one moment.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Status {
    pub(crate) pid: i32,
    pub(crate) address: Option<SocketAddr>,
    pub(crate) user: String,
    pub(crate) role_id: Option<u64>,
    pub(crate) database: String,
    /// `None` until the session has looked up the name.
    pub(crate) database_id: Option<u64>,
    pub(crate) application: String,
    /// `None` while the client logs in.
    pub(crate) backend_start: Option<Timestamp>,
    pub(crate) transaction_start: Option<Timestamp>,
    pub(crate) query_start: Option<Timestamp>,
    pub(crate) state_change: Option<Timestamp>,
    /// How many transactions the session has begun.
    pub(crate) transactions: u64,
    pub(crate) state: State,
    /// A wait for anything but a lock. Those are known where the lock is.
    pub(crate) wait: Option<WaitEvent>,
    pub(crate) query: Option<QueryText>,
}

impl Status {
    /// The role that has logged in, unless it was dropped since.
    pub(crate) fn role(&self, catalog: &CatalogSnapshot) -> Option<RoleInfo> {
        match self.role_id {
            Some(id) => catalog.created_role(&self.user).filter(|role| role.id == id).cloned(),
            None => Some(catalog.role(&self.user)),
        }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum State {
    #[default]
    Idle,
    Active,
    IdleInTransaction,
    Aborted,
}

impl State {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Idle => "idle",
            Self::Active => "active",
            Self::IdleInTransaction => "idle in transaction",
            Self::Aborted => "idle in transaction (aborted)",
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum WaitEvent {
    ClientRead,
    Sleep,
    Transaction,
    Advisory,
    Relation,
}

impl WaitEvent {
    /// PostgreSQL's `wait_event_type` and `wait_event`.
    pub(crate) fn names(self) -> (&'static str, &'static str) {
        match self {
            Self::ClientRead => ("Client", "ClientRead"),
            Self::Sleep => ("Timeout", "PgSleep"),
            Self::Transaction => ("Lock", "transactionid"),
            Self::Relation => ("Lock", "relation"),
            Self::Advisory => ("Lock", "advisory"),
        }
    }
}

/// The whole characters within the first `bytes` of a text.
pub(crate) fn prefix(text: &str, bytes: usize) -> &str {
    (0..=text.len().min(bytes)).rev().find_map(|end| text.get(..end)).unwrap_or_default()
}

/// A query's text, shared with its owner so that publishing it copies nothing.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(from = "String", into = "String")]
pub(crate) enum QueryText {
    Message(Arc<String>),
    Statement(Arc<str>),
}

impl QueryText {
    fn full(&self) -> &str {
        match self {
            Self::Message(text) => text,
            Self::Statement(text) => text,
        }
    }

    pub(crate) fn shown(&self) -> &str {
        prefix(self.full(), QUERY_BYTES)
    }

    /// Lets go of a very long text, which an idle session should not keep in memory.
    pub(crate) fn shrink(&mut self) {
        if self.full().len() > 64 * QUERY_BYTES {
            *self = Self::Statement(self.shown().into());
        }
    }
}

impl From<String> for QueryText {
    fn from(text: String) -> Self {
        Self::Message(Arc::new(text))
    }
}

impl From<QueryText> for String {
    fn from(text: QueryText) -> Self {
        text.shown().to_owned()
    }
}
