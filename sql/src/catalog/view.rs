//! What the catalog knows of a view, and its rows there.

use datafusion::common::ScalarValue;
use serde::{Deserialize, Serialize};

use super::bootstrap::{NAMES, VIEWS};
use super::model::ColumnInfo;
use super::store::{column_row, corrupted, id_from, int8, row, system_codec, text, text_from};
use crate::error::SqlError;
use crate::types::normalize_json;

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
    /// The format in which its constants are read, as [`crate::types::SessionFormat`] displays it.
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
        super::model::relation_oid(self.id)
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

/// The key of a view's own row.
///
/// # Errors
/// When the id can't be encoded.
pub(crate) fn row_key(view: &ViewInfo) -> Result<Vec<u8>, SqlError> {
    system_codec(VIEWS)?.key_of(&[int8(view.id)])
}

/// The rows of a view, each with its key: the first is its own.
///
/// # Errors
/// When a value can't be encoded.
pub(crate) fn rows(view: &ViewInfo) -> Result<Vec<(Vec<u8>, Vec<u8>)>, SqlError> {
    let mut rows = vec![
        row(
            VIEWS,
            &[
                int8(view.id),
                text(&view.schema),
                text(&view.name),
                text(&view.query),
                json(&view.sources)?,
                json(&view.search_path)?,
                text(&view.time_zone),
                ScalarValue::Utf8(view.check.map(|check| check.name().to_owned())),
            ],
        )?,
        row(NAMES, &[text(&view.schema), text(&view.name), int8(view.id)])?,
    ];
    for (position, column) in view.columns.iter().enumerate() {
        rows.push(column_row(view.id, position, column, None)?);
    }
    Ok(rows)
}

pub(super) fn json(value: &impl Serialize) -> Result<ScalarValue, SqlError> {
    let written = serde_json::to_string(value);
    let written = written.map_err(|error| SqlError::internal(error.to_string()))?;
    Ok(text(&normalize_json(&written)?))
}

/// From its own row; its columns have theirs.
pub(super) fn from(values: &[ScalarValue]) -> Result<ViewInfo, SqlError> {
    Ok(ViewInfo {
        id: id_from(values, 0)?,
        schema: text_from(values, 1)?,
        name: text_from(values, 2)?,
        columns: Vec::new(),
        query: text_from(values, 3)?,
        sources: serde_json::from_str(&text_from(values, 4)?).map_err(|_| corrupted())?,
        search_path: serde_json::from_str(&text_from(values, 5)?).map_err(|_| corrupted())?,
        time_zone: text_from(values, 6)?,
        check: match values.get(7) {
            Some(ScalarValue::Utf8(check)) => check.as_deref().and_then(CheckOption::named),
            _ => return Err(corrupted()),
        },
    })
}
