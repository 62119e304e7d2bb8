//! Builds the row codec and the key prefixes of a table from its definition.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;

use datafusion::arrow::datatypes::{Schema, SchemaRef};
use datafusion::common::ScalarValue;
use meridian_sql_types::row::{KeyColumn, RowCodec, RowColumn, RowSchema, key_type};
use meridian_sql_types::{PgType, SessionFormat, SqlError, text};
use meridian_storage::{KeyBuilder, KeyRange, KeyReader, KeyType, KeyValue, Order};

use crate::model::snapshot::CatalogSnapshot;
use crate::model::table::{ColumnInfo, TableInfo};

/// The codec of a table's rows.
///
/// # Errors
/// When the table has a column of a type that isn't stored.
pub fn row_codec(table: &TableInfo) -> Result<RowCodec, SqlError> {
    /// A statement asks for the same codec several times, and building one allocates for each column.
    const CACHED: u64 = 61;
    thread_local! {
        static RECENT: RefCell<BTreeMap<u64, RowCodec>> = RefCell::default();
    }
    RECENT.with_borrow_mut(|recent| match recent.get(&(table.id % CACHED)) {
        Some(codec) if describes(codec.schema(), table) => Ok(codec.clone()),
        _ => {
            new_codec(table).inspect(|codec| drop(recent.insert(table.id % CACHED, codec.clone())))
        }
    })
}

/// Whether a codec's schema is that of a table. The id and version do not tell: a transaction may
/// have altered the table, and a process may hold several clusters.
fn describes(schema: &RowSchema, table: &TableInfo) -> bool {
    let columns = schema.columns.iter().map(|it| (it.id, &it.name, it.pg_type, it.nullable));
    let key = table.primary_key.iter().enumerate();
    let key = key.map(|(place, &position)| KeyColumn { position, order: table.key_order(place) });
    (schema.root, schema.table) == (table.root, table.id)
        && schema.root_key_columns == table.root_key_columns()
        && columns.eq(table.columns.iter().map(|it| (it.id, &it.name, it.pg_type, it.nullable)))
        && key.eq(schema.key.iter().copied())
}

fn new_codec(table: &TableInfo) -> Result<RowCodec, SqlError> {
    let column = |column: &ColumnInfo| RowColumn {
        id: column.id,
        name: column.name.clone(),
        pg_type: column.pg_type,
        nullable: column.nullable,
    };
    let key = |(place, &position)| KeyColumn { position, order: table.key_order(place) };
    RowCodec::new(RowSchema {
        root: table.root,
        table: table.id,
        columns: table.columns.iter().map(column).collect(),
        key: table.primary_key.iter().enumerate().map(key).collect(),
        root_key_columns: table.root_key_columns(),
    })
}

/// Arrow's schema of a table.
#[must_use]
pub fn schema(table: &TableInfo) -> SchemaRef {
    let all: Vec<usize> = (0..table.columns.len()).collect();
    projected_schema(table, &all)
}

/// Arrow's schema of the visible columns, for rows whose NOT NULL constraints are not checked yet.
#[must_use]
pub fn nullable_schema(table: &TableInfo) -> SchemaRef {
    let fields = table.columns[..table.shown()]
        .iter()
        .map(|column| column.pg_type.field(&column.name, true));
    Arc::new(Schema::new(fields.collect::<Vec<_>>()))
}

/// Arrow's schema of the columns that are seen.
#[must_use]
pub fn shown_schema(table: &TableInfo) -> SchemaRef {
    projected_schema(table, &(0..table.shown()).collect::<Vec<_>>())
}

/// Arrow's schema of some of a table's columns.
#[must_use]
pub fn projected_schema(table: &TableInfo, projection: &[usize]) -> SchemaRef {
    let field = |&position: &usize| {
        let column = &table.columns[position];
        column.pg_type.field(&column.name, column.nullable)
    };
    Arc::new(Schema::new(projection.iter().map(field).collect::<Vec<_>>()))
}

/// The types of a root table's key columns, as its tablets have to know them.
#[must_use]
pub fn root_key(table: &TableInfo) -> Vec<(KeyType, Order)> {
    let columns = table.key_columns().enumerate();
    let part = |(place, column): (usize, &ColumnInfo)| {
        key_type(column.pg_type).map(|of| (of, table.key_order(place)))
    };
    columns.filter_map(part).collect()
}

/// What all keys of a table begin with: its root's id. Tables interleaved in the same root share it.
#[must_use]
pub fn key_prefix(table: &TableInfo) -> Vec<u8> {
    KeyBuilder::new().table(table.root).finish()
}

/// The bytes of columns of a table's key, one by one.
pub struct KeyParts<'t> {
    table: &'t TableInfo,
    codec: RowCodec,
}

impl<'t> KeyParts<'t> {
    /// # Errors
    /// As [`row_codec`].
    pub fn new(table: &'t TableInfo) -> Result<Self, SqlError> {
        Ok(Self { table, codec: row_codec(table)? })
    }

    /// The bytes of one column; `None` where the value isn't one of the column's type.
    #[must_use]
    pub fn part(&self, place: usize, value: &ScalarValue) -> Option<Vec<u8>> {
        let column = self.table.key_columns().nth(place)?;
        self.codec.key_part(place, &fitting(column, value)?).ok()
    }

    /// The bytes of NULL there.
    #[must_use]
    pub fn null(&self, place: usize) -> Vec<u8> {
        KeyBuilder::new().value(&KeyValue::Null, self.table.key_order(place)).finish()
    }

    /// What a key has between the columns before `place` and the one there: the table's own id
    /// behind the root's columns, else nothing. `place` may be the end of the key.
    #[must_use]
    pub fn before(&self, place: usize) -> Vec<u8> {
        if place == self.table.root_key_columns() { own_id(self.table) } else { Vec::new() }
    }
}

fn own_id(table: &TableInfo) -> Vec<u8> {
    KeyBuilder::new().table(table.id).finish()
}

/// The same value in the column's Arrow type, if there is one.
fn fitting(column: &ColumnInfo, value: &ScalarValue) -> Option<ScalarValue> {
    let target = column.pg_type.arrow_type();
    let own = value.data_type();
    if own == target {
        return Some(value.clone());
    }
    let cast = value.cast_to(&target).ok()?;
    (cast.cast_to(&own).ok()? == *value).then_some(cast)
}

/// As many of a key's columns as its bytes hold, written out.
#[derive(Debug, Default)]
pub(crate) struct PartialKey {
    /// The values, quoted where SQL quotes them.
    pub(crate) values: Vec<String>,
    /// Whether all bytes were understood.
    pub(crate) complete: bool,
}

impl PartialKey {
    /// The columns at the beginning of a key.
    pub(crate) fn read(table: &TableInfo, key: &[u8]) -> Self {
        let Ok(codec) = row_codec(table) else {
            return Self::default();
        };
        let Ok(values) = codec.decode_key(key) else {
            return Self::default();
        };
        // What was decoded must be all there is. A bound may end before the table's own id.
        let again = codec.key_of(&values).unwrap_or_default();
        let complete = again == key || again.strip_suffix(own_id(table).as_slice()) == Some(key);
        let values =
            table.key_columns().zip(&values).map(|(c, value)| quoted(value, c.pg_type)).collect();
        Self { values, complete }
    }

    /// The columns of a bound, and whether the bound lies just behind everything that begins with
    /// them (`<= 5`, `> 5`) rather than just before it (`< 5`, `>= 5`).
    pub(crate) fn read_end(table: &TableInfo, key: &[u8]) -> (Self, bool) {
        if let Some((last, rest)) = key.split_last()
            && let Some(before) = last.checked_sub(1)
        {
            let inside = Self::read(table, &[rest, &[before]].concat());
            if inside.complete {
                return (inside, true);
            }
        }
        (Self::read(table, key), false)
    }
}

/// The id of the root table that a key begins with.
#[must_use]
pub fn root_of(key: &[u8]) -> Option<u64> {
    KeyReader::new(key).table().ok()
}

/// The table or index that a key, or as much of one as a bound has, belongs to: its root table, unless it
/// goes on with the id of one interleaved in that.
#[must_use]
pub fn table_of<'s>(snapshot: &'s CatalogSnapshot, key: &[u8]) -> Option<&'s Arc<TableInfo>> {
    let root = snapshot.relation_by_id(root_of(key)?).filter(|table| table.root == table.id)?;
    let own = row_codec(root).and_then(|codec| codec.table_of(key)).ok();
    own.and_then(|id| snapshot.relation_by_id(id)).filter(|own| own.root == root.id).or(Some(root))
}

fn quoted(value: &ScalarValue, pg_type: PgType) -> String {
    let text = display(value, pg_type);
    if pg_type.is_number() || pg_type == PgType::Bool || value.is_null() {
        text
    } else {
        format!("'{}'", text.replace('\'', "''"))
    }
}

/// A value as PostgreSQL writes it in the details of its messages.
#[must_use]
pub fn display(value: &ScalarValue, pg_type: PgType) -> String {
    if value.is_null() {
        return "null".to_owned();
    }
    let format = SessionFormat::default();
    text::format_scalar(value, pg_type, &format).unwrap_or_else(|_| value.to_string())
}

/// The range of all keys of a table, and of all others of its root.
#[must_use]
pub fn whole_table(table: &TableInfo) -> KeyRange {
    KeyRange::prefix(key_prefix(table))
}
