//! Common table expressions: materialized and recursive WITH queries.

pub(super) mod materialized;
pub(crate) mod recursive;
