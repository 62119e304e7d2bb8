//! The binary format of COPY: a signature, rows of length-prefixed fields, and a trailer.

use bytes::{BufMut, BytesMut};
use datafusion::arrow::array::RecordBatch;
use meridian_sql_types::{ColumnDescription, SqlError, SqlState, binary, cell};

use super::reader::{MAX_ROW, malformed};
use super::{Field, Record};

const SIGNATURE: &[u8] = b"PGCOPY\n\xff\r\n\0";
/// Flags that a reader must not ignore if it does not know them. One obsolete flag has its own
/// error.
const CRITICAL: u32 = 0xffff_0000;
const OIDS: u32 = 1 << 16;

/// Reads rows, wherever they are cut.
#[derive(Debug)]
pub(crate) struct BinaryReader {
    /// The columns that a row has fields for.
    names: Vec<String>,
    input: Vec<u8>,
    start: usize,
    /// The signature and what comes with it is read.
    begun: bool,
    ended: bool,
    rows: u64,
}

/// What is left of the input, as far as it has come.
struct Rest<'a>(&'a [u8]);

impl<'a> Rest<'a> {
    fn take(&mut self, length: usize) -> Option<&'a [u8]> {
        let (taken, rest) = self.0.split_at_checked(length)?;
        self.0 = rest;
        Some(taken)
    }

    fn i16(&mut self) -> Option<i16> {
        Some(i16::from_be_bytes(self.take(2)?.try_into().ok()?))
    }

    fn i32(&mut self) -> Option<i32> {
        Some(i32::from_be_bytes(self.take(4)?.try_into().ok()?))
    }
}

impl BinaryReader {
    pub(crate) fn new(names: Vec<String>) -> Self {
        Self { names, input: Vec::new(), start: 0, begun: false, ended: false, rows: 0 }
    }

    /// Adds what has come.
    pub(crate) fn add(&mut self, more: &[u8]) {
        self.input.drain(..self.start);
        self.start = 0;
        self.input.extend_from_slice(more);
    }

    /// The next row that is whole; `all`: no more will come.
    pub(crate) fn next(&mut self, all: bool) -> Result<Option<Record>, SqlError> {
        if !self.begun {
            let mut rest = Rest(&self.input);
            match Self::header(&mut rest)? {
                Some(()) => {
                    self.start = self.input.len() - rest.0.len();
                    self.begun = true;
                }
                None if all => return Err(malformed("COPY file signature not recognized")),
                None => return Ok(None),
            }
        }
        let mut rest = Rest(&self.input[self.start..]);
        if self.ended {
            return match rest.0 {
                [] => Ok(None),
                _ => Err(self.at(malformed("received copy data after EOF marker"))),
            };
        }
        let Some(count) = rest.i16() else { return Ok(None) };
        self.rows += 1;
        if count == -1 {
            (self.ended, self.start) = (true, self.start + 2);
            return self.next(all);
        }
        let width = self.names.len();
        if usize::try_from(count).ok() != Some(width) {
            let message = format!("row field count is {count}, expected {width}");
            return Err(self.at(malformed(message)));
        }
        let mut fields = Vec::with_capacity(width);
        match self.fields(&mut rest, &mut fields) {
            Ok(Some(())) => {
                self.start = self.input.len() - rest.0.len();
                let (text, values) = Default::default();
                Ok(Some(Record { line: self.rows, text, fields, values }))
            }
            Err(error) => Err(self.at_column(error, fields.len())),
            Ok(None) if all => {
                let error = malformed("unexpected EOF in COPY data");
                Err(self.at_column(error, fields.len()))
            }
            Ok(None) if self.input.len() - self.start > MAX_ROW => {
                let message = format!("a row is longer than {} MiB", MAX_ROW >> 20);
                Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message))
            }
            Ok(None) => {
                // It is counted again when there is more of it.
                self.rows -= 1;
                Ok(None)
            }
        }
    }

    fn at(&self, error: SqlError) -> SqlError {
        error.context(format!("line {}", self.rows))
    }

    fn at_column(&self, error: SqlError, column: usize) -> SqlError {
        let name = self.names.get(column).map_or("", String::as_str);
        error.context(format!("line {}, column {name}", self.rows))
    }

    fn header(rest: &mut Rest<'_>) -> Result<Option<()>, SqlError> {
        let known = rest.0.len().min(SIGNATURE.len());
        if rest.0[..known] != SIGNATURE[..known] {
            return Err(malformed("COPY file signature not recognized"));
        }
        let (Some(_), Some(flags), Some(more)) =
            (rest.take(SIGNATURE.len()), rest.i32(), rest.i32())
        else {
            return Ok(None);
        };
        let flags = flags.cast_unsigned();
        if flags & OIDS != 0 {
            return Err(malformed("invalid COPY file header (WITH OIDS)"));
        }
        if flags & CRITICAL != 0 {
            return Err(malformed("unrecognized critical flags in COPY file header"));
        }
        let more = usize::try_from(more)
            .map_err(|_| malformed("invalid COPY file header (missing length)"))?;
        Ok(rest.take(more).map(drop))
    }

    /// Reads the fields of a row; none if it isn't there as a whole.
    fn fields(&self, rest: &mut Rest<'_>, fields: &mut Vec<Field>) -> Result<Option<()>, SqlError> {
        for _ in &self.names {
            let Some(length) = rest.i32() else { return Ok(None) };
            if length == -1 {
                fields.push(Field::Null);
                continue;
            }
            let length = usize::try_from(length).map_err(|_| malformed("invalid field size"))?;
            let Some(value) = rest.take(length) else { return Ok(None) };
            fields.push(Field::Binary(value.to_vec()));
        }
        Ok(Some(()))
    }
}

/// Appends what comes first.
pub(super) fn write_header(out: &mut BytesMut) {
    out.put_slice(SIGNATURE);
    out.put_u64(0);
}

/// Appends what comes last.
pub(super) fn write_end(out: &mut BytesMut) {
    out.put_i16(-1);
}

/// Appends a row.
pub(super) fn write_row(
    batch: &RecordBatch,
    row: usize,
    columns: &[ColumnDescription],
    out: &mut BytesMut,
) -> Result<(), SqlError> {
    let too_much = |_| SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, "a row is too large");
    out.put_i16(i16::try_from(columns.len()).map_err(too_much)?);
    for (array, column) in batch.columns().iter().zip(columns) {
        let at = out.len();
        out.put_i32(-1);
        if !cell::is_null(array, row) {
            binary::encode(array, row, column.pg_type, out)?;
            let length = i32::try_from(out.len() - at - 4).map_err(too_much)?;
            out[at..at + 4].copy_from_slice(&length.to_be_bytes());
        }
    }
    Ok(())
}
