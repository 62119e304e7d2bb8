//! The definitions of tables, columns, indexes and constraints.

use meridian_sql_types::PgType;
use meridian_storage::Order;
use meridian_truetime::Timestamp;
use serde::{Deserialize, Serialize};

/// A column of a table.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ColumnInfo {
    /// Unique in its table and never used again; names the column in stored rows. From 1.
    pub id: u32,
    /// As written, after PostgreSQL's folding to lower case.
    pub name: String,
    /// Its SQL type.
    pub pg_type: PgType,
    /// Whether NULL may be stored. False for every column of the primary key.
    pub nullable: bool,
    /// The default expression as SQL text, evaluated at each insert.
    pub default: Option<String>,
}

/// The id of the column that a table without a primary key has in place of one.
const ROW_ID: u32 = i32::MAX as u32;
/// The id of the column that tells entries of a unique index apart that have a NULL.
const ROW_KEY: u32 = ROW_ID - 1;

impl ColumnInfo {
    /// The hidden row id of a table without a primary key. It is the last column.
    #[must_use]
    pub fn row_id() -> Self {
        let (id, name) = (ROW_ID, "\u{1}row id".to_owned());
        Self { id, name, pg_type: PgType::Int8, nullable: false, default: None }
    }

    /// The last column of a unique index: the key of the entry's row, if one of the indexed columns is
    /// NULL.
    #[must_use]
    pub fn row_key() -> Self {
        let (id, name) = (ROW_KEY, "\u{1}row key".to_owned());
        Self { id, name, pg_type: PgType::Bytea, nullable: true, default: None }
    }

    /// Whether users cannot see it.
    #[must_use]
    pub fn is_hidden(&self) -> bool {
        [ROW_ID, ROW_KEY].contains(&self.id)
    }
}

/// A condition that no row of a table may violate.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckInfo {
    /// Unique among the table's constraints.
    pub name: String,
    /// As SQL text.
    pub expression: String,
}

/// What becomes of the rows below one that is deleted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum OnDelete {
    /// While there are any, the row above them can't be deleted.
    #[default]
    NoAction,
    /// They are deleted with it.
    Cascade,
}

/// What becomes of rows that refer to one that is deleted, or whose key changes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReferentialAction {
    /// There must be none when the statement ends.
    #[default]
    NoAction,
    /// There must be none.
    Restrict,
    /// They are deleted too, or refer to the new key.
    Cascade,
    /// They refer to nothing.
    SetNull,
    /// They refer to what their defaults say.
    SetDefault,
}

/// A FOREIGN KEY constraint: what rows have in these columns, a row of another table has as its key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForeignKey {
    /// Unique among the table's constraints.
    pub name: String,
    /// Its columns, by their ids.
    pub columns: Vec<u32>,
    /// The table that is referred to.
    pub parent: u64,
    /// The columns there, in the same order: a primary key, or those of a unique index.
    pub parent_columns: Vec<u32>,
    /// What deleting a row there does.
    pub on_delete: ReferentialAction,
    /// What changing its key does.
    pub on_update: ReferentialAction,
}

/// How a table is interleaved in another: its primary key begins with the other's, column by column
/// of the same type, and its rows lie below the other's rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Interleaved {
    /// The table above it.
    pub parent: u64,
    /// What deleting a row of the parent does to the rows below.
    pub on_delete: OnDelete,
    /// How many columns the parent's primary key has.
    pub parent_key: usize,
    /// How many columns the root's primary key has.
    pub root_key: usize,
}

/// What makes a table an index: its rows are entries, one for each row of another table.
///
/// Its columns are the indexed ones, then those that are only included, then what is missing of the other
/// table's primary key; each has the id that it has there. Its key are the indexed columns and, behind
/// them, what tells entries with the same values apart: the other table's key or, in a unique index, where
/// there are none, nothing but for NULLs (`ColumnInfo::row_key`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IndexInfo {
    /// The table whose rows it finds.
    pub table: u64,
    /// No two rows have the same values in the indexed columns, unless one of them is NULL.
    pub unique: bool,
    /// It is what a UNIQUE constraint of the same name rests on.
    pub constraint: bool,
    /// All rows have their entry. Before, it is kept up to date, but finds nothing.
    pub ready: bool,
    /// How many columns are indexed.
    pub indexed: usize,
    /// How many columns are only included.
    pub included: usize,
    /// Bit n is set if the n-th indexed column is in descending order.
    pub descending: u32,
    /// When it got this state. A read as of an earlier time must not rely on it.
    pub since: Timestamp,
}

/// A table, as one version of the schema describes it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct TableInfo {
    /// Unique in the cluster and never used again; the table's own id in keys. Below 100: a table
    /// of the system tablet.
    pub id: u64,
    /// The schema that it is in (`public`, `meridian`).
    pub schema: String,
    /// Its name.
    pub name: String,
    /// Grows with each change of the schema, and when a table is interleaved somewhere below this
    /// one; a write carries it and is refused if it is old. From 1.
    pub version: u64,
    /// The table whose key its keys begin with; itself unless it is interleaved in another.
    pub root: u64,
    /// How it is interleaved, if it is.
    pub interleaved: Option<Interleaved>,
    /// In order of their ordinals.
    pub columns: Vec<ColumnInfo>,
    /// Positions in `columns` of the primary key's columns, in the key's order. Never empty.
    pub primary_key: Vec<usize>,
    /// In the order of their names, in which they are looked at.
    pub checks: Vec<CheckInfo>,
    /// In the order of their names.
    pub foreign_keys: Vec<ForeignKey>,
    /// What it is an index of, if it is one.
    pub index: Option<IndexInfo>,
}

/// The first object id that PostgreSQL gives to what users create.
const FIRST_USER_OID: u64 = 16_384;
/// A table has no more checks and foreign keys than this.
pub const MAX_CHECKS: usize = 64;

/// Far above what tables have.
const FIRST_CHECK_OID: u32 = 1 << 31;

/// The object id of the relation with that id.
#[must_use]
pub fn relation_oid(id: u64) -> u32 {
    u32::try_from(id.saturating_mul(2).saturating_add(FIRST_USER_OID)).unwrap_or(u32::MAX)
}

/// The object id of a constraint of the table or domain with that id, by its place among them.
#[must_use]
pub fn check_oid(id: u64, place: usize) -> u32 {
    let number = id * MAX_CHECKS as u64 + place as u64;
    FIRST_CHECK_OID.saturating_add(u32::try_from(number).unwrap_or(u32::MAX))
}

impl TableInfo {
    /// The table's object id for PostgreSQL's catalogs: lasting, and unique among relations.
    #[must_use]
    pub fn oid(&self) -> u32 {
        relation_oid(self.id)
    }

    /// The object id of the primary key's index (and of the constraint).
    #[must_use]
    pub fn primary_key_oid(&self) -> u32 {
        self.oid().saturating_add(1)
    }

    /// Whether it has a primary key that is not the hidden row id.
    pub(crate) fn has_declared_key(&self) -> bool {
        !self.primary_key.is_empty() && self.shown() == self.columns.len()
    }

    /// The name of the primary key's constraint and index.
    #[must_use]
    pub fn primary_key_name(&self) -> String {
        format!("{}_pkey", self.name)
    }

    /// The object id of the constraint that says what it is interleaved in: that of the table,
    /// which no other constraint has.
    #[must_use]
    pub fn interleave_oid(&self) -> u32 {
        self.oid()
    }

    /// The name of the constraint that says what it is interleaved in.
    #[must_use]
    pub fn interleave_name(&self) -> String {
        format!("{}_interleave_fkey", self.name)
    }

    /// The object id of the constraint of that place among the checks and, behind these, the foreign keys.
    /// At most [`MAX_CHECKS`] have one.
    #[must_use]
    pub fn check_oid(&self, place: usize) -> u32 {
        check_oid(self.id, place)
    }

    /// The order of the key's column at that place.
    #[must_use]
    pub fn key_order(&self, place: usize) -> Order {
        let descending = self
            .index
            .is_some_and(|index| place < index.indexed && index.descending >> place & 1 == 1);
        if descending { Order::Desc } else { Order::Asc }
    }

    /// The positions of columns that are given by their ids.
    pub fn positions_of(&self, ids: &[u32]) -> impl Iterator<Item = usize> {
        ids.iter().filter_map(|id| self.columns.iter().position(|column| column.id == *id))
    }

    /// The columns that an index is made of: those that are indexed.
    pub fn indexed_columns(&self) -> impl ExactSizeIterator<Item = &ColumnInfo> {
        let indexed = self.index.map_or(0, |index| index.indexed);
        self.columns[..indexed].iter()
    }

    /// Whether an index has all of these columns of its table, given by their ids.
    #[must_use]
    pub fn covers(&self, mut columns: impl Iterator<Item = u32>) -> bool {
        columns.all(|id| self.columns.iter().any(|column| column.id == id))
    }

    /// How many of the primary key's columns are the root's.
    #[must_use]
    pub fn root_key_columns(&self) -> usize {
        self.interleaved.map_or(self.primary_key.len(), |interleaved| interleaved.root_key)
    }

    /// The number of visible columns: all but a hidden one, which is the last.
    #[must_use]
    pub fn shown(&self) -> usize {
        self.columns.iter().filter(|column| !column.is_hidden()).count()
    }

    /// The table as PostgreSQL's catalogs have it: without a hidden column, and the key that this is.
    #[must_use]
    pub fn as_shown(&self) -> Self {
        let mut table = self.clone();
        table.columns.truncate(self.shown());
        if table.columns.len() < self.columns.len() {
            table.primary_key.clear();
        }
        table
    }

    /// The columns of the primary key, in the key's order.
    pub fn key_columns(&self) -> impl ExactSizeIterator<Item = &ColumnInfo> {
        self.primary_key.iter().map(|&position| &self.columns[position])
    }

    /// Whether the column at `position` is part of the primary key.
    #[must_use]
    pub fn is_key_column(&self, position: usize) -> bool {
        self.primary_key.contains(&position)
    }

    /// The position of the column of that name.
    #[must_use]
    pub fn position(&self, column: &str) -> Option<usize> {
        self.columns.iter().position(|c| c.name == column)
    }

    /// A table of the system tablet, which users read and only the database writes.
    #[must_use]
    pub fn is_system(&self) -> bool {
        self.id < 100
    }
}
