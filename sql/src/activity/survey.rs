//! Collects the sessions and waits of all nodes for one statement.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::future::join_all;
use meridian_sql_types::Notice;
use meridian_storage::NodeId;
use meridian_truetime::Moment;
use meridian_txn::{AdvisoryClaim, Lock, LockActivity, Node, TxnId};
use tokio::sync::OnceCell;

use super::service::{Report, Request, ask};
use super::{Registry, State, Status, WaitEvent, lock, pid};

/// How long one statement reuses a survey. A function that polls in a loop must see changes.
const MAX_AGE: Duration = Duration::from_secs(1);

/// The merged answers of all nodes. They describe slightly different moments.
#[derive(Debug)]
pub(crate) struct Survey {
    pub(crate) sessions: BTreeMap<i32, Status>,
    pub(crate) activity: LockActivity,
    /// For each process that waits for a lock, the processes that it waits for.
    pub(crate) blockers: BTreeMap<i32, BTreeSet<i32>>,
    locks: OnceCell<Vec<Lock>>,
    completed: Moment,
}

impl Survey {
    fn new(reports: Vec<Report>, completed: Moment) -> Self {
        let (sessions, activity, blockers, locks) = Default::default();
        let mut survey = Self { sessions, activity, blockers, locks, completed };
        for Report { sessions, activity, .. } in reports {
            survey.sessions.extend(sessions);
            survey.activity.processes.extend(activity.processes);
            survey.activity.requests.extend(activity.requests);
            survey.activity.waits.extend(activity.waits);
            survey.activity.advisory.extend(activity.advisory);
            survey.activity.tables.extend(activity.tables);
        }
        survey.activity.processes.retain(|_, process| *process != pid::NONE);
        for wait in &mut survey.activity.waits {
            wait.since = survey.activity.requests.get(&wait.waiter).copied().unwrap_or(wait.since);
        }
        survey.attribute_waits();
        survey
    }

    /// Gives each wait for a lock to the session that it delays.
    fn attribute_waits(&mut self) {
        let LockActivity { processes, waits, advisory, tables, .. } = &self.activity;
        let process = |txn: TxnId| processes.get(&txn).copied().unwrap_or(pid::NONE);
        let mut add = |waiter: i32, event, blockers: Vec<i32>| {
            // A request can outlast its canceled statement for a moment.
            let session = self.sessions.get_mut(&waiter).filter(|it| it.state == State::Active);
            if let Some(session) = session {
                session.wait = Some(event);
                let others = blockers.into_iter().filter(|blocker| *blocker != waiter);
                self.blockers.entry(waiter).or_default().extend(others);
            }
        };
        for wait in waits {
            add(process(wait.waiter), WaitEvent::Transaction, vec![process(wait.blocker)]);
        }
        for claim in tables.iter().filter(|it| !it.blockers.is_empty()) {
            add(claim.process, WaitEvent::Relation, claim.blockers.clone());
        }
        let (held, awaited): (Vec<&AdvisoryClaim>, _) =
            advisory.iter().partition(|claim| claim.waits_since.is_none());
        for claim in awaited {
            let holders = held.iter().filter(|it| it.lock.conflicts(&claim.lock));
            add(claim.process, WaitEvent::Advisory, holders.map(|it| it.process).collect());
        }
    }
}

/// A session's view of the cluster. The scans and calls of one statement share a survey, so a join
/// sees consistent rows and `pg_blocking_pids` sends no messages for each row.
#[derive(Debug)]
pub(crate) struct Observer {
    registry: Arc<Registry>,
    survey: Mutex<Option<Arc<OnceCell<Arc<Survey>>>>>,
    /// The nodes that have not answered the latest survey.
    silent: Mutex<BTreeSet<NodeId>>,
}

impl Observer {
    pub(crate) fn new(registry: &Arc<Registry>) -> Self {
        Self { registry: Arc::clone(registry), survey: Mutex::default(), silent: Mutex::default() }
    }

    pub(crate) fn forget(&self) {
        *lock(&self.survey) = None;
    }

    pub(crate) async fn survey(&self, node: &Node) -> Arc<Survey> {
        let cell = {
            let (mut slot, now) = (lock(&self.survey), node.env().moment());
            slot.take_if(|cell| cell.get().is_some_and(|it| now.since(it.completed) > MAX_AGE));
            Arc::clone(slot.get_or_insert_default())
        };
        let collect = || async {
            lock(&self.silent).clear();
            let reports = self.ask_all(node, Request::Activity).await;
            Arc::new(Survey::new(reports, node.env().moment()))
        };
        Arc::clone(cell.get_or_init(collect).await)
    }

    /// The locks on keys that go with a survey.
    pub(crate) async fn locks<'s>(&self, node: &Node, survey: &'s Survey) -> &'s [Lock] {
        let collect = || async {
            let reports = self.ask_all(node, Request::Locks).await;
            reports.into_iter().flat_map(|it| it.locks).collect::<Vec<_>>()
        };
        survey.locks.get_or_init(collect).await
    }

    async fn ask_all(&self, node: &Node, request: Request) -> Vec<Report> {
        let mut members = node.current_members().to_vec();
        members.retain(|member| !lock(&self.silent).contains(&member.id));
        let asked = members.into_iter().map(|member| async move {
            let report = ask(node, &self.registry, &member, request).await;
            lock(&self.silent).extend(report.is_none().then_some(member.id));
            report
        });
        join_all(asked).await.into_iter().flatten().collect()
    }

    pub(crate) fn take_warnings(&self) -> impl Iterator<Item = Notice> {
        std::mem::take(&mut *lock(&self.silent)).into_iter().map(|node| {
            let node = node.get();
            Notice::warning(format!(
                "node {node} did not answer; its sessions and locks are missing"
            ))
        })
    }
}
