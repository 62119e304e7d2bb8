//! Enum types.
//!
//! A value is stored and sent as its label, so equality, grouping and keys work as for `text`. Only
//! input and order need the type, which therefore carries its labels wherever a plan goes.

use std::collections::BTreeSet;
use std::sync::{Mutex, PoisonError};

use datafusion::arrow::array::{Array, AsArray, Int32Array};
use serde::{Deserialize, Deserializer, Serialize};

use crate::error::{SqlError, SqlState};

/// One version of an enum type's definition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
pub struct EnumType(&'static Definition);

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
struct Definition {
    oid: u32,
    name: String,
    labels: Vec<String>,
}

impl EnumType {
    /// How the error for a wrong label begins. A newer catalog may know that label.
    pub const INVALID: &'static str = "invalid input value for enum";

    /// The type with these labels, in their order.
    #[must_use]
    pub fn new(oid: u32, name: String, labels: Vec<String>) -> Self {
        Self::interned(Definition { oid, name, labels })
    }

    /// Each distinct definition is kept until the process ends, so that a type can be `Copy`.
    fn interned(definition: Definition) -> Self {
        static ALL: Mutex<BTreeSet<&'static Definition>> = Mutex::new(BTreeSet::new());
        let mut all = ALL.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(known) = all.get(&definition) {
            return Self(known);
        }
        let kept = Box::leak(Box::new(definition));
        all.insert(kept);
        Self(kept)
    }

    /// Its object id.
    #[must_use]
    pub const fn oid(self) -> u32 {
        self.0.oid
    }

    /// Its name, without a schema.
    #[must_use]
    pub fn name(self) -> &'static str {
        &self.0.name
    }

    /// Its labels, in their order.
    #[must_use]
    pub fn labels(self) -> &'static [String] {
        &self.0.labels
    }

    /// The position of a label.
    ///
    /// # Errors
    /// `22P02` if it is none of the type's.
    pub fn rank(self, label: &str) -> Result<i32, SqlError> {
        let found = (0..).zip(self.labels()).find(|(_, own)| *own == label);
        found.map(|(rank, _)| rank).ok_or_else(|| {
            let message = format!("{} {}: \"{label}\"", Self::INVALID, self.name());
            SqlError::new(SqlState::INVALID_TEXT_REPRESENTATION, message)
        })
    }

    /// The positions of an array of labels.
    ///
    /// # Errors
    /// As [`Self::rank`].
    pub fn ranks(self, labels: &dyn Array) -> Result<Int32Array, SqlError> {
        let labels = labels.as_string_opt::<i32>();
        let labels = labels.ok_or_else(|| SqlError::internal("enum values must be strings"))?;
        labels.iter().map(|label| label.map(|label| self.rank(label)).transpose()).collect()
    }
}

impl<'de> Deserialize<'de> for EnumType {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Definition::deserialize(deserializer).map(Self::interned)
    }
}
