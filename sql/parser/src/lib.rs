//! The SQL parser: sqlparser with PostgreSQL's grammar, the statements that sqlparser lacks, and
//! limits on size and depth. It needs no catalog.

pub mod build;
pub mod column_name;
pub mod conflict_target;
mod continuation;
mod error_position;
pub mod grammar;
pub mod identifier;
pub mod inspect;
pub mod limits;
mod normalize;
pub mod parameters;
pub mod parse;
mod refused;
pub mod search_path;
pub mod statement;
pub mod tokens;
mod unsupported;
pub mod walk;

pub use identifier::{fold, quote_identifier};
pub use parse::{parse, parse_expression, parse_one, parse_query};
pub use statement::{Kind, Statement};
