//! The data formats of COPY: text, CSV and binary.

pub(crate) mod binary;
mod encoding;
pub(crate) mod options;
pub(crate) mod reader;
#[cfg(test)]
mod tests;
pub(crate) mod writer;

pub use writer::CopyWriter;

use std::collections::BTreeSet;
use std::ops::Range;

use datafusion::sql::sqlparser::ast;
use meridian_sql_parser::fold;
use meridian_sql_parser::statement::copy::Copying;
use meridian_sql_types::{SqlError, SqlState};

use self::options::{Options, Which};
use self::reader::shown;

/// A value as it came.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Field {
    Null,
    /// A part of its record's `values`.
    Text(Range<usize>),
    Binary(Vec<u8>),
}

/// A row as it came.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Record {
    /// Where it ended, from 1.
    pub(crate) line: u64,
    /// All of it; nothing in the binary format.
    pub(crate) text: Vec<u8>,
    pub(crate) fields: Vec<Field>,
    /// The text of all fields, without quotes and escapes. A field needs no allocation of its own.
    pub(crate) values: String,
}

impl Record {
    /// The text of a field, unless it is NULL or binary.
    fn text_of(&self, field: &Field) -> Option<&str> {
        if let Field::Text(part) = field { self.values.get(part.clone()) } else { None }
    }

    pub(crate) fn size(&self) -> usize {
        let binary = |field: &Field| match field {
            Field::Binary(value) => value.len(),
            Field::Null | Field::Text(_) => 0,
        };
        self.text.len() + self.fields.iter().map(binary).sum::<usize>() + 16 * self.fields.len()
    }
}

/// Rows as a client has sent them, and where they go.
#[derive(Debug)]
pub(crate) struct Copied {
    pub(crate) table: ast::ObjectName,
    /// None: all, in the table's order.
    pub(crate) columns: Vec<ast::Ident>,
    /// What the columns are called.
    pub(crate) names: Vec<String>,
    /// WHERE.
    pub(crate) filter: Option<Box<ast::Expr>>,
    pub(crate) rows: Vec<Record>,
}

impl Copied {
    /// Where a value comes from, for an error that it causes.
    pub(crate) fn place(&self, row: &Record, column: usize) -> String {
        let (table, line) = (self.table_name(), row.line);
        let name = self.names.get(column).map_or("", String::as_str);
        let place = format!("COPY {table}, line {line}, column {name}");
        match row.fields.get(column) {
            Some(Field::Text(part)) => {
                format!("{place}: {}", shown(&row.values.as_bytes()[part.clone()]))
            }
            Some(Field::Binary(_)) => place,
            _ => format!("{place}: null input"),
        }
    }

    /// An error that a row has caused, with its place.
    pub(crate) fn blame(&self, row: &Record, error: SqlError) -> SqlError {
        let line = format!("COPY {}, line {}", self.table_name(), row.line);
        match error.sqlstate {
            _ if error.context.is_some() => error,
            SqlState::UNIQUE_VIOLATION => error.context(line),
            _ if row.text.is_empty() && !row.fields.is_empty() => error.context(line),
            _ => error.context(format!("{line}: {}", shown(&row.text))),
        }
    }

    pub(crate) fn table_name(&self) -> String {
        match self.table.0.last() {
            Some(ast::ObjectNamePart::Identifier(name)) => fold(name),
            _ => self.table.to_string(),
        }
    }
}

/// Which of these columns are meant.
fn chosen(which: &Which, names: &[String]) -> BTreeSet<usize> {
    match which {
        Which::None => BTreeSet::new(),
        Which::All => (0..names.len()).collect(),
        Which::These(these) => {
            let is_one = |(_, name): &(usize, &String)| these.contains(*name);
            names.iter().enumerate().filter(is_one).map(|(place, _)| place).collect()
        }
    }
}

/// The options of a statement, checked.
pub(crate) fn options_of(copying: &Copying) -> Result<Options, SqlError> {
    if copying.to && copying.filter.is_some() {
        return Err(SqlError::syntax("WHERE clause not allowed with COPY TO"));
    }
    Options::read(copying.to, &copying.options)
}
