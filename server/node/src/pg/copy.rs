//! The COPY subprotocol.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use futures::StreamExt;
use futures::stream::BoxStream;
use meridian_sql::arrow::array::RecordBatch;
use meridian_sql::{ColumnDescription, CopyWriter, SqlError, SqlState};
use pgwire::messages::PgWireBackendMessage as Backend;
use pgwire::messages::copy::{CopyDone, CopyInResponse, CopyOutResponse};
use tokio::io::{AsyncRead, AsyncWrite};

use super::connection::{Connection, Failure};
use super::error::{End, bad_text};
use super::frontend::Message;

impl<R, W> Connection<R, W>
where
    R: AsyncRead + Unpin + Send,
    W: AsyncWrite + Unpin + Send,
{
    /// Takes rows until the client has no more; the command tag. What it sends after an error is
    /// ignored where messages of a COPY aren't expected.
    pub(super) async fn copy_in(
        &mut self,
        columns: usize,
        binary: bool,
    ) -> Result<String, Failure> {
        let formats = vec![i16::from(binary); columns];
        let begins = CopyInResponse::new(i8::from(binary), width(columns)?, formats);
        self.put(Backend::CopyInResponse(begins))?;
        self.wire.flush().await?;
        loop {
            let message = {
                let _waiting = self.session.report_client_wait();
                self.receive().await?
            };
            match message {
                Message::CopyData(data) => {
                    let data = with_following_data(data, &mut self.wire.input);
                    let taken = self.wire.run(&self.cancel, self.session.copy(&data)).await;
                    self.uninterrupted(taken).await??;
                }
                Message::CopyDone => {
                    let done = self.wire.run(&self.cancel, self.session.copy_done()).await;
                    return Ok(self.uninterrupted(done).await??);
                }
                Message::CopyFail(why) => {
                    let message = format!("COPY from stdin failed: {why}");
                    return Err(SqlError::new(SqlState::QUERY_CANCELED, message).into());
                }
                // They may be sent before the client knows that it is a COPY.
                Message::Flush | Message::Sync => {}
                Message::NotUtf8 { bytes, .. } => return Err(bad_text(&bytes).into()),
                Message::Terminate => return Err(End::Gone.into()),
                _ => {
                    let message = "unexpected message type during COPY from stdin";
                    return Err(SqlError::new(SqlState::PROTOCOL_VIOLATION, message).into());
                }
            }
        }
    }

    /// Sends rows; the command tag.
    pub(super) async fn copy_out(
        &mut self,
        columns: &[ColumnDescription],
        mut batches: BoxStream<'static, Result<RecordBatch, SqlError>>,
        mut writer: CopyWriter,
    ) -> Result<String, Failure> {
        let session_format = self.session.format();
        let mut line = BytesMut::new();
        writer.header(columns, &mut line)?;
        let binary = writer.is_binary();
        let formats = vec![i16::from(binary); columns.len()];
        let begins = CopyOutResponse::new(i8::from(binary), width(columns.len())?, formats);
        self.put(Backend::CopyOutResponse(begins))?;
        if !binary && !line.is_empty() {
            copy_data(&line, &mut self.wire.output)?;
            line.clear();
        }
        let mut sent = 0_u64;
        loop {
            let next = self.wire.run(&self.cancel, batches.next()).await;
            let Some(batch) = self.uninterrupted(next).await? else { break };
            let batch = batch?;
            for row in 0..batch.num_rows() {
                writer.row(&batch, row, columns, &session_format, &mut line)?;
                copy_data(&line, &mut self.wire.output)?;
                line.clear();
                sent += 1;
                self.wire.flush_if_long().await?;
            }
        }
        writer.end(&mut line);
        if !line.is_empty() {
            copy_data(&line, &mut self.wire.output)?;
        }
        self.put(Backend::CopyDone(CopyDone::new()))?;
        Ok(format!("COPY {sent}"))
    }
}

/// Appends the data of the short `CopyData` messages that have arrived behind one. Many clients send a
/// message for each row.
fn with_following_data(first: Bytes, input: &mut BytesMut) -> Bytes {
    let mut all = BytesMut::new();
    while let Some(&[b'd', 0, 0, high, low]) = input.first_chunk()
        && let end @ 5.. = 1 + usize::from(u16::from_be_bytes([high, low]))
        && let Some(data) = input.get(5..end)
    {
        if all.is_empty() {
            all.reserve(first.len() + input.len());
            all.extend_from_slice(&first);
        }
        all.extend_from_slice(data);
        input.advance(end);
    }
    if all.is_empty() { first } else { all.freeze() }
}

fn width(columns: usize) -> Result<i16, SqlError> {
    i16::try_from(columns).map_err(|_| {
        SqlError::new(SqlState::TOO_MANY_COLUMNS, "a row can have at most 32767 columns")
    })
}

/// Appends a line as a message.
fn copy_data(line: &[u8], output: &mut BytesMut) -> Result<(), SqlError> {
    let length = i32::try_from(line.len() + 4).map_err(|_| {
        SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, "a row is longer than two gigabytes")
    })?;
    output.put_u8(b'd');
    output.put_i32(length);
    output.put_slice(line);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn complete_data_messages_are_joined_and_others_are_left() {
        for rest in [&b""[..], b"c\0\0\0\x04", b"d\0\0\0\x09ab", b"d\0\0\0\x03", b"d\0"] {
            let mut input = BytesMut::new();
            for line in ["b", "", "cd"] {
                copy_data(line.as_bytes(), &mut input).expect("short");
            }
            input.extend_from_slice(rest);
            assert_eq!(with_following_data(Bytes::from_static(b"a"), &mut input), "abcd");
            assert_eq!(input, rest);
        }
    }
}
