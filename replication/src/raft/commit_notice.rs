//! Saves messages by sending the commit index with the next append.
//!
//! After each commit, openraft sends the followers an append without entries, a *commit notice*. In
//! a busy group, notices are half of all messages, although the next append would carry the same
//! commit index. If `StateMachine::followers_may_lag` allows it, a busy leader therefore holds a
//! notice back, and drops the notice when an append follows. This delays no commit. The only cost
//! is that followers apply an entry up to [`BUSY`] later.

use std::time::Duration;

use meridian_truetime::Moment;

/// A group is busy if its last two appends were at most `BUSY` apart. The leader then holds a
/// commit notice until `BUSY` after the last append.
pub(super) const BUSY: Duration = Duration::from_millis(10);

/// When the last two appends with entries were sent to one follower.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct AppendTimes([Option<Moment>; 2]);

impl AppendTimes {
    pub(super) fn record(&mut self, now: Moment) {
        self.0 = [self.0[1], Some(now)];
    }

    /// Until when a notice is held back, or `None` if it should be sent now.
    pub(super) fn hold_until(self, now: Moment) -> Option<Moment> {
        let [Some(before), Some(last)] = self.0 else { return None };
        (last.since(before) <= BUSY && now.since(last) < BUSY).then(|| last.plus(BUSY))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_notice_is_held_only_shortly_after_two_appends_in_quick_succession() {
        let ms = |ms: u64| Moment::from_nanos(ms * 1_000_000);
        let mut times = AppendTimes::default();
        for (append, notice, held) in
            [(0, 1, None), (50, 51, None), (53, 54, Some(63)), (55, 65, None), (70, 71, None)]
        {
            times.record(ms(append));
            assert_eq!(times.hold_until(ms(notice)), held.map(ms), "after {append} ms");
        }
    }
}
