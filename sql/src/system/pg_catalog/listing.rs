//! A scan of a system catalog. The transaction depends only on the rows and columns that the scan
//! returns, so that a test whether one table exists does not conflict with the creation of another.

use std::sync::Arc;

use datafusion::arrow::array::{RecordBatch, RecordBatchOptions};
use datafusion::arrow::compute::filter_record_batch;
use datafusion::arrow::compute::kernels::cmp::eq;
use datafusion::common::{DataFusionError, Result, ScalarValue};
use datafusion::datasource::memory::MemorySourceConfig;
use datafusion::logical_expr::{BinaryExpr, Expr, Operator};
use datafusion::physical_plan::ExecutionPlan;
use meridian_sql_types::error::external;
use meridian_sql_types::value;

use super::definition::Definition;
use super::rows::Row;
use super::state::{CatalogState, SessionInfo};
use super::{information_schema, rows};
use crate::exec::scan::sequences::{Positions, SequenceScanExec};

const LAST_VALUE: &str = "last_value";

/// The part of a system catalog that a query needs.
pub(super) struct Listing {
    definition: &'static Definition,
    /// Positions of columns, and the values that they must have.
    conditions: Vec<(usize, ScalarValue)>,
    projection: Option<Vec<usize>>,
}

/// The position of the column and the other operand, if a filter is `column = constant`.
pub(super) fn equality<'e>(definition: &Definition, filter: &'e Expr) -> Option<(usize, &'e Expr)> {
    let Expr::BinaryExpr(BinaryExpr { left, op: Operator::Eq, right }) = filter else {
        return None;
    };
    let (position, field) = definition.arrow.column_with_name(&left.try_as_col()?.name)?;
    let is_constant = matches!(**right, Expr::Literal(..) | Expr::Placeholder(_));
    (is_constant && !field.data_type().is_nested()).then_some((position, right))
}

impl Listing {
    pub(super) fn new(
        definition: &'static Definition,
        filters: &[Expr],
        projection: Option<&[usize]>,
    ) -> Self {
        let conditions = filters.iter().filter_map(|filter| {
            let (position, operand) = equality(definition, filter)?;
            let value = operand.as_literal()?;
            let has_same_type = value.data_type() == *definition.arrow.field(position).data_type();
            has_same_type.then(|| (position, value.clone()))
        });
        Self {
            definition,
            conditions: conditions.collect(),
            projection: projection.map(<[usize]>::to_vec),
        }
    }

    pub(super) async fn plan(self, state: &CatalogState) -> Result<Arc<dyn ExecutionPlan>> {
        let definition = self.definition;
        let make = match definition.schema {
            "information_schema" => information_schema::of(definition.name),
            _ => rows::of(definition.name),
        };
        if let Some(make) = make.filter(|_| definition.name == "pg_sequences")
            && self.needs(LAST_VALUE)
        {
            return self.with_last_values(state, make(state, definition));
        }
        in_memory(self.read(state, make).await?)
    }

    /// Adds each sequence's last value to the rows of `pg_sequences`, if the role may know it.
    fn with_last_values(
        self,
        state: &CatalogState,
        rows: Vec<Row>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        let (Some(tablets), Some(numbers)) = (&state.tablets, &state.session.numbers.0) else {
            return in_memory(self.select(&rows)?);
        };
        let (mut places, mut of) = (Vec::new(), Vec::new());
        for (place, (row, sequence)) in rows.iter().zip(state.snapshot.sequences()).enumerate() {
            // Each value is a request to the system tablet.
            let is_wanted = self.has_condition(LAST_VALUE)
                || self.select(std::slice::from_ref(row))?.num_rows() > 0;
            if is_wanted
                && state.authority.iter().all(|it| it.require_on_sequence(sequence, "Ur").is_ok())
            {
                places.push(place);
                of.push((Arc::clone(sequence), state.snapshot.sequence_generation(sequence.id)));
            }
        }
        let (sequences, tablets) = (Arc::clone(&numbers.shared), Arc::clone(tablets));
        let schema = self.select(&[])?.schema();
        Ok(SequenceScanExec::plan(Positions { of, sequences, tablets }, schema, move |positions| {
            let mut rows = rows.clone();
            for (place, position) in places.iter().zip(positions) {
                let value = position.taken.then_some(position.last);
                self.definition.set(&mut rows[*place], [(LAST_VALUE, value.into())]);
            }
            self.select(&rows)
        }))
    }

    async fn read(self, state: &CatalogState, make: Option<rows::Rows>) -> Result<RecordBatch> {
        let definition = self.definition;
        let rows = match make {
            Some(make)
                if !matches!(
                    definition.name,
                    "pg_cursors" | "pg_prepared_statements" | "pg_stat_statements"
                ) =>
            {
                return self.read_repeatably(state, make);
            }
            Some(make) => make(state, definition),
            None if definition.name == rows::labels::RELATION => {
                rows::labels::rows(state, definition).await.map_err(external)?
            }
            None if definition.name == rows::activity::RELATION => {
                rows::activity::rows(state, definition).await
            }
            None if definition.name == rows::locks::RELATION => {
                rows::locks::rows(state, definition).await
            }
            None => Vec::new(),
        };
        self.select(&rows)
    }

    fn has_condition(&self, column: &str) -> bool {
        self.conditions.iter().any(|(at, _)| self.definition.columns[*at].name == column)
    }

    fn needs(&self, column: &str) -> bool {
        self.projection
            .as_ref()
            .is_none_or(|all| all.iter().any(|at| self.definition.columns[*at].name == column))
    }

    /// Leaves the listing in the read set, which repeats it when the catalog changes.
    fn read_repeatably(self, state: &CatalogState, make: rows::Rows) -> Result<RecordBatch> {
        // Cursors refer to the read set, which would then never be freed.
        let (cursors, numbers) = Default::default();
        let session =
            Arc::new(SessionInfo { numbers, cursors, ..SessionInfo::clone(&state.session) });
        let (views, temporary_schema) = (Arc::clone(&state.views), state.temporary_schema.clone());
        let (version, changes) = (state.snapshot.version, Arc::clone(&state.changes));
        let batch = state.snapshot.listing(move |snapshot| {
            let mut snapshot = Arc::new(snapshot.clone());
            if snapshot.version != version {
                snapshot = changes.over(&snapshot, || version);
            }
            let mut state = CatalogState::new(snapshot, Arc::clone(&session), Arc::clone(&views));
            state.temporary_schema.clone_from(&temporary_schema);
            self.select(&make(&state, self.definition)).map_err(|error| error.to_string())
        });
        batch.map_err(DataFusionError::Internal)
    }

    fn select(&self, rows: &[Row]) -> Result<RecordBatch> {
        let schema = Arc::clone(&self.definition.arrow);
        let arrays = schema.fields().iter().enumerate().map(|(position, field)| {
            value::array(field.data_type(), rows.iter().map(|row| &row[position]))
        });
        let (arrays, options) =
            (arrays.collect(), RecordBatchOptions::new().with_row_count(Some(rows.len())));
        let mut batch = RecordBatch::try_new_with_options(schema, arrays, &options)?;
        for (position, value) in &self.conditions {
            batch =
                filter_record_batch(&batch, &eq(batch.column(*position), &value.to_scalar()?)?)?;
        }
        match &self.projection {
            Some(columns) => Ok(batch.project(columns)?),
            None => Ok(batch),
        }
    }
}

fn in_memory(batch: RecordBatch) -> Result<Arc<dyn ExecutionPlan>> {
    let schema = batch.schema();
    Ok(MemorySourceConfig::try_new_exec(&[vec![batch]], schema, None)?)
}
