//! Formats rows for COPY TO.

use std::collections::BTreeSet;

use bytes::{BufMut, BytesMut};
use datafusion::arrow::array::RecordBatch;
use meridian_sql_types::{ColumnDescription, SessionFormat, SqlError, cell, text};

use super::options::{Format, Header, Options};
use super::{binary, chosen};

/// Writes what a COPY ... TO STDOUT sends.
pub struct CopyWriter {
    options: Options,
    /// The columns whose values are always quoted.
    quoted: BTreeSet<usize>,
    value: Vec<u8>,
    buffer: BytesMut,
}

impl CopyWriter {
    pub(crate) fn new(options: Options) -> Self {
        Self { options, quoted: BTreeSet::new(), value: Vec::new(), buffer: BytesMut::new() }
    }

    /// Whether it writes the binary format.
    #[must_use]
    pub fn is_binary(&self) -> bool {
        self.options.format == Format::Binary
    }

    /// Comes first: appends what is in front of the rows. In the binary format it belongs to the message of
    /// the first row, and of the end if there is none; else it is one of its own, if there is anything.
    ///
    /// # Errors
    /// An option names a column that isn't there.
    pub fn header(
        &mut self,
        columns: &[ColumnDescription],
        out: &mut BytesMut,
    ) -> Result<(), SqlError> {
        let names: Vec<String> = columns.iter().map(|column| column.name.clone()).collect();
        self.options.check_columns(&names, None)?;
        self.quoted = chosen(&self.options.force_quote, &names);
        if self.is_binary() {
            binary::write_header(out);
        } else if self.options.header != Header::None {
            for (place, name) in names.iter().enumerate() {
                self.separate(place, out);
                self.value.clear();
                self.value.extend_from_slice(name.as_bytes());
                self.put(false, names.len() == 1, out)?;
            }
            out.put_u8(b'\n');
        }
        Ok(())
    }

    /// Comes last: appends what is behind the rows.
    pub fn end(&self, out: &mut BytesMut) {
        if self.is_binary() {
            binary::write_end(out);
        }
    }

    /// Appends a row.
    ///
    /// # Errors
    /// Values that PostgreSQL, or the encoding, doesn't have.
    pub fn row(
        &mut self,
        batch: &RecordBatch,
        row: usize,
        columns: &[ColumnDescription],
        session: &SessionFormat,
        out: &mut BytesMut,
    ) -> Result<(), SqlError> {
        if self.is_binary() {
            return binary::write_row(batch, row, columns, out);
        }
        for (place, column) in columns.iter().enumerate() {
            self.separate(place, out);
            let array = batch.column(place);
            if cell::is_null(array, row) {
                out.put_slice(self.options.null.as_bytes());
                continue;
            }
            self.buffer.clear();
            text::encode(array, row, column.pg_type, session, &mut self.buffer)?;
            self.value.clear();
            self.value.extend_from_slice(&self.buffer);
            self.put(self.quoted.contains(&place), columns.len() == 1, out)?;
        }
        out.put_u8(b'\n');
        Ok(())
    }

    fn separate(&self, place: usize, out: &mut BytesMut) {
        if place > 0 {
            out.put_u8(self.options.delimiter);
        }
    }

    /// Appends the value in hand.
    fn put(&mut self, forced: bool, alone: bool, out: &mut BytesMut) -> Result<(), SqlError> {
        self.options.encoding.encode(&mut self.value)?;
        if self.options.format == Format::Csv {
            self.put_csv(forced, alone, out);
        } else {
            self.put_text(out);
        }
        Ok(())
    }

    fn put_csv(&self, forced: bool, alone: bool, out: &mut BytesMut) {
        let Options { delimiter, quote, escape, ref null, .. } = self.options;
        let value = &self.value[..];
        let special =
            |byte: &u8| matches!(byte, b'\n' | b'\r') || [delimiter, quote].contains(byte);
        // Alone on a line it would be the end.
        let marker = alone && value == b"\\.";
        let quoted = forced || marker || value == null.as_bytes() || value.iter().any(special);
        if !quoted {
            return out.put_slice(value);
        }
        out.put_u8(quote);
        for &byte in value {
            if byte == quote || byte == escape {
                out.put_u8(escape);
            }
            out.put_u8(byte);
        }
        out.put_u8(quote);
    }

    fn put_text(&self, out: &mut BytesMut) {
        for &byte in &self.value {
            let escaped = match byte {
                8 => b'b',
                12 => b'f',
                b'\n' => b'n',
                b'\r' => b'r',
                b'\t' => b't',
                11 => b'v',
                b'\\' => b'\\',
                byte if byte == self.options.delimiter => byte,
                byte => {
                    out.put_u8(byte);
                    continue;
                }
            };
            out.put_slice(&[b'\\', escaped]);
        }
    }
}
