//! Rebuilds a node whose files are damaged, from the copies on other nodes.
//!
//! All of a node's replicas share two files, so the whole node is rebuilt:
//!
//! 1. A read meets a damaged page and fails. The node keeps serving what it can still read.
//! 2. The node asks its peers which replicas they hold. Each peer first reads all its own data, so
//!    that two damaged copies never vouch for each other.
//! 3. Once every replica has an intact copy elsewhere that is at least as recent, the node reports
//!    a [`Failure`] and is stopped.
//! 4. Before its next start, [`rebuild`] checks for those copies again. It replaces the files by
//!    ones without data, which keep the terms and log positions that Raft's safety depends on
//!    ([`RaftSummary`]). The leaders then refill the replicas.
//!
//! # Caveats
//!
//! * A node that has the only copy of anything is never rebuilt.
//! * If the Raft log cannot be read or is *outdated* (it has gone back in time, as when an old copy
//!   of the data folder is restored), the log counts as *lost*. The node is then rebuilt only if
//!   every other node of the cluster answers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use meridian_replication::admission::{History, Mark};
use meridian_replication::net::{Service, ServiceError, Transport};
use meridian_replication::raft::RaftSummary;
use meridian_replication::{Failure, Position};
use meridian_storage::{Disk, Health, LogStore, NodeId, Storage, StorageError, TabletId};
use meridian_truetime::{Env, EnvironmentExt, Moment};
use meridian_truetime_macros::async_impl;
use serde::{Deserialize, Serialize};

use crate::api::{Result, TxnError, decode, encode};
use crate::gateway::Node;
use crate::sync::lock;
use crate::tablets::membership::Membership;

pub(crate) const SERVICE: &str = "rebuild";

/// How long another node may take to answer.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);

/// How often a damaged node asks its peers whether they can restore its data.
const SURVEY_INTERVAL: Duration = Duration::from_secs(1);

/// After a node has read all its data without finding damage, it reports itself as intact for this
/// long.
const PASS_TTL: Duration = Duration::from_mins(1);

/// `Node::verify_storage` yields to other tasks after reading this many rows.
const ROWS_AT_ONCE: usize = 1_024;
/// `Node::verify_storage` yields to other tasks after reading this many bytes of a Raft log.
const BYTES_AT_ONCE: usize = 1 << 20;

/// Why a node was not rebuilt.
#[derive(Debug, thiserror::Error)]
pub enum RebuildError {
    /// The given peer does not answer. A node whose Raft log is lost needs answers from all peers.
    #[error("its Raft log is lost and node {} does not answer", .0.get())]
    Unreachable(NodeId),
    /// Discarding the files could lose data.
    #[error("no other node has confirmed an intact and current copy of {0}")]
    NoCopy(String),
    /// The files cannot be read or replaced.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// The new files' contents cannot be encoded.
    #[error(transparent)]
    Encoding(#[from] std::io::Error),
}

/// A damaged node's request to its peers: the Raft groups in its log, or `None` if the log is lost.
type Groups = Option<Vec<TabletId>>;

/// A peer's response to a damaged node.
#[derive(Debug, Default, Serialize, Deserialize)]
struct Report {
    /// The state of the peer's Raft logs. Only its voting replicas count as copies, because others
    /// cannot become leader and send a snapshot.
    raft: RaftSummary,
    /// Whether the peer has recently read all its data and found no damage.
    is_intact: bool,
    /// Whether the peer can supply the damaged node's rows. Under Calvin, both nodes must store the
    /// same partition.
    has_rows: bool,
    /// The groups in which the damaged node should have a replica. Set only if the damaged node's
    /// log is lost and the peer could read the tablet map.
    assigned: Option<BTreeSet<TabletId>>,
    /// The groups in the request whose tablets were dropped or merged away.
    gone: BTreeSet<TabletId>,
    /// Each data folder records its progress as a history of *marks*. This is the latest mark that
    /// the peer has seen from the damaged node. If the damaged node's folder lacks this mark, the
    /// folder is outdated.
    mark: Option<Mark>,
    /// Whether a node with the damaged node's id is running. Checked only if the damaged node's log
    /// is lost.
    is_running: bool,
    /// The current membership, which a rebuilt node needs to find groups that have moved.
    membership: Membership,
}

/// Replaces the files of a stopped node by empty ones, if the `others` can refill them.
///
/// # Errors
/// [`RebuildError`]. A peer counts as a copy only after it has verified its own data, which it
/// starts to do when first asked. A later attempt may therefore succeed.
pub async fn rebuild(
    env: &Env,
    disk: &dyn Disk,
    transport: &dyn Transport,
    (node, others): (NodeId, &[NodeId]),
) -> Result<(), RebuildError> {
    let own = match Storage::open_logs(env, disk) {
        Ok(logs) => {
            let own = KeptState::read(&logs);
            logs.release();
            own
        }
        Err(StorageError::Damaged { .. } | StorageError::Io { .. }) => None,
        Err(error) => return Err(error.into()),
    };
    let Survey { own, membership, is_running } = survey(transport, (node, others), own).await?;
    if is_running {
        return Err(
            StorageError::InUse { place: format!("the id {}", node.get()), holder: None }.into()
        );
    }
    let mut contents = own.raft.initial_contents(node)?;
    own.history.add_to(&mut contents)?;
    if let Some(membership) = membership.filter(|it| it.version > 0) {
        membership.store(&mut contents.records).map_err(std::io::Error::other)?;
    }
    Ok(Storage::rebuild(disk, contents)?)
}

/// The state that a node must keep across a rebuild.
struct KeptState {
    raft: RaftSummary,
    history: History,
}

impl KeptState {
    /// `None` if the log is unreadable or outdated.
    fn read(logs: &LogStore) -> Option<Self> {
        let history = History::read(logs).ok().filter(|history| history.is_current(&[]))?;
        Some(Self { raft: RaftSummary::read(logs, None).ok()?, history })
    }
}

/// The conclusion from the peers' reports.
struct Survey {
    /// The initial contents of the new files.
    own: KeptState,
    membership: Option<Membership>,
    is_running: bool,
}

/// Collects the peers' reports, and checks that the node can be rebuilt.
async fn survey(
    transport: &dyn Transport,
    (node, others): (NodeId, &[NodeId]),
    own: Option<KeptState>,
) -> Result<Survey, RebuildError> {
    let groups: Groups = own.as_ref().map(|own| own.raft.groups.keys().copied().collect());
    let request = Bytes::from(encode(&groups).map_err(std::io::Error::other)?);
    let answers = others
        .iter()
        .map(|other| transport.call(*other, SERVICE, request.clone(), RESPONSE_TIMEOUT));
    let answers = others.iter().zip(join_all(answers).await);
    let (answered, reports): (Vec<NodeId>, Vec<Report>) = answers
        .filter_map(|(other, answer)| Some((*other, decode::<Report>(&answer.ok()?).ok()?)))
        .unzip();
    let marks: Vec<Mark> = reports.iter().filter_map(|report| report.mark).collect();
    let membership = Membership::newest(reports.iter().map(|report| report.membership.clone()));
    let own = match own {
        Some(KeptState { raft, history }) if history.is_current(&marks) => {
            KeptState { raft: check_copies(Some(raft), &reports)?, history }
        }
        Some(_) => return Box::pin(survey(transport, (node, others), None)).await,
        None => {
            // An outdated data folder may not list all members, so also require an answer from
            // every member that the peers know of.
            let members = membership.iter().flat_map(Membership::members).map(|it| it.id);
            let is_needed = |it: &NodeId| {
                *it != node && membership.as_ref().is_none_or(|all| !all.is_removed(*it))
            };
            let mut needed = members.chain(others.iter().copied()).filter(is_needed);
            if let Some(silent) = needed.find(|it| !answered.contains(it)) {
                return Err(RebuildError::Unreachable(silent));
            }
            KeptState { raft: check_copies(None, &reports)?, history: History::succeeding(&marks) }
        }
    };
    Ok(Survey { own, membership, is_running: reports.iter().any(|report| report.is_running) })
}

/// Checks that discarding the files loses no data, and returns the Raft state that the node must
/// keep. `own` is `None` if the node's log is lost. `reports` must then include every other node.
fn check_copies(own: Option<RaftSummary>, reports: &[Report]) -> Result<RaftSummary, RebuildError> {
    let mut of_others = RaftSummary::default();
    reports.iter().for_each(|report| of_others.include(&report.raft));
    let needed: BTreeMap<TabletId, Option<Position>> = match &own {
        Some(own) => {
            let held = own.groups.iter().map(|(group, summary)| (*group, summary.held));
            held.filter(|(_, held)| held.is_some()).collect()
        }
        None => {
            let last = |group| of_others.groups.get(group).and_then(|it| it.acknowledged);
            let assigned = reports.iter().find_map(|report| report.assigned.as_ref());
            let assigned = assigned.ok_or_else(|| RebuildError::NoCopy("the tablet map".into()))?;
            assigned.iter().map(|group| (*group, last(group))).collect()
        }
    };
    let intact = || reports.iter().filter(|report| report.is_intact);
    if !intact().any(|report| report.has_rows) {
        return Err(RebuildError::NoCopy("its rows".to_owned()));
    }
    for (group, last) in needed {
        let is_gone = reports.iter().any(|report| report.gone.contains(&group));
        let mut copies = intact().filter_map(|report| report.raft.groups.get(&group)?.held);
        if !is_gone && !copies.any(|held| Some(held) >= last) {
            return Err(RebuildError::NoCopy(format!("tablet {}", group.get())));
        }
    }
    Ok(match own {
        Some(own) => RaftSummary { lease: of_others.lease, ..own },
        None => of_others,
    })
}

/// Starts answering damaged nodes, and watching for damage to this one.
pub(crate) fn start(node: &Arc<Node>) {
    let service = RebuildService { node: Arc::downgrade(node), verification: Arc::default() };
    node.registry().register(SERVICE, Arc::new(service));
    let watch = stop_when_rebuildable(Arc::downgrade(node), node.storage.health().clone());
    node.spawn_vital("the damage monitor", watch);
}

async fn stop_when_rebuildable(node: Weak<Node>, health: Health) {
    let damage = health.damaged().await;
    for round in 0_u64.. {
        let Some(node) = node.upgrade() else { return };
        if round == 0 {
            tracing::error!("node {}: {damage}", node.id().get());
        }
        let others = node.roster.peers();
        let own = KeptState::read(&node.storage.logs);
        match survey(&**node.transport(), (node.id(), &others), own).await {
            Ok(_) => return node.watchdog().report(Failure::Storage(damage)),
            Err(why) if round % 60 == 10 => {
                tracing::warn!("node {} is damaged and cannot be rebuilt: {why}", node.id().get());
            }
            Err(_) => {}
        }
        let pause = node.env().sleep(SURVEY_INTERVAL);
        drop(node);
        pause.await;
    }
}

impl Node {
    /// Reads all rows, metadata records and log entries of this node, so that damage to them is
    /// found.
    ///
    /// # Errors
    /// The first read that fails.
    pub async fn verify_storage(&self) -> Result<(), StorageError> {
        let Storage { logs, .. } = &self.storage;
        for (count, step) in self.storage.verify()?.enumerate() {
            step?;
            if count.is_multiple_of(ROWS_AT_ONCE) {
                tokio::task::yield_now().await;
            }
        }
        for group in logs.groups() {
            let (mut next, end) = (0, logs.bounds(group).map_or(0, |(_, last)| last + 1));
            while let Some((last, _)) = logs.some_entries(group, next..end, BYTES_AT_ONCE)?.pop() {
                next = last + 1;
                tokio::task::yield_now().await;
            }
        }
        Ok(())
    }
}

#[derive(Clone, Copy, Debug, Default)]
enum Verification {
    #[default]
    Due,
    Running,
    Passed(Moment),
}

#[derive(Debug)]
struct RebuildService {
    node: Weak<Node>,
    verification: Arc<Mutex<Verification>>,
}

impl RebuildService {
    /// Whether this node has recently read all its data and found no damage. Starts such a
    /// verification in the background if one is due.
    fn is_intact(&self, node: &Arc<Node>) -> bool {
        let mut state = lock(&self.verification);
        match *state {
            _ if node.storage.health().damage().is_some() => return false,
            Verification::Passed(at) if node.env().moment().since(at) < PASS_TTL => return true,
            Verification::Running => return false,
            Verification::Due | Verification::Passed(_) => *state = Verification::Running,
        }
        let (node, verification) = (Arc::clone(node), Arc::clone(&self.verification));
        Arc::clone(node.env()).compute(async move {
            let passed = node.verify_storage().await.is_ok();
            let now = node.env().moment();
            *lock(&verification) =
                if passed { Verification::Passed(now) } else { Verification::Due };
        });
        false
    }

    async fn report(&self, to: NodeId, groups: Groups) -> Result<Report> {
        let node =
            self.node.upgrade().ok_or_else(|| TxnError::Internal("it has stopped".into()))?;
        let (assigned, is_running) = match groups {
            None => futures::join!(assigned(&node, to), node.admission.is_running(to)),
            Some(_) => (None, false),
        };
        let Storage { logs, data } = &node.storage;
        // Even if this node is damaged too, it reports its terms and log positions.
        let view = data.snapshot().ok().filter(|_| self.is_intact(&node));
        let raft = RaftSummary::read(logs, view.as_ref());
        let mut raft = raft.map_err(|error| TxnError::Internal(error.to_string()))?;
        for (group, summary) in &mut raft.groups {
            summary.held = summary.held.filter(|_| votes_in(&node, *group));
        }
        let gone = groups.into_iter().flatten().filter(|group| node.tablet_map.is_gone(*group));
        Ok(Report {
            raft,
            is_intact: view.is_some(),
            has_rows: view.is_some_and(|view| node.engine.maintenance.has_rows_for(to, &view)),
            assigned,
            gone: gone.collect(),
            mark: node.admission.mark_of(to),
            is_running,
            membership: Membership::clone(&node.membership()),
        })
    }
}

fn votes_in(node: &Node, group: TabletId) -> bool {
    let descriptor = node.engine.maintenance.group(node, group);
    descriptor.is_some_and(|descriptor| descriptor.voters.contains(&node.id()))
}

/// The Raft groups that should have a replica on node `other`. `None` if the current tablet map
/// cannot be read in time.
async fn assigned(node: &Node, other: NodeId) -> Option<BTreeSet<TabletId>> {
    let all = match node.engine.maintenance.groups() {
        Some(groups) => groups,
        None => {
            node.env()
                .timeout(RESPONSE_TIMEOUT / 2, Box::pin(node.refresh_directory()))
                .await
                .ok()?
                .ok()?;
            node.tablet_map.all().to_vec()
        }
    };
    let groups = all.iter().filter(|group| group.replicas().any(|member| member == other));
    Some(groups.map(|group| group.id).collect())
}

#[async_impl]
impl Service for RebuildService {
    async fn call(&self, from: NodeId, request: Bytes) -> Result<Bytes, ServiceError> {
        let report = self.report(from, decode(&request).map_err(ServiceError::new)?).await;
        report.and_then(|report| encode(&report)).map(Bytes::from).map_err(ServiceError::new)
    }
}

#[cfg(test)]
mod tests {
    use meridian_replication::raft::GroupSummary;

    use super::*;

    const GROUP: TabletId = TabletId::new(5);

    fn holding(term: u64, index: u64) -> RaftSummary {
        let last = Some(Position { term, index });
        let group = GroupSummary { term, acknowledged: last, held: last };
        RaftSummary { groups: BTreeMap::from([(GROUP, group)]), ..RaftSummary::default() }
    }

    fn report(raft: RaftSummary, is_intact: bool) -> Report {
        let assigned = Some(BTreeSet::from([GROUP]));
        Report { raft, is_intact, has_rows: true, assigned, ..Report::default() }
    }

    #[test]
    fn files_are_discarded_only_if_an_intact_copy_is_as_recent() {
        let allows = |reports: &[Report]| check_copies(Some(holding(2, 10)), reports).is_ok();
        assert!(allows(&[report(holding(2, 10), true)]));
        assert!(allows(&[report(holding(3, 8), true)]));
        assert!(!allows(&[]));
        assert!(!allows(&[report(holding(2, 9), true), report(holding(2, 10), false)]));
        assert!(!allows(&[report(RaftSummary::default(), true)]), "the only replica");
        assert!(!allows(&[Report { has_rows: false, ..report(holding(2, 10), true) }]));
        let gone = BTreeSet::from([GROUP]);
        assert!(allows(&[Report { gone, ..report(RaftSummary::default(), true) }]));
    }

    #[test]
    fn without_its_log_a_node_assumes_the_most_that_any_other_knows() {
        let mut candidate = holding(2, 7);
        candidate.groups.entry(GROUP).and_modify(|group| group.term = 4);
        let reports = [report(holding(2, 10), true), report(candidate, false)];
        let group = check_copies(None, &reports).expect("there is a copy").groups[&GROUP];
        assert_eq!((group.term, group.acknowledged), (5, Some(Position { term: 2, index: 10 })));
        assert!(
            check_copies(None, &[report(RaftSummary::default(), true)]).is_err(),
            "the only replica"
        );
    }
}
