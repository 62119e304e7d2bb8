//! The commit of a transaction, at its gateway: one-phase commit in one tablet, or two-phase commit
//! over several.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use meridian_storage::TabletId;
use meridian_truetime::{EnvironmentExt, Timestamp, mutants};

use super::catalog::{Pin, Window};
use super::commit::coordinator::REMEMBERED;
use super::commit::{Anchor, Commit, Fate, Part, Prepare, carried};
use super::requests::Request;
use super::staging::{PartOf, Share};
use crate::api::{
    CatalogAccess, CommitPath, Committed, Hold, Mutation, OwnWrites, Phases, ReadSet, TxnError,
    TxnLock, WholeTxn, WriteRequest,
};
use crate::failpoints;
use crate::gateway::routing::PAUSE;
use crate::gateway::rpc::Effect;
use crate::gateway::transaction::Transaction;
use crate::tablets::map::{SYSTEM_TABLET, table_of};

/// How long a canceled commit is waited for.
const CANCEL: Duration = Duration::from_secs(2);

/// A coordinator decides nothing later than so long after the commit was asked for.
const EXPIRES: Duration = Duration::from_secs(10);

/// How long a commit waits for locks before it lets go of the catalog lease and asks again. The holder
/// of the locks may be a schema change that waits for the lease.
const LEASED_WAIT: Duration = Duration::from_millis(200);

impl Transaction {
    pub(super) async fn commit_writes(
        &self,
        writes: OwnWrites,
        size: usize,
    ) -> Result<Committed, TxnError> {
        if size > self.node.piece() || matches!(writes.spilled(), Ok(Some(_))) {
            // Too much work to have done it in vain: tablets may have been split since this node has looked.
            let _ = self.node.refresh_directory().await;
        }
        let held = self.held.granted().into_keys();
        let mut parts = held.map(|tablet| (tablet, Share::default())).collect();
        let sent = match self.divide(writes, &mut parts).await {
            Ok(()) => self.send_ahead(parts).await,
            Err(error) => Err(error),
        };
        let ready = match sent {
            Ok(parts) => self.secure_leases(parts).await,
            Err(error) => Err(error),
        };
        let mut concerned = BTreeSet::new();
        let outcome = match ready {
            Ok((parts, latest, pin)) => {
                self.state().report.participants = parts.len();
                concerned.extend(parts.keys().copied());
                self.commit_parts(parts, latest, pin).await
            }
            Err(error) => Err(error),
        };
        match &outcome {
            Ok(_) | Err(TxnError::Unknown { .. }) => {
                // Where it asked for locks and never heard of any. Whoever takes part in the commit
                // releases its own, and may be at it still.
                self.release(self.held.all().difference(&concerned).copied());
            }
            Err(_) => self.release(self.held.all()),
        }
        match outcome {
            // It was split or merged since.
            Err(TxnError::Moved { .. } | TxnError::NoSuchTablet { .. }) => Err(TxnError::Conflict),
            outcome => outcome,
        }
    }

    /// Waits for the read leases of written tablets, and adds the tablets in which leased reads had to be
    /// locked. Also returns the highest timestamp that the commit may get by read leases, and the
    /// catalog lease that it relies on.
    async fn secure_leases(
        &self,
        mut parts: BTreeMap<TabletId, PartOf>,
    ) -> Result<(BTreeMap<TabletId, PartOf>, Timestamp, Option<Pin<'_>>), TxnError> {
        let alters = !self.state().fences.is_empty();
        let writes =
            |(mutations, ahead): &PartOf| alters || !mutations.is_empty() || ahead.is_some();
        let written = parts.iter().filter(|(_, part)| writes(part)).map(|(tablet, _)| *tablet);
        self.outwait_read_leases(written.collect()).await?;
        let changes_catalog =
            self.catalog_dependency().is_some_and(|(_, access)| access != CatalogAccess::Read);
        let is_large = parts.values().any(|(_, ahead)| ahead.is_some());
        let latest = self.secure_leased_reads(is_large || changes_catalog).await?;
        let pin = Box::pin(self.secure_catalog(&parts)).await?;
        for tablet in self.held.granted().into_keys() {
            parts.entry(tablet).or_default();
        }
        Ok((parts, latest, pin))
    }

    async fn commit_parts(
        &self,
        parts: BTreeMap<TabletId, PartOf>,
        latest: Timestamp,
        pin: Option<Pin<'_>>,
    ) -> Result<Committed, TxnError> {
        let held = self.held.granted();
        let sent: Vec<TabletId> =
            parts.iter().filter(|(_, (_, ahead))| ahead.is_some()).map(|(id, _)| *id).collect();
        let large = !sent.is_empty();
        let parts = parts.into_iter();
        let mut parts: BTreeMap<TabletId, Part> =
            parts.map(|(tablet, part)| (tablet, self.part(tablet, &held, part, large))).collect();
        let wrote = parts.values().any(|part| part.first_key().is_some());
        if !wrote {
            self.state().path = CommitPath::ReadOnly;
            return self.confirm(&held, latest).await;
        }
        if parts.len() == 1
            && !large
            && let Some((_, part)) = parts.pop_first()
        {
            self.state().path = CommitPath::OneTablet;
            return self.commit_in_one(part, latest, pin).await;
        }
        let committed = self
            .commit_in_windows(pin, |window| self.commit_in_many(parts, latest, window))
            .await?;
        if large {
            self.written(sent, committed.at).await;
        }
        Ok(committed)
    }

    /// See [`Transaction::cancel`].
    pub(super) async fn cancel_commit(&self) -> bool {
        let asked = self.state().asked;
        let canceled = match asked {
            None => true,
            Some(tablet) => {
                let (env, txn) = (self.node.env(), self.stamp.id);
                let cancel = Request::Cancel { tablet, txn };
                let asked = self.node.ask_leader::<bool>(tablet, cancel, Effect::Once);
                matches!(env.timeout(CANCEL, Box::pin(asked)).await, Ok(Ok(true)))
            }
        };
        if canceled {
            self.release(self.held.all());
        }
        canceled
    }

    /// Ends a transaction that has written nothing: all that it has read was so at one time, if its
    /// locks are all there still.
    async fn confirm(
        &self,
        held: &BTreeMap<TabletId, Hold>,
        latest: Timestamp,
    ) -> Result<Committed, TxnError> {
        self.node.env().reach(failpoints::CONFIRMS).await;
        // What others write to it comes after what was over when this began.
        let floor = self.seen().max(self.began);
        if floor > latest {
            return Err(TxnError::Conflict);
        }
        let sent = self.node.env().moment();
        let ends = held.iter().map(|(tablet, hold)| {
            let (txn, held) = (self.stamp.id, Some(*hold));
            let request = Request::End { tablet: *tablet, txn, held, floor };
            self.ask::<()>(*tablet, request, Effect::Once)
        });
        for end in join_all(ends).await {
            if end.is_err() {
                return Err(TxnError::Conflict);
            }
        }
        let prepare = self.node.env().moment().since(sent);
        let phases = Phases { prepare, ..Phases::default() };
        Ok(Committed { phases, ..Committed::before(Timestamp::MIN) })
    }

    /// Asks a tablet's leader to commit.
    async fn ask_to_commit(
        &self,
        tablet: TabletId,
        request: Request,
    ) -> Result<Committed, TxnError> {
        let (committed, took) = self.ask::<Committed>(tablet, request, Effect::Once).await?;
        self.waited(committed.lock_wait);
        let there_and_back = took.saturating_sub(committed.phases.total());
        let back = self.node.clock().now().middle().since(committed.answered);
        self.state().report.notify = back.min(there_and_back);
        Ok(committed)
    }

    async fn commit_in_one<'t>(
        &'t self,
        part: Part,
        latest: Timestamp,
        mut pin: Option<Pin<'t>>,
    ) -> Result<Committed, TxnError> {
        let Part { tablet, schema, mutations, .. } = part;
        let (after, wait) = {
            let state = self.state();
            (state.after, state.wait)
        };
        let mut request =
            WriteRequest { tablet, schema, reads: ReadSet::default(), mutations, after, txn: None };
        self.state().asked = Some(tablet);
        let (locking, is_leased) = (self.last_locks(tablet, wait), pin.is_some());
        loop {
            let TxnLock { stamp, held, wait, .. } = locking.lock();
            let wait = if is_leased { wait.min(LEASED_WAIT) } else { wait };
            request.txn = Some(WholeTxn { stamp, held, protocol: self.protocol, wait });
            let waited = locking.waited();
            let write =
                |latest| self.ask_to_commit(tablet, Request::Write(request.clone(), latest));
            match within(pin.take(), latest, write).await {
                Err(error) if locking.goes_on(&error) => {
                    if is_leased {
                        pin = Some(Box::pin(self.pin_catalog()).await?.ok_or(TxnError::Conflict)?);
                        request.after = self.seen();
                    }
                }
                Err(error) => return Err(error),
                Ok(mut committed) => {
                    self.waited(waited);
                    committed.phases.locks += waited;
                    return Ok(committed);
                }
            }
        }
    }

    async fn commit_in_many(
        &self,
        mut parts: BTreeMap<TabletId, Part>,
        latest: Timestamp,
        window: Option<Window>,
    ) -> Result<Committed, TxnError> {
        let node = &self.node;
        node.env().reach(failpoints::COMMITS).await;
        let expires = node.clock().now().latest.plus(EXPIRES + node.uncertainty().allowance());
        // The nearest of those that write: the answer comes from there. But for the system tablet: if that
        // were in doubt about its directory, nobody would find the coordinator to ask.
        let near = |tablet: TabletId| {
            if tablet == SYSTEM_TABLET {
                return Duration::ZERO;
            }
            let wanted = || node.tablet_map().get(tablet).map(|known| known.preferred_leader);
            let leader = node.leader_hint(tablet).or_else(wanted);
            match leader {
                Some(leader) if leader == node.id() => Duration::ZERO,
                leader => leader.and_then(|it| node.distance(it)).unwrap_or(Duration::MAX),
            }
        };
        let writing = parts.iter().filter_map(|(tablet, part)| Some((*tablet, part.first_key()?)));
        let nearest = writing.min_by_key(|(tablet, _)| (near(*tablet), *tablet));
        let coordinator = nearest.map(|(tablet, key)| (tablet, Anchor::from(key)));
        let part = coordinator.and_then(|(tablet, anchor)| Some((parts.remove(&tablet)?, anchor)));
        let Some((part, anchor)) = part else {
            return Err(TxnError::Internal("a commit of nothing".to_owned()));
        };
        let coordinator = part.tablet;
        let participants: Vec<TabletId> = parts.keys().copied().collect();
        let after = self.seen();
        let other_writers = parts.values().filter(|part| part.first_key().is_some()).count();
        let may_be_carried = self.fits_one_entry(&part, &parts);
        let prepares = parts.into_iter().map(|(tablet, part)| {
            let prepare = Prepare { part, coordinator, anchor: anchor.clone(), may_be_carried };
            async move {
                let request = Request::Prepare(prepare);
                let asked = self.ask::<()>(tablet, request, Effect::Repeatable).await;
                if asked.is_err() {
                    // Nobody waits for it then.
                    let ballot = (Err(TxnError::Conflict), None);
                    let _ = node.send_vote(coordinator, self.stamp.id, tablet, ballot).await;
                }
            }
        });
        let commit = Commit {
            part,
            anchor: anchor.clone(),
            participants,
            protocol: self.protocol,
            after,
            latest,
            window,
            expires,
        };
        self.state().asked = Some(coordinator);
        let commit = self.ask_to_commit(coordinator, Request::Commit(commit));
        let prepares = std::pin::pin!(join_all(prepares));
        let commit = std::pin::pin!(commit);
        // The answer may come without all of them: when one refuses.
        let outcome = match futures::future::select(commit, prepares).await {
            futures::future::Either::Left((outcome, _)) => outcome,
            futures::future::Either::Right((_, commit)) => commit.await,
        };
        let is_one_entry = other_writers > 0
            && outcome.as_ref().is_ok_and(|committed| committed.carried == other_writers);
        self.state().path = if is_one_entry { CommitPath::OneEntry } else { CommitPath::TwoPhase };
        match outcome {
            Err(TxnError::Unknown { reason }) => self.learn(&anchor, expires, reason).await,
            outcome => outcome,
        }
    }

    /// Whether the coordinator's entry may carry the writes of the others: they are small, and all
    /// written tablets have the same replicas. Tables with manual splits always use two-phase commit.
    fn fits_one_entry(&self, coordinator: &Part, others: &BTreeMap<TabletId, Part>) -> bool {
        let parts = || others.values().chain([coordinator]);
        let size: usize = parts().flat_map(|part| &part.mutations).map(Mutation::size).sum();
        if size > carried::MOST_BYTES
            || parts().any(|part| part.large || part.alters || part.tablet == SYSTEM_TABLET)
        {
            return false;
        }
        let all = self.node.tablet_map().all();
        let voters = |part: &Part| {
            let tablet = all.iter().find(|it| it.id == part.tablet)?;
            let table = table_of(&tablet.range);
            let is_split = all.iter().any(|it| it.sticky && table.contains(&it.range.start));
            (!is_split).then(|| tablet.voters.iter().collect::<BTreeSet<_>>())
        };
        let Some(shared) = voters(coordinator) else { return false };
        let mut writers = others.values().filter(|part| part.first_key().is_some());
        writers.all(|part| voters(part).is_some_and(|voters| voters == shared))
    }

    /// Its part in one tablet.
    fn part(
        &self,
        tablet: TabletId,
        held: &BTreeMap<TabletId, Hold>,
        (mutations, ahead): PartOf,
        large: bool,
    ) -> Part {
        let state = self.state();
        let known = self.node.tablet_map().get(tablet);
        let concerns = |range| known.as_ref().is_none_or(|known| known.range.overlaps(range));
        let fences: Vec<(u64, u64)> = state
            .fences
            .iter()
            .filter(|(_, (_, range))| concerns(range))
            .map(|(table, (version, _))| (*table, *version))
            .collect();
        let alters = !fences.is_empty();
        let planned = state.schema.iter().filter(|_| tablet != SYSTEM_TABLET);
        let schema = planned.map(|(table, version)| (*table, *version)).chain(fences).collect();
        let held = held.get(&tablet).copied();
        let txn = self.stamp;
        Part { tablet, txn, held, schema, mutations, ahead, alters, large }
    }

    /// What became of it, if that can be learned while it is remembered.
    async fn learn(
        &self,
        anchor: &Anchor,
        expires: Timestamp,
        reason: String,
    ) -> Result<Committed, TxnError> {
        let node = &self.node;
        let remembered = expires.plus(REMEMBERED / 2);
        while node.clock().now().latest < remembered {
            match node.outcome_of(self.stamp.id, anchor).await {
                Ok(Fate::Committed(at)) => {
                    return Ok(Committed::before(at));
                }
                Ok(Fate::Aborted) if mutants::is("forgotten-is-aborted") => {
                    return Err(TxnError::Conflict);
                }
                // A coordinator that has forgotten a commit reports an abort.
                Ok(Fate::Aborted) if !node.clock().before(expires.plus(REMEMBERED)) => break,
                Ok(Fate::Aborted) => return Err(TxnError::Conflict),
                Ok(Fate::Pending) | Err(_) => node.env().sleep(PAUSE.1).await,
            }
        }
        Err(TxnError::Unknown { reason })
    }

    /// Gives the locks up that have not been voted on.
    pub(super) fn release(&self, held: impl IntoIterator<Item = TabletId>) {
        for tablet in held {
            let (node, txn) = (Arc::clone(&self.node), self.stamp.id);
            self.node.env().spawn(async move {
                let floor = Timestamp::MIN;
                let request = Request::End { tablet, txn, held: None, floor };
                let _ = node.ask_leader::<()>(tablet, request, Effect::Repeatable).await;
            });
        }
    }
}

/// Runs a commit with the lower of two limits on its timestamp, and reports its outcome to the lease.
async fn within<F: Future<Output = Result<Committed, TxnError>>>(
    pin: Option<Pin<'_>>,
    latest: Timestamp,
    commit: impl FnOnce(Timestamp) -> F,
) -> Result<Committed, TxnError> {
    let outcome = commit(pin.as_ref().map_or(latest, |pin| pin.until().min(latest))).await;
    if let Some(pin) = pin {
        pin.end(&outcome);
    }
    outcome
}
