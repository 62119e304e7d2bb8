//! Resolves the names of the functions that extensions have.
//!
//! A resolved call has a name that needs no schema, so a stored expression means the same under every
//! search path.

use datafusion::sql::sqlparser::ast::{Ident, ObjectName};
use meridian_sql_catalog::CatalogSnapshot;
use meridian_sql_catalog::lookup::{function_named, split};
use meridian_sql_functions::extensions::{Extension, with_function};

/// The start of a resolved name; the function's own name follows.
pub(crate) const PREFIX: &str = "meridian_extension_";

/// The extension whose function a name stands for under a search path.
pub(crate) fn providing(
    catalog: &CatalogSnapshot,
    path: &[String],
    name: &ObjectName,
) -> Option<&'static Extension> {
    let (schema, function) = split(name)?;
    if let Some(resolved) = function.strip_prefix(PREFIX) {
        return with_function(resolved);
    }
    let extension = with_function(&function)?;
    let is_installed = |schema: &String| catalog.has_extension(schema, extension.name);
    let is_found = schema.as_ref().map_or_else(|| path.iter().any(is_installed), is_installed);
    (is_found && function_named(catalog, path, name).is_none()).then_some(extension)
}

/// Resolves a name, and returns whether it is that of an extension's function.
pub(crate) fn resolve(catalog: &CatalogSnapshot, path: &[String], name: &mut ObjectName) -> bool {
    let found = providing(catalog, path, name).and(split(name));
    let Some((_, function)) = found else { return false };
    if !function.starts_with(PREFIX) {
        *name = vec![Ident::new(format!("{PREFIX}{function}"))].into();
    }
    true
}
