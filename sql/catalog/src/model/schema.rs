//! The list of schemas.

use std::collections::BTreeMap;

/// Schemas by their names, with their ids, which are unique among those of relations too.
pub(crate) type Schemas = BTreeMap<String, u64>;
/// The schema that every database begins with.
pub const PUBLIC: &str = "public";

/// Its id.
pub const PUBLIC_ID: u64 = 0;

/// What there is before anybody has created or dropped one.
pub(crate) fn first() -> Schemas {
    Schemas::from([(PUBLIC.to_owned(), PUBLIC_ID)])
}

/// The name by which a session knows its schema for temporary tables.
pub const TEMPORARY: &str = "pg_temp";

/// The real name of that schema, for the session with this lease.
#[must_use]
pub fn temporary_schema(session: u64) -> String {
    format!("{TEMPORARY}_{session}")
}

/// The session whose temporary schema this is.
#[must_use]
pub fn temporary_owner(schema: &str) -> Option<u64> {
    schema.strip_prefix(TEMPORARY)?.strip_prefix('_')?.parse().ok()
}
