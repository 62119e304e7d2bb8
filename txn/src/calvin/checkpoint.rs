//! Checkpoints: a node that cannot replay the input log copies the rows of another node of its
//! partition. An *input* is a transaction or maintenance task in Calvin's global order. The nodes
//! of a *partition* all store the same share of the rows.
//!
//! A node needs a checkpoint if it is new, has discarded damaged files, or was down until its peers
//! truncated their logs. The node abandons the inputs in progress, and continues from the peer's
//! position. The peer sends a consistent snapshot, and keeps executing meanwhile.
//!
//! The snapshot may contain writes of inputs beyond that position, which the peer finished out of
//! order. The node executes those inputs again, which is harmless because execution is idempotent.
//!
//! The same transfer moves rows between partitions when tablets change.

use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use meridian_replication::net::Incoming;
use meridian_replication::{Intake, rows_in_chunks};
use meridian_storage::{KeyRange, NodeId, WriteBatch};
use meridian_truetime::{EnvironmentExt, Timestamp};
use serde::{Deserialize, Serialize};

use super::groups::group_id;
use super::node::Calvin;
use super::partitions::{Boundaries, BoundaryHistory};
use super::progress::{CLEARED, DONE, Done, METADATA, Progress, RESTORING, is_complete};
use super::requests::SERVICE;
use super::validate::Metadata;
use crate::api::{Result, TxnError, decode, encode};
use crate::failpoints;

/// The pause after all peers have failed to supply a checkpoint.
const PAUSE: Duration = Duration::from_secs(1);

/// How long to wait for the next message of a checkpoint.
const TIMEOUT: Duration = Duration::from_secs(10);

/// A request for the rows of `range`, from a state in which all inputs up to the timestamp
/// `through` are executed.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct RowsRequest {
    range: KeyRange,
    through: Timestamp,
}

/// The first message of a checkpoint: the sender's execution state.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Header {
    done: Done,
    metadata: Metadata,
}

/// The messages of a checkpoint.
pub(super) type Parts = Box<dyn Iterator<Item = std::io::Result<Bytes>> + Send>;

fn failed(error: impl std::fmt::Display) -> TxnError {
    TxnError::Internal(error.to_string())
}

/// Restores a checkpoint from the nearest peer that has executed the inputs up to `needed`, and
/// retries until that succeeds. Returns the timestamp up to which the checkpoint includes all
/// inputs, or `None` if this node stops first.
pub(super) async fn restore(calvin: &Weak<Calvin>, needed: Timestamp) -> Option<Timestamp> {
    loop {
        let others: Vec<NodeId> = calvin.upgrade()?.partitions.other_replicas().collect();
        for other in others {
            let calvin: Arc<Calvin> = calvin.upgrade()?;
            match restore_from(&calvin, other, needed).await {
                Ok(()) => {
                    let through = calvin.progress().done.through;
                    tracing::info!(from = %other, %through, "this node has restarted from a checkpoint");
                    return Some(through);
                }
                Err(error) => tracing::info!(from = %other, %error, "could not fetch a checkpoint"),
            }
        }
        let pause = calvin.upgrade()?.env.sleep(PAUSE);
        pause.await;
    }
}

/// Creates a checkpoint of this node's rows for a peer.
pub(super) async fn produce(calvin: &Calvin, wanted: RowsRequest) -> Result<Parts> {
    let history = calvin.history();
    let view = calvin.view(wanted.through).await?;
    let have = || history.have(&calvin.partitions, [&wanted.range], wanted.through);
    if wanted.range != KeyRange::all() {
        if !Arc::ptr_eq(&history, &calvin.history()) {
            return Err(failed("tablets are being changed"));
        }
        if !have() {
            let horizon = history.since();
            return Err(TxnError::TooOld { tablet: group_id(0), horizon });
        }
    }
    let (Some(done), metadata) = (view.record(DONE)?, view.record(METADATA)?) else {
        return Err(failed("nothing was executed here"));
    };
    let metadata = metadata.map_or(Ok(Metadata::default()), |metadata| decode(&metadata))?;
    let head = Bytes::from(encode(&Ok::<_, TxnError>(Header { done: decode(&done)?, metadata }))?);
    let rows = rows_in_chunks(&view, &wanted.range).map_err(failed)?;
    Ok(Box::new(std::iter::once(Ok(head)).chain(rows)))
}

/// Replaces all local rows by a peer's checkpoint, if the peer has executed the inputs up to
/// `needed`.
async fn restore_from(calvin: &Calvin, from: NodeId, needed: Timestamp) -> Result<()> {
    let (Header { done, metadata }, mut rows) =
        request_rows(calvin, from, KeyRange::all(), Timestamp::MIN).await?;
    if done.through < needed {
        return Err(failed("the peer is too far behind"));
    }
    // Mark the rows as incomplete, in memory and on disk, so that no read sees them even after a
    // crash.
    calvin.restores.send_if_modified(|restores| {
        let first = is_complete(*restores);
        *restores += u64::from(first);
        first
    });
    let mut batch = WriteBatch::new();
    batch.put_record(RESTORING, []);
    replace_rows(calvin, KeyRange::all(), batch, &mut rows).await?;
    let mut batch = WriteBatch::new();
    batch.put_record(CLEARED, encode(&done.through)?);
    batch.put_record(METADATA, encode(&metadata)?);
    batch.put_record(DONE, encode(&done)?);
    batch.delete_record(RESTORING);
    {
        // The lock keeps other tasks from storing the old progress after the new one.
        let mut progress = calvin.progress();
        calvin.data.commit(batch)?;
        *progress = Progress::new(done, metadata);
    }
    calvin.set_history(BoundaryHistory::read(
        &calvin.data.snapshot()?,
        &calvin.partitions,
        done.through,
    )?);
    calvin.outcomes.fail_all("the node was far behind, and has restarted from a checkpoint");
    calvin.restores.send_modify(|restores| *restores += 1);
    calvin.env.reach(failpoints::RESTORED).await;
    Ok(())
}

/// Requests rows from a peer, and returns the header with the stream of rows.
async fn request_rows(
    calvin: &Calvin,
    from: NodeId,
    range: KeyRange,
    through: Timestamp,
) -> Result<(Header, Incoming)> {
    let (outgoing, mut rows) = calvin.transport.open(from, SERVICE).await.map_err(failed)?;
    let wanted = encode(&RowsRequest { range, through })?;
    outgoing.send(wanted.into()).await.map_err(failed)?;
    let head =
        next_part(calvin, &mut rows).await?.ok_or_else(|| failed("the peer sent no rows"))?;
    Ok((decode::<Result<Header>>(&head)??, rows))
}

async fn next_part(calvin: &Calvin, rows: &mut Incoming) -> Result<Option<Bytes>> {
    let part = calvin.uncertainty.timeout(TIMEOUT, Box::pin(rows.next())).await;
    part.map_err(|_| failed("the peer timed out"))?.transpose().map_err(failed)
}

/// Commits `batch`, and replaces the rows of a range by those from the stream.
async fn replace_rows(
    calvin: &Calvin,
    range: KeyRange,
    mut batch: WriteBatch,
    rows: &mut Incoming,
) -> Result<()> {
    batch.clear_range(range);
    let mut intake = Intake::default();
    while let Some(part) = next_part(calvin, rows).await? {
        intake.add(&part, &mut batch).map_err(failed)?;
        calvin.data.commit(std::mem::take(&mut batch))?;
    }
    calvin.data.commit(batch)?;
    intake.finish().map_err(failed)
}

/// Fetches the rows that move into this node's partition when the input at `at` changes the tablet
/// boundaries to `after`. Fails with [`TxnError::TooOld`] if this node lags so far that their old
/// partition has deleted them.
pub(super) async fn fetch_moved(calvin: &Calvin, after: &Boundaries, at: Timestamp) -> Result<()> {
    let before = calvin.tablets();
    for (range, _) in after.all().filter(|(_, tablet)| calvin.partitions.has(*tablet)) {
        for (from, range) in before.parts(range) {
            if !calvin.partitions.has(from) {
                fetch_from(calvin, &calvin.partitions.holders(from), &range, at.prev()).await?;
            }
        }
    }
    Ok(())
}

/// Copies the rows of `range` from one of `holders`, trying each in turn. If all fail, tries again,
/// unless one has reported with `TooOld` that it no longer has the rows.
async fn fetch_from(
    calvin: &Calvin,
    holders: &[NodeId],
    range: &KeyRange,
    through: Timestamp,
) -> Result<()> {
    loop {
        let mut gone = None;
        for holder in holders {
            let copied = async {
                let (_, mut rows) = request_rows(calvin, *holder, range.clone(), through).await?;
                replace_rows(calvin, range.clone(), WriteBatch::new(), &mut rows).await
            };
            match copied.await {
                Ok(()) => return Ok(()),
                Err(error @ TxnError::TooOld { .. }) => gone = Some(error),
                Err(error) => tracing::info!(from = %holder, %error, "could not fetch moved rows"),
            }
        }
        if let Some(gone) = gone {
            return Err(gone);
        }
        calvin.env.sleep(PAUSE).await;
    }
}

/// Deletes the rows that have moved to other partitions.
pub(super) fn clear_moved(calvin: &Calvin) -> Result<()> {
    // The history of tablet boundaries tells readers which rows this node still has, so drop the
    // old boundaries before deleting the rows. A concurrent reader compares the history before and
    // after taking a snapshot, and so notices the deletion.
    let history = calvin.history().present();
    let (tablets, since) = (history.last(), history.since());
    calvin.set_history(history);
    let (view, mut batch) = (calvin.data.snapshot()?, WriteBatch::new());
    batch.put_record(CLEARED, encode(&since)?);
    for (range, tablet) in tablets.all() {
        if !calvin.partitions.has(*tablet) && view.versions(range)?.next().is_some() {
            batch.clear_range(range.clone());
        }
    }
    Ok(calvin.data.commit(batch)?)
}
