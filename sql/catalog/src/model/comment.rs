//! The objects that COMMENT applies to.

use std::collections::BTreeMap;
use std::sync::Arc;

/// Comments by what they are on. An empty one is none, where there would be one otherwise.
pub(crate) type Comments = BTreeMap<Subject, Arc<str>>;

/// What a comment is on: a relation, and which part of it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Subject {
    /// The relation; 0 for what is none.
    pub relation: u64,
    /// Nothing for the relation itself, else the part's kind and name.
    pub part: String,
}

impl Subject {
    /// The relation itself.
    #[must_use]
    pub fn relation(relation: u64) -> Self {
        Self { relation, part: String::new() }
    }

    /// A column, by its id.
    #[must_use]
    pub fn column(relation: u64, id: u32) -> Self {
        Self { relation, part: format!("column {id}") }
    }

    /// A CHECK or FOREIGN KEY constraint, by its name.
    #[must_use]
    pub fn constraint(table: u64, name: &str) -> Self {
        Self { relation: table, part: format!("constraint {name}") }
    }

    /// The constraint that rests on an index, or the primary key's on that of its table.
    #[must_use]
    pub fn key(relation: u64) -> Self {
        Self { relation, part: "key".to_owned() }
    }

    /// The index of a primary key.
    #[must_use]
    pub fn key_index(table: u64) -> Self {
        Self { relation: table, part: "key index".to_owned() }
    }

    /// The constraint that says what a table is interleaved in.
    #[must_use]
    pub fn interleave(table: u64) -> Self {
        Self { relation: table, part: "interleave".to_owned() }
    }

    /// A trigger of a table, by its id.
    #[must_use]
    pub fn trigger(table: u64, id: u64) -> Self {
        Self { relation: table, part: format!("trigger {id}") }
    }

    /// A schema.
    #[must_use]
    pub fn schema(name: &str) -> Self {
        Self { relation: 0, part: format!("schema {name}") }
    }

    /// The database.
    #[must_use]
    pub fn database() -> Self {
        Self { relation: 0, part: "database".to_owned() }
    }
}
