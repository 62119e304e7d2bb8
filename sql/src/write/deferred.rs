//! Deferrable constraints.
//!
//! A statement that violates a deferred foreign key records the values instead of failing. A deferrable
//! UNIQUE constraint rests on an index that allows duplicates, and every new entry is recorded. The
//! check looks at the rows that have the recorded values by then, under locks.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use datafusion::arrow::record_batch::RecordBatch;
use datafusion::common::ScalarValue;
use futures::future::BoxFuture;
use meridian_sql_catalog::index_entries::duplicate_entry;
use meridian_sql_catalog::{Subject, TableInfo, codec};
use meridian_sql_types::SqlError;
use meridian_sql_types::error::not_deterministic;

use super::foreign_keys;
use super::foreign_keys::rows_with;
use super::work::Work;
use crate::context::StatementContext;
use crate::error_mapping::{QueryError, Staleness};
use crate::exec::rows::rows_of;
use crate::plan::Parameters;

/// By constraint, the values of its columns that may violate it.
pub(super) type Suspects = BTreeMap<Subject, Vec<Vec<ScalarValue>>>;

impl Work<'_> {
    /// Whether a constraint is checked at the commit, and not at the end of this statement.
    pub(super) fn defers(&self, constraint: &Subject) -> bool {
        let initially = self.scope.snapshot.deferral(constraint);
        initially.is_some_and(|initially| {
            self.execution.deferred().is_some_and(|own| own.defers(constraint, initially))
        })
    }

    /// Leaves a check for the commit.
    pub(super) fn defer(
        &self,
        constraint: Subject,
        values: Vec<Vec<ScalarValue>>,
    ) -> Result<(), SqlError> {
        // A re-execution has no commit of its own.
        let mut deferred = self
            .execution
            .deferred()
            .filter(|_| !self.scope.deterministic)
            .ok_or_else(not_deterministic)?;
        deferred.suspects.entry(constraint).or_default().extend(values);
        deferred.steps.insert("check constraints", at_commit);
        Ok(())
    }
}

fn at_commit(context: &mut StatementContext) -> BoxFuture<'_, Result<(), SqlError>> {
    Box::pin(check_deferred(context, true))
}

/// Checks the constraints that are no longer deferred, or `all`.
pub(crate) async fn check_deferred(context: &StatementContext, all: bool) -> Result<(), SqlError> {
    let suspects = context.deferred().map_or_default(|own| own.suspects.clone());
    let Some(txn) = context.block_txn().filter(|_| !suspects.is_empty()) else { return Ok(()) };

    let scope = context.scope();
    let (execution, none) = (context.execution().0, Parameters::default());
    let work = Work::new(&execution, &scope, &none, txn);
    let due = suspects.iter().filter(|(constraint, _)| all || !work.defers(constraint));
    let due: Suspects =
        due.map(|(constraint, values)| (constraint.clone(), values.clone())).collect();
    let Err(error) = check(&work, &due).await else { return Ok(()) };
    match error.staleness {
        Staleness::Certain(at) => context.revalidate(at).await?,
        Staleness::No => txn.check_locks().await.map_err(|stale| QueryError::from(stale).sql)?,
    }
    Err(error.sql)
}

/// Checks or defers the deferrable UNIQUE constraints, once a statement's changes are in its transaction.
pub(super) async fn check_entries(
    work: &Work<'_>,
    entries: Vec<(Arc<TableInfo>, Vec<u8>)>,
) -> Result<(), QueryError> {
    let mut due = Suspects::new();
    for (index, key) in entries {
        let mut values = codec::row_codec(&index)?.decode_key(&key)?;
        values.truncate(index.indexed_columns().len());
        if !values.iter().any(ScalarValue::is_null) {
            due.entry(Subject::key(index.id)).or_default().push(values);
        }
    }
    for (constraint, values) in
        due.extract_if(.., |constraint, _| work.defers(constraint)).collect::<Vec<_>>()
    {
        work.defer(constraint, values)?;
    }
    check(work, &due).await
}

async fn check(work: &Work<'_>, suspects: &Suspects) -> Result<(), QueryError> {
    let snapshot = &work.scope.snapshot;
    for (constraint, values) in suspects {
        let Some(relation) = snapshot.relation_by_id(constraint.relation) else { continue };
        if let Some(table) = relation.index.and_then(|index| snapshot.table_by_id(index.table)) {
            let ids: Vec<u32> = relation.indexed_columns().map(|column| column.id).collect();
            check_unique(
                work,
                table,
                relation,
                rows_with(work, table, &ids, values, work.scans(table, false)).await?,
            )?;
        }
        for key in relation
            .foreign_keys
            .iter()
            .filter(|key| Subject::constraint(relation.id, &key.name) == *constraint)
        {
            foreign_keys::check_rows(
                work,
                relation,
                key,
                rows_with(work, relation, &key.columns, values, work.scans(relation, false))
                    .await?,
            )
            .await?;
        }
    }
    Ok(())
}

/// Refuses two different rows with the same values in an index.
fn check_unique(
    work: &Work<'_>,
    table: &Arc<TableInfo>,
    index: &Arc<TableInfo>,
    rows: Vec<RecordBatch>,
) -> Result<(), QueryError> {
    let (bound, codec, mut keys) = (work.table(table)?, codec::row_codec(index)?, BTreeSet::new());
    let Some(entries) = bound.indexes.iter().find(|it| it.index.id == index.id) else {
        return Ok(());
    };
    for row in rows.into_iter().flat_map(rows_of) {
        let row = row?;
        keys.extend(entries.of_row(&row, &bound.codec.key_of_row(&row)?)?.map(|((key, _), _)| key));
    }
    let mut before = None;
    for key in keys {
        let mut values = codec.decode_key(&key)?;
        values.truncate(index.indexed_columns().len());
        if before.as_ref() == Some(&values) {
            return Err(duplicate_entry(table, index, &key).into());
        }
        before = Some(values);
    }
    Ok(())
}
