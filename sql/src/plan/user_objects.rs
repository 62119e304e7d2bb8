//! Resolves the names of user types and user functions in a statement.

use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{
    self, DataType, Expr, FunctionArg, FunctionArgExpr, Ident, ObjectName, TableFactor, Visit,
    VisitMut, Visitor,
};
use meridian_sql_catalog::lookup::{function_named, split, user_type};
use meridian_sql_catalog::{CatalogSnapshot, FunctionInfo, TypeInfo};
use meridian_sql_parser::walk::{Walk, visit_expressions, visit_expressions_mut};
use meridian_sql_parser::{build, fold};
use meridian_sql_types::{PgType, SqlError, SqlState};

use super::{Scope, domains};
use crate::expr::Routine;
use crate::expr::routine::{CURRENT_SETTING, USER_FUNCTION};
use crate::rewrite::dialect::rewrite_expression;

/// The type that a parsed type names; for a domain, its base type.
pub(crate) fn type_named(
    catalog: &CatalogSnapshot,
    path: &[String],
    data_type: &DataType,
) -> Result<PgType, SqlError> {
    if let DataType::Array(ast::ArrayElemTypeDef::SquareBracket(element, _)) = data_type
        && user_type(catalog, path, element).is_some()
    {
        return Err(SqlError::unsupported("an array of an enum type or domain is not supported"));
    }
    user_type(catalog, path, data_type)
        .map_or_else(|| PgType::from_sql(data_type), |own| Ok(own.pg_type()))
}

impl Scope {
    pub(crate) fn user_type(&self, data_type: &DataType) -> Option<&TypeInfo> {
        user_type(&self.snapshot, &self.search_path, data_type)
    }

    pub(crate) fn type_named(&self, data_type: &DataType) -> Result<PgType, SqlError> {
        type_named(&self.snapshot, &self.search_path, data_type)
    }

    /// The type of a routine's parameter, variable or result.
    pub(crate) fn routine_type(&self, data_type: &DataType) -> Result<PgType, SqlError> {
        match self.user_type(data_type) {
            Some(_) => Err(SqlError::unsupported(
                "an enum type or domain in a routine's declarations is not supported",
            )),
            None => self.type_named(data_type),
        }
    }

    /// The user function that a name stands for.
    pub(crate) fn user_function(&self, name: &ObjectName) -> Option<&FunctionInfo> {
        // No user function can take the name of a built-in one, so that needs no lookup.
        split(name).filter(|(_, name)| !self.is_built_in(name))?;
        function_named(&self.snapshot, &self.search_path, name)
    }

    /// Whether a piece of syntax calls a routine, a function that knows the session, or one outside of
    /// `pg_catalog`.
    pub(crate) fn needs_session(&self, syntax: &impl Visit) -> bool {
        let is_common = |name: String| {
            self.session.scalar_functions().get(&name)
                == self.resources.base.scalar_functions().get(&name)
        };
        let is_special = |name: &ObjectName| {
            self.routine_named(name).is_some() || !built_in_name(name).is_some_and(is_common)
        };
        syntax.walk(&mut FindCall(is_special)).is_break()
    }

    fn routine_named(&self, name: &ObjectName) -> Option<Routine> {
        match self.user_function(name) {
            Some(function) => Some(Routine::of_function(function)),
            None => Some(Routine::built_in(&built_in_name(name)?)?.0),
        }
    }

    /// The routines that a piece of syntax calls, outside of the views that it reads.
    pub(crate) fn routines_in(&self, syntax: &impl Visit) -> Vec<Routine> {
        let mut found = Vec::new();
        let _: ControlFlow<()> = visit_expressions(syntax, |expr| {
            let Expr::Function(call) = expr else { return ControlFlow::Continue(()) };
            found.extend(self.routine_named(&call.name).filter(|routine| !found.contains(routine)));
            ControlFlow::Continue(())
        });
        found
    }
}

/// Stops at a call, in an expression or in FROM, whose function's name it accepts.
struct FindCall<F>(F);

impl<F: Fn(&ObjectName) -> bool> Visitor for FindCall<F> {
    type Break = ();

    fn pre_visit_expr(&mut self, expr: &Expr) -> ControlFlow<()> {
        match expr {
            Expr::Function(call) if self.0(&call.name) => ControlFlow::Break(()),
            _ => ControlFlow::Continue(()),
        }
    }

    fn pre_visit_table_factor(&mut self, factor: &TableFactor) -> ControlFlow<()> {
        match factor {
            TableFactor::Table { name, args: Some(_), .. } | TableFactor::Function { name, .. }
                if self.0(name) =>
            {
                ControlFlow::Break(())
            }
            _ => ControlFlow::Continue(()),
        }
    }
}

/// Puts an expression in place of a domain's `VALUE`.
pub(crate) fn with_value(mut condition: Expr, value: &Expr) -> Expr {
    let _: ControlFlow<()> = visit_expressions_mut(&mut condition, |expr| {
        if matches!(expr, Expr::Identifier(name) if fold(name) == "value") {
            *expr = value.clone();
        }
        ControlFlow::Continue(())
    });
    condition
}

/// Adds the checks of casts to domains, and gives the calls of routines all their arguments, with the
/// declared types. The syntax is in DataFusion's dialect already.
pub(super) fn resolve(scope: &Scope, syntax: &mut (impl Visit + VisitMut)) -> Result<(), SqlError> {
    let changes_settings = scope
        .routines_in(syntax)
        .iter()
        .any(|it| matches!(it, Routine::SetConfig | Routine::Function { volatile: true, .. }));
    let resolved = visit_expressions_mut(syntax, |expr| {
        match expr {
            Expr::Cast { data_type, .. } => {
                if let Some(own) = scope.user_type(data_type).filter(|it| it.domain().is_some()) {
                    *expr = build::call(&domains::function_name(own), vec![build::take(expr)]);
                }
            }
            Expr::Function(call) => {
                if changes_settings
                    && built_in_name(&call.name).is_some_and(|it| it == "current_setting")
                {
                    call.name = vec![Ident::new(CURRENT_SETTING)].into();
                }
                if let Err(error) = complete_call(scope, expr) {
                    return ControlFlow::Break(error);
                }
            }
            _ => {}
        }
        ControlFlow::Continue(())
    });
    resolved.break_value().map_or(Ok(()), Err)
}

/// The name of a function, unless it is in another schema than `pg_catalog`.
fn built_in_name(name: &ObjectName) -> Option<String> {
    let (schema, name) = split(name)?;
    schema.is_none_or(|schema| schema == "pg_catalog").then_some(name)
}

fn complete_call(scope: &Scope, expr: &mut Expr) -> Result<(), SqlError> {
    let Expr::Function(call) = &*expr else { return Ok(()) };
    let (ast::FunctionArguments::List(list), Some((_, called))) = (&call.args, split(&call.name))
    else {
        return Ok(());
    };
    let missing = || {
        SqlError::new(
            SqlState::UNDEFINED_FUNCTION,
            format!("function {called} does not exist with these arguments"),
        )
    };
    let (name, parameters): (_, Vec<_>) = if let Some(function) = scope.user_function(&call.name) {
        scope.require_usage(scope.snapshot.schema_name(function.schema))?;
        let own = function
            .routine
            .arguments
            .iter()
            .map(|own| (own.name.as_str(), own.pg_type, own.default.as_deref()));
        (format!("{USER_FUNCTION}{}", function.routine.id), own.collect())
    } else if let Some((_, lists, _)) =
        built_in_name(&call.name).and_then(|it| Routine::built_in(&it))
    {
        let types =
            lists.iter().find(|types| types.len() == list.args.len()).ok_or_else(missing)?;
        (called.clone(), types.iter().map(|own| ("", *own, None)).collect())
    } else {
        return Ok(());
    };
    let mut given = vec![None; parameters.len()];
    for (place, argument) in list.args.iter().enumerate() {
        let (place, value) = match argument {
            FunctionArg::Unnamed(FunctionArgExpr::Expr(value)) => (Some(place), value),
            FunctionArg::Named { name, arg: FunctionArgExpr::Expr(value), .. } => {
                (parameters.iter().position(|own| own.0 == fold(name)), value)
            }
            _ => return Err(missing()),
        };
        *place.and_then(|place| given.get_mut(place)).ok_or_else(missing)? = Some(value.clone());
    }
    let mut arguments = Vec::new();
    for (given, (_, pg_type, default)) in given.into_iter().zip(parameters) {
        let value = match given {
            Some(value) => value,
            None => {
                let mut value = scope.snapshot.expression(default.ok_or_else(missing)?)?;
                rewrite_expression(&mut value);
                value
            }
        };
        arguments.push(match pg_type {
            PgType::Unknown => value,
            _ => build::cast(value, build::data_type(pg_type)),
        });
    }
    *expr = build::call(&name, arguments);
    Ok(())
}
