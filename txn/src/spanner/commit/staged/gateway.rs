//! Staged writes at the gateway: divides a transaction's writes among its tablets, and *stages*
//! each large share, that is, sends it to its tablet in chunks before two-phase commit begins.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::{join_all, try_join_all};
use meridian_replication::TabletDescriptor;
use meridian_storage::{Direction, KeyRange, TabletId};
use meridian_truetime::{EnvironmentExt, Timestamp};

use super::chunks::{Staged, cut, is_large};
use super::early::{self, Prefix};
use super::sender::{MAX_IN_FLIGHT, Sender, check_key};
use crate::api::{Mutation, OwnWrites, Result, Spilled, TxnError};
use crate::gateway::retry::{MIN_BACKOFF, RETRY_TIMEOUT, Retry};
use crate::gateway::rpc::Effect;
use crate::gateway::tablet_map::tablet_of;
use crate::gateway::transaction::{Transaction, locking};
use crate::spanner::commit::rpc;
use crate::spanner::requests::Request;

/// The longest that the gateway waits after a commit for the tablets to apply the staged chunks.
/// Reads of those keys block until then, so returning earlier would stall the client's next read.
const APPLY_TIMEOUT: Duration = Duration::from_mins(2);

/// A transaction's writes in one tablet: either inline with the commit request, or staged before
/// it.
pub(crate) type TabletWrites = (Vec<Mutation>, Option<Staged>);

/// The range from the key of `first` to the key of `last`, inclusive.
fn span(first: &Mutation, last: &Mutation) -> KeyRange {
    KeyRange::new(first.key(), KeyRange::point(last.key()).end)
}

/// A transaction's writes to one tablet, before the gateway sends them.
#[derive(Default)]
struct Share {
    in_memory: Vec<Mutation>,
    /// For writes that are too large for memory: the scratch file, and their key range.
    spilled: Option<(Spilled, KeyRange)>,
}

impl Share {
    /// The range of its keys, if it is too large to travel in a prepare request.
    fn staged_span(&self, max_inline: usize) -> Option<KeyRange> {
        if let Some((_, span)) = &self.spilled {
            return Some(span.clone());
        }
        let (first, last) = self.in_memory.first().zip(self.in_memory.last())?;
        is_large(&self.in_memory, max_inline).then(|| span(first, last))
    }

    /// Builds the share for `range` from the scratch file. `first` is the first write in `range`.
    /// The writes are loaded into memory if they fit into one chunk.
    fn of_spilled(
        spilled: &Spilled,
        (range, first): (&KeyRange, &Mutation),
        max_bytes: usize,
    ) -> Result<Self> {
        let mut chunks = cut(spilled.scan(range, Direction::Forward)?, max_bytes);
        let in_memory = chunks.next().transpose()?.unwrap_or_default();
        if chunks.next().transpose()?.is_none() {
            in_memory.iter().try_for_each(check_key)?;
            return Ok(Self { in_memory, spilled: None });
        }
        let last = spilled.scan(range, Direction::Backward)?.next().transpose()?;
        let span = span(first, last.as_ref().unwrap_or(first));
        Ok(Self { in_memory: Vec::new(), spilled: Some((spilled.clone(), span)) })
    }
}

/// Adds each write to the share in `parts` of the tablet that contains its key.
async fn divide(
    txn: &Transaction,
    writes: Vec<Mutation>,
    parts: &mut BTreeMap<TabletId, Share>,
) -> Result<()> {
    let mut at: Option<TabletDescriptor> = None;
    for mutation in writes {
        check_key(&mutation)?;
        // The keys are sorted, so the previous key's tablet usually contains this key too.
        let tablet = match at.take().filter(|tablet| tablet.range.contains(mutation.key())) {
            Some(tablet) => tablet,
            None => tablet_of(&txn.node, mutation.key()).await?,
        };
        parts.entry(tablet.id).or_default().in_memory.push(mutation);
        at = Some(tablet);
    }
    Ok(())
}

async fn divide_spilled(
    txn: &Transaction,
    spilled: &Spilled,
    parts: &mut BTreeMap<TabletId, Share>,
) -> Result<()> {
    let (mut rest, mut written) = (KeyRange::all(), BTreeSet::new());
    loop {
        let first = spilled.scan(&rest, Direction::Forward)?.next().transpose()?;
        let Some(first) = first else { return Ok(()) };
        let tablet = tablet_of(&txn.node, first.key()).await?;
        if !written.insert(tablet.id) {
            // The loop has already passed this tablet's end. To contain a later key, the tablet
            // must have been merged with its right neighbour since then.
            return Err(TxnError::Conflict);
        }
        let range = rest.intersect(&tablet.range);
        let share = Share::of_spilled(spilled, (&range, &first), txn.node.chunk_bytes)?;
        parts.insert(tablet.id, share);
        let Some(end) = range.end else { return Ok(()) };
        rest.start = end;
    }
}

/// The most bytes of a share that travel in its prepare request. A participant's vote can expire with
/// its leader lease, and all requests must arrive before any vote expires.
fn max_inline(txn: &Transaction, participants: usize) -> usize {
    txn.node.chunk_bytes * MAX_IN_FLIGHT / participants.max(MAX_IN_FLIGHT)
}

/// Divides the writes, and locks the shares that must be staged. If a tablet was split or merged in the
/// meantime, nothing has been sent to it yet, so the writes are divided again.
async fn divide_and_lock(
    txn: &Transaction,
    writes: OwnWrites,
) -> Result<BTreeMap<TabletId, Share>> {
    let spilled = writes.spilled()?.cloned();
    let mut in_memory = match spilled {
        Some(_) => Vec::new(),
        None => writes.into_changes()?.into_values().collect(),
    };
    // The deadline does not count the first wait for the locks.
    let mut retry = None;
    loop {
        let mut parts = txn.held.granted().into_keys().map(|it| (it, Share::default())).collect();
        match &spilled {
            Some(spilled) => divide_spilled(txn, spilled, &mut parts).await?,
            None => divide(txn, in_memory, &mut parts).await?,
        }
        let mut locks = Vec::new();
        for (&tablet, share) in &parts {
            if let Some(span) = share.staged_span(max_inline(txn, parts.len())) {
                locks.push(async move {
                    match locking::lock_for_commit(txn, tablet, &span).await {
                        Err(moved @ TxnError::Moved { .. }) => Ok(Some(moved)),
                        locked => locked.map(|()| None),
                    }
                });
            }
        }
        let Some(moved) = try_join_all(locks).await?.into_iter().flatten().next() else {
            return Ok(parts);
        };
        retry.get_or_insert_with(|| Retry::new(&txn.node, RETRY_TIMEOUT)).back_off(moved).await?;
        in_memory = parts.into_values().flat_map(|share| share.in_memory).collect();
        in_memory.sort_by(|a, b| a.key().cmp(b.key()));
    }
}

/// Returns the writes for each tablet that the transaction has locked or written. Large shares are
/// staged, in all tablets concurrently.
pub(crate) async fn divide_and_stage(
    txn: &Transaction,
    writes: OwnWrites,
) -> Result<BTreeMap<TabletId, TabletWrites>> {
    let parts = divide_and_lock(txn, writes).await?;
    // A share that is read from the scratch file can continue behind its early chunks.
    let continues = |tablet, sent: &KeyRange| {
        let spilled = parts.get(&tablet).and_then(|share| share.spilled.as_ref());
        spilled.is_some_and(|(_, span)| sent.contains(&span.start) && sent.end <= span.end)
    };
    let mut prefixes = early::finish(txn, continues).await?;
    let (max_inline, sender) =
        (max_inline(txn, parts.len()), &Sender::new(txn.id(), txn.node.chunk_bytes, false));
    let sends = parts.into_iter().map(|(tablet, share)| {
        let prefix = prefixes.remove(&tablet);
        async move {
            let Some(span) = share.staged_span(max_inline) else {
                return Ok::<_, TxnError>((tablet, (share.in_memory, None)));
            };
            let chunks = Box::pin(stage(txn, sender, tablet, share, prefix)).await?;
            Ok((tablet, (Vec::new(), Some(Staged { chunks, span }))))
        }
    });
    Ok(try_join_all(sends).await?.into_iter().collect())
}

/// Sends the writes of a share that its early chunks lack, and returns the number of all its chunks.
async fn stage(
    txn: &Transaction,
    sender: &Sender,
    tablet: TabletId,
    share: Share,
    prefix: Option<Prefix>,
) -> Result<u64> {
    let to = (tablet, txn.held.get(tablet).ok_or(TxnError::Conflict)?);
    let ask =
        |request| async move { txn.ask::<()>(tablet, request, Effect::Repeatable).await.map(drop) };
    let Some((spilled, span)) = share.spilled else {
        return sender.send(to, 0, share.in_memory.into_iter().map(Ok), ask).await;
    };
    let (first, rest) = match prefix {
        Some(Prefix { range, chunks }) => (chunks, span.without(&range).pop()),
        None => (0, Some(span)),
    };
    let Some(rest) = rest else { return Ok(first) };
    sender.send(to, first, spilled.scan(&rest, Direction::Forward)?, ask).await
}

/// Waits until these tablets have applied all staged chunks, or until the timeout.
pub(crate) async fn await_applied(txn: &Transaction, tablets: Vec<TabletId>, at: Timestamp) {
    let (node, protocol, txn) = (&txn.node, txn.protocol, txn.id());
    let waits = tablets.into_iter().map(|tablet| async move {
        loop {
            let request = Request::Resolve { tablet, txn, commit: Some(at), protocol };
            match rpc::send(node, tablet, request).await {
                Ok(()) | Err(TxnError::NoSuchTablet { .. }) => return,
                Err(_) => node.env().sleep(MIN_BACKOFF).await,
            }
        }
    });
    let _ = node.env().timeout(APPLY_TIMEOUT, Box::pin(join_all(waits))).await;
}
