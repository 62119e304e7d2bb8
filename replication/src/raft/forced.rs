//! Replaces the voters of a group that has permanently lost its majority.
//!
//! Raft's guarantees do not cover this operation. Entries that only the lost voters had are gone,
//! and the chosen survivor's uncommitted entries become committed. The lost voters must never
//! rejoin the group.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use meridian_storage::NodeId;
use openraft::entry::RaftEntry;
use openraft::raft::AppendEntriesRequest;
use serde::{Deserialize, Serialize};

use super::machine::{log_id, position};
use super::replica::Replica;
use super::types::{Entry, Member, Membership, NO_NODE, Vote};
use crate::state_machine::Position;

/// What a replica's log says about its group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct LogSummary {
    /// The highest term that the replica has seen.
    pub term: u64,
    /// The replica's last entry, or `None` if the replica is waiting for its first snapshot.
    pub last: Option<Position>,
    /// If a removal or a rebuild (`raft::rebuild`) once erased the replica's log: the last entry
    /// that the replica may have acknowledged before then.
    pub floor: Option<Position>,
    /// The voters of each configuration in force. There are two configurations during joint
    /// consensus.
    pub voters: Vec<Vec<NodeId>>,
}

impl Replica {
    /// Summarizes the replica's log.
    ///
    /// # Errors
    /// When the replica has stopped.
    pub async fn log_summary(&self) -> io::Result<LogSummary> {
        let last = self.instance.last_log_id().await?;
        let [last, floor] = [last, self.instance.floor].map(|id| id.as_ref().map(position));
        Ok(LogSummary { term: self.status().term, last, floor, voters: self.instance.voters() })
    }

    /// Makes this replica the only voter, and `learners` the other members. `term` must exceed that
    /// of every surviving replica.
    ///
    /// # Errors
    /// When the replica has stopped, has no log, or has seen a later term.
    pub async fn force_sole_voter(&self, term: u64, learners: &[NodeId]) -> io::Result<()> {
        let last =
            self.instance.last_log_id().await?.ok_or_else(|| io::Error::other("it has no log"))?;
        let members = learners.iter().chain([&self.instance.node]).map(|node| (node.get(), Member));
        let voters = vec![BTreeSet::from([self.instance.node.get()])];
        let membership = Membership::new(voters, members.collect::<BTreeMap<_, _>>());
        // Append the new membership as if a leader on a nonexistent node had sent it. No heartbeat
        // comes from that node, so this replica then campaigns, and wins as the only voter.
        let id = log_id(Position { term, index: last.index + 1 });
        let request = AppendEntriesRequest {
            vote: Vote::new_committed(term, NO_NODE),
            prev_log_id: Some(last),
            entries: vec![Entry::new_membership(id, membership.map_err(io::Error::other)?)],
            leader_commit: Some(id),
        };
        let answer = self.instance.raft.append_entries(request).await.map_err(io::Error::other)?;
        answer.map(drop).map_err(|_| io::Error::other("its log has changed"))
    }
}
