//! PostgreSQL's types on top of Arrow's, SQL errors, and the encoding of rows and keys.
//!
//! A value has three shapes in this server: a cell of an Arrow array while a statement runs, bytes
//! of PostgreSQL's text or binary format on the wire, and bytes of a stored row. [`PgType`] names
//! the type in all three. Arrow has fewer types than PostgreSQL (`text`, `varchar(3)`, `char(3)`
//! and `jsonb` are all strings), so a field whose Arrow type doesn't tell carries the exact type in
//! its metadata under [`PG_TYPE_KEY`]; what DataFusion computes carries none, and gets the type that
//! PostgreSQL would have given it as nearly as Arrow's type tells ([`PgType::of_field`]).
//!
//! | PostgreSQL | Arrow | note |
//! |---|---|---|
//! | `boolean` | `Boolean` | |
//! | `smallint`, `integer`, `bigint` | `Int16`, `Int32`, `Int64` | |
//! | `real`, `double precision` | `Float32`, `Float64` | NaN equals NaN and is the greatest, as in PostgreSQL |
//! | `numeric(p,s)` | `Decimal128(p, s)` | p ≤ 38, 0 ≤ s ≤ p; neither NaN nor infinity |
//! | `numeric` | `Decimal256(76, 38)` | each with its own scale ([`numeric::unconstrained`]); literals and sums have decimals of theirs |
//! | `text`, `varchar(n)`, `json`, `jsonb` | `Utf8` | jsonb in PostgreSQL's normal form |
//! | `char(n)` | `Utf8` | without its trailing blanks, which mean nothing; they come back on output |
//! | `bytea` | `Binary` | |
//! | `date` | `Date32` | `±infinity` is the greatest and the least `i32` |
//! | `time` | `Time64(µs)` | 24:00:00 included |
//! | `timestamp` | `Timestamp(µs)` | `±infinity` is the greatest and the least `i64` |
//! | `timestamptz` | `Timestamp(µs, "UTC")` | likewise |
//! | `interval` | `Interval(MonthDayNano)` | microseconds; the time part is within ±292 years |
//! | `uuid` | `FixedSizeBinary(16)` | |
//! | `oid`, `regclass`, ... | `UInt32` | |
//! | arrays | `List` | output, and parameters |
//!
//! - [`text`] and [`binary`] read and write the two wire formats.
//! - [`assign`] is the cast that `INSERT` and `UPDATE` apply to a value for a column.
//!
//! Caveats, where Arrow is narrower than PostgreSQL: a timestamp ends on 294247-01-10 (PostgreSQL's
//! 30 years later), an interval's time part holds 2,562,047 hours, a
//! `numeric` has at most 38 digits before the point and 36 behind it (as many as its precision says, if it
//! has one) and neither NaN nor infinity. What doesn't fit is refused, never rounded silently. A [`PgType`] has no
//! precision for seconds: the engine keeps that of `timestamp(p)` beside it.

pub mod calendar;
pub mod cell;
mod column;
mod convert;
pub mod datetime;
pub mod error;
mod format;
pub mod interval;
pub mod json;
mod notice;
mod number;
pub mod numeric;
pub mod order;
mod pg_type;
pub mod row;
#[cfg(test)]
pub(crate) mod tests;
pub mod to_char;
pub mod value;

pub use column::ColumnDescription;
pub use convert::{assign, binary, text};
pub use error::{SqlError, SqlState};
pub use format::zone::TimeZone;
pub use format::{DateOrder, SessionFormat, session_format, set_session_format};
pub use json::normalize as normalize_json;
pub use notice::Notice;
pub use pg_type::arrow::{PG_TYPE_KEY, UNCONSTRAINED, literal};
pub use pg_type::enumeration::EnumType;
pub use pg_type::{BaseType, MAX_NUMERIC_PRECISION, PgType, TypeFacts};
pub use value::Value;
