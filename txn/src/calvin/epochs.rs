//! When a sequencer closes its epochs, and what is in them: a pure state machine.
//!
//! While nobody has any input, nothing happens. As soon as one sequencer has some, the others have to say that they have
//! none in that epoch: they are told ([`Epochs::close_through`]), and close it at once. For a while after the last input
//! anywhere each sequencer closes every epoch by itself when it is over, so that nobody has to be told.
//!
//! The clock proposes an epoch's name. It is always later than the last one in the log, however wrong the clock is.
//! Sequencers whose clocks differ can thus each open a new epoch within one epoch's time. They slow down when that has
//! taken the epochs ahead of their clocks, because all inputs would otherwise expire.

use std::collections::VecDeque;
use std::time::Duration;

use meridian_truetime::Timestamp;

use super::calendar::Calendar;

/// For so long after the last input anywhere epochs are closed as they pass.
const LINGER: Duration = Duration::from_millis(500);

/// If the last epoch is this far ahead of the clock, the next one lasts a whole epoch length.
const MAX_LEAD: Duration = Duration::from_millis(500);
/// An entry has about so many bytes at most, unless a single input is larger.
const ENTRY: usize = 1 << 20;

/// What a sequencer's leader collects.
#[derive(Debug)]
pub(super) struct Epochs<I> {
    calendar: Calendar,
    /// The last epoch that is in the log, or on the way there.
    closed: Timestamp,
    /// What the clock showed when that was closed.
    closed_at: Timestamp,
    /// Each with its size.
    waiting: VecDeque<(I, usize)>,
    /// Others wait for this one to be closed.
    wanted: Timestamp,
    /// Until then epochs are closed as they pass.
    ticks_until: Timestamp,
}

impl<I> Epochs<I> {
    /// For a log in which `closed` is the last epoch.
    pub(super) fn new(calendar: Calendar, closed: Timestamp) -> Self {
        let (waiting, wanted, ticks_until) = (VecDeque::new(), closed, Timestamp::MIN);
        Self { calendar, closed, closed_at: Timestamp::MIN, waiting, wanted, ticks_until }
    }

    /// Takes an input in. True if others may have to be told of the present epoch.
    pub(super) fn add(&mut self, input: I, size: usize, now: Timestamp) -> bool {
        let first = self.waiting.is_empty();
        self.waiting.push_back((input, size));
        first && now >= self.ticks_until
    }

    /// Others wait for an epoch.
    pub(super) fn close_through(&mut self, epoch: Timestamp) {
        self.wanted = self.wanted.max(self.calendar.epoch_of(epoch));
    }

    /// Somebody's input in an epoch is in a log.
    pub(super) fn saw_input(&mut self, epoch: Timestamp) {
        self.close_through(epoch);
        self.ticks_until = self.ticks_until.max(epoch.plus(LINGER));
    }

    /// When the next epoch is to be closed; never, as things stand, if nobody has any input.
    pub(super) fn due(&self, now: Timestamp) -> Option<Timestamp> {
        if self.wanted > self.closed {
            return Some(now);
        }
        let ticks = !self.waiting.is_empty() || now < self.ticks_until;
        let mut due = self.calendar.next(self.calendar.epoch_of(now));
        // If the clock has been set back, `closed_at` says nothing.
        if self.closed > now.plus(MAX_LEAD) && self.closed_at <= due {
            due = due.max(self.closed_at.plus(self.calendar.length()));
        }
        ticks.then_some(due)
    }

    /// Closes an epoch, and with it all before; what is in it. To be called when it is due.
    pub(super) fn close(&mut self, now: Timestamp) -> Option<(Timestamp, Vec<I>)> {
        let (mut inputs, mut size) = (Vec::new(), 0);
        while inputs.len() < self.calendar.most()
            && let Some((_, next)) = self.waiting.front()
            && (inputs.is_empty() || size + next <= ENTRY)
        {
            size += next;
            inputs.extend(self.waiting.pop_front().map(|(input, _)| input));
        }
        let mut epoch = self.calendar.over(now).max(self.wanted);
        if !inputs.is_empty() {
            epoch = epoch.max(self.calendar.next(self.closed));
        }
        if epoch <= self.closed {
            return None;
        }
        (self.closed, self.closed_at) = (epoch, now);
        Some((epoch, inputs))
    }

    /// What was not logged.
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
    fn an_idle_sequencer_does_nothing_until_somebody_has_input() {
        let mut epochs = epochs(0);
        assert_eq!(epochs.due(ms(1_003)), None);
        assert!(epochs.add("a", 1, ms(1_003)), "the others have to be told");
        assert!(!epochs.add("b", 1, ms(1_004)));
        assert_eq!(epochs.due(ms(1_004)), Some(ms(1_010)));
        assert_eq!(epochs.close(ms(1_010)), Some((ms(1_000), vec!["a", "b"])));
        assert_eq!(epochs.due(ms(1_011)), None);
        // What it has logged itself it sees, too.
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
    fn what_is_too_much_for_one_entry_goes_into_the_next() {
        let mut epochs = epochs(0);
        for (input, size) in [("a", ENTRY + 1), ("b", 1), ("c", ENTRY - 1), ("d", 1)] {
            epochs.add(input, size, ms(1_000));
        }
        assert_eq!(epochs.close(ms(1_010)), Some((ms(1_000), vec!["a"])));
        assert_eq!(epochs.close(ms(1_010)), Some((ms(1_010), vec!["b", "c"])));
        assert_eq!(epochs.rest().collect::<Vec<_>>(), ["d"]);
    }
}
