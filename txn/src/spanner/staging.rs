//! Staged writes, at the gateway: writes that are too large for one request are sent in chunks
//! before the commit ([`super::commit::staging`]).

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::{join_all, try_join_all};
use futures::{StreamExt, TryStreamExt, stream};
use meridian_replication::TabletDescriptor;
use meridian_storage::{KeyRange, TabletId};
use meridian_truetime::{EnvironmentExt, Timestamp};
use tokio::sync::Semaphore;

use super::commit::staging::{Ahead, cut, is_large};
use super::requests::{Piece, Request};
use crate::api::{Changes, Mutation, TxnError};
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

impl Transaction {
    /// Divides changes among the tablets that they are for.
    pub(super) async fn divide(
        &self,
        changes: Changes,
        parts: &mut BTreeMap<TabletId, Vec<Mutation>>,
    ) -> Result<(), TxnError> {
        let mut at: Option<TabletDescriptor> = None;
        for (key, mutation) in changes {
            // They come in order.
            let tablet = match at.take().filter(|tablet| tablet.range.contains(&key)) {
                Some(tablet) => tablet,
                None => self.node.tablet_of(&key).await?,
            };
            parts.entry(tablet.id).or_default().push(mutation);
            at = Some(tablet);
        }
        Ok(())
    }

    /// Sends ahead what is too much, to all tablets at once.
    pub(super) async fn send_ahead(
        &self,
        parts: BTreeMap<TabletId, Vec<Mutation>>,
    ) -> Result<BTreeMap<TabletId, PartOf>, TxnError> {
        // What goes with the commit must reach all tablets while the first one's vote still holds.
        let with_commit = self.node.piece() * ON_THEIR_WAY / parts.len().max(ON_THEIR_WAY);
        let window = &Semaphore::new(WINDOW as usize);
        let sends = parts.into_iter().map(|(tablet, mutations)| async move {
            if !is_large(&mutations, with_commit) {
                return Ok::<_, TxnError>((tablet, (mutations, None)));
            }
            let ahead = self.send_to(tablet, mutations, window).await?;
            Ok((tablet, (Vec::new(), Some(ahead))))
        });
        Ok(try_join_all(sends).await?.into_iter().collect())
    }

    async fn send_to(
        &self,
        tablet: TabletId,
        mutations: Vec<Mutation>,
        window: &Semaphore,
    ) -> Result<Ahead, TxnError> {
        let keys = || mutations.iter().map(Mutation::key);
        let (Some(first), Some(last)) = (keys().next(), keys().next_back()) else {
            return Err(TxnError::Internal("a large part without changes".to_owned()));
        };
        let span = KeyRange { start: first.to_vec(), end: Some([last, &[0]].concat()) };
        self.lock_for_commit(tablet, &span).await?;
        let held = self.held.granted().get(&tablet).copied().ok_or(TxnError::Conflict)?;
        let txn = self.stamp.id;
        let pieces = stream::iter((0_u64..).zip(cut(mutations, self.node.piece())));
        let sends = pieces.map(|(number, mutations)| async move {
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
