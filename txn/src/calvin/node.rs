//! The state of the engine on one node: its replicas of the sequencers, and its execution progress.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use meridian_replication::net::Transport;
use meridian_replication::{Generation, Placement, TabletDescriptor, Uncertainty, Watchdog};
use meridian_storage::{DataSnapshot, DataStore, KeyRange, NodeId, TabletId, WriteBatch};
use meridian_truetime::{Env, EnvironmentExt, Timestamp};
use tokio::sync::{mpsc, oneshot, watch};

use super::calendar::Calendar;
use super::checkpoint::CalvinService;
use super::execute::Executed;
use super::executor::{EXECUTOR, Event, Executor};
use super::partitions::{Maps, Partitions, Tablets};
use super::progress::{DONE, Done, Progress, RULES};
use super::sequencer::{Driver, Log, Sequencer};
use super::validate::Rules;
use super::votes::Votes;
use super::{CalvinOptions, checkpoint, sequencer};
use crate::api::{Member, Procedures, TxnError, TxnId, decode, encode};
use crate::gateway::NodeParts;

/// Where a node remembers how the cluster counts epochs.
const CALENDAR: &[u8] = b"calvin/calendar";

/// And into how many partitions everything is divided.
const PARTITIONS: &[u8] = b"calvin/partitions";

/// And who votes in each sequencer's group.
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

/// The regions that have nodes, each once, in the nodes' order.
fn regions(members: &[Member]) -> Vec<&str> {
    let mut regions: Vec<&str> = Vec::new();
    for member in members {
        if !regions.contains(&member.region.as_str()) {
            regions.push(&member.region);
        }
    }
    regions
}

/// The group of a region's sequencer: led from there, with voters in as many regions as can be. All other nodes follow.
fn group(sequencer: usize, members: &[Member], voters: usize) -> TabletDescriptor {
    let regions = regions(members);
    let place = |member: &Member| regions.iter().position(|region| *region == member.region);
    let distance = |member: &Member| {
        let place = place(member).unwrap_or_default();
        (place + regions.len() - sequencer) % regions.len()
    };
    let mut ranked: Vec<(usize, usize, NodeId)> = Vec::new();
    for member in members {
        let same = |(_, far, _): &&(usize, usize, NodeId)| *far == distance(member);
        let before = ranked.iter().filter(same).count();
        ranked.push((before, distance(member), member.id));
    }
    ranked.sort_unstable();
    let mut voting: Vec<NodeId> = ranked.into_iter().map(|(.., node)| node).collect();
    let follow = voting.split_off(voters.min(voting.len()));
    TabletDescriptor {
        id: sequencer::group_id(sequencer),
        generation: Generation::FIRST,
        range: KeyRange::new([], Some(Vec::new())),
        sticky: false,
        root_key: Vec::new(),
        preferred_leader: voting.first().copied().unwrap_or(NodeId::new(0)),
        voters: voting,
        read_only: follow,
        placement: Placement::default(),
    }
}

/// Whether a node's data was written by this engine.
pub(crate) fn has_data(view: &DataSnapshot) -> Result<bool, TxnError> {
    Ok(view.record(CALENDAR)?.is_some())
}

/// Writes what a new node begins with, and refuses the data of a cluster with other options.
fn create(
    data: &DataStore,
    calendar: Calendar,
    partitions: usize,
    groups: &[TabletDescriptor],
) -> Result<(), TxnError> {
    let view = data.snapshot()?;
    let voters = encode(&groups.iter().map(|group| &group.voters).collect::<Vec<_>>())?;
    if let Some(known) = view.record(CALENDAR)? {
        let known: Calendar = decode(&known)?;
        let divided = view.record(PARTITIONS)?.map_or(Ok(1), |divided| decode(&divided))?;
        if (known, divided) != (calendar, partitions) {
            return Err(TxnError::refused(
                format!("the cluster was created with {known}, each with {divided} partitions"),
                "The epoch length and the numbers of regions and partitions cannot be changed.",
            ));
        }
        if view.record(VOTERS)?.is_some_and(|known| known != voters) {
            return Err(TxnError::refused(
                "this list of nodes would change the voters of the sequencers",
                "Keep the first nodes as they were, and add new ones at the end, in a region that has no fewer than the \
                 others.",
            ));
        }
        return Ok(());
    }
    let mut batch = WriteBatch::new();
    batch.put_record(CALENDAR, encode(&calendar)?);
    batch.put_record(VOTERS, voters);
    batch.put_record(PARTITIONS, encode(&partitions)?);
    for (place, group) in groups.iter().enumerate() {
        sequencer::create(place, group, &mut batch)?;
    }
    Ok(data.commit(batch)?)
}

impl Calvin {
    /// Opens this node's replicas of all sequencers, and begins to execute. Beside it comes what tells of epochs with input
    /// that others may have to close.
    pub(crate) async fn start(
        parts: &NodeParts,
        voters: usize,
        options: CalvinOptions,
    ) -> Result<(Arc<Self>, mpsc::UnboundedReceiver<(usize, Timestamp)>), TxnError> {
        let NodeParts { members, env, clock, host, transport, registry, .. } = parts;
        let (id, data) = (parts.id, &parts.storage.data);
        let regions = regions(members);
        let CalvinOptions { epoch, partitions: count } = options;
        let calendar = Calendar::new(epoch, regions.len());
        let partitions = Partitions::new(count, id, members)?;
        let groups = (0..regions.len()).map(|place| group(place, members, voters));
        let groups: Vec<TabletDescriptor> = groups.collect();
        create(data, calendar, count, &groups)?;
        let internal = |error: std::io::Error| TxnError::Internal(error.to_string());
        // The logs must not remember what the data file has forgotten.
        host.flush().await.map_err(internal)?;
        let (events, occurred) = mpsc::unbounded_channel();
        let (others, waiting) = mpsc::unbounded_channel();
        let (mut sequencers, mut drivers) = (Vec::new(), Vec::new());
        for (place, descriptor) in groups.into_iter().enumerate() {
            let log = Arc::new(Log::open(place, calendar, &data.snapshot()?, events.clone())?);
            let replica = host.open(descriptor.id, Arc::clone(&log) as Arc<_>, None).await;
            let (wishes, wished) = mpsc::unbounded_channel();
            let replica = replica.map_err(internal)?;
            let sequencer = Arc::new(Sequencer { descriptor, replica, log, wishes });
            sequencers.push(Arc::clone(&sequencer));
            let (env, clock, others) = (Arc::clone(env), Arc::clone(clock), others.clone());
            drivers.push((Driver { place, env, clock, calendar, sequencer, others }, wished));
        }
        let view = data.snapshot()?;
        let read = |name: &[u8]| view.record(name);
        let done = read(DONE)?.map_or(Ok(Done::default()), |done| decode(&done))?;
        let rules = read(RULES)?.map_or(Ok(Rules::default()), |rules| decode(&rules))?;
        let own = members.iter().find(|member| member.id == id).map(|member| &member.region);
        let home = regions.iter().position(|region| own.is_some_and(|own| own == region));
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
            calendar,
            sequencers,
            home: home.unwrap_or_default(),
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
        self.progress.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn results(&self) -> MutexGuard<'_, BTreeMap<TxnId, oneshot::Sender<Outcome>>> {
        self.results.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn missing(&self) -> Option<Missing> {
        *self.missing.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn set_missing(&self, missing: Option<Missing>) {
        *self.missing.lock().unwrap_or_else(PoisonError::into_inner) = missing;
    }

    /// Where tablets are, as far as this node has executed.
    pub(super) fn tablets(&self) -> Arc<Tablets> {
        self.maps().last()
    }

    pub(super) fn maps(&self) -> Arc<Maps> {
        Arc::clone(&self.maps.lock().unwrap_or_else(PoisonError::into_inner))
    }

    pub(super) fn set_maps(&self, maps: Maps) {
        *self.maps.lock().unwrap_or_else(PoisonError::into_inner) = Arc::new(maps);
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
        self.sequencers.iter().all(|it| it.replica.leader() == Some(it.descriptor.preferred_leader))
    }

    /// The sequencer whose group that is.
    pub(super) fn sequencer(&self, group: TabletId) -> Option<&Arc<Sequencer>> {
        self.sequencers.iter().find(|sequencer| sequencer.descriptor.id == group)
    }

    /// All sequencers' groups.
    pub(crate) fn groups(&self) -> Vec<TabletDescriptor> {
        self.sequencers.iter().map(|sequencer| sequencer.descriptor.clone()).collect()
    }

    /// A sequencer's group.
    pub(crate) fn descriptor(&self, group: TabletId) -> Option<TabletDescriptor> {
        self.sequencer(group).map(|sequencer| sequencer.descriptor.clone())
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
            if sequencer.descriptor.preferred_leader == sequencer.replica.node() {
                sequencer.replica.stand().await;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_group_votes_in_as_many_regions_as_it_can_and_is_led_from_its_own() {
        let member = |(id, region): (u64, &str)| Member {
            id: NodeId::new(id),
            region: region.to_owned(),
            round_trip: Duration::from_millis(id),
        };
        let members: Vec<Member> =
            [(1, "a"), (2, "b"), (3, "a"), (4, "c"), (5, "b")].map(member).to_vec();
        let groups = [0, 1, 2].map(|place| {
            let group = group(place, &members, 3);
            assert_eq!(group.preferred_leader, group.voters[0]);
            let numbers = |nodes: &[NodeId]| nodes.iter().map(|n| n.get()).collect::<Vec<_>>();
            (numbers(&group.voters), numbers(&group.read_only))
        });
        assert_eq!(groups[0], (vec![1, 2, 4], vec![3, 5]));
        assert_eq!(groups[1], (vec![2, 4, 1], vec![5, 3]));
        assert_eq!(groups[2], (vec![4, 1, 2], vec![3, 5]));
    }
}
