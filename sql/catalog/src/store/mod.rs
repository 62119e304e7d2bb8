//! Decodes the catalog from its rows, and encodes the rows of a table.

pub(crate) mod backfill_claim;
pub mod bootstrap;
pub(crate) mod comment;
pub mod database;
pub mod lease;
pub mod procedure;
pub mod property;
pub(crate) mod schema;
pub(crate) mod sequence;
pub(crate) mod statistics;
pub(crate) mod view;

use std::collections::BTreeMap;
use std::sync::Arc;

use datafusion::common::ScalarValue;
use meridian_sql_types::row::RowCodec;
use meridian_sql_types::{PgType, SqlError};
use meridian_truetime::Timestamp;
use meridian_txn::Row;

use self::bootstrap::{
    CHECKS, COLUMNS, COMMENTS, FOREIGN_KEYS, INDEXES, NAMES, PROCEDURES, PROPERTIES, SCHEMAS,
    SEQUENCES, SHARED_PROPERTIES, STATISTICS, TABLES, VIEWS,
};
use crate::model::comment::Comments;
use crate::model::procedure::Procedures;
use crate::model::property::Properties;
use crate::model::schema::Schemas;
use crate::model::sequence::SequenceInfo;
use crate::model::snapshot::CatalogSnapshot;
use crate::model::statistics::Counted;
use crate::model::table::{
    CheckInfo, ColumnInfo, ForeignKey, IndexInfo, Interleaved, OnDelete, ReferentialAction,
    TableInfo,
};
use crate::model::view::ViewInfo;
use crate::{codec, model};

/// What `on_delete` holds for the tables that are interleaved in another.
const NO_ACTION: &str = "no action";
const CASCADE: &str = "cascade";

/// What foreign keys say.
const ACTIONS: [(&str, ReferentialAction); 5] = [
    (NO_ACTION, ReferentialAction::NoAction),
    ("restrict", ReferentialAction::Restrict),
    (CASCADE, ReferentialAction::Cascade),
    ("set null", ReferentialAction::SetNull),
    ("set default", ReferentialAction::SetDefault),
];

/// All that the catalog lists, with the system's own tables.
#[derive(Debug)]
pub struct Listed {
    pub(crate) relations: Vec<Arc<TableInfo>>,
    pub(crate) sequences: Vec<Arc<SequenceInfo>>,
    pub(crate) views: Vec<Arc<ViewInfo>>,
    pub(crate) comments: Comments,
    pub(crate) counted: Counted,
    pub(crate) schemas: Schemas,
    pub(crate) procedures: Procedures,
    pub(crate) properties: Properties,
}

impl Listed {
    /// All of it as one snapshot, of no version.
    #[must_use]
    pub fn snapshot(self) -> CatalogSnapshot {
        let Self {
            relations,
            sequences,
            views,
            comments,
            counted,
            schemas,
            procedures,
            properties,
        } = self;
        let snapshot = CatalogSnapshot::new(0, relations).with_sequences(sequences);
        snapshot
            .with_views(views)
            .with_comments(comments)
            .with_counted(counted)
            .with_schemas(schemas)
            .with_procedures(procedures)
            .with_properties(properties)
    }
}

/// What the catalog's rows say.
///
/// # Errors
/// When they make no sense.
pub fn decode(rows: &[Row]) -> Result<Listed, SqlError> {
    let (tables_codec, columns_codec) = (system_codec(TABLES)?, system_codec(COLUMNS)?);
    let (checks_codec, indexes_codec) = (system_codec(CHECKS)?, system_codec(INDEXES)?);
    let mut tables = BTreeMap::new();
    let mut columns: BTreeMap<u64, Vec<(ColumnInfo, Option<i32>)>> = BTreeMap::new();
    let mut checks: BTreeMap<u64, Vec<CheckInfo>> = BTreeMap::new();
    let mut indexes: BTreeMap<u64, IndexInfo> = BTreeMap::new();
    let mut foreign_keys: BTreeMap<u64, Vec<ForeignKey>> = BTreeMap::new();
    let foreign_keys_codec = system_codec(FOREIGN_KEYS)?;
    let (sequences_codec, mut sequences) = (system_codec(SEQUENCES)?, Vec::new());
    let (views_codec, mut views) = (system_codec(VIEWS)?, Vec::new());
    let (comments_codec, mut comments) = (system_codec(COMMENTS)?, Comments::new());
    let (statistics_codec, mut counted) = (system_codec(STATISTICS)?, Counted::new());
    let (schemas_codec, mut schemas) = (system_codec(SCHEMAS)?, model::schema::first());
    let (procedures_codec, mut procedures) = (system_codec(PROCEDURES)?, Procedures::new());
    let mut properties = Properties::new();
    for row in rows {
        match codec::root_of(&row.key) {
            Some(PROPERTIES | SHARED_PROPERTIES) => {
                let (key, property) = property::from_row(&row.key, &row.value)?;
                properties.insert(key, property.committed_at(row.ts));
            }
            Some(TABLES) => {
                let values = tables_codec.decode_scalars(&row.key, &row.value)?;
                let table = table_from(&values)?;
                tables.insert(table.id, (table, parent_from(&values)?));
            }
            Some(COLUMNS) => {
                let values = columns_codec.decode_scalars(&row.key, &row.value)?;
                let id = id_from(&values, 0)?;
                columns.entry(id).or_default().push(column_from(&values)?);
            }
            Some(CHECKS) => {
                let values = checks_codec.decode_scalars(&row.key, &row.value)?;
                let (name, expression) = (text_from(&values, 1)?, text_from(&values, 2)?);
                let check = CheckInfo { name, expression };
                checks.entry(id_from(&values, 0)?).or_default().push(check);
            }
            Some(FOREIGN_KEYS) => {
                let values = foreign_keys_codec.decode_scalars(&row.key, &row.value)?;
                let id = id_from(&values, 0)?;
                foreign_keys.entry(id).or_default().push(foreign_key_from(&values)?);
            }
            Some(SEQUENCES) => {
                let values = sequences_codec.decode_scalars(&row.key, &row.value)?;
                sequences.push(Arc::new(sequence::from(&values)?));
            }
            Some(SCHEMAS) => {
                let values = schemas_codec.decode_scalars(&row.key, &row.value)?;
                match schema::from(&values)? {
                    (name, Some(id)) => schemas.insert(name, id),
                    (name, None) => schemas.remove(&name),
                };
            }
            Some(PROCEDURES) => {
                let values = procedures_codec.decode_scalars(&row.key, &row.value)?;
                let procedure = procedure::from(&values)?;
                procedures.insert(procedure.name.clone(), Arc::new(procedure));
            }
            Some(VIEWS) => {
                views.push(view::from(&views_codec.decode_scalars(&row.key, &row.value)?)?);
            }
            Some(COMMENTS) => {
                let values = comments_codec.decode_scalars(&row.key, &row.value)?;
                comments.extend([comment::from(&values)?]);
            }
            Some(STATISTICS) => {
                let values = statistics_codec.decode_scalars(&row.key, &row.value)?;
                counted.extend([statistics::from(&values)?]);
            }
            Some(INDEXES) => {
                let values = indexes_codec.decode_scalars(&row.key, &row.value)?;
                let index = IndexInfo { since: row.ts, ..index_from(&values)? };
                indexes.insert(id_from(&values, 0)?, index);
            }
            _ => {}
        }
    }
    for view in &mut views {
        let own = columns.remove(&view.id).unwrap_or_default();
        view.columns = own.into_iter().map(|(column, _)| column).collect();
    }
    for (id, (table, _)) in &mut tables {
        let mut key = Vec::new();
        for (column, key_position) in columns.remove(id).unwrap_or_default() {
            if let Some(position) = key_position {
                key.push((position, table.columns.len()));
            }
            table.columns.push(column);
        }
        table.checks = checks.remove(id).unwrap_or_default();
        table.index = indexes.remove(id);
        table.foreign_keys = foreign_keys.remove(id).unwrap_or_default();
        key.sort_unstable();
        table.primary_key = key.into_iter().map(|(_, position)| position).collect();
    }
    let relations = interleaved(tables)?;
    let views = views.into_iter().map(Arc::new).collect();
    Ok(Listed { relations, sequences, views, comments, counted, schemas, procedures, properties })
}

/// All tables, where each knows how it lies in the one above it.
fn interleaved(
    tables: BTreeMap<u64, (TableInfo, Option<(u64, OnDelete)>)>,
) -> Result<Vec<Arc<TableInfo>>, SqlError> {
    let keys: BTreeMap<u64, usize> =
        tables.iter().map(|(id, (table, _))| (*id, table.primary_key.len())).collect();
    let key_of = |id| keys.get(&id).copied().ok_or_else(corrupted);
    let mut all = bootstrap::tables();
    for (mut table, above) in tables.into_values() {
        if let Some((parent, on_delete)) = above {
            let (parent_key, root_key) = (key_of(parent)?, key_of(table.root)?);
            table.interleaved = Some(Interleaved { parent, on_delete, parent_key, root_key });
        }
        all.push(Arc::new(table));
    }
    Ok(all)
}

/// The rows of a table or index, each with its key.
///
/// # Errors
/// When a value can't be encoded.
pub fn rows(table: &TableInfo) -> Result<Vec<(Vec<u8>, Vec<u8>)>, SqlError> {
    let mut rows = vec![
        row(NAMES, &[text(&table.schema), text(&table.name), int8(table.id)])?,
        row(TABLES, &table_row(table))?,
    ];
    for (position, column) in table.columns.iter().enumerate() {
        let place = table.primary_key.iter().position(|&p| p == position);
        rows.push(column_row(table.id, position, column, place)?);
    }
    for CheckInfo { name, expression } in &table.checks {
        rows.push(row(CHECKS, &[int8(table.id), text(name), text(expression)])?);
    }
    for key in &table.foreign_keys {
        rows.push(row(FOREIGN_KEYS, &foreign_key_row(table.id, key))?);
    }
    if let Some(index) = &table.index {
        rows.push(row(INDEXES, &index_row(table.id, index))?);
    }
    Ok(rows)
}

/// The row of a column of a relation, with its place in the primary key.
pub(crate) fn column_row(
    relation: u64,
    position: usize,
    column: &ColumnInfo,
    place: Option<usize>,
) -> Result<(Vec<u8>, Vec<u8>), SqlError> {
    row(
        COLUMNS,
        &[
            int8(relation),
            int4(position),
            ScalarValue::Int32(i32::try_from(column.id).ok()),
            text(&column.name),
            // A property gives an enum column its type.
            text(
                &match column.pg_type {
                    PgType::Enum(_) => PgType::Text,
                    other => other,
                }
                .to_string(),
            ),
            ScalarValue::Boolean(Some(column.nullable)),
            ScalarValue::Utf8(column.default.clone()),
            place.map_or(ScalarValue::Int32(None), int4),
        ],
    )
}

/// A table's own row with another version: every plan that was made with the one before is old.
///
/// # Errors
/// When a value can't be encoded.
pub fn with_version(table: &TableInfo, version: u64) -> Result<(Vec<u8>, Vec<u8>), SqlError> {
    let raised = TableInfo { version, ..table.clone() };
    system_codec(TABLES)?.encode_scalars(&table_row(&raised))
}

/// The key of the row that makes a name taken.
///
/// # Errors
/// When a value can't be encoded.
pub fn name_row_key(schema: &str, name: &str) -> Result<Vec<u8>, SqlError> {
    system_codec(NAMES)?.key_of(&[text(schema), text(name)])
}

/// The key of a table's own row.
///
/// # Errors
/// When the id can't be encoded.
pub fn table_row_key(table: &TableInfo) -> Result<Vec<u8>, SqlError> {
    system_codec(TABLES)?.key_of(&[int8(table.id)])
}

/// The version that a table's own row tells.
///
/// # Errors
/// When the row makes no sense.
pub fn stored_version(key: &[u8], value: &[u8]) -> Result<u64, SqlError> {
    id_from(&system_codec(TABLES)?.decode_scalars(key, value)?, 3)
}

/// The definition of the system table with this id.
#[must_use]
pub fn system(id: u64) -> Arc<TableInfo> {
    let mut tables = bootstrap::tables();
    let position = tables.iter().position(|table| table.id == id);
    // Only called with the ids above.
    tables.swap_remove(position.unwrap_or(0))
}

pub(crate) fn system_codec(id: u64) -> Result<RowCodec, SqlError> {
    codec::row_codec(&system(id))
}

pub(crate) fn row(id: u64, values: &[ScalarValue]) -> Result<(Vec<u8>, Vec<u8>), SqlError> {
    system_codec(id)?.encode_scalars(values)
}

fn table_row(table: &TableInfo) -> [ScalarValue; 7] {
    let parent = table.interleaved.map(|interleaved| interleaved.parent);
    let on_delete = table.interleaved.map(|interleaved| match interleaved.on_delete {
        OnDelete::NoAction => NO_ACTION.to_owned(),
        OnDelete::Cascade => CASCADE.to_owned(),
    });
    [
        int8(table.id),
        text(&table.schema),
        text(&table.name),
        int8(table.version),
        int8(table.root),
        parent.map_or(ScalarValue::Int64(None), int8),
        ScalarValue::Utf8(on_delete),
    ]
}

fn index_row(id: u64, index: &IndexInfo) -> [ScalarValue; 8] {
    let flag = |is| ScalarValue::Boolean(Some(is));
    [
        int8(id),
        int8(index.table),
        flag(index.unique),
        flag(index.constraint),
        flag(index.ready),
        int4(index.indexed),
        int4(index.included),
        int8(index.descending.into()),
    ]
}

fn foreign_key_row(table: u64, key: &ForeignKey) -> [ScalarValue; 7] {
    let list = |ids: &[u32]| text(&ids.iter().map(u32::to_string).collect::<Vec<_>>().join(","));
    let action = |action| {
        text(ACTIONS.iter().find(|(_, known)| *known == action).map_or(NO_ACTION, |(name, _)| name))
    };
    [
        int8(table),
        text(&key.name),
        list(&key.columns),
        int8(key.parent),
        list(&key.parent_columns),
        action(key.on_delete),
        action(key.on_update),
    ]
}

pub(crate) fn text(value: &str) -> ScalarValue {
    ScalarValue::Utf8(Some(value.to_owned()))
}

pub(crate) fn int8(value: u64) -> ScalarValue {
    ScalarValue::Int64(i64::try_from(value).ok())
}

fn int4(value: usize) -> ScalarValue {
    ScalarValue::Int32(i32::try_from(value).ok())
}

fn table_from(values: &[ScalarValue]) -> Result<TableInfo, SqlError> {
    Ok(TableInfo {
        id: id_from(values, 0)?,
        schema: text_from(values, 1)?,
        name: text_from(values, 2)?,
        version: id_from(values, 3)?,
        root: id_from(values, 4)?,
        // Known when the tables above it are.
        interleaved: None,
        columns: Vec::new(),
        primary_key: Vec::new(),
        checks: Vec::new(),
        foreign_keys: Vec::new(),
        index: None,
    })
}

fn foreign_key_from(values: &[ScalarValue]) -> Result<ForeignKey, SqlError> {
    let list = |at| -> Result<Vec<u32>, SqlError> {
        let list = text_from(values, at)?;
        list.split(',').map(|id| id.parse().map_err(|_| corrupted())).collect()
    };
    let action = |at| -> Result<ReferentialAction, SqlError> {
        let name = text_from(values, at)?;
        let found = ACTIONS.iter().find(|(known, _)| *known == name);
        found.map(|(_, action)| *action).ok_or_else(corrupted)
    };
    Ok(ForeignKey {
        name: text_from(values, 1)?,
        columns: list(2)?,
        parent: id_from(values, 3)?,
        parent_columns: list(4)?,
        on_delete: action(5)?,
        on_update: action(6)?,
    })
}

fn index_from(values: &[ScalarValue]) -> Result<IndexInfo, SqlError> {
    let flag = |at: usize| match values.get(at) {
        Some(ScalarValue::Boolean(Some(is))) => Ok(*is),
        _ => Err(corrupted()),
    };
    let count = |at| -> Result<usize, SqlError> {
        int_from(values, at)?.and_then(|count| usize::try_from(count).ok()).ok_or_else(corrupted)
    };
    Ok(IndexInfo {
        table: id_from(values, 1)?,
        unique: flag(2)?,
        constraint: flag(3)?,
        ready: flag(4)?,
        indexed: count(5)?,
        included: count(6)?,
        descending: u32::try_from(id_from(values, 7)?).map_err(|_| corrupted())?,
        since: Timestamp::MIN,
    })
}

/// What a table's row says of the one above it.
fn parent_from(values: &[ScalarValue]) -> Result<Option<(u64, OnDelete)>, SqlError> {
    match (values.get(5), values.get(6)) {
        (Some(ScalarValue::Int64(None)), Some(ScalarValue::Utf8(None))) => Ok(None),
        (Some(_), Some(ScalarValue::Utf8(Some(on_delete)))) => {
            let on_delete = match on_delete.as_str() {
                NO_ACTION => OnDelete::NoAction,
                CASCADE => OnDelete::Cascade,
                _ => return Err(corrupted()),
            };
            Ok(Some((id_from(values, 5)?, on_delete)))
        }
        _ => Err(corrupted()),
    }
}

fn column_from(values: &[ScalarValue]) -> Result<(ColumnInfo, Option<i32>), SqlError> {
    let id = int_from(values, 2)?.and_then(|id| u32::try_from(id).ok()).ok_or_else(corrupted)?;
    let nullable = match values.get(5) {
        Some(ScalarValue::Boolean(Some(nullable))) => *nullable,
        _ => return Err(corrupted()),
    };
    let default = match values.get(6) {
        Some(ScalarValue::Utf8(default)) => default.clone(),
        _ => return Err(corrupted()),
    };
    let column = ColumnInfo {
        id,
        name: text_from(values, 3)?,
        pg_type: PgType::from_text(&text_from(values, 4)?)?,
        nullable,
        default,
    };
    Ok((column, int_from(values, 7)?))
}

pub(crate) fn id_from(values: &[ScalarValue], at: usize) -> Result<u64, SqlError> {
    match values.get(at) {
        Some(ScalarValue::Int64(Some(id))) => u64::try_from(*id).map_err(|_| corrupted()),
        _ => Err(corrupted()),
    }
}

fn int_from(values: &[ScalarValue], at: usize) -> Result<Option<i32>, SqlError> {
    match values.get(at) {
        Some(ScalarValue::Int32(value)) => Ok(*value),
        _ => Err(corrupted()),
    }
}

pub(crate) fn text_from(values: &[ScalarValue], at: usize) -> Result<String, SqlError> {
    match values.get(at) {
        Some(ScalarValue::Utf8(Some(text))) => Ok(text.clone()),
        _ => Err(corrupted()),
    }
}

pub(crate) fn corrupted() -> SqlError {
    SqlError::corrupted("invalid row in the catalog")
}
