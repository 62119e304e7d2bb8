//! Decides at a participant's leader whether the participant must log its vote. One-entry commit
//! skips that log entry, because the coordinator logs the participant's writes. The participant
//! must first have logged a *link*: a record that tells the participant's later leaders to ask that
//! coordinator for such writes.

use meridian_storage::{KeyRange, TabletId};
use meridian_truetime::Timestamp;

use super::log;
use crate::api::{Mutation, ReadSet, Result};
use crate::spanner::leader::Leader;
use crate::spanner::tablet::apply::{Change, validate};
use crate::spanner::tablet::context::TabletContext;

/// How a participant makes its writes durable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Durability {
    /// The coordinator logs the writes with its decision.
    Carried,
    /// The participant logs the writes itself. The entry may also record a link to the coordinator,
    /// which allows one-entry commit for later transactions.
    Logged { link: Option<TabletId> },
}

/// Decides whether a participant must log its writes, or can leave that to the coordinator. The
/// transaction must hold its write locks.
pub(crate) fn choose_durability(
    leader: &Leader,
    coordinator: TabletId,
    schema: &[(u64, u64)],
    mutations: &[Mutation],
) -> Result<Durability> {
    let TabletContext { id, env, machine, .. } = &*leader.context;
    if coordinator >= *id || !leader.participant().use_link(coordinator, env.moment()) {
        return Ok(Durability::Logged { link: None });
    }
    // Validation reads only the inserted keys, so the storage snapshot (`view`) needs to be current
    // only for those keys.
    let inserts = mutations.iter().filter(|it| matches!(it, Mutation::Insert { .. }));
    let view = leader.view(&inserts.map(|it| KeyRange::point(it.key())).collect::<Vec<_>>())?;
    if !log::is_linked(*id, coordinator, &view)? {
        return Ok(Durability::Logged { link: Some(coordinator) });
    }
    let change = Change { at: Timestamp::MAX, schema, mutations };
    if let Some(state) = machine.state()
        && state.has_schema(schema, change.at)
        && validate(&state, &change, &ReadSet::default(), &view)?.is_ok()
    {
        return Ok(Durability::Carried);
    }
    // The writes use a schema version that is new to the tablet, or did not pass validation. Fall
    // back to a prepare entry: applying it records the version or reports the error.
    Ok(Durability::Logged { link: None })
}
