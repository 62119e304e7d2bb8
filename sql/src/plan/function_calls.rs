//! Resolves the calls of routines: their arguments, and the rows of user functions.
//!
//! A function's rows arrive as [one list](crate::expr::result_shape), so they are planned as those of
//! the built-in set-returning functions are:
//!
//! | written | planned as |
//! |---|---|
//! | `FROM f(x)` | `FROM (SELECT (row).a, (row).b FROM (SELECT unnest(f(x)) AS row)) AS f` |
//! | `SELECT f(x)`, of a set | `SELECT unnest(f(x))` |

use datafusion::sql::sqlparser::ast::helpers::attached_token::AttachedToken;
use datafusion::sql::sqlparser::ast::{
    self, AccessExpr, Expr, FunctionArg, FunctionArgExpr, SelectItem, TableAlias, TableFactor,
};
use meridian_sql_catalog::{DeclaredType, FunctionInfo};
use meridian_sql_parser::statement::definition::Mode;
use meridian_sql_parser::{build, fold};
use meridian_sql_types::{PgType, SqlError, SqlState};

use super::user_objects::built_in_name;
use super::{Scope, row_casts};
use crate::expr::Routine;
use crate::expr::result_shape::{ListCall, ORDINALITY, ResultShape};
use crate::expr::routine::USER_FUNCTION;
use crate::rewrite::dialect::{called_in_from, rewrite_expression};

/// A parameter's name, type and default, and the id of its row type.
type Parameter<'p> = (&'p str, PgType, Option<&'p str>, Option<u64>);

/// Gives the call of a routine all its arguments, with the declared types.
pub(super) fn complete(scope: &Scope, expr: &mut Expr) -> Result<(), SqlError> {
    let Expr::Function(call) = &*expr else { return Ok(()) };
    let ast::FunctionArguments::List(list) = &call.args else { return Ok(()) };
    if let Some(function) = scope.user_function(&call.name) {
        let shape = ResultShape::of(&scope.snapshot, function);
        if shape.is_set && shape.columns.is_empty() {
            let message = "a function that returns SETOF record can be called only in FROM";
            return Err(SqlError::unsupported(message));
        }
        let call = user_call(scope, function, &list.args, shape.is_set.then(ListCall::default))?;
        *expr = match (shape.is_set, shape.is_row) {
            (false, _) => call,
            (true, true) => build::call("unnest", vec![call]),
            (true, false) => field(build::call("unnest", vec![call]), shape.field_name(0)),
        };
    } else if let Some(name) = built_in_name(&call.name)
        && let Some((_, lists, _)) = Routine::built_in(&name)
    {
        let types = lists.iter().find(|it| it.len() == list.args.len());
        let parameters =
            types.ok_or_else(|| missing(&name))?.iter().map(|it| ("", *it, None, None));
        *expr = build::call(&name, arguments(scope, &name, parameters.collect(), &list.args)?);
    } else if let [FunctionArg::Unnamed(FunctionArgExpr::Expr(operand))] = list.args.as_slice()
        && let Some(name) = built_in_name(&call.name).filter(|it| !scope.is_built_in(it))
        && let Some(pg_type) =
            PgType::from_text(&name).ok().filter(|it| it.typname() == name && !it.is_oid())
        && call.over.is_none()
        && call.filter.is_none()
        && list.duplicate_treatment.is_none()
    {
        // As in PostgreSQL, the name of a type is a cast unless a function has it.
        *expr = build::cast(operand.clone(), build::data_type(pg_type));
        build::typed(expr);
    }
    Ok(())
}

/// Replaces the call of a user function in FROM by a subquery for its rows.
pub(super) fn expand(scope: &Scope, factor: &mut TableFactor) -> Result<(), SqlError> {
    let Some((call, has_ordinality)) = called_in_from(factor) else { return Ok(()) };
    let (Some(function), ast::FunctionArguments::List(list)) =
        (scope.user_function(&call.name), call.args.clone())
    else {
        return Ok(());
    };
    let TableFactor::Derived { subquery, alias: Some(alias), .. } = factor else { return Ok(()) };
    let shape = ResultShape::of(&scope.snapshot, function);
    let list_call = ListCall { has_ordinality, types: defined_types(scope, &shape, alias)? };
    let shape = shape.called_as(&list_call);
    let named = |expr, name: &str| SelectItem::ExprWithAlias { expr, alias: build::quoted(name) };
    let of_row = |name: &str| field(Expr::Identifier(build::quoted("\u{1}row")), name);
    let own_name = fold(&alias.name);
    let columns = shape.columns.iter().enumerate().map(|(at, (name, _))| {
        named(of_row(shape.field_name(at)), if name.is_empty() { &own_name } else { name })
    });
    let columns = columns.chain(has_ordinality.then(|| named(of_row(ORDINALITY), "ordinality")));
    let rows =
        build::call("unnest", vec![user_call(scope, function, &list.args, Some(list_call))?]);
    let rows = Box::new(build::select(vec![named(rows, "\u{1}row")], Vec::new(), None));
    let rows = TableFactor::Derived { lateral: false, subquery: rows, alias: None, sample: None };
    **subquery = build::select(columns.collect(), build::from(rows), None);
    Ok(())
}

/// Takes the types out of a column definition list, which exactly the type `record` requires.
fn defined_types(
    scope: &Scope,
    shape: &ResultShape,
    alias: &mut TableAlias,
) -> Result<Vec<PgType>, SqlError> {
    let given = alias.columns.iter_mut().filter_map(|it| it.data_type.take());
    let types = given.map(|it| scope.field_type(&it)).collect::<Result<Vec<_>, _>>()?;
    if types.is_empty() == shape.columns.is_empty() {
        return Err(SqlError::syntax(if types.is_empty() {
            "a column definition list is required for functions returning \"record\""
        } else {
            "a column definition list is only allowed for functions returning \"record\""
        }));
    }
    Ok(types)
}

fn field(row: Expr, name: &str) -> Expr {
    let access_chain = vec![AccessExpr::Dot(build::string(name))];
    Expr::CompoundFieldAccess { root: Box::new(Expr::Nested(Box::new(row))), access_chain }
}

/// The call of a user function's marker. A call that returns a list tells the function so in one more argument.
fn user_call(
    scope: &Scope,
    function: &FunctionInfo,
    given: &[FunctionArg],
    list_call: Option<ListCall>,
) -> Result<Expr, SqlError> {
    scope.require_usage(scope.snapshot.schema_name(function.schema))?;
    let routine = &function.routine;
    let signature = scope.snapshot.signature(routine.id);
    let inputs = routine.arguments.iter().enumerate().filter(|(_, it)| it.mode != Mode::Out);
    let parameters = inputs.map(|(position, it)| {
        let row_type = match signature.argument(position) {
            Some(DeclaredType::Row(id)) => Some(id),
            _ => None,
        };
        (it.name.as_str(), it.pg_type, it.default.as_deref(), row_type)
    });
    let mut arguments = arguments(scope, &routine.name, parameters.collect(), given)?;
    let mut name = format!("{USER_FUNCTION}{}", routine.id);
    if let Some(call) = list_call {
        name = format!("{name}_{call}");
        arguments.push(build::string(&call.to_string()));
    }
    Ok(build::call(&name, arguments))
}

fn missing(name: &str) -> SqlError {
    let message = format!("function {name} does not exist with these arguments");
    SqlError::new(SqlState::UNDEFINED_FUNCTION, message)
}

fn arguments(
    scope: &Scope,
    name: &str,
    parameters: Vec<Parameter<'_>>,
    list: &[FunctionArg],
) -> Result<Vec<Expr>, SqlError> {
    let mut given = vec![None; parameters.len()];
    for (place, argument) in list.iter().enumerate() {
        let (place, value) = match argument {
            FunctionArg::Unnamed(FunctionArgExpr::Expr(value)) => (Some(place), value.clone()),
            FunctionArg::Unnamed(FunctionArgExpr::QualifiedWildcard(row)) => {
                (Some(place), Expr::QualifiedWildcard(row.clone(), AttachedToken::empty()))
            }
            FunctionArg::Named { name, arg: FunctionArgExpr::Expr(value), .. } => {
                (parameters.iter().position(|own| own.0 == fold(name)), value.clone())
            }
            _ => return Err(missing(name)),
        };
        let slot = place.and_then(|place| given.get_mut(place));
        *slot.ok_or_else(|| missing(name))? = Some(value);
    }
    let mut arguments = Vec::new();
    for (given, (_, pg_type, default, row_type)) in given.into_iter().zip(parameters) {
        let value = if let Some(value) = given {
            value
        } else {
            let mut value = scope.snapshot.expression(default.ok_or_else(|| missing(name))?)?;
            rewrite_expression(&mut value);
            value
        };
        arguments.push(match (pg_type, row_type) {
            (_, Some(id)) => row_casts::cast(value, id),
            (PgType::Unknown, _) => value,
            _ if pg_type.is_oid() && pg_type != PgType::Oid => {
                build::call(&format!("{}in", pg_type.typname()), vec![value])
            }
            _ => build::cast(value, build::data_type(pg_type)),
        });
    }
    Ok(arguments)
}
