//! The schemas that a `search_path` setting names.

use meridian_sql_types::SqlError;

use crate::identifier::split_identifiers;

/// Where a name without a schema is looked for: among the system's first, unless the path has these elsewhere.
pub fn with_system(path: &[String]) -> impl Iterator<Item = &str> {
    let system = (!path.iter().any(|schema| schema == "pg_catalog")).then_some("pg_catalog");
    system.into_iter().chain(path.iter().map(String::as_str))
}

/// The schemas that a `search_path` names, each once. `"$user"` is the one that is called like the user; a user
/// who is called like one of the system's schemas has none.
#[must_use]
pub fn schemas_of(path: &str, user: &str) -> Vec<String> {
    let systems = ["meridian", "pg_catalog", "information_schema"];
    let mut schemas: Vec<String> = Vec::new();
    for entry in path_entries(path).unwrap_or_default() {
        let schema = match entry.as_str() {
            "$user" if systems.contains(&user) => continue,
            "$user" => user.to_owned(),
            _ => entry,
        };
        if !schemas.contains(&schema) {
            schemas.push(schema);
        }
    }
    schemas
}

/// The entries of a `search_path`, as written.
///
/// # Errors
/// `42602` for invalid syntax.
pub fn path_entries(path: &str) -> Result<Vec<String>, SqlError> {
    if path.trim().is_empty() { Ok(Vec::new()) } else { split_identifiers(path, ',') }
}
