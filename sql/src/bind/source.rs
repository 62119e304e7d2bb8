//! The bound form of one query.

use std::sync::{Arc, OnceLock};

use datafusion::arrow::datatypes::{FieldRef, SchemaRef};
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::logical_expr::LogicalPlan;
use datafusion::sql::sqlparser::ast;
use meridian_sql_types::{ColumnDescription, SqlError};

use super::locking::Locking;
use crate::exec::rows::nullable;
use crate::exec::scan::tablet_provider;
use crate::expr::Routine;
use crate::plan::supplied::Supplied;
use crate::plan::template::{has_expression, is_shared};
use crate::plan::{Scope, Template, result_columns};
use crate::row_plan::RowPlan;
use crate::system::meridian;

/// A planned query: a SELECT, the rows that a write reads, or its RETURNING.
#[derive(Debug)]
pub(crate) struct Source {
    pub(crate) template: Template,
    /// Lowered from the template, if its shape allows that.
    pub(crate) rows: Option<RowPlan>,
    shape: OnceLock<Shape>,
    pub(crate) routines: Vec<Routine>,
    /// How many scans it has, apart from those of supplied rows.
    pub(crate) scans: usize,
    /// The slots of the supplied rows that it reads.
    pub(crate) slots: Vec<usize>,
    pub(crate) locking: Locking,
    pub(crate) shows: Shown,
    /// Whether it has functions or system tables of the session that has bound it.
    pub(super) holds_session: bool,
}

/// The columns of a result, for clients and for Arrow.
#[derive(Clone, Debug)]
pub(crate) struct Shape {
    pub(crate) columns: Arc<[ColumnDescription]>,
    pub(crate) schema: SchemaRef,
}

impl Shape {
    pub(crate) fn of(plan: &LogicalPlan) -> Self {
        Self { columns: result_columns(plan), schema: nullable(plan.schema().fields()) }
    }
}

/// How much of the catalog a query's rows show.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Shown {
    Nothing,
    /// The names of tables in a view of the cluster, which must work during an outage.
    Names,
    Catalog,
}

impl Source {
    pub(crate) fn new(
        scope: &Scope,
        query: &ast::Query,
        fields: &[Option<FieldRef>],
    ) -> Result<Self, SqlError> {
        Ok(Self::lowered(scope, Template::new(scope, query, fields)?))
    }

    pub(super) fn lowered(scope: &Scope, template: Template) -> Self {
        let mut source = Self::of(template);
        source.holds_session |= has_expression(&source.template.plan, |it| !is_shared(scope, it));
        if !source.holds_session
            && let Some((rows, plan)) = RowPlan::of(scope, &source.template)
        {
            (source.rows, source.shape) = (Some(rows), Shape::of(&plan).into());
        }
        source
    }

    /// A source that is never run, because the types of its parameters are still being inferred.
    pub(super) fn provisional(plan: LogicalPlan) -> Self {
        Self { shape: Shape::of(&plan).into(), ..Self::of(Template { plan, is_optimized: false }) }
    }

    fn of(template: Template) -> Self {
        let (mut scans, mut slots, mut system) = (0, Vec::new(), None);
        // The closure never fails.
        let _ = template.plan.apply_with_subqueries(|node| {
            match node {
                LogicalPlan::TableScan(scan) if Supplied::behind(&scan.source).is_some() => {
                    slots.extend(Supplied::behind(&scan.source).map(|it| it.slot));
                }
                LogicalPlan::TableScan(scan) => {
                    scans += 1;
                    let shown = || match meridian::shows_names(&scan.source) {
                        Some(false) => Shown::Nothing,
                        Some(true) => Shown::Names,
                        None => Shown::Catalog,
                    };
                    system = system.max(tablet_provider(&scan.source).is_none().then(shown));
                }
                _ => {}
            }
            Ok(TreeNodeRecursion::Continue)
        });
        let (routines, shows) = (Routine::all_in(&template.plan), system.unwrap_or(Shown::Nothing));
        Self {
            template,
            rows: None,
            shape: OnceLock::new(),
            routines,
            scans,
            slots,
            locking: Locking::default(),
            shows,
            holds_session: system.is_some(),
        }
    }

    /// The columns of its result, whose types only the optimizer's analysis settles.
    pub(crate) fn shape(&self, scope: &Scope) -> Result<&Shape, SqlError> {
        if let Some(shape) = self.shape.get() {
            return Ok(shape);
        }
        let Template { plan, is_optimized } = &self.template;
        let shape = if *is_optimized { Shape::of(plan) } else { Shape::of(&scope.optimize(plan)?) };
        Ok(self.shape.get_or_init(|| shape))
    }
}
