//! Finds the rows that refer to deleted or changed keys, and applies ON DELETE and ON UPDATE to them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use datafusion::arrow::record_batch::RecordBatch;
use meridian_sql_catalog::ReferentialAction::{Cascade, NoAction, Restrict, SetDefault};
use meridian_sql_catalog::{ForeignKey, ReferentialAction, Subject, TriggerEvent, codec};
use meridian_sql_types::SqlError;
use meridian_truetime::{Timestamp, mutants};
use meridian_txn::{Columns, LockMode, Mode, RowLock, TableMode};

use super::changes::{Changes, Lost};
use super::foreign_keys::{lock_related, rows_with};
use super::interleave::{Place, look};
use super::triggers::Firing;
use super::violations::{already_modified, still_referenced};
use super::work::Work;
use super::writer::flush_for_trigger;
use crate::bind::defaults::default_of;
use crate::bind::{BoundTable, Operand, Operation, Reference, RowRules};
use crate::error_mapping::QueryError;
use crate::exec::rows::{RowSet, rows_of};
use crate::exec::scan::{Modes, Reads, Under};
use crate::expr::Row;

/// Handles all lost keys, including those that the actions themselves cause.
pub(super) async fn run(work: &Work<'_>, changes: &mut Changes) -> Result<(), QueryError> {
    // Other actions of the statement may still remove the rows that these find.
    let mut forbidden = Vec::new();
    while let Some(lost) = changes.next_lost() {
        for (child, key) in work.scope.snapshot.keys_to(lost.table.info.id) {
            let Some(mut orphans) = Orphans::new(work, child, key, &lost)? else { continue };
            // A new row with the key of a deleted one satisfies only NO ACTION.
            if orphans.action == NoAction {
                orphans.forget_replaced(work, changes).await?;
            }
            let constraint = Subject::constraint(child, &key.name);
            match orphans.action {
                NoAction if work.defers(&constraint) => {
                    work.defer(constraint, orphans.lost_values(changes))?;
                }
                NoAction | Restrict => forbidden.push(orphans),
                SetDefault => {
                    orphans.act(work, changes).await?;
                    // The default may be the lost key itself.
                    orphans.action = NoAction;
                    orphans.forget_replaced(work, changes).await?;
                    forbidden.push(orphans);
                }
                _ => orphans.act(work, changes).await?,
            }
        }
    }
    for mut orphans in forbidden {
        if orphans.action == NoAction && work.staged().triggers.has_triggers() {
            // The changes may have reached the transaction since, for a trigger.
            orphans.forget_replaced(work, changes).await?;
        }
        let (stored, written) = orphans.find(work, changes, false).await?;
        if let Some(row) = stored.into_rows().chain(written.into_rows()).next() {
            let values = orphans.reference.values_of(&row?);
            return Err(still_referenced(&orphans.reference, &values).into());
        }
    }
    Ok(())
}

/// The rows that refer to lost keys through one foreign key.
struct Orphans {
    child: Arc<BoundTable>,
    reference: Reference,
    action: ReferentialAction,
    is_update: bool,
    /// By lost key, the old and new values of the referenced columns.
    lost: BTreeMap<Vec<u8>, [Row; 2]>,
}

impl Orphans {
    /// Returns `None` if the referenced columns are unchanged. The statement then does not depend on
    /// the referencing table.
    fn new(
        work: &Work<'_>,
        child: u64,
        key: &ForeignKey,
        lost: &Lost,
    ) -> Result<Option<Self>, QueryError> {
        let place = |id| lost.table.referenced.iter().position(|it| it == id);
        let referenced = |row: &Row| -> Row {
            key.parent_columns.iter().filter_map(|id| row.get(place(id)?).cloned()).collect()
        };
        let mut changed = lost
            .rows
            .iter()
            .map(|both| both.each_ref().map(referenced))
            .filter(|[old, new]| old != new)
            .peekable();
        if changed.peek().is_none() {
            return Ok(None);
        }
        let snapshot = &work.scope.snapshot;
        let child = snapshot
            .table_by_id(child)
            .ok_or_else(|| SqlError::internal("a foreign key has no table"))?;
        let (reference, is_update) = (Reference::new(snapshot, child, key)?, lost.is_update);
        let action = if is_update { key.on_update } else { key.on_delete };
        let mut lost = BTreeMap::new();
        for [old, new] in changed {
            let before = reference.key_for(&old)?;
            // A change to an equal value, such as from -0 to 0, leaves the references valid.
            if !is_update || action != NoAction || before != reference.key_for(&new)? {
                lost.extend(before.zip(Some([old, new])));
            }
        }

        Ok(Some(Self { child: work.table(child)?, reference, action, is_update, lost }))
    }

    /// Whether a key is lost. If an update gives it to another row, only NO ACTION is satisfied.
    fn is_lost(&self, key: &[u8], changes: &Changes) -> bool {
        let may_stay = !self.is_update || self.action == NoAction;
        self.lost.contains_key(key)
            && !(may_stay && changes.holds(&self.reference.relation, key) == Some(true))
    }

    /// Forgets the lost keys that a staged statement has given to other rows since.
    async fn forget_replaced(
        &mut self,
        work: &Work<'_>,
        changes: &Changes,
    ) -> Result<(), QueryError> {
        let is_open = |key: &&Vec<u8>| {
            changes.follows_writes && changes.holds(&self.reference.relation, key).is_none()
        };
        let keys: Vec<_> = self.lost.keys().filter(is_open).cloned().collect();
        for row in work.get(&keys, Mode::Shared).await?.into_iter().flatten() {
            self.lost.remove(&row.key);
        }
        Ok(())
    }

    /// Below SERIALIZABLE, locks the lost keys against new references, and returns a timestamp that has
    /// all existing ones. `None` if the search must lock ranges of the referencing table instead.
    async fn exclude_new_references(
        &self,
        work: &Work<'_>,
    ) -> Result<Option<Timestamp>, QueryError> {
        let Some((snapshot, txn)) =
            work.execution.snapshot.zip(work.txn.in_cluster().filter(|txn| !txn.is_optimistic()))
        else {
            return Ok(None);
        };
        // A transaction can refer to a row of a global table without locking it.
        let tablets =
            work.execution.tablets().tablets(&codec::whole_table(&self.reference.relation)).await?;
        if tablets.iter().any(|tablet| tablet.placement.is_global()) {
            return Ok(None);
        }
        work.get(&self.lost.keys().cloned().collect::<Vec<_>>(), RowLock::Update).await?;
        txn.rely_on_locks();
        if mutants::is("foreign-key-at-snapshot") {
            return Ok(Some(snapshot.at));
        }
        txn.commit_after(work.execution.present().await?);
        Ok(Some(txn.seen()))
    }

    /// Locks the rows that were found at a timestamp, and returns those that still refer to a lost key.
    async fn lock(
        &self,
        work: &Work<'_>,
        changes: &Changes,
        (found, at): (Vec<RecordBatch>, Timestamp),
        for_update: bool,
    ) -> Result<Vec<RecordBatch>, QueryError> {
        let (BoundTable { info, codec, .. }, mut keys) = (self.child.as_ref(), Vec::new());
        for row in found.into_iter().flat_map(rows_of) {
            keys.push(codec.key_of_row(&row?)?);
        }
        let row_lock = match self.action {
            _ if !for_update => RowLock::KeyShare,
            Cascade if !self.is_update => RowLock::Update,
            _ => RowLock::NoKeyUpdate,
        };
        let mode =
            LockMode::new(Some(row_lock), Columns::of(self.reference.key.columns.iter().copied()));
        let mut rows = RowSet::new(&codec::schema(info));
        for stored in work.lock_rows(info, &keys, at, mode).await?.into_iter().flatten() {
            let row = codec.decode_scalars(&stored.key, &stored.value)?;
            if for_update {
                work.check_visible(&stored)?;
            }
            if self.reference.key_of(&row)?.is_some_and(|key| self.is_lost(&key, changes)) {
                rows.push(row)?;
            }
        }
        Ok(rows.into_batches()?)
    }

    fn lost_values(&self, changes: &Changes) -> Vec<Row> {
        self.lost
            .iter()
            .filter(|(key, _)| self.is_lost(key, changes))
            .map(|(_, [old, _])| old.clone())
            .collect()
    }

    /// The stored rows that the statement has not changed, and the rows that it has written.
    async fn find(
        &self,
        work: &Work<'_>,
        changes: &Changes,
        for_update: bool,
    ) -> Result<(RowSet, RowSet), QueryError> {
        let Self { child, reference, .. } = self;
        let (columns, values) = (&reference.key.columns, self.lost_values(changes));
        let mode = if for_update { TableMode::RowExclusive } else { TableMode::RowShare };
        lock_related(work, &child.info, mode).await?;
        let stored = match self.exclude_new_references(work).await? {
            Some(at) => {
                let under = Under::new(work.txn, Modes::default(), work.execution.wait);
                let scans = work.execution.scans(Reads::Beside(at, under));
                let found = rows_with(work, &child.info, columns, &values, scans).await?;
                self.lock(work, changes, (found, at), for_update).await?
            }
            None => {
                rows_with(work, &child.info, columns, &values, work.scans(&child.info, for_update))
                    .await?
            }
        };
        let written = changes.written(child, |_, row| {
            Ok(reference.key_of(row)?.is_some_and(|key| self.is_lost(&key, changes)))
        })?;
        Ok((changes.untouched(child, stored)?, written))
    }

    async fn act(&self, work: &Work<'_>, changes: &mut Changes) -> Result<(), QueryError> {
        let (child, deletes) = (&self.child, self.action == Cascade && !self.is_update);
        let operation = match deletes {
            true => Operation::DELETE,
            false => Operation {
                event: TriggerEvent::Update,
                columns: self.reference.key.columns.clone(),
            },
        };
        let rules = if deletes { Arc::default() } else { RowRules::of(work.scope, &child.info)? };
        if let Some(firing) = Firing::new(work, child, &operation) {
            return Box::pin(self.act_with_triggers(
                work,
                changes,
                firing,
                (!deletes).then_some(rules.as_ref()),
            ))
            .await;
        }
        let (stored, written) = self.find(work, changes, true).await?;
        // The rows may exchange their keys, so all give them up first.
        for row in written.clone().into_rows() {
            changes.withdraw(child, &row?)?;
        }
        let (mut before, mut after) = (BTreeSet::new(), BTreeSet::new());
        for (rows, is_withdrawn) in [(stored, false), (written, true)] {
            for row in rows.into_rows() {
                let old = row?;
                let mut new =
                    if deletes { None } else { Some(self.changed(work, &rules, &old).await?) };
                if let Some(new) = &mut new {
                    work.complete(&child.info, &rules, new).await?;
                }
                let key = child.codec.key_of_row(&old)?;
                before.insert(key.clone());
                after.extend(new.as_ref().map(|new| child.codec.key_of_row(new)).transpose()?);
                match is_withdrawn {
                    true => changes.rewrite(child, &old, new.as_deref())?,
                    false => changes.write(child, Some((key, &old)), new.as_deref())?,
                }
            }
        }
        let (added, gone) = (Vec::from_iter(&after - &before), Vec::from_iter(&before - &after));
        Place::new(work, child).look_at(&added, &gone, deletes, changes).await
    }

    /// The same row by row, each in the transaction before the next trigger fires. A deletion has no rules.
    async fn act_with_triggers(
        &self,
        work: &Work<'_>,
        changes: &mut Changes,
        firing: Firing<'_>,
        rules: Option<&RowRules>,
    ) -> Result<(), QueryError> {
        let (child, verb) = (&self.child, if rules.is_some() { "updated" } else { "deleted" });
        // The flush checks new keys, because the commit no longer follows at once.
        work.staged().triggers.expect_triggers();
        flush_for_trigger(work, changes).await?;
        firing.before_statement().await?;
        let (stored, _) = self.find(work, changes, true).await?;
        let found = work.txn.own_writes();
        for old in stored.into_rows() {
            let (old, mut new) = (old?, None);
            if let Some(rules) = rules {
                new = Some(self.changed(work, rules, &old).await?);
            }
            if !firing.before_row(Some(&old), new.as_mut()).await? {
                continue;
            }
            let key = child.codec.key_of_row(&old)?;
            if found.get(&key) != work.txn.own_writes().get(&key) {
                return Err(already_modified(verb).into());
            }
            if let Some((rules, new)) = rules.zip(new.as_mut()) {
                work.complete(&child.info, rules, new).await?;
            }
            changes.write(child, Some((key, &old)), new.as_deref())?;
            firing.after_row([Some(&old), new.as_deref()]).await?;
            let place = Place::new(work, child);
            look(&place, changes, rules.is_none()).await?;
            flush_for_trigger(work, changes).await?;
        }
        Ok(firing.after_statement().await?)
    }

    /// A referencing row after the action, before it is [completed](Work::complete).
    async fn changed(&self, work: &Work<'_>, rules: &RowRules, row: &Row) -> Result<Row, SqlError> {
        let Reference { key, child, parent, .. } = &self.reference;
        let referenced = self.reference.key_of(row)?.and_then(|key| self.lost.get(&key));
        let Some([_, values]) = referenced else { return Ok(row.clone()) };
        let (mut new, types): (_, Vec<_>) = (
            row.clone(),
            parent.positions_of(&key.parent_columns).map(|at| parent.columns[at].pg_type).collect(),
        );
        for (place, position) in
            child.positions_of(&key.columns).collect::<Vec<_>>().into_iter().enumerate()
        {
            let column = &child.columns[position];
            if rules.generated.iter().any(|(at, _)| *at == position) {
                return Err(SqlError::unsupported(format!(
                    "foreign key constraint \"{}\" cannot change generated column \"{}\"",
                    key.name, column.name
                )));
            }
            let operand = match self.action {
                Cascade => Operand::Column(place, types[place]),
                SetDefault => default_of(work.scope, child, position)?,
                _ => Operand::null(column)?,
            };
            new[position] = work.evaluator.value(&operand, column, values, 1).await?;
        }
        Ok(new)
    }
}
