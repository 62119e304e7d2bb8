//! `pg_stat_activity`

use std::collections::BTreeMap;

use meridian_sql_catalog::{Authority, DEFAULT_DATABASE};
use meridian_sql_types::Value;
use meridian_truetime::Timestamp;
use meridian_txn::{Node, TxnId};

use super::{CatalogState, Definition, Row};
use crate::activity::{Observer, QueryText, Status, WaitEvent};
use crate::system::pg_catalog::owners::role_oid;

pub(crate) const RELATION: &str = "pg_stat_activity";

pub(crate) async fn rows(state: &CatalogState, definition: &Definition) -> Vec<Row> {
    let Some((observer, node)) = observer(state) else { return Vec::new() };
    let survey = observer.survey(node).await;
    let databases = state.databases();
    // A session's oldest transaction is its own, and the others are its helpers.
    let transactions: BTreeMap<_, _> =
        survey.activity.processes.iter().rev().map(|(txn, pid)| (*pid, *txn)).collect();
    let row = |status: &Status| {
        let (datid, datname) = database_of(status, &databases).unzip();
        let transaction = status.transaction_start.and(transactions.get(&status.pid));
        let mut row = definition.row([
            ("datid", datid.into()),
            ("datname", datname.map(str::to_owned).into()),
            ("pid", status.pid.into()),
            ("usesysid", role_oid(&status.user).into()),
            ("usename", (&status.user).into()),
            ("application_name", (&status.application).into()),
            ("backend_xid", transaction.copied().map(xid).into()),
            ("query", "<insufficient privilege>".into()),
        ]);
        if state.authority.iter().all(|it| may_see(it, status)) {
            definition.set(&mut row, details(status));
        }
        row
    };
    survey.sessions.values().map(row).collect()
}

fn may_see(authority: &Authority, status: &Status) -> bool {
    authority.inherits(&status.user) && status.role(authority.catalog()).is_some()
}

/// The columns that need the privileges of the session's role.
fn details(status: &Status) -> [(&'static str, Value); 11] {
    let (wait_type, wait_event) = status.wait.map(WaitEvent::names).unzip();
    [
        ("client_addr", status.address.map(|it| it.ip().to_canonical().to_string()).into()),
        ("client_port", status.address.map(|it| i32::from(it.port())).into()),
        ("backend_start", time(status.backend_start)),
        ("xact_start", time(status.transaction_start)),
        ("query_start", time(status.query_start)),
        ("state_change", time(status.state_change)),
        ("wait_event_type", wait_type.into()),
        ("wait_event", wait_event.into()),
        ("state", status.state.name().into()),
        ("query", status.query.as_ref().map_or("", QueryText::shown).to_owned().into()),
        ("backend_type", "client backend".into()),
    ]
}

pub(super) fn observer(state: &CatalogState) -> Option<(&Observer, &Node)> {
    Some((state.observer.as_deref()?, state.tablets.as_ref()?.node()?.as_ref()))
}

/// The object id and name of a session's database among [`CatalogState::databases`].
pub(super) fn database_of<'d>(
    status: &Status,
    databases: &[(u64, u32, &'d str)],
) -> Option<(u32, &'d str)> {
    let named = || databases.iter().find(|(.., name)| *name == status.database).map(|it| it.0);
    let own = status.database_id.or_else(named).unwrap_or(DEFAULT_DATABASE);
    databases.iter().find(|(id, ..)| *id == own).map(|&(_, oid, name)| (oid, name))
}

/// A transaction's id in 32 bits. The multiplier spreads the gateways' counters far apart.
pub(super) fn xid(txn: TxnId) -> Value {
    let mixed = txn.number.wrapping_add(txn.gateway.get().wrapping_mul(0x9e37_79b1));
    Value::Int((mixed & u64::from(u32::MAX)).cast_signed())
}

pub(super) fn time(at: Option<Timestamp>) -> Value {
    at.map(|at| at.as_micros().cast_signed()).into()
}
