//! Chooses the node that an autocommit CALL is forwarded to.
//!
//! The statements whose keys the arguments determine predict where the procedure's rows are. The call
//! goes to the leader of the first one, if that node leads those of most others too. If there is no such
//! statement, the variables of loops over integers are treated as arguments, with their first values. A
//! wrong prediction costs only time.

use std::collections::BTreeSet;
use std::sync::Arc;

use datafusion::common::ScalarValue;
use datafusion::sql::planner::object_name_to_table_reference;
use datafusion::sql::sqlparser::ast;
use meridian_sql_catalog::ReferentialAction;
use meridian_sql_types::{PgType, SqlError};
use meridian_txn::TabletDescriptor;

use super::call::arguments;
use super::interpreter::{Run, prepare};
use super::program::{
    Action, Calculation, Expression, Over, Part, Program, Query, Sql, Step, Use, What,
};
use super::{Executor, compiled, named};
use crate::bind::defaults::default_of;
use crate::bind::{RowRules, Unbound};
use crate::plan::cache::{CacheKey, Cached};
use crate::plan::scalar::Evaluator;
use crate::plan::supplied::Supplies;
use crate::plan::{Parameters, Scope};
use crate::query::routing::Route;

/// How many statements are looked at.
const MOST_STATEMENTS: usize = 16;

/// The route of a call that writes, and needs nothing of its session. Its errors are reported when it runs.
pub(crate) async fn route(
    executor: &dyn Executor,
    call: &ast::Function,
    parameters: &Parameters,
) -> Option<Route> {
    let scope = Some(executor.context()).filter(|it| it.has_leaders())?.scope();
    let procedure = scope.snapshot.procedure(&named(&call.name).ok()?)?;
    let program = compiled(executor, procedure).ok().filter(|it| !it.needs_session)?;
    let mut outline = Outline::default();
    outline.add(&program.steps);
    let Outline { statements, counters } = outline;
    statements.iter().find(|sql| Unbound::of(&sql.statement).is_some_and(|it| it.writes()))?;

    let (evaluator, mut values) = (Evaluator::new(&scope, parameters, &Arc::default()), Vec::new());
    for (expr, pg_type) in arguments(&scope, procedure, call).ok()? {
        let expr = Some(expr).filter(|it| !scope.needs_session(it.as_ref()))?;
        values.push(evaluator.argument(&expr, pg_type).await.ok()?);
    }
    let mut run = Run::new(&program, values).ok()?;
    let mut known: Vec<usize> = (1..=procedure.arguments.len()).collect();
    let mut routes = predicted_routes(executor, &scope, &statements, &run, &known).await;
    if routes.is_empty() && !counters.is_empty() {
        for (counter, first) in counters {
            if are_known(&first.uses, &known)
                && let Some(first) = first_integer(&scope, &run, first).await
            {
                run.set_counter(counter, first);
                known.push(counter);
            }
        }
        routes = predicted_routes(executor, &scope, &statements, &run, &known).await;
    }
    let leader = routes.first()?.as_ref()?.leader;
    let agreeing = routes.iter().flatten().filter(|it| it.leader == leader).count();
    let is_forwarded = agreeing * 2 > routes.len() && program.is_portable(&scope, procedure.id);
    routes.swap_remove(0).filter(|_| is_forwarded)
}

/// The routes of the statements that use only known variables, and whose tablets can be predicted. An
/// element is `None` if that statement would not be forwarded.
async fn predicted_routes(
    executor: &dyn Executor,
    scope: &Scope,
    statements: &[&Sql],
    run: &Run<'_>,
    known_variables: &[usize],
) -> Vec<Option<Route>> {
    let mut statements = statements.to_vec();
    statements.retain(|sql| are_known(&sql.uses, known_variables));
    let mut routes = Vec::new();
    for sql in statements.into_iter().take(MOST_STATEMENTS) {
        if let Ok(parameters) = run.parameters(&sql.uses)
            && let Some(tablets) = predicted(executor, scope, sql, &parameters).await
        {
            routes.push(Route::to(scope.resources.tablets.as_ref(), &tablets));
            // The first statement must have a route.
            if routes[0].is_none() {
                break;
            }
        }
    }
    routes
}

fn are_known(uses: &[Use], known_variables: &[usize]) -> bool {
    uses.iter().all(|it| it.part == Part::All && known_variables.contains(&it.variable))
}

/// The value at which a loop begins, unless a query computes it.
async fn first_integer(scope: &Scope, run: &Run<'_>, bound: &Expression) -> Option<i64> {
    let parameters = run.parameters(&bound.uses).ok()?;
    let value = match &bound.of {
        Calculation::Variable => parameters.values.into_iter().next()?,
        Calculation::Scalar(expr, ..) if !scope.needs_session(expr.as_ref()) => {
            let evaluator = Evaluator::new(scope, &parameters, &Arc::default());
            evaluator.argument(expr, PgType::Int4).await.ok()?
        }
        _ => return None,
    };
    match value {
        ScalarValue::Int16(value) => value.map(i64::from),
        ScalarValue::Int32(value) => value.map(i64::from),
        ScalarValue::Int64(value) => value,
        _ => None,
    }
}

/// The tablets that a statement reads. Those of a global table are near every node.
async fn predicted(
    executor: &dyn Executor,
    scope: &Scope,
    sql: &Sql,
    parameters: &Parameters,
) -> Option<Vec<TabletDescriptor>> {
    let prepared =
        prepare(executor, &sql.statement, parameters.types.clone(), &sql.kept).await.ok()?;
    let parameters = prepared.arguments(parameters.values.clone());
    let bound = prepared.unbound()?.bind(scope, &parameters).ok()?;
    let plan = bound.main().source()?.rows.as_ref()?;
    let inputs = Evaluator::new(scope, &parameters, &Arc::default()).inputs;
    let located = plan.locate(scope, &inputs, &Supplies::new()).await.ok()??;
    let tablets: Vec<_> =
        located.by_primary_key()?.parts.iter().map(|part| part.tablet.clone()).collect();
    tablets.iter().any(|it| !it.placement.is_global()).then_some(tablets)
}

struct IsPortable(bool);

impl Cached for IsPortable {}

impl Program {
    /// Whether the procedure with this program and id has the same effect in another session with the same
    /// role and settings.
    pub(super) fn is_portable(&self, scope: &Scope, id: u64) -> bool {
        let check = || Ok(IsPortable(self.relations.iter().all(|name| is_portable(scope, name))));
        !self.needs_session
            && scope.cached(CacheKey::of_object(scope, id), check).is_ok_and(|it| it.0)
    }
}

/// How a forwarded call ends if the gateway has judged it by an outdated definition. It has had no effect.
pub(crate) fn needs_gateway() -> SqlError {
    SqlError::unsupported("the procedure cannot run outside of its caller's session")
}

/// Whether a relation can be read and written without the session. A name that is no relation is that
/// of a WITH query or of a function.
fn is_portable(scope: &Scope, name: &ast::ObjectName) -> bool {
    let Ok(name) = object_name_to_table_reference(name.clone(), true) else { return false };
    let Some(table) = scope.table_named(&name) else { return scope.resolve(&name).is_err() };
    // Referential actions and interleaving lead to further tables.
    let (snapshot, mut open, mut seen) = (&scope.snapshot, vec![table.id], BTreeSet::new());
    while let Some(id) = open.pop() {
        let Some(table) = snapshot.table_by_id(id).filter(|_| seen.insert(id)) else { continue };
        let has_plain_default =
            |at| default_of(scope, table, at).is_ok_and(|it| !it.needs_session());
        if !((0..table.columns.len()).all(has_plain_default)
            && snapshot.triggers(id).enabled().next().is_none()
            && RowRules::of(scope, table).is_ok_and(|rules| !rules.needs_session()))
        {
            return false;
        }
        let writes =
            |action| !matches!(action, ReferentialAction::NoAction | ReferentialAction::Restrict);
        open.extend(
            snapshot
                .keys_to(id)
                .filter(|(_, key)| writes(key.on_delete) || writes(key.on_update))
                .map(|(child, _)| child),
        );
        open.extend(snapshot.children(id).map(|child| child.id));
    }
    true
}

/// The parts of a procedure that a prediction uses, in the order of the text.
#[derive(Default)]
struct Outline<'p> {
    statements: Vec<&'p Sql>,
    /// The variable and the first value of each loop over integers.
    counters: Vec<(usize, &'p Expression)>,
}

impl<'p> Outline<'p> {
    fn add(&mut self, steps: &'p [Step]) {
        for step in steps {
            match &step.what {
                What::Action(Action::Sql(Query::Static(sql), _) | Action::Perform(sql)) => {
                    self.statements.push(sql);
                }
                What::Loop(_, over, body) => {
                    match over {
                        Over::Query(_, Query::Static(sql)) => self.statements.push(sql),
                        Over::Range { variable, bounds, .. } => {
                            self.counters.push((*variable, &bounds[0]));
                        }
                        _ => {}
                    }
                    self.add(body);
                }
                What::Block(block) => self.add(&block.steps),
                What::If(branches) | What::Case(_, branches) => {
                    let bodies = branches.cases.iter().map(|(_, body)| body);
                    bodies.chain(&branches.otherwise).for_each(|it| self.add(it));
                }
                _ => {}
            }
        }
    }
}
