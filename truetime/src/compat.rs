//! The paths of released versions, for modules that have moved.

#[doc(hidden)]
pub use crate::failpoints as marks;
