//! Keeps Raft safe when a node is *rebuilt*: it discards its damaged files and rejoins its groups.
//!
//! A replica that simply forgot its past could vote twice in a term, follow a deposed leader, or
//! help elect a candidate that lacks a committed entry. So the new files begin with two things for
//! each group:
//!
//! * a vote for itself in the highest term that the replica may have seen, so that it refuses every
//!   other candidate of that term and every leader of an earlier one;
//! * a *floor*: the last entry that the replica may have acknowledged. The replica votes as if its
//!   log reached the floor, and does not campaign until the log really does.
//!
//! Both come from the node's own log if the log is intact. Otherwise they are derived from the
//! state of *all* other nodes:
//!
//! * The term is their highest term plus one. This node may have voted in a term that no other node
//!   has seen: in a leadership transfer, a voter may vote for the target before the target starts
//!   the new term (see *early votes* in `raft::handover`).
//! * The floor is their latest entry, because an entry that this node helped to commit is also on
//!   another node.
//!
//! Each group's leader then brings the replica up to date like a new one.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use meridian_storage::{DataSnapshot, InitialContents, LogMeta, LogStore, NodeId, TabletId};
use serde::{Deserialize, Serialize};

use super::lease_record;
use super::log::GroupLog;
use super::machine::{log_id, position};
use super::types::Vote;
use crate::applier::Progress;
use crate::codec::encode;
use crate::state_machine::Position;

/// A node's Raft state for one group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupSummary {
    /// The highest term that the node has seen.
    pub term: u64,
    /// The last entry that the node may have acknowledged, even if it no longer stores the entry.
    pub acknowledged: Option<Position>,
    /// The last entry that the node stores; `None` for a replica that still waits for a snapshot.
    pub held: Option<Position>,
}

/// A node's Raft state for all groups.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RaftSummary {
    /// Every group in the node's log store, including groups that the node has left.
    pub groups: BTreeMap<TabletId, GroupSummary>,
    /// The maximum length of the node's lease promises. In such a promise, a voter tells its leader
    /// that it will support no other leader for that long.
    pub lease: Duration,
}

impl RaftSummary {
    /// Reads the logs and, if it is given, the data file.
    ///
    /// # Errors
    /// When they cannot be read.
    pub fn read(logs: &LogStore, data: Option<&DataSnapshot>) -> io::Result<Self> {
        let mut summary = Self::default();
        for group in logs.groups() {
            let log = GroupLog::new(logs.clone(), group);
            let progress = data.map(|view| Progress::read(group, view)).transpose()?;
            let applied = progress.and_then(|progress| progress.at);
            let last = log.last_log_id()?.as_ref().map(position).max(applied);
            let found = GroupSummary {
                term: log.meta::<Vote>(LogMeta::Vote)?.map_or(0, |vote| vote.leader_id.term),
                acknowledged: last.max(log.floor()?.as_ref().map(position)),
                held: last.filter(|_| data.is_none() || applied.is_some()),
            };
            summary.groups.insert(group, found);
        }
        summary.lease = data.map(lease_record::stored).transpose()?.flatten().unwrap_or_default();
        Ok(summary)
    }

    /// Merges a peer's summary into `self`, the summary of a node that has lost its log. Once all
    /// peers are merged, `self` is an upper bound on that node's terms, acknowledged entries and
    /// lease length. The module documentation explains the `+ 1`.
    pub fn include(&mut self, other: &Self) {
        for (group, theirs) in &other.groups {
            let own = self.groups.entry(*group).or_default();
            own.term = own.term.max(theirs.term + 1);
            own.acknowledged = own.acknowledged.max(theirs.acknowledged);
        }
        self.lease = self.lease.max(other.lease);
    }

    /// The initial contents of a rebuilt node's files. This summary must be an upper bound on that
    /// node's earlier votes and acknowledgements.
    ///
    /// # Errors
    /// When something cannot be encoded.
    pub fn initial_contents(&self, node: NodeId) -> io::Result<InitialContents> {
        let mut contents = InitialContents::default();
        for (group, summary) in &self.groups {
            // The node has also seen the term of its last entry, which can be higher than the term
            // of its stored vote.
            let term = summary.term.max(summary.acknowledged.map_or(0, |at| at.term));
            contents.metadata.push((*group, LogMeta::Vote, encode(&Vote::new(term, node.get()))?));
            if let Some(floor) = summary.acknowledged {
                contents.metadata.push((*group, LogMeta::Floor, encode(&log_id(floor))?));
            }
        }
        if !self.lease.is_zero() {
            lease_record::store(self.lease, &mut contents.records)?;
        }
        Ok(contents)
    }
}
