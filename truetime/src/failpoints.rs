//! Failpoints: named steps of the protocols, which a simulation counts and can delay.
//!
//! The worst bugs of a protocol need an event between two steps that usually follow each other at
//! once. The code therefore names its steps ([`points!`](crate::points)) and passes them with
//! [`EnvironmentExt::reach`](crate::EnvironmentExt::reach). After
//! [`World::hold_up`](crate::World::hold_up), a virtual world makes a few points *slow*, different
//! ones in each run, and a task that reaches one may be delayed. This follows `FoundationDB`'s
//! "buggify" (Zhou et al., SIGMOD 2021, section 4).
//!
//! The counts show which steps a campaign has covered. Leaders also record until when they may act
//! ([`Environment::acts`](crate::Environment::acts)), so that a checker that knows the true time
//! can detect two at once. In real time all of this does nothing.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use futures::channel::oneshot;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::moment::Moment;
use crate::timestamp::Timestamp;

/// Names marked points, as constants with a sentence each, and lists them in `ALL`.
#[macro_export]
macro_rules! points {
    ($($name:ident: $sentence:literal,)*) => {
        $(#[doc = $sentence] pub const $name: &str = $sentence;)*
        /// All of them.
        pub const ALL: &[&str] = &[$($name),*];
    };
}

/// One in so many points is slow.
const SLOW: u32 = 4;

/// The probability of a delay at a slow point.
const HELD_UP: f64 = 0.15;

/// For how long, at most.
const LONGEST: Duration = Duration::from_millis(400);

/// The leader of a group in a term.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Leader {
    /// The group's number.
    pub group: u64,
    /// The term.
    pub term: u64,
    /// The node's number.
    pub node: u64,
}

/// A failpoint was reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Passed {
    /// When.
    pub at: Moment,
    /// The label of the environment ([`World::node`](crate::World::node)).
    pub label: u64,
    /// Where: a sentence.
    pub point: &'static str,
}

/// The failpoints that were reached in one world.
#[derive(Debug, Default)]
pub(crate) struct Failpoints(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    reached: BTreeMap<&'static str, u64>,
    followed: Option<Vec<Passed>>,
    /// Points at which the next task is delayed, and who is told of it.
    holds: Vec<(&'static str, Duration, oneshot::Sender<Passed>)>,
    /// From when on each leader has acted, and until when it could have gone on.
    acted: BTreeMap<Leader, (Timestamp, Timestamp)>,
    /// Whether anybody is held up, and where.
    chance: Option<(StdRng, BTreeMap<&'static str, bool>)>,
}

impl State {
    fn cease(&mut self, group: u64, node: u64, now: Timestamp) {
        let own = self.acted.iter_mut().filter(|(of, _)| (of.group, of.node) == (group, node));
        for (_, (_, end)) in own {
            *end = now.min(*end);
        }
    }
}

impl Failpoints {
    fn with<T>(&self, work: impl FnOnce(&mut State) -> T) -> T {
        work(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }

    pub(crate) fn hold_up(&self, seed: u64) {
        self.with(|state| state.chance = Some((StdRng::seed_from_u64(seed), BTreeMap::new())));
    }

    pub(crate) fn hold_next(
        &self,
        point: &'static str,
        time: Duration,
    ) -> oneshot::Receiver<Passed> {
        let (sender, receiver) = oneshot::channel();
        self.with(|state| state.holds.push((point, time, sender)));
        receiver
    }

    pub(crate) fn follow(&self) {
        self.with(|state| state.followed = Some(Vec::new()));
    }

    pub(crate) fn followed(&self) -> Vec<Passed> {
        self.with(|state| state.followed.clone().unwrap_or_default())
    }

    pub(crate) fn reached(&self) -> BTreeMap<&'static str, u64> {
        self.with(|state| state.reached.clone())
    }

    pub(crate) fn acted(&self) -> BTreeMap<Leader, (Timestamp, Timestamp)> {
        self.with(|state| state.acted.clone())
    }

    /// A leader acts, and may until then.
    pub(crate) fn acts(&self, leader: Leader, now: Timestamp, until: Timestamp) {
        self.with(|state| {
            if !state.acted.contains_key(&leader) {
                // What it was before on the same node, it knows to be over.
                state.cease(leader.group, leader.node, now);
            }
            let (_, end) = state.acted.entry(leader).or_insert((now, now));
            *end = until.max(*end);
        });
    }

    /// The leader of a group on a node stops acting, until it records a new interval.
    pub(crate) fn ceases(&self, group: u64, node: u64, now: Timestamp) {
        self.with(|state| state.cease(group, node, now));
    }

    /// Counts a pass, and returns its delay.
    pub(crate) fn pass(&self, passed: Passed) -> Option<Duration> {
        let point = passed.point;
        self.with(|state| {
            if let Some(followed) = &mut state.followed {
                followed.push(passed);
            }
            *state.reached.entry(point).or_default() += 1;
            for (_, time, sender) in state.holds.extract_if(.., |it| it.0 == point) {
                if sender.send(passed).is_ok() {
                    return Some(time);
                }
            }
            let (rng, slow) = state.chance.as_mut()?;
            let slow = slow.entry(point).or_insert_with(|| rng.random_ratio(1, SLOW));
            let held_up = *slow && rng.random_bool(HELD_UP);
            held_up.then(|| rng.random_range(Duration::ZERO..LONGEST))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    points! { FIRST: "the first", SECOND: "the second", }

    #[test]
    fn a_leader_may_act_until_its_lease_ends_or_it_ceases() {
        let (failpoints, at) = (Failpoints::default(), Timestamp::from_nanos);
        let leader = |term, node| Leader { group: 7, term, node };
        failpoints.acts(leader(1, 1), at(10), at(30));
        failpoints.acts(leader(1, 1), at(20), at(40));
        assert_eq!(failpoints.acted(), BTreeMap::from([(leader(1, 1), (at(10), at(40)))]));
        failpoints.ceases(7, 2, at(21));
        failpoints.ceases(8, 1, at(21));
        failpoints.acts(leader(2, 1), at(25), at(25));
        failpoints.acts(leader(2, 1), at(26), at(50));
        failpoints.ceases(7, 1, at(28));
        let expected = [(leader(1, 1), (at(10), at(25))), (leader(2, 1), (at(25), at(28)))];
        assert_eq!(failpoints.acted(), BTreeMap::from(expected));
    }

    #[test]
    fn few_points_are_slow_and_all_are_counted() {
        let mut slow = [0, 0];
        for seed in 0..400 {
            let failpoints = Failpoints::default();
            let pass = |point| failpoints.pass(Passed { at: Moment::START, label: 1, point });
            assert_eq!(pass(FIRST), None);
            failpoints.hold_up(seed);
            for (point, slow) in ALL.iter().zip(&mut slow) {
                let held_up = (0..100).filter_map(|_| pass(point)).collect::<Vec<_>>();
                assert!(held_up.len() < 40 && held_up.iter().all(|time| *time < LONGEST));
                *slow += usize::from(!held_up.is_empty());
            }
            assert_eq!(failpoints.reached(), BTreeMap::from([(FIRST, 101), (SECOND, 100)]));
        }
        assert!(slow.iter().all(|times| (60..140).contains(times)), "{slow:?}");
    }
}
