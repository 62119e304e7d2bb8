//! Reports a node's transactions, blocked requests, table locks and advisory locks, for monitoring.

use std::collections::BTreeMap;

use meridian_truetime::Timestamp;
use serde::{Deserialize, Serialize};

use super::Node;
use super::deadlock::search::Party;
use super::table_locks::queue::Stage;
use crate::api::{AdvisoryLock, TableMode, TxnId};

/// One node's part of the wait-for graph.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct LockActivity {
    /// The process id of the session that each transaction of this gateway works for.
    pub processes: BTreeMap<TxnId, i32>,
    /// When each transaction of this gateway first sent its oldest unanswered lock request.
    pub requests: BTreeMap<TxnId, Timestamp>,
    /// The transactions of any gateway that wait at this node.
    pub waits: Vec<TransactionWait>,
    /// The advisory locks of this gateway's sessions.
    pub advisory: Vec<AdvisoryClaim>,
    /// The table locks at this node. All nodes list those of the stronger modes.
    pub tables: Vec<TableClaim>,
}

/// A table lock that a session holds or waits for.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct TableClaim {
    /// The session's process id.
    pub process: i32,
    /// The relation's object id.
    pub relation: u32,
    /// The mode.
    pub mode: TableMode,
    /// `None` if the session holds the lock.
    pub waits_since: Option<Timestamp>,
    /// The processes that it waits for at this node.
    pub blockers: Vec<i32>,
}

/// A transaction that waits for another.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct TransactionWait {
    /// The transaction that waits.
    pub waiter: TxnId,
    /// It holds a conflicting lock, or is ahead in the queue for a free one.
    pub blocker: TxnId,
    /// When the request arrived. A gateway sends it again every few seconds.
    pub since: Timestamp,
}

/// An advisory lock that a session holds or waits for.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct AdvisoryClaim {
    /// The session's process id.
    pub process: i32,
    /// The lock.
    pub lock: AdvisoryLock,
    /// `None` if the session holds the lock.
    pub waits_since: Option<Timestamp>,
}

impl Node {
    /// The lock waits at this node. Unlike [`Node::locks`], this is never truncated.
    #[must_use]
    pub fn lock_activity(&self) -> LockActivity {
        let (now, moment) = (self.clock().now().middle(), self.env().moment());
        let since = |party: &Party| Some(now.minus(moment.since(self.waits.since(party)?)));
        let mut found = LockActivity { processes: self.processes(), ..LockActivity::default() };
        let mut waiters = self.waits.waiters(|_| true);
        waiters.dedup();
        for edge in waiters.iter().flat_map(|it| self.waits.edges_from(it, self.id())) {
            if let (Some(since), Party::Txn(waiter), Party::Txn(blocker)) =
                (since(&edge.from), edge.from, edge.to)
            {
                found.waits.push(TransactionWait { waiter, blocker, since });
            }
        }
        for txn in self.transactions.all() {
            let sent = txn.oldest_request().map(|sent| now.minus(moment.since(sent)));
            found.requests.extend(sent.map(|sent| (txn.meta.id, sent)));
        }
        for session in self.sessions.all() {
            let process = session.process;
            let claim = |lock, waits_since| AdvisoryClaim { process, lock, waits_since };
            let awaited = session.awaited_lock().zip(since(&Party::Session(session.id)));
            found.advisory.extend(session.advisory_locks().into_iter().map(|it| claim(it, None)));
            found.advisory.extend(awaited.map(|(lock, since)| claim(lock, Some(since))));
        }
        LockActivity { tables: self.table_claims(), ..found }
    }

    fn table_claims(&self) -> Vec<TableClaim> {
        let mut queue = self.table_queue.lock();
        queue.expire(self.env().moment());
        let claims = queue.claims().map(|(claim, stage)| TableClaim {
            process: claim.process,
            relation: claim.relation,
            mode: claim.mode,
            waits_since: (stage != Stage::Granted).then_some(claim.ticket.requested),
            blockers: queue.blockers(claim).0.iter().map(|it| it.process).collect(),
        });
        claims.collect()
    }

    /// A helper, such as the transaction of `nextval`, has no session but the age of its caller.
    fn processes(&self) -> BTreeMap<TxnId, i32> {
        let all = self.transactions.all();
        let by_age =
            all.iter().filter_map(|it| Some((it.meta.age.first, it.session.get()?.process)));
        let by_age: BTreeMap<_, _> = by_age.collect();
        all.iter().filter_map(|it| Some((it.meta.id, *by_age.get(&it.meta.age.first)?))).collect()
    }
}
