//! How long large messages may keep the links between nodes busy.
//!
//! Fixed deadlines have room for messages of a few megabytes. A larger one, which only a very large
//! row makes, delays its own request and all that wait behind it, on any node. So its sender adds
//! the time that it needs on a slow link to a backlog and announces that, and every deadline is
//! extended by the backlog ([`Uncertainty::timeout`](crate::Uncertainty::timeout)).

use std::time::Duration;

use meridian_truetime::Moment;

/// Messages up to this size count for nothing.
pub(crate) const LARGE_MESSAGE: usize = 2 << 20;

/// The time allowed for a byte: a third of 50 Mbit/s, for a link that several transfers share.
const PER_BYTE: Duration = Duration::from_nanos(480);

/// On fast links the real backlog is far shorter than this estimate, which must not grow for ever.
const LONGEST: Duration = Duration::from_mins(1);

/// Until when large messages may be in transit.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Backlog {
    own: Moment,
    /// Kept apart, so that nodes do not prolong it by repeating it to each other.
    of_others: Moment,
}

impl Backlog {
    pub(crate) const EMPTY: Self = Self { own: Moment::START, of_others: Moment::START };

    /// This node sends a message of so many bytes.
    pub(crate) fn add(&mut self, now: Moment, bytes: usize) {
        let time = PER_BYTE.saturating_mul(u32::try_from(bytes).unwrap_or(u32::MAX));
        self.own = self.end().max(now).plus(time).min(now.plus(LONGEST));
    }

    /// Another node has announced its backlog.
    pub(crate) fn hear(&mut self, now: Moment, backlog: Duration) {
        if !backlog.is_zero() {
            self.of_others = self.of_others.max(now.plus(backlog.min(LONGEST)));
        }
    }

    /// What is left of this node's own.
    pub(crate) fn own(&self, now: Moment) -> Duration {
        self.own.since(now)
    }

    /// When all known transfers will be over, or were.
    pub(crate) fn end(&self) -> Moment {
        self.own.max(self.of_others)
    }
}
