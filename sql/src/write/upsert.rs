//! INSERT ... ON CONFLICT.
//!
//! The existing rows are looked up for many proposed rows at once, under update locks, which also keep
//! other transactions from inserting the missing keys. The rows are then handled one after the other,
//! so each sees what the earlier ones did.

use std::collections::{BTreeMap, BTreeSet};

use datafusion::common::ScalarValue;
use meridian_sql_catalog::index_entries::Entries;
use meridian_sql_catalog::{TableInfo, TriggerEvent};
use meridian_sql_types::{SqlError, SqlState};
use meridian_txn::{LockMode, Mode, RowLock};

use super::actions::ChangeGuard;
use super::work::{LOOKUPS, Work};
use super::writer::TableWriter;
use crate::bind::{Arbiter, BoundTable, OnConflict};
use crate::error_mapping::QueryError;
use crate::expr::Row;

/// The progress of one INSERT ... ON CONFLICT.
pub(super) struct Upsert<'u> {
    clause: &'u OnConflict,
    /// The proposed rows that were not looked up yet.
    pending: Vec<Row>,
    /// The arbiters' keys of the rows that the statement has inserted or updated.
    taken: BTreeSet<Vec<u8>>,
    /// The keys that updated rows had before.
    vacated: BTreeSet<Vec<u8>>,
}

/// What the arbiters say of a proposed row.
#[derive(Clone, Default)]
struct Conflict {
    /// The keys that it would have in them.
    keys: Vec<Vec<u8>>,
    /// The primary key of the first existing row that has one of those.
    existing: Option<Vec<u8>>,
}

fn index_of(table: &BoundTable, arbiter: Arbiter) -> Option<&Entries> {
    table.indexes.iter().find(|it| arbiter == Arbiter::Index(it.index.id))
}

/// A row's key in an arbiter, unless it cannot conflict there.
fn key_in(
    table: &BoundTable,
    arbiter: Arbiter,
    row: &[ScalarValue],
) -> Result<Option<Vec<u8>>, SqlError> {
    let key = table.codec.key_of_row(row)?;
    let Some(index) = index_of(table, arbiter) else { return Ok(Some(key)) };
    Ok(index.of_row(row, &key)?.filter(|(_, has_null)| !has_null).map(|((key, _), _)| key))
}

impl<'u> Upsert<'u> {
    pub(super) fn new(clause: &'u OnConflict) -> Self {
        Self { clause, pending: Vec::new(), taken: BTreeSet::new(), vacated: BTreeSet::new() }
    }

    /// Adds a complete row, which is written at the latest with the last row of its chunk.
    pub(super) async fn propose(
        &mut self,
        writer: &mut TableWriter<'_>,
        row: Row,
        is_last: bool,
    ) -> Result<(), QueryError> {
        let (work, table) = (writer.work, &writer.write.table);
        self.pending.push(row);
        if !(is_last || work.is_row_by_row || self.pending.len() == LOOKUPS) {
            return Ok(());
        }
        if work.is_row_by_row {
            // The earlier rows are in the transaction, where a trigger or a function may have changed them.
            self.taken.clear();
            self.vacated.clear();
        }
        let (conflicts, stored) = self.look_up(work, table).await?;
        for (row, Conflict { keys, existing }) in
            std::mem::take(&mut self.pending).into_iter().zip(conflicts)
        {
            let is_taken = keys.iter().any(|key| self.taken.contains(key))
                || existing.as_ref().is_some_and(|key| work.staged().rows.contains(key));
            let existing = existing.filter(|_| !keys.iter().any(|key| self.vacated.contains(key)));
            match (existing, &self.clause.update) {
                (_, Some(_)) if is_taken => return Err(affected_twice().into()),
                (None, _) if !is_taken => {
                    self.taken.extend(keys);
                    writer.insert(row).await?;
                }
                (Some(key), Some((assignments, condition))) => {
                    let Some(value) = stored.get(&key) else {
                        // The row may have been deleted after the lock on its entry was lost.
                        work.txn.in_cluster().inspect(|txn| txn.rely_on_locks());
                        work.txn.check_locks().await?;
                        return Err(SqlError::corrupted("an index entry without its row").into());
                    };
                    let mut new = table.codec.decode_scalars(&key, value)?;
                    let both = [new.clone(), row].concat();
                    let mut guard =
                        ChangeGuard::new(false, work.is_row_by_row.then(|| work.txn.own_writes()));
                    if !work.evaluator.accepts(condition.as_ref(), &both).await? {
                        continue;
                    }
                    writer.assign(assignments, &both, &mut new, 1).await?;
                    if !writer.before_row(TriggerEvent::Update, Some(&both), Some(&mut new)).await?
                    {
                        continue;
                    }
                    guard.admits(work, &key, "updated")?;
                    drop(guard);
                    work.complete(&table.info, &writer.write.rules, &mut new).await?;
                    self.vacated.extend(keys);
                    for &arbiter in &self.clause.arbiters {
                        self.taken.extend(key_in(table, arbiter, &new)?);
                    }
                    writer.update((key, &both[..new.len()]), new).await?;
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// The conflict of each pending row, and the stored values of the rows that DO UPDATE needs.
    async fn look_up(
        &self,
        work: &Work<'_>,
        table: &BoundTable,
    ) -> Result<(Vec<Conflict>, BTreeMap<Vec<u8>, Vec<u8>>), QueryError> {
        let (mut conflicts, mut stored) =
            (vec![Conflict::default(); self.pending.len()], BTreeMap::new());
        for &arbiter in &self.clause.arbiters {
            let (mut places, mut keys) = (Vec::new(), Vec::new());
            for (place, row) in self.pending.iter().enumerate() {
                keys.extend(key_in(table, arbiter, row)?.inspect(|_| places.push(place)));
            }
            // Other writers lock a row before its entries, so the opposite order could deadlock.
            let snapshot = work.execution.snapshot.filter(|_| self.clause.update.is_some());
            if let Some((index, snapshot)) = index_of(table, arbiter).zip(snapshot) {
                Box::pin(work.lock_rows_of(
                    (table, index),
                    &keys,
                    snapshot.at,
                    RowLock::NoKeyUpdate,
                ))
                .await?;
            }
            let relation = index_of(table, arbiter).map_or(&table.info, |it| &it.index);
            let found = self.existing(work, relation, &keys).await?;
            for ((place, key), found) in places.into_iter().zip(keys).zip(found) {
                let conflict = &mut conflicts[place];
                match (found.filter(|_| conflict.existing.is_none()), index_of(table, arbiter)) {
                    (Some(entry), Some(index)) => {
                        conflict.existing = Some(
                            index
                                .row_of((&table.info, &table.codec), (&entry.key, &entry.value))?,
                        );
                    }
                    (Some(row), None) => {
                        conflict.existing = Some(key.clone());
                        stored.insert(row.key, row.value);
                    }
                    (None, _) => {}
                }
                conflict.keys.push(key);
            }
        }
        if self.clause.update.is_some() {
            let missing: Vec<_> = conflicts
                .iter()
                .filter_map(|it| it.existing.clone())
                .filter(|key| !stored.contains_key(key))
                .collect();
            for row in self.existing(work, &table.info, &missing).await?.into_iter().flatten() {
                stored.insert(row.key, row.value);
            }
        }
        Ok((conflicts, stored))
    }

    /// Locks keys, and returns their rows. Below SERIALIZABLE, DO NOTHING leaves existing rows unlocked.
    async fn existing(
        &self,
        work: &Work<'_>,
        relation: &TableInfo,
        keys: &[Vec<u8>],
    ) -> Result<Vec<Option<meridian_txn::Row>>, QueryError> {
        let mut found = match work.execution.snapshot.filter(|_| self.clause.update.is_none()) {
            Some(snapshot) => {
                let at = if snapshot.is_repeatable {
                    work.execution.present().await?.max(snapshot.at)
                } else {
                    snapshot.at
                };
                work.lock_rows(relation, keys, at, LockMode::NONE).await?
            }
            None => vec![None; keys.len()],
        };
        let open = keys.iter().cloned().zip(&mut found).filter(|(_, row)| row.is_none());
        let (keys, open): (Vec<_>, Vec<_>) = open.unzip();
        for (row, newest) in open.into_iter().zip(work.get(&keys, Mode::Update).await?) {
            *row = newest;
        }
        found.iter().flatten().try_for_each(|row| work.check_visible(row))?;
        Ok(found)
    }
}

fn affected_twice() -> SqlError {
    let message = "ON CONFLICT DO UPDATE command cannot affect row a second time";
    SqlError::new(SqlState::CARDINALITY_VIOLATION, message).hint(
        "Ensure that no rows proposed for insertion within the same command have duplicate \
         constrained values.",
    )
}
