//! Unit tests, golden scripts, and a check on random histories that leases are disjoint.

mod model;
mod script;

use model::Model;
use rand::rngs::StdRng;
use rand::{Rng, RngExt, SeedableRng};

use super::*;

fn at(millis: u64) -> Timestamp {
    Timestamp::from_nanos(millis * 1_000_000)
}

fn now(earliest: u64, latest: u64) -> TtInterval {
    TtInterval { earliest: at(earliest), latest: at(latest) }
}

fn node(number: u64) -> NodeId {
    NodeId::new(number)
}

#[test]
fn a_promise_is_no_longer_than_a_lease_and_never_shortened() {
    let mut promises = Promises::new(Duration::from_millis(100));
    assert_eq!(promises.promise(now(200, 210), node(1), 7, at(400)), Some(at(300)));
    assert_eq!(promises.promise(now(201, 211), node(1), 7, at(250)), Some(at(300)));
    assert_eq!(promises.promise(now(202, 212), node(1), 8, at(250)), Some(at(250)));
}

#[test]
fn a_shorter_length_holds_only_when_longer_promises_have_run_out() {
    let mut promises = Promises::new(Duration::from_millis(500));
    assert_eq!(promises.promise(now(200, 210), node(1), 7, at(900)), Some(at(700)));
    promises.set_length(Duration::from_millis(100));
    assert_eq!(promises.promise(now(300, 310), node(2), 7, at(900)), Some(at(400)));
    assert!(!promises.are_within_length(now(599, 609)));
    assert!(promises.are_within_length(now(600, 610)));

    let mut restarted = Promises::after_restart(now(200, 210), Duration::from_millis(500));
    restarted.set_length(Duration::from_millis(100));
    assert!(!restarted.are_within_length(now(609, 619)), "the forgotten ones count too");
    assert!(restarted.are_within_length(now(610, 620)));
}

#[test]
fn a_leader_resumes_only_after_its_latest_relinquishment() {
    let mut tenure = Tenure::default();
    tenure.begin(4, at(100));
    assert!(tenure.reserve(now(110, 120), 4, at(130), at(200)));
    tenure.relinquish(Some(4));
    let count = tenure.relinquish_count();
    tenure.relinquish(Some(4));
    assert!(!tenure.resume(4, count), "for another candidate");
    tenure.begin(4, at(140));
    assert!(!tenure.reserve(now(110, 120), 4, at(131), at(200)), "the term stays relinquished");
    assert_eq!(tenure.begin(5, at(120)), at(130), "what it did itself");
    assert!(!tenure.resume(4, tenure.relinquish_count()), "in another term");
    assert!(!tenure.reserve(now(110, 120), 4, at(140), at(200)), "for the earlier one");
    assert!(tenure.reserve(now(110, 120), 5, at(140), at(200)));
}

#[test]
fn a_term_that_was_relinquished_early_is_never_served() {
    let mut tenure = Tenure::default();
    tenure.relinquish(Some(4));
    tenure.begin(4, at(100));
    assert!(!tenure.reserve(now(110, 120), 4, at(130), at(200)));
    tenure.relinquish(Some(5));
    let count = tenure.relinquish_count();
    assert!(!tenure.resume(5, count), "it has not begun");
    tenure.begin(5, at(100));
    assert!(tenure.reserve(now(110, 120), 5, at(130), at(200)), "it had not voted for the other");
}

struct Simulation {
    model: Model,
    /// The clocks' uncertainty, in milliseconds.
    epsilon: u64,
    true_time: u64,
    /// The term and the timestamp of the last successful `Model::reserve` call by any leader.
    last: (u64, Timestamp),
    acted: u64,
}

impl Simulation {
    fn new(rng: &mut StdRng) -> Self {
        let epsilon = [5, 20, 60][rng.random_range(0..3)];
        let lease = Duration::from_millis(rng.random_range(50..250));
        let model = Model::new(rng.random_range(3..6), lease);
        Self { model, epsilon, true_time: 1_000, last: (0, Timestamp::MIN), acted: 0 }
    }

    /// A random interval that contains the true time.
    fn clock(&self, dice: u64) -> TtInterval {
        let below = dice % (self.epsilon + 1);
        now(self.true_time - below, self.true_time + dice / 64 % (self.epsilon + 1))
    }

    fn step(&mut self, rng: &mut StdRng) {
        let (what, which, dice) =
            (rng.random_range(0..20), rng.random_range(0..1_000), rng.next_u64());
        let clock = self.clock(dice);
        let model = &mut self.model;
        let (one, messages) = (which % model.members.len(), model.messages.len());
        match what {
            0..=1 => self.true_time += dice % 8,
            2..=12 if messages > 0 => {
                let message = model.messages.swap_remove(which % messages);
                // Some messages are duplicated.
                if dice % 7 == 0 {
                    model.messages.push(message.clone());
                }
                model.deliver(message, clock);
            }
            13 if messages > 0 => drop(model.messages.swap_remove(which % messages)),
            14 => model.heartbeat(one, clock),
            15 if dice % 8 == 0 => model.campaign(one),
            // A node gives up all its leader leases by starting a new liveness epoch. A real node
            // does this when it closes a leader's replica.
            16 if dice % 16 == 1 => model.next_epoch(one),
            16 if dice % 64 == 0 => model.restart(one, clock),
            17 if dice % 16 == 0 && model.members[one].elected => drop(model.relinquish(one)),
            18 if dice % 32 == 0 => {
                model.set_lease(one, clock, Duration::from_millis(50 + dice / 32 % 250));
            }
            _ => {
                model.begin(one, clock);
                self.act(one, clock);
            }
        }
    }

    fn act(&mut self, one: usize, clock: TtInterval) {
        // Try to use the lease even if node `one` was deposed, because a real leader may not know
        // that it has a successor.
        let tenure = self.model.members[one].tenure;
        let (term, at) = (tenure.term(), clock.latest.max(tenure.highest_reserved().next()));
        if self.model.reserve(one, clock, at) {
            assert!(term >= self.last.0, "term {term} acts after {}", self.last.0);
            assert!(at > self.last.1, "term {term} takes {at} after {:?}", self.last);
            self.acted += u64::from(term > self.last.0);
            self.last = (term, at);
        }
    }
}

#[test]
fn leases_are_disjoint_whatever_the_clocks_say_inside_their_bound() {
    simulate_leases(100);
}

#[test]
#[ignore = "long: .ci/full runs it"]
fn leases_are_disjoint_with_many_seeds() {
    simulate_leases(1_000);
}

fn simulate_leases(seeds: u64) {
    let (mut leaders, mut released, mut resumed) = (0, 0, 0);
    for seed in 0..seeds {
        let mut rng = StdRng::seed_from_u64(seed);
        let mut simulation = Simulation::new(&mut rng);
        for _ in 0..8_000 {
            simulation.step(&mut rng);
        }
        leaders += simulation.acted;
        released += simulation.model.released;
        resumed += simulation.model.resumed;
    }
    // The runs must have exercised leader changes, transfers and refused votes.
    assert!(
        leaders > seeds * 3 / 2 && released > seeds / 2 && resumed > seeds / 2,
        "{leaders} leaders, {released} released, {resumed} resumed"
    );
}
