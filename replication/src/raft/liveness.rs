//! Failure detection for all groups at once, as a pure state machine.
//!
//! In Raft each group has its own heartbeats. A thousand tablets on three nodes would send
//! thousands of messages per second that all say that a node is alive. Here each pair of nodes
//! exchanges one *node heartbeat* per interval, and a group holds no election while its leader's
//! node is alive. CockroachDB's store liveness and leader fortification have the same purpose. This
//! replaces only Raft's election timers; terms, votes, pre-votes and logs are openraft's.
//!
//! # Rules
//!
//! * A node has an *epoch*, a number that its heartbeats carry. The node picks a random epoch when
//!   it starts. It changes the epoch when it closes a leader's replica in a group that still
//!   exists, or when a voter refuses further support for the node's leader leases (`raft::lease`).
//! * A leader sends each follower *group heartbeats*, empty appends with its node's epoch, until
//!   the follower acknowledges one. The leader repeats this when the term or the epoch changes,
//!   when it has applied an entry, and when a follower returns or restarts. Group heartbeats also
//!   carry the commit index.
//! * A follower considers its leader alive if it has received a group heartbeat in the current
//!   term, and the node heartbeats of the leader's node still carry the same epoch. If the node
//!   heartbeats stop for a randomized timeout, or the leader does not announce their new epoch to
//!   the group, the follower campaigns until the group has a leader.
//! * A node needs time to announce a new epoch to all groups that it leads. Followers therefore
//!   wait until one election timeout after the change, or after the node's latest announcement to
//!   another group. Without this delay, each needless election would end the node's epoch again,
//!   and cause more elections. Followers do not wait for a node that has restarted.
//! * A replica with a live leader refuses candidates (section 9.6 of Ongaro's dissertation), unless
//!   the candidate has seen a later term.
//! * A leader that cannot reach a majority accepts no proposals, as with etcd's `CheckQuorum`.
//! * If a heartbeat arrives soon after the timeout, the sender was only slow, so the receiver
//!   doubles the timeout for that sender (Chandra and Toueg, 1996, section 6.2). Without the
//!   doubling, hundreds of elections on an overloaded machine would delay the heartbeats further,
//!   and cause more elections. Timely heartbeats halve the timeout again.
//!
//! # Why a group without a leader always holds an election
//!
//! | how the leadership ends | how the group notices |
//! |---|---|
//! | the node stops or restarts | its heartbeats stop, or carry a new epoch |
//! | the node closes the replica | its heartbeats carry a new epoch |
//! | the leader sees a later term | it has no group heartbeat of that term, so it campaigns itself |
//! | a leadership transfer | the leader announces it repeatedly until its term ends |
//!
//! Raft's safety depends on none of this. Leases depend on group heartbeats, and on the uniqueness
//! of a node's epochs across restarts (`raft::lease`).
//!
//! # Caveats
//!
//! * openraft has a lease of its own, separate from the TrueTime leader lease. Every append renews
//!   it. A leader without openraft's lease accepts no proposals, and a follower grants no votes
//!   while that lease lasts. The lease is [very long](super::timing::OPENRAFT_LEASE) here, so a
//!   follower that loses its leader ends the lease explicitly. If that leader returns in the same
//!   term, openraft does not restore the lease. Only the rules above then make the follower refuse
//!   candidates.
//! * If a leader's appends are lost but its node's heartbeats arrive, it remains the leader.
//!   Standard Raft, too, keeps a leader whose heartbeats arrive.

use std::collections::BTreeMap;
use std::time::Duration;

use meridian_storage::NodeId;
use meridian_truetime::Moment;
use rand::RngExt;
use rand::rngs::StdRng;

/// A node's liveness epoch. Followers trust the leaders on a node only while the node's epoch is
/// unchanged. Every restart changes the epoch.
pub(crate) type Epoch = u64;

/// Identifies one run of a node, from a start to the next stop.
pub(crate) type Incarnation = u64;

/// A leader's statement that it leads `term` for as long as its node is alive in `epoch`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct GroupHeartbeat {
    pub(super) leader: NodeId,
    pub(super) term: u64,
    pub(super) epoch: Epoch,
}

/// Identifies a period in which a peer has responded to heartbeats without a gap and in one epoch.
pub(crate) type Contact = u64;

/// A replica's role, as far as failure detection is concerned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    Leader {
        term: u64,
    },
    Follower {
        leader: NodeId,
        term: u64,
    },
    /// A candidate, or a follower that knows no leader of its term.
    Leaderless,
}

/// How many times a peer's timeout can be doubled.
const MAX_DOUBLINGS: u32 = 2;

/// A follower stops waiting for a new epoch's announcement once its group is more than this many
/// epochs behind. The random epoch of a restarted node exceeds the limit at once.
const MAX_EPOCH_LAG: u64 = 4;

/// A doubled timeout is halved after heartbeats have been timely for this long.
const DECAY: Duration = Duration::from_mins(1);

#[derive(Debug, Default)]
struct Peer {
    heartbeat: Option<(Moment, Epoch)>,
    /// How long after its last heartbeat the peer is considered dead.
    timeout: Duration,
    /// How many times `timeout` is currently doubled.
    doublings: u32,
    /// When `doublings` was last updated.
    changed: Option<Moment>,
    /// When the peer's epoch last changed, in a node heartbeat or in any group's heartbeat.
    new_epoch: Option<Moment>,
    response: Option<(Moment, Epoch)>,
    contact: Contact,
    /// When the peer became reachable again, if it was ever unreachable.
    returned: Option<Moment>,
}

/// See [`Liveness::summary`]. It can only be compared.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Summary {
    epoch: Epoch,
    peers: Vec<(Option<Epoch>, bool, Option<Contact>)>,
}

/// A node's own epoch, and the last heartbeat and response of each peer.
#[derive(Debug)]
pub(super) struct Liveness {
    epoch: Epoch,
    shortest: Duration,
    longest: Duration,
    rng: StdRng,
    contacts: Contact,
    peers: BTreeMap<NodeId, Peer>,
}

impl Liveness {
    /// Each peer gets a random timeout in `shortest..=longest`.
    pub(super) fn new(epoch: Epoch, shortest: Duration, longest: Duration, rng: StdRng) -> Self {
        Self { epoch, shortest, longest, rng, contacts: 0, peers: BTreeMap::new() }
    }

    /// This node's epoch.
    pub(super) fn epoch(&self) -> Epoch {
        self.epoch
    }

    /// Starts a new epoch. Followers then trust this node's leaders only after a new group
    /// heartbeat.
    pub(super) fn next_epoch(&mut self) {
        self.epoch = self.epoch.wrapping_add(1);
    }

    /// Records a heartbeat from `node`, and adapts that peer's timeout.
    pub(super) fn on_heartbeat(&mut self, now: Moment, node: NodeId, epoch: Epoch) {
        let peer = self.peers.entry(node).or_default();
        let silent = peer.heartbeat.map(|(at, before)| (now.since(at), before));
        if silent.is_some_and(|(silence, _)| silence > self.longest) {
            peer.returned = Some(now);
        }
        let mut changed = true;
        match silent {
            Some((silence, _)) if silence <= peer.timeout => {
                changed =
                    peer.doublings > 0 && peer.changed.is_some_and(|at| now.since(at) > DECAY);
                if changed {
                    (peer.doublings, peer.changed) = (peer.doublings - 1, Some(now));
                }
            }
            // The heartbeat missed the timeout, but the unchanged epoch shows that the peer was
            // only slow. Twice the timeout would have been enough, so double it.
            Some((silence, before)) if before == epoch && silence <= peer.timeout * 2 => {
                peer.doublings = (peer.doublings + 1).min(MAX_DOUBLINGS);
                peer.changed = Some(now);
            }
            _ => {}
        }
        if changed {
            let timeout = self.rng.random_range(self.shortest..=self.longest);
            peer.timeout = timeout * (1 << peer.doublings);
        }
        if peer.heartbeat.replace((now, epoch)).is_some_and(|(_, before)| before != epoch) {
            self.on_new_epoch(now, node);
        }
    }

    /// Records that `node` has announced a new epoch, to this node or to one of its groups.
    pub(super) fn on_new_epoch(&mut self, now: Moment, node: NodeId) {
        self.peers.entry(node).or_default().new_epoch = Some(now);
    }

    /// How long after its last response a peer counts as reachable.
    fn response_lifetime(&self, peer: &Peer) -> Duration {
        self.shortest * (1 << peer.doublings)
    }

    /// Records a response to a heartbeat, and returns whether it starts a new [`Contact`].
    pub(super) fn on_response(&mut self, now: Moment, node: NodeId, epoch: Epoch) -> bool {
        let peer = self.peers.entry(node).or_default();
        let first = peer.response.is_none();
        let continues = peer
            .response
            .is_some_and(|(at, before)| before == epoch && now.since(at) <= self.shortest);
        peer.response = Some((now, epoch));
        if !continues {
            self.contacts += 1;
            peer.contact = self.contacts;
            if !first {
                peer.returned = Some(now);
            }
        }
        !continues
    }

    /// The epoch in a peer's latest heartbeat or response.
    pub(super) fn epoch_of(&self, node: NodeId) -> Option<Epoch> {
        let peer = self.peers.get(&node)?;
        let last = peer.heartbeat.into_iter().chain(peer.response).max_by_key(|(at, _)| *at);
        last.map(|(_, epoch)| epoch)
    }

    /// The ID of the peer's current period of reachability, or `None` if it is unreachable.
    pub(super) fn contact(&self, now: Moment, node: NodeId) -> Option<Contact> {
        let peer = self.peers.get(&node)?;
        let (at, _) = peer.response?;
        (now.since(at) <= self.response_lifetime(peer)).then_some(peer.contact)
    }

    /// For how long a peer has been reachable without a gap. Zero if it is unreachable now, and
    /// `Duration::MAX` if there has never been a gap.
    pub(super) fn stable_for(&self, now: Moment, node: NodeId) -> Duration {
        let peer = self.peers.get(&node).filter(|_| self.contact(now, node).is_some());
        peer.map_or(Duration::ZERO, |peer| {
            peer.returned.map_or(Duration::MAX, |since| now.since(since))
        })
    }

    /// The part of the state that decides whether any replica needs an election or a group heartbeat.
    pub(super) fn summary(&self, now: Moment) -> Summary {
        let status = |(node, peer): (&NodeId, &Peer)| {
            let alive = peer.heartbeat.filter(|(at, _)| now.since(*at) <= peer.timeout);
            let is_announcing = peer.new_epoch.is_some_and(|at| now.since(at) <= self.longest);
            (alive.map(|(_, epoch)| epoch), is_announcing, self.contact(now, *node))
        };
        Summary { epoch: self.epoch, peers: self.peers.iter().map(status).collect() }
    }

    /// Whether a replica has no live leader, given the last group heartbeat that it has received.
    pub(super) fn needs_election(
        &self,
        now: Moment,
        role: Role,
        last: Option<GroupHeartbeat>,
    ) -> bool {
        let (leader, term) = match role {
            Role::Leader { .. } => return false,
            Role::Leaderless => return true,
            Role::Follower { leader, term } => (leader, term),
        };
        let last = last.filter(|it| (it.leader, it.term) == (leader, term));
        let (Some(last), Some(peer)) = (last, self.peers.get(&leader)) else { return true };
        let Some((at, epoch)) = peer.heartbeat else { return true };
        let is_announcing = peer.new_epoch.is_some_and(|at| now.since(at) <= self.longest);
        let allowed_lag = if is_announcing { MAX_EPOCH_LAG } else { 0 };
        now.since(at) > peer.timeout || epoch.abs_diff(last.epoch) > allowed_lag
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::SeedableRng;

    const OWN_EPOCH: u64 = 1_000;
    const LEADER: NodeId = NodeId::new(2);
    const FOLLOWER: Role = Role::Follower { leader: LEADER, term: 7 };

    fn at(millis: u64) -> Moment {
        Moment::from_nanos(millis * 1_000_000)
    }

    fn liveness() -> Liveness {
        let (shortest, longest) = (Duration::from_millis(300), Duration::from_millis(600));
        Liveness::new(OWN_EPOCH, shortest, longest, StdRng::seed_from_u64(1))
    }

    fn claim(term: u64, epoch: Epoch) -> GroupHeartbeat {
        GroupHeartbeat { leader: LEADER, term, epoch }
    }

    #[test]
    fn a_group_heartbeat_from_a_live_node_prevents_elections() {
        let mut liveness = liveness();
        assert!(liveness.needs_election(at(0), FOLLOWER, Some(claim(7, 40))), "never heard");
        liveness.on_heartbeat(at(0), LEADER, 40);
        assert!(liveness.needs_election(at(0), FOLLOWER, None), "no group heartbeat");
        assert!(liveness.needs_election(at(0), FOLLOWER, Some(claim(6, 40))), "for another term");
        assert!(!liveness.needs_election(at(0), FOLLOWER, Some(claim(7, 40))));
        assert!(
            !liveness.needs_election(at(300), FOLLOWER, Some(claim(7, 40))),
            "within the timeout"
        );
        assert!(liveness.needs_election(at(601), FOLLOWER, Some(claim(7, 40))), "silence");
        liveness.on_heartbeat(at(700), LEADER, 40);
        assert!(!liveness.needs_election(at(700), FOLLOWER, Some(claim(7, 40))), "it was alive");
        // The epoch changes at 800 ms, and reaches another group at 1,200 ms.
        for now in (800..2_200).step_by(100) {
            liveness.on_heartbeat(at(now), LEADER, 41);
            if now == 1_200 {
                liveness.on_new_epoch(at(now), LEADER);
            }
            assert_eq!(liveness.needs_election(at(now), FOLLOWER, Some(claim(7, 40))), now > 1_800);
            assert!(!liveness.needs_election(at(now), FOLLOWER, Some(claim(7, 41))));
            assert!(liveness.needs_election(at(now), FOLLOWER, Some(claim(7, 9))), "a restart");
        }
    }

    #[test]
    fn a_leaderless_replica_needs_an_election_and_a_leader_does_not() {
        let liveness = liveness();
        assert!(liveness.needs_election(at(0), Role::Leaderless, Some(claim(7, 40))));
        assert!(!liveness.needs_election(at(0), Role::Leader { term: 7 }, None));
    }

    #[test]
    fn a_gap_or_a_new_peer_epoch_starts_a_new_contact() {
        let mut liveness = liveness();
        assert_eq!(liveness.contact(at(0), LEADER), None);
        liveness.on_response(at(0), LEADER, 40);
        let first = liveness.contact(at(100), LEADER);
        assert!(first.is_some());
        assert_eq!(liveness.stable_for(at(100), LEADER), Duration::MAX);
        liveness.on_response(at(250), LEADER, 40);
        assert_eq!(liveness.contact(at(500), LEADER), first, "goes on");
        assert_eq!(liveness.contact(at(551), LEADER), None, "a gap");
        assert_eq!(liveness.stable_for(at(551), LEADER), Duration::ZERO);
        liveness.on_response(at(560), LEADER, 40);
        let second = liveness.contact(at(560), LEADER);
        assert!(second.is_some() && second != first);
        assert_eq!(liveness.stable_for(at(565), LEADER), Duration::from_millis(5));
        liveness.on_response(at(570), LEADER, 41);
        let third = liveness.contact(at(570), LEADER);
        assert!(third.is_some() && third != second, "it has restarted");
        liveness.next_epoch();
        assert_ne!(liveness.epoch(), OWN_EPOCH);
        assert_eq!(
            liveness.contact(at(570), LEADER),
            third,
            "an epoch of ours changes nothing here"
        );
    }

    /// The milliseconds of silence after `since` that cause an election.
    fn timeout(liveness: &Liveness, since: u64) -> u64 {
        let silent =
            |ms: &u64| liveness.needs_election(at(since + ms), FOLLOWER, Some(claim(7, 40)));
        (0..10_000).find(silent).expect("in the end")
    }

    #[test]
    fn a_false_suspicion_lengthens_the_timeout_temporarily() {
        let mut liveness = liveness();
        liveness.on_heartbeat(at(0), LEADER, 40);
        let mut now = 0;
        for range in [600..=1_201, 1_200..=2_401, 1_200..=2_401] {
            now += timeout(&liveness, now) + 10;
            liveness.on_heartbeat(at(now), LEADER, 40);
            let timeout = timeout(&liveness, now);
            assert!(range.contains(&timeout), "{timeout}");
        }
        // Heartbeats are timely for more than two minutes, which undoes both doublings.
        let until = now + 130_000;
        while now < until {
            now += 100;
            liveness.on_heartbeat(at(now), LEADER, 40);
        }
        assert!(timeout(&liveness, now) <= 601);
        // After a long absence or a restart, the peer was rightly considered dead, so its timeout
        // is not doubled.
        for (silence, epoch) in [(5_000, 40), (700, 41)] {
            now += silence;
            liveness.on_heartbeat(at(now), LEADER, epoch);
            liveness.on_heartbeat(at(now), LEADER, 40);
            assert!(timeout(&liveness, now) <= 601);
        }
    }

    #[test]
    fn the_timeout_is_drawn_again_after_each_silence() {
        let mut liveness = liveness();
        let mut timeouts = Vec::new();
        for round in 0..20 {
            let begin = round * 10_000;
            liveness.on_heartbeat(at(begin), LEADER, 40);
            timeouts.push(timeout(&liveness, begin));
        }
        assert!(timeouts.iter().all(|ms| (300..=601).contains(ms)), "{timeouts:?}");
        timeouts.dedup();
        assert!(timeouts.len() > 10, "{timeouts:?}");
    }
}
