//! Decides when a node whose groups are all idle can skip a poll of its replicas.
//!
//! A poll finds work only after an input has changed: a log, a peer's liveness, or a group's heartbeats.
//! Some polls still run while none has, for work that only becomes due with time.

/// After this many polls without a change, only one in this many runs.
const POLLS: u32 = 8;

/// The same for a rest that has lasted for several election timeouts.
const LONG_POLLS: u32 = 32;

#[derive(Debug, Default)]
pub(super) struct Rest<T> {
    inputs: T,
    unchanged: u32,
}

impl<T: PartialEq> Rest<T> {
    pub(super) fn may_skip(&mut self, inputs: T) -> bool {
        self.unchanged = if self.inputs == inputs { self.unchanged.wrapping_add(1) } else { 0 };
        self.inputs = inputs;
        let skips = |polls| self.unchanged > polls && !self.unchanged.is_multiple_of(polls);
        skips(POLLS) || skips(LONG_POLLS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_idle_node_polls_seldom_and_a_change_ends_that_at_once() {
        let mut rest = Rest::default();
        let mut polls = |inputs: u8, rounds| (0..rounds).filter(|_| !rest.may_skip(inputs)).count();
        assert_eq!([polls(1, 9), polls(1, 24), polls(1, 320), polls(2, 9)], [9, 3, 10, 9]);
    }
}
