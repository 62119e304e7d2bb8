//! The type `numeric`.

pub(crate) mod decimal;
pub mod unconstrained;
