//! Row expressions: evaluation for one row at a time, which can wait for a function call.
//!
//! A [`RowExpr`] is lowered from one of DataFusion's physical expressions, in which all casts and
//! overloads are explicit. Lowering therefore makes no decision about types.

mod inputs;
mod kernel;
mod lower;
mod lowered;
pub(crate) mod result_shape;
pub(crate) mod routine;
mod row;
#[cfg(test)]
mod tests;
mod trigger_call;

pub(crate) use inputs::{Input, Inputs};
pub(crate) use kernel::CAST;
pub(crate) use lowered::{Lowered, MANY_ROWS};
pub(crate) use routine::{Request, Routine, Routines};
pub(crate) use row::{Row, RowExpr, column_of, value_at, with_type};
pub(crate) use trigger_call::TriggerCall;
