//! Executes an input whose turn has come.

use std::sync::Arc;
use std::time::Duration;

use meridian_replication::TabletDescriptor;
use meridian_storage::WriteBatch;
use meridian_truetime::{EnvironmentExt, Moment, Timestamp, Work};

use super::input::{Change, Input, Task};
use super::node::Calvin;
use super::outcomes::Executed;
use super::partitions::{Share, Tablets};
use super::progress::{DONE, RULES, record};
use super::validate::validate;
use super::vote_cache::Round;
use super::{checkpoint, large, reexecution, votes};
use crate::api::{Computed, Mutation, TxnError};
use crate::failpoints;
use crate::tablets::map::{directory_delete, directory_range};

/// A transaction's rows are written so many at a time: others have to write, too.
const STRIDE: usize = 4_096;

/// An input as this node is about to execute it.
#[derive(Debug)]
pub(super) struct Turn {
    pub(super) input: Input,
    /// When this node knew its place in the order.
    pub(super) ordered: Moment,
    pub(super) share: Share,
    /// Where tablets are with it.
    pub(super) tablets: Arc<Tablets>,
    /// Whether it changes that.
    moves_tablets: bool,
}

/// What comes of an input while it is executed.
#[derive(Default)]
struct Effects {
    /// What is committed together with the note that it is done.
    batch: WriteBatch,
    /// Of all that it writes here.
    checksum: crc32fast::Hasher,
    /// How long it has waited for other partitions.
    remote: Duration,
    /// What a procedure says that was run anew.
    answer: Option<Vec<u8>>,
}

/// Who takes part in an input, behind all that is executed alone before it.
pub(super) fn prepare(calvin: &Calvin, input: Input, ordered: Moment) -> Result<Turn, TxnError> {
    let moves_tablets = !calvin.partitions.is_whole() && input.task.changes_tablets();
    let mut tablets = calvin.tablets();
    let mut share = Share { here: true, ..Share::default() };
    if let Task::Change(change) = &input.task {
        if moves_tablets {
            tablets = Arc::new(tablets.with(change)?);
        }
        share = calvin.partitions.share(change, &tablets);
    }
    Ok(Turn { input, ordered, share, tablets, moves_tablets })
}

/// Executes what has all its locks. [`TxnError::TooOld`]: this node is so far behind that it can't.
pub(super) async fn execute(
    calvin: &Calvin,
    at: Timestamp,
    mut turn: Turn,
) -> Result<(), TxnError> {
    let began = calvin.env.moment();
    calvin.env.reach(failpoints::EXECUTES).await;
    if let Task::Large(pieces) = &turn.input.task
        && let Some(change) = large::assemble(&calvin.data.snapshot()?, pieces)?
    {
        calvin.env.reach(failpoints::ASSEMBLED).await;
        turn = prepare(calvin, Input { task: Task::Change(change), ..turn.input }, turn.ordered)?;
        calvin.progress().strides += 1;
    }
    let mut effects = Effects::default();
    let outcome = run_task(calvin, at, &turn, &mut effects).await?;
    let Effects { mut batch, mut checksum, remote, answer } = effects;
    let Turn { input, ordered, share, moves_tablets, .. } = turn;
    checksum.update(&record(&(at, outcome.is_ok())));
    let same_tablets = !input.task.changes_tablets();
    let mut progress = calvin.progress();
    progress.is_taught &= same_tablets;
    progress.finish(at, share.here.then(|| checksum.finalize()));
    if share.here {
        batch.put_record(DONE, record(&progress.done));
        calvin.data.commit(batch)?;
    }
    if moves_tablets {
        calvin.set_maps(calvin.maps().with(at, Tablets::read(&calvin.data.snapshot()?, at)?));
    }
    let (epoch, held) = (input.waited, calvin.env.moment().since(began));
    let partitions = share.others.len() + usize::from(share.here);
    let executed = Executed { at, epoch, ordered, held, remote, partitions, answer };
    // Before anybody can see that it is done: who waits would take it for lost, and send it again.
    // An expired input may be a late duplicate of one that commits, so it proves nothing.
    if !has_expired(calvin, &input, at) {
        calvin.outcomes.deliver(input.id, outcome.map(|()| executed));
    }
    drop(progress);
    if share.here {
        calvin.env.held(held);
    }
    Ok(())
}

fn has_expired(calvin: &Calvin, input: &Input, at: Timestamp) -> bool {
    calvin.calendar.place(at).0 > input.expires
}

/// What all nodes make of an input; the outer error is this node's own.
async fn run_task(
    calvin: &Calvin,
    at: Timestamp,
    turn: &Turn,
    effects: &mut Effects,
) -> Result<Result<(), TxnError>, TxnError> {
    Ok(match &turn.input.task {
        // Whoever sent it has stopped waiting, and may have tried again.
        _ if has_expired(calvin, &turn.input, at) => Err(TxnError::Conflict),
        Task::Change(change) => run_transaction(calvin, at, change, turn, effects).await?,
        Task::Remove(descriptor) => remove_tablet(calvin, at, descriptor, &mut effects.batch),
        Task::Collect(horizon) => {
            let mut progress = calvin.progress();
            progress.rules.horizon = progress.rules.horizon.max(*horizon);
            let horizon = progress.rules.horizon;
            progress.rules.fences.forget(horizon);
            effects.batch.put_record(RULES, record(&progress.rules));
            effects.batch.clear_range(large::before(horizon));
            Ok(())
        }
        Task::Piece(piece) => {
            effects.batch.put(large::key(at), at, Some(piece.to_vec()));
            Ok(())
        }
        // It could not be put together.
        Task::Large(_) => Err(TxnError::Conflict),
    })
}

fn remove_tablet(
    calvin: &Calvin,
    at: Timestamp,
    descriptor: &TabletDescriptor,
    batch: &mut WriteBatch,
) -> Result<(), TxnError> {
    let progress = calvin.progress();
    if progress.rules.dropped(descriptor).is_none_or(|since| since > progress.rules.horizon) {
        return Err(TxnError::Conflict);
    }
    batch.clear_range(descriptor.range.clone());
    directory_delete(descriptor.id)?.write(at, batch);
    Ok(())
}

async fn run_transaction(
    calvin: &Calvin,
    at: Timestamp,
    change: &Change,
    turn: &Turn,
    effects: &mut Effects,
) -> Result<Result<(), TxnError>, TxnError> {
    let Turn { share, tablets, .. } = turn;
    let part = share.part.as_ref().unwrap_or(change);
    let reads = part.reads.keys.len() + part.reads.ranges.len();
    calvin.env.work(Work::Read(reads as u64)).await;
    let allowed = calvin.progress().rules.check(change, at);
    if let Err(refused) = allowed {
        return Ok(Err(refused));
    }
    let own = validate(part, at, &calvin.data.snapshot()?)?;
    let anew = match (
        votes::exchange(calvin, at, Round::First, own, share, &mut effects.remote).await?,
        &change.call,
    ) {
        (Ok(()), _) => None,
        (Err(TxnError::Conflict), Some(call)) => {
            match reexecute(calvin, at, change, call, turn, effects).await? {
                Ok(computed) => Some(computed),
                Err(refused) => return Ok(Err(refused)),
            }
        }
        (refused, _) => return Ok(refused),
    };
    if turn.moves_tablets {
        checkpoint::fetch_moved(calvin, tablets, at).await?;
    }
    let all = anew.as_ref().map_or(&change.mutations, |anew| &anew.mutations);
    let is_here = |mutation: &&Mutation| {
        share.part.is_none()
            || tablets.at(mutation.key()).is_some_and(|id| calvin.partitions.has(id))
    };
    let own: Vec<&Mutation> = all.iter().filter(is_here).collect();
    write(calvin, at, &own, effects).await?;
    if !change.fences.is_empty() {
        let mut progress = calvin.progress();
        for (table, version) in &change.fences {
            progress.rules.fences.raise(*table, *version, at);
        }
        effects.batch.put_record(RULES, record(&progress.rules));
    }
    effects.answer = anew.map(|anew| anew.answer);
    Ok(Ok(()))
}

/// Writes a transaction's rows. Many go before it is done: nobody reads at its timestamp until then, and after a crash
/// it is executed again. But those of the directory don't, for a node that starts goes by all that it finds there.
async fn write(
    calvin: &Calvin,
    at: Timestamp,
    mutations: &[&Mutation],
    effects: &mut Effects,
) -> Result<(), TxnError> {
    let directory = directory_range();
    for stride in mutations.chunks(STRIDE) {
        calvin.env.work(Work::Write(stride.len() as u64)).await;
        let mut ahead = WriteBatch::new();
        for mutation in stride {
            effects.checksum.update(mutation.key());
            if let Mutation::Insert { value, .. } | Mutation::Put { value, .. } = mutation {
                effects.checksum.update(value);
            }
            let goes_ahead = stride.len() == STRIDE && !directory.contains(mutation.key());
            let batch = if goes_ahead { &mut ahead } else { &mut effects.batch };
            (*mutation).clone().write(at, batch);
        }
        if !ahead.is_empty() {
            calvin.data.commit(ahead)?;
            calvin.progress().strides += 1;
            tokio::task::yield_now().await;
        }
    }
    Ok(())
}

/// Computes a change anew, together with all others who take part in it.
async fn reexecute(
    calvin: &Calvin,
    at: Timestamp,
    change: &Change,
    call: &[u8],
    turn: &Turn,
    effects: &mut Effects,
) -> Result<Result<Computed, TxnError>, TxnError> {
    calvin.env.reach(failpoints::REPEATS).await;
    let computed = match reexecution::compute(calvin, at, change, call).await? {
        Ok(computed) => computed,
        refused => return Ok(refused),
    };
    effects.remote += computed.remote;
    // Nothing is left to vote on but whether a row is there that it adds.
    if !computed.mutations.iter().any(|it| matches!(it, Mutation::Insert { .. })) {
        return Ok(Ok(computed));
    }
    let mutations = computed.mutations.clone();
    let anew = Change { mutations, ..Change::default() };
    let part = calvin.partitions.part(&anew, &turn.tablets);
    let own = validate(&part, at, &calvin.data.snapshot()?)?;
    let vote =
        votes::exchange(calvin, at, Round::Anew, own, &turn.share, &mut effects.remote).await?;
    Ok(vote.map(|()| computed))
}
