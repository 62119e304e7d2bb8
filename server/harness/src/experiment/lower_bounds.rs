//! Analytic lower bounds on the latency of single-row statements (`docs/latency.md`).

use std::time::Duration;

use meridian_lab::experiments::{Operation, Settings};
use meridian_replication::net::Topology;
use meridian_txn::{CommitMethod, Protocol, TimestampSource};

/// Where a tablet's replicas are: nodes by their places, from 0.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Replicas {
    pub leader: usize,
    pub all: Vec<usize>,
}

/// Nodes are spread over the regions in turn.
pub(super) struct Map<'a> {
    pub topology: &'a Topology,
    pub protocol: Protocol,
    /// The leader of the system tablet, which is the timestamp oracle.
    pub system_leader: usize,
}

impl Map<'_> {
    fn way(&self, from: usize, to: usize) -> Duration {
        let regions = self.topology.regions().len();
        if from == to {
            Duration::ZERO
        } else {
            self.topology.one_way(from % regions, to % regions)
        }
    }

    fn there_and_back(&self, from: usize, to: usize) -> Duration {
        self.way(from, to) + self.way(to, from)
    }

    /// From the leader to the nearest others that make a majority with it, and back.
    fn quorum(&self, of: &Replicas) -> Duration {
        let others = of.all.iter().filter(|node| **node != of.leader);
        let mut trips: Vec<_> = others.map(|node| self.there_and_back(of.leader, *node)).collect();
        trips.sort_unstable();
        (of.all.len() / 2).checked_sub(1).and_then(|at| trips.get(at).copied()).unwrap_or_default()
    }

    /// What a statement takes at least that concerns one row in each of these tablets.
    pub fn lower_bound(
        &self,
        gateway: usize,
        tablets: &[Replicas],
        settings: &Settings,
    ) -> Duration {
        let trip = |tablet: &Replicas| self.there_and_back(gateway, tablet.leader);
        if self.protocol.mechanisms().is_none() {
            return self.sequenced(gateway, tablets, settings);
        }
        let farthest = tablets.iter().map(trip).max().unwrap_or_default();
        let nearest = |tablet: &Replicas| {
            tablet.all.iter().map(|node| self.there_and_back(gateway, *node)).min()
        };
        match settings.workload.operation.unwrap_or_default() {
            Operation::Read => self.fetch(gateway) + farthest,
            Operation::StaleRead => tablets.iter().filter_map(nearest).max().unwrap_or_default(),
            Operation::Insert => self.commit(gateway, tablets, settings),
            // The leader of all that it concerns runs the statement; else the gateway reads first.
            Operation::Update if tablets.iter().all(|other| other.leader == tablets[0].leader) => {
                let leader = tablets[0].leader;
                self.there_and_back(gateway, leader) + self.commit(leader, tablets, settings)
            }
            Operation::Update => farthest + self.commit(gateway, tablets, settings),
        }
    }

    /// The same where input is sequenced by the leaders of these groups, if it comes at the end of an epoch: each
    /// sequencer's part of that has to be logged and known here, or of the one before, if its turn comes later.
    fn sequenced(&self, gateway: usize, groups: &[Replicas], settings: &Settings) -> Duration {
        let known = |group: &Replicas| self.quorum(group) + self.way(group.leader, gateway);
        let home = groups.iter().enumerate().min_by_key(|(_, g)| self.way(gateway, g.leader));
        let home = home.map_or(0, |(place, _)| place);
        match settings.workload.operation.unwrap_or_default() {
            Operation::StaleRead => Duration::ZERO,
            Operation::Read => {
                let asked = |group: &Replicas| self.way(gateway, group.leader) + known(group);
                groups.iter().map(asked).max().unwrap_or_default()
            }
            Operation::Insert | Operation::Update => {
                let sent = groups.get(home).map(|group| self.way(gateway, group.leader));
                let closed = groups.iter().enumerate().map(|(place, group)| {
                    let earlier = if place > home { settings.epoch.0 } else { Duration::ZERO };
                    known(group).saturating_sub(earlier)
                });
                sent.unwrap_or_default() + closed.max().unwrap_or_default()
            }
        }
    }

    /// The time that a gateway needs to get a timestamp.
    fn fetch(&self, gateway: usize) -> Duration {
        match self.protocol.fixed_timestamps() {
            Some(TimestampSource::Oracle) => self.there_and_back(gateway, self.system_leader),
            _ => Duration::ZERO,
        }
    }

    fn commit(&self, gateway: usize, tablets: &[Replicas], settings: &Settings) -> Duration {
        let mechanisms = self.protocol.mechanisms().unwrap_or_default();
        let wait = match mechanisms.timestamps {
            TimestampSource::TrueTime => 2 * settings.epsilon.0,
            _ => Duration::ZERO,
        };
        let committed = if mechanisms.commit == CommitMethod::Parallel && tablets.len() > 1 {
            let vote = |it: &Replicas| self.there_and_back(gateway, it.leader) + self.quorum(it);
            tablets.iter().map(vote).fold(wait, Duration::max)
        } else {
            self.coordinated(gateway, tablets, wait)
        };
        self.fetch(gateway) + committed
    }

    /// A commit that the nearest leader decides, no sooner than `wait` after it is asked.
    fn coordinated(&self, gateway: usize, tablets: &[Replicas], wait: Duration) -> Duration {
        let nearest =
            tablets.iter().min_by_key(|tablet| self.there_and_back(gateway, tablet.leader));
        let Some(coordinator) = nearest else { return Duration::ZERO };
        let c = coordinator.leader;
        let votes = tablets.iter().filter(|tablet| !std::ptr::eq(*tablet, coordinator));
        let votes = votes.map(|tablet| {
            self.way(gateway, tablet.leader) + self.quorum(tablet) + self.way(tablet.leader, c)
        });
        let asked = self.way(gateway, c);
        let logged = votes.max().unwrap_or_default().max(asked) + self.quorum(coordinator);
        logged.max(asked + wait) + self.way(c, gateway)
    }
}

#[cfg(test)]
mod tests {
    use meridian_lab::experiments::Span;

    use super::*;

    #[test]
    fn they_are_those_of_the_page_about_latency() {
        let topology = Topology::load("us-eu-3").expect("shipped");
        let tablets = [0, 1, 2].map(|leader| Replicas { leader, all: vec![0, 1, 2] });
        let mut settings = Settings::default();
        let mut floor = |gateway, tablets: &[Replicas], protocol, epsilon| {
            settings.epsilon = Span(Duration::from_millis(epsilon));
            let map = Map { topology: &topology, protocol, system_leader: 0 };
            map.lower_bound(gateway, tablets, &settings).as_millis()
        };
        assert_eq!(floor(0, &tablets[..1], Protocol::TwoPhase, 40), 64);
        assert_eq!(floor(0, &tablets[..1], Protocol::CommitWait, 40), 80);
        assert_eq!(floor(1, &tablets[..1], Protocol::CommitWait, 4), 130);
        assert_eq!(floor(1, &tablets, Protocol::TwoPhase, 4), 276);
        assert_eq!(floor(0, &tablets, Protocol::CommitWait, 16), 196);
        assert_eq!(floor(0, &tablets, Protocol::Optimistic, 16), 196);
        assert_eq!(floor(0, &tablets, Protocol::ParallelCommit, 100), 200);
        assert_eq!(floor(1, &tablets[..1], Protocol::ParallelCommit, 100), 266);
        assert_eq!(floor(0, &tablets, Protocol::Hlc, 100), 132);
        assert_eq!(floor(1, &tablets, Protocol::Oracle, 100), 66 + 210);
        // What us-west has logged with us-east, in the epoch of 10 ms before.
        assert_eq!(floor(0, &tablets, Protocol::Calvin, 16), 66 + 33 - 10);
        assert_eq!(floor(2, &tablets, Protocol::Calvin, 16), 66 + 73);
    }
}
