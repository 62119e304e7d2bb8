//! Arithmetic with PostgreSQL's results and errors.

pub mod checked;
pub mod float;
pub mod numeric;
