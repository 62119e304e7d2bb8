//! Records a tablet's descriptor in the tablet map. The system tablet stores that map, so its own
//! descriptor goes into the cluster membership instead.

use std::sync::Arc;

use meridian_replication::TabletDescriptor;

use crate::api::{ReadAt, ReadSet, Result, Row, TxnError};
use crate::gateway::system_writes::write_system;
use crate::gateway::{Node, membership};
use crate::spanner::command::Command;
use crate::spanner::tablet::{State, Tablet, commands};
use crate::tablets::map::{
    DirectoryRow, SYSTEM_TABLET, directory_delete, directory_gone, directory_key, directory_put,
};
use crate::tablets::membership::Membership;

/// Records the system tablet's descriptor in the membership, unless the same or a newer generation
/// is already there.
pub(super) async fn publish_system(node: &Node, descriptor: &TabletDescriptor) -> Result<()> {
    let is_behind = |membership: &Membership| {
        membership.system.as_ref().is_none_or(|known| known.generation < descriptor.generation)
    };
    if !is_behind(&node.membership()) {
        return Ok(());
    }
    membership::change(node, |membership| {
        if is_behind(membership) {
            membership.system = Some(descriptor.clone());
        }
        Ok(())
    })
    .await
}

/// Writes the descriptor to the tablet map, unless the map has it or a newer one. If the map marks
/// the tablet as gone (dropped or merged away), stops the tablet permanently instead.
pub(super) async fn publish_descriptor(
    node: &Arc<Node>,
    tablet: &Tablet,
    state: &State,
) -> Result<()> {
    loop {
        match try_publish(node, tablet, state).await {
            // After a split, both halves publish at the same time. They can conflict, because the
            // new tablet reads its parent's row of the map. Retry at once: until both succeed, the
            // map may have no tablet for some keys.
            Err(TxnError::Conflict) => {}
            done => return done,
        }
    }
}

async fn try_publish(node: &Arc<Node>, tablet: &Tablet, state: &State) -> Result<()> {
    let id = state.descriptor.id;
    if tablet.published() >= Some(state.descriptor.generation) {
        return Ok(());
    }
    // A tablet that was just split off has no row in the tablet map, so a DROP of its table would
    // have missed it. To detect that DROP, also read the row of the parent tablet, or of the tablet
    // that the parent was merged into.
    let mut keys = vec![directory_key(id)];
    keys.extend(state.parent.map(directory_key));
    let (at, rows, own, last) = loop {
        let at = ReadAt::strong(node.clock().now());
        let (at, rows) = node.get(SYSTEM_TABLET, keys.clone(), at).await?;
        let decode = |row: Option<&Option<Row>>| match row {
            Some(Some(row)) => DirectoryRow::decode(&row.value).map(Some),
            _ => Ok(None),
        };
        let own = decode(rows.first())?;
        let last = decode(rows.last())?;
        match (&own, &last) {
            (None, Some(DirectoryRow::Gone { into: Some(into), .. })) => {
                keys.push(directory_key(*into));
            }
            _ => break (at, rows, own, last),
        }
    };
    let gone = match (&own, &last) {
        (Some(DirectoryRow::Gone { .. }), _) | (None, Some(DirectoryRow::Gone { .. })) => true,
        (Some(DirectoryRow::Live(known)), _) => {
            if known.generation >= state.descriptor.generation {
                node.tablet_map.learn([DirectoryRow::Live(state.descriptor.clone())]);
                tablet.set_published(known.generation);
                return Ok(());
            }
            false
        }
        (None, Some(DirectoryRow::Live(_))) => false,
        (Some(DirectoryRow::Planned { .. }), _) => {
            let reason = "its table is being created".to_owned();
            return Err(TxnError::Unavailable { tablet: id, reason });
        }
        // The tablet that this one was split from is not published yet, and must go first. Until
        // then, gateways learn of this tablet when that parent redirects their requests.
        (None, None | Some(DirectoryRow::Planned { .. })) => {
            return Err(TxnError::Unavailable {
                tablet: id,
                reason: "its parent is not in the tablet map yet".to_owned(),
            });
        }
    };
    let versions = rows.iter().map(|row| row.as_ref().map(|row| row.ts));
    let reads = ReadSet { at, keys: keys.into_iter().zip(versions).collect(), ranges: Vec::new() };
    let mut mutations =
        vec![if gone { directory_delete(id)? } else { directory_put(&state.descriptor)? }];
    let mut learned = vec![DirectoryRow::Live(state.descriptor.clone())];
    // Also record past merges, in case the absorbed tablet's leader crashed before it did so.
    for absorbed in state.absorbed.iter().filter(|other| !node.tablet_map.is_gone(**other)) {
        mutations.push(directory_gone(*absorbed, Some(id))?);
        learned.push(DirectoryRow::Gone { tablet: *absorbed, into: Some(id) });
    }
    if !(gone && own.is_some()) {
        write_system(node, reads, mutations).await?;
    }
    if gone {
        tracing::info!(tablet = %id, "retiring the tablet of a dropped table");
        commands::run(tablet, Command::Retire).await?;
        node.tablet_map.learn([own.unwrap_or(DirectoryRow::Gone { tablet: id, into: None })]);
    } else {
        node.tablet_map.learn(learned);
        tablet.set_published(state.descriptor.generation);
    }
    Ok(())
}
