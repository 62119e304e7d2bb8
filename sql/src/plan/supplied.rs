//! Tables whose rows an execution supplies: the rows that a statement has written, and the results of
//! the parts of a WITH. A plan names only their slot, so it can be cached.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;

use datafusion::arrow::array::Int64Array;
use datafusion::arrow::compute::cast;
use datafusion::arrow::datatypes::{DataType, Field, FieldRef, SchemaRef};
use datafusion::catalog::{Session, TableProvider};
use datafusion::common::tree_node::Transformed;
use datafusion::common::{Result, internal_err};
use datafusion::datasource::{MemTable, provider_as_source, source_as_provider};
use datafusion::logical_expr::{Expr, LogicalPlan, TableSource, TableType};
use datafusion::physical_plan::ExecutionPlan;
use datafusion::sql::sqlparser::ast;
use futures::future::BoxFuture;
use meridian_sql_catalog::{TableInfo, codec};
use meridian_sql_parser::build;
use meridian_sql_parser::walk::visit_expressions_mut;

use super::Scope;
use crate::exec::rows::{RowSet, batch_of, nullable};
use crate::tree::PlanTree;

/// The schema in which these tables are found.
pub(super) const SCHEMA: &str = "\u{1}supplied";
/// The column that numbers their rows.
pub(crate) const ROW_NUMBER: &str = "\u{1}number";

/// The rows of one execution, by slot.
pub(crate) type Supplies = BTreeMap<usize, RowSet>;
/// The slot of the rows that the current part of a statement writes.
pub(crate) const WRITTEN: usize = 0;
/// The first slot for the results of subqueries that lock rows.
pub(crate) const SUBQUERIES: usize = 1 << 24;
/// The first slot for the rows that a recheck reads, one for each [marked table](super::row_marks).
pub(crate) const RECHECKED: usize = 2 << 24;

/// Consecutive columns of the rows in a slot.
#[derive(Clone, Debug)]
pub(crate) struct Supplied {
    pub(crate) slot: usize,
    /// The position of its first column in those rows.
    pub(crate) first: usize,
    schema: SchemaRef,
    /// Whether its last column is [`ROW_NUMBER`].
    pub(crate) is_numbered: bool,
}

impl Supplied {
    pub(crate) fn new(slot: usize, first: usize, fields: &[FieldRef]) -> Self {
        Self { slot, first, schema: nullable(fields), is_numbered: false }
    }

    /// The visible columns of the written rows of a table.
    pub(crate) fn written(table: &TableInfo) -> Self {
        Self::new(WRITTEN, 0, codec::shown_schema(table).fields())
    }

    pub(crate) fn numbered(self) -> Self {
        let number = Arc::new(Field::new(ROW_NUMBER, DataType::Int64, false));
        Self {
            schema: nullable(self.schema.fields().iter().chain([&number])),
            is_numbered: true,
            ..self
        }
    }

    pub(crate) fn behind(source: &Arc<dyn TableSource>) -> Option<Self> {
        source_as_provider(source).ok()?.downcast_ref().cloned()
    }

    fn filled(&self, supplies: &Supplies) -> Result<MemTable> {
        let (mut batches, mut numbers) = (Vec::new(), 0..);
        let fields =
            &self.schema.fields()[..self.schema.fields().len() - usize::from(self.is_numbered)];
        for batch in
            supplies.get(&self.slot).cloned().map_or(Ok(Vec::new()), RowSet::into_batches)?
        {
            let columns = batch.columns()[self.first..].iter().zip(fields);
            let mut columns = columns
                .map(|(it, field)| cast(it, field.data_type()))
                .collect::<Result<Vec<_>, _>>()?;
            if self.is_numbered {
                columns.push(Arc::new(Int64Array::from_iter_values(
                    numbers.by_ref().take(batch.num_rows()),
                )));
            }
            batches.push(batch_of(&self.schema, columns, batch.num_rows())?);
        }
        MemTable::try_new(Arc::clone(&self.schema), vec![batches])
    }
}

/// A plan that reads the rows of one execution.
pub(crate) fn with_supplies(plan: LogicalPlan, supplies: &Supplies) -> Result<LogicalPlan> {
    let filled = plan.rewrite_all_up(|mut node| {
        if let LogicalPlan::TableScan(scan) = &mut node
            && let Some(table) = Supplied::behind(&scan.source)
        {
            scan.source = provider_as_source(Arc::new(table.filled(supplies)?));
            return Ok(Transformed::yes(node));
        }
        Ok(Transformed::no(node))
    });
    Ok(filled?.data)
}

impl Scope {
    /// Adds a table to the scope under an internal name, and returns an item of FROM that reads it.
    pub(crate) fn supply(
        &mut self,
        name: &str,
        alias: &str,
        table: Arc<dyn TableProvider>,
    ) -> ast::TableWithJoins {
        *self = self.placing((SCHEMA, name), table);
        build::relation(build::name([SCHEMA, name]), Some(build::quoted(alias)))
    }
}

/// Removes the schemas from the names of columns, because a supplied table is known only by its alias.
pub(crate) fn without_schemas(syntax: &mut impl ast::VisitMut) {
    let _: ControlFlow<()> = visit_expressions_mut(syntax, |expr| {
        if let ast::Expr::CompoundIdentifier(path) = expr {
            path.drain(..path.len().saturating_sub(2));
        }
        ControlFlow::Continue(())
    });
}

impl TableProvider for Supplied {
    fn schema(&self) -> SchemaRef {
        Arc::clone(&self.schema)
    }

    fn table_type(&self) -> TableType {
        TableType::Base
    }

    fn scan<'s: 'f, 'a: 'f, 'b: 'f, 'c: 'f, 'f>(
        &'s self,
        _: &'a dyn Session,
        _: Option<&'b [usize]>,
        _: &'c [Expr],
        _: Option<usize>,
    ) -> BoxFuture<'f, Result<Arc<dyn ExecutionPlan>>> {
        Box::pin(std::future::ready(internal_err!("no rows were supplied for slot {}", self.slot)))
    }
}
