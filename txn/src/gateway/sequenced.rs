//! Transactions and tablets where input is sequenced (`crate::calvin`): a transaction reads as of one time, and remembers
//! what it has read; a tablet is a row of the directory.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use meridian_replication::TabletDescriptor;
use meridian_storage::{KeyRange, NodeId, TabletId};
use meridian_truetime::{Moment, Timestamp};

use super::buffer::Changes;
use super::transaction::Transaction;
use super::{PATIENCE, PAUSE};
use crate::calvin::Change;
use crate::calvin::gateway::Sequenced;
use crate::calvin::node::Calvin;
use crate::calvin::partitions;
use crate::calvin::repeat::{Computed, Procedures};
use crate::command::{ReadAt, ReadSet, WriteRequest};
use crate::commit::{CommitProtocol, Committed, Phases};
use crate::directory::{
    DirectoryRow, SYSTEM_TABLET, directory_gone, directory_key, directory_put, system_tablet,
};
use crate::error::TxnError;
use crate::node::Node;
use crate::readers::Reading;
use crate::service::TabletStatus;
use crate::tablet::divide;

/// The ranges that a transaction has read without locks, and may go on reading.
#[derive(Clone, Debug, Default)]
pub struct ReadRanges(Arc<Mutex<BTreeSet<KeyRange>>>);

impl ReadRanges {
    /// Something was read.
    pub fn add(&self, ranges: impl IntoIterator<Item = KeyRange>) {
        self.lock().extend(ranges);
    }

    fn lock(&self) -> MutexGuard<'_, BTreeSet<KeyRange>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// What a transaction has read without locks.
#[derive(Debug, Default)]
pub(super) struct Read {
    /// How long it has waited for other partitions, and until when.
    remote: (Duration, Option<Moment>),
    /// All of it as of then.
    at: Option<Reading>,
    /// It can't begin anew as of a later time ([`Node::begin_at`]).
    pub(super) is_fixed: bool,
    ranges: ReadRanges,
    /// The schema versions that it makes the oldest that will do.
    pub(super) raised: BTreeMap<u64, u64>,
    /// The procedure that it consists of.
    call: Option<Vec<u8>>,
    /// What that has answered, if it was run anew.
    answer: Option<Vec<u8>>,
}

impl Transaction {
    /// When it reads, where there are no locks.
    pub(super) fn snapshot(&self) -> Option<Timestamp> {
        let calvin = self.node.calvin()?;
        let mut state = self.state();
        let at = calvin.visible().max(state.after);
        Some(state.read.at.get_or_insert_with(|| self.node.readers().read_at(at)).at())
    }

    /// It is about to read all of these ranges: where there are no locks, they must be the same when it commits.
    pub fn reads(&self, ranges: impl IntoIterator<Item = KeyRange>) {
        if let Some(read) = self.read_ranges() {
            read.add(ranges);
        }
    }

    /// Where to say what it has read, if there are no locks: for who doesn't know that before.
    #[must_use]
    pub fn read_ranges(&self) -> Option<ReadRanges> {
        self.node.calvin().map(|_| self.state().read.ranges.clone())
    }

    /// A tablet has answered what it was asked at that moment.
    pub(super) fn answered(&self, tablet: TabletId, asked: Moment) {
        if self.node.calvin().is_some_and(|calvin| !calvin.partitions.has(tablet)) {
            let now = self.node.env().moment();
            let (waited, until) = &mut self.state().read.remote;
            // Several may be asked at once.
            *waited += now.since(until.replace(now).map_or(asked, |until| until.max(asked)));
        }
    }

    /// What it has read so far, and under which schemas.
    fn basis(&self) -> Change {
        let at = self.snapshot().unwrap_or_default();
        let state = self.state();
        let ranges = state.read.ranges.lock().iter().cloned().collect();
        let planned = state.schema.iter().filter(|(it, _)| !state.read.raised.contains_key(it));
        Change {
            reads: ReadSet { at, keys: Vec::new(), ranges },
            schema: planned.map(|(table, version)| (*table, *version)).collect(),
            ..Change::default()
        }
    }

    /// Refuses unless its snapshot has, of all that it has read, whatever was acknowledged so far anywhere.
    pub(super) async fn check_snapshot(&self) -> Result<(), TxnError> {
        // At its place in the order it reads what is so.
        let is_fixed = self.state().read.is_fixed;
        if is_fixed || self.node.is_unchanged(&self.basis()).await? {
            return Ok(());
        }
        Err(TxnError::Conflict)
    }

    /// It consists of this one call of a procedure and of nothing else: where transactions are sequenced, it may be run
    /// anew at its place in their order ([`Procedures`](crate::Procedures)).
    pub fn repeats(&self, call: Vec<u8>) {
        if self.node.calvin().is_some() {
            self.state().read.call = Some(call);
        }
    }

    /// What came of a read. If what was there when it began isn't kept any more, it ends as it would when it commits.
    #[must_use]
    pub fn read_error(&self, error: TxnError) -> TxnError {
        match error {
            TxnError::TooOld { .. } if !self.state().read.is_fixed => TxnError::Conflict,
            error => error,
        }
    }

    /// What the procedure has answered, if it was run anew: this counts, and not what it has said before.
    #[must_use]
    pub fn answer(&self) -> Option<Vec<u8>> {
        self.state().read.answer.take()
    }

    /// What it would write, and under which versions of tables' schemas it was planned; it ends with that.
    #[must_use]
    pub fn computed(&self, answer: Vec<u8>) -> Computed {
        let state = self.state();
        let mutations = state.writes.changes().values().cloned().collect();
        let schema = state.schema.iter().map(|(table, version)| (*table, *version)).collect();
        Computed { mutations, schema, answer, remote: state.read.remote.0 }
    }

    /// Has it validated and written at its place in the order.
    pub(super) async fn commit_sequenced(&self, writes: Changes) -> Result<Committed, TxnError> {
        let env = self.node.env();
        let began = env.moment();
        let mut change = Change { mutations: writes.into_values().collect(), ..self.basis() };
        {
            let mut state = self.state();
            state.report.participants = 1;
            state.report.reconnaissance = began.since(self.begun);
            state.read.ranges.lock().clear();
            change.fences = std::mem::take(&mut state.read.raised).into_iter().collect();
            change.call = state.read.call.take();
        }
        if change.mutations.is_empty() && change.fences.is_empty() {
            // It comes after everything that was over when its end was asked for.
            if !self.node.is_unchanged(&change).await? {
                return Err(TxnError::Conflict);
            }
            let phases = Phases { prepare: env.moment().since(began), ..Phases::default() };
            return Ok(Committed { phases, ..Committed::before(Timestamp::MIN) });
        }
        self.state().asked = Some(SYSTEM_TABLET);
        let Sequenced { at, phases, partitions, answer } =
            self.node.sequence_change(change).await?;
        let mut state = self.state();
        (state.read.answer, state.report.participants) = (answer, partitions);
        Ok(Committed { phases, ..Committed::before(at) })
    }
}

impl Node {
    /// When a strong read may read that begins now: all that was acknowledged before is seen then.
    ///
    /// # Errors
    /// Where input is sequenced: when some sequencer can't be asked.
    pub async fn present(&self, protocol: CommitProtocol) -> Result<Timestamp, TxnError> {
        match self.calvin() {
            Some(_) => self.sequenced_present().await,
            None => Ok(protocol.present(self.clock().now())),
        }
    }

    /// The groups that sequence transactions, one for each region, if that is how they commit.
    #[must_use]
    pub fn sequencers(&self) -> Vec<TabletDescriptor> {
        self.calvin().map(|calvin| calvin.groups()).unwrap_or_default()
    }

    /// Begins a transaction that reads as of a timestamp, for [`Procedures::run`]. It can't commit.
    ///
    /// # Errors
    /// When the disk can't be read.
    pub fn begin_at(self: &Arc<Self>, at: Timestamp) -> Result<Transaction, TxnError> {
        if let Some(calvin) = self.calvin() {
            calvin.teach(self.directory())?;
        }
        let txn = self.begin(None, CommitProtocol::Calvin, Timestamp::MIN);
        {
            let read = &mut txn.state().read;
            (read.at, read.is_fixed) = (Some(self.readers().read_at(at)), true);
        }
        Ok(txn)
    }

    /// Has procedures run by this, where transactions are sequenced.
    pub fn set_procedures(&self, procedures: Arc<dyn Procedures>) {
        if let Some(calvin) = self.calvin() {
            calvin.procedures.send_replace(Some(procedures));
        }
    }

    /// The nodes that have a tablet's rows.
    pub(crate) fn copies_of(&self, tablet: TabletId) -> Vec<NodeId> {
        let mut nodes =
            self.calvin().map_or_else(Vec::new, |calvin| calvin.partitions.holders(tablet));
        nodes.sort_unstable();
        nodes
    }

    /// Makes an attempt at these nodes, which all have the same, until one succeeds.
    pub(crate) async fn at_copies<T, F, A>(
        &self,
        nodes: &[NodeId],
        mut attempt: A,
    ) -> Result<T, TxnError>
    where
        F: Future<Output = Result<T, TxnError>> + Send,
        A: FnMut(NodeId) -> F + Send,
    {
        let deadline = self.retry_deadline(PATIENCE);
        loop {
            let mut failed = TxnError::Internal("no node has the tablet".to_owned());
            for node in nodes {
                match attempt(*node).await {
                    Err(
                        error @ (TxnError::Unavailable { .. }
                        | TxnError::Unknown { .. }
                        | TxnError::Storage(_)
                        | TxnError::Damaged(_)),
                    ) => failed = error,
                    Err(TxnError::Moved { tablet, known }) => {
                        // Nobody reads what this node hasn't executed. So it knows, and has only to look.
                        let before = self.directory().get(tablet);
                        Box::pin(self.refresh_directory()).await?;
                        if self.directory().get(tablet) != before {
                            return Err(TxnError::Moved { tablet, known });
                        }
                        // Others may still have what this one has removed.
                        failed = TxnError::Moved { tablet, known };
                    }
                    outcome => return outcome,
                }
            }
            self.pause(PAUSE.0, deadline, failed).await?;
        }
    }

    pub(super) async fn write_sequenced(
        &self,
        request: WriteRequest,
    ) -> Result<Timestamp, TxnError> {
        let WriteRequest { schema, reads, mutations, .. } = request;
        let change = Change { reads, schema, fences: Vec::new(), mutations, call: None };
        Ok(self.sequence_change(change).await?.at)
    }

    /// The tablets as the directory has them here.
    pub(crate) fn copies(&self, calvin: &Arc<Calvin>) -> Result<Vec<TabletStatus>, TxnError> {
        let through = calvin.visible();
        let view = self.storage().data.snapshot()?;
        let nodes = self.members().iter().map(|member| member.id).collect();
        let mut tablets = vec![system_tablet(nodes)];
        let live = partitions::live(&view, through)?.into_iter();
        tablets.extend(live.filter(|tablet| calvin.partitions.has(tablet.id)));
        let status = |descriptor: TabletDescriptor| {
            let size_bytes = view.size_of(&descriptor.range)?;
            Ok(TabletStatus {
                descriptor,
                node: self.id(),
                leader: None,
                term: 0,
                last_index: through.as_nanos(),
                applied_index: through.as_nanos(),
                last_write: calvin.last(),
                size_bytes,
                requests_per_second: None,
            })
        };
        tablets.into_iter().map(status).collect()
    }

    /// A tablet's row in the directory, and its version.
    async fn row_of(&self, tablet: TabletId) -> Result<(TabletDescriptor, Timestamp), TxnError> {
        let keys = vec![directory_key(tablet)];
        let (_, rows) = self.get(SYSTEM_TABLET, keys, ReadAt::Unconfirmed).await?;
        let row = rows.into_iter().next().flatten();
        let row = row.ok_or(TxnError::NoSuchTablet { tablet })?;
        match DirectoryRow::decode(&row.value)? {
            DirectoryRow::Live(descriptor) => Ok((descriptor, row.ts)),
            _ => Err(TxnError::NoSuchTablet { tablet }),
        }
    }

    /// Splits a tablet in front of `key`; the one that begins there.
    pub(super) async fn split_sequenced(
        &self,
        key: &[u8],
        sticky: bool,
    ) -> Result<TabletId, TxnError> {
        let deadline = self.retry_deadline(PATIENCE);
        loop {
            self.refresh_directory().await?;
            let (left, version) = self.row_of(self.tablet_of(key).await?.id).await?;
            let (id, seen) = (left.id, vec![(directory_key(left.id), Some(version))]);
            if left.range.start == key && left.sticky >= sticky {
                return Ok(id);
            }
            let child = self.new_tablet_id().await?;
            let (left, mut right) = divide(left, key, child, sticky)?;
            if let Some(right) = &mut right {
                right.voters = self.copies_of(child);
            }
            let begins = right.as_ref().map_or(id, |right| right.id);
            let changed: Vec<TabletDescriptor> = [left].into_iter().chain(right).collect();
            let mutations = changed.iter().map(directory_put).collect::<Result<_, _>>()?;
            let reads = ReadSet { keys: seen, ..ReadSet::default() };
            match self.write_system(reads, mutations).await {
                Ok(_) => {
                    self.directory().learn(changed.into_iter().map(DirectoryRow::Live));
                    return Ok(begins);
                }
                Err(TxnError::Conflict) => {
                    self.pause(PAUSE.0, deadline, TxnError::Conflict).await?;
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Moves a tablet into the partition of a node: one whose number lies there takes its place.
    pub(super) async fn move_sequenced(
        &self,
        calvin: &Calvin,
        tablet: TabletId,
        to: NodeId,
    ) -> Result<(), TxnError> {
        let there = |least| calvin.partitions.next_on(to, least);
        let id = self.take_tablet_id(there, |_| Ok(None)).await?;
        let (old, version) = self.row_of(tablet).await?;
        let (generation, voters) = (old.generation.next(), self.copies_of(id));
        let new = TabletDescriptor { id, generation, voters, preferred_leader: to, ..old };
        let keys = vec![(directory_key(tablet), Some(version))];
        let mutations = vec![directory_gone(tablet, Some(id))?, directory_put(&new)?];
        self.write_system(ReadSet { keys, ..ReadSet::default() }, mutations).await?;
        let gone = DirectoryRow::Gone { tablet, into: Some(id) };
        self.directory().learn([gone, DirectoryRow::Live(new)]);
        Ok(())
    }

    /// Merges two neighbours; the left one.
    pub(super) async fn merge_sequenced(
        &self,
        left: TabletId,
        right: TabletId,
    ) -> Result<TabletId, TxnError> {
        let (mut whole, left_version) = self.row_of(left).await?;
        let (gone, right_version) = self.row_of(right).await?;
        if whole.range.end.as_ref() != Some(&gone.range.start) {
            // One of them was split or merged meanwhile.
            return Err(TxnError::Conflict);
        }
        whole.range.end = gone.range.end;
        whole.generation = whole.generation.max(gone.generation).next();
        let keys = [(left, left_version), (right, right_version)];
        let keys = keys.map(|(tablet, version)| (directory_key(tablet), Some(version))).to_vec();
        let mutations = vec![directory_put(&whole)?, directory_gone(right, Some(left))?];
        self.write_system(ReadSet { keys, ..ReadSet::default() }, mutations).await?;
        let gone = DirectoryRow::Gone { tablet: right, into: Some(left) };
        self.directory().learn([gone, DirectoryRow::Live(whole)]);
        Ok(left)
    }
}
