//! The scan of a compiled query.
//!
//! If the conditions are equalities on the whole primary key, an execution only encodes that key.
//! Otherwise it binds the conditions, and chooses the ranges and the index as the general path does.

use std::sync::Arc;

use datafusion::arrow::datatypes::DataType;
use datafusion::common::{DFSchemaRef, Result, ScalarValue};
use datafusion::logical_expr::expr_rewriter::unnormalize_cols;
use datafusion::logical_expr::physical_planning_context::PhysicalPlanningContext;
use datafusion::logical_expr::simplify::SimplifyContext;
use datafusion::logical_expr::utils::split_conjunction;
use datafusion::logical_expr::{BinaryExpr, Expr, LogicalPlan, Operator, TableScan};
use datafusion::physical_expr::{PhysicalSortExpr, create_physical_sort_exprs};
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::sort_pushdown::SortOrderPushdownResult;
use futures::StreamExt;
use meridian_sql_catalog::{TableInfo, codec};
use meridian_sql_types::row::RowCodec;
use meridian_sql_types::{PgType, error};
use meridian_storage::KeyRange;

use super::inputs::{Input, Inputs};
use crate::error_mapping::ReadError;
use crate::exec::scan::operator::{self, Batches, Scan, Visits, external};
use crate::exec::scan::provider::locate;
use crate::exec::scan::{ScanContext, ScanExec, TabletTable, tablet_provider};
use crate::plan::Scope;
use crate::plan::optimizer::simplify::{input_schema, simplify};
use crate::plan::template::is_simplified;
use crate::tablets::Tablets;

/// A scan whose conditions have placeholders.
#[derive(Debug)]
pub(super) struct TableRead {
    provider: Arc<TabletTable>,
    projection: Vec<usize>,
    filters: Vec<Expr>,
    /// The columns that the filters can name.
    schema: DFSchemaRef,
    fetch: Option<usize>,
    key: Option<WholeKey>,
    /// The order that the rows must come in, and how many are wanted.
    order: Option<(Vec<PhysicalSortExpr>, Option<usize>)>,
}

/// A scan whose tablets are known.
pub(crate) enum Located {
    /// At most one row, by its primary key.
    Key(Scan),
    Ranges(Box<ScanExec>),
}

impl Located {
    pub(super) fn read(
        self,
        tablets: &Arc<dyn Tablets>,
        statement: Arc<ScanContext>,
    ) -> Result<Batches> {
        match self {
            Self::Key(scan) => {
                Ok(operator::read(scan, Arc::clone(tablets), statement, Visits::default()))
            }
            Self::Ranges(scan) => Ok(scan.cooperatively(scan.batches(statement)?).boxed()),
        }
    }
}

impl TableRead {
    /// Compiles a scan of a stored table, with or without a sort above it.
    pub(super) fn new(scope: &Scope, plan: &LogicalPlan) -> Result<Option<Self>> {
        match plan {
            LogicalPlan::SubqueryAlias(alias) => Self::new(scope, &alias.input),
            LogicalPlan::TableScan(scan) => Self::of_scan(scan, input_schema(plan)?.into()),
            LogicalPlan::Sort(sort)
                if sort.expr.iter().all(|by| by.expr.try_as_col().is_some()) =>
            {
                let context = PhysicalPlanningContext::default();
                let (schema, properties) = (sort.input.schema(), scope.properties());
                let order = create_physical_sort_exprs(&sort.expr, schema, &properties, &context)?;
                let read = Self::new(scope, &sort.input)?.filter(|read| read.order.is_none());
                Ok(read.map(|read| Self { order: Some((order, sort.fetch)), ..read }))
            }
            _ => Ok(None),
        }
    }

    fn of_scan(scan: &TableScan, schema: DFSchemaRef) -> Result<Option<Self>> {
        let Some(provider) = tablet_provider(&scan.source) else { return Ok(None) };
        let all = || (0..scan.source.schema().fields().len()).collect();
        let projection = scan.projection.clone().unwrap_or_else(all);
        // The provider does not know what the query calls its table.
        let filters = unnormalize_cols(scan.filters.iter().cloned());
        let codec = codec::row_codec(provider.table()).map_err(error::external)?;
        let key = WholeKey::of(provider.table(), codec, &filters);
        let (fetch, order) = (scan.fetch, None);
        Ok(Some(Self { provider, projection, filters, schema, fetch, key, order }))
    }

    /// Finds the tablets to read. Returns `None` if the rows would have to be sorted.
    pub(super) async fn locate(
        &self,
        scope: &Scope,
        inputs: &Inputs<'_>,
    ) -> Result<Option<Located>> {
        if let Some(key) = self.key.as_ref().and_then(|key| key.encode(inputs)) {
            let parts = locate(scope.resources.tablets.as_ref(), vec![KeyRange::point(key)]).await;
            return Ok(Some(Located::Key(Scan {
                table: Arc::clone(self.provider.table()),
                parts: parts.map_err(|error| external(ReadError::Txn(error)))?,
                projection: self.projection.clone(),
                filters: Vec::new(),
                partial: None,
                limit: self.fetch.into_iter().chain(self.order.as_ref().and_then(|it| it.1)).min(),
                reverse: false,
            })));
        }
        let filters = self.bound_filters(scope, inputs)?;
        let scan = self.provider.read(Some(&self.projection), &filters, self.fetch, scope.past);
        let scan = Box::pin(scan).await?;
        let Some((order, fetch)) = &self.order else {
            return Ok(Some(Located::Ranges(Box::new(scan))));
        };
        let SortOrderPushdownResult::Exact { inner } = scan.try_pushdown_sort(order)? else {
            return Ok(None);
        };
        let ordered = if fetch.is_some() { inner.with_fetch(*fetch) } else { Some(inner) };
        let ordered = ordered.and_then(|plan| plan.downcast_ref::<ScanExec>().cloned());
        Ok(ordered.map(|scan| Located::Ranges(Box::new(scan))))
    }

    fn bound_filters(&self, scope: &Scope, inputs: &Inputs<'_>) -> Result<Vec<Expr>> {
        let bound = |filter: &Expr| {
            let filter = inputs.bind(filter.clone())?;
            if is_simplified(&filter) {
                return Ok(filter);
            }
            let context = SimplifyContext::builder()
                .with_schema(Arc::clone(&self.schema))
                .with_config_options(Arc::clone(scope.session.config_options()))
                .build();
            Ok(simplify(filter, &context)?.data)
        };
        self.filters.iter().map(bound).collect()
    }
}

/// A value for each column of the primary key.
#[derive(Debug)]
struct WholeKey {
    codec: RowCodec,
    values: Vec<(Operand, DataType)>,
}

#[derive(Clone, Debug)]
enum Operand {
    Constant(ScalarValue),
    Input(Input),
}

impl WholeKey {
    /// The key that the filters fix, if they say nothing else.
    fn of(table: &TableInfo, codec: RowCodec, filters: &[Expr]) -> Option<Self> {
        let mut values = vec![None; table.primary_key.len()];
        for filter in filters.iter().flat_map(split_conjunction) {
            let Expr::BinaryExpr(BinaryExpr { left, op: Operator::Eq, right }) = filter else {
                return None;
            };
            let (column, value) =
                if left.any_column_refs() { (left, right) } else { (right, left) };
            let name = &without_widening(column, table).try_as_col()?.name;
            let (place, column) =
                table.key_columns().enumerate().find(|(_, it)| it.name == *name)?;
            let value = match without_widening(value, table) {
                Expr::Literal(value, _) => Operand::Constant(value.clone()),
                Expr::Placeholder(placeholder) => Operand::Input(Input::of(placeholder).ok()?),
                _ => return None,
            };
            let value = (value, column.pg_type.arrow_type());
            if !is_equal_by_bytes(column.pg_type) || values[place].replace(value).is_some() {
                return None;
            }
        }
        Some(Self { codec, values: values.into_iter().collect::<Option<_>>()? })
    }

    /// Returns `None` if a value is NULL or not one of its column's type.
    fn encode(&self, inputs: &Inputs<'_>) -> Option<Vec<u8>> {
        let value = |(operand, of): &(Operand, DataType)| match operand {
            Operand::Constant(value) => converted(value, of),
            Operand::Input(input) => converted(inputs.get(*input).ok()?.as_ref(), of),
        };
        let values: Vec<_> = self.values.iter().map(value).collect::<Option<_>>()?;
        self.codec.key_of(&values).ok()
    }
}

/// The operand of a cast from an integer to a wider one, or else the expression itself.
fn without_widening<'e>(expr: &'e Expr, table: &TableInfo) -> &'e Expr {
    let Expr::Cast(cast) = expr else { return expr };
    let from = match cast.expr.as_ref() {
        Expr::Column(column) => {
            table.position(&column.name).map(|at| table.columns[at].pg_type.arrow_type())
        }
        Expr::Placeholder(placeholder) => {
            placeholder.field.as_ref().map(|it| it.data_type().clone())
        }
        _ => None,
    };
    let to = cast.field.data_type();
    let widens = from.is_some_and(|from| {
        from.is_signed_integer()
            && to.is_signed_integer()
            && from.primitive_width() <= to.primitive_width()
    });
    if widens { &cast.expr } else { expr }
}

/// Whether two values of a type are equal exactly if their keys are the same bytes.
fn is_equal_by_bytes(of: PgType) -> bool {
    use PgType::{Bool, Date, Int2, Int4, Int8, Text, Timestamp, Timestamptz, Uuid, Varchar};
    matches!(
        of,
        Int2 | Int4 | Int8 | Text | Varchar(_) | Uuid | Bool | Date | Timestamp | Timestamptz
    )
}

fn converted(value: &ScalarValue, to: &DataType) -> Option<ScalarValue> {
    let number: i64 = match *value {
        ScalarValue::Int16(number) => number?.into(),
        ScalarValue::Int32(number) => number?.into(),
        ScalarValue::Int64(number) => number?,
        _ => return (!value.is_null() && value.data_type() == *to).then(|| value.clone()),
    };
    match to {
        DataType::Int16 => i16::try_from(number).ok().map(ScalarValue::from),
        DataType::Int32 => i32::try_from(number).ok().map(ScalarValue::from),
        DataType::Int64 => Some(number.into()),
        _ => None,
    }
}
