//! The state of the engine on one node: its replicas of the sequencers, and its execution progress.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::time::Duration;

use meridian_replication::net::Transport;
use meridian_replication::{TabletDescriptor, Uncertainty, Watchdog};
use meridian_storage::{DataSnapshot, DataStore, NodeId, TabletId, WriteBatch};
use meridian_truetime::{Env, EnvironmentExt, Timestamp};
use tokio::sync::{mpsc, oneshot, watch};

use super::CalvinOptions;
use super::calendar::Calendar;
use super::catalog::Confirmations;
use super::checkpoint::{self, CalvinService};
use super::execute::Executed;
use super::executor::{EXECUTOR, Event, Executor};
use super::groups::{self, Sequencers};
use super::partitions::{Maps, Partitions, Tablets};
use super::progress::{DONE, Done, Progress, RULES};
use super::reservations::Reservations;
use super::sequencer::{self, Driver, Log, Sequencer};
use super::validate::Rules;
use super::votes::Votes;
use crate::api::{Procedures, TxnError, TxnId, decode, encode};
use crate::gateway::roster::Roster;
use crate::gateway::startup::NodeParts;
use crate::sync::lock;
use crate::tablets::membership::SequencerRecord;

/// Where a node remembers how the cluster counts epochs.
const CALENDAR: &[u8] = b"calvin/calendar";

/// And into how many partitions everything is divided.
const PARTITIONS: &[u8] = b"calvin/partitions";

/// And who voted in each sequencer's group at first.
const VOTERS: &[u8] = b"calvin/voters";

/// Rows that had come into other partitions by then are removed here.
pub(super) const CLEARED: &[u8] = b"calvin/cleared";

pub(super) type Outcome = Result<Executed, TxnError>;

/// The sequencers as this node has them, and what it has executed.
#[derive(Debug)]
pub(crate) struct Calvin {
    pub(super) env: Env,
    pub(super) uncertainty: Arc<Uncertainty>,
    pub(super) watchdog: Watchdog,
    pub(super) data: DataStore,
    pub(super) transport: Arc<dyn Transport>,
    pub(crate) partitions: Partitions,
    /// Where tablets are, as far as this node has executed, and were.
    maps: Mutex<Arc<Maps>>,
    pub(super) votes: Votes,
    pub(super) confirmations: Confirmations,
    pub(super) reservations: watch::Sender<Reservations>,
    pub(super) calendar: Calendar,
    pub(super) sequencers: Vec<Arc<Sequencer>>,
    /// The place of the sequencer of this node's region.
    pub(super) home: usize,
    progress: Mutex<Progress>,
    /// Up to here everything is executed here, and nothing more will come.
    pub(super) visible: watch::Sender<Timestamp>,
    /// What input waits for: a sequencer, the last epoch that is known of it, and the one that is wanted.
    missing: Mutex<Option<Missing>>,
    pub(super) events: mpsc::UnboundedSender<Event>,
    /// Those who wait for what becomes of their input.
    results: Mutex<BTreeMap<TxnId, oneshot::Sender<Outcome>>>,
    /// What others have said of how far they are.
    pub(super) told: Mutex<BTreeMap<NodeId, (Timestamp, u64)>>,
    /// How often what is here was about to be replaced by another node's copy, and was ([`checkpoint::is_complete`]).
    pub(super) copies: watch::Sender<u64>,
    /// Why nothing is executed any more.
    pub(super) diverged: OnceLock<String>,
    /// Once the node has them.
    pub(crate) procedures: watch::Sender<Option<Arc<dyn Procedures>>>,
}

pub(super) type Missing = (usize, Timestamp, Timestamp);

/// Whether a node's data was written by this engine.
pub(crate) fn has_data(view: &DataSnapshot) -> Result<bool, TxnError> {
    Ok(view.record(CALENDAR)?.is_some())
}

/// Writes what a new node begins with, and refuses the data of a cluster with other options. Returns the
/// cluster's sequencers: those of the replicated membership, or else the stored ones, or else those that are
/// `given`, or else those of the members' order.
fn create(
    data: &DataStore,
    (epoch, partitions): (Duration, usize),
    (roster, voters): (&Roster, usize),
    given: Option<Sequencers>,
) -> Result<(Calendar, Vec<SequencerRecord>), TxnError> {
    let (view, membership, members) = (data.snapshot()?, roster.membership(), roster.members());
    let replicated = Some(membership.sequencers.clone()).filter(|_| membership.version > 0);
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
        // A node that is added later derives the voters from the same list, unless it is told.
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
    for (place, voters) in first_voters.iter().enumerate() {
        sequencer::create(place, &groups::group(place, voters, &members), &mut batch)?;
    }
    data.commit(batch)?;
    Ok((calendar, sequencers))
}

impl Calvin {
    /// Opens this node's replicas of all sequencers, and begins to execute. Beside it comes what tells of epochs with input
    /// that others may have to close.
    pub(crate) async fn start(
        parts: &NodeParts,
        (voters, given): (usize, Option<Sequencers>),
        options: CalvinOptions,
    ) -> Result<(Arc<Self>, mpsc::UnboundedReceiver<(usize, Timestamp)>), TxnError> {
        let NodeParts { roster, env, clock, host, transport, registry, .. } = parts;
        let (data, members) = (&parts.storage.data, roster.members());
        let CalvinOptions { epoch, partitions: count } = options;
        let (calendar, records) = create(data, (epoch, count), (roster, voters), given)?;
        roster.complete(|membership| membership.sequencers.clone_from(&records));
        let partitions = Partitions::new(count, roster.own(), &roster.membership(), &members);
        let internal = |error: std::io::Error| TxnError::Internal(error.to_string());
        // The logs must not remember what the data file has forgotten.
        host.flush().await.map_err(internal)?;
        let (events, occurred) = mpsc::unbounded_channel();
        let (others, waiting) = mpsc::unbounded_channel();
        let (mut sequencers, mut drivers) = (Vec::new(), Vec::new());
        for (place, record) in records.iter().enumerate() {
            let descriptor = groups::group(place, &record.voters, &members);
            let log = Arc::new(Log::open(place, calendar, &data.snapshot()?, events.clone())?);
            let replica = host.open(descriptor.id, Arc::clone(&log) as Arc<_>, None).await;
            let (wishes, wished) = mpsc::unbounded_channel();
            let replica = replica.map_err(internal)?;
            let sequencer =
                Arc::new(Sequencer { wanted: Mutex::new(descriptor), replica, log, wishes });
            sequencers.push(Arc::clone(&sequencer));
            let (env, clock, others) = (Arc::clone(env), Arc::clone(clock), others.clone());
            drivers.push((Driver { place, env, clock, calendar, sequencer, others }, wished));
        }
        let view = data.snapshot()?;
        let read = |name: &[u8]| view.record(name);
        let done = read(DONE)?.map_or(Ok(Done::default()), |done| decode(&done))?;
        let rules = read(RULES)?.map_or(Ok(Rules::default()), |rules| decode(&rules))?;
        let progress = Progress::new(done, rules);
        let cleared = read(CLEARED)?.map_or(Ok(Timestamp::MIN), |cleared| decode(&cleared))?;
        let maps = Maps::read(&view, &partitions, cleared)?;
        let calvin = Arc::new(Self {
            env: Arc::clone(env),
            uncertainty: Arc::clone(host.uncertainty()),
            watchdog: host.watchdog().clone(),
            data: data.clone(),
            transport: Arc::clone(transport),
            partitions,
            maps: Mutex::new(Arc::new(maps)),
            votes: Votes::default(),
            confirmations: Confirmations::default(),
            reservations: watch::Sender::default(),
            calendar,
            sequencers,
            home: groups::home(&roster.own().region, &records, &members),
            visible: watch::Sender::new(progress.done.through),
            progress: Mutex::new(progress),
            missing: Mutex::default(),
            events: events.clone(),
            results: Mutex::default(),
            told: Mutex::default(),
            copies: watch::Sender::new(u64::from(read(checkpoint::COPYING)?.is_some())),
            diverged: OnceLock::new(),
            procedures: watch::Sender::new(None),
        });
        registry.register(checkpoint::SERVICE, Arc::new(CalvinService(Arc::downgrade(&calvin))));
        env.spawn(host.watchdog().vital(EXECUTOR, Executor::new(&calvin, events).run(occurred)));
        for (driver, wished) in drivers {
            env.spawn(host.watchdog().vital("a sequencer", driver.run(wished)));
        }
        Ok((calvin, waiting))
    }

    pub(super) fn progress(&self) -> MutexGuard<'_, Progress> {
        lock(&self.progress)
    }

    pub(super) fn results(&self) -> MutexGuard<'_, BTreeMap<TxnId, oneshot::Sender<Outcome>>> {
        lock(&self.results)
    }

    pub(super) fn missing(&self) -> Option<Missing> {
        *lock(&self.missing)
    }

    pub(super) fn set_missing(&self, missing: Option<Missing>) {
        *lock(&self.missing) = missing;
    }

    /// Where tablets are, as far as this node has executed.
    pub(super) fn tablets(&self) -> Arc<Tablets> {
        self.maps().last()
    }

    pub(super) fn maps(&self) -> Arc<Maps> {
        Arc::clone(&lock(&self.maps))
    }

    pub(super) fn set_maps(&self, maps: Maps) {
        *lock(&self.maps) = Arc::new(maps);
    }

    /// Whether somebody here waits for what becomes of an input.
    pub(super) fn is_expected(&self, id: TxnId) -> bool {
        self.results().contains_key(&id)
    }

    /// What will become of an input of this node's.
    pub(super) fn expect(&self, id: TxnId) -> oneshot::Receiver<Outcome> {
        let (tell, outcome) = oneshot::channel();
        self.results().insert(id, tell);
        outcome
    }

    /// Nobody waits for it any more. False if it was executed.
    pub(super) fn give_up(&self, id: TxnId) -> bool {
        self.results().remove(&id).is_some()
    }

    /// An input has come to this.
    pub(super) fn tell(&self, id: TxnId, outcome: Outcome) {
        if let Some(waiting) = self.results().remove(&id) {
            let _ = waiting.send(outcome);
        }
    }

    /// Up to here everything is executed here, and nothing more will come.
    pub(crate) fn visible(&self) -> Timestamp {
        *self.visible.borrow()
    }

    /// The last input that was executed, with all before it.
    pub(crate) fn last(&self) -> Timestamp {
        self.progress().done.through
    }

    /// Of all that was decided and written here up to [`Self::last`].
    pub(crate) fn digest(&self) -> u64 {
        self.progress().done.digest
    }

    /// Whether each sequencer is led from its region, as far as this node knows.
    pub(crate) fn is_led_at_home(&self) -> bool {
        self.sequencers.iter().all(|it| it.replica.leader() == Some(it.wanted().preferred_leader))
    }

    /// The sequencer whose group that is.
    pub(super) fn sequencer(&self, group: TabletId) -> Option<&Arc<Sequencer>> {
        self.sequencers.iter().find(|sequencer| sequencer.replica.group() == group)
    }

    /// All sequencers' groups, as they should be.
    pub(crate) fn groups(&self) -> Vec<TabletDescriptor> {
        self.sequencers.iter().map(|sequencer| sequencer.wanted()).collect()
    }

    /// A sequencer's group, as it should be.
    pub(crate) fn descriptor(&self, group: TabletId) -> Option<TabletDescriptor> {
        self.sequencer(group).map(|sequencer| sequencer.wanted())
    }

    /// Whether this node has the same partition as another, and needs no copy itself.
    pub(crate) fn has_rows_of(&self, other: NodeId, view: &DataSnapshot) -> bool {
        let has_input = |place| sequencer::floor(view, place).is_ok_and(|gone| gone <= self.last());
        checkpoint::is_complete(*self.copies.borrow())
            && self.check().is_ok()
            && (0..self.sequencers.len()).all(has_input)
            && self.partitions.equals().any(|equal| equal == other)
    }

    /// Refuses to go on if this copy has turned out to be another than the others'.
    pub(crate) fn check(&self) -> Result<(), TxnError> {
        self.diverged.get().map_or(Ok(()), |why| Err(TxnError::Storage(why.clone())))
    }

    /// Refuses to read as of `at` what was planned under an older version of a table's schema than there was then.
    pub(crate) fn check_schema(
        &self,
        (table, version): (u64, u64),
        at: Timestamp,
    ) -> Result<(), TxnError> {
        if version < self.progress().rules.fences.as_of(table, at) {
            return Err(TxnError::SchemaChanged { table, at: self.visible() });
        }
        Ok(())
    }

    /// Stands for election in the sequencer of this node's region, if it should lead that.
    pub(crate) async fn claim_leadership(&self) {
        for sequencer in &self.sequencers {
            if sequencer.wanted().preferred_leader == sequencer.replica.node() {
                sequencer.replica.campaign().await;
            }
        }
    }
}
