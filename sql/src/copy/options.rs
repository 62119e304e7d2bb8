//! The options of COPY, with PostgreSQL's errors in PostgreSQL's order.

use meridian_sql_parser::statement::copy::{Given, Value};
use meridian_sql_types::{SqlError, SqlState};

use super::encoding::Encoding;

/// Some of the columns that are copied.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) enum Which {
    #[default]
    None,
    All,
    These(Vec<String>),
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Format {
    #[default]
    Text,
    Csv,
    Binary,
}

/// What the first line is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Header {
    /// A row.
    #[default]
    None,
    /// The columns' names.
    Names,
    /// The columns' names, which have to be right.
    Match,
}

/// How rows are written.
#[derive(Clone, Debug)]
pub(crate) struct Options {
    pub(crate) format: Format,
    pub(super) delimiter: u8,
    pub(super) null: String,
    pub(super) header: Header,
    pub(super) quote: u8,
    pub(super) escape: u8,
    pub(super) force_quote: Which,
    pub(super) force_not_null: Which,
    pub(super) force_null: Which,
    pub(super) encoding: Encoding,
    /// So many rows are committed at a time.
    pub(crate) batch: Option<usize>,
}

/// As they were given.
#[derive(Default)]
struct Read {
    format: Option<Format>,
    freeze: Option<bool>,
    delimiter: Option<String>,
    null: Option<String>,
    header: Option<Header>,
    quote: Option<String>,
    escape: Option<String>,
    force_quote: Option<Which>,
    force_not_null: Option<Which>,
    force_null: Option<Which>,
    encoding: Option<Encoding>,
    batch: Option<usize>,
}

fn invalid(message: impl Into<String>) -> SqlError {
    SqlError::new(SqlState::INVALID_PARAMETER_VALUE, message)
}

/// Keeps what is given once.
fn once<T>(place: &mut Option<T>, value: T) -> Result<(), SqlError> {
    match place.replace(value) {
        None => Ok(()),
        Some(_) => Err(SqlError::syntax("conflicting or redundant options")),
    }
}

fn text(given: &Given) -> Result<String, SqlError> {
    match &given.value {
        Value::Text(text) | Value::Number(text) => Ok(text.clone()),
        Value::All => Ok("*".to_owned()),
        Value::These(names) => Ok(names.join(".")),
        Value::None => Err(SqlError::syntax(format!("{} requires a parameter", given.name))),
    }
}

fn boolean(value: &Value) -> Option<bool> {
    match value {
        Value::None => Some(true),
        Value::Text(text) => match text.to_lowercase().as_str() {
            "true" | "on" => Some(true),
            "false" | "off" => Some(false),
            _ => None,
        },
        Value::Number(digits) => match digits.as_str() {
            "0" => Some(false),
            "1" => Some(true),
            _ => None,
        },
        Value::All | Value::These(_) => None,
    }
}

fn header(value: &Value, to: bool) -> Result<Header, SqlError> {
    if matches!(value, Value::Text(text) if text.eq_ignore_ascii_case("match")) {
        if to {
            return Err(SqlError::unsupported("cannot use \"match\" with HEADER in COPY TO"));
        }
        return Ok(Header::Match);
    }
    let names = boolean(value)
        .ok_or_else(|| SqlError::syntax("header requires a Boolean value or \"match\""))?;
    Ok(if names { Header::Names } else { Header::None })
}

fn columns(given: &Given, or_all: bool) -> Result<Which, SqlError> {
    match &given.value {
        Value::All if or_all => Ok(Which::All),
        Value::These(names) => Ok(Which::These(names.clone())),
        _ => {
            let message =
                format!("argument to option \"{}\" must be a list of column names", given.name);
            Err(invalid(message))
        }
    }
}

impl Read {
    fn take(&mut self, given: &Given, to: bool) -> Result<(), SqlError> {
        match given.name.as_str() {
            "format" => {
                let name = text(given)?;
                let format = match name.as_str() {
                    "text" => Format::Text,
                    "csv" => Format::Csv,
                    "binary" => Format::Binary,
                    _ => return Err(invalid(format!("COPY format \"{name}\" not recognized"))),
                };
                once(&mut self.format, format)
            }
            "freeze" => {
                let freeze = boolean(&given.value)
                    .ok_or_else(|| SqlError::syntax("freeze requires a Boolean value"))?;
                once(&mut self.freeze, freeze)
            }
            "delimiter" => once(&mut self.delimiter, text(given)?),
            "null" => once(&mut self.null, text(given)?),
            "header" => once(&mut self.header, header(&given.value, to)?),
            "quote" => once(&mut self.quote, text(given)?),
            "escape" => once(&mut self.escape, text(given)?),
            "force_quote" => once(&mut self.force_quote, columns(given, true)?),
            "force_not_null" => once(&mut self.force_not_null, columns(given, false)?),
            "force_null" => once(&mut self.force_null, columns(given, false)?),
            "encoding" => once(&mut self.encoding, Encoding::named(&text(given)?)?),
            "batch_size" => {
                let size = text(given)?.parse().ok().filter(|size| *size > 0);
                let size =
                    size.ok_or_else(|| invalid("batch_size must be a positive number of rows"))?;
                once(&mut self.batch, size)
            }
            other => Err(SqlError::syntax(format!("option \"{other}\" not recognized"))),
        }
    }
}

/// The only byte of a text.
fn byte(what: &str, given: Option<&String>, default: u8) -> Result<u8, SqlError> {
    match given.map(String::as_bytes) {
        None => Ok(default),
        Some([byte]) => Ok(*byte),
        Some(_) => {
            Err(SqlError::unsupported(format!("COPY {what} must be a single one-byte character")))
        }
    }
}

impl Options {
    pub(super) fn read(to: bool, options: &[Given]) -> Result<Self, SqlError> {
        let mut read = Read::default();
        options.iter().try_for_each(|given| read.take(given, to))?;
        let format = read.format.unwrap_or_default();
        if format == Format::Binary && read.delimiter.is_some() {
            return Err(SqlError::syntax("cannot specify DELIMITER in BINARY mode"));
        }
        if format == Format::Binary && read.null.is_some() {
            return Err(SqlError::syntax("cannot specify NULL in BINARY mode"));
        }
        let csv = format == Format::Csv;
        let delimiter = byte("delimiter", read.delimiter.as_ref(), if csv { b',' } else { b'\t' })?;
        let null = read.null.take().unwrap_or_else(|| if csv { "" } else { "\\N" }.to_owned());
        check_separators(csv, delimiter, &null)?;
        let header = read.header.unwrap_or_default();
        if format == Format::Binary && header != Header::None {
            return Err(SqlError::unsupported("cannot specify HEADER in BINARY mode"));
        }
        let only_csv = |there: bool, what: &str| match there && !csv {
            true => Err(SqlError::unsupported(format!("COPY {what} available only in CSV mode"))),
            false => Ok(()),
        };
        only_csv(read.quote.is_some(), "quote")?;
        let quote = byte("quote", read.quote.as_ref(), b'"')?;
        if csv && delimiter == quote {
            return Err(invalid("COPY delimiter and quote must be different"));
        }
        only_csv(read.escape.is_some(), "escape")?;
        let escape = byte("escape", read.escape.as_ref(), quote)?;
        for (given, what, only_to) in [
            (&read.force_quote, "force quote", true),
            (&read.force_not_null, "force not null", false),
            (&read.force_null, "force null", false),
        ] {
            only_csv(given.is_some(), what)?;
            if given.is_some() && only_to != to {
                let direction = if only_to { "TO" } else { "FROM" };
                let message = format!("COPY {what} only available using COPY {direction}");
                return Err(SqlError::unsupported(message));
            }
        }
        if null.as_bytes().contains(&delimiter) {
            let message = "COPY delimiter must not appear in the NULL specification";
            return Err(SqlError::unsupported(message));
        }
        if csv && null.as_bytes().contains(&quote) {
            let message = "CSV quote character must not appear in the NULL specification";
            return Err(SqlError::unsupported(message));
        }
        if to && read.batch.is_some() {
            return Err(SqlError::unsupported("COPY batch_size only available using COPY FROM"));
        }
        Ok(Self {
            format,
            delimiter,
            null,
            header,
            quote,
            escape,
            force_quote: read.force_quote.unwrap_or_default(),
            force_not_null: read.force_not_null.unwrap_or_default(),
            force_null: read.force_null.unwrap_or_default(),
            encoding: read.encoding.unwrap_or_default(),
            batch: read.batch,
        })
    }

    /// Refuses options about columns that aren't copied; `all` are the table's, if it is one.
    pub(crate) fn check_columns(
        &self,
        copied: &[String],
        all: Option<(&str, &[String])>,
    ) -> Result<(), SqlError> {
        let options = [
            ("FORCE_QUOTE", &self.force_quote),
            ("FORCE_NOT_NULL", &self.force_not_null),
            ("FORCE_NULL", &self.force_null),
        ];
        for (option, which) in options {
            let Which::These(these) = which else { continue };
            for (place, name) in these.iter().enumerate() {
                let error = |state, message| Err(SqlError::new(state, message));
                if these[..place].contains(name) {
                    let message = format!("column \"{name}\" specified more than once");
                    return error(SqlState::DUPLICATE_COLUMN, message);
                }
                if copied.contains(name) {
                    continue;
                }
                let message = match all {
                    Some((_, all)) if all.contains(name) => {
                        let message = format!("{option} column \"{name}\" not referenced by COPY");
                        return error(SqlState::INVALID_COLUMN_REFERENCE, message);
                    }
                    Some((table, _)) => {
                        format!("column \"{name}\" of relation \"{table}\" does not exist")
                    }
                    None => format!("column \"{name}\" does not exist"),
                };
                return error(SqlState::UNDEFINED_COLUMN, message);
            }
        }
        Ok(())
    }
}

/// Refuses characters that would be taken for others.
fn check_separators(csv: bool, delimiter: u8, null: &str) -> Result<(), SqlError> {
    if matches!(delimiter, b'\n' | b'\r') {
        return Err(invalid("COPY delimiter cannot be newline or carriage return"));
    }
    if null.contains(['\n', '\r']) {
        return Err(invalid("COPY null representation cannot use newline or carriage return"));
    }
    let letter = delimiter.is_ascii_lowercase() || delimiter.is_ascii_digit();
    if !csv && (letter || matches!(delimiter, b'\\' | b'.')) {
        let delimiter = char::from(delimiter);
        return Err(invalid(format!("COPY delimiter cannot be \"{delimiter}\"")));
    }
    Ok(())
}
