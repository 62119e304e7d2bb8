//! The description of a result column.

use serde::{Deserialize, Serialize};

use crate::pg_type::PgType;

/// A column of a result.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ColumnDescription {
    /// As the client sees it.
    pub name: String,
    /// Its type.
    pub pg_type: PgType,
    /// The table that it comes from, if it is just a table's column and that is known.
    pub table_oid: Option<u32>,
    /// Its number in that table, from 1.
    pub column_number: Option<i16>,
}

impl ColumnDescription {
    /// A column that is not a plain column of a table.
    pub fn new(name: impl Into<String>, pg_type: PgType) -> Self {
        Self { name: name.into(), pg_type, table_oid: None, column_number: None }
    }
}
