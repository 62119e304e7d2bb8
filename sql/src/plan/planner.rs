//! Runs the phases of planning, and supplies DataFusion with tables and functions.

use std::ops::ControlFlow;
use std::sync::Arc;

use datafusion::arrow::datatypes::{DataType, FieldRef, SchemaRef};
use datafusion::catalog::TableFunctionArgs;
use datafusion::common::config::ConfigOptions;
use datafusion::common::{DFSchema, Result, ScalarValue, TableReference, internal_err};
use datafusion::config::SqlParserOptions;
use datafusion::datasource::{ViewTable, provider_as_source};
use datafusion::execution::context::ExecutionProps;
use datafusion::logical_expr::physical_planning_context::PhysicalPlanningContext;
use datafusion::logical_expr::planner::{
    ContextProvider, ExprPlanner, RelationPlanner, TypePlanner,
};
use datafusion::logical_expr::simplify::SimplifyContext;
use datafusion::logical_expr::{
    AggregateUDF, EmptyRelation, Expr, HigherOrderUDF, LogicalPlan, LogicalPlanBuilder, Projection,
    ScalarUDF, TableSource, WindowUDF, cast,
};
use datafusion::optimizer::simplify_expressions::ExprSimplifier;
use datafusion::physical_expr::{PhysicalExpr, create_physical_expr};
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_planner::{DefaultPhysicalPlanner, PhysicalPlanner};
use datafusion::sql::planner::{NullOrdering, ParserOptions, PlannerContext, SqlToRel};
use datafusion::sql::sqlparser::ast;
use meridian_sql_functions as functions;
use meridian_sql_parser::grammar::lock_clause;
use meridian_sql_parser::inspect::names_of_with;
use meridian_sql_parser::limits;
use meridian_sql_parser::walk::Walk;
use meridian_sql_types::error::external;
use meridian_sql_types::{SqlError, SqlState};
use meridian_truetime::Moment;

use super::analyze::coerce;
use super::analyze::literals::PgTypePlanner;
use super::calls::{self, CallPlanner};
use super::cte::{materialized, recursive};
use super::normalize::{functional_dependencies, normalize, unions};
use super::optimizer::simplify::simplify;
use super::scope::{Scope, undefined_table};
use super::{decorrelate, domains, object_names, row_casts, type_of, user_objects};
use crate::error_mapping::sql_error;
use crate::expr::Routine;
use crate::extension_names;
use crate::plan;
use crate::rewrite::dialect::rewrite_expression;
use crate::rewrite::{join_using, resolve_names};

/// A series of integers, of one of bigints.
fn integers(name: &str, series: Arc<dyn TableSource>) -> Result<Arc<dyn TableSource>> {
    let plan = LogicalPlanBuilder::scan(name, series, None)?;
    let columns: Vec<Expr> = plan.schema().columns().into_iter().map(Expr::Column).collect();
    let columns = columns.into_iter().map(|column| {
        let (relation, name) = column.qualified_name();
        cast(column, DataType::Int32).alias_qualified(relation, name)
    });
    let plan = plan.project(columns)?.build()?;
    Ok(provider_as_source(Arc::new(ViewTable::new(plan, None))))
}

fn parser_options() -> ParserOptions {
    let defaults = SqlParserOptions::default();
    ParserOptions {
        parse_float_as_decimal: true,
        enable_ident_normalization: true,
        support_varchar_with_length: true,
        enable_options_value_normalization: defaults.enable_options_value_normalization,
        collect_spans: false,
        map_string_types_to_utf8view: false,
        default_null_ordering: NullOrdering::NullsMax,
    }
}

/// DataFusion ignores FOR UPDATE and FOR SHARE; a client that asks relies on them.
fn refuse_locks(query: &ast::Query) -> Result<(), SqlError> {
    struct Locks;
    impl ast::Visitor for Locks {
        type Break = &'static str;
        fn pre_visit_query(&mut self, query: &ast::Query) -> ControlFlow<Self::Break> {
            match query.locks.first() {
                Some(lock) => ControlFlow::Break(lock_clause::name(lock)),
                None => ControlFlow::Continue(()),
            }
        }
    }
    match query.walk(&mut Locks) {
        ControlFlow::Break(lock) => Err(SqlError::unsupported(format!("{lock} is not supported"))
            .detail(
                "A subquery cannot lock rows if it refers to an outer query, or is part of a view.",
            )
            .hint("Put the clause at the end of the whole SELECT.")),
        ControlFlow::Continue(()) => Ok(()),
    }
}

impl Scope {
    /// A query's plan, not optimized.
    pub(crate) fn plan_query(
        &self,
        mut query: ast::Query,
        parameters: &[Option<FieldRef>],
    ) -> Result<LogicalPlan, SqlError> {
        let locks = refuse_locks(&query);
        user_objects::resolve(self, &mut query)?;
        resolve_names(self, &mut query)?;
        let narrow = join_using::without_widening(&query);
        let planned = self.plan_resolved(query, parameters).or_else(|error| {
            match (narrow, error.sqlstate) {
                // In `SELECT a.k FROM a JOIN b USING (k) GROUP BY k`, the two are one column unless `b.k`
                // has a wider type. PostgreSQL then refuses the query, but released programs may use it.
                (Some(narrow), SqlState::GROUPING_ERROR | SqlState::INVALID_COLUMN_REFERENCE) => {
                    self.plan_resolved(narrow, parameters).or(Err(error))
                }
                _ => Err(error),
            }
        })?;
        locks.map(|()| planned)
    }

    /// Plans a query whose names are resolved.
    fn plan_resolved(
        &self,
        mut query: ast::Query,
        parameters: &[Option<FieldRef>],
    ) -> Result<LogicalPlan, SqlError> {
        let shares = materialized::mark(self, &mut query);
        self.analyze(self.translate(query, parameters).map_err(|e| sql_error(&e))?, shares)
    }

    /// A query's plan in the shape of its syntax, and the argument `shares` of [`Self::analyze`].
    pub(crate) fn plan_unanalyzed(
        &self,
        mut query: ast::Query,
        parameters: &[Option<FieldRef>],
    ) -> Result<(LogicalPlan, bool), SqlError> {
        user_objects::resolve(self, &mut query)?;
        resolve_names(self, &mut query)?;
        let shares = materialized::mark(self, &mut query);
        Ok((self.translate(query, parameters).map_err(|e| sql_error(&e))?, shares))
    }

    /// Settles the types of a plan, and turns its subqueries into joins. `shares` says whether it has
    /// [materialized] queries.
    pub(crate) fn analyze(&self, plan: LogicalPlan, shares: bool) -> Result<LogicalPlan, SqlError> {
        let formats = (self.constants.as_ref().unwrap_or(&self.format), &self.format);
        let plan = plan::limits::check_shape(&plan)
            .map(|_| plan)
            .and_then(|plan| type_of::name_domains(self, plan))
            .and_then(normalize)
            .and_then(functional_dependencies::forgotten)
            .and_then(|plan| coerce(plan, formats.0, formats.1))
            .and_then(|plan| object_names::in_casts(self, plan))
            .and_then(|plan| if shares { materialized::share_marked(plan) } else { Ok(plan) })
            .and_then(|plan| decorrelate::unnest(plan, formats))
            .and_then(|plan| functional_dependencies::hidden(plan, false))
            .and_then(|plan| match plan::limits::check(&plan)? {
                ..=unions::SHALLOW => Ok(plan),
                _ => unions::flatten(plan),
            })
            .map_err(|e| sql_error(&e))?;
        Ok(plan)
    }

    /// Runs DataFusion's planner. That looks up a table even for the name of a WITH query, which would
    /// make the statement depend on the absence of such a table.
    fn translate(&self, query: ast::Query, parameters: &[Option<FieldRef>]) -> Result<LogicalPlan> {
        let plan = |scope: &Self, query| scope.query_to_plan(query, parameters);
        let with_names = Vec::from_iter(names_of_with(&query));
        if !with_names.is_empty() {
            match plan(&Self { with_names, ..self.clone() }, query.clone()) {
                // Outside of its WITH clause, the name may be that of a table.
                Err(error) if sql_error(&error).sqlstate == SqlState::UNDEFINED_TABLE => {}
                planned => return planned,
            }
        }
        match self.with_names.is_empty() {
            true => plan(self, query),
            false => plan(&Self { with_names: Vec::new(), ..self.clone() }, query),
        }
    }

    /// DataFusion's plan of a query. It is planned as a subquery, because the planner of statements refuses
    /// columns that are named like the optimizer's aliases. `SkipTakenAliases` keeps those apart instead.
    fn query_to_plan(
        &self,
        query: ast::Query,
        parameters: &[Option<FieldRef>],
    ) -> Result<LogicalPlan> {
        let planner = SqlToRel::new_with_options(self, parser_options());
        let mut context = PlannerContext::new().with_prepare_param_data_types(parameters.to_vec());
        let exists = ast::Expr::Exists { subquery: Box::new(query), negated: false };
        match planner.sql_to_expr(exists, &DFSchema::empty(), &mut context)? {
            Expr::Exists(exists) => Ok(Arc::unwrap_or_clone(exists.subquery.subquery)),
            other => internal_err!("a query was planned as {other}"),
        }
    }

    /// An expression over the columns of `schema`.
    pub(crate) fn plan_expression(
        &self,
        mut expression: ast::Expr,
        schema: &DFSchema,
        parameters: &[Option<FieldRef>],
    ) -> Result<Expr, SqlError> {
        limits::syntax::check(&expression)?;
        rewrite_expression(&mut expression);
        user_objects::resolve(self, &mut expression)?;
        let planner = SqlToRel::new_with_options(self, parser_options());
        let mut context = PlannerContext::new().with_prepare_param_data_types(parameters.to_vec());
        planner.sql_to_expr(expression, schema, &mut context).map_err(|e| sql_error(&e))
    }

    /// Such an expression with all its types and casts settled.
    pub(crate) fn analyzed(
        &self,
        expression: ast::Expr,
        schema: &DFSchema,
        parameters: &[Option<FieldRef>],
    ) -> Result<Expr, SqlError> {
        let planned = self.plan_expression(expression, schema, parameters)?;
        // Analysis works on plans.
        let row = EmptyRelation { produce_one_row: true, schema: Arc::new(schema.clone()) };
        let row = Arc::new(LogicalPlan::EmptyRelation(row));
        let analyzer = self.session.analyzer();
        let plan = Projection::try_new(vec![planned.alias("\u{1}value")], row)
            .and_then(|plan| coerce(LogicalPlan::Projection(plan), &self.format, &self.format))
            .and_then(|plan| object_names::in_casts(self, plan))
            .and_then(|plan| analyzer.execute_and_check(plan, self.options(), |_, _| {}))
            .map_err(|e| sql_error(&e))?;
        Ok(plan.expressions().swap_remove(0).unalias())
    }

    /// An analyzed expression with its constants folded, which include the transaction's time.
    pub(super) fn simplified(&self, expr: Expr, schema: &DFSchema) -> Result<Expr> {
        self.resources.counts().optimizations += 1;
        let context = SimplifyContext::builder()
            .with_schema(Arc::new(schema.clone()))
            .with_config_options(Arc::clone(self.session.config_options()))
            .with_query_execution_start_time(Some(self.now))
            .build();
        Ok(simplify(expr, &context)?.data)
    }

    /// The properties that physical expressions are created with; functions find the time zone there.
    pub(crate) fn properties(&self) -> ExecutionProps {
        let mut properties = ExecutionProps::new();
        properties.config_options = Some(Arc::clone(self.session.config_options()));
        properties
    }

    /// DataFusion's physical form of a simplified expression without subqueries.
    pub(crate) fn physical_expression(
        &self,
        expr: &Expr,
        schema: &DFSchema,
    ) -> Result<Arc<dyn PhysicalExpr>> {
        create_physical_expr(expr, schema, &self.properties(), &PhysicalPlanningContext::default())
    }

    /// Whether a function of any kind has this name in `pg_catalog`.
    pub(crate) fn is_built_in(&self, name: &str) -> bool {
        self.session.scalar_functions().contains_key(name) && !functions::is_foreign(name)
            || self.is_other_function(name)
    }

    /// Whether a function that is not scalar has this name.
    fn is_other_function(&self, name: &str) -> bool {
        self.session.aggregate_functions().contains_key(name)
            || self.session.window_functions().contains_key(name)
            || self.session.higher_order_functions().contains_key(name)
            || name == "unnest"
    }

    /// Analyzes and optimizes.
    pub(crate) fn optimize(&self, plan: &LogicalPlan) -> Result<LogicalPlan, SqlError> {
        self.resources.counts().optimizations += 1;
        self.state().optimize(plan).map_err(|e| sql_error(&e))
    }

    /// What runs an optimized plan.
    pub(crate) async fn physical(&self, plan: &LogicalPlan) -> Result<Arc<dyn ExecutionPlan>> {
        let began = self.resources.tablets.env().moment();
        self.resources.counts().physical_plans += 1;
        let shared = Arc::new(materialized::SharedPlanner::default());
        let planner = DefaultPhysicalPlanner::with_extension_planners(vec![
            shared,
            Arc::new(CallPlanner::new(plan)?),
        ]);
        let plain = recursive::with_plain_text(plan)?;
        let plan = plain.as_ref().unwrap_or(plan);
        let has_calls = !Routine::all_in(plan).is_empty();
        let lifted = has_calls.then(|| calls::lift(plan.clone())).transpose()?;
        let physical =
            planner.create_physical_plan(lifted.as_ref().unwrap_or(plan), self.state()).await;
        let physical =
            physical.and_then(|it| super::optimizer::finish(it, self.state().config_options()));
        self.spent_since(began);
        physical
    }

    /// Planning has taken since then.
    pub(crate) fn spent_since(&self, began: Moment) {
        self.planning.add(self.resources.tablets.env().moment().since(began));
    }
}

impl ContextProvider for Scope {
    fn get_table_source(&self, name: TableReference) -> Result<Arc<dyn TableSource>> {
        if name.schema().is_none() && self.with_names.iter().any(|it| it == name.table()) {
            return Err(external(undefined_table(&name)));
        }
        self.readable(&name).map(provider_as_source).map_err(external)
    }

    fn get_table_function_source(
        &self,
        name: &str,
        args: Vec<Expr>,
    ) -> Result<Arc<dyn TableSource>> {
        let name = name.strip_prefix("pg_catalog.").unwrap_or(name);
        let Some(function) = self.session.table_functions().get(name) else {
            let message = format!("function {name} does not exist");
            let error = SqlError::new(SqlState::UNDEFINED_FUNCTION, message);
            return Err(external(error.name(name.split('.'))));
        };
        let context = SimplifyContext::builder()
            .with_config_options(Arc::clone(self.session.config_options()))
            .with_query_execution_start_time(Some(self.now))
            .build();
        let simplifier = ExprSimplifier::new(context);
        let schema = DFSchema::empty();
        let args: Result<Vec<_>> = args
            .into_iter()
            .map(|arg| simplifier.simplify(simplifier.coerce(arg, &schema)?))
            .collect();
        // DataFusion's functions know bigints only.
        let is_small = |arg: &Expr| matches!(arg, Expr::Literal(ScalarValue::Int32(_), _));
        let args = args?;
        let small = !args.is_empty() && args.iter().all(is_small);
        let wide = |arg| match arg {
            Expr::Literal(ScalarValue::Int32(value), _) => {
                Expr::Literal(ScalarValue::Int64(value.map(i64::from)), None)
            }
            other => other,
        };
        let args: Vec<Expr> = args.into_iter().map(wide).collect();
        let arguments = TableFunctionArgs::new(&args, self.state());
        let source = provider_as_source(function.create_table_provider_with_args(arguments)?);
        if small && matches!(name, "generate_series" | "range") {
            return integers(name, source);
        }
        Ok(source)
    }

    fn create_cte_work_table(&self, name: &str, schema: SchemaRef) -> Result<Arc<dyn TableSource>> {
        Ok(recursive::work_table(name, schema.fields(), &[]))
    }

    fn get_expr_planners(&self) -> &[Arc<dyn ExprPlanner>] {
        &self.planners
    }

    fn get_relation_planners(&self) -> &[Arc<dyn RelationPlanner>] {
        super::relations::planners()
    }

    fn get_type_planner(&self) -> Option<Arc<dyn TypePlanner>> {
        Some(Arc::new(PgTypePlanner {
            catalog: Arc::clone(&self.snapshot),
            search_path: Arc::clone(&self.search_path),
        }))
    }

    fn get_function_meta(&self, name: &str) -> Option<Arc<ScalarUDF>> {
        let name = name.strip_prefix("pg_catalog.").unwrap_or(name);
        if let Some(marker) = Routine::marker(&self.snapshot, name) {
            return Some(marker);
        }
        let found = self.session.scalar_functions().get(name);
        if found.is_some() && !functions::is_foreign(name) {
            return found.cloned();
        }
        if let Some(own) = name.strip_prefix(extension_names::PREFIX)
            && functions::extensions::with_function(own).is_some()
        {
            return self.session.scalar_functions().get(own).cloned();
        }
        if let Some(cast) =
            domains::function(self, name).or_else(|| row_casts::function(self, name))
        {
            return Some(cast);
        }
        // What isn't there is refused with the types of its arguments, which only a function sees.
        let another = self.is_other_function(name) || name.contains('.');
        (!another).then(|| Arc::new(functions::missing(name)))
    }

    fn get_higher_order_meta(&self, name: &str) -> Option<Arc<HigherOrderUDF>> {
        self.session.higher_order_functions().get(name).cloned()
    }

    fn get_aggregate_meta(&self, name: &str) -> Option<Arc<AggregateUDF>> {
        let name = name.strip_prefix("pg_catalog.").unwrap_or(name);
        self.session.aggregate_functions().get(name).cloned()
    }

    fn get_window_meta(&self, name: &str) -> Option<Arc<WindowUDF>> {
        let name = name.strip_prefix("pg_catalog.").unwrap_or(name);
        self.session.window_functions().get(name).cloned()
    }

    fn get_variable_type(&self, _: &[String]) -> Option<DataType> {
        None
    }

    fn options(&self) -> &ConfigOptions {
        self.session.config_options()
    }

    fn udf_names(&self) -> Vec<String> {
        self.session.scalar_functions().keys().cloned().collect()
    }

    fn higher_order_function_names(&self) -> Vec<String> {
        self.session.higher_order_functions().keys().cloned().collect()
    }

    fn udaf_names(&self) -> Vec<String> {
        self.session.aggregate_functions().keys().cloned().collect()
    }

    fn udwf_names(&self) -> Vec<String> {
        self.session.window_functions().keys().cloned().collect()
    }
}
