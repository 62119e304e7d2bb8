//! Merges a *frozen* tablet, one that has stopped serving for the merge, into its left neighbour.
//! The frozen tablet's leader copies its rows into the neighbour's log, asks the neighbour to
//! absorb them, and then retires its own tablet.

use std::collections::BTreeSet;
use std::sync::Arc;

use meridian_replication::TabletDescriptor;
use meridian_storage::{KeyRange, TabletId};
use meridian_truetime::{Timestamp, wait_until_after};

use crate::api::{ReadSet, Result, TxnError};
use crate::gateway::Node;
use crate::gateway::routing::ask_leader;
use crate::gateway::rpc::Effect;
use crate::gateway::system_writes::write_system;
use crate::spanner::command::{Absorb, Command, Content, Versions};
use crate::spanner::commit::two_phase::log::all_decisions;
use crate::spanner::requests::Request;
use crate::spanner::tablet::{Frozen, State, Tablet, commands};
use crate::tablets::map::{DirectoryRow, directory_gone};

/// The bytes of rows that one log entry copies to the left neighbour.
const PART_BYTES: usize = 256 << 10;

/// Completes the merge of a frozen tablet into its left neighbour, or thaws it (lets it serve
/// again) if the merge is no longer possible.
pub(super) async fn complete_merge(
    node: &Arc<Node>,
    tablet: &Tablet,
    state: &State,
    Frozen { into, left: wanted }: Frozen,
) -> Result<()> {
    let right = &state.descriptor;
    // The neighbour may already have absorbed this tablet, and then been merged into another
    // itself. Follow such merges to the tablet that still exists.
    let mut absorber = into;
    let (left, absorbed): (TabletDescriptor, BTreeSet<TabletId>) = loop {
        let describe = Request::Describe { tablet: absorber };
        match ask_leader(node, absorber, describe, Effect::Repeatable).await {
            Ok(described) => break described,
            Err(error @ TxnError::NoSuchTablet { .. }) => {
                match node.tablet_map.absorber(absorber) {
                    Some(Some(next)) => absorber = next,
                    // The cached tablet map shows no merge of `absorber`: either its table was
                    // dropped, or the map does not know yet why it is gone. Give up for now. The
                    // leader retries its pending reconfigurations periodically.
                    Some(None) | None => return Err(error),
                }
            }
            Err(error) => return Err(error),
        }
    };
    if absorbed.contains(&right.id) {
        record_merge(node, right.id, absorber).await?;
        return commands::run(tablet, Command::Retire).await.map(drop);
    }
    if absorber != into
        || left.range.end.as_ref() != Some(&right.range.start)
        || wanted.is_some_and(|wanted| wanted != left.generation)
    {
        // The neighbour has changed or is gone, so cancel the merge. An `Absorb` request of an
        // earlier attempt may still be in flight. Thawing is safe nevertheless, because a tablet
        // refuses an `Absorb` that was built for an older generation of its descriptor.
        return commands::run(tablet, Command::Thaw).await.map(drop);
    }
    tracing::info!(%into, tablet = %right.id, "merging tablets");
    // Finish the commit wait of the last write, because the neighbour makes the rows visible as
    // soon as it has absorbed them.
    wait_until_after(&**node.env(), &**node.clock(), state.last_write).await;
    let Some(mark) = tablet.high_water_mark() else {
        let (tablet, leader) = (right.id, tablet.replica().probable_leader());
        return Err(TxnError::NotLeader { tablet, leader });
    };
    let highest = mark.max(state.last_write);
    let content =
        Content { tablet: right.id, generation: right.generation, last_write: state.last_write };
    let parts = copy_rows(node, into, content, &right.range).await?;
    let absorb = Absorb {
        at: highest,
        generation: left.generation,
        right: right.clone(),
        fences: state.fences.clone(),
        absorbed: state.absorbed.clone(),
        content,
        parts,
        outcomes: all_decisions(tablet.id(), &node.storage.data.snapshot()?)?,
        horizon: state.horizon,
    };
    let request = Request::Absorb { tablet: into, absorb };
    ask_leader::<Timestamp>(node, into, request, Effect::Once).await?;
    record_merge(node, right.id, into).await?;
    commands::run(tablet, Command::Retire).await.map(drop)
}

/// Records in the tablet map that a tablet was merged into another.
async fn record_merge(node: &Arc<Node>, tablet: TabletId, into: TabletId) -> Result<()> {
    let gone = directory_gone(tablet, Some(into))?;
    write_system(node, ReadSet::default(), vec![gone]).await?;
    node.tablet_map.learn([DirectoryRow::Gone { tablet, into: Some(into) }]);
    Ok(())
}

/// Copies all versions of `range` into another tablet's log, and returns the number of entries.
async fn copy_rows(
    node: &Node,
    tablet: TabletId,
    content: Content,
    range: &KeyRange,
) -> Result<u64> {
    let view = node.storage.data.snapshot()?;
    let mut rows = view.versions(range)?.peekable();
    let mut part = 0;
    while part == 0 || rows.peek().is_some() {
        let (mut versions, mut size) = (Versions::new(), 0);
        while size < PART_BYTES
            && let Some(version) = rows.next()
        {
            let (key, at, value) = version?;
            size += key.len() + value.as_ref().map_or(0, Vec::len) + 16;
            versions.push((key, at, value));
        }
        let stage = Request::Stage { tablet, content, part, versions };
        ask_leader::<Timestamp>(node, tablet, stage, Effect::Repeatable).await?;
        part += 1;
    }
    Ok(part)
}
