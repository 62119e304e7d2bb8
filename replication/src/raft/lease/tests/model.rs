//! The voters of one group, each on a node of its own, and the messages between them: what
//! `raft::heartbeats` does with leases, and as much of Raft as it takes to elect leaders.

use std::time::Duration;

use meridian_truetime::{Timestamp, TtInterval};

use super::super::{Bond, Help, Parting, Promised, Promises, Tenure};
use super::node;
use crate::raft::liveness::{Epoch, Life};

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
        life: Life,
        to: usize,
        epoch: Epoch,
        until: Option<Timestamp>,
    },
    Vouch {
        from: usize,
        to: usize,
        term: u64,
        epoch: Epoch,
    },
    Heard {
        by: usize,
        life: Life,
        to: usize,
        term: u64,
        epoch: Epoch,
    },
    Stand {
        from: usize,
        to: usize,
        term: u64,
    },
    Vote {
        by: usize,
        to: usize,
        term: u64,
        parting: Parting,
    },
    Cease {
        from: usize,
        to: usize,
        term: u64,
        taken: Timestamp,
    },
    /// Raft has refused a vote that the replica had ceased for.
    Refused {
        at: usize,
        term: u64,
        ceased: u64,
    },
}

impl Message {
    /// Who sends it to whom.
    pub(super) fn ends(&self) -> (usize, usize) {
        match *self {
            Self::Ask { from, to, .. }
            | Self::Vouch { from, to, .. }
            | Self::Stand { from, to, .. }
            | Self::Cease { from, to, .. } => (from, to),
            Self::Promised { by, to, .. }
            | Self::Heard { by, to, .. }
            | Self::Vote { by, to, .. } => (by, to),
            Self::Refused { at, .. } => (at, at),
        }
    }
}

/// A node with its replica.
pub(super) struct Member {
    promises: Promises,
    promised: Promised,
    epoch: Epoch,
    life: Life,
    /// Durable.
    term: u64,
    bond: Bond,
    votes: Vec<usize>,
    pub(super) parting: Parting,
    pub(super) elected: bool,
    pub(super) leads: bool,
    heard: Vec<(usize, Life)>,
    pub(super) tenure: Tenure,
    /// Durable: the bound on the length of its promises.
    recorded: Duration,
}

impl Member {
    fn new(promises: Promises, epoch: Epoch, term: u64, recorded: Duration) -> Self {
        Self {
            promises,
            promised: Promised::new(epoch),
            epoch,
            life: epoch,
            term,
            bond: Bond::default(),
            votes: Vec::new(),
            parting: Parting::NONE,
            elected: false,
            leads: false,
            heard: Vec::new(),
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
    /// How often somebody has heard that a leader has ceased, and how often one has acted again.
    pub(super) released: u64,
    pub(super) resumed: u64,
}

impl Model {
    pub(super) fn new(voters: u64, lease: Duration) -> Self {
        let members = (0..voters).map(|number| Member::new(Promises::new(lease), number, 0, lease));
        let (members, messages) = (members.collect(), Vec::new());
        Self { members, messages, lease, epochs: 100, released: 0, resumed: 0 }
    }

    /// A node asks all for a promise, itself too; its leader vouches.
    pub(super) fn beat(&mut self, one: usize, clock: TtInterval) {
        let Member { epoch, leads, term, .. } = self.members[one];
        let until = clock.earliest.plus(self.lease);
        for to in 0..self.members.len() {
            self.messages.push(Message::Ask { from: one, to, epoch, until });
            if leads {
                self.messages.push(Message::Vouch { from: one, to, term, epoch });
            }
        }
    }

    pub(super) fn stand(&mut self, one: usize) {
        let member = &mut self.members[one];
        member.term += 1;
        let term = member.term;
        (member.leads, member.elected, member.votes) = (false, false, vec![one]);
        member.parting = Parting::NONE;
        for to in (0..self.members.len()).filter(|to| *to != one) {
            self.messages.push(Message::Stand { from: one, to, term });
        }
    }

    /// A node begins another epoch.
    pub(super) fn renew(&mut self, one: usize) {
        self.epochs += 1;
        let member = &mut self.members[one];
        (member.epoch, member.promised) = (self.epochs, Promised::new(self.epochs));
        member.heard.clear();
    }

    pub(super) fn restart(&mut self, one: usize, clock: TtInterval) {
        self.epochs += 1;
        let Member { term, recorded, .. } = self.members[one];
        let promises = Promises::after_restart(clock, recorded);
        self.members[one] = Member::new(promises, self.epochs, term, recorded);
    }

    /// Leaders ask for leases of another length, and one node adapts its promises to it.
    pub(super) fn set_lease(&mut self, one: usize, clock: TtInterval, lease: Duration) {
        self.lease = lease;
        let member = &mut self.members[one];
        member.promises.set_length(lease);
        if lease > member.recorded || member.promises.are_within_length(clock) {
            member.recorded = lease;
        }
    }

    /// A leader ceases to act, and tells all up to where it has taken timestamps.
    pub(super) fn cease(&mut self, one: usize) -> Timestamp {
        let member = &mut self.members[one];
        let (term, taken) = (member.term, member.tenure.cease(Some(member.term)));
        member.bond.release(node(one as u64), term, taken);
        for to in (0..self.members.len()).filter(|to| *to != one) {
            self.messages.push(Message::Cease { from: one, to, term, taken });
        }
        taken
    }

    /// Who was elected begins once the earlier leases are past; whether it does now.
    pub(super) fn begin(&mut self, one: usize, clock: TtInterval) -> bool {
        let member = &mut self.members[one];
        if !member.elected || member.leads {
            return false;
        }
        let (itself, epoch) = (node(one as u64), member.epoch);
        let own = member.bond.part(&mut member.promises, itself, Some(epoch));
        member.parting = member.parting.and(own);
        if clock.earliest <= member.parting.until {
            return false;
        }
        member.bond.bind(&mut member.promises, itself, epoch, member.term);
        member.tenure.begin(member.term, member.parting.taken);
        (member.leads, member.heard) = (true, vec![(one, member.life)]);
        true
    }

    /// The end of the lease of a node's leader.
    pub(super) fn lease(&self, one: usize) -> Option<Timestamp> {
        let voters: Vec<_> = (0..self.members.len() as u64).map(node).collect();
        let Member { promised, heard, .. } = &self.members[one];
        promised.lease(&voters, |voter| {
            let mut last = heard.iter().rev();
            last.find(|(by, _)| node(*by as u64) == voter).map(|(_, life)| *life)
        })
    }

    /// Who has led last on a node takes a timestamp; whether it may.
    pub(super) fn take(&mut self, one: usize, clock: TtInterval, at: Timestamp) -> bool {
        let end = self.lease(one);
        let tenure = &mut self.members[one].tenure;
        end.is_some_and(|end| tenure.take(clock, tenure.term(), at, end))
    }

    /// A replica votes or follows in a later term.
    fn follow(&mut self, one: usize, term: u64) {
        let member = &mut self.members[one];
        if term > member.term {
            if member.bond.to() == Some((node(one as u64), member.epoch)) {
                let taken = member.tenure.cease(member.elected.then_some(member.term));
                member.bond.release_own(taken);
            }
            (member.term, member.leads, member.elected) = (term, false, false);
        }
    }

    pub(super) fn deliver(&mut self, message: Message, clock: TtInterval) {
        let count = self.members.len();
        match message {
            Message::Ask { from, to, epoch, until } => {
                let Member { promises, life, .. } = &mut self.members[to];
                let (until, life) =
                    (promises.promise(clock, node(from as u64), epoch, until), *life);
                self.messages.push(Message::Promised { by: to, life, to: from, epoch, until });
            }
            Message::Promised { by, life, to, epoch, until } => {
                let member = &mut self.members[to];
                match until {
                    Some(until) => {
                        let help = Help { life, until };
                        member.promised.promised(node(by as u64), epoch, help);
                    }
                    None if member.epoch == epoch => self.renew(to),
                    None => {}
                }
            }
            Message::Vouch { from, to, term, epoch } => {
                if term < self.members[to].term {
                    return;
                }
                self.follow(to, term);
                let member = &mut self.members[to];
                member.bond.bind(&mut member.promises, node(from as u64), epoch, term);
                let life = member.life;
                self.messages.push(Message::Heard { by: to, life, to: from, term, epoch });
            }
            Message::Heard { by, life, to, term, epoch } => {
                let leader = &mut self.members[to];
                if leader.leads && leader.term == term && leader.epoch == epoch {
                    leader.heard.push((by, life));
                }
            }
            Message::Stand { from, to, term } => {
                let member = &mut self.members[to];
                let taken = member.tenure.cease(member.elected.then_some(member.term));
                if member.bond.to().is_some_and(|(bound, _)| bound == node(to as u64)) {
                    member.bond.release_own(taken);
                }
                if term <= member.term {
                    member.bond.part(&mut member.promises, node(from as u64), None);
                    let (term, ceased) = (member.term, member.tenure.ceased());
                    self.messages.push(Message::Refused { at: to, term, ceased });
                    return;
                }
                self.follow(to, term);
                let member = &mut self.members[to];
                let parting = member.bond.part(&mut member.promises, node(from as u64), None);
                self.messages.push(Message::Vote { by: to, to: from, term, parting });
            }
            Message::Refused { at, term, ceased } => {
                let (itself, member) = (node(at as u64), &mut self.members[at]);
                if member.tenure.resume(term, ceased) && member.leads {
                    member.bond.bind(&mut member.promises, itself, member.epoch, term);
                    self.resumed += 1;
                }
            }
            Message::Vote { by, to, term, parting } => {
                let candidate = &mut self.members[to];
                if candidate.term != term || candidate.votes.contains(&by) {
                    return;
                }
                candidate.votes.push(by);
                candidate.parting = candidate.parting.and(parting);
                candidate.elected |= candidate.votes.len() * 2 > count;
            }
            Message::Cease { from, to, term, taken } => {
                self.members[to].bond.release(node(from as u64), term, taken);
                self.released += 1;
            }
        }
    }
}
