//! The re-execution budget: how far a re-executed procedure may diverge from its first run.
//!
//! A re-execution cannot be canceled: it is in the log, later transactions wait for it, and a
//! restarted node runs it again. The first run has shown that the procedure terminates, but on
//! other rows. A re-execution that does much more therefore aborts on all nodes alike. Its gateway
//! then retries, where a timeout or a lack of memory affects only one client.

use std::collections::BTreeSet;

use datafusion::arrow::array::Array;
use datafusion::common::ScalarValue;
use meridian_sql_types::SqlError;
use meridian_sql_types::error::not_deterministic;
use serde::{Deserialize, Serialize};

/// So many steps may be taken beyond twice those of the first run.
const SPARE_STEPS: u64 = 1_000;
/// The most steps, whatever the first run took.
const MOST_STEPS: u64 = 1_000_000;

/// The largest value of a variable, by [`size`].
const MOST_BYTES: usize = 1 << 20;

/// What a run has done.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Budget {
    /// Steps, and rounds of loops.
    pub(super) steps: u64,
    /// Its SQL statements, by their numbers in the text.
    pub(super) statements: BTreeSet<u32>,
}

/// No statement has this number. It marks a first run by this version of the interpreter.
const CURRENT_RULES: u32 = 0;

impl Budget {
    pub(super) fn new() -> Self {
        Self { steps: 0, statements: [CURRENT_RULES].into() }
    }

    /// Whether a released version has logged the call. Some nodes may have executed it before their upgrade,
    /// so the others must follow that version's rules.
    pub(super) fn is_from_release(&self) -> bool {
        !self.statements.contains(&CURRENT_RULES)
    }

    /// Refuses that another run takes so many steps.
    pub(super) fn admit_steps(&self, steps: u64) -> Result<(), SqlError> {
        admit(steps <= MOST_STEPS.min(2 * self.steps + SPARE_STEPS))
    }

    /// Refuses a statement that this run hasn't tried.
    pub(super) fn admit_statement(&self, number: u32) -> Result<(), SqlError> {
        admit(self.statements.contains(&number))
    }

    /// Refuses a large value: one that doubles in a loop needs few steps to fill all memory.
    pub(super) fn admit_value(value: &ScalarValue) -> Result<(), SqlError> {
        admit(size(value) <= MOST_BYTES)
    }

    /// The same for an array of this many elements like `element`.
    pub(super) fn admit_elements(count: usize, element: &ScalarValue) -> Result<(), SqlError> {
        admit(count.saturating_mul(size(element)) <= MOST_BYTES)
    }
}

fn admit(is_near: bool) -> Result<(), SqlError> {
    if is_near { Ok(()) } else { Err(not_deterministic()) }
}

/// About a value's bytes, however it lies in this node's memory.
fn size(value: &ScalarValue) -> usize {
    8 + match value {
        ScalarValue::Binary(Some(bytes)) => bytes.len(),
        ScalarValue::List(list) if list.is_valid(0) => {
            let all = list.value(0);
            let each = (0..all.len()).flat_map(|at| ScalarValue::try_from_array(&all, at));
            each.map(|element| size(&element)).sum()
        }
        other => other.try_as_str().flatten().map_or(0, str::len),
    }
}
