//! Resolves the names of user types and user functions in a statement.
//!
//! Stored expressions name a type by its object id, as `pg_catalog."16500"`, so that they mean the same
//! under every search path and after a rename.

use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{
    self, DataType, Expr, FunctionArg, FunctionArgExpr, Ident, ObjectName, Visit, VisitMut,
};
use meridian_sql_catalog::lookup::{function_named, split, user_type};
use meridian_sql_catalog::{CatalogSnapshot, Domain, FunctionInfo, TypeInfo};
use meridian_sql_parser::walk::{visit_expressions, visit_expressions_mut};
use meridian_sql_parser::{build, fold, parse_expression};
use meridian_sql_types::{PgType, SqlError, SqlState};

use super::Scope;
use super::session_calls::{USER_FUNCTION, built_in};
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

    /// Whether a piece of syntax calls a function that [the session carries out](super::session_calls).
    pub(crate) fn has_session_calls(&self, syntax: &impl Visit) -> bool {
        let found = visit_expressions(syntax, |expr| match expr {
            Expr::Function(call)
                if self.user_function(&call.name).is_some()
                    || split(&call.name).is_some_and(|(_, name)| built_in(&name).is_some()) =>
            {
                ControlFlow::Break(())
            }
            _ => ControlFlow::Continue(()),
        });
        found.is_break()
    }

    /// An expression of a table or domain as the text that is stored. Its columns lose their qualifiers.
    pub(crate) fn stored_text(&self, expr: &Expr) -> Result<String, SqlError> {
        if self.has_session_calls(expr) {
            return Err(SqlError::unsupported(
                "a user function in a default, a constraint, a generated column or an index is not supported",
            ));
        }
        let mut expr = expr.clone();
        let _: ControlFlow<()> = visit_expressions_mut(&mut expr, |expr| {
            match expr {
                Expr::CompoundIdentifier(path) => {
                    *expr = Expr::Identifier(path[path.len() - 1].clone());
                }
                Expr::Cast { data_type, .. } => {
                    if let Some(own) = self.user_type(data_type) {
                        let name = vec![
                            Ident::new("pg_catalog"),
                            Ident::with_quote('"', own.oid().to_string()),
                        ];
                        *data_type = DataType::Custom(name.into(), Vec::new());
                    }
                }
                _ => {}
            }
            ControlFlow::Continue(())
        });
        Ok(expr.to_string())
    }
}

/// The conditions that a value of a domain must not violate, each with its error.
pub(crate) fn domain_conditions(
    name: &str,
    domain: &Domain,
) -> Result<Vec<(Expr, SqlError)>, SqlError> {
    let mut conditions = Vec::new();
    if domain.not_null {
        let error = SqlError::new(
            SqlState::NOT_NULL_VIOLATION,
            format!("domain {name} does not allow null values"),
        );
        conditions.push((parse_expression("VALUE IS NOT NULL")?, error));
    }
    for check in &domain.checks {
        let message =
            format!("value for domain {name} violates check constraint \"{}\"", check.name);
        let error = SqlError::new(SqlState::CHECK_VIOLATION, message).constraint(&check.name);
        conditions.push((parse_expression(&check.expression)?, error));
    }
    Ok(conditions)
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

/// Adds the checks of casts to domains, and gives the calls that the session carries out all their
/// arguments, with the declared types. The syntax is in DataFusion's dialect already.
pub(super) fn resolve(scope: &Scope, syntax: &mut impl VisitMut) -> Result<(), SqlError> {
    let resolved = visit_expressions_mut(syntax, |expr| {
        let done = match expr {
            Expr::Cast { .. } => check_domain(scope, expr),
            Expr::Function(_) => complete_call(scope, expr),
            _ => Ok(()),
        };
        done.err().map_or(ControlFlow::Continue(()), ControlFlow::Break)
    });
    resolved.break_value().map_or(Ok(()), Err)
}

fn check_domain(scope: &Scope, cast: &mut Expr) -> Result<(), SqlError> {
    let Expr::Cast { data_type, .. } = &*cast else { return Ok(()) };
    let Some((own, domain)) = scope.user_type(data_type).and_then(|own| Some((own, own.domain()?)))
    else {
        return Ok(());
    };
    let value = cast.clone();
    for (mut condition, error) in domain_conditions(&own.name, domain)?.into_iter().rev() {
        rewrite_expression(&mut condition);
        let arguments = vec![
            with_value(condition, &value),
            build::string(error.sqlstate.code()),
            build::string(&error.message),
        ];
        let mut checked = parse_expression("CASE WHEN true THEN NULL END")?;
        if let Expr::Case { conditions, .. } = &mut checked {
            *conditions = vec![ast::CaseWhen {
                condition: build::call("domain_check", arguments),
                result: build::take(cast),
            }];
        }
        build::typed(&mut checked);
        *cast = checked;
    }
    Ok(())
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
    } else if let Some((lists, _)) = built_in(&called) {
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
                let mut value = parse_expression(default.ok_or_else(missing)?)?;
                rewrite_expression(&mut value);
                value
            }
        };
        arguments.push(with_value(parse_expression(&format!("VALUE::{pg_type}"))?, &value));
    }
    *expr = build::call(&name, arguments);
    Ok(())
}
