//! Recreates a table whose rows get other keys, types or places.
//!
//! The statement's transaction copies the rows into a new table, which has a new object id, and does the
//! same for its indexes and the tables that are interleaved in it. Whatever referred to the old table
//! then refers to the new one.

use std::sync::Arc;

use datafusion::arrow::array::{Array, ArrayRef, Int64Array};
use datafusion::arrow::compute::concat;
use datafusion::arrow::record_batch::RecordBatch;
use datafusion::sql::sqlparser::ast;
use futures::TryStreamExt;
use meridian_sql_catalog::codec::{self, whole_table};
use meridian_sql_catalog::{
    CatalogSnapshot, Property, PropertyKey, SequenceInfo, Subject, TableInfo, store,
};
use meridian_sql_types::assign::assign_array;
use meridian_sql_types::{PgType, SessionFormat, SqlError, SqlState};
use meridian_txn::{Mode, TxnError};

use super::alter::select_from;
use super::backfill::add_entries;
use super::create::Place;
use super::new_index::NewIndex;
use super::{
    analyze, change_table, constraints, drop, function, index, lock_rows, properties, sequence,
    transaction, view,
};
use crate::bind::{Source, is_literal};
use crate::context::StatementContext;
use crate::error_mapping::{QueryError, sql_error, txn_error};
use crate::exec::rows::RowSet;
use crate::exec::scan::{Modes, Reads, Under};
use crate::plan::scalar::Evaluator;
use crate::plan::supplied::{Supplied, Supplies, WRITTEN};
use crate::plan::{Parameters, Scope};
use crate::query::Planned;
use crate::tablets::Transaction;
use crate::write::limit_memory;

/// What a table becomes.
pub(super) struct Rebuild {
    /// Its visible columns must be those of the old table, in the same order.
    pub(super) new: TableInfo,
    /// `None` keeps its placement or its parent.
    pub(super) place: Option<Place>,
    /// The positions of columns, each with the expression over the old row that gives its values.
    pub(super) converted: Vec<(usize, ast::Expr)>,
}

impl Rebuild {
    /// No change.
    pub(super) fn of(table: &TableInfo) -> Self {
        Self { new: table.clone(), place: None, converted: Vec::new() }
    }
}

/// Recreates a table whose catalog row is locked, and returns its new id.
pub(super) async fn rebuild(
    context: &mut StatementContext,
    table: &Arc<TableInfo>,
    how: Rebuild,
) -> Result<u64, SqlError> {
    let before = context.catalog();
    recreate(context, &before, table, how).await
}

/// `before` is the catalog in which the old table still has its ancestors.
async fn recreate(
    context: &mut StatementContext,
    before: &CatalogSnapshot,
    table: &Arc<TableInfo>,
    how: Rebuild,
) -> Result<u64, SqlError> {
    let (txn, Rebuild { mut new, place, converted }) = (transaction(context)?, how);
    let indexes: Vec<_> = before.indexes_of(table.id).cloned().collect();
    lock_rows(context, &*txn, [table].into_iter().chain(&indexes).map(AsRef::as_ref)).await?;
    properties::lock(context, &*txn, &PropertyKey::access(table.id), Mode::Update).await?;
    // From here on no other transaction changes the rows.
    change_table(context, &*txn, table, TableInfo::clone(table)).await?;
    // The ids of added columns follow from the version, so that goes on.
    (new.version, new.interleaved) = (context.catalog_changes().version_of(table), None);
    let place = match (place, before.parent(table).zip(table.interleaved)) {
        (Some(place), _) => place,
        (None, Some((parent, how))) => Place::below(parent, how.on_delete),
        (None, None) => Place::Root(index::placement(context, table).await?),
    };
    place.assign(context, &*txn, &mut new).await?;
    let id = new.id;
    new.foreign_keys
        .iter_mut()
        .filter(|key| key.parent == table.id)
        .for_each(|key| key.parent = id);
    copy_rows(context, &txn, (table, &new), &converted).await?;

    repoint(context, &*txn, table.id, id).await?;
    let (old, gone) = (context.catalog(), [std::slice::from_ref(table), &indexes].concat());
    drop::take_away(context, &*txn, before, &gone).await?;
    for (key, row) in store::rows(&new)? {
        txn.put(key, row);
    }
    context.change_catalog(|changes| changes.create(new.clone()));
    properties::hand_over(context, &*txn, &old, (table.id, id))?;
    properties::follow(context, &*txn, &new)?;
    properties::set(context, &*txn, Subject::relation(id), Property::rewritten())?;
    analyze::hand_over(context, &*txn, &old, (table.id, id))?;

    let (new, placement) = (Arc::new(new), place.of_indexes(context, id).await?);
    for was in &indexes {
        let again = NewIndex::like(&context.scope(), before, was, &new)?;
        let index = Arc::new(index::enter(context, &*txn, &new, &again, &placement, true).await?);
        properties::hand_over(context, &*txn, &old, (was.id, index.id))?;
        add_entries(context, &txn, (&new, &index), whole_table(&new), false)
            .await
            .map_err(|error| error.sql)?;
        if again.deferral.is_some() {
            constraints::validate_unique(context, &new, &index).await?;
        }
    }
    for child in before.children(table.id) {
        // Its foreign keys may have been repointed meanwhile.
        let child = context
            .catalog()
            .table_by_id(child.id)
            .cloned()
            .ok_or_else(|| SqlError::internal("the table is gone"))?;
        Box::pin(recreate(context, before, &child, Rebuild::of(&child))).await?;
    }
    Ok(id)
}

/// Makes the sequences, functions, views and foreign keys of other tables refer to the new table.
async fn repoint(
    context: &mut StatementContext,
    txn: &dyn Transaction,
    from: u64,
    to: u64,
) -> Result<(), SqlError> {
    let snapshot = context.catalog();
    for sequence in snapshot.owned_sequences(from) {
        let owner = sequence.owner.map(|(_, column, kind)| (to, column, kind));
        sequence::replace(
            context,
            txn,
            sequence,
            SequenceInfo { owner, ..SequenceInfo::clone(sequence) },
        )?;
    }
    let mut referring: Vec<_> = snapshot.references_to(from).map(|(other, _)| other).collect();
    referring.dedup_by_key(|other| other.id);
    referring.retain(|other| other.id != from);
    for other in referring {
        lock_rows(context, txn, [other.as_ref()]).await?;
        let mut changed = TableInfo::clone(other);
        changed
            .foreign_keys
            .iter_mut()
            .filter(|key| key.parent == from)
            .for_each(|key| key.parent = to);
        change_table(context, txn, other, changed).await?;
    }
    function::hand_over(context, txn, from, to)?;
    view::hand_over(context, txn, from, to)
}

async fn copy_rows(
    context: &mut StatementContext,
    txn: &Arc<dyn Transaction>,
    (from, to): (&Arc<TableInfo>, &TableInfo),
    converted: &[(usize, ast::Expr)],
) -> Result<(), SqlError> {
    let (block, mut load) = (context.block_txn().cloned(), None);
    if to.interleaved.is_none() {
        // The new table has its own tablet, which is removed unless this statement is committed. Reads
        // of earlier timestamps use the old table, or are refused.
        let range = whole_table(to);
        txn.lock(&range, context.lock_wait()).await.map_err(|error| txn_error(&error))?;
        if let Some(txn) = block.as_ref().and_then(|txn| txn.in_cluster()) {
            load = Some(txn.begin_load(&range).await.map_err(|error| txn_error(&error))?);
        }
    }
    let reads = Reads::Under(Under::new(txn, Modes::default(), context.lock_wait()));
    let wanted = (whole_table(from), (0..from.columns.len()).collect(), None);
    let mut batches = context.scan_table(from, wanted, reads).await.map_err(|error| error.sql)?;
    let codec = codec::row_codec(to)?;
    let bind = |(position, expr): &(usize, _)| {
        Ok((*position, Conversion::new(&context.scope(), from, expr)?))
    };
    let conversions = converted.iter().map(bind).collect::<Result<Vec<_>, SqlError>>()?;
    while let Some(batch) = batches.try_next().await.map_err(|error| sql_error(&error))? {
        // The transaction may have deleted all rows of a batch.
        if batch.num_rows() == 0 {
            continue;
        }
        let mut columns: Vec<ArrayRef> =
            batch.columns().iter().take(to.columns.len()).cloned().collect();
        for (position, conversion) in &conversions {
            let column = &to.columns[*position];
            let values = conversion.apply(context, txn, &batch).await.map_err(|error| error.sql)?;
            columns[*position] = assign_array(
                &values,
                conversion.pg_type,
                column.pg_type,
                &column.name,
                &context.format(),
            )?;
        }
        if columns.len() < to.columns.len() {
            let ids = context
                .resources()
                .row_ids
                .take(context.tablets().now().middle().as_micros(), batch.num_rows() as u64);
            columns.push(Arc::new(Int64Array::from_iter_values(ids)));
        }
        if let Some((column, _)) = to
            .columns
            .iter()
            .zip(&columns)
            .find(|(column, values)| !column.nullable && values.null_count() > 0)
        {
            let message = format!(
                "column \"{}\" of relation \"{}\" contains null values",
                column.name, to.name
            );
            return Err(SqlError::new(SqlState::NOT_NULL_VIOLATION, message));
        }
        let rows = {
            let encoder = codec.encoder(&columns)?;
            (0..batch.num_rows()).map(|row| (encoder.key(row), encoder.value(row))).collect()
        };
        let inserted = match &mut load {
            Some(load) => load.add(rows).await,
            None => txn.insert_all(rows),
        };
        match inserted {
            Err(TxnError::DuplicateKey { key }) => {
                let name = context.catalog().primary_key_name(from);
                let values = codec.describe_key(&key, &SessionFormat::default())?;
                return Err(SqlError::new(
                    SqlState::UNIQUE_VIOLATION,
                    format!("could not create unique index \"{name}\""),
                )
                .constraint(name)
                .detail(format!("Key {values} is duplicated.")));
            }
            inserted => inserted.map_err(|error| txn_error(&error))?,
        }
        limit_memory(context, txn.as_ref())?;
    }
    if let Some(load) = &mut load {
        load.finish().await.map_err(|error| txn_error(&error))?;
    }
    Ok(())
}

/// The USING of a column whose type changes, as a query over a batch of the old rows.
struct Conversion {
    source: Source,
    pg_type: PgType,
}

impl Conversion {
    fn new(scope: &Scope, table: &Arc<TableInfo>, expr: &ast::Expr) -> Result<Self, SqlError> {
        let scope = scope.replacing(table, Arc::new(Supplied::written(table)));
        let source = Source::new(&scope, &select_from(table, None, vec![expr.clone()], []), &[])?;
        let pg_type = if is_literal(expr) {
            PgType::Unknown
        } else {
            source.shape(&scope)?.columns[0].pg_type
        };
        Ok(Self { source, pg_type })
    }

    async fn apply(
        &self,
        context: &mut StatementContext,
        txn: &Arc<dyn Transaction>,
        rows: &RecordBatch,
    ) -> Result<ArrayRef, QueryError> {
        let (scope, none) = (Scope { fast_path: false, ..context.scope() }, Parameters::default());
        let (execution, mut requests) = context.execution();
        let evaluator = Evaluator::new(&scope, &none, &execution.routines);
        let supplies =
            Supplies::from([(WRITTEN, RowSet::of(rows.schema_ref(), vec![rows.clone()]))]);
        let planned =
            context.serve(&mut requests, Planned::new(&self.source, &evaluator, &supplies)).await?;
        let scans = || {
            execution.scans(Reads::Under(execution.under(txn, Modes::default(), execution.wait)))
        };
        let schema = Arc::clone(&planned.shape.schema);
        let batches = planned.start(&execution, &evaluator, scans)?.into_batches(&schema);
        let batches: Vec<_> = context.serve(&mut requests, batches.try_collect()).await?;
        let values = concat(&batches.iter().map(|it| it.column(0).as_ref()).collect::<Vec<_>>());
        let values = values.ok().filter(|values| values.len() == rows.num_rows());
        Ok(values.ok_or_else(|| {
            SqlError::unsupported("this expression must have one value for each row")
        })?)
    }
}
