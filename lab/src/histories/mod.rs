//! Histories: what clients requested, what they were told, and when. A checker knows nothing else.
//!
//! A history is kept as JSON lines, one operation each, and can be exported to the EDN that
//! Jepsen's checkers read ([`edn()`]), where Jepsen has such a test.

pub mod lists;
pub mod registers;

use std::io::{self, BufRead, Write};
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// Whether an operation has happened, as far as its client knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Status {
    /// It has.
    Ok,
    /// It has not, and never will.
    Failed,
    /// It may have, or may still: the client was told so, or was told nothing.
    Unknown,
}

/// One operation of one client. `T` is what it did: to lists, a counter, whatever the workload has.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Operation<T> {
    /// Whose it is. A process is one session, which asks for one thing after the other; a client
    /// that connects anew is another process.
    pub process: u64,
    /// When it was asked for, in nanoseconds since the beginning.
    #[serde(with = "nanos")]
    pub invoked: Duration,
    /// When it was answered, or given up. After an answer, the process waits before it goes on: no
    /// two of its operations touch.
    #[serde(with = "nanos")]
    pub completed: Duration,
    /// Whether it has happened.
    pub status: Status,
    /// What it was, with what it found.
    pub value: T,
}

/// Writes a history, one operation per line.
///
/// # Errors
/// What the writer says.
pub fn write<T: Serialize>(history: &[Operation<T>], mut to: impl Write) -> io::Result<()> {
    for operation in history {
        serde_json::to_writer(&mut to, operation)?;
        to.write_all(b"\n")?;
    }
    to.flush()
}

/// Reads what [`write()`] has written.
///
/// # Errors
/// What the reader says, and [`io::ErrorKind::InvalidData`] with the number of a line that is no
/// operation.
pub fn read<T: DeserializeOwned>(from: impl BufRead) -> io::Result<Vec<Operation<T>>> {
    let mut history = Vec::new();
    for (number, line) in (1..).zip(from.lines()) {
        let operation = serde_json::from_str(&line?).map_err(|error| {
            io::Error::new(io::ErrorKind::InvalidData, format!("line {number}: {error}"))
        })?;
        history.push(operation);
    }
    Ok(history)
}

/// A history in EDN, as Jepsen keeps it: a map for each invocation and for each completion, in the
/// order of time, one per line. `event` says what Jepsen calls an operation, and its value, with what it
/// has read if that is told; nothing, if Jepsen has no such operation.
///
/// Where two come at the same moment, invocations are first: who was answered when another asked
/// was not certainly before it. What an unknown operation has read is left out, as Jepsen does.
pub fn edn<T>(
    history: &[Operation<T>],
    event: impl Fn(&T, bool) -> Option<(&'static str, String)>,
) -> String {
    let mut events: Vec<_> = history
        .iter()
        .flat_map(|operation| {
            let (invoked, completed) = (operation.invoked, operation.completed);
            [(invoked, false, operation), (completed, true, operation)]
        })
        .collect();
    events.sort_by_key(|(time, completes, _)| (*time, *completes));
    let events = events.into_iter().filter_map(|(time, completes, operation)| {
        let reads = completes && operation.status == Status::Ok;
        let kind = match operation.status {
            _ if !completes => "invoke",
            Status::Ok => "ok",
            Status::Failed => "fail",
            Status::Unknown => "info",
        };
        let (name, value) = event(&operation.value, reads)?;
        let (process, time) = (operation.process, time.as_nanos());
        Some(format!(
            ":time {time}, :type :{kind}, :process {process}, :f :{name}, :value {value}}}\n"
        ))
    });
    events.enumerate().map(|(index, event)| format!("{{:index {index}, {event}")).collect()
}

/// A transaction for [`edn()`], whose steps are written like that.
pub(crate) fn transaction<S>(steps: &[S], step: impl Fn(&S) -> String) -> (&'static str, String) {
    ("txn", format!("[{}]", steps.iter().map(step).collect::<Vec<_>>().join(" ")))
}

/// Times as numbers of nanoseconds.
pub(crate) mod nanos {
    use std::time::Duration;

    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    pub fn serialize<S: Serializer>(time: &Duration, to: S) -> Result<S::Ok, S::Error> {
        u64::try_from(time.as_nanos()).unwrap_or(u64::MAX).serialize(to)
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Duration, D::Error> {
        u64::deserialize(from).map(Duration::from_nanos)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_history_is_read_as_it_was_written() {
        let operation = |process, status, value: &str| Operation {
            process,
            invoked: Duration::from_micros(1_500),
            completed: Duration::from_nanos(1_500_001),
            status,
            value: value.to_owned(),
        };
        let history = vec![
            operation(0, Status::Ok, "two\nlines"),
            operation(7, Status::Unknown, ""),
            operation(1, Status::Failed, "x"),
        ];
        let mut file = Vec::new();
        write(&history, &mut file).expect("written");
        let first = file.split(|byte| *byte == b'\n').next().expect("a line");
        assert_eq!(
            String::from_utf8_lossy(first),
            r#"{"process":0,"invoked":1500000,"completed":1500001,"status":"ok","value":"two\nlines"}"#
        );
        assert_eq!(read::<String>(&file[..]).expect("read"), history);
        let error = read::<String>(&b"{\"process\":1}"[..]).expect_err("not an operation");
        assert!(error.to_string().starts_with("line 1: missing field"), "{error}");
    }
}
