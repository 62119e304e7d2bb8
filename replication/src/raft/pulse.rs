//! The state that a replica shares with its node's heartbeats and elections (`heartbeats`).

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use meridian_storage::NodeId;
use meridian_truetime::{Moment, Timestamp};
use openraft::vote::RaftLeaderId;

use super::handover::Handover;
use super::lease::{Bond, Parting, Tenure};
use super::liveness::{Contact, Epoch, Life, Vouched};
use super::machine::RaftSnapshot;
use super::network::Ceased;
use super::types::Vote;

/// What passes between a replica and its node's heart.
#[derive(Debug, Default)]
pub(crate) struct Pulse {
    /// The last leader that vouched for itself.
    pub(super) vouched: Mutex<Option<Vouched>>,
    /// As a leader: what each follower has heard.
    pub(super) told: Mutex<BTreeMap<NodeId, Told>>,
    /// The last entry applied here.
    pub(super) applied: AtomicU64,
    /// The bytes of the commands that were applied since the log was last compacted for them.
    pub(super) bulk: AtomicU64,
    /// Since when they have been enough to purge an idle log.
    pub(super) bulk_since: Mutex<Option<Moment>>,
    /// How many wait for a majority to confirm this leader.
    pub(super) confirming: AtomicUsize,
    /// The replica has lost contact with its leader, and a task is running to start an election.
    pub(super) restless: AtomicBool,
    /// Since when the replica leads, in which term.
    pub(super) leads: Mutex<Option<(u64, Moment)>>,
    /// It leads and has reached no majority for a while.
    pub(super) isolated: AtomicBool,
    /// The term in which it leads, and to whom it hands over.
    hands_over: Mutex<Option<(u64, NodeId)>>,
    /// openraft has given up, because its storage did.
    pub(super) failed: AtomicBool,
    /// Whom this replica helps to lead.
    pub(super) bond: Mutex<Bond>,
    /// The last leader that has ceased to act.
    ceased: Mutex<Option<Ceased>>,
    /// What it has done itself as a leader.
    pub(super) tenure: Mutex<Tenure>,
    /// As a leader: who has heard it vouch, in which term and epoch, and in which life of its own.
    pub(super) bound: Mutex<BTreeMap<NodeId, ((u64, Epoch), Life)>>,
    /// What those have said who voted for it in that term.
    parting: Mutex<(u64, Parting)>,
    /// The voters that are to replace the present ones.
    pub(super) next_voters: Mutex<Vec<NodeId>>,
    /// Leadership that is handed to it.
    pub(crate) handover: Handover,
    /// The image whose shipping was interrupted last.
    interrupted: Mutex<Option<RaftSnapshot>>,
}

/// What a follower has heard from its leader, at least.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Told {
    pub(super) term: u64,
    pub(super) epoch: Epoch,
    pub(super) contact: Contact,
    /// Entries that it holds and knows to be committed.
    pub(super) index: u64,
    pub(super) at: Moment,
}

pub(super) fn guard<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// While it lives, heartbeats of the group are repeated until a majority has answered.
#[derive(Debug)]
pub(crate) struct Confirming<'p>(&'p Pulse);

impl Drop for Confirming<'_> {
    fn drop(&mut self) {
        self.0.confirming.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Pulse {
    pub(crate) fn set_applied(&self, index: u64) {
        self.applied.store(index, Ordering::Relaxed);
    }

    /// A command of so many bytes was applied.
    pub(crate) fn add_bulk(&self, bytes: usize) {
        self.bulk.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    pub(crate) fn applied(&self) -> u64 {
        self.applied.load(Ordering::Relaxed)
    }

    pub(crate) fn confirming(&self) -> Confirming<'_> {
        self.confirming.fetch_add(1, Ordering::Relaxed);
        Confirming(self)
    }

    /// Whether the replica leads and has reached no majority for a while.
    pub(crate) fn is_isolated(&self) -> bool {
        self.isolated.load(Ordering::Relaxed)
    }

    /// Leadership of this term is handed over. False if it was before.
    pub(crate) fn hand_over(&self, term: u64, to: NodeId) -> bool {
        guard(&self.hands_over).replace((term, to)).is_none_or(|(of, _)| of != term)
    }

    pub(crate) fn hands_over(&self, term: u64) -> Option<NodeId> {
        guard(&self.hands_over).filter(|(of, _)| *of == term).map(|(_, to)| to)
    }

    /// An image did not arrive whole.
    pub(crate) fn set_interrupted(&self, snapshot: RaftSnapshot) {
        *guard(&self.interrupted) = Some(snapshot);
    }

    pub(crate) fn take_interrupted(&self) -> Option<RaftSnapshot> {
        guard(&self.interrupted).take()
    }

    /// Forgets an image that nobody went on with: it keeps pages of the data file from being used
    /// again.
    pub(crate) fn drop_interrupted(&self, number: u64) {
        guard(&self.interrupted).take_if(|last| last.snapshot.number == number);
    }

    /// A leader has vouched for itself.
    pub(crate) fn vouched(&self, vote: &Vote, epoch: Epoch) {
        let leader = NodeId::new(*vote.leader_id.node_id());
        *guard(&self.vouched) = Some(Vouched { leader, term: vote.leader_id.term, epoch });
    }

    /// A leader hands over: whatever comes of it, it doesn't vouch for itself any more.
    pub(crate) fn vouches_no_more(&self, vote: &Vote) {
        let mut vouched = guard(&self.vouched);
        if vouched.is_some_and(|vouched| vouched.term == vote.leader_id.term) {
            *vouched = None;
        }
    }

    /// A voter helps this leader in that term, as far as go what its node promises under that epoch,
    /// in this life.
    pub(crate) fn bound(&self, voter: NodeId, life: Life, term: u64, epoch: Epoch) {
        guard(&self.bound).insert(voter, ((term, epoch), life));
    }

    /// What somebody has said who voted for this replica.
    pub(crate) fn parted(&self, term: u64, parting: Parting) {
        let mut known = guard(&self.parting);
        match known.0.cmp(&term) {
            std::cmp::Ordering::Less => *known = (term, parting),
            std::cmp::Ordering::Equal => known.1 = known.1.and(parting),
            std::cmp::Ordering::Greater => {}
        }
    }

    /// What all have said who voted for it in that term.
    pub(crate) fn parting(&self, term: u64) -> Parting {
        let known = guard(&self.parting);
        if known.0 == term { known.1 } else { Parting::NONE }
    }

    /// A leader has ceased to act.
    pub(crate) fn release(&self, ceased: Ceased) {
        let Ceased { leader, term, taken } = ceased;
        guard(&self.bond).release(leader, term, taken);
        *guard(&self.ceased) = Some(ceased);
    }

    /// The last leader that has ceased to act, as far as is known here.
    pub(crate) fn ceased(&self) -> Option<Ceased> {
        *guard(&self.ceased)
    }

    /// A leader acts only with a lease of these, too.
    pub(crate) fn set_next_voters(&self, voters: Vec<NodeId>) {
        *guard(&self.next_voters) = voters;
    }

    /// Goes on as the replica of another group: the one that this was split from.
    pub(crate) fn inherit(&self, parent: &Self) {
        *guard(&self.bond) = *guard(&parent.bond);
        guard(&self.tenure).inherit(&guard(&parent.tenure));
    }

    /// As a leader: up to where it has taken timestamps.
    pub(crate) fn taken(&self) -> Timestamp {
        guard(&self.tenure).taken()
    }

    /// A follower has heard it.
    pub(crate) fn told(&self, follower: NodeId, told: Told) {
        guard(&self.told).insert(follower, told);
    }
}
