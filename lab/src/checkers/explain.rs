//! Anomalies for people.

use std::fmt::Write;

use super::graph::Why;
use super::search::Path;
use crate::histories::lists::{Element, Step};
use crate::histories::{Operation, Status};

/// A step of a transaction, as it is told.
pub(super) trait Told {
    /// What is done to a key with a value.
    const WRITTEN: &str;

    fn told(&self) -> String;
}

/// How many elements of a list are shown: the last ones, which tell versions apart.
const SHOWN: usize = 8;

/// A list as it is read in an explanation.
pub(super) fn list(elements: &[Element]) -> String {
    let left_out = elements.len().saturating_sub(SHOWN);
    let shown: Vec<_> = elements[left_out..].iter().map(ToString::to_string).collect();
    let dots = if left_out > 0 { "... " } else { "" };
    format!("[{dots}{}]", shown.join(" "))
}

/// What the transactions named T1, T2 and so on were, and where in the history they are.
pub(super) fn transactions<S: Told>(history: &[Operation<Vec<S>>], which: &[usize]) -> String {
    let mut text = String::new();
    for (name, index) in (1..).zip(which) {
        let operation = &history[*index];
        let steps: Vec<_> = operation.value.iter().map(S::told).collect();
        let status = match operation.status {
            Status::Ok => "",
            Status::Failed => " (failed)",
            Status::Unknown => " (outcome unknown)",
        };
        let (began, ended) = (operation.invoked.as_secs_f64(), operation.completed.as_secs_f64());
        let (line, process) = (index + 1, operation.process);
        // Writing to a string can't fail.
        let _ = writeln!(text, "  T{name}: {}{status}", steps.join(", "));
        let _ =
            writeln!(text, "      line {line}, process {process}, {began:.6} s to {ended:.6} s");
    }
    text
}

impl Told for Step {
    const WRITTEN: &str = "appended";

    fn told(&self) -> String {
        match self {
            Self::Append(key, element) => format!("append {element} to {key}"),
            Self::Read(key, Some(elements)) => format!("read {key} = {}", list(elements)),
            Self::Read(key, None) => format!("read {key}"),
        }
    }
}

/// Why the transactions of a cycle have no order, one reason per line.
pub(super) fn cycle<S: Told>(path: &Path) -> String {
    let written = S::WRITTEN;
    let mut text = String::new();
    for (at, (_, why)) in path.iter().enumerate() {
        let (one, two) = (at + 1, (at + 1) % path.len() + 1);
        let reason = match why {
            Why::WriteWrite { key, first, second } => {
                format!("T{one} {written} {first} to {key} before T{two} {written} {second}")
            }
            Why::WriteRead { key, element } => {
                format!("T{one} {written} {element} to {key}, which T{two} read")
            }
            Why::ReadWrite { key, element } => {
                format!("T{one} read {key} before T{two} {written} {element} to it")
            }
            Why::Passed { key, element } => {
                format!(
                    "T{two} {written} {element} to {key} after the version that T{one} read \
                 or wrote had been replaced"
                )
            }
            Why::Process => format!("one process ran T{one} and then T{two}"),
            Why::RealTime => format!("T{one} ended before T{two} began"),
        };
        let _ = writeln!(text, "  T{one} is before T{two}: {reason}");
    }
    text
}
