//! Two-phase commit at a tablet's leader: locking, voting and coordinating
//! ([`crate::spanner::commit`] has the protocol).

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{Either, select};
use meridian_storage::{KeyRange, TabletId};
use meridian_truetime::{EnvironmentExt, Moment, Timestamp, TtInterval, mutants};
use tokio::sync::{OwnedRwLockReadGuard, oneshot};

use super::contention::on_wait;
use super::leader::Tablet;
use super::leadership::{Leadership, guard};
use super::one_entry::Durability;
use crate::api::{
    Committed, Hold, Lock, Mode, Mutation, Phases, Stamp, TabletRead, TxnError, TxnId, TxnLock,
};
use crate::failpoints;
use crate::gateway::Node;
use crate::spanner::command::Command;
use crate::spanner::commit::carried::Carried;
use crate::spanner::commit::coordinator::Effect;
use crate::spanner::commit::participant::{Asked, InDoubt, Question, Writes};
use crate::spanner::commit::staging::Ahead;
use crate::spanner::commit::{
    Anchor, Ballot, Commit, Decided, Interval, Part, Prepare, Prepared, Vote,
};
use crate::spanner::locks::Patience;
use crate::spanner::timestamp_policy;
use crate::waits::{Cause, Served, Span};

/// Transactions whose gateway is silent for so long are over; it is heard of four times as often
/// (`crate::spanner::recovery`).
const SILENCE: Duration = Duration::from_secs(2);

/// So long a request waits for a lock before the gateway is told; it asks again.
const LOCK_WAIT: Duration = Duration::from_secs(3);

/// How long a transaction takes that a tablet is not split for.
const LONG: Range<Duration> = Duration::from_secs(1)..Duration::from_mins(10);

/// For so many keys one lock is taken on all that lies between them.
const MANY: usize = 1_000;

/// Whoever doesn't wait doesn't wound either.
pub(super) fn patience(wait: Duration) -> Patience {
    if wait.is_zero() { Patience::None } else { Patience::Wait }
}

/// The ranges that a transaction locks to apply these mutations.
pub(crate) fn write_locks(mutations: &[Mutation]) -> Vec<KeyRange> {
    let keys: BTreeSet<&[u8]> = mutations.iter().map(Mutation::key).collect();
    if let (Some(first), Some(last), true) = (keys.first(), keys.last(), keys.len() > MANY) {
        return vec![KeyRange::new(*first, KeyRange::point(*last).end)];
    }
    keys.into_iter().map(KeyRange::point).collect()
}

/// What others are told of a vote that was refused.
fn refusal(error: TxnError) -> TxnError {
    match error {
        TxnError::DuplicateKey { .. }
        | TxnError::SchemaChanged { .. }
        | TxnError::TooLarge { .. }
        | TxnError::Internal(_) => error,
        _ => TxnError::Conflict,
    }
}

/// Why a coordinator hears of no interval: somebody refused, or the leadership is over.
fn refused_by(verdict: Result<Vote, oneshot::error::RecvError>) -> TxnError {
    refusal(verdict.ok().and_then(Result::err).unwrap_or(TxnError::Conflict))
}

/// What there is to do for the transactions of a tablet.
#[derive(Clone, Debug, Default)]
pub(crate) struct Chores {
    pub(crate) questions: Vec<Question>,
    /// To be told to their participants.
    pub(crate) tell: Vec<Decided>,
    pub(crate) forget: Vec<TxnId>,
    /// They have sent something ahead, and have no locks any more.
    pub(crate) discard: Vec<TxnId>,
}

/// What a coordinator has to tell the participants.
#[derive(Clone, Debug, Default)]
pub(crate) struct Decision {
    /// `None` for an abort.
    pub(crate) commit: Option<Timestamp>,
    /// The tablets whose writes its entry carries.
    pub(crate) carried_for: Vec<TabletId>,
}

impl Leadership {
    /// A transaction is in doubt from here on, and keeps the gate open.
    fn doubt(&self, txn: TxnId, in_doubt: InDoubt, open: OwnedRwLockReadGuard<()>) {
        guard(&self.open).insert(txn, open);
        guard(&self.participant).doubt(txn, in_doubt);
    }

    /// Whoever coordinates a transaction hears what comes of its votes.
    pub(super) fn say(&self, effect: Option<Effect>) {
        let (txn, verdict) = match effect {
            Some(Effect::Choose(txn, interval)) => (txn, Ok(interval)),
            Some(Effect::Refuse(txn, error)) => (txn, Err(error)),
            Some(Effect::Tell(_) | Effect::Forget(_)) | None => return,
        };
        if let Some(waits) = guard(&self.verdicts).as_mut().and_then(|all| all.remove(&txn)) {
            let _ = waits.send(verdict);
        }
    }
}

impl Tablet {
    /// Takes up what earlier leaders have left: who is prepared has its locks again.
    pub(super) fn take_up(&self, leadership: &Leadership) -> Result<(), TxnError> {
        let inner = &self.inner;
        for prepared in inner.machine.prepared(&inner.data.snapshot()?)? {
            inner.env.note(failpoints::TAKEN_UP);
            let written: Vec<KeyRange> = match &prepared.ahead {
                // As before: nobody else writes here until the outcome is known.
                _ if prepared.alters => {
                    inner.machine.state().map(|state| state.descriptor.range).into_iter().collect()
                }
                Some(ahead) => vec![ahead.span.clone()],
                None => {
                    let keys = prepared.mutations.iter().map(|m| KeyRange::point(m.key().to_vec()));
                    keys.collect()
                }
            };
            let written = written.into_iter().map(|range| (range, Mode::Exclusive));
            leadership.locks.restore(prepared.txn, written.chain(prepared.locks).collect());
            let gate = Arc::clone(&leadership.gate);
            let Ok(open) = gate.try_read_owned() else {
                return Err(TxnError::Internal("a new gate is open".to_owned()));
            };
            let in_doubt = InDoubt {
                // It has voted before, or never will.
                vote: Interval::unsaid(prepared.min),
                writes: Writes::of(&prepared.mutations, prepared.ahead.as_ref(), prepared.alters),
                logged: true,
                coordinator: prepared.coordinator,
                anchor: prepared.anchor,
                since: inner.env.moment(),
            };
            leadership.doubt(prepared.txn.id, in_doubt, open);
        }
        if inner.machine.carries(&inner.data.snapshot()?)? {
            guard(&leadership.deliveries).holds_writes();
        }
        self.recollect(leadership)
    }

    /// Reads which outcomes are remembered here.
    pub(super) fn recollect(&self, leadership: &Leadership) -> Result<(), TxnError> {
        let view = self.inner.data.snapshot()?;
        for decided in self.inner.machine.outcomes(&view)? {
            guard(&leadership.coordinator).remember(decided, false);
        }
        Ok(())
    }

    /// Takes locks beside those that a transaction has, one after the other.
    async fn lock(
        &self,
        leadership: &Leadership,
        (stamp, mut held): (Stamp, Option<Hold>),
        wanted: Vec<(KeyRange, Mode)>,
        patience: Patience,
    ) -> Result<Hold, TxnError> {
        let unconfirmed = wanted.is_empty();
        for (range, mode) in wanted {
            let acquired = leadership.locks.acquire((stamp, held), range, mode, patience);
            held = Some(on_wait(acquired, || self.report_pressed(leadership)).await?);
        }
        let blind = unconfirmed && mutants::is("read-locks-unconfirmed");
        held.filter(|hold| blind || leadership.locks.holds(stamp.id, *hold))
            .ok_or(TxnError::Conflict)
    }

    /// Lets a request wait for its locks, so long at most, and no longer than the gateway waits for an
    /// answer; [`TxnError::Locked`] when that is over. What it has by then, it keeps, for the gateway
    /// may ask again.
    pub(super) async fn patiently<T: Send>(
        &self,
        wait: Duration,
        locks: impl Future<Output = Result<T, TxnError>> + Send,
    ) -> Result<T, TxnError> {
        self.inner.env.timeout(wait.min(LOCK_WAIT), locks).await.unwrap_or(Err(TxnError::Locked))
    }

    /// Takes the locks that a transaction needs to write these, and to have read those.
    pub(super) async fn lock_all(
        &self,
        leadership: &Leadership,
        stamp: Stamp,
        held: Option<Hold>,
        shared: Vec<KeyRange>,
        mutations: &[Mutation],
        patience: Patience,
    ) -> Result<Hold, TxnError> {
        let mut wanted: Vec<(KeyRange, Mode)> =
            shared.into_iter().map(|range| (range, Mode::Shared)).collect();
        wanted.extend(write_locks(mutations).into_iter().map(|range| (range, Mode::Exclusive)));
        self.lock(leadership, (stamp, held), wanted, patience).await
    }

    /// A view of what is committed in these ranges, which stays so while the locks are held.
    pub(crate) async fn read_locked(
        &self,
        lock: TxnLock,
        ranges: Vec<KeyRange>,
    ) -> Result<TabletRead, TxnError> {
        let inner = &self.inner;
        let TxnLock { stamp, mode, held, wait, .. } = lock;
        let (leadership, _admitted) = self.admitting_leadership(stamp.id, stamp.age.began).await?;
        // What an earlier leader wrote last may not have passed yet, and nobody holds locks on it.
        self.wait(&leadership, |allocator| allocator.visible() >= leadership.inherited).await;
        for range in &ranges {
            inner.machine.check_present(range)?;
        }
        let wanted = ranges.iter().map(|range| (range.clone(), mode)).collect();
        let asked = inner.env.moment();
        let locks = self.lock(&leadership, (stamp, held), wanted, patience(wait));
        let hold = Some(self.patiently(wait, locks).await?);
        let lock_wait = inner.env.moment().since(asked);
        // All that has committed here is at or below it.
        let at = leadership.allocator().floor();
        let snapshot = self.view_of(&leadership, &ranges)?;
        for range in &ranges {
            inner.machine.check_present(range)?;
        }
        Ok(TabletRead { at, hold, lock_wait, snapshot })
    }

    /// Whether this replica leads, as far as it knows, and goes on to.
    pub(crate) async fn check_leads(&self) -> Result<(), TxnError> {
        self.lasting_leadership().await.map(drop)
    }

    /// A participant's vote. What was voted for lasts until [`Tablet::settle`]. None if the same was
    /// asked before and is under way: its vote isn't certain before it is logged.
    pub(crate) async fn prepare(&self, prepare: Prepare) -> Option<Ballot> {
        let leadership = match self.leadership().await {
            Ok(leadership) => leadership,
            Err(error) => return Some((Err(error), None)),
        };
        let txn = prepare.part.txn.id;
        self.inner.env.reach(failpoints::ASKED).await;
        let asked = guard(&leadership.participant).prepare(txn);
        match asked {
            Asked::UnderWay => return None,
            Asked::Voted(vote) => return Some((Ok(vote), None)),
            Asked::New => {}
        }
        let ballot = match self.try_to_prepare(&leadership, prepare).await {
            Ok((vote, carried)) => (Ok(vote), carried),
            Err(error) => {
                self.inner.env.note(failpoints::REFUSED);
                leadership.settled(txn);
                (Err(error), None)
            }
        };
        guard(&leadership.participant).prepared(txn);
        Some(ballot)
    }

    async fn try_to_prepare(
        &self,
        leadership: &Leadership,
        prepare: Prepare,
    ) -> Result<(Interval, Option<Carried>), TxnError> {
        let inner = &self.inner;
        let Prepare { part, coordinator, anchor, may_be_carried } = prepare;
        let Part { txn, held, schema, mutations, ahead, alters, large, .. } = part;
        let asked = inner.env.moment();
        let locks = self.lock_all(leadership, txn, held, Vec::new(), &mutations, Patience::Wait);
        let hold = on_wait(locks, || self.report_waiting(txn.id, coordinator)).await?;
        let lock_wait = inner.env.moment().since(asked);
        let open = Arc::clone(&leadership.gate).read_owned().await;
        inner.env.reach(failpoints::VOTES).await;
        let writes = Writes::of(&mutations, ahead.as_ref(), alters);
        let only_read = writes.is_empty();
        let blind = only_read && mutants::is("read-locks-unconfirmed");
        if !leadership.locks.pin(txn.id, hold) && !blind {
            return Err(TxnError::Conflict);
        }
        // With all its locks in the log, its vote holds for as long as it takes.
        let locks = if large { leadership.locks.held_by(txn.id) } else { None };
        let logged = !only_read || locks.is_some();
        let durability = match may_be_carried && !only_read {
            true => self.durability(leadership, coordinator, (&schema, &mutations))?,
            false => Durability::Logged { link: None },
        };
        let (vote, submitted) = {
            let _in_order = leadership.log_order.lock().await;
            let min = {
                // Together: whoever reads at `min` or above from here on waits for the outcome.
                let leased = (!only_read)
                    .then(|| guard(&leadership.read_leases).pause(inner.clock.now().latest));
                let mut allocator = leadership.allocator();
                allocator.promise(leased.unwrap_or(Timestamp::MIN));
                let min = allocator.vote();
                let vote = Interval::unsaid(min);
                let (anchor, since) = (anchor.clone(), inner.env.moment());
                let in_doubt = InDoubt { vote, writes, logged, coordinator, anchor, since };
                leadership.doubt(txn.id, in_doubt, open);
                min
            };
            let mut until = self.take(leadership, min).await?;
            if locks.is_some() {
                until = Timestamp::MAX;
            } else if held.is_some() {
                // What it has read stays as it is until then, under a leader that takes over, too.
                self.take(leadership, until.prev()).await?;
            }
            let vote = Interval { min, until, lock_wait, voter: None };
            guard(&leadership.participant).votes(txn.id, vote);
            if !logged {
                return Ok((vote, None));
            }
            let Durability::Logged { link } = durability else {
                inner.env.note(failpoints::CARRIED);
                guard(&leadership.participant).keep_unlogged(txn.id, mutations.clone());
                let carried = Carried { tablet: inner.id, term: leadership.term, mutations };
                return Ok((vote, Some(carried)));
            };
            let locks = locks.unwrap_or_default();
            let prepared =
                Prepared { txn, min, coordinator, anchor, schema, mutations, ahead, alters, locks };
            (vote, self.submit(leadership, min, Command::Prepare(prepared), link).await?)
        };
        if mutants::is("vote-before-log") {
            return Ok((vote, None));
        }
        self.answered(leadership, submitted).await?;
        inner.env.reach(failpoints::PREPARED).await;
        Ok((vote, None))
    }

    /// A vote on a transaction that is coordinated here.
    pub(crate) async fn vote(
        &self,
        txn: TxnId,
        by: TabletId,
        (vote, carried): Ballot,
    ) -> Result<(), TxnError> {
        let leadership = self.leadership().await?;
        let now = self.inner.env.moment();
        let comes = {
            let mut coordinator = guard(&leadership.coordinator);
            if let Some(carried) = carried {
                coordinator.carry(txn, carried, now);
            }
            coordinator.vote(txn, by, vote, now)
        };
        leadership.say(comes);
        Ok(())
    }

    /// What a transaction in doubt has voted.
    pub(crate) fn vote_of(&self, txn: TxnId) -> Option<Vote> {
        let leadership = self.inner.leadership.borrow().clone()?;
        guard(&leadership.participant).vote_of(txn)
    }

    /// Whether somebody has yet to hear from here what became of a transaction.
    pub(crate) async fn is_owed(&self) -> Result<bool, TxnError> {
        let leadership = self.leadership().await?;
        let in_doubt = guard(&leadership.participant).has_doubts();
        let untold = guard(&leadership.coordinator).is_owed();
        Ok(in_doubt || untold || self.inner.machine.carries(&self.inner.data.snapshot()?)?)
    }

    /// An older transaction waits for one that is coordinated here.
    pub(crate) async fn press(&self, txn: TxnId) -> Result<(), TxnError> {
        let leadership = self.leadership().await?;
        self.inner.env.note(failpoints::PRESSED);
        let comes = guard(&leadership.coordinator).press(txn);
        leadership.say(comes);
        Ok(())
    }

    /// Keeps a transaction whose commit was asked for here from taking effect; whether it certainly won't.
    pub(crate) async fn cancel(&self, txn: TxnId) -> Result<bool, TxnError> {
        let leadership = self.leadership().await?;
        if !guard(&leadership.coordinator).is_pending(txn) {
            return Ok(leadership.locks.cancel(txn));
        }
        // As if an older one waited for it.
        let comes = guard(&leadership.coordinator).press(txn);
        let refused = matches!(comes, Some(Effect::Refuse(..)));
        leadership.say(comes);
        Ok(refused)
    }

    /// A transaction that is coordinated here takes part here as well from now on: what it has sent ahead is
    /// yet to be written when it has committed.
    fn take_part(
        &self,
        leadership: &Leadership,
        (txn, at): (Stamp, Timestamp),
        (anchor, ahead, alters): (&Anchor, Ahead, bool),
        open: OwnedRwLockReadGuard<()>,
    ) -> Prepared {
        let inner = &self.inner;
        let (coordinator, anchor) = (inner.id, anchor.clone());
        let in_doubt = InDoubt {
            vote: Interval::unsaid(at),
            writes: Writes::of(&[], Some(&ahead), alters),
            logged: true,
            coordinator,
            anchor: anchor.clone(),
            since: inner.env.moment(),
        };
        leadership.doubt(txn.id, in_doubt, open);
        let (schema, mutations, locks) = Default::default();
        let ahead = Some(ahead);
        Prepared { txn, min: at, coordinator, anchor, schema, mutations, ahead, alters, locks }
    }

    /// Coordinates a transaction; answers when it is visible, or certainly never will be. Then the
    /// participants are to be told, but for an unknown outcome: they will ask.
    pub(crate) async fn coordinate(
        &self,
        node: &Node,
        commit: Commit,
        decided: oneshot::Sender<Decision>,
    ) -> Result<Committed, TxnError> {
        let (asked, began) = (self.inner.clock.now(), self.inner.env.moment());
        let leadership = self.leadership().await?;
        let txn = commit.part.txn.id;
        // The request may have come before, to another leader.
        if let Some(commit) = self.decided(&leadership, txn).await? {
            self.inner.env.note(failpoints::AGAIN);
            let at = commit.ok_or(TxnError::Conflict)?;
            return Ok(Committed::before(at));
        }
        let now = self.inner.env.moment();
        let (participants, expires) = (commit.participants.clone(), commit.expires);
        let verdict = {
            // Together: what comes of votes that are in already must find who waits for it.
            let mut verdicts = guard(&leadership.verdicts);
            let waiting = verdicts.as_mut().ok_or(TxnError::Conflict)?;
            if !guard(&leadership.coordinator).ask(txn, participants, expires, now) {
                return Err(TxnError::Unknown { reason: "it is being committed".to_owned() });
            }
            let (waits, verdict) = oneshot::channel();
            waiting.insert(txn, waits);
            verdict
        };
        let comes = guard(&leadership.coordinator).say(txn);
        leadership.say(comes);
        let mut tell = Some(decided);
        let mut outcome = self.decide(node, &leadership, commit, asked, verdict, &mut tell).await;
        if let Ok(committed) = &mut outcome {
            committed.phases.replicate += now.since(began);
        }
        if guard(&leadership.participant).is_logged(txn).is_none() {
            leadership.locks.release(txn);
        }
        guard(&leadership.coordinator).end(txn);
        guard(&leadership.verdicts).as_mut().and_then(|waiting| waiting.remove(&txn));
        if let (Err(error), Some(tell)) = (&outcome, tell)
            && !matches!(error, TxnError::Unknown { .. })
        {
            let _ = tell.send(Decision::default());
        }
        outcome
    }

    /// Takes the coordinator's own locks, and waits until all participants have agreed.
    async fn collect_votes(
        &self,
        node: &Node,
        leadership: &Leadership,
        Part { txn, held, mutations, .. }: &Part,
        mut verdict: oneshot::Receiver<Vote>,
    ) -> Result<(OwnedRwLockReadGuard<()>, Interval, Phases), TxnError> {
        let inner = &self.inner;
        let (began, span) = (inner.env.moment(), Span::begin());
        let hold = {
            let locks =
                self.lock_all(leadership, *txn, *held, Vec::new(), mutations, Patience::Wait);
            let locks = on_wait(locks, || self.report_waiting(txn.id, inner.id));
            match select(std::pin::pin!(locks), &mut verdict).await {
                Either::Left((locked, _)) => locked?,
                Either::Right((refused, _)) => return Err(refused_by(refused)),
            }
        };
        let open = Arc::clone(&leadership.gate).read_owned().await;
        if !leadership.locks.pin(txn.id, hold) {
            return Err(TxnError::Conflict);
        }
        let comes = guard(&leadership.coordinator).locked(txn.id);
        leadership.say(comes);
        let (locked, lacks_votes) = (inner.env.moment(), verdict.is_empty());
        let agreed = match verdict.await {
            Ok(Ok(agreed)) => agreed,
            refused => return Err(refused_by(refused)),
        };
        match agreed.voter.filter(|_| lacks_votes) {
            Some((voter, served)) if voter == node.id() => span.end_with(served.waits),
            Some((voter, Served { took, waits })) => {
                span.answered(Served { took, waits: waits.with_round_trip(node.is_remote(voter)) });
            }
            None => {}
        }
        inner.env.reach(failpoints::AGREED).await;
        let (locks, prepare) = (locked.since(began), inner.env.moment().since(locked));
        Ok((open, agreed, Phases { locks, prepare, ..Phases::default() }))
    }

    async fn decide(
        &self,
        node: &Node,
        leadership: &Leadership,
        commit: Commit,
        asked: TtInterval,
        verdict: oneshot::Receiver<Vote>,
        tell: &mut Option<oneshot::Sender<Decision>>,
    ) -> Result<Committed, TxnError> {
        let inner = &self.inner;
        let (open, agreed, mut phases) =
            self.collect_votes(node, leadership, &commit.part, verdict).await?;
        let mut open = Some(open);
        let mut last = inner.env.moment();
        let mut lap = || {
            let now = inner.env.moment();
            now.since(std::mem::replace(&mut last, now))
        };
        let Commit { part, anchor, mut participants, protocol, after, latest, window, expires } =
            commit;
        let Part { txn, schema, mutations, ahead, alters, .. } = part;
        let carried = guard(&leadership.coordinator).take_carried(txn.id);
        let carried_for: Vec<TabletId> = carried.iter().map(|it| it.tablet).collect();
        let (at, memory, submitted) = {
            let lowest =
                timestamp_policy::lowest(protocol, asked).max(after.next()).max(agreed.min);
            let writes = || Writes::of(&mutations, ahead.as_ref(), alters);
            let (at, _in_order) = leadership
                .assign_within(node, (lowest, window), txn.id, writes)
                .await
                .map_err(refusal)?;
            let late = at >= agreed.until || at > latest || inner.clock.now().latest > expires;
            if late || self.take(leadership, at).await.is_err() {
                inner.env.note(failpoints::LATE);
                leadership.release(at);
                return Err(TxnError::Conflict);
            }
            let rest = ahead.and_then(|ahead| {
                participants.push(inner.id);
                let open = open.take()?;
                Some(self.take_part(leadership, (txn, at), (&anchor, ahead, alters), open))
            });
            let commit = Some(at);
            let decided = Decided { txn: txn.id, anchor, commit, participants, protocol, expires };
            let memory = decided.clone();
            let decide = match carried.is_empty() {
                true => Command::Decide { decided, schema, mutations, rest },
                false => Command::DecideForAll { decided, schema, mutations, carried },
            };
            let submitted = match self.submit(leadership, at, decide, None).await {
                Ok(submitted) => submitted,
                Err(error) => {
                    leadership.release(at);
                    leadership.settled(txn.id);
                    return Err(error);
                }
            };
            (at, memory, submitted)
        };
        match self.answered(leadership, submitted).await {
            Ok(first) => {
                phases.replicate = lap();
                let carried = carried_for.len();
                if carried > 0 {
                    guard(&leadership.deliveries).holds_writes();
                }
                inner.env.reach(failpoints::DECIDED).await;
                if let Some(tell) = tell.take() {
                    let _ = tell.send(Decision { commit: Some(first), carried_for });
                }
                guard(&leadership.coordinator).remember(memory, true);
                let _span = Span::of(Cause::CommitWait);
                self.wait_out(at.max(first), protocol).await;
                leadership.release(at);
                self.wait(leadership, |allocator| allocator.visible() >= at).await;
                phases.wait = lap();
                let lock_wait = phases.locks + agreed.lock_wait;
                let epsilon = Some(asked.epsilon());
                Ok(Committed { epsilon, lock_wait, phases, carried, ..Committed::before(first) })
            }
            // It may be applied yet: this leadership never shows anything from here on.
            Err(error @ TxnError::Unknown { .. }) => Err(error),
            Err(error) => {
                leadership.release(at);
                leadership.settled(txn.id);
                // Nobody else has the votes.
                Err(refusal(error))
            }
        }
    }

    /// A transaction ends that writes nothing here. With `held`, its locks must be there still; then
    /// nothing is written at or below `floor` any more.
    pub(crate) async fn end(
        &self,
        txn: TxnId,
        held: Option<Hold>,
        floor: Timestamp,
    ) -> Result<(), TxnError> {
        let leadership = self.leadership().await?;
        if guard(&leadership.participant).is_logged(txn).is_some() {
            // It has voted; its coordinator says what becomes of it.
            return Ok(());
        }
        if let Some(hold) = held {
            // The lease comes first, so that a gateway's wrong clock cannot raise the floor beyond it.
            self.take(&leadership, floor).await?;
            leadership.allocator().promise(floor);
            if !leadership.locks.holds(txn, hold) && !mutants::is("read-locks-unconfirmed") {
                return Err(TxnError::Conflict);
            }
        }
        leadership.locks.release(txn);
        Ok(())
    }

    /// The locks here, if this replica leads.
    pub(crate) fn locks(&self) -> Vec<Lock> {
        let leadership = self.inner.leadership.borrow().clone();
        leadership.map(|leadership| leadership.locks.all()).unwrap_or_default()
    }

    /// Whether a split there would cost a transaction its locks that has worked for long: one that hasn't is
    /// soon tried again, and for ever nobody keeps a tablet whole.
    pub(crate) fn is_at_work(&self, key: &[u8]) -> bool {
        let now = self.inner.clock.now().latest;
        let leadership = self.inner.leadership.borrow().clone();
        let across = leadership.map(|leadership| leadership.locks.across(key));
        across.into_iter().flatten().any(|began| LONG.contains(&now.since(began)))
    }

    /// The gateways of these transactions live.
    pub(crate) async fn alive(&self, txns: &[TxnId]) -> Result<(), TxnError> {
        let leadership = self.leadership().await?;
        leadership.locks.heard(self.inner.env.moment(), txns);
        Ok(())
    }

    /// Looks after the transactions of a tablet that is led here; `None` if there are none.
    pub(crate) fn look_after(&self) -> Option<Chores> {
        let inner = &self.inner;
        let leadership = inner.leadership.borrow().clone()?;
        let ahead = inner.machine.ahead();
        let idle = ahead.is_empty()
            && leadership.locks.is_empty()
            && guard(&leadership.participant).is_idle()
            && guard(&leadership.coordinator).is_idle()
            && guard(&leadership.deliveries).is_idle();
        if idle {
            return None;
        }
        let now = inner.env.moment();
        if guard(&leadership.deliveries).begin() {
            let (tablet, leadership) = (self.clone(), Arc::clone(&leadership));
            inner.env.spawn(async move { tablet.deliver(&leadership).await });
        }
        let idle = guard(&leadership.participant).unlink(now);
        if !idle.is_empty() {
            let (tablet, leadership) = (self.clone(), Arc::clone(&leadership));
            inner.env.spawn(async move { tablet.unlink(&leadership, idle).await });
        }
        let silence = u64::try_from(SILENCE.as_nanos()).unwrap_or(u64::MAX);
        leadership.locks.sweep(Moment::from_nanos(now.as_nanos().saturating_sub(silence)));
        let pressed: BTreeSet<TxnId> = leadership.locks.take_pressed().into_iter().collect();
        for txn in &pressed {
            let comes = guard(&leadership.coordinator).press(*txn);
            leadership.say(comes);
        }
        let questions = guard(&leadership.participant).tick(now, &pressed);
        let effects = guard(&leadership.coordinator).tick(now, inner.clock.now().earliest);
        let discard = ahead.into_iter().filter(|txn| !leadership.locks.knows(*txn)).collect();
        let mut chores = Chores { questions, discard, ..Chores::default() };
        for effect in effects {
            match effect {
                Effect::Tell(decided) => chores.tell.push(decided),
                Effect::Forget(txn) => chores.forget.push(txn),
                Effect::Choose(..) | Effect::Refuse(..) => leadership.say(Some(effect)),
            }
        }
        Some(chores)
    }
}
