//! The signature of `meridian.check`, and the query that replaces a call of it.

use meridian_sql_types::{PgType, SqlError};

use crate::store::bootstrap::SYSTEM_SCHEMA;

/// The name of the function, and of the relation behind it.
pub const NAME: &str = "check";

/// The names and types of the result's columns.
pub const COLUMNS: [(&str, PgType); 7] = [
    ("relation", PgType::Text),
    ("kind", PgType::Text),
    ("tablet", PgType::Int8),
    ("node", PgType::Int8),
    ("status", PgType::Text),
    ("row_count", PgType::Int8),
    ("detail", PgType::Text),
];

/// The name of the parameter, and of the hidden column that is compared with the argument.
pub const ARGUMENT: &str = "table_name";

/// The query that replaces a call. The caller puts the argument in place of the NULL.
#[must_use]
pub fn query() -> String {
    let columns = COLUMNS.map(|(name, _)| format!("\"{name}\"")).join(", ");
    format!("SELECT {columns} FROM {SYSTEM_SCHEMA}.\"{NAME}\" WHERE {ARGUMENT} = NULL")
}

/// `0A000` for any other use than the supported one.
#[must_use]
pub fn misplaced() -> SqlError {
    let message =
        format!("{SYSTEM_SCHEMA}.{NAME} must be called in FROM, with one constant or parameter");
    SqlError::unsupported(message).hint(format!("SELECT * FROM {SYSTEM_SCHEMA}.{NAME}('table')."))
}
