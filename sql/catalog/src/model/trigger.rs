//! The triggers of a table, which are one of its properties.

use meridian_sql_parser::statement::trigger::{NewTrigger, TriggerEvent};
use serde::{Deserialize, Serialize};

use super::comment::Subject;
use super::property::{Property, PropertyKey};
use super::snapshot::CatalogSnapshot;
use super::table::relation_oid;

/// The name of the setting that holds [`Triggers`], and of the part of the table that has it.
const TRIGGERS: &str = "triggers";

/// A trigger.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct TriggerInfo {
    /// Unique among relations and routines.
    pub id: u64,
    /// Unique within its table.
    pub name: String,
    /// BEFORE, as opposed to AFTER.
    pub is_before: bool,
    /// FOR EACH ROW.
    pub is_for_rows: bool,
    /// Its events, sorted.
    pub events: Vec<TriggerEvent>,
    /// The ids of the columns of UPDATE OF.
    pub columns: Vec<u32>,
    /// WHEN, as SQL text whose columns are qualified by `old` and `new`.
    pub condition: Option<String>,
    /// The id of its function.
    pub function: u64,
    /// The function's `TG_ARGV`.
    pub arguments: Vec<String>,
    /// As in `pg_trigger.tgenabled`: `O`, `D`, `R` or `A`.
    pub enabled: char,
}

/// What fires when a table is written.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Triggers {
    /// Sorted by name, which is the order in which they fire.
    pub all: Vec<TriggerInfo>,
    /// After DISABLE TRIGGER ALL, writes to the table neither check foreign keys nor run their actions.
    pub skips_foreign_keys: bool,
}

impl TriggerInfo {
    /// An enabled trigger, without its columns and condition.
    #[must_use]
    pub fn new(id: u64, new: &NewTrigger, function: u64) -> Self {
        Self {
            id,
            name: new.name.trigger.clone(),
            is_before: new.is_before,
            is_for_rows: new.is_for_rows,
            events: new.events.clone(),
            columns: Vec::new(),
            condition: None,
            function,
            arguments: new.arguments.clone(),
            enabled: 'O',
        }
    }

    /// Its object id for PostgreSQL's catalogs.
    #[must_use]
    pub fn oid(&self) -> u32 {
        relation_oid(self.id)
    }

    /// `BEFORE` or `AFTER`.
    #[must_use]
    pub fn timing(&self) -> &'static str {
        if self.is_before { "BEFORE" } else { "AFTER" }
    }

    /// `ROW` or `STATEMENT`.
    #[must_use]
    pub fn level(&self) -> &'static str {
        if self.is_for_rows { "ROW" } else { "STATEMENT" }
    }
}

impl Triggers {
    /// Those that fire. No session is a replica, so that excludes ENABLE REPLICA.
    pub fn enabled(&self) -> impl Iterator<Item = &TriggerInfo> {
        self.all.iter().filter(|it| matches!(it.enabled, 'O' | 'A'))
    }

    /// Their key on a table, and the property to store there unless they are the default.
    #[must_use]
    pub fn property(&self, table: u64) -> (PropertyKey, Option<Property>) {
        let property = (*self != Self::default()).then(|| Property::with_document(TRIGGERS, self));
        (PropertyKey::document(triggers_of(table)), property)
    }
}

fn triggers_of(table: u64) -> Subject {
    Subject { relation: table, part: TRIGGERS.to_owned() }
}

impl CatalogSnapshot {
    /// The triggers of a table.
    #[must_use]
    pub fn triggers(&self, table: u64) -> Triggers {
        self.document(&triggers_of(table), TRIGGERS).unwrap_or_default()
    }
}
