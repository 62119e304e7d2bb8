//! Statements to DataFusion's plans, over one snapshot of the catalog.

use std::borrow::Cow;
use std::ops::ControlFlow;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use chrono::{DateTime, Utc};
use datafusion::arrow::datatypes::{DataType, FieldRef, SchemaRef};
use datafusion::catalog::{TableFunctionArgs, TableProvider};
use datafusion::common::config::ConfigOptions;
use datafusion::common::{DFSchema, Result, ScalarValue, TableReference};
use datafusion::config::SqlParserOptions;
use datafusion::datasource::{ViewTable, provider_as_source};
use datafusion::execution::session_state::{SessionState, SessionStateBuilder};
use datafusion::execution::{SessionStateDefaults, runtime_env::RuntimeEnv};
use datafusion::logical_expr::execution_props::ExecutionProps;
use datafusion::logical_expr::planner::{
    ContextProvider, ExprPlanner, RelationPlanner, TypePlanner,
};
use datafusion::logical_expr::simplify::SimplifyContext;
use datafusion::logical_expr::{
    AggregateUDF, Expr, HigherOrderUDF, LogicalPlan, LogicalPlanBuilder, ScalarUDF, TableSource,
    WindowUDF, cast,
};
use datafusion::optimizer::simplify_expressions::ExprSimplifier;
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_planner::{DefaultPhysicalPlanner, PhysicalPlanner};
use datafusion::prelude::SessionConfig;
use datafusion::sql::planner::{NullOrdering, ParserOptions, PlannerContext, SqlToRel};
use datafusion::sql::sqlparser::ast;
use meridian_truetime::{Env, Moment, Timestamp};

use super::cache::Variant;
use super::errors::sql_error;
use super::literals::{PgExprPlanner, PgTypePlanner, external, settle};
use super::names::fold;
use super::normalize::normalize;
use super::{
    aggregates, chance, checked, clock_functions, comparison, keys, limits, numeric, optimizer,
    reals, records, recursion, schemas, shared, short, subqueries, tags, unions, views,
};
use crate::catalog::{CatalogSnapshot, PUBLIC, SequenceInfo, TableInfo, ViewInfo};
use crate::engine::Engine;
use crate::error::{SqlError, SqlState};
use crate::functions;
use crate::meridian_schema::{self, check};
use crate::pg_catalog::quote_identifier;
use crate::scan::ranges::MAX_RANGES;
use crate::scan::{ReadsAsOf, TabletTable};
use crate::sequences::Numbers;
use crate::session::settings::with_system;
use crate::types::{DateOrder, SessionFormat};

/// Finds tables that aren't the catalog's own rows.
pub(crate) trait Relations: Send + Sync {
    /// The table of that schema and name.
    fn table(&self, schema: &str, name: &str) -> Option<Arc<dyn TableProvider>>;

    /// The view of that schema and name that users created.
    fn view(&self, schema: &str, name: &str) -> Option<Arc<ViewInfo>>;

    /// Whether there is such a schema.
    fn has_schema(&self, schema: &str) -> bool;
}

/// What one statement is planned in.
#[derive(Clone)]
pub(crate) struct Scope {
    pub(crate) engine: Arc<Engine>,
    pub(crate) snapshot: Arc<CatalogSnapshot>,
    pub(crate) relations: Arc<dyn Relations>,
    /// DataFusion's state with the session's functions and settings.
    pub(crate) session: Arc<SessionState>,
    /// The same for this statement, made when it is asked for.
    pub(crate) own: OnceLock<Box<SessionState>>,
    /// When the statement's transaction began.
    pub(crate) now: DateTime<Utc>,
    pub(crate) database: Arc<str>,
    pub(crate) search_path: Arc<[String]>,
    /// The settings that planning looks at, written out.
    pub(crate) settings: Arc<str>,
    pub(crate) format: SessionFormat,
    /// How constants are read, if otherwise.
    pub(crate) constants: Option<SessionFormat>,
    /// The views that it is in.
    pub(crate) within: views::Within,
    pub(crate) planners: Arc<[Arc<dyn ExprPlanner>]>,
    /// The session's, of sequences.
    pub(crate) numbers: Arc<Numbers>,
    /// Counts what planning takes.
    pub(crate) planning: Arc<Spent>,
    /// The earliest time that the statement may read as of, if that isn't now.
    pub(crate) past: Option<Timestamp>,
    /// How it sees its tables; `None` if something else stands in the place of one.
    pub(crate) seen: Option<Variant>,
    /// Whatever it comes to must depend on the data alone, for other nodes do the same.
    pub(crate) determined: bool,
}

/// Time that adds up.
#[derive(Debug, Default)]
pub(crate) struct Spent(AtomicU64);

impl Spent {
    pub(crate) fn get(&self) -> Duration {
        Duration::from_nanos(self.0.load(Ordering::Relaxed))
    }

    pub(crate) fn reset(&self) {
        self.0.store(0, Ordering::Relaxed);
    }

    fn add(&self, time: Duration) {
        self.0.fetch_add(u64::try_from(time.as_nanos()).unwrap_or_default(), Ordering::Relaxed);
    }
}

/// Relations, with another in the place of one.
struct Replaced {
    others: Arc<dyn Relations>,
    schema: String,
    name: String,
    by: Arc<dyn TableProvider>,
}

/// Relations as they may have been before.
struct Then(Arc<dyn Relations>);

impl Relations for Then {
    fn table(&self, schema: &str, name: &str) -> Option<Arc<dyn TableProvider>> {
        let found = self.0.table(schema, name)?;
        Some(match found.downcast_ref::<TabletTable>() {
            Some(table) => Arc::new(table.then()),
            None => found,
        })
    }

    fn view(&self, schema: &str, name: &str) -> Option<Arc<ViewInfo>> {
        self.0.view(schema, name)
    }

    fn has_schema(&self, schema: &str) -> bool {
        self.0.has_schema(schema)
    }
}

impl Relations for Replaced {
    fn table(&self, schema: &str, name: &str) -> Option<Arc<dyn TableProvider>> {
        if schema == self.schema && name == self.name {
            return Some(Arc::clone(&self.by));
        }
        self.others.table(schema, name)
    }

    fn view(&self, schema: &str, name: &str) -> Option<Arc<ViewInfo>> {
        self.others.view(schema, name)
    }

    fn has_schema(&self, schema: &str) -> bool {
        self.others.has_schema(schema)
    }
}

/// DataFusion's state with PostgreSQL's types, functions and rules; sessions copy it.
pub(crate) fn base_state(runtime: Arc<RuntimeEnv>, env: &Env) -> SessionState {
    let config = SessionConfig::new()
        .with_target_partitions(1)
        .with_information_schema(false)
        .with_create_default_catalog_and_schema(false)
        .with_batch_size(2_048)
        .with_round_robin_repartition(false)
        .set_bool("datafusion.sql_parser.parse_float_as_decimal", true)
        .set_bool("datafusion.sql_parser.map_string_types_to_utf8view", false)
        // The ORDER BY of a subquery decides the order in which aggregates and LIMIT see its rows.
        .set_bool("datafusion.sql_parser.enable_subquery_sort_elimination", false)
        // What a join has met is told to its other side as values, not as bounds, if it is no more than
        // what becomes ranges of keys.
        .set_usize("datafusion.optimizer.hash_join_inlist_pushdown_max_distinct_values", MAX_RANGES)
        .set_usize("datafusion.optimizer.hash_join_inlist_pushdown_max_size", 16 << 20)
        // Of the others, scans make nothing.
        .set_bool("datafusion.optimizer.enable_topk_dynamic_filter_pushdown", false)
        .set_bool("datafusion.optimizer.enable_aggregate_dynamic_filter_pushdown", false)
        // Left joins in place of subqueries make NULL what the logical plan knows to be none.
        .set_bool("datafusion.execution.skip_physical_aggregate_schema_check", true)
        .set_str("datafusion.execution.time_zone", "UTC");
    let mut functions = SessionStateDefaults::default_scalar_functions();
    functions.extend(clock_functions::functions());
    functions.extend(chance::functions(Some(env)));
    functions.push(super::cast::function());
    functions.push(keys::function());
    functions.extend(functions::all());
    functions.extend(checked::functions());
    functions.extend(comparison::functions());
    functions.extend(reals::functions());
    functions.extend(numeric::functions());
    let mut aggregates = SessionStateDefaults::default_aggregate_functions();
    aggregates.extend(aggregates::functions());
    SessionStateBuilder::new()
        .with_config(config)
        .with_optimizer_rules(optimizer::logical_rules())
        .with_runtime_env(runtime)
        .with_default_features()
        .with_type_planner(Arc::new(PgTypePlanner))
        .with_scalar_functions(functions)
        .with_aggregate_functions(aggregates)
        .with_physical_optimizer_rules(optimizer::physical_rules())
        .build()
}

/// The planners of expressions for a session's settings.
pub(crate) fn expr_planners(format: &SessionFormat) -> Arc<[Arc<dyn ExprPlanner>]> {
    let mut planners: Vec<Arc<dyn ExprPlanner>> =
        vec![functions::planner(), Arc::new(PgExprPlanner { format: format.clone() })];
    planners.extend(SessionStateDefaults::default_expr_planners());
    planners.into()
}

impl Scope {
    /// DataFusion's state for this statement, which tells planning the time.
    pub(crate) fn state(&self) -> &SessionState {
        self.own.get_or_init(|| {
            let mut state = SessionState::clone(&self.session);
            let options = Arc::clone(state.config_options());
            let properties = state.execution_props_mut();
            properties.mark_start_execution(options);
            properties.query_execution_start_time = Some(self.now);
            if let Some(past) = self.past {
                state.config_mut().set_extension(Arc::new(ReadsAsOf(past)));
            }
            Box::new(state)
        })
    }

    /// The same scope, in which something else stands in a table's place.
    pub(crate) fn replacing(&self, table: &Arc<TableInfo>, by: Arc<dyn TableProvider>) -> Self {
        self.placing((&table.schema, &table.name), by)
    }

    /// The same scope, in which something else stands under a schema and a name.
    pub(crate) fn placing(&self, (schema, name): (&str, &str), by: Arc<dyn TableProvider>) -> Self {
        let (others, schema) = (Arc::clone(&self.relations), schema.to_owned());
        let relations = Arc::new(Replaced { others, schema, name: name.to_owned(), by });
        Self { relations, seen: None, ..self.clone() }
    }

    /// The same, for a statement that needs a table's key, though nobody else sees it.
    pub(crate) fn with_key(&self, table: &Arc<TableInfo>) -> Cow<'_, Self> {
        let found = self.relations.table(&table.schema, &table.name);
        match found.as_deref().and_then(|found| found.downcast_ref::<TabletTable>()) {
            Some(found) if table.shown() < table.columns.len() => {
                let seen = self.seen.map(|seen| Variant { whole: Some(table.id), ..seen });
                Cow::Owned(Self { seen, ..self.replacing(table, Arc::new(found.whole())) })
            }
            _ => Cow::Borrowed(self),
        }
    }

    /// The same, for defaults and CHECK constraints. They are stored as text, which must mean the
    /// same under every `DateStyle`.
    pub(crate) fn for_stored_expressions(&self) -> Cow<'_, Self> {
        if self.format.date_order() == DateOrder::Mdy {
            return Cow::Borrowed(self);
        }
        let format = self.format.clone().with_date_order(DateOrder::Mdy);
        Cow::Owned(Self { planners: expr_planners(&format), format, seen: None, ..self.clone() })
    }

    /// The same, for a statement that reads as of a time, or a later one.
    pub(crate) fn reading_as_of(mut self, at: Timestamp) -> Self {
        self.relations = Arc::new(Then(self.relations));
        self.past = Some(at);
        self.seen = self.seen.map(|seen| Variant { past: true, ..seen });
        self.own = OnceLock::new();
        self
    }

    /// The table that a name stands for.
    ///
    /// # Errors
    /// `42P01` if there is none, `42809` if it is an index, `0A000` for a sequence; what keeps a view from
    /// being planned.
    pub(crate) fn resolve(
        &self,
        name: &TableReference,
    ) -> Result<Arc<dyn TableProvider>, SqlError> {
        let found = match name {
            TableReference::Bare { table } => {
                with_system(&self.search_path).find_map(|schema| self.relation(schema, table))
            }
            TableReference::Partial { schema, table } => self.relation(schema, table),
            TableReference::Full { catalog, schema, table } => {
                if *catalog != self.database {
                    return Err(SqlError::unsupported(format!(
                        "cross-database references are not implemented: \"{catalog}.{schema}.{table}\""
                    )));
                }
                self.relation(schema, table)
            }
        };
        found.unwrap_or_else(|| {
            if let Some(index) = self.index_named(name) {
                return Err(not_opened(&index));
            }
            Err(match self.sequence_named(name.schema(), name.table()) {
                Some(_) => SqlError::unsupported("a sequence as a table is not supported")
                    .hint("Use nextval, currval and setval, or pg_sequences."),
                None => undefined_table(name),
            })
        })
    }

    /// The table or view of that schema and name.
    fn relation(
        &self,
        schema: &str,
        name: &str,
    ) -> Option<Result<Arc<dyn TableProvider>, SqlError>> {
        match self.relations.table(schema, name) {
            Some(table) => Some(Ok(table)),
            None if (schema, name) == (meridian_schema::SCHEMA, check::NAME) => {
                Some(Ok(check::relation(self)))
            }
            None => self.relations.view(schema, name).map(|view| views::expand(self, &view)),
        }
    }

    /// The view that a name stands for.
    pub(crate) fn view_named(&self, name: &TableReference) -> Option<Arc<ViewInfo>> {
        self.snapshot.view(self.schema_with(name.schema(), name.table())?, name.table()).cloned()
    }

    /// Where users have created what a name stands for.
    pub(super) fn schema_with<'n>(
        &'n self,
        schema: Option<&'n str>,
        name: &str,
    ) -> Option<&'n str> {
        let is_there = |schema: &&str| self.snapshot.is_taken(schema, name);
        schema.or_else(|| self.search_path.iter().map(String::as_str).find(is_there))
    }

    /// A relation's name as an identifier, with its schema where it isn't found without.
    pub(crate) fn shown_name(&self, schema: &str, name: &str) -> String {
        let own = quote_identifier(name);
        if self.schema_with(None, name) == Some(schema) {
            return own;
        }
        format!("{}.{own}", quote_identifier(schema))
    }

    /// Whether a statement may mean other relations by now than this gateway knows, and no tablet would say so:
    /// somebody may have created one in a schema that the search path has in front of that where it was found.
    /// Where that is `public`, the tablets would say so (`crate::ddl`).
    pub(crate) fn may_be_hidden<V: ast::Visit>(&self, statement: &V) -> bool {
        if self.search_path.iter().skip(1).all(|schema| schema == PUBLIC) {
            return false;
        }
        let found = ast::visit_relations(statement, |name| {
            let [ast::ObjectNamePart::Identifier(name)] = name.0.as_slice() else {
                return ControlFlow::Continue(());
            };
            let schema = self.schema_with(None, &fold(name));
            if schema.is_some_and(|schema| schema != PUBLIC && schema != self.search_path[0]) {
                return ControlFlow::Break(());
            }
            ControlFlow::Continue(())
        });
        found.is_break()
    }

    /// The index that a name stands for.
    pub(crate) fn index_named(&self, name: &TableReference) -> Option<Arc<TableInfo>> {
        self.relation_named(name).filter(|relation| relation.index.is_some())
    }

    /// The sequence that a name stands for.
    pub(crate) fn sequence_named(
        &self,
        schema: Option<&str>,
        name: &str,
    ) -> Option<Arc<SequenceInfo>> {
        self.snapshot.sequence(self.schema_with(schema, name)?, name).cloned()
    }

    /// The table of the catalog that a name stands for.
    pub(crate) fn table_named(&self, name: &TableReference) -> Option<Arc<TableInfo>> {
        self.relation_named(name).filter(|relation| relation.index.is_none())
    }

    fn relation_named(&self, name: &TableReference) -> Option<Arc<TableInfo>> {
        let schema = self.schema_with(name.schema(), name.table())?;
        self.snapshot.relation(schema, name.table()).cloned()
    }

    /// A query's plan, not optimized.
    pub(crate) fn plan_query(
        &self,
        mut query: ast::Query,
        parameters: &[Option<FieldRef>],
    ) -> Result<LogicalPlan, SqlError> {
        refuse_locks(&query)?;
        schemas::qualify(self, &mut query);
        records::rewrite(self, &mut query)?;
        tags::add(self, &mut query);
        let shares = shared::mark(self, &mut query);
        let formats = (self.constants.as_ref().unwrap_or(&self.format), &self.format);
        let planner = SqlToRel::new_with_options(self, parser_options());
        let mut context = PlannerContext::new().with_prepare_param_data_types(parameters.to_vec());
        let statement = ast::Statement::Query(Box::new(query));
        let plan = planner
            .sql_statement_to_plan_with_context(statement, &mut context)
            .and_then(|plan| limits::plans::check_shape(&plan).map(|_| plan))
            .and_then(normalize)
            .and_then(keys::forgotten)
            .and_then(|plan| settle(plan, formats.0, formats.1))
            .and_then(|plan| if shares { shared::share_marked(plan) } else { Ok(plan) })
            .and_then(|plan| subqueries::unnest(plan, formats))
            .and_then(|plan| keys::hidden(plan, false))
            .and_then(|plan| match limits::plans::check(&plan)? {
                ..=unions::SHALLOW => Ok(plan),
                _ => unions::flatten(plan),
            })
            .map_err(|e| sql_error(&e))?;
        Ok(plan)
    }

    /// An expression over the columns of `schema`.
    pub(crate) fn plan_expression(
        &self,
        mut expression: ast::Expr,
        schema: &DFSchema,
        parameters: &[Option<FieldRef>],
    ) -> Result<Expr, SqlError> {
        limits::syntax::check(&expression)?;
        super::dialect::rewrite_expression(&mut expression);
        let planner = SqlToRel::new_with_options(self, parser_options());
        let mut context = PlannerContext::new().with_prepare_param_data_types(parameters.to_vec());
        planner.sql_to_expr(expression, schema, &mut context).map_err(|e| sql_error(&e))
    }

    /// Analyzes and optimizes.
    pub(crate) fn optimize(&self, plan: &LogicalPlan) -> Result<LogicalPlan, SqlError> {
        self.state().optimize(plan).map_err(|e| sql_error(&e))
    }

    /// What runs an optimized plan.
    pub(crate) async fn physical(&self, plan: &LogicalPlan) -> Result<Arc<dyn ExecutionPlan>> {
        let began = self.engine.tablets.env().moment();
        // Functions find the session's time zone there.
        let mut props = ExecutionProps::new();
        props.config_options = Some(Arc::clone(self.session.config_options()));
        let physical = match short::physical(plan, self.past, &props).await? {
            Some(short) => Ok(short),
            None => {
                let shared = Arc::new(shared::SharedPlanner::default());
                let planner = DefaultPhysicalPlanner::with_extension_planners(vec![shared]);
                planner.create_physical_plan(plan, self.state()).await
            }
        };
        self.spent_since(began);
        physical
    }

    /// Planning has taken since then.
    pub(crate) fn spent_since(&self, began: Moment) {
        self.planning.add(self.engine.tablets.env().moment().since(began));
    }
}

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

fn not_opened(index: &TableInfo) -> SqlError {
    SqlError::new(SqlState::WRONG_OBJECT_TYPE, format!("\"{}\" is an index", index.name))
}

pub(crate) fn undefined_table(name: &TableReference) -> SqlError {
    let parts = [name.catalog(), name.schema(), Some(name.table())];
    let parts: Vec<&str> = parts.into_iter().flatten().collect();
    let message = format!("relation \"{}\" does not exist", parts.join("."));
    SqlError::new(SqlState::UNDEFINED_TABLE, message).name(parts)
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
        type Break = String;
        fn pre_visit_query(&mut self, query: &ast::Query) -> ControlFlow<String> {
            match query.locks.first() {
                Some(lock) => ControlFlow::Break(lock.to_string()),
                None => ControlFlow::Continue(()),
            }
        }
    }
    match ast::Visit::visit(query, &mut Locks) {
        ControlFlow::Break(lock) => Err(SqlError::unsupported(format!("{lock} is not supported"))
            .detail("Row locks in a subquery are not supported.")
            .hint("Put the clause at the end of the whole SELECT.")),
        ControlFlow::Continue(()) => Ok(()),
    }
}

impl ContextProvider for Scope {
    fn get_table_source(&self, name: TableReference) -> Result<Arc<dyn TableSource>> {
        self.resolve(&name).map(provider_as_source).map_err(external)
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
        Ok(recursion::work_table(name, &schema))
    }

    fn get_expr_planners(&self) -> &[Arc<dyn ExprPlanner>] {
        &self.planners
    }

    fn get_relation_planners(&self) -> &[Arc<dyn RelationPlanner>] {
        keys::relation_planners()
    }

    fn get_type_planner(&self) -> Option<Arc<dyn TypePlanner>> {
        Some(Arc::new(PgTypePlanner))
    }

    fn get_function_meta(&self, name: &str) -> Option<Arc<ScalarUDF>> {
        let name = name.strip_prefix("pg_catalog.").unwrap_or(name);
        let found = self.session.scalar_functions().get(name);
        if found.is_some() && !functions::is_foreign(name) {
            return found.cloned();
        }
        // What isn't there is refused with the types of its arguments, which only a function sees.
        let another = self.session.aggregate_functions().contains_key(name)
            || self.session.window_functions().contains_key(name)
            || self.session.higher_order_functions().contains_key(name)
            || name == "unnest"
            || name.contains('.');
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
