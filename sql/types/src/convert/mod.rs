//! Conversions of values: the text and binary wire formats, and casts.

mod array;
pub mod assign;
pub mod binary;
mod bytea;
pub mod text;
