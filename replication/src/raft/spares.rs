//! Saves messages and syncs by batching the appends to followers that no commit waits for.
//!
//! An entry is committed when the fastest majority has it. The other voters are *spares*. A leader sends
//! a spare at most one append in each [`SLOT`], with all entries since the last. The slots of a node's
//! groups coincide, so their appends share a message, and a sync at the follower.
//!
//! The choice affects only latency. If a follower that commits wait for fails or slows down, each
//! commit takes up to a slot longer, until the leader has chosen again after two or three heartbeats.

use std::collections::BTreeMap;
use std::time::Duration;

use meridian_storage::NodeId;
use meridian_truetime::Moment;

use super::commit_notice::BUSY;

const SLOT: Duration = BUSY;

/// A peer passes another in the ranking only if it is faster by more than its own times vary, so that
/// equal peers keep their roles. This much is always enough.
const MAX_MARGIN: Duration = Duration::from_micros(500);

/// How long a node's peers take to acknowledge an append. All its groups share one ranking, so that they
/// spare the same peers.
#[derive(Debug, Default)]
pub(super) struct Ranking {
    /// The fastest first.
    peers: Vec<Peer>,
}

/// The moving averages of a peer's times, and of their distance from that average.
#[derive(Clone, Copy, Debug)]
struct Peer {
    id: NodeId,
    time: Duration,
    deviation: Duration,
}

impl Ranking {
    pub(super) fn record(&mut self, id: NodeId, time: Duration) {
        match self.peers.iter_mut().find(|peer| peer.id == id) {
            Some(peer) => {
                peer.deviation = (peer.deviation * 15 + time.abs_diff(peer.time)) / 16;
                peer.time = (peer.time * 15 + time) / 16;
            }
            None => self.peers.push(Peer { id, time, deviation: Duration::ZERO }),
        }
    }

    /// Whether a near peer's times vary so much that they are mostly waits for a core or a disk.
    pub(super) fn is_congested(&self, id: NodeId) -> bool {
        self.peers.iter().any(|it| it.id == id && it.time <= SLOT && it.deviation > it.time / 4)
    }

    /// Updates the order, and returns it.
    pub(super) fn update(&mut self) -> Vec<NodeId> {
        for place in 1..self.peers.len() {
            let Peer { time, deviation, .. } = self.peers[place];
            let limit = time + deviation.min(MAX_MARGIN);
            if let Some(slower) = self.peers[..place].iter().position(|it| it.time > limit) {
                self.peers[slower..=place].rotate_right(1);
            }
        }
        self.peers.iter().map(|peer| peer.id).collect()
    }
}

/// The spares of one group, at its leader.
#[derive(Debug, Default)]
pub(super) struct Spares {
    /// The last entry that each follower has acknowledged.
    acknowledged: BTreeMap<NodeId, u64>,
    /// The highest of those at the last choice. A follower that still lacks it is not keeping up.
    expected: u64,
    /// The voters that the last choice did not need.
    unneeded: Vec<NodeId>,
    /// Those that the choice before did not need either. The delay lets a former spare finish its slot
    /// before commits depend on it.
    chosen: Vec<NodeId>,
}

impl Spares {
    pub(super) fn on_acknowledged(&mut self, follower: NodeId, index: u64) {
        self.acknowledged.insert(follower, index);
    }

    /// Chooses the spares among the `voters`, which do not include the leader.
    pub(super) fn choose(
        &mut self,
        voters: impl Iterator<Item = NodeId> + Clone,
        ranking: &[NodeId],
    ) {
        let keeps_up = |peer: &&NodeId| {
            voters.clone().any(|voter| voter == **peer)
                && self.acknowledged.get(peer).is_some_and(|index| *index >= self.expected)
        };
        let needed = voters.clone().count().div_ceil(2);
        let unneeded: Vec<_> = ranking.iter().filter(keeps_up).skip(needed).copied().collect();
        self.chosen = std::mem::replace(&mut self.unneeded, unneeded);
        self.chosen.retain(|peer| self.unneeded.contains(peer));
        self.expected = self.acknowledged.values().copied().max().unwrap_or(0);
    }

    /// When a follower that gets an append now may get the next. `None` unless it is a spare.
    pub(super) fn next_slot(&self, follower: NodeId, now: Moment) -> Option<Moment> {
        let slot = Moment::START.plus(SLOT).as_nanos();
        self.chosen
            .contains(&follower)
            .then(|| Moment::from_nanos((now.as_nanos() / slot + 1) * slot))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nodes<const N: usize>(numbers: [u64; N]) -> [NodeId; N] {
        numbers.map(NodeId::new)
    }

    #[test]
    fn only_a_clearly_faster_peer_moves_up() {
        let mut ranking = Ranking::default();
        let mut rank = |times: [[u64; 2]; 3]| {
            for round in 0..200 {
                for (peer, micros) in nodes([2, 3, 4]).into_iter().zip(times) {
                    ranking.record(peer, Duration::from_micros(micros[round % 2]));
                }
            }
            ranking.update()
        };
        assert_eq!(rank([[1_000, 1_800], [60_000; 2], [800, 1_600]]), nodes([2, 4, 3]));
        assert_eq!(rank([[1_400; 2], [60_000; 2], [1_300; 2]]), nodes([4, 2, 3]));
        assert_eq!(rank([[500, 9_500], [60_000; 2], [6_000; 2]]), nodes([2, 4, 3]));
    }

    #[test]
    fn only_a_near_peer_with_varying_times_is_congested() {
        let (mut ranking, peer) = (Ranking::default(), NodeId::new(2));
        let phases = [[900, 1_100], [500, 4_000], [20_000, 90_000], [500, 4_000], [4_000; 2]];
        let found = phases.map(|micros| {
            (0..60)
                .for_each(|round| ranking.record(peer, Duration::from_micros(micros[round % 2])));
            ranking.is_congested(peer)
        });
        assert_eq!(found, [false, true, false, true, false]);
    }

    #[test]
    fn a_majority_that_keeps_up_is_never_spared() {
        let (mut spares, voters) = (Spares::default(), nodes([2, 3, 4, 5]));
        // Node 9 is fastest, but does not vote.
        let mut choose = |acknowledged: [u64; 4]| {
            spares.on_acknowledged(NodeId::new(9), acknowledged[3]);
            voters
                .iter()
                .zip(acknowledged)
                .for_each(|(it, index)| spares.on_acknowledged(*it, index));
            spares.choose(voters.into_iter(), &nodes([9, 2, 3, 4, 5]));
            voters.map(|it| spares.next_slot(it, Moment::START).is_some())
        };
        assert_eq!(choose([10; 4]), [false; 4]);
        assert_eq!(choose([20; 4]), [false, false, true, true]);
        // Node 2 stops.
        assert_eq!(choose([20, 30, 30, 30]), [false, false, true, true]);
        assert_eq!(choose([20, 40, 40, 40]), [false, false, false, true]);
        // It returns, and node 4 is spared again one interval later.
        assert_eq!(choose([50; 4]), [false, false, false, true]);
        assert_eq!(choose([60; 4]), [false, false, true, true]);
    }
}
