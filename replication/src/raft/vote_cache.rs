//! Saves a new leader round trips by answering openraft's first requests from the votes that
//! elected it.
//!
//! A new openraft leader knows nothing about its followers' logs. It finds the last entry that it
//! shares with each by bisection, at one round trip per step, and accepts no proposals until a
//! majority has acknowledged a heartbeat. A vote makes both steps unnecessary if it names the
//! candidate's own last entry, because the two logs are then equal. The connection to such a voter
//! therefore answers these requests locally.
//!
//! The connection also answers a vote request locally if the voter has sent an
//! [early vote](super::handover): a vote cast without a request, during a leadership transfer.
//!
//! A cached vote must not confirm leadership for a read, because the voter may follow another
//! leader by then. The leader therefore [closes](VoteCache::close) the cache before it serves.
//! Responses that the cache has already given are harmless: openraft confirms a read only with
//! responses to requests that were sent after the read began.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use meridian_storage::NodeId;
use openraft::raft::{VoteRequest, VoteResponse};
use tokio::sync::watch;

use super::messages::EarlyVote;
use super::types::{LogId, Membership, RaftTypes, Vote};

/// A vote for this replica, with the last entry of the voter's durable log.
#[derive(Clone, Debug)]
struct CachedVote {
    last: LogId,
    response: VoteResponse<RaftTypes>,
    /// For an early vote: the leader that the voter followed when its log ended with `last`.
    from: Option<Vote>,
}

/// The votes of the latest term.
#[derive(Debug, Default)]
struct Votes {
    /// Votes with `term <= closed` are no longer cached.
    closed: u64,
    term: u64,
    by: BTreeMap<NodeId, CachedVote>,
}

impl Votes {
    fn insert(&mut self, by: NodeId, vote: CachedVote) {
        let term = vote.response.vote.leader_id.term;
        if term <= self.closed || term < self.term || !vote.response.vote_granted {
            return;
        }
        if term > self.term {
            self.by.clear();
        }
        self.term = term;
        self.by.insert(by, vote);
    }

    /// Whether `node` and the senders of [early votes](super::handover) form a majority. A vote
    /// counts only if the voter's log ended at `last` under the old leader `from`. Always false
    /// during joint consensus.
    fn elect(&self, node: NodeId, from: Vote, last: LogId, members: &Membership) -> bool {
        let has_voted = |voter: &&u64| {
            let vote = self.by.get(&NodeId::new(**voter));
            **voter == node.get() || vote.is_some_and(|it| it.from == Some(from) && it.last == last)
        };
        let [voters] = &members.get_joint_config()[..] else { return false };
        voters.contains(&node.get()) && voters.iter().filter(has_voted).count() * 2 > voters.len()
    }
}

/// The votes that a replica has received, kept until it starts serving as the leader.
#[derive(Debug, Default)]
pub(super) struct VoteCache {
    votes: watch::Sender<Votes>,
    /// On a leader that is transferring leadership: the last entry that the target is known to have.
    target_index: AtomicU64,
}

impl VoteCache {
    pub(super) fn add_early(&self, by: NodeId, vote: EarlyVote) {
        let vote = CachedVote { last: vote.last, response: vote.response, from: Some(vote.from) };
        self.votes.send_modify(|votes| votes.insert(by, vote));
    }

    /// Caches a granted vote, if the response shows that the voter's log equals the candidate's.
    pub(super) fn add(
        &self,
        by: NodeId,
        request: &VoteRequest<RaftTypes>,
        response: &VoteResponse<RaftTypes>,
    ) {
        let Some(last) = request.last_log_id else { return };
        if response.last_log_id == Some(last) && response.vote == request.vote {
            let vote = CachedVote { last, response: response.clone(), from: None };
            self.votes.send_modify(|votes| votes.insert(by, vote));
        }
    }

    /// The cached response of `voter`, if it is for the same term and last entry as `request`.
    pub(super) fn response(
        &self,
        voter: NodeId,
        request: &VoteRequest<RaftTypes>,
    ) -> Option<VoteResponse<RaftTypes>> {
        let votes = self.votes.borrow();
        let vote = votes.by.get(&voter)?;
        let matches = vote.response.vote == request.vote && request.last_log_id == Some(vote.last);
        matches.then(|| vote.response.clone())
    }

    /// The entry up to which `voter`'s log matches the leader's. `None` unless `voter`'s vote for
    /// `leader` is cached.
    pub(super) fn matched(&self, voter: NodeId, leader: &Vote) -> Option<LogId> {
        let votes = self.votes.borrow();
        let vote = votes.by.get(&voter)?;
        (vote.response.vote.leader_id == leader.leader_id).then_some(vote.last)
    }

    /// The voters whose votes are cached for a term, each with its last entry.
    pub(super) fn voters(&self, term: u64) -> Vec<(NodeId, LogId)> {
        let votes = self.votes.borrow();
        let cached = votes.by.iter().filter(|_| votes.term == term);
        cached.map(|(voter, vote)| (*voter, vote.last)).collect()
    }

    /// Waits until `node` and the senders of early votes form a majority. A vote counts only if the
    /// voter's log ended at `last` under the old leader `from`.
    pub(super) async fn majority(
        &self,
        node: NodeId,
        from: Vote,
        last: LogId,
        members: &Membership,
    ) {
        // The wait cannot fail, because `self` holds the sender.
        let _ = self.votes.subscribe().wait_for(|it| it.elect(node, from, last, members)).await;
    }

    /// Discards the cached votes, and caches no more for terms up to `term`. Further requests go to
    /// the voters over the network.
    pub(super) fn close(&self, term: u64) {
        self.votes.send_modify(|votes| {
            votes.closed = votes.closed.max(term);
            votes.by.clear();
        });
    }

    pub(super) fn is_closed(&self, term: u64) -> bool {
        self.votes.borrow().closed >= term
    }

    pub(super) fn set_target_index(&self, index: u64) {
        self.target_index.store(index, Ordering::Relaxed);
    }

    /// Whether the target of a leadership transfer has the log up to `last`. Only then may voters
    /// vote early. An early vote starts the next term, and once the old leader sees that term, it
    /// stops sending the entries that the target lacks.
    pub(super) fn allows_early_votes(&self, last: LogId) -> bool {
        last.index <= self.target_index.load(Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use super::*;
    use crate::raft::lease::PriorLeases;
    use crate::raft::types::{LeaderId, Member};
    use openraft::vote::RaftLeaderId;

    fn vote(term: u64, node: u64, committed: bool) -> Vote {
        if committed { Vote::new_committed(term, node) } else { Vote::new(term, node) }
    }

    fn log_id(term: u64, index: u64) -> LogId {
        LogId::new(LeaderId::new(term, 1).to_committed(), index)
    }

    fn members(configs: &[&[u64]]) -> Membership {
        let configs = configs.iter().map(|c| c.iter().copied().collect::<BTreeSet<_>>()).collect();
        let nodes: BTreeMap<u64, Member> = (1..=5).map(|node| (node, Member)).collect();
        Membership::new(configs, nodes).expect("valid")
    }

    /// A vote in a transfer from node 1 to node 2.
    fn early_vote(from_term: u64, index: u64) -> EarlyVote {
        let last = log_id(from_term, index);
        let response = VoteResponse::new(vote(from_term + 1, 2, false), Some(last), true);
        let from = vote(from_term, 1, true);
        EarlyVote { from, last, response, prior: PriorLeases::NONE, promise: None }
    }

    fn elected(cache: &VoteCache, members: &Membership) -> bool {
        cache.votes.borrow().elect(NodeId::new(2), vote(7, 1, true), log_id(7, 40), members)
    }

    #[test]
    fn a_majority_is_counted_with_the_new_leader_and_only_for_the_same_log() {
        let cache = VoteCache::default();
        let (three, five) = (members(&[&[1, 2, 3]]), members(&[&[1, 2, 3, 4, 5]]));
        assert!(!elected(&cache, &three));
        cache.add_early(NodeId::new(3), early_vote(7, 39));
        assert!(!elected(&cache, &three), "it held less");
        cache.add_early(NodeId::new(3), early_vote(7, 40));
        cache.add_early(NodeId::new(3), early_vote(7, 40));
        assert!(elected(&cache, &three));
        assert!(!elected(&cache, &five), "two of five");
        cache.add_early(NodeId::new(5), early_vote(7, 40));
        assert!(elected(&cache, &five));
        assert!(!elected(&cache, &members(&[&[1, 3, 5]])), "it doesn't vote itself");
        assert!(!elected(&cache, &members(&[&[1, 2, 3], &[2, 3, 4]])), "voters are replaced");
    }

    #[test]
    fn votes_of_a_later_term_replace_those_of_an_earlier_one() {
        let cache = VoteCache::default();
        let three = members(&[&[1, 2, 3]]);
        cache.add_early(NodeId::new(3), early_vote(7, 40));
        cache.add_early(NodeId::new(3), early_vote(9, 50));
        assert!(!elected(&cache, &three));
        cache.add_early(NodeId::new(3), early_vote(7, 40));
        cache.add_early(NodeId::new(1), early_vote(7, 40));
        assert!(!elected(&cache, &three), "late ones");
        assert!(cache.votes.borrow().elect(
            NodeId::new(2),
            vote(9, 1, true),
            log_id(9, 50),
            &three
        ));
    }

    fn request(term: u64, index: u64) -> VoteRequest<RaftTypes> {
        VoteRequest::new(vote(term, 2, false), Some(log_id(7, index)))
    }

    #[test]
    fn a_vote_answers_the_request_that_it_was_given_for_and_no_other() {
        let cache = VoteCache::default();
        cache.add_early(NodeId::new(3), early_vote(7, 40));
        let answer = cache.response(NodeId::new(3), &request(8, 40)).expect("given");
        assert!(answer.vote_granted);
        assert_eq!(cache.response(NodeId::new(4), &request(8, 40)), None, "another voter");
        assert_eq!(cache.response(NodeId::new(3), &request(9, 40)), None, "another term");
        assert_eq!(cache.response(NodeId::new(3), &request(8, 39)), None, "a shorter log");
    }

    #[test]
    fn a_vote_proves_a_matching_log_until_the_cache_is_closed() {
        let cache = VoteCache::default();
        let (leader, voter) = (vote(8, 2, true), NodeId::new(3));
        let answer =
            |granted, index| VoteResponse::new(vote(8, 2, false), Some(log_id(7, index)), granted);
        cache.add(voter, &request(8, 40), &answer(true, 39));
        assert_eq!(cache.matched(voter, &leader), None, "the logs may diverge");
        cache.add(voter, &request(8, 40), &answer(false, 40));
        assert_eq!(cache.matched(voter, &leader), None, "the vote was refused");
        cache.add(voter, &request(8, 40), &answer(true, 40));
        assert_eq!(cache.matched(voter, &leader), Some(log_id(7, 40)));
        assert_eq!(cache.matched(voter, &vote(9, 2, true)), None, "another term");
        assert_eq!(cache.voters(8), [(voter, log_id(7, 40))]);
        cache.close(8);
        assert_eq!(cache.matched(voter, &leader), None);
        cache.add(NodeId::new(1), &request(8, 40), &answer(true, 40));
        assert_eq!(cache.matched(NodeId::new(1), &leader), None, "too late");
    }
}
