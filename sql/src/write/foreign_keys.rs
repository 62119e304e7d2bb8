//! Enforces FOREIGN KEY constraints.
//!
//! A statement that inserts a row, or changes its reference, reads the referenced row under a
//! key-share lock. One that deletes a row, or changes its key, looks for referencing rows under
//! range locks, or below SERIALIZABLE after it has locked that key. Each conflicts with the other's
//! locks, so one goes first and the other sees its effect. Schema versions ensure that both know
//! the constraint (see [`crate::ddl`]).
//!
//! Constraints are checked at the end of the statement, so a row may refer to another of the same
//! statement. [Referential actions](super::referential_actions) can cascade.
//!
//! Without an index on the referencing columns their whole table is read, as in PostgreSQL.

use std::collections::BTreeMap;
use std::sync::Arc;

use datafusion::arrow::record_batch::RecordBatch;
use datafusion::common::{Column, ScalarValue};
use datafusion::logical_expr::utils::{conjunction, disjunction};
use datafusion::logical_expr::{Expr, col};
use futures::StreamExt;
use meridian_sql_catalog::{ForeignKey, Subject, TableInfo, relation_oid};
use meridian_sql_types::SqlError;
use meridian_truetime::Timestamp;
use meridian_txn::{LockedRow, RowLock, TableMode};

use super::changes::{Changes, Need};
use super::referential_actions;
use super::violations::not_present;
use super::work::{LOOKUPS, Work, collect};
use crate::bind::Reference;
use crate::error_mapping::QueryError;
use crate::exec::rows::rows_of;
use crate::exec::scan::ranges::MAX_BRANCHES;
use crate::exec::scan::{Modes, ScanContext, TabletTable, Under};
use crate::plan::analyze::comparison::equal_to;
use crate::query::row_versions;

/// Runs the referential actions for a statement's changes, and checks all references.
pub(super) async fn enforce(work: &Work<'_>, changes: &mut Changes) -> Result<(), QueryError> {
    if changes.has_lost_keys() {
        Box::pin(referential_actions::run(work, changes)).await?;
    }
    let (mut keys, mut needs) = (Vec::new(), Vec::new());
    for (key, need) in changes.needs() {
        match changes.holds(&need.0.relation, key) {
            Some(true) => {}
            Some(false) => require(work, changes, need, key).await?,
            None => {
                keys.push(key.clone());
                needs.push(need);
            }
        }
    }
    for same in needs.chunk_by(|one, other| one.0.parent.id == other.0.parent.id) {
        lock_related(work, &same[0].0.parent, TableMode::RowShare).await?;
    }
    if let Some(snapshot) = work.execution.snapshot {
        let entries: Vec<_> = needs.iter().map(|need| need.0.as_ref()).zip(&keys).collect();
        for same in entries.chunk_by(|(one, _), (other, _)| one.relation.id == other.relation.id) {
            let keys = same.iter().map(|(_, key)| Vec::clone(key)).collect();
            Box::pin(lock_indexed_rows(work, same[0].0, keys, snapshot.at)).await?;
        }
    }
    for (keys, needs) in keys.chunks(LOOKUPS).zip(needs.chunks(LOOKUPS)) {
        for ((key, need), found) in
            keys.iter().zip(needs).zip(lock_referenced(work, &needs[0].0.relation, keys).await?)
        {
            if !found {
                require(work, changes, need, key).await?;
            }
        }
    }
    Ok(())
}

/// Takes the table lock on the other table of a foreign key.
pub(super) async fn lock_related(
    work: &Work<'_>,
    table: &TableInfo,
    mode: TableMode,
) -> Result<(), QueryError> {
    if let Some(locks) = &work.execution.table_locks {
        locks.lock(relation_oid(table.id), mode, work.execution.wait, Some(work.txn.age())).await?;
    }
    Ok(())
}

/// If a foreign key refers to entries of a unique index, locks their rows. The constraint needs only
/// the entries, but programs expect FOR UPDATE on a row to keep new references out.
async fn lock_indexed_rows(
    work: &Work<'_>,
    reference: &Reference,
    keys: Vec<Vec<u8>>,
    at: Timestamp,
) -> Result<(), QueryError> {
    if reference.relation.index.is_none() {
        return Ok(());
    }
    let parent = work.table(&reference.parent)?;
    for index in parent.indexes.iter().filter(|it| it.index.id == reference.relation.id) {
        work.lock_rows_of((&parent, index), &keys, at, RowLock::KeyShare).await?;
    }
    Ok(())
}

/// Locks referenced keys, and returns which of them exist. Under REPEATABLE READ they must also be in
/// the snapshot.
async fn lock_referenced(
    work: &Work<'_>,
    relation: &TableInfo,
    keys: &[Vec<u8>],
) -> Result<Vec<bool>, QueryError> {
    let Some(snapshot) = work.execution.snapshot.filter(|it| it.is_repeatable) else {
        return work.lock_keys(keys).await;
    };
    let under = Under::new(work.txn, Modes::default(), work.execution.wait);
    let mut request = row_versions::request(relation, snapshot.at, RowLock::KeyShare.into());
    request.returns_unchanged = false;
    let found = Box::pin(row_versions::lock(&under, keys, request)).await?;
    if found.iter().any(|row| matches!(row, LockedRow::Changed(_) | LockedRow::Deleted)) {
        row_versions::refuse_change(work.txn.as_ref())?;
    }
    Ok(found.iter().map(|row| matches!(row, LockedRow::Unchanged(_))).collect())
}

/// Fails, or defers the check, if the statement leaves a row that refers to a missing key.
async fn require(
    work: &Work<'_>,
    changes: &Changes,
    (reference, wanted): &Need,
    key: &[u8],
) -> Result<(), QueryError> {
    let (constraint, values) =
        (Subject::constraint(reference.child.id, &reference.key.name), vec![wanted.clone()]);
    if work.defers(&constraint) {
        return Ok(work.defer(constraint, values)?);
    }
    let child = work.table(&reference.child)?;
    let mut is_needed = false;
    if changes.follows_writes {
        let stored = Box::pin(rows_with(
            work,
            &child.info,
            &reference.key.columns,
            &values,
            work.scans(&child.info, false),
        ))
        .await?;
        is_needed = !changes.untouched(&child, stored)?.is_empty();
    }
    if is_needed
        || !changes
            .written(&child, |_, row| Ok(reference.key_of(row)?.as_deref() == Some(key)))?
            .is_empty()
    {
        return Err(not_present(reference, wanted).into());
    }
    Ok(())
}

/// Checks that stored rows refer to rows that exist.
pub(super) async fn check_rows(
    work: &Work<'_>,
    child: &Arc<TableInfo>,
    key: &ForeignKey,
    rows: Vec<RecordBatch>,
) -> Result<(), QueryError> {
    let (reference, mut keys) =
        (Reference::new(&work.scope.snapshot, child, key)?, BTreeMap::new());
    for row in rows.into_iter().flat_map(rows_of) {
        let values = reference.values_of(&row?);
        keys.extend(reference.key_for(&values)?.zip(Some(values)));
    }
    work.table(child)?;
    lock_related(work, &reference.parent, TableMode::RowShare).await?;
    for some in keys.keys().cloned().collect::<Vec<_>>().chunks(LOOKUPS) {
        if let Some(missing) =
            lock_referenced(work, &reference.relation, some).await?.iter().position(|found| !found)
        {
            return Err(not_present(&reference, &keys[&some[missing]]).into());
        }
    }
    Ok(())
}

/// The stored rows of a table that have one of these lists of values in the columns with these ids.
pub(super) async fn rows_with(
    work: &Work<'_>,
    table: &Arc<TableInfo>,
    ids: &[u32],
    values: &[Vec<ScalarValue>],
    scans: Arc<ScanContext>,
) -> Result<Vec<RecordBatch>, QueryError> {
    let equal = |values: &Vec<ScalarValue>| {
        let equal = table.positions_of(ids).zip(values).map(|(position, value)| {
            let column = &table.columns[position];
            equal_to(col(Column::from_name(&column.name)), &column.pg_type.arrow_type(), value)
        });
        conjunction(equal.collect::<Option<Vec<_>>>()?)
    };
    let conditions: Vec<Expr> = values.iter().filter_map(equal).collect();
    let provider = work.scope.relations.table(&table.schema, &table.name);
    let provider = provider.as_deref().and_then(|found| found.downcast_ref::<TabletTable>());
    let provider = provider.ok_or_else(|| SqlError::internal("a table without tablets"))?.whole();
    let mut rows = Vec::new();
    for condition in conditions.chunks(MAX_BRANCHES).filter_map(|some| disjunction(some.to_vec())) {
        let scan = provider.read(None, &[condition], None, work.scope.past).await?;
        let batches = scan.cooperatively(scan.batches(Arc::clone(&scans))?).boxed();
        rows.extend(collect(batches, work.execution.max_transaction_size).await?);
    }
    Ok(rows)
}
