//! Queries that run once, however often a plan reads them.
//!
//! DataFusion copies a WITH query to each place that names it. That is wrong for one that calls a
//! volatile function, and unwanted for one that is MATERIALIZED. Each copy of such a query lies
//! under a [`Shared`] node. The copy that is read first runs, and all copies return its rows.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::ops::ControlFlow;
use std::sync::{Arc, Mutex, PoisonError};

use datafusion::arrow::array::RecordBatch;
use datafusion::catalog::Session;
use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNodeRecursion};
use datafusion::common::{DFSchemaRef, DataFusionError, Result, TableReference, internal_err};
use datafusion::execution::memory_pool::{MemoryConsumer, MemoryReservation};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::logical_expr::physical_planning_context::PhysicalPlanningContext;
use datafusion::logical_expr::planner::ContextProvider;
use datafusion::logical_expr::{
    Expr, Extension, LogicalPlan, SubqueryAlias, UserDefinedLogicalNode,
    UserDefinedLogicalNodeCore, Volatility,
};
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::{
    DisplayAs, DisplayFormatType, ExecutionPlan, PlanProperties, execute_stream,
};
use datafusion::physical_planner::{ExtensionPlanner, PhysicalPlanner};
use datafusion::sql::sqlparser::ast::{self};
use futures::future::{BoxFuture, FutureExt};
use futures::{StreamExt, TryStreamExt, stream};
use meridian_sql_parser::walk::{WalkMut, visit_expressions, visit_relations};
use meridian_sql_parser::{build, fold};
use meridian_truetime_macros::async_impl;

use super::recursive;
use crate::exec::memory::size_of_rows;
use crate::exec::single_partition;
use crate::plan::decorrelate::is_correlated;
use crate::plan::scope::Scope;
use crate::tree::PlanTree;

/// The aliases that mark a WITH query, followed by its number.
const MATERIALIZED: &str = "\u{6}materialized";
const MAY_BE_VOLATILE: &str = "\u{6}volatile";

/// Marks the WITH queries that may have to be shared, so that their copies can be found in the
/// plan. Returns whether [`share_marked`] may have work.
pub(crate) fn mark(scope: &Scope, query: &mut ast::Query) -> bool {
    let mut marker = Marker { scope, marked: 0 };
    let _: ControlFlow<()> = query.walk_mut(&mut marker);
    marker.marked > 0
}

struct Marker<'s> {
    scope: &'s Scope,
    marked: usize,
}

impl Marker<'_> {
    /// Whether a query calls a volatile function, or reads a view, which may call one.
    fn may_be_volatile(&self, query: &ast::Query) -> bool {
        let stop = |found| if found { ControlFlow::Break(()) } else { ControlFlow::Continue(()) };
        let calls = visit_expressions(query, |expr| {
            let ast::Expr::Function(call) = expr else { return stop(false) };
            let function = self.scope.get_function_meta(&dotted(&call.name));
            stop(function.is_some_and(|it| it.signature().volatility == Volatility::Volatile))
        });
        // The planner records those of the names that are not WITH queries.
        let scope =
            Scope { snapshot: Arc::new(self.scope.snapshot.unrecorded()), ..self.scope.clone() };
        let views = visit_relations(query, |name| {
            let name = TableReference::parse_str(&name.to_string());
            stop(scope.view_named(&name).is_some())
        });
        calls.is_break() || views.is_break()
    }
}

fn dotted(name: &ast::ObjectName) -> String {
    let parts: Vec<_> = name.0.iter().filter_map(|part| part.as_ident().map(fold)).collect();
    parts.join(".")
}

impl ast::VisitorMut for Marker<'_> {
    type Break = ();

    /// `x AS (body)` becomes `x AS (WITH x AS (body) SELECT * FROM x AS marker)`.
    fn post_visit_query(&mut self, query: &mut ast::Query) -> ControlFlow<()> {
        let Some(with) = &mut query.with else { return ControlFlow::Continue(()) };
        for table in &mut with.cte_tables {
            // Without the keyword, DataFusion does not plan a shared query of its own.
            let kind = match table.materialized.take() {
                Some(ast::CteAsMaterialized::Materialized) => MATERIALIZED,
                _ if self.may_be_volatile(&table.query) => MAY_BE_VOLATILE,
                _ => continue,
            };
            self.marked += 1;
            let marker = ast::Ident::with_quote('"', format!("{kind}{}", self.marked));
            let name = vec![table.alias.name.clone()].into();
            let read = build::table(name, None, Some(build::alias(marker, [])));
            let (with_token, cte_tables) = (with.with_token.clone(), vec![table.clone()]);
            *table.query = ast::Query {
                with: Some(ast::With { with_token, recursive: with.recursive, cte_tables }),
                ..build::select(vec![build::wildcard()], build::from(read), None)
            };
        }
        ControlFlow::Continue(())
    }
}

/// Shares the copies of the queries that [`mark`] has marked.
pub(crate) fn share_marked(plan: LogicalPlan) -> Result<LogicalPlan> {
    let mut identities: BTreeMap<String, Identity> = BTreeMap::new();
    plan.rewrite_all_up(|node| {
        let LogicalPlan::SubqueryAlias(SubqueryAlias { input, alias, .. }) = &node else {
            return Ok(Transformed::no(node));
        };
        let name = alias.table();
        let wanted = name.starts_with(MATERIALIZED)
            || name.starts_with(MAY_BE_VOLATILE) && is_volatile(input);
        // The plan of a view has been here before.
        if !wanted || matches!(**input, LogicalPlan::Extension(_)) || !can_share(input) {
            return Ok(Transformed::no(node));
        }
        let identity = identities.entry(name.to_owned()).or_default().clone();
        let shared = Arc::new(Shared { identity, input: input.as_ref().clone() }.into_plan());
        let alias = SubqueryAlias::try_new(shared, alias.clone())?;
        Ok(Transformed::yes(LogicalPlan::SubqueryAlias(alias)))
    })
    .data()
}

/// A plan whose copies all return the same rows.
pub(crate) fn share(input: LogicalPlan) -> LogicalPlan {
    Shared { identity: Identity::default(), input }.into_plan()
}

/// Whether two runs of a plan can return different rows.
pub(crate) fn is_volatile(plan: &LogicalPlan) -> bool {
    let mut found = false;
    // The closure never fails.
    let _ = plan.apply_with_subqueries(|node| {
        found |= node.expressions().iter().any(Expr::is_volatile);
        Ok(match node {
            LogicalPlan::Extension(_) => TreeNodeRecursion::Jump,
            _ => TreeNodeRecursion::Continue,
        })
    });
    found
}

/// Whether a plan depends on neither an outer row nor the step of a recursive query around it.
pub(crate) fn can_share(plan: &LogicalPlan) -> bool {
    !is_correlated(plan) && !recursive::reads_outer_work_table(plan)
}

/// What the copies of one query have in common.
#[derive(Clone, Debug, Default)]
struct Identity(Arc<()>);

impl PartialEq for Identity {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl Eq for Identity {}

/// One copy of a shared query. The optimizer moves nothing into it, so all copies stay alike.
#[derive(Debug, PartialEq, Eq)]
struct Shared {
    identity: Identity,
    input: LogicalPlan,
}

impl Shared {
    fn into_plan(self) -> LogicalPlan {
        LogicalPlan::Extension(Extension { node: Arc::new(self) })
    }
}

impl Hash for Shared {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.input.hash(state);
    }
}

impl PartialOrd for Shared {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        (self == other).then_some(Ordering::Equal)
    }
}

impl UserDefinedLogicalNodeCore for Shared {
    fn name(&self) -> &'static str {
        "Shared"
    }

    fn inputs(&self) -> Vec<&LogicalPlan> {
        vec![&self.input]
    }

    fn schema(&self) -> &DFSchemaRef {
        self.input.schema()
    }

    fn expressions(&self) -> Vec<Expr> {
        Vec::new()
    }

    fn necessary_children_exprs(&self, _: &[usize]) -> Option<Vec<Vec<usize>>> {
        Some(vec![(0..self.input.schema().fields().len()).collect()])
    }

    fn fmt_for_explain(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Shared")
    }

    fn with_exprs_and_inputs(&self, _: Vec<Expr>, mut inputs: Vec<LogicalPlan>) -> Result<Self> {
        let Some(input) = inputs.pop() else { return internal_err!("Shared needs an input") };
        Ok(Self { identity: self.identity.clone(), input })
    }
}

/// Plans the [`Shared`] nodes of one execution.
#[derive(Default)]
pub(crate) struct SharedPlanner(Mutex<Vec<(Identity, Arc<Buffer>)>>);

#[async_impl]
impl ExtensionPlanner for SharedPlanner {
    async fn plan_extension(
        &self,
        _: &dyn PhysicalPlanner,
        node: &dyn UserDefinedLogicalNode,
        _: &[&LogicalPlan],
        inputs: &[Arc<dyn ExecutionPlan>],
        _: &dyn Session,
        _: &PhysicalPlanningContext,
    ) -> Result<Option<Arc<dyn ExecutionPlan>>> {
        let (Some(shared), [input]) = (node.as_any().downcast_ref::<Shared>(), inputs) else {
            return Ok(None);
        };
        let mut buffers = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let known = buffers.iter().find(|(identity, _)| *identity == shared.identity);
        let buffer = known.map_or_default(|(_, buffer)| Arc::clone(buffer));
        buffers.push((shared.identity.clone(), Arc::clone(&buffer)));
        let properties = single_partition(input.schema());
        Ok(Some(Arc::new(SharedExec { input: Arc::clone(input), buffer, properties })))
    }
}

/// A batch of a shared query, or its end. Whichever reader needs it drives it.
type Batch =
    futures::future::Shared<BoxFuture<'static, Result<Option<RecordBatch>, Arc<DataFusionError>>>>;
type Source = Arc<tokio::sync::Mutex<(SendableRecordBatchStream, MemoryReservation)>>;

/// The batches that readers have asked for so far, and where the next one comes from.
#[derive(Default)]
struct Buffer(Mutex<(Vec<Batch>, Option<Source>)>);

impl Buffer {
    /// The batch at a position. A reader asks for it only after it has the one before.
    fn batch(
        &self,
        position: usize,
        input: &Arc<dyn ExecutionPlan>,
        context: &Arc<TaskContext>,
    ) -> Result<Batch> {
        let (batches, source) = &mut *self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(batch) = batches.get(position) {
            return Ok(batch.clone());
        }
        let source = Arc::clone(match source {
            Some(source) => source,
            None => {
                let rows = execute_stream(Arc::clone(input), Arc::clone(context))?;
                let reserved = MemoryConsumer::new("Shared").register(context.memory_pool());
                source.insert(Arc::new(tokio::sync::Mutex::new((rows, reserved))))
            }
        });
        let next = async move {
            let (rows, reserved) = &mut *source.lock().await;
            let batch = rows.try_next().await?;
            reserved.try_grow(batch.as_ref().map_or(0, size_of_rows))?;
            Ok(batch)
        };
        let next = next.boxed().shared();
        batches.push(next.clone());
        Ok(next)
    }
}

struct SharedExec {
    input: Arc<dyn ExecutionPlan>,
    buffer: Arc<Buffer>,
    properties: Arc<PlanProperties>,
}

impl fmt::Debug for SharedExec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("SharedExec").field(&self.input).finish()
    }
}

impl DisplayAs for SharedExec {
    fn fmt_as(&self, _: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl ExecutionPlan for SharedExec {
    fn name(&self) -> &'static str {
        "Materialize"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        &self.properties
    }

    fn children(&self) -> Vec<&Arc<dyn ExecutionPlan>> {
        vec![&self.input]
    }

    fn apply_expressions(
        &self,
        _: &mut dyn FnMut(&Arc<dyn PhysicalExpr>) -> Result<TreeNodeRecursion>,
    ) -> Result<TreeNodeRecursion> {
        Ok(TreeNodeRecursion::Continue)
    }

    fn with_new_children(
        self: Arc<Self>,
        mut inputs: Vec<Arc<dyn ExecutionPlan>>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        let Some(input) = inputs.pop() else { return internal_err!("Shared needs an input") };
        let (buffer, properties) = (Arc::clone(&self.buffer), Arc::clone(&self.properties));
        Ok(Arc::new(Self { input, buffer, properties }))
    }

    fn execute(&self, _: usize, context: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        let (buffer, input) = (Arc::clone(&self.buffer), Arc::clone(&self.input));
        let batches = stream::try_unfold(0, move |position| {
            let batch = buffer.batch(position, &input, &context);
            async move {
                let batch = batch?.await.map_err(DataFusionError::Shared)?;
                Ok(batch.map(|batch| (batch, position + 1)))
            }
        });
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema(), batches.boxed())))
    }
}
