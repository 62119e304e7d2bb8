//! The definition of a procedure.

use std::collections::BTreeMap;
use std::sync::Arc;

use meridian_sql_parser::quote_identifier;
use meridian_sql_parser::statement::definition::Mode;
use meridian_sql_parser::statement::routine::Traits;
use meridian_sql_types::PgType;
use serde::{Deserialize, Serialize};

use super::table::relation_oid;

/// Procedures by their names.
pub(crate) type Procedures = BTreeMap<String, Arc<ProcedureInfo>>;

/// Statements under a name.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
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

/// A function in SQL or PL/pgSQL.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct FunctionInfo {
    /// Its id, name, arguments and source text.
    pub routine: ProcedureInfo,
    /// The id of its schema.
    pub schema: u64,
    /// The type of its result.
    pub returns: PgType,
    /// Its language, volatility and strictness.
    pub traits: Traits,
}

/// What [`FunctionInfo::returns`] does not tell of a function's result.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct FunctionResult {
    /// It returns any number of rows.
    pub is_set: bool,
    /// Its output parameters were declared with RETURNS TABLE.
    pub is_table: bool,
    /// It is a trigger function.
    pub is_trigger: bool,
    /// The id of the table whose rows it returns.
    pub row_type: Option<u64>,
}

impl FunctionInfo {
    /// Its arguments as they would be declared: `payer text, OUT rest numeric`.
    #[must_use]
    pub fn declared(&self, with_defaults: bool) -> String {
        let declared = self.routine.arguments.iter().map(|own| match own.mode {
            Mode::In => own.declared(with_defaults),
            _ => own.declared_with_mode(with_defaults),
        });
        declared.collect::<Vec<_>>().join(", ")
    }
}

impl Argument {
    fn declared_with_mode(&self, with_default: bool) -> String {
        let mode = match self.mode {
            Mode::In => "IN",
            Mode::Out => "OUT",
            Mode::InOut => "INOUT",
        };
        format!("{mode} {}", self.declared(with_default))
    }

    fn declared(&self, with_default: bool) -> String {
        let name = (!self.name.is_empty()).then(|| quote_identifier(&self.name));
        let default =
            self.default.as_ref().filter(|_| with_default).map(|it| format!("DEFAULT {it}"));
        let parts = name.into_iter().chain([self.pg_type.display_name()]).chain(default);
        parts.collect::<Vec<_>>().join(" ")
    }
}

impl ProcedureInfo {
    /// The arguments that are given back.
    pub fn results(&self) -> impl Iterator<Item = &Argument> {
        self.arguments.iter().filter(|argument| argument.mode != Mode::In)
    }

    /// The arguments that take a value.
    pub fn inputs(&self) -> impl Iterator<Item = &Argument> {
        self.arguments.iter().filter(|argument| argument.mode != Mode::Out)
    }

    /// Its object id for PostgreSQL's catalogs.
    #[must_use]
    pub fn oid(&self) -> u32 {
        relation_oid(self.id)
    }

    /// Its arguments as they would be declared: `IN payer text, INOUT rest numeric DEFAULT 0`.
    #[must_use]
    pub fn declared(&self, with_defaults: bool) -> String {
        let declared = self.arguments.iter().map(|own| own.declared_with_mode(with_defaults));
        declared.collect::<Vec<_>>().join(", ")
    }

    /// As errors call it: `transfer(integer,integer)`.
    #[must_use]
    pub fn signature(&self) -> String {
        let types: Vec<String> = self.inputs().map(|it| it.pg_type.display_name()).collect();
        format!("{}({})", self.name, types.join(","))
    }
}
