//! The template patterns of `to_char`, `to_date` and `to_timestamp`.
//!
//! Source: PostgreSQL's manual, section 9.8, and `src/backend/utils/adt/formatting.c` for what the
//! manual leaves open. An unknown pattern is refused.

pub mod datetime;
pub mod number;
