//! Elections: when a replica campaigns, and how it responds to candidates.
//!
//! openraft's election timers are off. The rules of [`liveness`](super::liveness) replace them.

use std::sync::Weak;
use std::time::Duration;

use meridian_storage::NodeId;
use meridian_truetime::{EnvironmentExt, mutants};
use openraft::errors::RaftError;
use openraft::raft::{VoteRequest, VoteResponse};
use rand::RngExt;

use super::lease::PriorLeases;
use super::liveness::Role;
use super::messages::{Ballot, Candidacy};
use super::replica::Replica;
use super::types::RaftTypes;

/// The least time between two elections that the replicas of one node start.
const PACE: Duration = Duration::from_millis(1);

/// Makes a node's replicas start their elections one at a time. If a peer that led a thousand
/// groups fails, a thousand simultaneous elections would delay this node's heartbeats.
pub(super) type ElectionQueue = tokio::sync::Mutex<()>;

/// Campaigns at random intervals until the replica has a live leader, or the node has stopped.
pub(super) async fn campaign_until_led(queue: Weak<ElectionQueue>, replica: Replica, role: Role) {
    let Replica { group, instance, .. } = &replica;
    let (shortest, longest) = (group.timing.election_min, group.timing.election_max);
    let mut rng = group.env.fork_rng();
    let mut pause = match role {
        _ if instance.is_sole_voter() => Duration::ZERO,
        // The failure detector has already given up on the leader. Wait only a short random time,
        // to avoid a split vote.
        Role::Follower { term, .. } if group.liveness.has_heartbeat(term) => {
            rng.random_range(Duration::ZERO..shortest / 2)
        }
        // The group may have a new leader whose first heartbeat has not arrived yet, so wait a
        // whole election timeout.
        _ => rng.random_range(shortest..longest),
    };
    let mut last_role = role;
    loop {
        group.env.sleep(pause).await;
        pause = rng.random_range(shortest..longest);
        let Some(queue) = queue.upgrade() else { return };
        let (role, _) = instance.role();
        if !group.liveness.needs_election(role) || instance.stop_reason().is_some() {
            group.liveness.set_campaigning(false);
            return;
        }
        let is_new = std::mem::replace(&mut last_role, role) != role;
        if role != Role::Leaderless {
            if is_new {
                // Another replica has just been elected. Wait for its first heartbeat.
                continue;
            }
            instance.end_openraft_lease().await;
        }
        let _turn = queue.lock().await;
        replica.campaign().await;
        group.env.sleep(PACE).await;
    }
}

/// Responds to a pre-vote, which asks whether the candidate could win and changes no term.
pub(super) async fn on_pre_vote(
    replica: &Replica,
    candidate: NodeId,
    request: VoteRequest<RaftTypes>,
) -> Result<VoteResponse<RaftTypes>, RaftError<RaftTypes>> {
    if request.last_log_id < replica.instance.floor {
        return Ok(VoteResponse::new(replica.instance.vote(), None, false));
    }
    match check_leader(replica, candidate, &request).await {
        Some(response) => Ok(response),
        None => replica.instance.raft.pre_vote(request).await,
    }
}

/// Responds to a request for a vote.
pub(super) async fn on_vote(
    replica: &Replica,
    candidate: NodeId,
    candidacy: Candidacy,
) -> Result<Ballot, RaftError<RaftTypes>> {
    let Replica { group, instance, .. } = replica;
    let refuse = |response| Ok(Ballot { response, prior: PriorLeases::NONE, promise: None });
    if is_below_floor(&candidacy, replica) {
        return refuse(VoteResponse::new(instance.vote(), None, false));
    }
    let Candidacy { request, epoch, relinquished, .. } = candidacy;
    if let Some(notice) = relinquished {
        // In a leadership transfer, the old leader notifies the voters that it has given up its
        // lease. This vote request may overtake that notice, so the request includes a copy.
        group.lease.on_relinquished(notice);
    }
    let (term, is_transfer) =
        (request.vote.leader_id.term, request.leadership_transfer_from.is_some());
    if !is_transfer {
        let response = check_leader(replica, candidate, &request).await;
        if let Some(refusal) = response.filter(|response| !response.vote_granted) {
            return refuse(refusal);
        }
    }
    let _in_order = group.lease.serialize_support().await;
    let (response, prior) = group.lease.vote(instance, (candidate, Some(epoch)), request).await?;
    // A vote can include a promise to support the candidate's leader lease (`raft::lease`). If the
    // candidate loses, the voter must withdraw that support, which interrupts the leases of all
    // leaders on the candidate's node. So promise only in a leadership transfer, where the
    // candidate has no rivals.
    let promise = (is_transfer && response.vote_granted)
        .then(|| group.lease.support_successor(candidate, epoch, term))
        .flatten();
    Ok(Ballot { response, prior, promise })
}

/// Whether the candidate's log may end before this replica's *floor*: the last entry that this
/// replica may have acknowledged before a removal or a rebuild erased its log (`raft::rebuild`).
fn is_below_floor(candidacy: &Candidacy, replica: &Replica) -> bool {
    let lacks_floor = replica.instance.may_lack_floor
        && replica.applied() == 0
        && !mutants::is("removal-forgets-floor");
    candidacy.request.last_log_id < replica.instance.floor
        || lacks_floor && candidacy.configuration < replica.group.machine.configuration()
}

/// Keeps a vote or pre-vote request from disrupting a live leader. A leader counts itself as alive
/// while it has a quorum and is not transferring leadership. Returns the first of these that
/// applies:
///
/// * A refusal, if the leader is alive and the candidate has seen no term after the leader's.
/// * An approval, if this replica is the leader.
/// * `None`, which leaves the decision to openraft.
async fn check_leader(
    replica: &Replica,
    candidate: NodeId,
    request: &VoteRequest<RaftTypes>,
) -> Option<VoteResponse<RaftTypes>> {
    let Replica { group, instance, .. } = replica;
    let ((role, followers), vote) = (instance.role(), instance.vote());
    let has_live_leader = match role {
        Role::Leaderless => return None,
        Role::Follower { leader, .. } => {
            leader != candidate && !group.liveness.needs_election(role)
        }
        Role::Leader { term } => {
            group.lease.transfer_target(term).is_none() && group.liveness.has_quorum(&followers)
        }
    };
    // A candidate asks for the term after its own. If its own term is already later than the
    // leader's, it can never follow that leader, so let the election proceed.
    let has_later_term = request.vote.leader_id.term > vote.leader_id.term + 1;
    if has_live_leader && !has_later_term {
        // If this replica is the leader, send the candidate another heartbeat, which ends the
        // candidate's campaign.
        group.liveness.forget_acknowledged(candidate);
        return Some(VoteResponse::new(vote, None, false));
    }
    if let Role::Leader { .. } = role {
        return Some(VoteResponse::new(vote, None, true));
    }
    instance.end_openraft_lease().await;
    None
}
