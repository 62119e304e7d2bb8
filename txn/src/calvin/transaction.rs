//! The commit of a transaction: its read set and its writes become one input of the sequencer.

use meridian_truetime::Timestamp;

use super::Change;
use super::gateway::Sequenced;
use crate::api::{CATALOG_VERSION, CatalogAccess, Changes, Committed, Phases, ReadSet, TxnError};
use crate::gateway::transaction::Transaction;
use crate::tablets::map::SYSTEM_TABLET;

impl Transaction {
    /// What it has read so far, and under which schemas.
    pub(super) fn basis(&self) -> Change {
        let at = self.snapshot().unwrap_or_default();
        let state = self.state();
        let ranges = state.read.ranges.lock().iter().cloned().collect();
        let planned = state.schema.iter().filter(|(it, _)| !state.read.raised.contains_key(it));
        Change {
            reads: ReadSet { at, keys: Vec::new(), ranges },
            schema: planned.map(|(table, version)| (*table, *version)).collect(),
            ..Change::default()
        }
    }

    /// Refuses unless its snapshot has, of all that it has read, whatever was acknowledged so far anywhere.
    pub(super) async fn check_snapshot(&self) -> Result<(), TxnError> {
        // At its place in the order it reads what is so.
        let is_fixed = self.state().read.is_fixed;
        if is_fixed || self.node.is_unchanged(&self.basis()).await? {
            return Ok(());
        }
        Err(TxnError::Conflict)
    }

    /// Has it validated and written at its place in the order.
    pub(super) async fn commit_sequenced(&self, writes: Changes) -> Result<Committed, TxnError> {
        let began = self.node.env().moment();
        let reserved = self.state().read.reserved.take();
        let admitted = self.admit(&writes).await?;
        let mut change = Change { mutations: writes.into_values().collect(), ..self.basis() };
        {
            let mut state = self.state();
            state.report.participants = 1;
            state.report.reconnaissance = began.since(self.begun);
            state.read.ranges.lock().clear();
            change.fences = std::mem::take(&mut state.read.raised).into_iter().collect();
            change.call = state.read.call.take();
        }
        let Some((_, access)) = self.catalog_dependency() else {
            return self.submit(&change).await;
        };
        let calvin = self.node.calvin_or_else()?;
        let (schema, fences) = (change.schema.len(), change.fences.len());
        let committed = loop {
            let version = self.accept_catalog(calvin.catalog_version()).await?;
            let number = version.since().as_nanos();
            change.schema.splice(schema.., [(CATALOG_VERSION, number)]);
            if access != CatalogAccess::Read {
                change.fences.splice(fences.., [(CATALOG_VERSION, number + 1)]);
            }
            match self.submit(&change).await {
                // This node has executed the change that raised the fence.
                Err(TxnError::SchemaChanged { table: CATALOG_VERSION, .. })
                    if calvin.catalog_version() > version => {}
                outcome => break outcome?,
            }
        };
        drop((admitted, reserved));
        if access != CatalogAccess::Read {
            self.node.announce_catalog_change(committed.at, access).await;
        }
        Ok(committed)
    }

    async fn submit(&self, change: &Change) -> Result<Committed, TxnError> {
        let (env, began) = (self.node.env(), self.node.env().moment());
        if change.mutations.is_empty() && change.fences.is_empty() {
            // It comes after everything that was over when its end was asked for.
            if !self.node.is_unchanged(change).await? {
                return Err(TxnError::Conflict);
            }
            let phases = Phases { prepare: env.moment().since(began), ..Phases::default() };
            return Ok(Committed { phases, ..Committed::before(Timestamp::MIN) });
        }
        self.state().asked = Some(SYSTEM_TABLET);
        let Sequenced { at, phases, partitions, answer } =
            self.node.sequence_change(change).await?;
        let mut state = self.state();
        (state.read.answer, state.report.participants) = (answer, partitions);
        Ok(Committed { phases, ..Committed::before(at) })
    }
}
