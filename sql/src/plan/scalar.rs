//! Binds and evaluates expressions outside of queries: in VALUES, defaults, constraints, indexes,
//! DO UPDATE and PL/pgSQL.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::{Arc, Mutex, PoisonError};

use datafusion::arrow::array::ArrayRef;
use datafusion::arrow::datatypes::FieldRef;
use datafusion::common::{DFSchema, Result, ScalarValue, TableReference};
use datafusion::logical_expr::{Expr, ExprSchemable, LogicalPlan};
use datafusion::sql::planner::ContextProvider;
use datafusion::sql::sqlparser::ast;
use meridian_sql_catalog::{TableInfo, codec};
use meridian_sql_parser::build;
use meridian_sql_parser::inspect::{has_subquery, visit_own_expressions};
use meridian_sql_types::{PgType, SqlError, SqlState};

use super::Scope;
use super::cache::Cached;
use super::parameters::{Parameters, fields_of};
use super::placeholders::{needs_general_path, with_clock_placeholder, with_inputs};
use super::supplied::{Supplied, without_schemas};
use super::template::is_shared;
use crate::error_mapping::sql_error;
use crate::exec::rows::nullable;
use crate::expr::{Inputs, Lowered, Routine, Routines, Row};
use crate::rewrite::catalog_queries::rewrite_casts;
use crate::rewrite::rewritten;
use crate::tree::Tree;

/// An expression without subqueries, and what its names refer to.
#[derive(Clone, Debug)]
pub(crate) struct ScalarSyntax {
    pub(crate) expr: ast::Expr,
    /// The row consists of all columns of these tables, each of which has an alias.
    pub(crate) tables: Vec<(String, Arc<TableInfo>)>,
    /// Whether it is from the catalog; see [`Scope::for_stored_expressions`].
    pub(crate) is_stored: bool,
}

impl ScalarSyntax {
    /// An expression of a statement that names no columns.
    pub(crate) fn alone(expr: &ast::Expr) -> Self {
        Self { expr: expr.clone(), tables: Vec::new(), is_stored: false }
    }

    /// An expression from the catalog over the rows of a table.
    pub(crate) fn stored(expr: ast::Expr, table: &Arc<TableInfo>) -> Self {
        Self { expr, tables: vec![(table.name.clone(), Arc::clone(table))], is_stored: true }
    }

    /// The plan of a query that selects the expression from its tables.
    pub(crate) fn selected(
        &self,
        scope: &Scope,
        fields: &[Option<FieldRef>],
    ) -> Result<LogicalPlan, SqlError> {
        let (mut scope, mut expr) = (scope.clone(), self.expr.clone());
        without_schemas(&mut expr);
        let from = self
            .tables
            .iter()
            .map(|(alias, table)| scope.supply(alias, alias, Arc::new(Supplied::written(table))));
        let query = rewritten(&build::select(build::numbered([expr]), from.collect(), None))?;
        refuse_aggregates(&scope, &query, "here")?;
        scope.plan_query(query, fields)
    }

    /// The expression with explicit types and casts, and the columns of its row.
    fn analyzed(
        &self,
        scope: &Scope,
        fields: &[Option<FieldRef>],
    ) -> Result<(Expr, DFSchema), SqlError> {
        let scope =
            if self.is_stored { scope.for_stored_expressions() } else { Cow::Borrowed(scope) };
        if has_subquery(&self.expr) {
            return Err(SqlError::unsupported("a subquery is not supported here"));
        }
        let mut schema = DFSchema::empty();
        if self.tables.is_empty() {
            let mut expr = self.expr.clone();
            if !self.is_stored {
                rewrite_casts(&mut expr);
            }
            return Ok((scope.analyzed(expr, &schema, fields)?, schema));
        }
        for (alias, table) in &self.tables {
            let own = DFSchema::try_from_qualified_schema(
                TableReference::bare(alias.as_str()),
                &nullable(codec::schema(table).fields()),
            );
            schema = own.and_then(|own| schema.join(&own)).map_err(|e| sql_error(&e))?;
        }
        let plan = scope.session.analyzer().execute_and_check(
            self.selected(&scope, fields)?,
            scope.options(),
            |_, _| {},
        );
        match plan.map_err(|e| sql_error(&e))?.expressions().pop() {
            Some(expr) if expr.column_refs().iter().all(|it| schema.has_column(it)) => {
                Ok((expr.unalias(), schema))
            }
            _ => Err(SqlError::unsupported("set-returning functions are not allowed here")),
        }
    }
}

/// Refuses aggregate and window functions in a select list, except in its subqueries.
pub(crate) fn refuse_aggregates(
    scope: &Scope,
    query: &ast::Query,
    place: &str,
) -> Result<(), SqlError> {
    let found = visit_own_expressions(&query.body, |expr| {
        let ast::Expr::Function(call) = expr else { return ControlFlow::Continue(()) };
        let (state, what) = if call.over.is_some() {
            (SqlState::WINDOWING_ERROR, "window")
        } else if scope.get_aggregate_meta(&call.name.to_string().to_lowercase()).is_some() {
            (SqlState::GROUPING_ERROR, "aggregate")
        } else {
            return ControlFlow::Continue(());
        };
        ControlFlow::Break(SqlError::new(
            state,
            format!("{what} functions are not allowed {place}"),
        ))
    });
    found.break_value().map_or(Ok(()), Err)
}

/// A bound expression. It holds nothing of a session.
#[derive(Debug)]
pub(crate) struct Scalar {
    form: Form,
    pub(crate) pg_type: PgType,
    pub(crate) routines: Vec<Routine>,
    /// Whether it calls a routine, or a function that knows the session, such as `currval`.
    pub(crate) needs_session: bool,
}

#[derive(Debug)]
enum Form {
    Lowered(Lowered),
    /// Each execution lowers it, because a function knows the session or requires constant arguments.
    Deferred(Box<ScalarSyntax>),
}

impl Cached for Scalar {}

impl Scalar {
    pub(crate) fn new(
        scope: &Scope,
        syntax: ScalarSyntax,
        fields: &[Option<FieldRef>],
    ) -> Result<Self, SqlError> {
        let (analyzed, schema) = syntax.analyzed(scope, fields)?;
        let pg_type = PgType::of_field(&analyzed.to_field(&schema).map_err(|e| sql_error(&e))?.1);
        let routines = scope.routines_in(&syntax.expr);
        let knows_session = analyzed.any_node(|it| Ok(!is_shared(scope, it))).unwrap_or(true);
        let lower = || {
            let general = analyzed.rewrite_up(|it| Ok(with_clock_placeholder(it))).ok()?.data;
            let general = scope.simplified(general, &schema).ok()?;
            let is_general = !general.any_node(|it| Ok(needs_general_path(it))).ok()?;
            is_general.then(|| scope.lower(general, &schema).ok())?
        };
        let form = (!knows_session)
            .then(lower)
            .flatten()
            .map_or_else(|| Form::Deferred(Box::new(syntax)), Form::Lowered);
        Ok(Self { form, pg_type, needs_session: knows_session || !routines.is_empty(), routines })
    }

    /// Its row expression, if that is the same for all executions.
    pub(crate) fn lowered(&self) -> Option<&Lowered> {
        match &self.form {
            Form::Lowered(expr) => Some(expr),
            Form::Deferred(_) => None,
        }
    }

    pub(super) fn into_lowered(self) -> Option<Lowered> {
        match self.form {
            Form::Lowered(expr) => Some(expr),
            Form::Deferred(_) => None,
        }
    }
}

/// Evaluates the expressions of one execution.
pub(crate) struct Evaluator<'e> {
    pub(crate) scope: &'e Scope,
    pub(crate) parameters: &'e Parameters,
    pub(crate) inputs: Arc<Inputs>,
    /// The deferred expressions that were lowered, by their addresses.
    lowered: Mutex<BTreeMap<usize, (Arc<Scalar>, Arc<Lowered>)>>,
}

impl<'e> Evaluator<'e> {
    pub(crate) fn new(
        scope: &'e Scope,
        parameters: &'e Parameters,
        routines: &Arc<Routines>,
    ) -> Self {
        let inputs = Inputs {
            parameters: parameters.values.clone(),
            now: scope.now.timestamp_micros(),
            format: scope.format.clone(),
            routines: Arc::clone(routines),
        };
        Self { scope, parameters, inputs: Arc::new(inputs), lowered: Mutex::default() }
    }

    pub(crate) async fn evaluate(
        &self,
        scalar: &Arc<Scalar>,
        row: &[ScalarValue],
    ) -> Result<ScalarValue, SqlError> {
        let value = match &scalar.form {
            Form::Lowered(expr) => expr.evaluate(row, &self.inputs).await,
            Form::Deferred(syntax) => self.lower(scalar, syntax)?.evaluate(row, &self.inputs).await,
        };
        value.map_err(|e| sql_error(&e))
    }

    /// See [`Lowered::of_rows`].
    pub(crate) fn of_rows(&self, scalar: &Arc<Scalar>, rows: &[Row]) -> Option<ArrayRef> {
        match &scalar.form {
            Form::Lowered(expr) => expr.of_rows(rows, &self.inputs),
            Form::Deferred(syntax) => self.lower(scalar, syntax).ok()?.of_rows(rows, &self.inputs),
        }
    }

    /// Whether a row meets a WHERE clause that may be missing.
    pub(crate) async fn accepts(
        &self,
        condition: Option<&Arc<Scalar>>,
        row: &[ScalarValue],
    ) -> Result<bool, SqlError> {
        let Some(condition) = condition else { return Ok(true) };
        Ok(self.evaluate(condition, row).await? == ScalarValue::from(true))
    }

    fn lower(&self, scalar: &Arc<Scalar>, syntax: &ScalarSyntax) -> Result<Arc<Lowered>, SqlError> {
        let (scope, address) = (self.scope, Arc::as_ptr(scalar).addr());
        let mut known = self.lowered.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((_, lowered)) = known.get(&address) {
            return Ok(Arc::clone(lowered));
        }
        let (expr, schema) =
            syntax.analyzed(scope, &fields_of(&self.parameters.planned_types()))?;
        let lowered = with_inputs(expr, &self.inputs)
            .and_then(|it| scope.lower(scope.simplified(it, &schema)?, &schema));
        let lowered = Arc::new(lowered.map_err(|e| sql_error(&e))?);
        known.insert(address, (Arc::clone(scalar), Arc::clone(&lowered)));
        Ok(lowered)
    }
}
