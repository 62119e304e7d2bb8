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
