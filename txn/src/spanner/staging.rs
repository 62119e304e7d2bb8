//! Staged writes, at the gateway: writes that are too large for one request are sent in chunks
//! before the commit ([`super::commit::staging`]).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::{join_all, try_join_all};
use futures::{StreamExt, TryStreamExt, stream};
use meridian_replication::TabletDescriptor;
use meridian_storage::{Direction, KeyRange, TabletId};
use meridian_truetime::{EnvironmentExt, Timestamp};
use tokio::sync::Semaphore;

use super::commit::staging::{Ahead, cut, is_large};
use super::requests::{Piece, Request};
use crate::api::{Mutation, OwnWrites, Spilled, TxnError};
use crate::gateway::routing::PAUSE;
use crate::gateway::rpc::Effect;
use crate::gateway::transaction::Transaction;

/// So many pieces are on their way to a tablet at a time.
const ON_THEIR_WAY: usize = 4;

/// So many bytes of a transaction are on their way at a time, to all tablets together, or one larger
/// piece. More would only wait on the links, and run into deadlines.
const WINDOW: u32 = 4 << 20;

/// So long a client that has committed waits until all is written. It is committed anyway; but who reads
/// it next would have to wait.
const WRITTEN: Duration = Duration::from_mins(2);

/// The changes of one tablet: those that go with the commit, or what was sent ahead of it.
pub(super) type PartOf = (Vec<Mutation>, Option<Ahead>);

/// The longest key that a transaction can write. The log entry of its vote may repeat a key three
/// times, beside its locks, and must fit into one message.
const MAX_KEY_BYTES: usize = 12 << 20;

fn check_key(mutation: &Mutation) -> Result<(), TxnError> {
    match mutation.key().len() {
        ..=MAX_KEY_BYTES => Ok(()),
        size => Err(TxnError::TooLarge { size, limit: MAX_KEY_BYTES }),
    }
}

/// From the first of these keys to the last.
fn span(first: &Mutation, last: &Mutation) -> KeyRange {
    KeyRange::new(first.key(), KeyRange::point(last.key()).end)
}

/// The changes of one tablet at the gateway.
#[derive(Default)]
pub(super) struct Share {
    in_memory: Vec<Mutation>,
    /// Used instead for a large share: a scratch file, and their span in it.
    spilled: Option<(Spilled, KeyRange)>,
}

impl Share {
    /// The spilled changes of a range, which begin with `first`.
    fn of_spilled(
        spilled: &Spilled,
        (range, first): (&KeyRange, &Mutation),
        piece: usize,
    ) -> Result<Self, TxnError> {
        let mut pieces = cut(spilled.scan(range, Direction::Forward)?, piece);
        let in_memory = pieces.next().transpose()?.unwrap_or_default();
        if pieces.next().transpose()?.is_none() {
            in_memory.iter().try_for_each(check_key)?;
            return Ok(Self { in_memory, spilled: None });
        }
        let last = spilled.scan(range, Direction::Backward)?.next().transpose()?;
        let span = span(first, last.as_ref().unwrap_or(first));
        Ok(Self { in_memory: Vec::new(), spilled: Some((spilled.clone(), span)) })
    }
}

impl Transaction {
    /// Divides changes among the tablets that they are for.
    pub(super) async fn divide(
        &self,
        writes: OwnWrites,
        parts: &mut BTreeMap<TabletId, Share>,
    ) -> Result<(), TxnError> {
        if let Some(spilled) = writes.spilled()? {
            return self.divide_spilled(spilled, parts).await;
        }
        let mut at: Option<TabletDescriptor> = None;
        for (key, mutation) in writes.into_changes()? {
            check_key(&mutation)?;
            // They come in order.
            let tablet = match at.take().filter(|tablet| tablet.range.contains(&key)) {
                Some(tablet) => tablet,
                None => self.node.tablet_of(&key).await?,
            };
            parts.entry(tablet.id).or_default().in_memory.push(mutation);
            at = Some(tablet);
        }
        Ok(())
    }

    async fn divide_spilled(
        &self,
        spilled: &Spilled,
        parts: &mut BTreeMap<TabletId, Share>,
    ) -> Result<(), TxnError> {
        let (mut rest, mut written) = (KeyRange::all(), BTreeSet::new());
        loop {
            let first = spilled.scan(&rest, Direction::Forward)?.next().transpose()?;
            let Some(first) = first else { return Ok(()) };
            let tablet = self.node.tablet_of(first.key()).await?;
            if !written.insert(tablet.id) {
                // It has absorbed its neighbor meanwhile.
                return Err(TxnError::Conflict);
            }
            let range = rest.intersect(&tablet.range);
            let share = Share::of_spilled(spilled, (&range, &first), self.node.piece())?;
            parts.insert(tablet.id, share);
            let Some(end) = range.end else { return Ok(()) };
            rest.start = end;
        }
    }

    /// Sends ahead what is too much, to all tablets at once.
    pub(super) async fn send_ahead(
        &self,
        parts: BTreeMap<TabletId, Share>,
    ) -> Result<BTreeMap<TabletId, PartOf>, TxnError> {
        // What goes with the commit must reach all tablets while the first one's vote still holds.
        let with_commit = self.node.piece() * ON_THEIR_WAY / parts.len().max(ON_THEIR_WAY);
        let window = &Semaphore::new(WINDOW as usize);
        let sends = parts.into_iter().map(|(tablet, Share { in_memory, spilled })| async move {
            let ahead = match (&spilled, in_memory.first().zip(in_memory.last())) {
                (Some((spilled, span)), _) => {
                    let changes = spilled.scan(span, Direction::Forward)?;
                    self.send_to(tablet, (span.clone(), changes), window).await?
                }
                (None, Some((first, last))) if is_large(&in_memory, with_commit) => {
                    let span = span(first, last);
                    self.send_to(tablet, (span, in_memory.into_iter().map(Ok)), window).await?
                }
                _ => return Ok::<_, TxnError>((tablet, (in_memory, None))),
            };
            Ok((tablet, (Vec::new(), Some(ahead))))
        });
        Ok(try_join_all(sends).await?.into_iter().collect())
    }

    async fn send_to(
        &self,
        tablet: TabletId,
        (span, changes): (KeyRange, impl Iterator<Item = Result<Mutation, TxnError>> + Send),
        window: &Semaphore,
    ) -> Result<Ahead, TxnError> {
        self.lock_for_commit(tablet, &span).await?;
        let held = self.held.granted().get(&tablet).copied().ok_or(TxnError::Conflict)?;
        let txn = self.stamp.id;
        let pieces = stream::iter((0_u64..).zip(cut(changes, self.node.piece())));
        let sends = pieces.map(|(number, mutations)| async move {
            let mutations = mutations?;
            mutations.iter().try_for_each(check_key)?;
            let size: usize = mutations.iter().map(Mutation::size).sum();
            let _room =
                window.acquire_many(u32::try_from(size).unwrap_or(WINDOW).min(WINDOW)).await;
            let request = Request::Keep(Piece { tablet, txn, held, number, mutations });
            self.ask::<()>(tablet, request, Effect::Repeatable).await
        });
        let sent = sends.buffer_unordered(ON_THEIR_WAY);
        let pieces = sent.try_fold(0, |sent, _| async move { Ok(sent + 1) }).await?;
        Ok(Ahead { pieces, span })
    }

    /// Waits until these tablets have written all that they were sent ahead, or long enough.
    pub(super) async fn written(&self, tablets: Vec<TabletId>, at: Timestamp) {
        let (txn, protocol) = (self.stamp.id, self.protocol);
        let waits = tablets.into_iter().map(|tablet| async move {
            loop {
                let finish = Request::Finish { tablet, txn, commit: Some(at), protocol };
                match self.node.ask_leader::<()>(tablet, finish, Effect::Repeatable).await {
                    Ok(()) | Err(TxnError::NoSuchTablet { .. }) => return,
                    Err(_) => self.node.env().sleep(PAUSE.0).await,
                }
            }
        });
        let _ = self.node.env().timeout(WRITTEN, Box::pin(join_all(waits))).await;
    }
}
