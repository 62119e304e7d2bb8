//! A sequence as a table of one row. As in PostgreSQL, it is read outside of the transaction.

use std::sync::Arc;

use datafusion::arrow::array::{ArrayRef, BooleanArray, Int64Array, RecordBatch};
use datafusion::arrow::datatypes::{Schema, SchemaRef};
use datafusion::catalog::{Session, TableProvider};
use datafusion::common::{Result, project_schema};
use datafusion::datasource::TableType;
use datafusion::logical_expr::Expr;
use datafusion::physical_plan::ExecutionPlan;
use meridian_sql_catalog::{Position, SequenceInfo};
use meridian_sql_types::PgType;
use meridian_truetime_macros::async_impl;

use crate::exec::scan::sequences::{Positions, SequenceScanExec};
use crate::tablets::Tablets;
use crate::tablets::sequences::Sequences;

pub(crate) const COLUMNS: [(&str, PgType); 3] =
    [("last_value", PgType::Int8), ("log_cnt", PgType::Int8), ("is_called", PgType::Bool)];

pub(crate) fn relation(
    (sequence, generation): (&Arc<SequenceInfo>, u64),
    sequences: &Arc<Sequences>,
    tablets: &Arc<dyn Tablets>,
) -> Arc<dyn TableProvider> {
    let positions = Positions {
        of: vec![(Arc::clone(sequence), generation)],
        sequences: Arc::clone(sequences),
        tablets: Arc::clone(tablets),
    };
    Arc::new(Relation { positions })
}

#[derive(Debug)]
struct Relation {
    positions: Positions,
}

#[async_impl]
impl TableProvider for Relation {
    fn schema(&self) -> SchemaRef {
        Arc::new(Schema::new(COLUMNS.map(|(name, pg_type)| pg_type.field(name, false)).to_vec()))
    }

    fn table_type(&self) -> TableType {
        TableType::View
    }

    async fn scan(
        &self,
        _: &dyn Session,
        projection: Option<&[usize]>,
        _: &[Expr],
        _: Option<usize>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        let positions = self.positions.clone();
        let (all, projection) = (self.schema(), projection.map(<[usize]>::to_vec));
        let schema = project_schema(&all, projection.as_ref())?;
        Ok(SequenceScanExec::plan(positions, schema, move |positions| {
            let numbers = |of: fn(&Position) -> i64| {
                Arc::new(positions.iter().map(of).collect::<Int64Array>()) as ArrayRef
            };
            let taken: BooleanArray = positions.iter().map(|it| Some(it.taken)).collect();
            let columns = vec![numbers(|it| it.last), numbers(|_| 0), Arc::new(taken)];
            let batch = RecordBatch::try_new(Arc::clone(&all), columns)?;
            Ok(match &projection {
                Some(columns) => batch.project(columns)?,
                None => batch,
            })
        }))
    }
}
