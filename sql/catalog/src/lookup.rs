//! Finds the user types and functions that a piece of syntax names under a search path.

use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{DataType, Expr, ObjectName, Visit};
use meridian_sql_parser::fold;
use meridian_sql_parser::inspect::called_functions;
use meridian_sql_parser::walk::visit_expressions;
use meridian_sql_types::PgType;

use crate::model::composite::CompositeType;
use crate::model::procedure::FunctionInfo;
use crate::model::snapshot::CatalogSnapshot;
use crate::model::user_type::TypeInfo;

/// The schema, if there is one, and the last part of a name.
#[must_use]
pub fn split(name: &ObjectName) -> Option<(Option<String>, String)> {
    let mut parts = name.0.iter().rev().map(|part| part.as_ident().map(fold));
    let last = parts.next()??;
    Some((parts.next().flatten(), last))
}

/// The user type that a parsed type names under a search path. Built-in types come first.
#[must_use]
pub fn user_type<'c>(
    catalog: &'c CatalogSnapshot,
    path: &[String],
    data_type: &DataType,
) -> Option<&'c TypeInfo> {
    let DataType::Custom(name, _) = data_type else { return None };
    match split(name)? {
        (Some(schema), oid) if schema == "pg_catalog" => catalog.type_by_oid(oid.parse().ok()?),
        (Some(schema), name) => catalog.user_type(&schema, &name),
        (None, _) if PgType::from_sql(data_type).is_ok() => None,
        (None, name) => path.iter().find_map(|schema| catalog.user_type(schema, &name)),
    }
}

/// The composite type that a parsed type names under a search path. Built-in types come first.
#[must_use]
pub fn composite_type(
    catalog: &CatalogSnapshot,
    path: &[String],
    data_type: &DataType,
) -> Option<CompositeType> {
    let DataType::Custom(name, _) = data_type else { return None };
    match split(name).filter(|_| PgType::from_sql(data_type).is_err())? {
        (Some(schema), name) => catalog.composite_type(&schema, &name),
        (None, name) => path.iter().find_map(|schema| catalog.composite_type(schema, &name)),
    }
}

/// The ids of the user types that the casts in a piece of syntax name.
#[must_use]
pub fn types_in(catalog: &CatalogSnapshot, path: &[String], syntax: &impl Visit) -> Vec<u64> {
    let mut found = Vec::new();
    let _: ControlFlow<()> = visit_expressions(syntax, |expr| {
        if let Expr::Cast { data_type, .. } = expr {
            let id = user_type(catalog, path, data_type).map(|own| own.id);
            found.extend(id.or_else(|| Some(composite_type(catalog, path, data_type)?.id)));
        }
        ControlFlow::Continue(())
    });
    found
}

/// The user function that a name stands for under a search path.
#[must_use]
pub fn function_named<'c>(
    catalog: &'c CatalogSnapshot,
    path: &[String],
    name: &ObjectName,
) -> Option<&'c FunctionInfo> {
    match split(name)? {
        (Some(schema), name) => catalog.function(&schema, &name),
        (None, name) => path.iter().find_map(|schema| catalog.function(schema, &name)),
    }
}

/// The ids of the user functions that a piece of syntax calls, in expressions or in FROM.
#[must_use]
pub fn functions_in(catalog: &CatalogSnapshot, path: &[String], syntax: &impl Visit) -> Vec<u64> {
    let called = called_functions(syntax).into_iter();
    called.filter_map(|name| Some(function_named(catalog, path, &name)?.routine.id)).collect()
}
