//! Stale reads: `meridian.read_staleness` and `AS OF SYSTEM TIME`.
//!
//! Source: Spanner (OSDI 2012), section 4.1.4. Any replica that is sufficiently up to date serves a
//! snapshot read (a follower read). `exact 10s` reads as of 10 s ago. `max 10s` reads at the latest
//! time that the nearest replicas have reached, but at most 10 s ago, and never before anything
//! that the session has seen.
//!
//! # Caveats
//!
//! * AS OF SYSTEM TIME uses the catalog of that time, including tables that were dropped or altered
//!   since. If the catalog has changed, the first such read costs a trip to the system tablet.
//! * `meridian.read_staleness` uses the current catalog. A column that did not exist yet reads as
//!   NULL. `max` reads after the last table rewrite, and `exact` refuses a table that was rewritten since.
//! * A READ ONLY block with `max 10s` reads as of 10 s ago, because its tablets are not known when it
//!   begins.

use std::time::Duration;

use datafusion::arrow::array::types::IntervalMonthDayNano;
use datafusion::common::ScalarValue;
use meridian_sql_types::{PgType, SessionFormat, SqlError, SqlState, text};
use meridian_truetime::Timestamp;
use meridian_txn::{SOON, SYSTEM_TABLET, TxnError};

use super::StatementContext;
use crate::error_mapping::txn_error;
use crate::exec::scan::Reads;

/// What `meridian.read_staleness` says.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReadStaleness {
    Strong,
    Exact(Duration),
    Max(Duration),
}

impl ReadStaleness {
    /// `strong`, `exact 10s`, `max 500ms`
    pub(crate) fn parse(value: &str) -> Option<Self> {
        let value = value.trim();
        match value.split_once(char::is_whitespace) {
            None if value.eq_ignore_ascii_case("strong") => Some(Self::Strong),
            Some((kind, by)) if kind.eq_ignore_ascii_case("exact") => duration(by).map(Self::Exact),
            Some((kind, by)) if kind.eq_ignore_ascii_case("max") => duration(by).map(Self::Max),
            _ => None,
        }
    }
}

/// An interval of days and less.
fn duration(value: &str) -> Option<Duration> {
    let parsed = text::parse(PgType::Interval, value, &SessionFormat::default());
    let Ok(ScalarValue::IntervalMonthDayNano(Some(interval))) = parsed else { return None };
    let IntervalMonthDayNano { months: 0, days, nanoseconds } = interval else { return None };
    let nanos = i64::from(days).checked_mul(86_400_000_000_000)?.checked_add(nanoseconds)?;
    u64::try_from(nanos).ok().map(Duration::from_nanos)
}

impl StatementContext {
    /// A read of the past needs no other node, so it would silently use a clock that they contradict.
    fn check_not_isolated(&self) -> Result<(), TxnError> {
        let Some(state) = self.tablets().isolation() else { return Ok(()) };
        Err(TxnError::Unavailable {
            tablet: SYSTEM_TABLET,
            reason: format!("this node is {state}"),
        })
    }

    /// The session's staleness, if this node can honor it.
    pub(super) fn checked_staleness(&self) -> Result<ReadStaleness, TxnError> {
        match self.settings.read_staleness() {
            ReadStaleness::Strong => Ok(ReadStaleness::Strong),
            stale => self.check_not_isolated().map(|()| stale),
        }
    }

    /// The earliest time that a statement reads as of, where that is known not to be now.
    pub(super) fn reads_as_of(&self) -> Option<Timestamp> {
        match (self.block_txn(), self.block_reads()) {
            (Some(_), _) => None,
            (None, Some(reads)) => reads.at(),
            (None, None) => match self.settings.read_staleness() {
                ReadStaleness::Strong => None,
                ReadStaleness::Exact(by) | ReadStaleness::Max(by) => {
                    Some(self.resources.tablets.now().earliest.minus(by))
                }
            },
        }
    }

    /// The tables of the transaction's catalog that were rewritten after a timestamp, and when.
    fn rewritten_after(&self, at: Timestamp) -> Vec<(u64, Timestamp)> {
        let base = self.base_catalog();
        if at >= base.committed() {
            return Vec::new();
        }
        base.snapshot.rewrites().filter(|(_, rewritten)| *rewritten > at).collect()
    }

    /// The oldest timestamp that a read with a bounded staleness may have.
    pub(super) fn oldest_within(&self, staleness: Duration) -> Timestamp {
        let at = self.tablets().now().earliest.minus(staleness).max(self.high_water.get());
        self.rewritten_after(at).into_iter().map(|(_, at)| at).fold(at, Timestamp::max)
    }

    /// Refuses a stale read of a rewritten table, whose new tablet has only some of the rows at that time.
    pub(super) fn check_not_rewritten(&self) -> Result<(), SqlError> {
        let Some(Reads::Stale(at)) = self.view.state().reads else { return Ok(()) };
        if !self.rewritten_after(at).iter().any(|(table, _)| self.view.reads.has_object(*table)) {
            return Ok(());
        }
        Err(SqlError::new(
            SqlState::SNAPSHOT_TOO_OLD,
            "a table was rewritten after the read timestamp",
        )
        .hint("Use AS OF SYSTEM TIME to read it with the definition of that time."))
    }

    /// A point in time as AS OF SYSTEM TIME takes it: a timestamp, or an interval back from now.
    pub(super) fn point_in_time(&self, value: &str) -> Result<Timestamp, SqlError> {
        let invalid = || {
            let message = format!("invalid read timestamp: \"{value}\"");
            SqlError::new(SqlState::INVALID_PARAMETER_VALUE, message)
                .hint("Give a timestamp, or an interval back from now such as '-10s'.")
        };
        self.check_not_isolated().map_err(|error| txn_error(&error))?;
        let now = self.resources.tablets.now();
        if let Some(back) = value.trim().strip_prefix('-') {
            return Ok(now.earliest.minus(duration(back).ok_or_else(invalid)?));
        }
        let at = match value.trim().parse::<Timestamp>() {
            Ok(at) => at,
            Err(_) => {
                let parsed = text::parse(PgType::Timestamptz, value, &self.format());
                let Ok(ScalarValue::TimestampMicrosecond(Some(micros), _)) = parsed else {
                    return Err(invalid());
                };
                let micros =
                    u64::try_from(micros).ok().and_then(|micros| micros.checked_mul(1_000));
                Timestamp::from_nanos(micros.ok_or_else(invalid)?)
            }
        };
        // Another node's clock may have been ahead; the read waits until the time has passed here.
        if at > now.latest.plus(SOON + self.resources.tablets.clock_margin()) {
            return Err(SqlError::new(
                SqlState::INVALID_PARAMETER_VALUE,
                "the read timestamp is in the future",
            )
            .detail(format!("It is {} now.", now.latest)));
        }
        Ok(at)
    }

    /// `SET meridian.min_read_timestamp`: what the session reads is no older, as if it had seen
    /// something of that time itself.
    pub(crate) fn see(&self, value: &str) -> Result<(), SqlError> {
        let at = self.point_in_time(value)?;
        self.high_water.raise(at);
        Ok(())
    }

    /// `SHOW meridian.min_read_timestamp`.
    pub(crate) fn has_seen(&self) -> String {
        match self.high_water.get() {
            Timestamp::MIN => String::new(),
            at => at.to_string(),
        }
    }
}
