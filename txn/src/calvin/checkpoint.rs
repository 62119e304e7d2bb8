//! Checkpoints: a node that is too far behind to replay the input takes a snapshot of another
//! node's rows.
//!
//! Nodes keep the input that others haven't executed yet, but not for ever: what a node has missed that was away for long is
//! forgotten. Such a node takes another's rows and goes on from where the other is; what it was in the middle of is given
//! up. So does a new node, and one that has lost its disk, if it only follows the sequencers' groups: who votes in one must not forget that.
//! The other goes on, too: a copy is as of one moment there.
//!
//! What the other has executed out of order by then is in its copy, and is executed again here. That changes nothing, for the
//! same reason that it doesn't after a crash.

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
use super::partitions::{Maps, Tablets};
use super::progress::{CLEARED, COPYING, DONE, Done, Progress, RULES, is_complete};
use super::requests::SERVICE;
use super::validate::Rules;
use crate::api::{TxnError, decode, encode};
use crate::failpoints;

/// After nobody had a copy that will do, or none came through.
const PAUSE: Duration = Duration::from_secs(1);

/// For so long the next part of a copy is waited for.
const PATIENCE: Duration = Duration::from_secs(10);

/// What is asked for: rows as of a moment when everything was executed up to there.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Wanted {
    range: KeyRange,
    through: Timestamp,
}

/// What comes before the rows.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Head {
    done: Done,
    rules: Rules,
}

/// What a copy consists of.
pub(super) type Parts = Box<dyn Iterator<Item = std::io::Result<Bytes>> + Send>;

/// Why a copy didn't come.
fn failed(error: impl std::fmt::Display) -> TxnError {
    TxnError::Internal(error.to_string())
}

/// Takes a copy from whoever has one, the nearest first; where it ends, unless the node stops before.
pub(super) async fn take(calvin: &Weak<Calvin>, lacking: Timestamp) -> Option<Timestamp> {
    loop {
        let others: Vec<NodeId> = calvin.upgrade()?.partitions.equals().collect();
        for other in others {
            let calvin: Arc<Calvin> = calvin.upgrade()?;
            match restore_from(&calvin, other, lacking).await {
                Ok(()) => {
                    let through = calvin.progress().done.through;
                    tracing::info!(from = %other, %through, "this node has restarted from a checkpoint");
                    return Some(through);
                }
                Err(error) => tracing::info!(from = %other, %error, "no copy"),
            }
        }
        let pause = calvin.upgrade()?.env.sleep(PAUSE);
        pause.await;
    }
}

/// A copy of what is here now.
pub(super) async fn produce(calvin: &Calvin, wanted: Wanted) -> Result<Parts, TxnError> {
    let maps = calvin.maps();
    let view = calvin.view(wanted.through).await?;
    let have = || maps.have(&calvin.partitions, [&wanted.range], wanted.through);
    if wanted.range != KeyRange::all() {
        if !Arc::ptr_eq(&maps, &calvin.maps()) {
            return Err(failed("tablets are being changed"));
        }
        if !have() {
            let horizon = maps.since();
            return Err(TxnError::TooOld { tablet: group_id(0), horizon });
        }
    }
    let (Some(done), rules) = (view.record(DONE)?, view.record(RULES)?) else {
        return Err(failed("nothing was executed here"));
    };
    let rules = rules.map_or(Ok(Rules::default()), |rules| decode(&rules))?;
    let head = Bytes::from(encode(&Ok::<_, TxnError>(Head { done: decode(&done)?, rules }))?);
    let rows = rows_in_chunks(&view, &wanted.range).map_err(failed)?;
    Ok(Box::new(std::iter::once(Ok(head)).chain(rows)))
}

/// Replaces everything here by another node's copy, if that has executed more than the input up to `lacking`.
async fn restore_from(calvin: &Calvin, from: NodeId, lacking: Timestamp) -> Result<(), TxnError> {
    let (Head { done, rules }, mut rows) =
        request_rows(calvin, from, KeyRange::all(), Timestamp::MIN).await?;
    if done.through < lacking {
        return Err(failed("it lacks the same"));
    }
    // From here on until the copy is complete this node has nothing to show, not even after a crash.
    calvin.copies.send_if_modified(|copies| {
        let first = is_complete(*copies);
        *copies += u64::from(first);
        first
    });
    let mut batch = WriteBatch::new();
    batch.put_record(COPYING, []);
    replace_rows(calvin, KeyRange::all(), batch, &mut rows).await?;
    let mut batch = WriteBatch::new();
    batch.put_record(CLEARED, encode(&done.through)?);
    batch.put_record(RULES, encode(&rules)?);
    batch.put_record(DONE, encode(&done)?);
    batch.delete_record(COPYING);
    {
        // Nobody may record in between how far the old rows were.
        let mut progress = calvin.progress();
        calvin.data.commit(batch)?;
        *progress = Progress::new(done, rules);
    }
    calvin.set_maps(Maps::read(&calvin.data.snapshot()?, &calvin.partitions, done.through)?);
    calvin.outcomes.fail_all("the node was far behind, and has restarted from a checkpoint");
    calvin.copies.send_modify(|copies| *copies += 1);
    calvin.env.reach(failpoints::COPIED).await;
    Ok(())
}

/// Asks another node for rows; the first part of its answer.
async fn request_rows(
    calvin: &Calvin,
    from: NodeId,
    range: KeyRange,
    through: Timestamp,
) -> Result<(Head, Incoming), TxnError> {
    let (outgoing, mut rows) = calvin.transport.open(from, SERVICE).await.map_err(failed)?;
    let wanted = encode(&Wanted { range, through })?;
    outgoing.send(wanted.into()).await.map_err(failed)?;
    let head = next_part(calvin, &mut rows).await?.ok_or_else(|| failed("it has none"))?;
    Ok((decode::<Result<Head, TxnError>>(&head)??, rows))
}

async fn next_part(calvin: &Calvin, rows: &mut Incoming) -> Result<Option<Bytes>, TxnError> {
    let part = calvin.uncertainty.timeout(PATIENCE, Box::pin(rows.next())).await;
    part.map_err(|_| failed("nothing comes"))?.transpose().map_err(failed)
}

/// Replaces the rows of a range by what comes, after what is in the batch.
async fn replace_rows(
    calvin: &Calvin,
    range: KeyRange,
    mut batch: WriteBatch,
    rows: &mut Incoming,
) -> Result<(), TxnError> {
    batch.clear_range(range);
    let mut intake = Intake::default();
    while let Some(part) = next_part(calvin, rows).await? {
        intake.add(&part, &mut batch).map_err(failed)?;
        calvin.data.commit(std::mem::take(&mut batch))?;
    }
    calvin.data.commit(batch)?;
    intake.finish().map_err(failed)
}

/// Gets the rows that come into this partition when tablets are changed, as they are just before. [`TxnError::TooOld`]:
/// those who had them have removed them; this node was away for long.
pub(super) async fn fetch_moved(
    calvin: &Calvin,
    after: &Tablets,
    at: Timestamp,
) -> Result<(), TxnError> {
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

/// Until one of them has given them.
async fn fetch_from(
    calvin: &Calvin,
    holders: &[NodeId],
    range: &KeyRange,
    through: Timestamp,
) -> Result<(), TxnError> {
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
                Err(error) => tracing::info!(from = %holder, %error, "no rows to be moved"),
            }
        }
        if let Some(gone) = gone {
            return Err(gone);
        }
        calvin.env.sleep(PAUSE).await;
    }
}

/// Removes the rows of other partitions.
pub(super) fn clear_moved(calvin: &Calvin) -> Result<(), TxnError> {
    // Before they go: who reads looks at this before and afterwards.
    let maps = calvin.maps().present();
    let (tablets, since) = (maps.last(), maps.since());
    calvin.set_maps(maps);
    let (view, mut batch) = (calvin.data.snapshot()?, WriteBatch::new());
    batch.put_record(CLEARED, encode(&since)?);
    for (range, tablet) in tablets.all() {
        if !calvin.partitions.has(*tablet) && view.versions(range)?.next().is_some() {
            batch.clear_range(range.clone());
        }
    }
    Ok(calvin.data.commit(batch)?)
}
