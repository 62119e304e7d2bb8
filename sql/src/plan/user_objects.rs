//! Resolves the names of user types and user functions in a statement.

use std::ops::ControlFlow;

use datafusion::sql::planner::object_name_to_table_reference;
use datafusion::sql::sqlparser::ast::{
    self, DataType, Expr, Ident, ObjectName, TableFactor, Visit, VisitMut, VisitorMut,
};
use meridian_sql_catalog::lookup::{composite_type, function_named, split, user_type};
use meridian_sql_catalog::{CatalogSnapshot, CompositeType, DeclaredType, FunctionInfo, TypeInfo};
use meridian_sql_parser::inspect::called_functions;
use meridian_sql_parser::walk::{WalkMut, visit_expressions_mut};
use meridian_sql_parser::{build, fold};
use meridian_sql_types::{PgType, SqlError};

use super::cache::{CacheKey, Cached};
use super::{Scope, domains, function_calls, row_casts};
use crate::expr::Routine;
use crate::expr::routine::{CURRENT_SETTING, USER_FUNCTION};
use crate::extension_names;
use crate::rewrite::dialect::without_precision;

/// The type that a parsed type names; for a domain, its base type.
pub(crate) fn type_named(
    catalog: &CatalogSnapshot,
    path: &[String],
    data_type: &DataType,
) -> Result<PgType, SqlError> {
    if let DataType::Array(
        ast::ArrayElemTypeDef::SquareBracket(element, _)
        | ast::ArrayElemTypeDef::Qualified(element, _),
    ) = data_type
    {
        if user_type(catalog, path, element).is_some() {
            return Err(SqlError::unsupported(
                "an array of an enum type or domain is not supported",
            ));
        }
        if composite_type(catalog, path, element).is_some() {
            return Err(SqlError::unsupported("an array of a composite type is not supported"));
        }
    }
    if user_type(catalog, path, data_type).is_none()
        && composite_type(catalog, path, data_type).is_some()
    {
        return Err(SqlError::unsupported(
            "a composite type is supported only in routines and casts",
        ));
    }
    user_type(catalog, path, data_type)
        .map_or_else(|| PgType::from_sql(data_type), |own| Ok(own.pg_type()))
}

/// Whether the function of a name needs the session.
struct NeedsSession(bool);

impl Cached for NeedsSession {}

impl Scope {
    pub(crate) fn user_type(&self, data_type: &DataType) -> Option<&TypeInfo> {
        user_type(&self.snapshot, &self.search_path, data_type)
    }

    pub(crate) fn type_named(&self, data_type: &DataType) -> Result<PgType, SqlError> {
        type_named(&self.snapshot, &self.search_path, data_type)
    }

    pub(crate) fn composite_type(&self, data_type: &DataType) -> Option<CompositeType> {
        composite_type(&self.snapshot, &self.search_path, data_type)
            .filter(|_| self.user_type(data_type).is_none())
    }

    /// The type of a routine's parameter, variable or result, without the precision of its seconds.
    pub(crate) fn routine_type(
        &self,
        data_type: &DataType,
    ) -> Result<(PgType, Option<DeclaredType>), SqlError> {
        if let Some(id) = self.row_type(data_type) {
            return Ok((PgType::Record, Some(DeclaredType::Row(id))));
        }
        match data_type {
            DataType::Custom(name, _)
                if built_in_name(name).is_some_and(|it| it == "refcursor") =>
            {
                return Ok((PgType::Text, Some(DeclaredType::Cursor)));
            }
            DataType::Array(
                ast::ArrayElemTypeDef::SquareBracket(element, _)
                | ast::ArrayElemTypeDef::Qualified(element, _),
            ) if self.row_type(element).is_some() => {
                return Err(SqlError::unsupported("an array of a row type is not supported"));
            }
            _ => {}
        }
        let domain = self.user_type(data_type).filter(|it| it.domain().is_some());
        Ok((
            self.type_named(&without_precision(data_type).0)?,
            domain.map(|it| DeclaredType::Domain(it.id)),
        ))
    }

    /// The type of a composite type's attribute, or of a column in a column definition list.
    pub(crate) fn field_type(&self, data_type: &DataType) -> Result<PgType, SqlError> {
        match self.routine_type(data_type)? {
            (_, None) => self.type_named(data_type),
            _ => {
                Err(SqlError::unsupported(format!("a field of type {data_type} is not supported")))
            }
        }
    }

    /// The id of the composite type or the table whose name is used as a type.
    pub(crate) fn row_type(&self, data_type: &DataType) -> Option<u64> {
        let DataType::Custom(name, _) = data_type else { return None };
        self.type_named(&without_precision(data_type).0).err()?;
        let table = || self.table_named(&object_name_to_table_reference(name.clone(), true).ok()?);
        self.composite_type(data_type).map(|it| it.id).or_else(|| Some(table()?.id))
    }

    /// The user function that a name stands for.
    pub(crate) fn user_function(&self, name: &ObjectName) -> Option<&FunctionInfo> {
        // No user function can take the name of a built-in one, so that needs no lookup.
        split(name)
            .filter(|(_, name)| !(self.is_built_in(name) || name.starts_with(USER_FUNCTION)))?;
        function_named(&self.snapshot, &self.search_path, name)
    }

    /// Whether a piece of syntax calls a routine, a function that knows the session, or one outside of
    /// `pg_catalog`.
    pub(crate) fn needs_session(&self, syntax: &impl Visit) -> bool {
        let is_common = |name: String| {
            self.session.scalar_functions().get(&name)
                == self.resources.base.scalar_functions().get(&name)
        };
        called_functions(syntax).iter().any(|name| {
            // The lookups build DataFusion's state, which a forwarded statement otherwise does not need.
            let found = self.cached(CacheKey::new(self, name.to_string(), Vec::new()), || {
                let is_routine = self.routine_named(name).is_some();
                Ok(NeedsSession(is_routine || !built_in_name(name).is_some_and(is_common)))
            });
            found.map_or(true, |it| it.0)
        })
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
        for name in called_functions(syntax) {
            found.extend(self.routine_named(&name).filter(|routine| !found.contains(routine)));
        }
        found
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
    syntax.walk_mut(&mut Resolver { scope, changes_settings }).break_value().map_or(Ok(()), Err)
}

struct Resolver<'s> {
    scope: &'s Scope,
    changes_settings: bool,
}

fn flow(result: Result<(), SqlError>) -> ControlFlow<SqlError> {
    result.map_or_else(ControlFlow::Break, ControlFlow::Continue)
}

impl VisitorMut for Resolver<'_> {
    type Break = SqlError;

    fn pre_visit_table_factor(&mut self, factor: &mut TableFactor) -> ControlFlow<SqlError> {
        flow(function_calls::expand(self.scope, factor))
    }

    fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<SqlError> {
        match expr {
            Expr::Cast { data_type, expr: operand, .. } => {
                if let Some(id) = self.scope.row_type(data_type) {
                    *expr = row_casts::cast(build::take(operand), id);
                } else if let Some(own) =
                    self.scope.user_type(data_type).filter(|it| it.domain().is_some())
                {
                    *expr = build::call(&domains::function_name(own), vec![build::take(expr)]);
                }
            }
            Expr::Function(call) => {
                if extension_names::resolve(
                    &self.scope.snapshot,
                    &self.scope.search_path,
                    &mut call.name,
                ) {
                    return ControlFlow::Continue(());
                }
                if self.changes_settings
                    && built_in_name(&call.name).is_some_and(|it| it == "current_setting")
                {
                    call.name = vec![Ident::new(CURRENT_SETTING)].into();
                }
                return flow(function_calls::complete(self.scope, expr));
            }
            _ => {}
        }
        ControlFlow::Continue(())
    }
}

/// The name of a function, unless it is in another schema than `pg_catalog`.
pub(super) fn built_in_name(name: &ObjectName) -> Option<String> {
    let (schema, name) = split(name)?;
    schema.is_none_or(|schema| schema == "pg_catalog").then_some(name)
}
