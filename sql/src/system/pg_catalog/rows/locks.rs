//! `pg_locks`, which every role can read and which therefore shows no keys.
//!
//! As in PostgreSQL, row locks are not listed. A transaction holds a lock on its own id, and those
//! that wait for its rows ask for that lock.

use std::collections::{BTreeMap, BTreeSet};

use meridian_sql_catalog::codec::{root_of, table_of};
use meridian_sql_catalog::{CatalogSnapshot, relation_oid};
use meridian_sql_types::Value;
use meridian_truetime::Timestamp;
use meridian_txn::{AdvisoryClaim, FIRST_USER_TABLE, Isolation, Lock, Mode, TxnId};

use super::activity::{database_of, observer, time, xid};
use super::{CatalogState, Definition, Row};
use crate::activity::{Status, Survey, pid};

const SHARE: &str = "ShareLock";
const EXCLUSIVE: &str = "ExclusiveLock";

pub(crate) const RELATION: &str = "pg_locks";

pub(crate) async fn rows(state: &CatalogState, definition: &Definition) -> Vec<Row> {
    let Some((observer, node)) = observer(state) else { return Vec::new() };
    let survey = observer.survey(node).await;
    let view = View { definition, survey: &survey, databases: state.databases() };
    let mut rows = if node.concurrency().isolation == Isolation::Postgres {
        view.table_locks()
    } else {
        let locks = observer.locks(node, &survey).await;
        view.relations(locks, &state.snapshot.unrecorded(), state.database_oid())
    };
    rows.extend(view.transactions());
    rows.extend(survey.sessions.values().filter_map(|it| view.virtual_transaction(it)));
    rows.extend(survey.activity.advisory.iter().filter_map(|it| view.advisory(it)));
    rows
}

struct View<'a> {
    definition: &'a Definition,
    survey: &'a Survey,
    databases: Vec<(u64, u32, &'a str)>,
}

impl View<'_> {
    fn process(&self, txn: TxnId) -> Option<i32> {
        self.survey.activity.processes.get(&txn).copied()
    }

    fn session(&self, pid: Option<i32>) -> Option<&Status> {
        self.survey.sessions.get(&pid?)
    }

    fn row<const N: usize>(
        &self,
        pid: Option<i32>,
        (kind, mode): (&'static str, &'static str),
        waits_since: Option<Timestamp>,
        object: [(&str, Value); N],
    ) -> Row {
        let transaction = self.session(pid).map_or_else(|| "-1/0".to_owned(), virtual_id);
        let mut row = self.definition.row([
            ("locktype", kind.into()),
            ("virtualtransaction", transaction.into()),
            ("pid", pid.into()),
            ("mode", mode.into()),
            ("granted", waits_since.is_none().into()),
            ("fastpath", false.into()),
            ("waitstart", time(waits_since)),
        ]);
        self.definition.set(&mut row, object);
        row
    }

    fn table_locks(&self) -> Vec<Row> {
        // A lock is granted once no node has it queued.
        let mut all: BTreeMap<_, Option<Timestamp>> = BTreeMap::new();
        for claim in &self.survey.activity.tables {
            let since = all.entry((claim.process, claim.relation, claim.mode)).or_default();
            *since = since.or(claim.waits_since);
        }
        let rows = all.into_iter().map(|((pid, relation, mode), since)| {
            let pid = Some(pid).filter(|it| *it != pid::NONE);
            let database = self.session(pid).and_then(|it| database_of(it, &self.databases));
            let object =
                [("database", database.map(|it| it.0).into()), ("relation", relation.into())];
            self.row(pid, ("relation", mode.name()), since, object)
        });
        rows.collect()
    }

    /// The tables and indexes in which transactions hold or want locks. `catalog` has only those of
    /// the database `here`.
    fn relations(&self, locks: &[Lock], catalog: &CatalogSnapshot, here: u32) -> Vec<Row> {
        let summary = |lock: &Lock| {
            let root = root_of(&lock.range.start).filter(|id| *id >= FIRST_USER_TABLE)?;
            let table = table_of(catalog, &lock.range.start).map(|table| table.id);
            Some((lock.owner, table.unwrap_or(root), table.map(|_| here), table_mode(lock)))
        };
        let distinct: BTreeSet<_> = locks.iter().filter_map(summary).collect();
        let rows = distinct.into_iter().map(|(txn, table, database, mode)| {
            let pid = self.process(txn);
            let database =
                database.or_else(|| Some(database_of(self.session(pid)?, &self.databases)?.0));
            let object = [("database", database.into()), ("relation", relation_oid(table).into())];
            self.row(pid, ("relation", mode), None, object)
        });
        rows.collect()
    }

    fn transactions(&self) -> Vec<Row> {
        let activity = &self.survey.activity;
        let row = |owner, id, mode, since| {
            self.row(
                self.process(owner),
                ("transactionid", mode),
                since,
                [("transactionid", xid(id))],
            )
        };
        // A transaction can wait for the same one at several tablets.
        let waits: BTreeMap<_, _> =
            activity.waits.iter().map(|it| ((it.waiter, it.blocker), it.since)).collect();
        let is_open = |txn: &TxnId| {
            self.session(self.process(*txn)).is_some_and(|it| it.transaction_start.is_some())
        };
        let open = activity.processes.keys().copied().filter(is_open);
        let all: BTreeSet<_> = open.chain(waits.keys().map(|(_, blocker)| *blocker)).collect();
        let held = all.into_iter().map(|txn| row(txn, txn, EXCLUSIVE, None));
        held.chain(waits.into_iter().map(|((txn, id), since)| row(txn, id, SHARE, Some(since))))
            .collect()
    }

    fn virtual_transaction(&self, status: &Status) -> Option<Row> {
        let object =
            status.transaction_start.map(|_| [("virtualxid", virtual_id(status).into())])?;
        Some(self.row(Some(status.pid), ("virtualxid", EXCLUSIVE), None, object))
    }

    fn advisory(&self, claim: &AdvisoryClaim) -> Option<Row> {
        let (high, low, keys): (i64, i64, i32) = match claim.lock.key.split_once(',') {
            Some((first, second)) => (first.parse().ok()?, second.parse().ok()?, 2),
            None => claim.lock.key.parse().ok().map(|key: i64| (key >> 32, key, 1))?,
        };
        let database = self.databases.iter().find(|(id, ..)| *id == claim.lock.database);
        let object = [
            ("database", database.map(|(_, oid, _)| *oid).into()),
            ("classid", (high & i64::from(u32::MAX)).into()),
            ("objid", (low & i64::from(u32::MAX)).into()),
            ("objsubid", keys.into()),
        ];
        let pid = Some(claim.process).filter(|it| *it != pid::NONE);
        let mode = if claim.lock.is_exclusive { EXCLUSIVE } else { SHARE };
        Some(self.row(pid, ("advisory", mode), claim.waits_since, object))
    }
}

fn virtual_id(status: &Status) -> String {
    format!("{}/{}", status.pid, status.transaction_start.map_or(0, |_| status.transactions))
}

/// The table lock of PostgreSQL that is closest to a lock on keys.
fn table_mode(lock: &Lock) -> &'static str {
    match lock.mode {
        Mode::Shared => "AccessShareLock",
        Mode::Exclusive if lock.held && !lock.range.is_point() => EXCLUSIVE,
        Mode::Update | Mode::Exclusive => "RowExclusiveLock",
    }
}
