//! Chooses the node that an autocommit CALL is forwarded to.
//!
//! The statements whose keys the arguments determine predict where the procedure's rows are. The call
//! goes to the leader of the first one, if that node leads those of most others too. A wrong prediction
//! costs only time.

use std::collections::BTreeSet;
use std::sync::Arc;

use datafusion::sql::planner::object_name_to_table_reference;
use datafusion::sql::sqlparser::ast;
use meridian_sql_catalog::ReferentialAction;
use meridian_sql_types::SqlError;
use meridian_txn::TabletDescriptor;

use super::call::arguments;
use super::interpreter::{Run, prepare};
use super::program::{Action, Over, Part, Program, Query, Sql, Step, Use, What};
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
    let mut statements = Vec::new();
    collect(&program.steps, &mut statements);
    statements.iter().find(|sql| Unbound::of(&sql.statement).is_some_and(|it| it.writes()))?;
    let is_argument =
        |it: &Use| it.part == Part::All && (1..=procedure.arguments.len()).contains(&it.variable);
    statements.retain(|sql| sql.uses.iter().all(is_argument));

    let (evaluator, mut values) = (Evaluator::new(&scope, parameters, &Arc::default()), Vec::new());
    for (expr, pg_type) in arguments(&scope, procedure, call).ok()? {
        let expr = Some(expr).filter(|it| !scope.needs_session(it.as_ref()))?;
        values.push(evaluator.argument(&expr, pg_type).await.ok()?);
    }
    let run = Run::new(&program, values).ok()?;
    let (mut first, mut majority) = (None::<Route>, 0);
    for sql in statements.into_iter().take(MOST_STATEMENTS) {
        let Some(tablets) =
            predicted(executor, &scope, sql, &run.parameters(&sql.uses).ok()?).await
        else {
            continue;
        };
        let route = Route::to(scope.resources.tablets.as_ref(), &tablets);
        match &first {
            None => (first, majority) = (Some(route?), 1),
            Some(first) if route.is_some_and(|it| it.leader == first.leader) => majority += 1,
            Some(_) => majority -= 1,
        }
    }
    first.filter(|_| majority > 0 && program.is_portable(&scope, procedure.id))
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

/// The SQL statements of some steps, in the order of the text.
fn collect<'p>(steps: &'p [Step], found: &mut Vec<&'p Sql>) {
    for step in steps {
        if let What::Action(Action::Sql(Query::Static(sql), _) | Action::Perform(sql))
        | What::Loop(_, Over::Query(_, Query::Static(sql)), _) = &step.what
        {
            found.push(sql);
        }
        match &step.what {
            What::Loop(_, _, body) => collect(body, found),
            What::Block(block) => collect(&block.steps, found),
            What::If(branches) | What::Case(_, branches) => {
                let bodies = branches.cases.iter().map(|(_, body)| body);
                bodies.chain(&branches.otherwise).for_each(|it| collect(it, found));
            }
            _ => {}
        }
    }
}
