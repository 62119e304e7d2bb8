//! Executes an input whose turn has come.

use std::sync::Arc;
use std::time::Duration;

use meridian_replication::TabletDescriptor;
use meridian_storage::WriteBatch;
use meridian_truetime::{EnvironmentExt, Moment, Timestamp, Work};
use serde::Serialize;

use super::node::Calvin;
use super::partitions::{Share, Tablets};
use super::progress::{DONE, RULES};
use super::validate::validate;
use super::votes::Round;
use super::{Change, Input, Task, large};
use crate::api::{Mutation, TxnError, encode};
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

/// What its gateway learns of an input that was executed.
#[derive(Clone, Debug)]
pub(super) struct Executed {
    pub(super) at: Timestamp,
    /// How long it had to wait until its epoch was over.
    pub(super) epoch: Duration,
    /// When this node knew its place in the order.
    pub(super) ordered: Moment,
    /// How long it had its locks.
    pub(super) held: Duration,
    /// How much of that it waited for other partitions.
    pub(super) remote: Duration,
    /// How many partitions took part.
    pub(super) partitions: usize,
    /// What a procedure says that was run anew.
    pub(super) answer: Option<Vec<u8>>,
}

/// What comes of an input while it is executed.
#[derive(Default)]
pub(super) struct Effects {
    /// What is committed together with the note that it is done.
    batch: WriteBatch,
    /// Of all that it writes here.
    checksum: crc32fast::Hasher,
    /// How long it has waited for other partitions.
    pub(super) remote: Duration,
    /// What a procedure says that was run anew.
    answer: Option<Vec<u8>>,
}

impl Calvin {
    /// Who takes part in an input, behind all that is executed alone before it.
    pub(super) fn turn(&self, input: Input, ordered: Moment) -> Result<Turn, TxnError> {
        let moves_tablets = !self.partitions.is_whole() && input.task.changes_tablets();
        let mut tablets = self.tablets();
        let mut share = Share { here: true, ..Share::default() };
        if let Task::Change(change) = &input.task {
            if moves_tablets {
                tablets = Arc::new(tablets.with(change)?);
            }
            share = self.partitions.share(change, &tablets);
        }
        Ok(Turn { input, ordered, share, tablets, moves_tablets })
    }

    /// Executes what has all its locks. [`TxnError::TooOld`]: this node is so far behind that it can't.
    pub(super) async fn execute(&self, at: Timestamp, mut turn: Turn) -> Result<(), TxnError> {
        let began = self.env.moment();
        self.env.reach(failpoints::EXECUTES).await;
        if let Task::Large(pieces) = &turn.input.task
            && let Some(change) = large::assemble(&self.data.snapshot()?, pieces)?
        {
            self.env.reach(failpoints::ASSEMBLED).await;
            turn = self.turn(Input { task: Task::Change(change), ..turn.input }, turn.ordered)?;
            self.progress().strides += 1;
        }
        let mut effects = Effects::default();
        let outcome = self.carry_out(at, &turn, &mut effects).await?;
        let Effects { mut batch, mut checksum, remote, answer } = effects;
        let Turn { input, ordered, share, moves_tablets, .. } = turn;
        checksum.update(&record(&(at, outcome.is_ok())));
        let same_tablets = !input.task.changes_tablets();
        let mut progress = self.progress();
        progress.is_taught &= same_tablets;
        progress.finish(at, share.here.then(|| checksum.finalize()));
        if share.here {
            batch.put_record(DONE, record(&progress.done));
            self.data.commit(batch)?;
        }
        if moves_tablets {
            self.set_maps(self.maps().with(at, Tablets::read(&self.data.snapshot()?, at)?));
        }
        let (epoch, held) = (input.waited, self.env.moment().since(began));
        let partitions = share.others.len() + usize::from(share.here);
        let executed = Executed { at, epoch, ordered, held, remote, partitions, answer };
        // Before anybody can see that it is done: who waits would take it for lost, and send it again.
        // An expired input may be a late duplicate of one that commits, so it proves nothing.
        if !self.has_expired(&input, at) {
            self.tell(input.id, outcome.map(|()| executed));
        }
        drop(progress);
        if share.here {
            self.env.held(held);
        }
        Ok(())
    }

    fn has_expired(&self, input: &Input, at: Timestamp) -> bool {
        self.calendar.place(at).0 > input.expires
    }

    /// What all nodes make of an input; the outer error is this node's own.
    async fn carry_out(
        &self,
        at: Timestamp,
        turn: &Turn,
        effects: &mut Effects,
    ) -> Result<Result<(), TxnError>, TxnError> {
        Ok(match &turn.input.task {
            // Whoever sent it has stopped waiting, and may have tried again.
            _ if self.has_expired(&turn.input, at) => Err(TxnError::Conflict),
            Task::Change(change) => self.change(at, change, turn, effects).await?,
            Task::Remove(descriptor) => self.remove(at, descriptor, &mut effects.batch),
            Task::Collect(horizon) => {
                let mut progress = self.progress();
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

    fn remove(
        &self,
        at: Timestamp,
        descriptor: &TabletDescriptor,
        batch: &mut WriteBatch,
    ) -> Result<(), TxnError> {
        let progress = self.progress();
        if progress.rules.dropped(descriptor).is_none_or(|since| since > progress.rules.horizon) {
            return Err(TxnError::Conflict);
        }
        batch.clear_range(descriptor.range.clone());
        directory_delete(descriptor.id)?.write(at, batch);
        Ok(())
    }

    async fn change(
        &self,
        at: Timestamp,
        change: &Change,
        turn: &Turn,
        effects: &mut Effects,
    ) -> Result<Result<(), TxnError>, TxnError> {
        let Turn { share, tablets, .. } = turn;
        let part = share.part.as_ref().unwrap_or(change);
        let reads = part.reads.keys.len() + part.reads.ranges.len();
        self.env.work(Work::Read(reads as u64)).await;
        let allowed = self.progress().rules.check(change, at);
        if let Err(refused) = allowed {
            return Ok(Err(refused));
        }
        let own = validate(part, at, &self.data.snapshot()?)?;
        let anew = match (self.agree(at, Round::First, own, share, effects).await?, &change.call) {
            (Ok(()), _) => None,
            (Err(TxnError::Conflict), Some(call)) => {
                match self.repeat(at, change, call, turn, effects).await? {
                    Ok(computed) => Some(computed),
                    Err(refused) => return Ok(Err(refused)),
                }
            }
            (refused, _) => return Ok(refused),
        };
        if turn.moves_tablets {
            self.fetch(tablets, at).await?;
        }
        let all = anew.as_ref().map_or(&change.mutations, |anew| &anew.mutations);
        let is_here = |mutation: &&Mutation| {
            share.part.is_none()
                || tablets.at(mutation.key()).is_some_and(|id| self.partitions.has(id))
        };
        let own: Vec<&Mutation> = all.iter().filter(is_here).collect();
        self.write(at, &own, effects).await?;
        if !change.fences.is_empty() {
            let mut progress = self.progress();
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
        &self,
        at: Timestamp,
        mutations: &[&Mutation],
        effects: &mut Effects,
    ) -> Result<(), TxnError> {
        let directory = directory_range();
        for stride in mutations.chunks(STRIDE) {
            self.env.work(Work::Write(stride.len() as u64)).await;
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
                self.data.commit(ahead)?;
                self.progress().strides += 1;
                tokio::task::yield_now().await;
            }
        }
        Ok(())
    }
}

pub(super) fn record<T: Serialize>(value: &T) -> Vec<u8> {
    encode(value).expect("a record can be encoded")
}
