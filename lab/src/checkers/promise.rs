//! What a database promises: an isolation level, and the order that transactions respect.

use std::fmt;
use std::str::FromStr;

use super::Level;

/// How concurrent transactions are isolated. A stronger level is greater.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Isolation {
    /// Each statement reads committed rows. Forbids G0 and G1.
    ReadCommitted,
    /// PostgreSQL's REPEATABLE READ. Also forbids G-single and G-nonadjacent.
    Snapshot,
    /// Forbids every cycle.
    Serializable,
}

impl Isolation {
    /// All levels, the weakest first.
    pub const ALL: &[Self] = &[Self::ReadCommitted, Self::Snapshot, Self::Serializable];

    /// The level's name in options and results.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::ReadCommitted => "read-committed",
            Self::Snapshot => "snapshot",
            Self::Serializable => "serializable",
        }
    }

    /// The level's name in PostgreSQL.
    #[must_use]
    pub const fn sql(self) -> &'static str {
        match self {
            Self::ReadCommitted => "read committed",
            Self::Snapshot => "repeatable read",
            Self::Serializable => "serializable",
        }
    }
}

impl FromStr for Isolation {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let words = text.replace(['-', '_'], " ");
        let found = Self::ALL.iter().find(|it| it.name() == text || it.sql() == words);
        found.copied().ok_or_else(|| {
            "the levels are read-committed, repeatable-read (or snapshot) and serializable".into()
        })
    }
}

/// Which finished transactions a new one must follow. A stronger order is greater.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Order {
    /// None: it may read any earlier state.
    None,
    /// Those of its session.
    Session,
    /// Those of its session, and on each key those that used that key. No read is stale, but a concurrent
    /// reader can see a write without an earlier one of another key (a *causal reversal*).
    PerKey,
    /// All.
    RealTime,
}

impl Order {
    const fn name(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::Session => "session",
            Self::PerKey => "per-key",
            Self::RealTime => "real-time",
        }
    }

    /// The weakest level that includes this order.
    pub(crate) const fn level(self) -> Level {
        match self {
            Self::None => Level::Serializable,
            Self::Session => Level::StrongSession,
            Self::PerKey | Self::RealTime => Level::StrictSerializable,
        }
    }
}

/// What a history is checked against. As text it is `ISOLATION[:ORDER]`, such as
/// `snapshot:real-time`; `session` and `strict` are short for the serializable ones with an order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Promise {
    /// The isolation of concurrent transactions.
    pub isolation: Isolation,
    /// The order of those that are not concurrent.
    pub order: Order,
}

impl Promise {
    /// A promise of both parts.
    #[must_use]
    pub const fn new(isolation: Isolation, order: Order) -> Self {
        Self { isolation, order }
    }

    /// The same order at another isolation level.
    #[must_use]
    pub const fn at(self, isolation: Isolation) -> Self {
        Self { isolation, ..self }
    }
}

impl From<Level> for Promise {
    fn from(level: Level) -> Self {
        let order = match level {
            Level::Serializable => Order::None,
            Level::StrongSession => Order::Session,
            Level::StrictSerializable => Order::RealTime,
        };
        Self::new(Isolation::Serializable, order)
    }
}

impl fmt::Display for Promise {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.isolation.name(), self.order.name())
    }
}

impl FromStr for Promise {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (isolation, order) = match text {
            "session" => return Ok(Level::StrongSession.into()),
            "strict" => return Ok(Level::StrictSerializable.into()),
            _ => text.split_once(':').unwrap_or((text, Order::None.name())),
        };
        let mut orders = [Order::None, Order::Session, Order::PerKey, Order::RealTime].into_iter();
        let order = orders.find(|it| it.name() == order);
        Ok(Self::new(
            isolation.parse()?,
            order.ok_or("the orders are none, session, per-key and real-time")?,
        ))
    }
}
