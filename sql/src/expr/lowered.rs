//! An expression that is evaluated for one row, or for many at once.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::sync::Arc;

use datafusion::arrow::array::{ArrayRef, RecordBatch, RecordBatchOptions, new_null_array};
use datafusion::arrow::datatypes::{DataType, Field, FieldRef, Schema, SchemaRef};
use datafusion::common::{Result, ScalarValue};
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_expr::expressions::Column;
use datafusion::physical_expr::utils::collect_columns;
use datafusion::physical_expr_common::physical_expr::is_volatile;
use meridian_sql_functions::arithmetic::checked::checked;

use super::inputs::{Input, Inputs};
use super::row::{Row, RowExpr, column_of};

/// From this number of rows on, a batch is faster than single rows.
pub(crate) const MANY_ROWS: usize = 16;

/// An input of more bytes is not copied for all rows of a batch.
const LARGEST_INPUT: usize = 4 << 10;

/// A row expression, with the physical expression that it was lowered from.
///
/// The methods for many rows return `None` if the expression is volatile or fails. The caller then goes
/// row by row, so that calls and errors come in PostgreSQL's order.
#[derive(Debug)]
pub(crate) struct Lowered {
    pub(crate) row: RowExpr,
    /// Whether it calls no routine.
    is_immediate: bool,
    physical: Arc<dyn PhysicalExpr>,
    /// The columns of a row, and then one for each input.
    schema: SchemaRef,
    inputs: Vec<Input>,
}

impl Lowered {
    pub(crate) fn new(
        physical: Arc<dyn PhysicalExpr>,
        schema: SchemaRef,
        inputs: Vec<Input>,
    ) -> Result<Self> {
        let row = RowExpr::lower(&physical, &schema, &inputs)?;
        Ok(Self { is_immediate: row.is_immediate(usize::MAX), row, physical, schema, inputs })
    }

    /// Its value for one row.
    pub(crate) async fn evaluate(
        &self,
        row: &[ScalarValue],
        inputs: &Inputs,
    ) -> Result<ScalarValue> {
        if self.is_immediate {
            return self.row.evaluate_immediately(row, inputs).map(Cow::into_owned);
        }
        self.row.compute(row, inputs).await
    }

    pub(crate) fn of_rows(&self, rows: &[Row], inputs: &Inputs) -> Option<ArrayRef> {
        self.of_many(rows.len(), inputs, |at, of| {
            column_of(rows.iter().map(|row| row[at].clone()).collect(), of).ok()
        })
    }

    pub(crate) fn of_columns(
        &self,
        columns: &[ArrayRef],
        rows: usize,
        inputs: &Inputs,
    ) -> Option<ArrayRef> {
        match self.row {
            RowExpr::Column(at) => columns.get(at).cloned(),
            _ => self.of_many(rows, inputs, |at, _| columns.get(at).cloned()),
        }
    }

    fn of_many(
        &self,
        rows: usize,
        inputs: &Inputs,
        column: impl Fn(usize, &DataType) -> Option<ArrayRef>,
    ) -> Option<ArrayRef> {
        if is_volatile(&self.physical) {
            return None;
        }
        let used: BTreeSet<_> = collect_columns(&self.physical).iter().map(Column::index).collect();
        let fields = self.schema.fields();
        let values = |(at, field): (usize, &FieldRef)| match at
            .checked_sub(fields.len() - self.inputs.len())
        {
            _ if !used.contains(&at) => Some(new_null_array(field.data_type(), rows)),
            Some(place) => column_of(
                vec![
                    inputs.get(self.inputs[place]).ok().filter(|it| it.size() <= LARGEST_INPUT)?;
                    rows
                ],
                field.data_type(),
            )
            .ok(),
            None => column(at, field.data_type()),
        };
        let columns = fields.iter().enumerate().map(values).collect::<Option<_>>()?;
        let fields: Vec<_> = fields.iter().map(|it| Field::clone(it).with_nullable(true)).collect();
        let options = RecordBatchOptions::new().with_row_count(Some(rows));
        let batch =
            RecordBatch::try_new_with_options(Arc::new(Schema::new(fields)), columns, &options)
                .ok()?;
        checked(Arc::clone(&self.physical)).ok()?.evaluate(&batch).ok()?.into_array(rows).ok()
    }
}
