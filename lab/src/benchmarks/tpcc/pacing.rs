//! What a terminal enters next, and when (clause 5.2): its deck of cards, keying and think times.

use std::time::Duration;

use super::{NEW_ORDER, TERMINALS};
use crate::rng::Chance;

/// Clause 5.2.4.2: the cards of each transaction type in a deck.
const CARDS: [u32; 5] = [10, 10, 1, 1, 1];

/// Clause 5.2.5.7: the keying time of each type, in seconds.
const KEYING: [u32; 5] = [18, 3, 2, 2, 2];

/// Clause 5.2.5.7: the mean think time after each type, in seconds.
const THINKING: [u32; 5] = [12, 12, 10, 5, 5];

/// After this long, about two decks, a terminal's phase no longer depends on how it started.
const MIXING: Duration = Duration::from_mins(15);

/// The cards that a terminal has not drawn yet.
#[derive(Debug, Default)]
pub(super) struct Deck(Vec<usize>);

/// A transaction type, and the waits around it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Turn {
    pub kind: usize,
    pub before: Duration,
    pub after: Duration,
}

fn seconds(count: u32) -> Duration {
    Duration::from_secs(count.into())
}

impl Deck {
    /// Draws a card at random. The cards go back when all have been drawn.
    fn card(&mut self, chance: &mut Chance) -> usize {
        if self.0.is_empty() {
            self.0.extend((0..).zip(CARDS).flat_map(|(kind, count)| (0..count).map(move |_| kind)));
        }
        self.0.swap_remove(chance.index(self.0.len()))
    }

    pub fn turn(&mut self, waits: bool, chance: &mut Chance) -> Turn {
        let kind = self.card(chance);
        if !waits {
            return Turn { kind, before: Duration::ZERO, after: Duration::ZERO };
        }
        // Clause 5.2.5.4: negative exponential, truncated at ten times the mean.
        let factor = (1.0 - chance.share()).recip().ln().min(10.0);
        let after = seconds(THINKING[kind]).mul_f64(factor);
        Turn { kind, before: seconds(KEYING[kind]), after }
    }

    /// The first turn of a terminal that is in the steady state of its cycle. It is number
    /// `terminal`, from 0, of the `terminals` of its warehouse.
    ///
    /// Independent starts would leave one in ten short runs of a warehouse without a New-Order, so
    /// the sample is stratified. In the steady state, a terminal enters a New-Order in each of the
    /// first three intervals of 4.76 s with a probability of a tenth. Here exactly one terminal in
    /// every full group of ten does.
    pub fn first_turn(&mut self, (terminal, terminals): (u64, u64), chance: &mut Chance) -> Turn {
        let deck: u32 = (0..CARDS.len()).map(|at| CARDS[at] * (KEYING[at] + THINKING[at])).sum();
        let interval = (seconds(deck) / CARDS[NEW_ORDER]).as_micros() / u128::from(TERMINALS);
        // A New-Order within these intervals is being keyed at the start, so it is the first turn.
        let intervals = seconds(KEYING[NEW_ORDER]).as_micros() / interval;
        let stratum = |turn: Turn| match turn.kind {
            NEW_ORDER => (turn.before.as_micros() / interval).min(intervals),
            _ => intervals,
        };
        let in_full_group = terminal / TERMINALS < terminals / TERMINALS;
        let wanted = u128::from(terminal % TERMINALS).min(intervals);
        loop {
            let turn = self.fast_forward(chance);
            if !in_full_group || stratum(turn) == wanted {
                return turn;
            }
        }
    }

    /// Plays turns for a long random time, and returns the next with the wait that remains of it.
    fn fast_forward(&mut self, chance: &mut Chance) -> Turn {
        let (start, mut now) = (MIXING.mul_f64(1.0 + chance.share()), Duration::ZERO);
        loop {
            let turn = self.turn(true, chance);
            now += turn.before;
            if let Some(before) = now.checked_sub(start) {
                return Turn { before, ..turn };
            }
            now += turn.after;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The transactions of each type that a warehouse enters between two times, in seconds.
    fn entered(terminals: u64, (from, until): (u32, u32), chance: &mut Chance) -> [u32; 5] {
        let mut counts = [0; 5];
        for terminal in 0..terminals {
            let mut deck = Deck::default();
            let mut turn = deck.first_turn((terminal, terminals), chance);
            let mut now = turn.before;
            while now < seconds(until) {
                counts[turn.kind] += u32::from(now >= seconds(from));
                now += turn.after;
                turn = deck.turn(true, chance);
                now += turn.before;
            }
        }
        counts
    }

    #[test]
    fn each_pass_through_a_deck_has_the_mix_in_another_order() {
        let (mut deck, mut chance) = (Deck::default(), Chance(1));
        let mut pass = || (0..23).map(|_| deck.card(&mut chance)).collect::<Vec<_>>();
        let (first, second) = (pass(), pass());
        assert_ne!(first, second);
        for cards in [first, second] {
            let count = |kind| cards.iter().filter(|card| **card == kind).count();
            assert_eq!([0, 1, 2, 3, 4].map(count), [10, 10, 1, 1, 1]);
        }
    }

    #[test]
    fn every_short_run_of_one_warehouse_has_new_orders() {
        for seed in 0..200 {
            assert!(entered(10, (2, 12), &mut Chance(seed))[NEW_ORDER] > 0, "seed {seed}");
        }
    }

    #[test]
    fn the_rate_is_steady_from_the_start() {
        // 4,760 terminals enter 1,000 New-Orders, 1,000 Payments and 300 others in 10 s.
        for terminals in [7, 10] {
            for from in [0, 10, 20] {
                let (mut chance, mut sum) = (Chance(terminals), [0; 3]);
                for _ in 0..4_760 / terminals {
                    let [orders, payments, a, b, c] =
                        entered(terminals, (from, from + 10), &mut chance);
                    sum = [sum[0] + orders, sum[1] + payments, sum[2] + a + b + c];
                }
                let steady = [900..1_100, 900..1_100, 240..360];
                let is_steady = steady.iter().zip(&sum).all(|(range, sum)| range.contains(sum));
                assert!(is_steady, "{terminals} terminals from {from} s: {sum:?}");
            }
        }
    }
}
