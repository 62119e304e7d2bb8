//! A tablet's replicated state apart from its rows, and the names of the records that store it.
//!
//! A *record* is an unversioned key-value pair in the node's data file, separate from the rows. Its
//! key is called its *name*. Records of one kind share a name prefix, by which they are scanned.

use std::collections::{BTreeMap, BTreeSet};

use meridian_replication::{Generation, Members, TabletDescriptor, bootstrap_group, remove_group};
use meridian_storage::{DataSnapshot, KeyRange, KeyReader, TabletId, WriteBatch};
use meridian_truetime::Timestamp;
use serde::{Deserialize, Serialize};

use crate::api::{Result, TxnError, TxnId, decode, encode};
use crate::spanner::command::Content;
use crate::spanner::commit::staged::chunks::StoredChunks;
use crate::spanner::commit::two_phase::coordinator::Contention;
use crate::tablets::fences::Fences;
use crate::tablets::placement::Target;

/// The timestamp of all rows of a [direct load](crate::Transaction::begin_load). It precedes every snapshot
/// of their transaction and every commit, so a repeated chunk changes nothing.
pub(crate) const LOADED_AT: Timestamp = Timestamp::from_nanos(1);

/// Marks a tablet that serves no requests, because it is being merged into its left neighbour.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Frozen {
    pub(crate) into: TabletId,
    /// If set, the merge happens only while the left neighbour has this generation (descriptor
    /// version).
    pub(crate) left: Option<Generation>,
}

/// A tablet's replicated state apart from its rows. It is stored, so its encoding must not change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct State {
    pub(crate) descriptor: TabletDescriptor,
    /// The timestamp of the last applied write.
    pub(crate) last_write: Timestamp,
    /// The oldest schema version of each table that the tablet accepts, by timestamp. Requests that
    /// were planned under an older version are refused.
    pub(crate) fences: Fences,
    /// Whether the tablet has stopped serving permanently, after a merge or a DROP.
    pub(crate) retired: bool,
    /// The tablet from which this tablet was split. A DROP misses a new tablet that is not yet
    /// listed in the tablet map. The new tablet's leader detects such a DROP from the parent's row
    /// in the map.
    pub(crate) parent: Option<TabletId>,
    /// The tablet that was last split off, as a hint for gateways with an outdated map.
    pub(crate) last_child: Option<TabletDescriptor>,
    /// The replicas that the tablet is moving to. A new leader continues the move.
    pub(crate) target: Option<Target>,
    /// Whether Raft's joint consensus is in progress.
    pub(crate) joint: bool,
    pub(crate) frozen: Option<Frozen>,
    /// All tablets that were merged into this one, directly or through earlier merges. A replica of
    /// such a tablet may still exist on some node, but owns no keys.
    pub(crate) absorbed: BTreeSet<TabletId>,
    /// Below this timestamp, old versions may have been garbage-collected.
    pub(crate) horizon: Timestamp,
    /// How many transactions are prepared. While there are any, the tablet isn't split or merged.
    pub(crate) prepared: u64,
    /// The chunks of writes that each large transaction has stored before its commit.
    pub(crate) staged: BTreeMap<TxnId, StoredChunks>,
}

impl State {
    /// The state of a new tablet.
    pub(crate) fn new(descriptor: TabletDescriptor) -> Self {
        Self {
            descriptor,
            last_write: Timestamp::MIN,
            fences: Fences::default(),
            retired: false,
            parent: None,
            last_child: None,
            target: None,
            joint: false,
            frozen: None,
            absorbed: BTreeSet::new(),
            horizon: Timestamp::MIN,
            prepared: 0,
            staged: BTreeMap::new(),
        }
    }

    /// Whether the tablet has the rows of a direct load that is not committed. A split or a move would abort
    /// its transaction, or be wasted if that has aborted.
    pub(crate) fn is_loading(&self) -> bool {
        self.last_write == LOADED_AT
    }

    /// Fails while the tablet is being merged.
    pub(crate) fn check_frozen(&self) -> Result<()> {
        match self.frozen {
            None => Ok(()),
            Some(Frozen { into, .. }) => Err(TxnError::Unavailable {
                tablet: self.descriptor.id,
                reason: format!("it is being merged into {into}"),
            }),
        }
    }

    /// Fails if `version` is older than the table's schema version at `at`.
    pub(crate) fn check_schema(&self, table: u64, version: u64, at: Timestamp) -> Result<()> {
        if version < self.fences.as_of(table, at.max(self.horizon)) {
            return Err(TxnError::SchemaChanged { table, at: self.last_write });
        }
        Ok(())
    }

    /// Whether, for each `(table, version)` in `schema`, the tablet has recorded that schema
    /// version or a later one as of `at`. If so, a write under those versions need not update
    /// `fences`.
    pub(crate) fn has_schema(&self, schema: &[(u64, u64)], at: Timestamp) -> bool {
        schema.iter().all(|(table, version)| self.fences.as_of(*table, at) >= *version)
    }

    /// The id of the top-level (root) table whose rows this tablet holds.
    fn table(&self) -> Option<u64> {
        KeyReader::new(&self.descriptor.range.start).table().ok()
    }

    /// When the tablet's table was dropped, if it was.
    pub(crate) fn dropped(&self) -> Option<Timestamp> {
        self.fences.dropped(self.table()?)
    }

    /// Fails if the table was dropped at or before `at`.
    pub(crate) fn check_dropped(&self, at: Timestamp) -> Result<()> {
        match (self.table(), self.dropped()) {
            (Some(table), Some(since)) if since <= at => self.check_schema(table, 0, at),
            _ => Ok(()),
        }
    }

    /// Fails if `at` is below the garbage collection horizon, where row versions may be gone.
    pub(crate) fn check_horizon(&self, at: Timestamp) -> Result<()> {
        if at >= self.horizon {
            return Ok(());
        }
        Err(TxnError::TooOld { tablet: self.descriptor.id, horizon: self.horizon })
    }

    /// Fails while any transaction is prepared in the tablet.
    pub(crate) fn check_unprepared(&self) -> Result<()> {
        if self.prepared == 0 {
            return Ok(());
        }
        let reason = format!("{} transactions are prepared in it", self.prepared);
        Err(TxnError::Unavailable { tablet: self.descriptor.id, reason })
    }

    /// The error for a request that is based on an outdated descriptor, such as one for keys
    /// outside the tablet. It carries descriptors with which the gateway updates its tablet map.
    pub(crate) fn moved(&self) -> TxnError {
        let known = [Some(&self.descriptor), self.last_child.as_ref()];
        TxnError::Moved {
            tablet: self.descriptor.id,
            known: known.into_iter().flatten().cloned().collect(),
        }
    }

    pub(crate) fn members(&self) -> Members {
        Members {
            voters: self.descriptor.voters.clone(),
            learners: self.descriptor.read_only.clone(),
            joint: self.joint,
        }
    }
}

/// A notification from a replica to the node that hosts it.
#[derive(Clone, Debug)]
pub(crate) enum Event {
    /// A tablet was split from another.
    Split { parent: TabletId, child: Box<TabletDescriptor> },
    /// The tablet's descriptor, target replica set or leader has changed, or the tablet was frozen.
    Changed(TabletId),
    /// The tablet was merged into another, so its replica must stop.
    Absorbed(TabletId),
    /// A leader has lock contention to report to a transaction's coordinator.
    Contended { coordinator: TabletId, txn: TxnId, contention: Contention },
}

/// The name prefix of all tablets' records.
const RECORDS: &[u8] = b"tablet/";

/// The name prefix of one tablet's records.
pub(crate) fn records(tablet: TabletId) -> Vec<u8> {
    let mut name = RECORDS.to_vec();
    name.extend_from_slice(&tablet.get().to_be_bytes());
    name.push(b'/');
    name
}

/// The name prefix of the records with a neighbour's rows, which are copied for a merge.
pub(crate) fn stage_records(tablet: TabletId) -> Vec<u8> {
    [&records(tablet), b"stage/".as_slice()].concat()
}

/// The name prefix of the records with the rows that one merge attempt has copied.
pub(crate) fn content_records(tablet: TabletId, content: Content) -> Vec<u8> {
    let mut name = stage_records(tablet);
    name.extend_from_slice(&content.tablet.get().to_be_bytes());
    name.extend_from_slice(&content.generation.get().to_be_bytes());
    name.extend_from_slice(&content.last_write.as_nanos().to_be_bytes());
    name
}

pub(crate) fn stage_record(tablet: TabletId, content: Content, part: u64) -> Vec<u8> {
    let mut name = content_records(tablet, content);
    name.extend_from_slice(&part.to_be_bytes());
    name
}

fn txn_record(mut name: Vec<u8>, txn: TxnId) -> Vec<u8> {
    name.extend_from_slice(&txn.gateway.get().to_be_bytes());
    name.extend_from_slice(&txn.number.to_be_bytes());
    name
}

/// The name prefix of the records of the transactions that are prepared in a tablet.
pub(crate) fn prepared_records(tablet: TabletId) -> Vec<u8> {
    [&records(tablet), b"prepared/".as_slice()].concat()
}

pub(crate) fn prepared_record(tablet: TabletId, txn: TxnId) -> Vec<u8> {
    txn_record(prepared_records(tablet), txn)
}

/// The name of the record that accompanies the prepare record of a parallel commit.
pub(crate) fn vote_record(tablet: TabletId, txn: TxnId) -> Vec<u8> {
    txn_record([&records(tablet), b"vote/".as_slice()].concat(), txn)
}

/// The name prefix of the records of the parallel commits in which a tablet will never vote.
pub(crate) fn refusal_records(tablet: TabletId) -> Vec<u8> {
    [&records(tablet), b"refusal/".as_slice()].concat()
}

pub(crate) fn refusal_record(tablet: TabletId, txn: TxnId) -> Vec<u8> {
    txn_record(refusal_records(tablet), txn)
}

/// The name prefix of the records with a tablet's decisions as a two-phase commit coordinator.
pub(crate) fn outcome_records(tablet: TabletId) -> Vec<u8> {
    [&records(tablet), b"outcome/".as_slice()].concat()
}

pub(crate) fn outcome_record(tablet: TabletId, txn: TxnId) -> Vec<u8> {
    txn_record(outcome_records(tablet), txn)
}

/// The name prefix of the records in which a coordinator keeps its participants' writes until the
/// participants have logged them. They are used by *one-entry commit*, a variant of two-phase
/// commit in which the coordinator's log entry replaces the participants' prepare entries (see
/// `commit::one_entry`).
pub(crate) fn carried_records(tablet: TabletId) -> Vec<u8> {
    [&records(tablet), b"carried/".as_slice()].concat()
}

pub(crate) fn carried_record(tablet: TabletId, txn: TxnId) -> Vec<u8> {
    txn_record(carried_records(tablet), txn)
}

/// The name prefix of a tablet's *link* records. Each names a coordinator of one-entry commits.
/// That coordinator may hold committed writes that `tablet` has not logged yet.
pub(crate) fn link_records(tablet: TabletId) -> Vec<u8> {
    [&records(tablet), b"link/".as_slice()].concat()
}

pub(crate) fn link_record(tablet: TabletId, coordinator: TabletId) -> Vec<u8> {
    [&link_records(tablet), coordinator.get().to_be_bytes().as_slice()].concat()
}

/// The name of the record in which the coordinator `tablet` keeps the latest Raft term that
/// `participant` has reported. In a one-entry commit, participants vote to commit without logging
/// the vote. A new leader does not know of such votes, so the coordinator refuses those from
/// earlier terms.
pub(crate) fn recall_record(tablet: TabletId, participant: TabletId) -> Vec<u8> {
    [&records(tablet), b"recall/".as_slice(), &participant.get().to_be_bytes()].concat()
}

/// The name of the record with one chunk of the writes that a large transaction stores before its
/// commit.
pub(crate) fn chunk_record(tablet: TabletId, txn: TxnId, number: u64) -> Vec<u8> {
    let mut name = records(tablet);
    name.extend_from_slice(b"piece/");
    let mut name = txn_record(name, txn);
    name.extend_from_slice(&number.to_be_bytes());
    name
}

/// The name of the record with the transaction whose chunks are
/// [hidden rows](crate::spanner::commit::staged::in_place).
pub(crate) fn loader_record(tablet: TabletId) -> Vec<u8> {
    [&records(tablet), b"loader".as_slice()].concat()
}

/// The suffix of the state record's name. It sorts early, so that the state is among the first
/// records of a Raft snapshot.
const HEAD: &[u8] = b"/head";

pub(crate) fn state_record(tablet: TabletId) -> Vec<u8> {
    let mut name = records(tablet);
    name.pop();
    name.extend_from_slice(HEAD);
    name
}

/// The name of the record that keeps a newly added replica from being removed by mistake. The
/// record holds the generation (descriptor version) at which the tablet's leader last asked this
/// node to open a replica. Only a descriptor with a later generation can make the node remove the
/// replica.
pub(crate) fn wanted_record(tablet: TabletId) -> Vec<u8> {
    let mut name = b"wanted/".to_vec();
    name.extend_from_slice(&tablet.get().to_be_bytes());
    name
}

/// The generation in a tablet's [`wanted_record`], or 0 if there is no such record.
pub(crate) fn wanted(view: &DataSnapshot, tablet: TabletId) -> Result<Generation> {
    let bytes = view.record(&wanted_record(tablet))?.and_then(|bytes| bytes.try_into().ok());
    Ok(Generation::from(bytes.map_or(0, u64::from_be_bytes)))
}

/// The tablets of which a data file holds a replica.
pub(crate) fn stored_tablets(view: &DataSnapshot) -> Result<Vec<TabletDescriptor>> {
    let mut found = Vec::new();
    for record in view.records(RECORDS)? {
        let (name, value) = record?;
        if name.ends_with(HEAD) {
            found.push(decode::<State>(&value)?.descriptor);
        }
    }
    Ok(found)
}

/// Whether a data file holds an initialized replica of the tablet.
pub(crate) fn is_stored(view: &DataSnapshot, tablet: TabletId) -> Result<bool> {
    Ok(view.record(&state_record(tablet))?.is_some())
}

/// The batch that bootstraps a new tablet on one of its first members.
pub(crate) fn creation(descriptor: &TabletDescriptor) -> Result<WriteBatch> {
    let mut batch = WriteBatch::default();
    bootstrap(&State::new(descriptor.clone()), &mut batch)?;
    Ok(batch)
}

pub(crate) fn bootstrap(state: &State, batch: &mut WriteBatch) -> Result<()> {
    let id = state.descriptor.id;
    batch.put_record(state_record(id), encode(state)?);
    bootstrap_group(id, &state.members(), batch)
        .map_err(|error| TxnError::Internal(error.to_string()))
}

/// The batch that removes a tablet's rows and records from a data file.
pub(crate) fn removal(
    tablet: TabletId,
    rows: Vec<KeyRange>,
    view: &DataSnapshot,
) -> Result<WriteBatch> {
    let mut batch = WriteBatch::default();
    for range in rows {
        batch.clear_range(range);
    }
    for record in view.records(&records(tablet))? {
        batch.delete_record(record?.0);
    }
    batch.delete_record(wanted_record(tablet));
    remove_group(tablet, &mut batch);
    Ok(batch)
}
