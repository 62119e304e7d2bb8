//! The paths of released versions, for modules that have moved.

#[doc(hidden)]
pub use crate::tablets::fragment;

#[doc(hidden)]
pub mod pg_catalog {
    pub use crate::rewrite::catalog_queries::rewrite_query;
    pub use crate::system::pg_catalog::{
        Backend, PgCatalog, SessionInfo, SessionNumbers, SystemView,
    };
}
