//! Applies splits, merges and changes of a tablet's placement.
//!
//! A split is one log entry. In one storage batch, it shortens this tablet's key range and writes
//! the new tablet's initial metadata records; no row moves. A node opens the new replica only when
//! that batch is durable, so the new log never exists without its initial state. If a crash loses
//! the batch, the split is applied again.
//!
//! A merge has three steps. First, the right tablet is *frozen*: it stops serving. Then its rows
//! are copied in parts into the left tablet's log. Last, one entry turns the parts into rows and
//! extends the left tablet. Because the rows are copied, the two tablets may have different
//! replicas and leaders, and the left tablet's state follows from its own log. A node that applies
//! the last entry also removes its replica of the right tablet, however far that replica lags.
//!
//! # Caveats
//!
//! A merge copies the right tablet's rows through a log, so it is meant for small tablets.

use std::collections::BTreeSet;

use meridian_replication::remove_group;
use meridian_storage::{DataSnapshot, StorageError, TabletId, WriteBatch};

use crate::api::{Result, TxnError, decode};
use crate::spanner::command::{Absorb, Command, Outcome, Unchanged, Versions};
use crate::spanner::commit::two_phase::messages::Decided;
use crate::spanner::ownership::Ownership;
use crate::spanner::tablet::apply::record;
use crate::spanner::tablet::state::{
    Event, Frozen, State, content_records, outcome_record, outcome_records, records, stage_records,
};
use crate::tablets::split;

/// Shortens the range in `state` to end before `key`, and returns the new tablet's state. Returns
/// `None` if the tablet already starts at `key`. In both cases, `sticky` marks the boundary at
/// `key` as manual, so that no automatic merge removes it.
pub(super) fn split(
    state: &mut State,
    key: &[u8],
    child: TabletId,
    sticky: bool,
) -> Result<Option<State>> {
    if state.retired {
        return Err(TxnError::NoSuchTablet { tablet: state.descriptor.id });
    }
    if key == state.descriptor.range.start {
        if sticky && !state.descriptor.sticky {
            state.check_frozen()?;
            state.descriptor.sticky = true;
            state.descriptor.generation = state.descriptor.generation.next();
        }
        return Ok(None);
    }
    if !state.descriptor.range.contains(key) {
        return Err(state.moved());
    }
    split::check_boundary(key, &state.descriptor)?;
    state.check_frozen()?;
    state.check_unprepared()?;
    if state.joint {
        return Err(TxnError::Unavailable {
            tablet: state.descriptor.id,
            reason: "its replicas are being replaced".to_owned(),
        });
    }
    // `child` was already split off and merged back, so this command is a late duplicate.
    if state.absorbed.contains(&child) {
        return Err(TxnError::Conflict);
    }
    let mut new = state.clone();
    new.descriptor = split::cut(&mut state.descriptor, key, child, sticky);
    new.parent = Some(state.descriptor.id);
    // `staged` lists the writes that large transactions have stored before their commit. Those
    // writes stay with the parent tablet, which discards them if the transaction aborts.
    new.staged.clear();
    new.last_child = None;
    state.last_child = Some(new.descriptor.clone());
    Ok(Some(new))
}

/// Checks that the tablet can complete this merge with its right neighbour. The `Outcome` is the
/// merge's timestamp, or the reason for refusing the merge.
pub(super) fn can_absorb(
    state: &State,
    absorb: &Absorb,
    view: &DataSnapshot,
) -> Result<Outcome, StorageError> {
    let id = state.descriptor.id;
    if state.retired {
        return Ok(Err(TxnError::NoSuchTablet { tablet: id }));
    }
    if let Err(frozen) = state.check_frozen() {
        return Ok(Err(frozen));
    }
    let adjacent = state.descriptor.range.end.as_ref() == Some(&absorb.right.range.start);
    if absorb.generation != state.descriptor.generation || !adjacent {
        return Ok(Err(state.moved()));
    }
    if absorb.at <= state.last_write {
        return Ok(Err(TxnError::Conflict));
    }
    let mut staged = 0;
    for part in view.records(&content_records(id, absorb.content))? {
        part?;
        staged += 1;
    }
    if staged != absorb.parts {
        return Ok(Err(TxnError::Conflict));
    }
    Ok(Ok(absorb.at))
}

/// Completes a merge: extends the tablet, and turns the copied parts into rows.
pub(super) fn absorb(
    ownership: &Ownership,
    state: &mut State,
    absorb: Absorb,
    view: &DataSnapshot,
    batch: &mut WriteBatch,
) -> Result<(), StorageError> {
    state.absorbed.insert(absorb.right.id);
    state.absorbed.extend(&absorb.absorbed);
    end_absorbed(ownership, &state.absorbed, view, batch)?;
    let descriptor = &mut state.descriptor;
    descriptor.range.end = absorb.right.range.end;
    descriptor.generation = descriptor.generation.max(absorb.right.generation).next();
    let foreign = ownership.foreign(descriptor);
    let wanted = content_records(state.descriptor.id, absorb.content);
    for record in view.records(&stage_records(state.descriptor.id))? {
        let (name, part) = record?;
        let is_wanted = name.starts_with(&wanted);
        batch.delete_record(name);
        if !is_wanted {
            continue;
        }
        let versions: Versions = decode(&part).expect("a replica understands its records");
        for (key, at, value) in versions {
            if !foreign.iter().any(|part| part.contains(&key)) {
                batch.put(key, at, value);
            }
        }
    }
    state.last_write = absorb.at;
    state.horizon = state.horizon.max(absorb.horizon);
    state.last_child = None;
    state.fences.absorb(absorb.fences);
    for decided in absorb.outcomes {
        batch.put_record(outcome_record(state.descriptor.id, decided.txn), record(&decided));
    }
    Ok(())
}

/// Removes the rows and records of this node's replicas of the `absorbed` tablets. Once the batch
/// is committed, their keys belong to the tablet that they were merged into.
pub(super) fn end_absorbed(
    ownership: &Ownership,
    absorbed: &BTreeSet<TabletId>,
    view: &DataSnapshot,
    batch: &mut WriteBatch,
) -> Result<(), StorageError> {
    for (tablet, rows) in ownership.here(absorbed) {
        for range in rows {
            batch.clear_range(range);
        }
        for record in view.records(&records(tablet))? {
            batch.delete_record(record?.0);
        }
        remove_group(tablet, batch);
    }
    Ok(())
}

/// After a split at `key`, moves to `child` the two-phase commit decisions whose anchors are at or
/// above `key`. Participants find a transaction's coordinator by looking up the tablet that holds
/// one particular key, the *anchor*.
///
/// `child` is `None` if this node has already received the new tablet in a Raft snapshot. The
/// decisions are then only deleted from `parent`.
pub(super) fn move_decisions(
    parent: TabletId,
    child: Option<TabletId>,
    key: &[u8],
    view: &DataSnapshot,
    batch: &mut WriteBatch,
) -> Result<(), StorageError> {
    for record in view.records(&outcome_records(parent))? {
        let (name, value) = record?;
        let decided: Decided = decode(&value).expect("a replica understands its records");
        if decided.anchor.as_slice() >= key {
            batch.delete_record(name);
            if let Some(child) = child {
                batch.put_record(outcome_record(child, decided.txn), value);
            }
        }
    }
    Ok(())
}

/// Changes the tablet's placement, its target replicas or its preferred leader.
pub(super) fn change_plan(state: &mut State, command: Command, events: &mut Vec<Event>) -> Outcome {
    state.check_frozen()?;
    let (preferred_leader, target) = match command {
        Command::Place { placement, preferred_leader, target } => {
            state.descriptor.placement = placement;
            (preferred_leader, Some(target))
        }
        Command::Move { .. } if state.target.is_some() || state.joint => {
            let reason = "its replicas are being moved".to_owned();
            return Err(TxnError::Unavailable { tablet: state.descriptor.id, reason });
        }
        Command::Move { generation, preferred_leader, target }
        | Command::Relocate { generation, preferred_leader, target } => {
            if generation != state.descriptor.generation {
                return Err(state.moved());
            }
            (preferred_leader, Some(target))
        }
        Command::Prefer { leader } if state.descriptor.preferred_leader != leader => (leader, None),
        Command::Prefer { .. } => return Ok(state.last_write),
        _ => return Err(TxnError::Internal("not a change of the plan".to_owned())),
    };
    state.descriptor.preferred_leader = preferred_leader;
    state.descriptor.generation = state.descriptor.generation.next();
    if target.is_some() {
        state.target = target.filter(|target| state.joint || !target.is_met_by(&state.descriptor));
    }
    events.push(Event::Changed(state.descriptor.id));
    Ok(state.last_write)
}

/// Stops a tablet from serving, so that it can be merged into the tablet `into`, and returns the
/// timestamp of its last write. Fails while its replicas are being moved or transactions are
/// prepared in it. `unchanged`, if set, holds the generations (descriptor versions) that the two
/// tablets must still have for the merge.
pub(super) fn freeze(
    state: &mut State,
    into: TabletId,
    unchanged: Option<Unchanged>,
    events: &mut Vec<Event>,
) -> Outcome {
    let left = unchanged.map(|unchanged| unchanged.left);
    match state.check_frozen() {
        Ok(()) if state.retired => Err(TxnError::NoSuchTablet { tablet: state.descriptor.id }),
        Ok(()) if into == state.descriptor.id => Err(state.moved()),
        Ok(()) if state.prepared > 0 => state.check_unprepared().map(|()| state.last_write),
        Ok(()) if state.joint || state.target.is_some() => Err(TxnError::Unavailable {
            tablet: state.descriptor.id,
            reason: "its replicas are being moved".to_owned(),
        }),
        Ok(()) if unchanged.is_some_and(|known| known.right != state.descriptor.generation) => {
            Err(state.moved())
        }
        Ok(()) => {
            state.frozen = Some(Frozen { into, left });
            events.push(Event::Changed(state.descriptor.id));
            Ok(state.last_write)
        }
        Err(frozen) => match &mut state.frozen {
            Some(already) if already.into == into => {
                already.left = already.left.and(left);
                Ok(state.last_write)
            }
            _ => Err(frozen),
        },
    }
}
