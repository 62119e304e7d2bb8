//! Decides when a sequencer closes its epochs, and which inputs they contain: a pure state machine.
//! An *input* is a transaction or a maintenance task. To *close* an epoch is to log it with its
//! inputs, after which it can get no more.
//!
//! An idle cluster closes no epochs. When one sequencer gets input, the others are asked to close
//! that epoch too ([`Epochs::close_through`]). For a while after the last input in any region, each
//! sequencer closes every epoch when it ends, which saves those requests.
//!
//! A sequencer picks the next epoch by its clock, but must pick one after the last logged epoch,
//! even if its clock is behind. Sequencers with different clocks can therefore each begin a new
//! epoch within one epoch length, so that epochs advance faster than real time. A sequencer slows
//! down when the epochs are more than `MAX_LEAD` ahead of its clock. Otherwise inputs would expire:
//! each names the last epoch in which it may be logged, and has no effect in a later one.

use std::collections::VecDeque;
use std::time::Duration;

use meridian_truetime::Timestamp;

use super::calendar::Calendar;

/// For this long after the last input in any region, the leader closes every epoch without being
/// asked.
const LINGER: Duration = Duration::from_millis(500);

/// If the last closed epoch is more than this far ahead of the clock, the leader waits a whole
/// epoch length before it closes the next, unless another node waits for that epoch.
const MAX_LEAD: Duration = Duration::from_millis(500);
/// The size limit of a log entry in bytes. A single input may exceed it.
const MAX_ENTRY_BYTES: usize = 1 << 20;

/// The inputs that a sequencer's leader has collected, and the state that decides when it logs
/// them.
#[derive(Debug)]
pub(super) struct Epochs<I> {
    calendar: Calendar,
    /// The last epoch that was proposed to the log.
    closed: Timestamp,
    /// The clock's time when `closed` was proposed.
    closed_at: Timestamp,
    /// The inputs for the next epochs, each with its size.
    waiting: VecDeque<(I, usize)>,
    /// The latest epoch that another node waits for.
    wanted: Timestamp,
    /// Until this time, even empty epochs are closed when they end.
    ticks_until: Timestamp,
}

impl<I> Epochs<I> {
    /// Creates the state of a new leader, whose log ends with the epoch `closed`.
    pub(super) fn new(calendar: Calendar, closed: Timestamp) -> Self {
        let (waiting, wanted, ticks_until) = (VecDeque::new(), closed, Timestamp::MIN);
        Self { calendar, closed, closed_at: Timestamp::MIN, waiting, wanted, ticks_until }
    }

    /// Adds an input. Returns true if the other sequencers may be idle, and must be asked to close
    /// the current epoch.
    pub(super) fn add(&mut self, input: I, size: usize, now: Timestamp) -> bool {
        let first = self.waiting.is_empty();
        self.waiting.push_back((input, size));
        first && now >= self.ticks_until
    }

    /// Records that another node waits for this epoch.
    pub(super) fn close_through(&mut self, epoch: Timestamp) {
        self.wanted = self.wanted.max(self.calendar.epoch_of(epoch));
    }

    /// Records that some sequencer has logged input in this epoch.
    pub(super) fn saw_input(&mut self, epoch: Timestamp) {
        self.close_through(epoch);
        self.ticks_until = self.ticks_until.max(epoch.plus(LINGER));
    }

    /// When to close the next epoch; `None` while the cluster is idle.
    pub(super) fn due(&self, now: Timestamp) -> Option<Timestamp> {
        if self.wanted > self.closed {
            return Some(now);
        }
        let ticks = !self.waiting.is_empty() || now < self.ticks_until;
        let mut due = self.calendar.next(self.calendar.epoch_of(now));
        // Slow down if the epochs are far ahead of the clock: leave a whole epoch length between
        // the last close and the next. The second condition avoids a long wait after the clock has
        // been set back, which leaves `closed_at` in the future.
        if self.closed > now.plus(MAX_LEAD) && self.closed_at <= due {
            due = due.max(self.closed_at.plus(self.calendar.length()));
        }
        ticks.then_some(due)
    }

    /// Closes the epoch that is due, and with it all earlier ones. Returns the epoch with its
    /// inputs for the caller to log, or `None` if that epoch is already closed.
    pub(super) fn close(&mut self, now: Timestamp) -> Option<(Timestamp, Vec<I>)> {
        let (mut inputs, mut size) = (Vec::new(), 0);
        while inputs.len() < self.calendar.max_inputs()
            && let Some((_, next)) = self.waiting.front()
            && (inputs.is_empty() || size + next <= MAX_ENTRY_BYTES)
        {
            size += next;
            inputs.extend(self.waiting.pop_front().map(|(input, _)| input));
        }
        let mut epoch = self.calendar.last_ended(now).max(self.wanted);
        if !inputs.is_empty() {
            epoch = epoch.max(self.calendar.next(self.closed));
        }
        if epoch <= self.closed {
            return None;
        }
        (self.closed, self.closed_at) = (epoch, now);
        Some((epoch, inputs))
    }

    /// The inputs that were not logged.
    pub(super) fn rest(self) -> impl Iterator<Item = I> {
        self.waiting.into_iter().map(|(input, _)| input)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ms(millis: u64) -> Timestamp {
        Timestamp::from_micros(millis * 1_000)
    }

    fn epochs(closed: u64) -> Epochs<&'static str> {
        Epochs::new(Calendar::new(Duration::from_millis(10), 3), ms(closed))
    }

    #[test]
    fn an_idle_sequencer_closes_no_epochs() {
        let mut epochs = epochs(0);
        assert_eq!(epochs.due(ms(1_003)), None);
        assert!(epochs.add("a", 1, ms(1_003)), "the others have to be told");
        assert!(!epochs.add("b", 1, ms(1_004)));
        assert_eq!(epochs.due(ms(1_004)), Some(ms(1_010)));
        assert_eq!(epochs.close(ms(1_010)), Some((ms(1_000), vec!["a", "b"])));
        assert_eq!(epochs.due(ms(1_011)), None);
        // The leader is also notified of its own logged input.
        epochs.saw_input(ms(1_000));
        assert_eq!(epochs.due(ms(1_011)), Some(ms(1_020)));
        assert_eq!(epochs.close(ms(1_020)), Some((ms(1_010), vec![])));
        assert!(!epochs.add("c", 1, ms(1_021)), "the others close each epoch, too");
        assert_eq!(epochs.close(ms(1_030)), Some((ms(1_020), vec!["c"])));
        assert_eq!(epochs.due(ms(1_600)), None);
    }

    #[test]
    fn busy_sequencers_with_different_clocks_stay_near_the_time() {
        let mut all = [0, 3, 6].map(|offset| (offset, epochs(0), None));
        let (mut newest, mut logged) = (Timestamp::MIN, 0);
        for time in 1_000..6_000 {
            for (offset, epochs, timer) in &mut all {
                let now = ms(time + *offset);
                epochs.add("a", 1, now);
                epochs.saw_input(newest);
                if [*timer, epochs.due(now)].into_iter().flatten().any(|due| due <= now) {
                    let (epoch, inputs) = epochs.close(now).unwrap();
                    (newest, logged) = (newest.max(epoch), logged + inputs.len());
                }
                *timer = epochs.due(now);
            }
            assert!(newest < ms(time + 50).plus(MAX_LEAD), "{newest} at {time} ms");
        }
        assert!(logged > 14_900, "{logged}");
    }

    #[test]
    fn an_epoch_that_others_wait_for_is_closed_at_once() {
        let mut epochs = epochs(900);
        epochs.close_through(ms(1_000));
        assert_eq!(epochs.due(ms(1_002)), Some(ms(1_002)));
        epochs.add("a", 1, ms(1_002));
        assert_eq!(epochs.close(ms(1_002)), Some((ms(1_000), vec!["a"])));
        epochs.close_through(ms(1_000));
        assert_eq!(epochs.due(ms(1_002)), None);
    }

    #[test]
    fn a_clock_that_is_behind_only_names_epochs_late() {
        let mut epochs = epochs(5_000);
        epochs.add("a", 1, ms(1_002));
        assert_eq!(epochs.due(ms(1_002)), Some(ms(1_010)));
        assert_eq!(epochs.close(ms(1_010)), Some((ms(5_010), vec!["a"])));
        epochs.saw_input(ms(5_010));
        assert_eq!(epochs.close(ms(1_020)), None, "it is closed already");
        epochs.add("b", 1, ms(1_021));
        assert_eq!(epochs.close(ms(1_030)), Some((ms(5_020), vec!["b"])));
    }

    #[test]
    fn inputs_beyond_the_size_limit_go_into_the_next_epoch() {
        let mut epochs = epochs(0);
        for (input, size) in
            [("a", MAX_ENTRY_BYTES + 1), ("b", 1), ("c", MAX_ENTRY_BYTES - 1), ("d", 1)]
        {
            epochs.add(input, size, ms(1_000));
        }
        assert_eq!(epochs.close(ms(1_010)), Some((ms(1_000), vec!["a"])));
        assert_eq!(epochs.close(ms(1_010)), Some((ms(1_010), vec!["b", "c"])));
        assert_eq!(epochs.rest().collect::<Vec<_>>(), ["d"]);
    }
}
