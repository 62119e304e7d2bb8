//! PostgreSQL's functions, aggregates and arithmetic, where DataFusion lacks them or gives them
//! another meaning.
//!
//! A scalar function is one line in `library`: its signature and its body, as in `of("left(text,
//! int4) text", left)`. Semicolons separate signatures that share a body. [`signature`] resolves
//! overloads, and [`coerce_arguments`] converts the arguments once, during planning.
//!
//! - Functions are called value by value, which is slower than DataFusion's own. Arguments are read
//!   from Arrow's arrays without a copy; results are [`Value`](meridian_sql_types::Value)s.
//! - A NULL argument gives NULL, unless the function is `lenient`.
//! - A function that depends on the session, such as on its time zone, is `stable`. It is not sent to
//!   other nodes, and its result is not cached with a plan.
//! - A `numeric` result has the scale that PostgreSQL gives it.
//! - Functions over the catalogs (`current_schema`, `pg_get_indexdef`) belong to the engine, which
//!   binds them to a session with [`of_session`].

#![expect(clippy::unnecessary_wraps, reason = "a function may fail, though many never do")]

pub mod aggregates;
mod arguments;
pub mod arithmetic;
pub mod clock;
mod coercion;
pub mod extensions;
pub mod frame_exclusion;
mod function;
mod library;
pub mod listing;
mod pattern_match;
mod pattern_syntax;
pub mod random;
mod resolved_call;
mod row_call;
pub mod short_circuit;
pub mod signature;
mod udf;
mod undefined;

pub use coercion::coerce_arguments;
pub use function::{Functions, Outcome, of_session};
pub use library::{all, call, is_foreign, is_postgresqls, rows_of, with_precision};
pub use row_call::RowCall;
pub use udf::bound;
pub use undefined::missing;
