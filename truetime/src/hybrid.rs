//! A hybrid logical clock (Kulkarni et al., *Logical Physical Clocks*, OPODIS 2014), as a pure state
//! machine. Nanoseconds serve as its logical counter.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::{Timestamp, TtInterval};

/// How long a clock's ε counts after its node has last reported it.
const EPSILON_MEMORY: Duration = Duration::from_secs(10);
/// A received value that is this much beyond all bounds is ignored. Otherwise one broken clock would
/// carry all others beyond their leases.
const MAX_EXCESS: Duration = Duration::from_millis(500);

/// The state of a clock, which is also what messages carry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HybridClock {
    value: Timestamp,
    /// The largest ε of the physical clocks behind the value, and until when it counts.
    epsilon: (Duration, Timestamp),
    /// A bound on the smaller ones that count longer.
    successor: (Duration, Timestamp),
}

impl HybridClock {
    /// A value above all that this clock has returned or received, and at least the physical time.
    pub fn tick(&mut self, now: TtInterval) -> Timestamp {
        self.widen((now.epsilon(), now.latest.plus(EPSILON_MEMORY)), now);
        self.value = self.value.next().max(now.middle());
        self.value
    }

    /// Takes in the clock of another node.
    pub fn receive(&mut self, other: Self, now: TtInterval) {
        self.widen(other.epsilon, now);
        self.widen(other.successor, now);
        if other.value <= now.latest.plus(self.epsilon.0 + MAX_EXCESS) {
            self.raise(other.value);
        }
    }

    /// Makes all later values greater than `at`.
    pub fn raise(&mut self, at: Timestamp) {
        self.value = self.value.max(at);
    }

    /// How far any node's hybrid clock can be ahead of the true time, as of the last tick.
    #[must_use]
    pub fn largest_epsilon(&self) -> Duration {
        self.epsilon.0
    }

    fn widen(&mut self, other: (Duration, Timestamp), now: TtInterval) {
        let counts = |it: &(Duration, Timestamp)| it.1 >= now.earliest;
        let all = [self.epsilon, self.successor, other].into_iter().filter(counts);
        let largest = all.clone().max().unwrap_or_default();
        let later = all.filter(|it| it.1 > largest.1).reduce(|a, b| (a.0.max(b.0), a.1.max(b.1)));
        (self.epsilon, self.successor) = (largest, later.unwrap_or_default());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn around(middle: u64, epsilon: u64) -> TtInterval {
        let at = |millis| Timestamp::from_nanos(millis * 1_000_000);
        TtInterval { earliest: at(middle - epsilon), latest: at(middle + epsilon) }
    }

    #[test]
    fn a_clock_follows_a_faster_one_within_its_bound() {
        let [mut slow, mut fast, mut broken] = [HybridClock::default(); 3];
        let (now, sent) = (around(1_000, 1), fast.tick(around(1_050, 60)));
        broken.tick(around(9_000, 1));
        slow.receive(fast, now);
        slow.receive(broken, now);
        assert_eq!([slow.tick(now), slow.tick(now)], [sent.next(), sent.next().next()]);
        assert_eq!(slow.largest_epsilon(), Duration::from_millis(60));
        slow.tick(around(11_000, 30));
        slow.tick(around(11_200, 1));
        assert_eq!(slow.largest_epsilon(), Duration::from_millis(30));
        slow.tick(around(22_000, 1));
        assert_eq!(slow.largest_epsilon(), Duration::from_millis(1));
    }
}
