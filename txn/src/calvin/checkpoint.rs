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
use meridian_replication::net::{Incoming, Outgoing, Service, ServiceError, ServiceName};
use meridian_replication::{Intake, rows_in_chunks};
use meridian_storage::{KeyRange, NodeId, WriteBatch};
use meridian_truetime::{EnvironmentExt, Timestamp};
use meridian_truetime_macros::async_impl;
use serde::{Deserialize, Serialize};

use super::node::{CLEARED, Calvin};
use super::partitions::{Maps, Tablets};
use super::progress::{DONE, Done, Progress, RULES};
use super::sequencer::group_id;
use super::validate::Rules;
use crate::api::{TxnError, decode, encode};
use crate::failpoints;

pub(super) const SERVICE: ServiceName = "calvin";

/// A record that is there while a node's rows are neither its old ones nor another's.
pub(super) const COPYING: &[u8] = b"calvin/copying";

/// After nobody had a copy that will do, or none came through.
const PAUSE: Duration = Duration::from_secs(1);

/// For so long the next part of a copy is waited for.
const PATIENCE: Duration = Duration::from_secs(10);

/// What is asked for: rows as of a moment when everything was executed up to there.
#[derive(Debug, Serialize, Deserialize)]
struct Wanted {
    range: KeyRange,
    through: Timestamp,
}

/// What comes before the rows.
#[derive(Debug, Serialize, Deserialize)]
struct Head {
    done: Done,
    rules: Rules,
}

/// Gives copies, and answers what other nodes ask while they execute ([`Question`](super::votes::Question)).
#[derive(Debug)]
pub(super) struct CalvinService(pub(super) Weak<Calvin>);

impl CalvinService {
    fn calvin(&self) -> Result<Arc<Calvin>, ServiceError> {
        self.0.upgrade().ok_or_else(|| ServiceError::new("the node has stopped"))
    }
}

#[async_impl]
impl Service for CalvinService {
    async fn call(&self, _: NodeId, question: Bytes) -> Result<Bytes, ServiceError> {
        self.calvin()?.answer(&question).await.map(Bytes::from).map_err(ServiceError::new)
    }

    async fn stream(
        &self,
        _: NodeId,
        mut incoming: Incoming,
        outgoing: Outgoing,
    ) -> Result<(), ServiceError> {
        let Some(Ok(wanted)) = incoming.next().await else { return Ok(()) };
        let wanted = decode(&wanted).map_err(ServiceError::new)?;
        let uncertainty = Arc::clone(&self.calvin()?.uncertainty);
        let copy = self.calvin()?.head_and_rows(wanted).await;
        let copy = copy.or_else(|refused| encode(&Err::<Head, _>(refused)).map(only));
        let copy = copy.map_err(ServiceError::new)?;
        for part in copy {
            let part = part.map_err(ServiceError::new)?;
            uncertainty.expect_transfer(part.len());
            outgoing.send(part).await.map_err(ServiceError::new)?;
        }
        Ok(())
    }
}

/// Whether as many copies were finished as were begun.
pub(super) fn is_complete(copies: u64) -> bool {
    copies.is_multiple_of(2)
}

/// What a copy consists of.
type Parts = Box<dyn Iterator<Item = std::io::Result<Bytes>> + Send>;

fn only(head: Vec<u8>) -> Parts {
    Box::new(std::iter::once(Ok(head.into())))
}

/// Why a copy didn't come.
fn failed(error: impl std::fmt::Display) -> TxnError {
    TxnError::Internal(error.to_string())
}

impl Calvin {
    /// A copy of what is here now.
    async fn head_and_rows(&self, wanted: Wanted) -> Result<Parts, TxnError> {
        let maps = self.maps();
        let view = self.view(wanted.through).await?;
        let have = || maps.have(&self.partitions, [&wanted.range], wanted.through);
        if wanted.range != KeyRange::all() {
            if !Arc::ptr_eq(&maps, &self.maps()) {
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
    pub(super) async fn copy(&self, from: NodeId, lacking: Timestamp) -> Result<(), TxnError> {
        let (Head { done, rules }, mut rows) =
            self.order(from, KeyRange::all(), Timestamp::MIN).await?;
        if done.through < lacking {
            return Err(failed("it lacks the same"));
        }
        // From here on until the copy is complete this node has nothing to show, not even after a crash.
        self.copies.send_if_modified(|copies| {
            let first = is_complete(*copies);
            *copies += u64::from(first);
            first
        });
        let mut batch = WriteBatch::new();
        batch.put_record(COPYING, []);
        self.replace(KeyRange::all(), batch, &mut rows).await?;
        let mut batch = WriteBatch::new();
        batch.put_record(CLEARED, encode(&done.through)?);
        batch.put_record(RULES, encode(&rules)?);
        batch.put_record(DONE, encode(&done)?);
        batch.delete_record(COPYING);
        {
            // Nobody may record in between how far the old rows were.
            let mut progress = self.progress();
            self.data.commit(batch)?;
            *progress = Progress::new(done, rules);
        }
        self.set_maps(Maps::read(&self.data.snapshot()?, &self.partitions, done.through)?);
        // What became of it isn't known here.
        for (_, waiting) in std::mem::take(&mut *self.results()) {
            let reason = "the node was far behind, and has restarted from a checkpoint".to_owned();
            let _ = waiting.send(Err(TxnError::Unknown { reason }));
        }
        self.copies.send_modify(|copies| *copies += 1);
        self.env.reach(failpoints::COPIED).await;
        Ok(())
    }

    /// Asks another node for rows; the first part of its answer.
    async fn order(
        &self,
        from: NodeId,
        range: KeyRange,
        through: Timestamp,
    ) -> Result<(Head, Incoming), TxnError> {
        let (outgoing, mut rows) = self.transport.open(from, SERVICE).await.map_err(failed)?;
        let wanted = encode(&Wanted { range, through })?;
        outgoing.send(wanted.into()).await.map_err(failed)?;
        let head = self.part(&mut rows).await?.ok_or_else(|| failed("it has none"))?;
        Ok((decode::<Result<Head, TxnError>>(&head)??, rows))
    }

    async fn part(&self, rows: &mut Incoming) -> Result<Option<Bytes>, TxnError> {
        let part = self.uncertainty.timeout(PATIENCE, Box::pin(rows.next())).await;
        part.map_err(|_| failed("nothing comes"))?.transpose().map_err(failed)
    }

    /// Replaces the rows of a range by what comes, after what is in the batch.
    async fn replace(
        &self,
        range: KeyRange,
        mut batch: WriteBatch,
        rows: &mut Incoming,
    ) -> Result<(), TxnError> {
        batch.clear_range(range);
        let mut intake = Intake::default();
        while let Some(part) = self.part(rows).await? {
            intake.add(&part, &mut batch).map_err(failed)?;
            self.data.commit(std::mem::take(&mut batch))?;
        }
        self.data.commit(batch)?;
        intake.finish().map_err(failed)
    }

    /// Gets the rows that come into this partition when tablets are changed, as they are just before. [`TxnError::TooOld`]:
    /// those who had them have removed them; this node was away for long.
    pub(super) async fn fetch(&self, after: &Tablets, at: Timestamp) -> Result<(), TxnError> {
        let before = self.tablets();
        for (range, _) in after.all().filter(|(_, tablet)| self.partitions.has(*tablet)) {
            for (from, range) in before.parts(range) {
                if !self.partitions.has(from) {
                    self.fetch_from(&self.partitions.holders(from), &range, at.prev()).await?;
                }
            }
        }
        Ok(())
    }

    /// Until one of them has given them.
    async fn fetch_from(
        &self,
        holders: &[NodeId],
        range: &KeyRange,
        through: Timestamp,
    ) -> Result<(), TxnError> {
        loop {
            let mut gone = None;
            for holder in holders {
                let copied = async {
                    let (_, mut rows) = self.order(*holder, range.clone(), through).await?;
                    self.replace(range.clone(), WriteBatch::new(), &mut rows).await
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
            self.env.sleep(PAUSE).await;
        }
    }

    /// Removes the rows of other partitions.
    pub(super) fn clear_moved(&self) -> Result<(), TxnError> {
        // Before they go: who reads looks at this before and afterwards.
        let maps = self.maps().present();
        let (tablets, since) = (maps.last(), maps.since());
        self.set_maps(maps);
        let (view, mut batch) = (self.data.snapshot()?, WriteBatch::new());
        batch.put_record(CLEARED, encode(&since)?);
        for (range, tablet) in tablets.all() {
            if !self.partitions.has(*tablet) && view.versions(range)?.next().is_some() {
                batch.clear_range(range.clone());
            }
        }
        Ok(self.data.commit(batch)?)
    }
}

/// Takes a copy from whoever has one, the nearest first; where it ends, unless the node stops before.
pub(super) async fn take(calvin: &Weak<Calvin>, lacking: Timestamp) -> Option<Timestamp> {
    loop {
        let others: Vec<NodeId> = calvin.upgrade()?.partitions.equals().collect();
        for other in others {
            let calvin: Arc<Calvin> = calvin.upgrade()?;
            match calvin.copy(other, lacking).await {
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
