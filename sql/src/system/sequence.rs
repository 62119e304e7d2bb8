//! A sequence as a table of one row. As in PostgreSQL, it is read outside of the transaction.

use std::sync::Arc;

use datafusion::arrow::array::{ArrayRef, BooleanArray, Int64Array, RecordBatch};
use datafusion::arrow::datatypes::{Schema, SchemaRef};
use datafusion::catalog::{Session, TableProvider};
use datafusion::common::Result;
use datafusion::datasource::TableType;
use datafusion::datasource::memory::MemorySourceConfig;
use datafusion::logical_expr::Expr;
use datafusion::physical_plan::ExecutionPlan;
use meridian_sql_catalog::SequenceInfo;
use meridian_sql_types::PgType;
use meridian_sql_types::error::external;
use meridian_truetime_macros::async_impl;

use crate::tablets::Tablets;
use crate::tablets::sequences::Sequences;

pub(crate) const COLUMNS: [(&str, PgType); 3] =
    [("last_value", PgType::Int8), ("log_cnt", PgType::Int8), ("is_called", PgType::Bool)];

pub(crate) fn relation(
    (sequence, generation): (&Arc<SequenceInfo>, u64),
    sequences: &Arc<Sequences>,
    tablets: &Arc<dyn Tablets>,
) -> Arc<dyn TableProvider> {
    Arc::new(Relation {
        sequence: Arc::clone(sequence),
        generation,
        sequences: Arc::clone(sequences),
        tablets: Arc::clone(tablets),
    })
}

#[derive(Debug)]
struct Relation {
    sequence: Arc<SequenceInfo>,
    generation: u64,
    sequences: Arc<Sequences>,
    tablets: Arc<dyn Tablets>,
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
        projection: Option<&Vec<usize>>,
        _: &[Expr],
        _: Option<usize>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        let position = self
            .sequences
            .position(&*self.tablets, (&self.sequence, self.generation))
            .await
            .map_err(external)?;
        let number = |value| Arc::new(Int64Array::from(vec![value])) as ArrayRef;
        let columns = vec![
            number(position.last),
            number(0),
            Arc::new(BooleanArray::from(vec![position.taken])),
        ];
        let batches = [vec![RecordBatch::try_new(self.schema(), columns)?]];
        Ok(MemorySourceConfig::try_new_exec(&batches, self.schema(), projection.cloned())?)
    }
}
