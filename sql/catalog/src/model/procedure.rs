//! The definition of a procedure.

use std::collections::BTreeMap;
use std::sync::Arc;

use meridian_sql_parser::statement::definition::Mode;
use meridian_sql_types::PgType;
use serde::{Deserialize, Serialize};

use super::table::relation_oid;

/// Procedures by their names.
pub(crate) type Procedures = BTreeMap<String, Arc<ProcedureInfo>>;

/// Statements under a name.
#[derive(Clone, Debug, PartialEq)]
pub struct ProcedureInfo {
    /// Unique among relations and procedures, and never reused: a replacement gets a new one.
    pub id: u64,
    /// Its name.
    pub name: String,
    /// In their order.
    pub arguments: Vec<Argument>,
    /// Its text, in PL/pgSQL.
    pub body: String,
}

/// An argument of a procedure.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Argument {
    /// Its name.
    pub name: String,
    /// Which way it goes.
    pub mode: Mode,
    /// Its type.
    pub pg_type: PgType,
    /// The expression that stands for it where it isn't given, as SQL text.
    pub default: Option<String>,
}

impl ProcedureInfo {
    /// The arguments that are given back.
    pub fn results(&self) -> impl Iterator<Item = &Argument> {
        self.arguments.iter().filter(|argument| argument.mode != Mode::In)
    }

    /// Its object id for PostgreSQL's catalogs.
    #[must_use]
    pub fn oid(&self) -> u32 {
        relation_oid(self.id)
    }

    /// Its arguments as they would be declared: `IN payer text, INOUT rest numeric DEFAULT 0`.
    #[must_use]
    pub fn declared(&self, with_defaults: bool) -> String {
        let declared = self.arguments.iter().map(|Argument { name, mode, pg_type, default }| {
            let mode = match mode {
                Mode::In => "IN",
                Mode::Out => "OUT",
                Mode::InOut => "INOUT",
            };
            let default = default.as_ref().filter(|_| with_defaults);
            let default = default.map_or_else(String::new, |value| format!(" DEFAULT {value}"));
            format!("{mode} {name} {}{default}", pg_type.display_name())
        });
        declared.collect::<Vec<_>>().join(", ")
    }

    /// As errors call it: `transfer(integer,integer)`.
    #[must_use]
    pub fn signature(&self) -> String {
        let given = self.arguments.iter().filter(|argument| argument.mode != Mode::Out);
        let types: Vec<String> = given.map(|argument| argument.pg_type.display_name()).collect();
        format!("{}({})", self.name, types.join(","))
    }
}
