//! Decides when a log is purged because of its size. openraft itself only counts entries.

use std::time::Duration;

use meridian_truetime::Moment;

/// A purge is due as soon as `LogSize` exceeds this many bytes.
const MAX_BYTES: u64 = 64 << 20;

/// A purge is also due once `LogSize` has stayed above this many bytes for [`LINGER`], so that the
/// log of an idle group shrinks.
pub(super) const IDLE_BYTES: u64 = 4 << 20;
const LINGER: Duration = Duration::from_secs(30);

/// How long a purge is delayed, so that followers can get the entries instead of a snapshot.
pub(super) const CATCH_UP: Duration = Duration::from_secs(5);

/// The size of the commands that were applied since the log was last purged because of its size.
#[derive(Debug, Default)]
pub(super) struct LogSize {
    bytes: u64,
    /// Since when `bytes` has exceeded [`IDLE_BYTES`].
    large_since: Option<Moment>,
}

impl LogSize {
    pub(super) fn add(&mut self, bytes: u64) {
        self.bytes += bytes;
    }

    /// Returns whether a purge is due, and if so restarts the count.
    pub(super) fn reset_if_due(&mut self, now: Moment) -> bool {
        let is_due = self.bytes > MAX_BYTES
            || self.bytes > IDLE_BYTES && now.since(*self.large_since.get_or_insert(now)) >= LINGER;
        if is_due {
            *self = Self::default();
        }
        is_due
    }
}
