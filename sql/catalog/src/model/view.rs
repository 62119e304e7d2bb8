//! The definition of a view.

use serde::{Deserialize, Serialize};

use super::table::{ColumnInfo, relation_oid};

/// A query under a name.
///
/// It goes on to mean what it meant when it was made: its text is read with the settings of then, over the
/// relations that were meant then, with the columns and the names that they had.
#[derive(Clone, Debug, PartialEq)]
pub struct ViewInfo {
    /// Unique among relations, and never used again.
    pub id: u64,
    /// The schema that it is in.
    pub schema: String,
    /// Its name.
    pub name: String,
    /// Their ids are their places in the query's result, from 1.
    pub columns: Vec<ColumnInfo>,
    /// As SQL text.
    pub query: String,
    /// What users created of that which the query names.
    pub sources: Vec<ViewSource>,
    /// Where the query's names were looked for.
    pub search_path: Vec<String>,
    /// The format in which its constants are read, as [`SessionFormat`](meridian_sql_types::SessionFormat) displays it.
    pub time_zone: String,
    /// Which rows may not be written through it.
    pub check: Option<CheckOption>,
}

/// WITH CHECK OPTION: what is written through a view has to be in it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CheckOption {
    /// It has to meet this view's own condition.
    Local,
    /// And those of all views below it.
    Cascaded,
}

impl CheckOption {
    /// As PostgreSQL's catalogs have it.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Local => "local",
            Self::Cascaded => "cascaded",
        }
    }

    /// The one that is called so.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        [Self::Local, Self::Cascaded].into_iter().find(|option| option.name() == name)
    }
}

/// A relation that a view reads.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ViewSource {
    /// The table or view.
    pub relation: u64,
    /// The schema that it was in when the view was made.
    pub schema: String,
    /// What it was called then.
    pub name: String,
    /// The columns that it had.
    pub columns: Vec<SourceColumn>,
}

/// A column of a relation that a view reads.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceColumn {
    /// Its id there.
    pub id: u32,
    /// What it was called when the view was made.
    pub name: String,
    /// Whether the view can't do without it.
    pub used: bool,
}

impl ViewInfo {
    /// Its object id for PostgreSQL's catalogs.
    #[must_use]
    pub fn oid(&self) -> u32 {
        relation_oid(self.id)
    }

    /// Whether it reads a relation, and that column of it, if one is given.
    #[must_use]
    pub fn uses(&self, relation: u64, column: Option<u32>) -> bool {
        let used = |own: &SourceColumn| own.used && column == Some(own.id);
        self.sources.iter().any(|source| {
            source.relation == relation && (column.is_none() || source.columns.iter().any(used))
        })
    }
}
