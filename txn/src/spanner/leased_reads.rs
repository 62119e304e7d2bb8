//! Validates a transaction's reads of global tables at its commit. [`super::leader::read_leases`]
//! has the leader's side.
//!
//! Rows that were read under a read lease cannot change until the lease ends, so a commit up to
//! that timestamp needs no lock and no message. A transaction that would commit later locks the
//! rows, and fails if they have changed.

use std::time::Duration;

use futures::future::try_join_all;
use meridian_storage::TabletId;
use meridian_truetime::{EnvironmentExt, Timestamp, mutants};

use super::requests::Request;
use crate::api::{Leased, Mode, Result, TxnError};
use crate::gateway::rpc::Effect;
use crate::gateway::transaction::Transaction;
use crate::gateway::transaction::locking::ask_locked;
use crate::waits::{Cause, Span};

/// A commit relies on a read lease only if the lease has at least this much time left.
const MARGIN: Duration = Duration::from_millis(500);

/// Asks the global tablets in `written` to pause granting read leases, and waits for the last lease
/// to end. A write cannot commit before then. If that wait happened during two-phase commit
/// instead, the other participants' votes could expire.
pub(super) async fn await_expiry(txn: &Transaction, written: Vec<TabletId>) -> Result<()> {
    let node = &txn.node;
    let global = written.into_iter().filter(|tablet| node.tablet_map.is_global(*tablet));
    let pause = |tablet| {
        txn.ask::<Timestamp>(tablet, Request::PauseReadLeases { tablet }, Effect::Repeatable)
    };
    if let Some((end, _)) = try_join_all(global.map(pause)).await?.into_iter().max() {
        let _span = Span::of(Cause::Lock);
        node.env().sleep(end.since(node.clock().now().latest)).await;
    }
    Ok(())
}

/// Locks the ranges that `txn` read under read leases with less than `MARGIN` left. If `locks_all`
/// is set, locks the ranges of all its read leases. Returns the highest commit timestamp that the
/// remaining leases allow.
pub(super) async fn secure(txn: &Transaction, locks_all: bool) -> Result<Timestamp> {
    if mutants::is("leased-reads-unchecked") {
        return Ok(Timestamp::MAX);
    }
    let now = txn.node.clock().now().latest;
    let (expiring, schema, wait) = {
        let state = txn.state();
        if state.leased.is_empty() {
            return Ok(Timestamp::MAX);
        }
        let needed = now.max(state.after).plus(MARGIN);
        let expiring = state.leased.iter().filter(|(_, it)| locks_all || it.until < needed);
        let expiring: Vec<(TabletId, Leased)> =
            expiring.map(|(tablet, leased)| (*tablet, leased.clone())).collect();
        let schema: Vec<(u64, u64)> = state.schema.clone().into_iter().collect();
        (expiring, schema, state.wait)
    };
    let schema = &schema;
    let relock = |(tablet, leased): (TabletId, Leased)| async move {
        let request =
            |lock| Request::Relock { tablet, lock, leased: leased.clone(), schema: schema.clone() };
        ask_locked::<(), _, _>(txn, &txn.enlist(tablet, Mode::Shared, wait), request).await?;
        // The ranges in `leased` are now locked, and no longer need the read lease. Remove the
        // tablet's entry only if it still equals `leased`: a concurrent read of the same statement
        // may have added ranges, which are not locked.
        txn.state().leased.retain(|of, now| *of != tablet || *now != leased);
        Ok(())
    };
    match try_join_all(expiring.into_iter().map(relock)).await.err() {
        Some(TxnError::Moved { .. } | TxnError::NoSuchTablet { .. }) => Err(TxnError::Conflict),
        Some(error) => Err(error),
        None => Ok(txn.state().leased.values().map(|it| it.until).min().unwrap_or(Timestamp::MAX)),
    }
}
