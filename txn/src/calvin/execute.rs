//! Executes an input (a transaction or maintenance task in the global order) that holds its locks.
//! For a transaction, this node validates the reads, exchanges the result (the partition's *vote*)
//! with the other partitions, and applies the writes.

use std::sync::Arc;
use std::time::Duration;

use meridian_replication::TabletDescriptor;
use meridian_storage::WriteBatch;
use meridian_truetime::{EnvironmentExt, Moment, Timestamp, Work};

use super::input::{Change, Input, Task};
use super::node::Calvin;
use super::outcomes::Executed;
use super::partitions::{Boundaries, Participants};
use super::progress::{DONE, METADATA, record};
use super::validate::validate;
use super::vote_cache::Round;
use super::{checkpoint, large, reexecution, votes};
use crate::api::{AsMutation, Computed, Mutation, Result, TxnError};
use crate::failpoints;
use crate::tablets::map::{directory_delete, directory_range};

/// A large transaction writes this many rows per batch, and lets other tasks run in between.
const BATCH_ROWS: usize = 4_096;

/// An input that is ready to request its locks.
#[derive(Debug)]
pub(super) struct Job {
    pub(super) input: Input,
    /// When this node learned the input's position in the order.
    pub(super) ordered: Moment,
    pub(super) share: Participants,
    /// The tablet boundaries, including any change that this input makes.
    pub(super) tablets: Arc<Boundaries>,
    /// Whether the input may move rows between partitions.
    moves_tablets: bool,
}

/// The results that accumulate while an input is executed.
#[derive(Default)]
struct Effects {
    /// The input's writes. `execute` commits them atomically with the record of how far this node
    /// has executed.
    batch: WriteBatch,
    /// The checksum of the input's writes in this partition.
    checksum: crc32fast::Hasher,
    /// The time spent waiting for other partitions.
    remote: Duration,
    /// If the input is a stored procedure call that ran again because its reads had changed: the
    /// new result.
    answer: Option<Vec<u8>>,
}

/// Determines the partitions that take part in an input. All earlier tablet changes must already be
/// executed.
pub(super) fn prepare(calvin: &Calvin, input: Input, ordered: Moment) -> Result<Job> {
    let moves_tablets = !calvin.partitions.is_unpartitioned() && input.task.changes_tablets();
    let mut tablets = calvin.tablets();
    let mut share = Participants { here: true, ..Participants::default() };
    if let Task::Change(change) | Task::ChangeByColumn(change) = &input.task {
        if moves_tablets {
            tablets = Arc::new(tablets.with(change)?);
        }
        share = calvin.partitions.share(change, &tablets);
    }
    Ok(Job { input, ordered, share, tablets, moves_tablets })
}

/// Executes an input that holds all its locks. Fails with [`TxnError::TooOld`] if this node lags
/// too far to do so.
pub(super) async fn execute(calvin: &Calvin, at: Timestamp, mut job: Job) -> Result<()> {
    let began = calvin.env.moment();
    calvin.env.reach(failpoints::EXECUTES).await;
    if let Task::Large(chunks) = &job.input.task
        && let Some(change) = large::assemble(&calvin.data.snapshot()?, chunks)?
    {
        calvin.env.reach(failpoints::ASSEMBLED).await;
        job = prepare(calvin, Input { task: Task::Change(change), ..job.input }, job.ordered)?;
        calvin.progress().large_steps += 1;
    }
    let mut effects = Effects::default();
    let outcome = run_task(calvin, at, &job, &mut effects).await?;
    let Effects { mut batch, mut checksum, remote, answer } = effects;
    let Job { input, ordered, share, moves_tablets, .. } = job;
    checksum.update(&record(&(at, outcome.is_ok())));
    let same_tablets = !input.task.changes_tablets();
    let mut progress = calvin.progress();
    progress.is_map_current &= same_tablets;
    progress.finish(at, share.here.then(|| checksum.finalize()));
    if share.here {
        batch.put_record(DONE, record(&progress.done));
        calvin.data.commit(batch)?;
    }
    if moves_tablets {
        calvin.set_history(
            calvin.history().with(at, Boundaries::read(&calvin.data.snapshot()?, at)?),
        );
    }
    let (epoch, held) = (input.waited, calvin.env.moment().since(began));
    let partitions = share.others.len() + usize::from(share.here);
    let executed = Executed { at, epoch, ordered, held, remote, partitions, answer };
    // A gateway submits its input again if execution passes the input's expiry epoch and no outcome
    // has arrived. Keep `progress` locked during delivery, so that the gateway cannot see the new
    // progress before the outcome.
    //
    // Deliver nothing for an input that was sequenced after its expiry epoch. It may be a late
    // duplicate of an input that commits.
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
    calvin.calendar.decompose(at).0 > input.expires
}

/// Runs an input's task. The inner result is the input's outcome: all nodes agree on whether it
/// succeeds. The outer error is a failure of this node alone.
async fn run_task(
    calvin: &Calvin,
    at: Timestamp,
    job: &Job,
    effects: &mut Effects,
) -> Result<Result<()>> {
    Ok(match &job.input.task {
        // The input was sequenced after its deadline, the epoch `expires`. Refuse it, because the
        // gateway may have taken it for lost and submitted the same task again.
        _ if has_expired(calvin, &job.input, at) => Err(TxnError::Conflict),
        Task::Change(change) | Task::ChangeByColumn(change) => {
            run_transaction(calvin, at, change, job, effects).await?
        }
        Task::Remove(descriptor) => remove_tablet(calvin, at, descriptor, &mut effects.batch),
        Task::Collect(horizon) => {
            let mut progress = calvin.progress();
            progress.metadata.horizon = progress.metadata.horizon.max(*horizon);
            let horizon = progress.metadata.horizon;
            progress.metadata.fences.forget(horizon);
            effects.batch.put_record(METADATA, record(&progress.metadata));
            effects.batch.clear_range(large::before(horizon));
            Ok(())
        }
        Task::Chunk(chunk) => {
            effects.batch.put(large::key(at), at, Some(chunk.to_vec()));
            Ok(())
        }
        // `execute` reassembles a large transaction from its stored chunks into a `Task::Change`.
        // This arm is reached only if a chunk was missing.
        Task::Large(_) => Err(TxnError::Conflict),
    })
}

fn remove_tablet(
    calvin: &Calvin,
    at: Timestamp,
    descriptor: &TabletDescriptor,
    batch: &mut WriteBatch,
) -> Result<()> {
    let progress = calvin.progress();
    if progress.metadata.dropped(descriptor).is_none_or(|since| since > progress.metadata.horizon) {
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
    job: &Job,
    effects: &mut Effects,
) -> Result<Result<()>> {
    let Job { share, tablets, .. } = job;
    let part = share.part.as_ref().unwrap_or(change);
    let reads = part.reads.keys.len() + part.reads.ranges.len();
    calvin.env.work(Work::Read(reads as u64)).await;
    let allowed = calvin.progress().metadata.check(change, at);
    if let Err(refused) = allowed {
        return Ok(Err(refused));
    }
    let own = validate(part, at, &calvin.data.snapshot()?)?;
    let rerun = match (
        votes::exchange(calvin, at, Round::First, own, share, &mut effects.remote).await?,
        &change.call,
    ) {
        (Ok(()), _) => None,
        (Err(TxnError::Conflict), Some(call)) => {
            match reexecute(calvin, at, change, call, job, effects).await? {
                Ok(computed) => Some(computed),
                Err(refused) => return Ok(Err(refused)),
            }
        }
        (refused, _) => return Ok(refused),
    };
    if job.moves_tablets {
        checkpoint::fetch_moved(calvin, tablets, at).await?;
    }
    let all = rerun.as_ref().map_or(&change.mutations, |rerun| &rerun.mutations);
    let is_here = |mutation: &&Mutation| {
        share.part.is_none()
            || tablets.at(mutation.key()).is_some_and(|id| calvin.partitions.has(id))
    };
    let own: Vec<&Mutation> = all.iter().filter(is_here).collect();
    write(calvin, at, &own, effects).await?;
    if !change.fences.is_empty() {
        let mut progress = calvin.progress();
        for (table, version) in &change.fences {
            progress.metadata.fences.raise(*table, *version, at);
        }
        effects.batch.put_record(METADATA, record(&progress.metadata));
    }
    effects.answer = rerun.map(|rerun| rerun.answer);
    Ok(Ok(()))
}

/// Writes a transaction's rows. Each full batch of `BATCH_ROWS` is committed to storage early, and
/// the remainder goes into `effects.batch`. The early commits are safe: no read sees these versions
/// until the input is finished, and after a crash the node executes the input again.
///
/// Rows of the tablet map always go into `effects.batch`. A restarting node loads all stored
/// versions of the map, and would otherwise load those of an unfinished input.
async fn write(
    calvin: &Calvin,
    at: Timestamp,
    mutations: &[&Mutation],
    effects: &mut Effects,
) -> Result<()> {
    let directory = directory_range();
    for rows in mutations.chunks(BATCH_ROWS) {
        calvin.env.work(Work::Write(rows.len() as u64)).await;
        let mut ahead = WriteBatch::new();
        for mutation in rows {
            effects.checksum.update(mutation.key());
            if let Mutation::Insert { value, .. } | Mutation::Put { value, .. } = mutation {
                effects.checksum.update(value);
            }
            let is_early = rows.len() == BATCH_ROWS && !directory.contains(mutation.key());
            let batch = if is_early { &mut ahead } else { &mut effects.batch };
            mutation.write(at, batch);
        }
        if !ahead.is_empty() {
            calvin.data.commit(ahead)?;
            calvin.progress().large_steps += 1;
            tokio::task::yield_now().await;
        }
    }
    Ok(())
}

/// Runs a stored procedure call again because its reads have changed since the gateway ran it.
/// Agrees on the new outcome with the other partitions.
async fn reexecute(
    calvin: &Calvin,
    at: Timestamp,
    change: &Change,
    call: &[u8],
    job: &Job,
    effects: &mut Effects,
) -> Result<Result<Computed>> {
    calvin.env.reach(failpoints::REEXECUTES).await;
    let computed = match reexecution::compute(calvin, at, change, call).await? {
        Ok(computed) => computed,
        refused => return Ok(refused),
    };
    effects.remote += computed.remote;
    // The second run read at the transaction's own position in the order, so its reads cannot be
    // stale. Validation could fail only on an insert of an existing key. Without inserts, skip the
    // second validation and vote.
    if !computed.mutations.iter().any(|it| matches!(it, Mutation::Insert { .. })) {
        return Ok(Ok(computed));
    }
    let mutations = computed.mutations.clone();
    let rerun = Change { mutations, ..Change::default() };
    let part = calvin.partitions.part(&rerun, &job.tablets);
    let own = validate(&part, at, &calvin.data.snapshot()?)?;
    let vote =
        votes::exchange(calvin, at, Round::Reexecution, own, &job.share, &mut effects.remote)
            .await?;
    Ok(vote.map(|()| computed))
}
