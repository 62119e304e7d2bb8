//! Points in a node's monotonic time.

use std::time::Duration;

use crate::timestamp::nanos;

/// A point on the world's steady clock, in nanoseconds since the world began. It measures
/// durations and sets timers; it says nothing of the calendar, and no node's clock fault moves it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Moment(u64);

impl Moment {
    /// When the world began.
    pub const START: Moment = Moment(0);

    /// `nanos` nanoseconds after the world began.
    #[must_use]
    pub const fn from_nanos(nanos: u64) -> Self {
        Self(nanos)
    }

    /// Nanoseconds since the world began.
    #[must_use]
    pub const fn as_nanos(self) -> u64 {
        self.0
    }

    /// The moment `by` later; saturates.
    #[must_use]
    pub fn plus(self, by: Duration) -> Self {
        Self(self.0.saturating_add(nanos(by)))
    }

    /// How much later this is than `earlier`; zero if it isn't.
    #[must_use]
    pub const fn since(self, earlier: Moment) -> Duration {
        Duration::from_nanos(self.0.saturating_sub(earlier.0))
    }
}
