//! DROP FUNCTION and DROP PROCEDURE with the types of the parameters. A routine that has other types is
//! not meant.

use datafusion::sql::sqlparser::ast::ObjectName;
use meridian_sql_catalog::lookup::split;
use meridian_sql_catalog::{Argument, ProcedureInfo};
use meridian_sql_parser::statement::definition::{Definition, Mode, NewArgument};
use meridian_sql_parser::statement::object::{ObjectKind, ObjectStatement};
use meridian_sql_parser::statement::routine::DropRoutines;
use meridian_sql_types::{Notice, SqlError, SqlState};

use super::{Task, dispatch};
use crate::context::StatementContext;
use crate::plan::Scope;

fn has_parameters(
    scope: &Scope,
    routine: &ProcedureInfo,
    given: &[NewArgument],
    is_procedure: bool,
) -> bool {
    let signature = scope.snapshot.signature(routine.id);
    let typed = |(at, it): (usize, &Argument)| Some((it.pg_type.oid(), signature.argument(at)));
    let own = |with_outputs: bool| {
        routine
            .arguments
            .iter()
            .enumerate()
            .filter(move |(_, it)| with_outputs || it.mode != Mode::Out)
            .map(typed)
    };
    let inputs = given.iter().filter(|it| it.mode != Mode::Out);
    let inputs = inputs.map(|it| {
        scope.routine_type(&it.data_type).ok().map(|(of, declared)| (of.oid(), declared))
    });
    // The outputs of a procedure may be listed without their mode.
    own(false).eq(inputs.clone()) || is_procedure && own(true).eq(inputs)
}

pub(super) async fn run(
    context: &mut StatementContext,
    statement: &DropRoutines,
) -> Result<(), SqlError> {
    let DropRoutines { are_procedures, if_exists, cascade, .. } = *statement;
    let (scope, mut names) = (context.scope(), Vec::<ObjectName>::new());
    for (name, given) in &statement.routines {
        let found = match are_procedures {
            true => scope.snapshot.procedure(&split(name).unwrap_or_default().1).map(AsRef::as_ref),
            false => scope.user_function(name).map(|it| &it.routine),
        };
        let Some((_, given)) = found
            .zip(given.as_deref())
            .filter(|(own, given)| !has_parameters(&scope, own, given, are_procedures))
        else {
            names.push(name.clone());
            continue;
        };
        let types: Vec<_> =
            given.iter().map(|it| it.data_type.to_string().to_lowercase()).collect();
        let kind = if are_procedures { "procedure" } else { "function" };
        let message = format!("{kind} {name}({}) does not exist", types.join(", "));
        if !if_exists {
            return Err(SqlError::new(SqlState::UNDEFINED_FUNCTION, message));
        }
        context.notice(Notice::remark(format!("{message}, skipping")));
    }
    let by_name = match are_procedures {
        true => Definition::DropProcedures { names, if_exists },
        false => Definition::Object(ObjectStatement::Drop {
            kind: ObjectKind::Function,
            names,
            if_exists,
            cascade,
        }),
    };
    Box::pin(dispatch(context, &mut Task::Definition(&by_name))).await.map(drop)
}
