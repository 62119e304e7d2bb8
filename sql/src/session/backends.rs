//! The functions that observe and signal other sessions.

use std::time::Duration;

use datafusion::common::ScalarValue;
use meridian_sql_catalog::denied;
use meridian_sql_types::error::not_deterministic;
use meridian_sql_types::{BaseType, Notice, PgType, SqlError, Value, value};
use meridian_truetime::EnvironmentExt;

use crate::activity::service::{Report, Request, ask};
use crate::activity::{Signal, Status, pid};
use crate::context::StatementContext;
use crate::error_mapping::sql_error;
use crate::expr::value_at;

/// The time between two checks whether a terminated session has ended.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

pub(super) async fn blocking_pids(
    context: &StatementContext,
    pid: Option<i32>,
) -> Result<ScalarValue, SqlError> {
    let pids = match pid {
        Some(pid) => Value::List(blockers(context, pid).await?),
        None => Value::Null,
    };
    let array = value::array(&PgType::Array(BaseType::Int4).arrow_type(), [&pids].into_iter());
    value_at(&array, 0).map_err(|error| sql_error(&error))
}

/// Whether a session waits for one of `others`. PostgreSQL's `isolationtester` polls this.
pub(super) async fn is_blocked_by(
    context: &StatementContext,
    pid: i32,
    others: &Value,
) -> Result<ScalarValue, SqlError> {
    let Value::List(others) = others else { return Ok(ScalarValue::Boolean(None)) };
    Ok(blockers(context, pid).await?.iter().any(|blocker| others.contains(blocker)).into())
}

async fn blockers(context: &StatementContext, pid: i32) -> Result<Vec<Value>, SqlError> {
    if context.is_deterministic() {
        return Err(not_deterministic());
    }
    let Some(node) = context.tablets().node() else { return Ok(Vec::new()) };
    let survey = context.observer.survey(node).await;
    Ok(survey.blockers.get(&pid).into_iter().flatten().copied().map(Value::from).collect())
}

/// Signals a session, and waits for its end if `timeout` is not zero. Returns false with a warning
/// if either fails.
pub(super) async fn signal(
    context: &mut StatementContext,
    pid: i32,
    signal: Signal,
    timeout: Duration,
) -> Result<bool, SqlError> {
    context.before_irreversible_call().await?;
    let unreachable = || format!("could not send signal to process {pid}: its node did not answer");
    let report = ask_node_of(context, pid, Request::Session(pid)).await;
    let warning = match report.map(|mut it| it.sessions.remove(&pid)) {
        None => unreachable(),
        Some(None) if signal == Signal::Cancel && cancel_unregistered(context, pid) => {
            return Ok(true);
        }
        Some(None) => format!("PID {pid} is not a PostgreSQL backend process"),
        Some(Some(target)) => {
            check_privileges(context, &target, signal)?;
            let request = Request::Signal { pid, backend_start: target.backend_start, signal };
            let is_sent = ask_node_of(context, pid, request).await.is_some();
            // A session that has signaled itself is interrupted here.
            tokio::task::yield_now().await;
            if !is_sent {
                unreachable()
            } else if timeout.is_zero() || ends_within(context, pid, timeout).await {
                return Ok(true);
            } else {
                let millis = timeout.as_millis();
                format!("backend with PID {pid} did not terminate within {millis} milliseconds")
            }
        }
    };
    context.notice(Notice::warning(warning));
    Ok(false)
}

/// Asks the node that a process id belongs to. The report is empty if there is no such node.
async fn ask_node_of(context: &StatementContext, pid: i32, request: Request) -> Option<Report> {
    let Some(node) = context.tablets().node() else { return Some(Report::default()) };
    let members = node.current_members();
    match members.iter().find(|member| pid::range_of(member.id).contains(&pid)) {
        Some(member) => ask(node, &context.resources().connections, member, request).await,
        None => Some(Report::default()),
    }
}

/// A program that embeds the engine can number and cancel its sessions itself.
fn cancel_unregistered(context: &StatementContext, pid: i32) -> bool {
    let own = context.backend();
    (pid == own.pid || context.authority().is_none()) && (own.cancel)(pid)
}

fn check_privileges(
    context: &StatementContext,
    target: &Status,
    signal: Signal,
) -> Result<(), SqlError> {
    let cancels_itself = signal == Signal::Cancel && target.pid == context.backend().pid;
    let Some(authority) = context.authority().filter(|_| !cancels_itself) else { return Ok(()) };
    let (verb, object, participle) = match signal {
        Signal::Cancel => ("cancel", "query", "canceled"),
        Signal::Terminate => ("terminate", "process", "terminated"),
    };
    Err(denied(match target.role(authority.catalog()) {
        Some(role) if role.is_superuser => {
            format!("must be a superuser to {verb} superuser {object}")
        }
        Some(role) if authority.inherits(&role.name) => return Ok(()),
        _ => format!("must be a member of the role whose {object} is being {participle}"),
    }))
}

async fn ends_within(context: &StatementContext, pid: i32, timeout: Duration) -> bool {
    let env = context.tablets().env();
    let began = env.moment();
    loop {
        let report = ask_node_of(context, pid, Request::Session(pid)).await;
        let has_ended = report.is_some_and(|it| it.sessions.is_empty());
        let left = timeout.saturating_sub(env.moment().since(began));
        if has_ended || left.is_zero() {
            return has_ended;
        }
        env.sleep(left.min(POLL_INTERVAL)).await;
    }
}
