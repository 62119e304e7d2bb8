//! Parses text and CSV input that arrives in arbitrary pieces.
//!
//! The rules are PostgreSQL's. For example, every line must end as the first one does, and `\.`
//! ends the data.

use std::collections::BTreeSet;

use memchr::{memchr2, memchr3};
use meridian_sql_types::{SqlError, SqlState};

use super::options::{Format, Header, Options};
use super::{Field, Record, chosen};

/// The longest row, in bytes.
pub(super) const MAX_ROW: usize = 64 << 20;

/// The buffers of a longer row are not reused, so that they do not stay allocated.
const MAX_REUSED_ROW: usize = 512;

/// Each reused record grows to its longest row, so their number is limited too.
pub(super) const MAX_REUSED_RECORDS: usize = 10_000;

/// How lines end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Eol {
    Newline,
    Return,
    Both,
}

/// Where a line ends, and the next one begins.
struct Line {
    end: usize,
    next: usize,
    /// Nothing counts behind it.
    last: bool,
}

/// Splits what comes into rows.
#[derive(Debug)]
#[expect(clippy::struct_excessive_bools, reason = "each is a fact about another place")]
pub(crate) struct Reader {
    options: Options,
    names: Vec<String>,
    force_not_null: BTreeSet<usize>,
    force_null: BTreeSet<usize>,
    /// What has come and is in no row yet.
    input: Vec<u8>,
    /// Where the next row begins, and how far it was looked at.
    start: usize,
    seen: usize,
    /// Of the bytes looked at: between quotes, or behind an escape there.
    quoted: bool,
    escaped: bool,
    eol: Option<Eol>,
    /// The last line that was read, from 1.
    line: u64,
    /// The columns' names are yet to come.
    has_header: bool,
    ended: bool,
    /// Records whose buffers the next rows take over.
    spare: Vec<Record>,
}

pub(super) fn malformed(message: impl Into<String>) -> SqlError {
    SqlError::new(SqlState::BAD_COPY_FILE_FORMAT, message)
}

impl Reader {
    /// For rows with these columns.
    pub(crate) fn new(options: Options, names: Vec<String>) -> Self {
        let force_not_null = chosen(&options.force_not_null, &names);
        let force_null = chosen(&options.force_null, &names);
        let has_header = options.header != Header::None;
        Self {
            has_header,
            options,
            names,
            force_not_null,
            force_null,
            input: Vec::new(),
            start: 0,
            seen: 0,
            quoted: false,
            escaped: false,
            eol: None,
            line: 0,
            ended: false,
            spare: Vec::new(),
        }
    }

    fn is_csv(&self) -> bool {
        self.options.format == Format::Csv
    }

    /// Adds what has come.
    pub(crate) fn add(&mut self, more: &[u8]) {
        if self.ended {
            return;
        }
        self.input.drain(..self.start);
        self.seen -= self.start;
        self.start = 0;
        self.input.extend_from_slice(more);
    }

    /// Takes back records that are no longer needed, so that the next rows need no allocations.
    pub(crate) fn reuse(&mut self, records: &mut Vec<Record>) {
        records.truncate(MAX_REUSED_RECORDS);
        records.retain(|record| record.text.len() <= MAX_REUSED_ROW);
        std::mem::swap(&mut self.spare, records);
        records.clear();
    }

    /// The next row that is whole; `all`: no more will come.
    pub(crate) fn next(&mut self, all: bool) -> Result<Option<Record>, SqlError> {
        while !self.ended {
            let Some(Line { end, next, last }) = self.find_end(all).map_err(|e| self.at_line(e))?
            else {
                if self.input.len() - self.start > MAX_ROW {
                    let message = format!("a row is longer than {} MiB", MAX_ROW >> 20);
                    return Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message));
                }
                break;
            };
            let mut record = self.spare.pop().unwrap_or_default();
            self.input[self.start..end].clone_into(&mut record.text);
            (self.start, self.seen) = (next, next);
            self.ended = last;
            if last && record.text.is_empty() {
                break;
            }
            self.line += 1;
            if std::mem::take(&mut self.has_header) {
                self.check_header(&mut record).map_err(|error| self.at(error, &record.text))?;
            } else {
                self.split(&mut record).map_err(|error| self.at(error, &record.text))?;
                self.force_nulls(&mut record);
                return Ok(Some(record));
            }
        }
        Ok(None)
    }

    fn at(&self, error: SqlError, row: &[u8]) -> SqlError {
        error.context(format!("line {}: {}", self.line, shown(row)))
    }

    fn at_line(&self, error: SqlError) -> SqlError {
        error.context(format!("line {}", self.line + 1))
    }

    /// Where the line ends that begins at `start`. What decides it may not have come yet.
    fn find_end(&mut self, all: bool) -> Result<Option<Line>, SqlError> {
        let csv = self.is_csv();
        loop {
            if !csv {
                let rest = &self.input[self.seen..];
                self.seen += memchr3(b'\n', b'\r', b'\\', rest).unwrap_or(rest.len());
            }
            let Some(&byte) = self.input.get(self.seen) else { break };
            let next = self.input.get(self.seen + 1).copied();
            if matches!(byte, b'\r' | b'\\') && next.is_none() && !all {
                return Ok(None);
            }
            if csv {
                self.follow_quotes(byte);
            }
            let at = self.seen;
            if byte == b'\r' && !self.quoted {
                let both = next == Some(b'\n') && matches!(self.eol, None | Some(Eol::Both));
                if !both && matches!(self.eol, Some(Eol::Newline | Eol::Both)) {
                    return Err(self.stray("carriage return", "\\r"));
                }
                self.eol = Some(if both { Eol::Both } else { Eol::Return });
                return Ok(Some(Line { end: at, next: at + 1 + usize::from(both), last: false }));
            }
            if byte == b'\n' && !self.quoted {
                if matches!(self.eol, Some(Eol::Return | Eol::Both)) {
                    return Err(self.stray("newline", "\\n"));
                }
                self.eol = Some(Eol::Newline);
                return Ok(Some(Line { end: at, next: at + 1, last: false }));
            }
            self.seen += 1;
            if byte == b'\\' && (!csv || at == self.start) {
                if next == Some(b'.') {
                    match self.end_marker(all)? {
                        None => {
                            self.seen = at;
                            return Ok(None);
                        }
                        Some(true) => {
                            return Ok(Some(Line { end: at, next: self.input.len(), last: true }));
                        }
                        // In csv it may be a value.
                        Some(false) => {}
                    }
                }
                // Elsewhere whatever follows stands for itself.
                self.seen += usize::from(!csv && next.is_some());
            }
        }
        if !all {
            return Ok(None);
        }
        let end = self.input.len();
        Ok(Some(Line { end, next: end, last: true }))
    }

    fn follow_quotes(&mut self, byte: u8) {
        let Options { quote, escape, .. } = self.options;
        if escape != quote && byte == escape {
            self.escaped = self.quoted && !self.escaped;
        } else {
            if byte == quote && !self.escaped {
                // A doubled quote ends the field and begins it again.
                self.quoted = !self.quoted;
            }
            self.escaped = false;
        }
        let ends = if self.eol == Some(Eol::Newline) { b'\n' } else { b'\r' };
        self.line += u64::from(self.quoted && byte == ends);
    }

    /// Whether `\.` ends all, where it stands in front of `seen + 1`; none, if that isn't known yet.
    fn end_marker(&self, all: bool) -> Result<Option<bool>, SqlError> {
        let behind = &self.input[self.seen + 1..];
        let wanted: &[u8] = match (self.eol, behind.first()) {
            (Some(Eol::Both), _) => b"\r\n",
            (_, None) if !all => return Ok(None),
            (None, Some(b'\r' | b'\n')) => return Ok(Some(true)),
            (Some(Eol::Return), _) => b"\r",
            _ => b"\n",
        };
        if behind.starts_with(wanted) {
            return Ok(Some(true));
        }
        if !all && wanted.starts_with(behind) {
            return Ok(None);
        }
        match behind.first() {
            _ if self.is_csv() => Ok(Some(false)),
            Some(b'\r' | b'\n') => {
                Err(malformed("end-of-copy marker does not match previous newline style"))
            }
            _ => Err(malformed("end-of-copy marker corrupt")),
        }
    }

    /// A line that ends as none before.
    fn stray(&self, what: &str, escape: &str) -> SqlError {
        if self.is_csv() {
            return malformed(format!("unquoted {what} found in data"))
                .hint(format!("Use quoted CSV field to represent {what}."));
        }
        malformed(format!("literal {what} found in data"))
            .hint(format!("Use \"{escape}\" to represent {what}."))
    }

    fn check_header(&self, record: &mut Record) -> Result<(), SqlError> {
        if self.options.header != Header::Match {
            return Ok(());
        }
        self.split(record)?;
        let (found, wanted) = (record.fields.len(), self.names.len());
        if found != wanted {
            let message =
                format!("wrong number of fields in header line: got {found}, expected {wanted}");
            return Err(malformed(message));
        }
        for (place, (field, wanted)) in (1..).zip(record.fields.iter().zip(&self.names)) {
            let found = match record.text_of(field) {
                Some(name) if name == wanted => continue,
                Some(name) => format!("\"{name}\""),
                None => format!("null value (\"{}\")", self.options.null),
            };
            let message = format!(
                "column name mismatch in header line field {place}: got {found}, expected \
                 \"{wanted}\""
            );
            return Err(malformed(message));
        }
        Ok(())
    }

    /// Applies `FORCE_NULL` and `FORCE_NOT_NULL`.
    fn force_nulls(&self, Record { fields, values, .. }: &mut Record) {
        for &place in self.force_not_null.union(&self.force_null) {
            let Some(field) = fields.get_mut(place) else { continue };
            match field {
                Field::Null if self.force_not_null.contains(&place) => {
                    *field = Field::Text(values.len()..values.len() + self.options.null.len());
                    values.push_str(&self.options.null);
                }
                Field::Text(part)
                    if self.force_null.contains(&place)
                        && values[part.clone()] == self.options.null =>
                {
                    *field = Field::Null;
                }
                _ => {}
            }
        }
    }

    /// Splits a record's text into fields, which replace those that it had.
    fn split(&self, record: &mut Record) -> Result<(), SqlError> {
        let Record { line, text, fields, values } = record;
        *line = self.line;
        fields.clear();
        fields.reserve(self.names.len());
        values.clear();
        values.reserve(text.len());
        if self.names.is_empty() && text.is_empty() {
            Ok(())
        } else if self.is_csv() {
            self.csv(text, fields, values)
        } else {
            self.text(text, fields, values)
        }
    }

    fn text(
        &self,
        row: &[u8],
        fields: &mut Vec<Field>,
        values: &mut String,
    ) -> Result<(), SqlError> {
        let (mut start, mut at, mut escaped) = (0, 0, false);
        loop {
            let found = memchr2(self.options.delimiter, b'\\', &row[at..]);
            match found.map(|found| at + found) {
                // Two bytes: whatever follows is no delimiter.
                Some(place) if row[place] == b'\\' => {
                    (at, escaped) = ((place + 2).min(row.len()), true);
                }
                end => {
                    let raw = &row[start..end.unwrap_or(row.len())];
                    fields.push(if raw == self.options.null.as_bytes() {
                        Field::Null
                    } else {
                        let plain = escaped.then(|| unescaped(raw));
                        Field::Text(
                            self.options
                                .encoding
                                .decode(plain.as_deref().unwrap_or(raw), values)?,
                        )
                    });
                    let Some(end) = end else { return Ok(()) };
                    (start, at, escaped) = (end + 1, end + 1, false);
                }
            }
        }
    }

    fn csv(
        &self,
        row: &[u8],
        fields: &mut Vec<Field>,
        values: &mut String,
    ) -> Result<(), SqlError> {
        let Options { delimiter, quote, escape, ref null, encoding, .. } = self.options;
        let (mut value, mut quoted, mut was_quoted) = (Vec::new(), false, false);
        let mut rest = row.iter().copied().peekable();
        loop {
            let byte = rest.next();
            match byte {
                Some(byte) if quoted => {
                    let next = rest.peek().copied();
                    if byte == escape && next.is_some_and(|next| next == quote || next == escape) {
                        value.extend(rest.next());
                    } else if byte == quote {
                        quoted = false;
                    } else {
                        value.push(byte);
                    }
                }
                None if quoted => return Err(malformed("unterminated CSV quoted field")),
                Some(byte) if byte == quote => {
                    (quoted, was_quoted) = (true, true);
                }
                Some(byte) if byte != delimiter => value.push(byte),
                _ => {
                    fields.push(if !was_quoted && value == null.as_bytes() {
                        Field::Null
                    } else {
                        Field::Text(encoding.decode(&value, values)?)
                    });
                    value.clear();
                    was_quoted = false;
                    if byte.is_none() {
                        return Ok(());
                    }
                }
            }
        }
    }
}

/// A row as it is told, cut if it is long.
pub(super) fn shown(row: &[u8]) -> String {
    const LONGEST: usize = 100;
    let text = String::from_utf8_lossy(row);
    if text.len() <= LONGEST {
        return format!("\"{text}\"");
    }
    let mut end = LONGEST;
    while !text.is_char_boundary(end) {
        end -= 1;
    }
    format!("\"{}...\"", &text[..end])
}

/// A field of the text format, without its backslashes.
fn unescaped(raw: &[u8]) -> Vec<u8> {
    let mut value = Vec::with_capacity(raw.len());
    let mut rest = raw;
    while let Some((&byte, behind)) = rest.split_first() {
        rest = behind;
        if byte != b'\\' {
            value.push(byte);
            continue;
        }
        let Some((&escaped, behind)) = rest.split_first() else { break };
        rest = behind;
        value.push(match escaped {
            b'b' => 8,
            b'f' => 12,
            b'n' => b'\n',
            b'r' => b'\r',
            b't' => b'\t',
            b'v' => 11,
            b'0'..=b'7' => digits(&mut rest, u32::from(escaped - b'0'), 8),
            b'x' if rest.first().is_some_and(u8::is_ascii_hexdigit) => digits(&mut rest, 0, 16),
            other => other,
        });
    }
    value
}

/// The byte that up to two more digits stand for.
fn digits(rest: &mut &[u8], first: u32, radix: u32) -> u8 {
    let mut number = first;
    for _ in 0..2 {
        let Some((byte, behind)) = rest.split_first() else { break };
        let Some(digit) = char::from(*byte).to_digit(radix) else { break };
        (number, *rest) = (number * radix + digit, behind);
    }
    u8::try_from(number & 0xff).unwrap_or_default()
}
