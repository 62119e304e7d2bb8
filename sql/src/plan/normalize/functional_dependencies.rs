//! Hides the functional dependencies that DataFusion tracks wrongly.
//!
//! - After grouping a join, it assumes that the key of one table determines all columns.
//! - It assumes that a key stays unique after an array is unnested.
//!
//! It then sorts, groups and removes duplicates by too few columns. So tables lose their keys once
//! GROUP BY has been validated. Where groups are joined or multiplied again, their columns pass
//! through an identity function that hides their origin.
//!
//! Source: `aggregate_functional_dependencies` in `datafusion-common`, `Unnest::try_new` in
//! `datafusion-expr`.

use std::collections::BTreeSet;
use std::sync::{Arc, LazyLock};

use datafusion::arrow::datatypes::{DataType, FieldRef};
use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNodeRecursion};
use datafusion::common::{Result, internal_err};
use datafusion::datasource::provider_as_source;
use datafusion::logical_expr::expr::ScalarFunction;
use datafusion::logical_expr::{
    Aggregate, ColumnarValue, Expr, LogicalPlan, Projection, ReturnFieldArgs, ScalarFunctionArgs,
    ScalarUDF, ScalarUDFImpl, Signature, TableScan, TableScanBuilder, Volatility,
};

use crate::exec::scan::tablet_provider;
use crate::rewrite::tags::SAME;
use crate::tree::{PlanTree, Tree};

/// The plan of a query, with tables that have no keys if it joins or multiplies their rows.
pub(crate) fn forgotten(plan: LogicalPlan) -> Result<LogicalPlan> {
    let mut joins = false;
    plan.apply_with_subqueries(|node| {
        joins |= matches!(node, LogicalPlan::Join(_) | LogicalPlan::Unnest(_));
        Ok(if joins { TreeNodeRecursion::Stop } else { TreeNodeRecursion::Continue })
    })?;
    if !joins {
        return Ok(plan);
    }
    plan.rewrite_all_up(|node| {
        let node = match node {
            LogicalPlan::TableScan(scan) => match tablet_provider(&scan.source) {
                Some(table) => {
                    let source = provider_as_source(Arc::new(table.without_key()));
                    let scan = TableScanBuilder::from(TableScan { source, ..scan });
                    LogicalPlan::TableScan(scan.build()?)
                }
                None => LogicalPlan::TableScan(scan),
            },
            other => other.recompute_schema()?,
        };
        Ok(Transformed::yes(node))
    })
    .data()
}

/// Hides the keys of a subquery or WITH query that unnests an array, as soon as it is planned.
/// DataFusion adds the columns that seem to follow from a key to a GROUP BY of that key.
pub(crate) fn without_unnested_keys(plan: LogicalPlan) -> Result<LogicalPlan> {
    if !plan.schema().functional_dependencies().is_empty()
        && plan.any_node(|node| Ok(matches!(node, LogicalPlan::Unnest(_))))?
    {
        return without_keys(plan);
    }
    Ok(plan)
}

/// Whether rows are grouped by a key, as far as DataFusion knows, and perhaps by more.
fn groups_by_key(plan: &LogicalPlan) -> bool {
    match plan {
        LogicalPlan::Aggregate(Aggregate { input, group_expr, .. }) => {
            let groups: BTreeSet<String> =
                group_expr.iter().map(|group| group.schema_name().to_string()).collect();
            let columns = input.schema().field_names();
            let mut keys = input.schema().functional_dependencies().iter();
            keys.any(|key| key.source_indices.iter().all(|at| groups.contains(&columns[*at])))
        }
        LogicalPlan::Distinct(distinct) => {
            !distinct.input().schema().functional_dependencies().is_empty()
        }
        _ => false,
    }
}

/// Hides the keys of groups where they are no longer unique; `grouped` if rows are grouped by one above.
pub(crate) fn hidden(plan: LogicalPlan, grouped: bool) -> Result<LogicalPlan> {
    let grouped = grouped || groups_by_key(&plan);
    let repeats = match &plan {
        LogicalPlan::Unnest(_) => true,
        LogicalPlan::Join(_) => grouped,
        _ => false,
    };
    let plan = plan.rewrite_children(|child| {
        let child = hidden(child, grouped)?;
        if !repeats || child.schema().functional_dependencies().is_empty() {
            return Ok(Transformed::no(child));
        }
        without_keys(child).map(Transformed::yes)
    })?;
    let plan = plan.map_data(LogicalPlan::recompute_schema)?;
    plan.data.rewrite_subqueries(|query| hidden(query, false).map(Transformed::yes)).data()
}

fn without_keys(plan: LogicalPlan) -> Result<LogicalPlan> {
    let schema = plan.schema();
    let keys = schema.functional_dependencies().iter();
    let keys: BTreeSet<usize> = keys.flat_map(|key| key.source_indices.iter().copied()).collect();
    let columns = schema.columns().into_iter().enumerate().map(|(position, column)| {
        let (relation, name) = (column.relation.clone(), column.name.clone());
        match keys.contains(&position) {
            true => {
                let call = ScalarFunction::new_udf(function(), vec![Expr::Column(column)]);
                Expr::ScalarFunction(call).alias_qualified(relation, name)
            }
            false => Expr::Column(column),
        }
    });
    Projection::try_new(columns.collect(), Arc::new(plan)).map(LogicalPlan::Projection)
}

static FUNCTION: LazyLock<Arc<ScalarUDF>> = LazyLock::new(|| {
    let signature = Signature::variadic_any(Volatility::Immutable);
    Arc::new(ScalarUDF::from(Same { signature }))
});

/// Returns its first argument. A second one only changes the name of the call.
pub(crate) fn function() -> Arc<ScalarUDF> {
    Arc::clone(&FUNCTION)
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct Same {
    signature: Signature,
}

impl ScalarUDFImpl for Same {
    fn name(&self) -> &'static str {
        SAME
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, types: &[DataType]) -> Result<DataType> {
        match types {
            [own, ..] => Ok(own.clone()),
            _ => internal_err!("{} takes an argument", self.name()),
        }
    }

    fn return_field_from_args(&self, args: ReturnFieldArgs<'_>) -> Result<FieldRef> {
        match args.arg_fields {
            [own, ..] => Ok(Arc::clone(own)),
            _ => internal_err!("{} takes an argument", self.name()),
        }
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        match args.args.into_iter().next() {
            Some(value) => Ok(value),
            None => internal_err!("{} takes an argument", self.name()),
        }
    }
}
