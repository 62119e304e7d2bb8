//! A model of one group's voters and their messages. It uses the lease state machines as
//! `raft::group_lease` does, with just enough of Raft to elect leaders. `raft::lease` defines
//! promises, epochs and group heartbeats.

use std::time::Duration;

use meridian_truetime::{Timestamp, TtInterval};

use super::super::{Binding, PriorLeases, Promise, Promises, ReceivedPromises, Tenure};
use super::node;
use crate::raft::liveness::{Epoch, Incarnation};

/// A message on its way.
#[derive(Clone, Debug)]
pub(super) enum Message {
    Ask {
        from: usize,
        to: usize,
        epoch: Epoch,
        until: Timestamp,
    },
    Promised {
        by: usize,
        incarnation: Incarnation,
        to: usize,
        epoch: Epoch,
        until: Option<Timestamp>,
    },
    Heartbeat {
        from: usize,
        to: usize,
        term: u64,
        epoch: Epoch,
    },
    HeartbeatAck {
        by: usize,
        incarnation: Incarnation,
        to: usize,
        term: u64,
        epoch: Epoch,
    },
    RequestVote {
        from: usize,
        to: usize,
        term: u64,
    },
    Vote {
        by: usize,
        to: usize,
        term: u64,
        prior: PriorLeases,
    },
    Relinquish {
        from: usize,
        to: usize,
        term: u64,
        taken: Timestamp,
    },
    /// A message from replica `at` to itself: Raft has refused a vote request. A leader stops
    /// serving before Raft handles such a request, and may resume when this message arrives.
    Refused {
        at: usize,
        term: u64,
        count: u64,
    },
}

impl Message {
    /// The sender and the receiver.
    pub(super) fn ends(&self) -> (usize, usize) {
        match *self {
            Self::Ask { from, to, .. }
            | Self::Heartbeat { from, to, .. }
            | Self::RequestVote { from, to, .. }
            | Self::Relinquish { from, to, .. } => (from, to),
            Self::Promised { by, to, .. }
            | Self::HeartbeatAck { by, to, .. }
            | Self::Vote { by, to, .. } => (by, to),
            Self::Refused { at, .. } => (at, at),
        }
    }
}

/// A node with its replica.
pub(super) struct Member {
    promises: Promises,
    promised: ReceivedPromises,
    epoch: Epoch,
    incarnation: Incarnation,
    /// The Raft term, which survives a restart.
    term: u64,
    binding: Binding,
    votes: Vec<usize>,
    pub(super) prior: PriorLeases,
    pub(super) elected: bool,
    pub(super) leads: bool,
    supporters: Vec<(usize, Incarnation)>,
    pub(super) tenure: Tenure,
    /// The stored bound on the length of the node's lease promises. The bound survives a restart.
    recorded: Duration,
}

impl Member {
    fn new(promises: Promises, epoch: Epoch, term: u64, recorded: Duration) -> Self {
        Self {
            promises,
            promised: ReceivedPromises::new(epoch),
            epoch,
            incarnation: epoch,
            term,
            binding: Binding::default(),
            votes: Vec::new(),
            prior: PriorLeases::NONE,
            elected: false,
            leads: false,
            supporters: Vec::new(),
            tenure: Tenure::default(),
            recorded,
        }
    }
}

pub(super) struct Model {
    pub(super) members: Vec<Member>,
    pub(super) messages: Vec<Message>,
    lease: Duration,
    epochs: Epoch,
    /// The number of delivered `Relinquish` messages.
    pub(super) released: u64,
    pub(super) resumed: u64,
}

impl Model {
    pub(super) fn new(voters: u64, lease: Duration) -> Self {
        let members = (0..voters).map(|number| Member::new(Promises::new(lease), number, 0, lease));
        let (members, messages) = (members.collect(), Vec::new());
        Self { members, messages, lease, epochs: 100, released: 0, resumed: 0 }
    }

    /// Node `one` asks all nodes, including itself, for a lease promise. If it is the leader, it
    /// also sends its group heartbeat.
    pub(super) fn heartbeat(&mut self, one: usize, clock: TtInterval) {
        let Member { epoch, leads, term, .. } = self.members[one];
        let until = clock.earliest.plus(self.lease);
        for to in 0..self.members.len() {
            self.messages.push(Message::Ask { from: one, to, epoch, until });
            if leads {
                self.messages.push(Message::Heartbeat { from: one, to, term, epoch });
            }
        }
    }

    pub(super) fn campaign(&mut self, one: usize) {
        let member = &mut self.members[one];
        member.term += 1;
        let term = member.term;
        (member.leads, member.elected, member.votes) = (false, false, vec![one]);
        member.prior = PriorLeases::NONE;
        for to in (0..self.members.len()).filter(|to| *to != one) {
            self.messages.push(Message::RequestVote { from: one, to, term });
        }
    }

    /// Node `one` starts a new liveness epoch, which voids the lease promises that it has received.
    pub(super) fn next_epoch(&mut self, one: usize) {
        self.epochs += 1;
        let member = &mut self.members[one];
        (member.epoch, member.promised) = (self.epochs, ReceivedPromises::new(self.epochs));
        member.supporters.clear();
    }

    pub(super) fn restart(&mut self, one: usize, clock: TtInterval) {
        self.epochs += 1;
        let Member { term, recorded, .. } = self.members[one];
        let promises = Promises::after_restart(clock, recorded);
        self.members[one] = Member::new(promises, self.epochs, term, recorded);
    }

    /// Changes the lease length that all leaders request. Only node `one` also changes the maximum
    /// length of its promises.
    pub(super) fn set_lease(&mut self, one: usize, clock: TtInterval, lease: Duration) {
        self.lease = lease;
        let member = &mut self.members[one];
        member.promises.set_length(lease);
        if lease > member.recorded || member.promises.are_within_length(clock) {
            member.recorded = lease;
        }
    }

    /// The leader `one` relinquishes its lease. Announces and returns its highest timestamp.
    pub(super) fn relinquish(&mut self, one: usize) -> Timestamp {
        let member = &mut self.members[one];
        let (term, taken) = (member.term, member.tenure.relinquish(Some(member.term)));
        member.binding.release(node(one as u64), term, taken);
        for to in (0..self.members.len()).filter(|to| *to != one) {
            self.messages.push(Message::Relinquish { from: one, to, term, taken });
        }
        taken
    }

    /// Lets an elected leader start serving if the earlier leases have expired. Returns true only
    /// if the leader starts serving in this call.
    pub(super) fn begin(&mut self, one: usize, clock: TtInterval) -> bool {
        let member = &mut self.members[one];
        if !member.elected || member.leads {
            return false;
        }
        let (itself, epoch) = (node(one as u64), member.epoch);
        let own = member.binding.withdraw(&mut member.promises, itself, Some(epoch));
        member.prior = member.prior.and(own);
        if clock.earliest <= member.prior.until {
            return false;
        }
        member.binding.bind(&mut member.promises, itself, epoch, member.term);
        member.tenure.begin(member.term, member.prior.taken);
        (member.leads, member.supporters) = (true, vec![(one, member.incarnation)]);
        true
    }

    /// The end of the lease of a node's leader.
    pub(super) fn lease(&self, one: usize) -> Option<Timestamp> {
        let voters: Vec<_> = (0..self.members.len() as u64).map(node).collect();
        let Member { promised, supporters, .. } = &self.members[one];
        promised.lease(&voters, |voter| {
            let mut last = supporters.iter().rev();
            last.find(|(by, _)| node(*by as u64) == voter).map(|(_, incarnation)| *incarnation)
        })
    }

    /// Node `one` tries to assign the timestamp `at`, as the leader of the last term that it
    /// served. Returns whether its lease allows that.
    pub(super) fn reserve(&mut self, one: usize, clock: TtInterval, at: Timestamp) -> bool {
        let end = self.lease(one);
        let tenure = &mut self.members[one].tenure;
        end.is_some_and(|end| tenure.reserve(clock, tenure.term(), at, end))
    }

    /// If `term` is later than its own, replica `one` enters that term and stops leading.
    fn follow(&mut self, one: usize, term: u64) {
        let member = &mut self.members[one];
        if term > member.term {
            if member.binding.leader() == Some((node(one as u64), member.epoch)) {
                let taken = member.tenure.relinquish(member.elected.then_some(member.term));
                member.binding.release_own(taken);
            }
            (member.term, member.leads, member.elected) = (term, false, false);
        }
    }

    pub(super) fn deliver(&mut self, message: Message, clock: TtInterval) {
        let count = self.members.len();
        match message {
            Message::Ask { from, to, epoch, until } => {
                let Member { promises, incarnation, .. } = &mut self.members[to];
                let (until, incarnation) =
                    (promises.promise(clock, node(from as u64), epoch, until), *incarnation);
                self.messages.push(Message::Promised {
                    by: to,
                    incarnation,
                    to: from,
                    epoch,
                    until,
                });
            }
            Message::Promised { by, incarnation, to, epoch, until } => {
                let member = &mut self.members[to];
                match until {
                    Some(until) => {
                        let promise = Promise { life: incarnation, until };
                        member.promised.record(node(by as u64), epoch, promise);
                    }
                    None if member.epoch == epoch => self.next_epoch(to),
                    None => {}
                }
            }
            Message::Heartbeat { from, to, term, epoch } => {
                if term < self.members[to].term {
                    return;
                }
                self.follow(to, term);
                let member = &mut self.members[to];
                member.binding.bind(&mut member.promises, node(from as u64), epoch, term);
                let incarnation = member.incarnation;
                self.messages.push(Message::HeartbeatAck {
                    by: to,
                    incarnation,
                    to: from,
                    term,
                    epoch,
                });
            }
            Message::HeartbeatAck { by, incarnation, to, term, epoch } => {
                let leader = &mut self.members[to];
                if leader.leads && leader.term == term && leader.epoch == epoch {
                    leader.supporters.push((by, incarnation));
                }
            }
            Message::RequestVote { from, to, term } => {
                let member = &mut self.members[to];
                let taken = member.tenure.relinquish(member.elected.then_some(member.term));
                if member.binding.leader().is_some_and(|(bound, _)| bound == node(to as u64)) {
                    member.binding.release_own(taken);
                }
                if term <= member.term {
                    member.binding.withdraw(&mut member.promises, node(from as u64), None);
                    let (term, count) = (member.term, member.tenure.relinquish_count());
                    self.messages.push(Message::Refused { at: to, term, count });
                    return;
                }
                self.follow(to, term);
                let member = &mut self.members[to];
                let prior = member.binding.withdraw(&mut member.promises, node(from as u64), None);
                self.messages.push(Message::Vote { by: to, to: from, term, prior });
            }
            Message::Refused { at, term, count } => {
                let (itself, member) = (node(at as u64), &mut self.members[at]);
                if member.tenure.resume(term, count) && member.leads {
                    member.binding.bind(&mut member.promises, itself, member.epoch, term);
                    self.resumed += 1;
                }
            }
            Message::Vote { by, to, term, prior } => {
                let candidate = &mut self.members[to];
                if candidate.term != term || candidate.votes.contains(&by) {
                    return;
                }
                candidate.votes.push(by);
                candidate.prior = candidate.prior.and(prior);
                candidate.elected |= candidate.votes.len() * 2 > count;
            }
            Message::Relinquish { from, to, term, taken } => {
                self.members[to].binding.release(node(from as u64), term, taken);
                self.released += 1;
            }
        }
    }
}
