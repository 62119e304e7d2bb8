//! Starts a Calvin node: checks or creates its stored settings, and opens the sequencers.

use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use meridian_storage::{DataStore, NodeId, WriteBatch};
use meridian_truetime::{EnvironmentExt, Timestamp};
use tokio::sync::{mpsc, watch};

use super::calendar::{Calendar, CalvinOptions};
use super::catalog::FencedCatalog;
use super::closing::CloseSearch;
use super::engine::{SequencedCommit, SequencerMaintenance, SnapshotReads, Validation};
use super::events::EXECUTOR;
use super::executor::Executor;
use super::failures::Failures;
use super::groups::{self, CALENDAR, Sequencers};
use super::input_log::{self, Log};
use super::layout::PartitionLayout;
use super::maintenance;
use super::node::Calvin;
use super::outcomes::PendingOutcomes;
use super::partitions::{BoundaryHistory, Partitions};
use super::progress::{CLEARED, Confirmations, DONE, Done, METADATA, Progress, RESTORING};
use super::relocation::SequencerRelocation;
use super::requests::{self, Request};
use super::reservation_table::ReservationTable;
use super::sequencer::{Driver, Sequencer};
use super::service::CalvinService;
use super::validate::Metadata;
use super::vote_cache::VoteCache;
use crate::api::{Result, TxnError, decode, encode};
use crate::gateway::engine::Engine;
use crate::gateway::roster::Roster;
use crate::gateway::startup::{self, NodeParts};
use crate::gateway::{Node, rpc};
use crate::tablets::map::system_tablet;
use crate::tablets::membership::SequencerRecord;

/// The storage key of the number of partitions.
const PARTITIONS: &[u8] = b"calvin/partitions";

/// The storage key of the initial voters of each sequencer.
const VOTERS: &[u8] = b"calvin/voters";

/// Writes a new node's initial state, or checks that an existing node's stored settings match the
/// arguments. The voters of the returned sequencers come from the first available source: the
/// replicated membership, the data file, the caller's choice (`given`), or `Sequencers::in_order`.
fn create(
    data: &DataStore,
    (epoch, partitions): (Duration, usize),
    (roster, voters): (&Roster, usize),
    given: Option<Sequencers>,
) -> Result<(Calendar, Vec<SequencerRecord>)> {
    let (view, membership, members) = (data.snapshot()?, roster.membership(), roster.members());
    let replicated = (membership.version > 0).then(|| membership.sequencers.clone());
    let in_order = Sequencers::in_order(&members, voters);
    if replicated.is_none() {
        Partitions::check(partitions, &members)?;
    }
    let calendar = Calendar::new(epoch, replicated.as_ref().map_or(in_order.0.len(), Vec::len));
    if let Some(known) = view.record(CALENDAR)? {
        let known: Calendar = decode(&known)?;
        let divided = view.record(PARTITIONS)?.map_or(Ok(1), |divided| decode(&divided))?;
        if (known, divided) != (calendar, partitions) {
            return Err(TxnError::refused(
                format!("the cluster was created with {known}, each with {divided} partitions"),
                "The epoch length and the numbers of regions and partitions cannot be changed.",
            ));
        }
        if let Some(replicated) = replicated {
            return Ok((calendar, replicated));
        }
        let stored = view.record(VOTERS)?.map(|voters| decode(&voters).map(Sequencers));
        let stored = stored.transpose()?.unwrap_or_else(|| in_order.clone());
        // All nodes must agree on the initial voters. Without `given`, a node that is added later
        // derives them from the list of members, so that list must still yield the stored voters.
        if !stored.fit(&members) || (given.is_none() && stored != in_order) {
            return Err(TxnError::refused(
                "this list of nodes would change the voters of the sequencers",
                "Keep the first nodes as they were, and add new ones at the end, in a region that has no fewer than the \
                 others.",
            ));
        }
        return Ok((calendar, stored.records(&members)));
    }
    let sequencers = replicated.unwrap_or_else(|| given.unwrap_or(in_order).records(&members));
    let first_voters: Vec<&[NodeId]> = sequencers.iter().map(|it| &it.first_voters[..]).collect();
    let mut batch = WriteBatch::new();
    batch.put_record(CALENDAR, encode(&calendar)?);
    batch.put_record(VOTERS, encode(&first_voters)?);
    batch.put_record(PARTITIONS, encode(&partitions)?);
    for (index, voters) in first_voters.iter().enumerate() {
        input_log::create(index, &groups::group(index, voters, &members), &mut batch)?;
    }
    data.commit(batch)?;
    Ok((calendar, sequencers))
}

/// Starts a node. `voters` holds the number of voters per sequencer and, optionally, an explicit
/// choice of those voters for a new cluster.
pub(crate) async fn start(
    parts: NodeParts,
    voters: (usize, Option<Sequencers>),
    options: CalvinOptions,
) -> Result<Arc<Node>> {
    let system = system_tablet(parts.roster.members().iter().map(|member| member.id).collect());
    let retention = parts.retention;
    let (calvin, epochs) = open(&parts, voters, options).await?;
    let engine = Engine {
        reads: Box::new(SnapshotReads(Arc::clone(&calvin))),
        concurrency: Box::new(Validation(Arc::clone(&calvin))),
        optimistic: None,
        commits: Box::new(SequencedCommit(Arc::clone(&calvin))),
        catalog: Arc::new(FencedCatalog(Arc::clone(&calvin))),
        layout: Box::new(PartitionLayout(Arc::clone(&calvin))),
        maintenance: Box::new(SequencerMaintenance(Arc::clone(&calvin))),
        relocation: Box::new(SequencerRelocation(Arc::clone(&calvin))),
        state: Box::new(calvin),
    };
    let node = startup::assemble(parts, system, engine);
    rpc::register::<Request>(&node);
    maintenance::start(&node, epochs, retention);
    Ok(node)
}

/// Opens this node's replicas of all sequencers, and starts the executor. When a sequencer led by
/// this node needs the other sequencers to close (log) an epoch, the returned channel yields its
/// index and that epoch.
async fn open(
    parts: &NodeParts,
    (voters, given): (usize, Option<Sequencers>),
    options: CalvinOptions,
) -> Result<(Arc<Calvin>, mpsc::UnboundedReceiver<(usize, Timestamp)>)> {
    let NodeParts { roster, env, clock, host, transport, registry, .. } = parts;
    let (data, members) = (&parts.storage.data, roster.members());
    let CalvinOptions { epoch, partitions: count } = options;
    let (calendar, records) = create(data, (epoch, count), (roster, voters), given)?;
    roster.complete(|membership| membership.sequencers.clone_from(&records));
    let partitions = Partitions::new(count, roster.own(), &roster.membership(), &members);
    let internal = |error: std::io::Error| TxnError::Internal(error.to_string());
    // The initial state must be durable before the Raft logs get any entries.
    host.flush().await.map_err(internal)?;
    let (events, occurred) = mpsc::unbounded_channel();
    let (others, waiting) = mpsc::unbounded_channel();
    let (mut sequencers, mut drivers) = (Vec::new(), Vec::new());
    for (index, record) in records.iter().enumerate() {
        let descriptor = groups::group(index, &record.voters, &members);
        let log = Arc::new(Log::open(index, calendar, &data.snapshot()?, events.clone())?);
        let replica = host.open(descriptor.id, Arc::clone(&log) as Arc<_>, None).await;
        let (inbox, messages) = mpsc::unbounded_channel();
        let replica = replica.map_err(internal)?;
        let (wanted, close_search) = (Mutex::new(descriptor), CloseSearch::default());
        let sequencer = Arc::new(Sequencer { wanted, replica, log, inbox, close_search });
        sequencers.push(Arc::clone(&sequencer));
        let (env, clock, others) = (Arc::clone(env), Arc::clone(clock), others.clone());
        drivers.push((Driver { index, env, clock, calendar, sequencer, others }, messages));
    }
    let view = data.snapshot()?;
    let read = |name: &[u8]| view.record(name);
    let done = read(DONE)?.map_or(Ok(Done::default()), |done| decode(&done))?;
    let metadata = read(METADATA)?.map_or(Ok(Metadata::default()), |metadata| decode(&metadata))?;
    let progress = Progress::new(done, metadata);
    let cleared = read(CLEARED)?.map_or(Ok(Timestamp::MIN), |cleared| decode(&cleared))?;
    let history = BoundaryHistory::read(&view, &partitions, cleared)?;
    let calvin = Arc::new(Calvin {
        env: Arc::clone(env),
        uncertainty: Arc::clone(host.uncertainty()),
        watchdog: host.watchdog().clone(),
        data: data.clone(),
        transport: Arc::clone(transport),
        partitions,
        history: Mutex::new(Arc::new(history)),
        votes: VoteCache::default(),
        confirmations: Confirmations::default(),
        reservations: ReservationTable::default(),
        failures: Failures::default(),
        calendar,
        sequencers,
        home: groups::home(&roster.own().region, &records, &members),
        visible: watch::Sender::new(progress.done.through),
        progress: Mutex::new(progress),
        missing: Mutex::default(),
        events: events.clone(),
        outcomes: PendingOutcomes::default(),
        reported: Mutex::default(),
        restores: watch::Sender::new(u64::from(read(RESTORING)?.is_some())),
        diverged: OnceLock::new(),
        procedures: watch::Sender::new(None),
    });
    registry.register(requests::SERVICE, Arc::new(CalvinService(Arc::downgrade(&calvin))));
    env.spawn(host.watchdog().vital(EXECUTOR, Executor::new(&calvin, events).run(occurred)));
    for (driver, messages) in drivers {
        env.spawn(host.watchdog().vital("a sequencer", driver.run(messages)));
    }
    Ok((calvin, waiting))
}
