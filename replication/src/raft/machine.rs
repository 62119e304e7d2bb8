//! Implements openraft's state machine and snapshots on a [log applier](crate::applier).
//!
//! Applied data is durable only after a flush of the data file. openraft purges a log only up to
//! its last snapshot, and building a snapshot flushes the data file, so no entry is purged before
//! its effects are durable. A snapshot's rows are read only when a follower needs them.

use std::collections::BTreeMap;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures::{Stream, StreamExt};
use meridian_storage::{LogStore, NodeId, TabletId, WriteBatch};
use meridian_truetime::threads::blocking;
use meridian_truetime::{Env, EnvironmentExt, Moment, Work, mutants};
use openraft::entry::{RaftEntry, RaftPayload};
use openraft::storage::{EntryResponder, RaftStateMachine, Snapshot};
use openraft::vote::RaftLeaderId;
use openraft::{EntryPayload, OptionalSend, RaftSnapshotBuilder};

use super::log_trimming::LogSize;
use super::mutex::lock;
use super::types::{
    Answer, LeaderId, LogId, Member, Membership, RaftTypes, SnapshotMeta, StoredMembership,
};
use crate::applier::{self, Applier, Entry, Progress};
use crate::codec::{decode, encode};
use crate::failpoints;
use crate::snapshot::Image;
use crate::state_machine::{Members, Position};
use crate::watchdog::panic_message;

/// How long the sender and the receiver keep an interrupted snapshot so that its transfer can
/// resume.
pub(super) const RESUMABLE: Duration = Duration::from_mins(1);

/// Applying a command of more bytes than this may take too long for a worker thread.
const LARGE_COMMAND: usize = 64 << 10;

/// A snapshot, with a random number by which a follower recognizes a resumed transfer.
#[derive(Clone, Debug)]
pub(super) struct NumberedSnapshot {
    pub(super) number: u64,
    pub(super) image: Image,
}

pub(super) type RaftSnapshot =
    openraft::type_config::alias::SnapshotOf<RaftTypes, NumberedSnapshot>;

/// Converts an openraft configuration.
fn members(membership: &Membership) -> Members {
    let configs = membership.get_joint_config();
    let voters: Vec<_> = configs.last().into_iter().flatten().copied().map(NodeId::new).collect();
    // Outgoing voters are listed as learners, although they vote until joint consensus ends.
    let others = membership.nodes().map(|(id, _)| NodeId::new(*id));
    let learners = others.filter(|node| !voters.contains(node)).collect();
    Members { voters, learners, joint: configs.len() > 1 }
}

/// The position of a group's initial state. No log contains this entry, because the first members
/// are bootstrapped with its effects. A replica that is added later therefore always starts from a
/// snapshot.
const BOOTSTRAP: Position = Position { term: 0, index: 1 };

pub(super) fn log_id(at: Position) -> LogId {
    LogId::new(LeaderId::new(at.term, 0).to_committed(), at.index)
}

pub(super) fn position(log_id: &LogId) -> Position {
    Position { term: log_id.committed_leader_id().term, index: log_id.index }
}

/// The last applied entry, and the membership that is stored with it.
fn applied(progress: &Progress) -> io::Result<(Option<LogId>, StoredMembership)> {
    match progress.at {
        Some(at) => Ok((Some(log_id(at)), decode(&progress.memo)?)),
        None => Ok((None, StoredMembership::default())),
    }
}

/// Adds a new group's initial Raft state to a batch, which must also hold the state machine's
/// initial records. Each of the group's first members does this when it learns of the group.
///
/// # Errors
/// When the members are not a valid configuration.
pub fn bootstrap_group(
    group: TabletId,
    members: &Members,
    batch: &mut WriteBatch,
) -> io::Result<()> {
    let voters = members.voters.iter().map(|node| node.get()).collect();
    let all = members.voters.iter().chain(&members.learners);
    let all: BTreeMap<u64, Member> = all.map(|node| (node.get(), Member)).collect();
    let membership = Membership::new(vec![voters], all).map_err(io::Error::other)?;
    let membership = StoredMembership::new(Some(log_id(BOOTSTRAP)), membership);
    let progress = Progress { at: Some(BOOTSTRAP), memo: encode(&membership)?.to_vec() };
    progress.record(group, batch)
}

/// Adds the removal of a group's applied position to a batch. The state machine removes its own
/// records.
pub fn remove_group(group: TabletId, batch: &mut WriteBatch) {
    applier::forget(group, batch);
}

/// The state that the apply loop shares with the rest of its replica.
#[derive(Debug, Default)]
pub(super) struct ApplyState {
    index: AtomicU64,
    log_size: Mutex<LogSize>,
    /// The last snapshot whose transfer was interrupted.
    interrupted: Mutex<Option<RaftSnapshot>>,
}

impl ApplyState {
    /// The index of the last applied entry.
    pub(super) fn index(&self) -> u64 {
        self.index.load(Ordering::Relaxed)
    }

    pub(super) fn add_log_bytes(&self, bytes: u64) {
        lock(&self.log_size).add(bytes);
    }

    /// Returns whether the log is large enough to be purged, and if so restarts the byte count.
    pub(super) fn take_purge(&self, now: Moment) -> bool {
        lock(&self.log_size).reset_if_due(now)
    }

    /// Keeps a snapshot so that its transfer can be resumed. Drops the snapshot after
    /// [`RESUMABLE`], because an open snapshot prevents the reuse of pages in the data file.
    pub(super) fn keep_interrupted(self: &Arc<Self>, env: &Env, snapshot: RaftSnapshot) {
        let (number, expiry) = (snapshot.snapshot.number, env.sleep(RESUMABLE));
        *lock(&self.interrupted) = Some(snapshot);
        let this = Arc::downgrade(self);
        env.spawn(async move {
            expiry.await;
            if let Some(this) = this.upgrade() {
                lock(&this.interrupted).take_if(|last| last.snapshot.number == number);
            }
        });
    }

    fn take_interrupted(&self) -> Option<RaftSnapshot> {
        lock(&self.interrupted).take()
    }
}

/// A group's state machine as openraft drives it.
#[derive(Clone, Debug)]
pub(super) struct Machine {
    env: Env,
    applier: Arc<Applier>,
    logs: LogStore,
    state: Arc<ApplyState>,
}

impl Machine {
    pub(super) fn new(env: Env, applier: Applier, logs: LogStore, state: Arc<ApplyState>) -> Self {
        let machine = Self { env, applier: Arc::new(applier), logs, state };
        machine.publish_applied();
        machine
    }

    /// A handle that does not keep the data file open.
    pub(super) fn applier(&self) -> Weak<Applier> {
        Arc::downgrade(&self.applier)
    }

    /// Applies one entry, and returns the state machine's response. A panic becomes an error, so
    /// that openraft stops the replica and the `Host` notices.
    fn apply_entry(
        &self,
        at: Position,
        entry: Entry<'_>,
        memo: Option<Vec<u8>>,
    ) -> io::Result<Bytes> {
        let is_large = matches!(entry, Entry::Command(command) if command.len() > LARGE_COMMAND);
        let apply = || catch_unwind(AssertUnwindSafe(|| self.applier.apply(at, entry, memo)));
        let applied = if is_large { blocking(apply) } else { apply() };
        applied.unwrap_or_else(|panic| Err(io::Error::other(panic_message(&*panic))))
    }

    fn publish_applied(&self) {
        let index = self.applier.progress().at.map_or(0, |at| at.index);
        self.state.index.store(index, Ordering::Relaxed);
    }
}

impl RaftStateMachine<RaftTypes> for Machine {
    type SnapshotData = NumberedSnapshot;
    type SnapshotBuilder = Self;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        applied(&self.applier.progress())
    }

    async fn apply<Strm>(&mut self, mut entries: Strm) -> Result<(), io::Error>
    where
        Strm: Stream<Item = Result<EntryResponder<RaftTypes>, io::Error>> + Unpin + OptionalSend,
    {
        self.env.reach(failpoints::APPLIES).await;
        while let Some(next) = entries.next().await {
            let (entry, responder) = next?;
            self.env.work(Work::Request).await;
            let log_id = entry.log_id();
            let at = position(&log_id);
            let answer = match &entry.payload {
                EntryPayload::Blank => self.apply_entry(at, Entry::Nothing, None)?,
                EntryPayload::Normal(command) => {
                    if self.applier.concerns_others(&command.0) {
                        self.state.take_interrupted();
                    }
                    self.state.add_log_bytes(command.0.len() as u64);
                    let entry = Entry::Command(&command.0);
                    if mutants::is("applied-twice") {
                        self.apply_entry(at, entry, None)?;
                    }
                    self.apply_entry(at, entry, None)?
                }
                EntryPayload::Membership(_) => {
                    let membership = entry.payload.get_membership().unwrap_or_default();
                    let members = members(&membership);
                    let memo = encode(&StoredMembership::new(Some(log_id), membership))?;
                    self.apply_entry(at, Entry::Members(&members), Some(memo.to_vec()))?
                }
            };
            self.publish_applied();
            if let Some(responder) = responder {
                responder.send(Answer(answer));
            }
            // A replica that catches up must not keep its worker from other tasks.
            tokio::task::coop::consume_budget().await;
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Self::SnapshotBuilder {
        self.clone()
    }

    /// Replaces the state with a snapshot. openraft purges the log afterwards.
    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        image: NumberedSnapshot,
    ) -> Result<(), io::Error> {
        let memo = encode(&meta.last_membership)?.to_vec();
        let progress = Progress { at: meta.last_log_id.as_ref().map(position), memo };
        self.applier.install(progress, image.image).await?;
        self.env.reach(failpoints::INSTALLED).await;
        self.publish_applied();
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<RaftSnapshot>, io::Error> {
        if self.applier.progress().at.is_none() {
            return Ok(None);
        }
        // Reuse the snapshot of an interrupted transfer if the follower can replay all entries
        // after it. The log must still have those entries, and the tablet's key range must be
        // unchanged. A changed range means a split or a merge, which a new replica must not replay
        // because it involves other groups.
        let purged = self.logs.purged(self.applier.group()).unwrap_or(0);
        if let (Some(last), Some(range)) = (self.state.take_interrupted(), self.applier.range()?)
            && last.meta.last_log_id.is_some_and(|at| at.index >= purged)
            && last.snapshot.image.range() == Some(&range)
        {
            return Ok(Some(last));
        }
        self.build_snapshot().await.map(Some)
    }
}

impl RaftSnapshotBuilder<RaftTypes> for Machine {
    type SnapshotData = NumberedSnapshot;

    /// Takes a consistent view of the data file, and reads the snapshot's position from that view.
    async fn build_snapshot(&mut self) -> Result<RaftSnapshot, io::Error> {
        let (progress, image) = self.applier.image().await?;
        let (last_log_id, last_membership) = applied(&progress)?;
        let meta = SnapshotMeta { last_log_id, last_membership };
        Ok(Snapshot { meta, snapshot: NumberedSnapshot { number: self.env.random(), image } })
    }
}
