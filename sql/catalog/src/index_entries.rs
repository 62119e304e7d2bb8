//! Computes the index entries of a table's rows.
//!
//! An index is a table whose rows are entries ([`IndexInfo`](crate::IndexInfo)). They are stored in
//! tablets, and are locked, written and committed with the rows that they belong to.

use std::sync::Arc;

use datafusion::arrow::array::{Array, ArrayRef, BinaryArray};
use datafusion::common::{DataFusionError, ScalarValue};
use meridian_sql_types::row::RowCodec;
use meridian_sql_types::{SessionFormat, SqlError, SqlState};

use crate::codec;
use crate::model::table::TableInfo;

/// A key and what is stored there.
pub type Pair = (Vec<u8>, Vec<u8>);

/// Evaluates the expressions and the predicate of an index.
pub trait Evaluate: std::fmt::Debug + Send + Sync {
    /// For rows with all columns of the table: which of them are indexed, and the value of each
    /// expression. The expressions are NULL for the other rows.
    ///
    /// # Errors
    /// Those of the expressions.
    fn evaluate(&self, columns: &[ArrayRef]) -> Result<(Vec<bool>, Vec<ArrayRef>), SqlError>;

    /// The values of the expressions for one row, or `None` if the row is not indexed.
    ///
    /// # Errors
    /// Those of the expressions.
    fn evaluate_row(&self, row: &[ScalarValue]) -> Result<Option<Vec<ScalarValue>>, SqlError> {
        let internal = |error: DataFusionError| SqlError::internal(error.to_string());
        let columns: Result<Vec<_>, _> = row.iter().map(ScalarValue::to_array).collect();
        let (indexed, values) = self.evaluate(&columns.map_err(internal)?)?;
        let values = values.iter().map(|it| ScalarValue::try_from_array(it, 0).map_err(internal));
        (indexed == [true]).then(|| values.collect()).transpose()
    }
}

/// Makes the entries of one index.
#[derive(Debug)]
pub struct Entries {
    /// The index.
    pub index: Arc<TableInfo>,
    codec: RowCodec,
    /// Where the index's columns are among the table's; none for an expression and for the key of the row.
    sources: Vec<Option<usize>>,
    computed: Option<Box<dyn Evaluate>>,
}

impl Entries {
    /// For an index of that table.
    ///
    /// # Errors
    /// When the index has a column of a type that isn't stored.
    pub fn new(
        table: &TableInfo,
        index: &Arc<TableInfo>,
        computed: Option<Box<dyn Evaluate>>,
    ) -> Result<Self, SqlError> {
        let source = |id: u32| table.columns.iter().position(|column| column.id == id);
        let sources = index.columns.iter().map(|column| source(column.id)).collect();
        Ok(Self { codec: codec::row_codec(index)?, index: Arc::clone(index), sources, computed })
    }

    /// Whether no two rows may have the same entry.
    #[must_use]
    pub fn are_unique(&self) -> bool {
        self.index.index.is_some_and(|index| index.unique)
    }

    /// The entries of rows, given all their columns and their keys. A row that a partial index leaves
    /// out has none.
    ///
    /// # Errors
    /// Those of the index's expressions; `XX000` if these aren't the table's rows.
    pub fn of(
        &self,
        columns: &[ArrayRef],
        keys: &[Vec<u8>],
    ) -> Result<Vec<Option<Pair>>, SqlError> {
        self.entries(columns, keys, true)
    }

    /// The same without the entries that have a NULL in an indexed column, and so conflict with none.
    ///
    /// # Errors
    /// As [`Self::of`].
    pub fn without_nulls(
        &self,
        columns: &[ArrayRef],
        keys: &[Vec<u8>],
    ) -> Result<Vec<Option<Pair>>, SqlError> {
        self.entries(columns, keys, false)
    }

    /// The entry of the row with this key, and whether one of its indexed values is NULL.
    ///
    /// # Errors
    /// As [`Self::of`].
    pub fn of_row(
        &self,
        row: &[ScalarValue],
        key: &[u8],
    ) -> Result<Option<(Pair, bool)>, SqlError> {
        let computed =
            self.computed.as_ref().map_or(Ok(Some(Vec::new())), |it| it.evaluate_row(row))?;
        let Some(mut computed) = computed.map(Vec::into_iter) else { return Ok(None) };
        let value =
            |source: &Option<usize>| source.map(|at| row[at].clone()).or_else(|| computed.next());
        let values: Vec<_> = self.sources.iter().map(value).collect();
        let indexed = &values[..self.index.index.map_or(0, |index| index.indexed)];
        let has_null = indexed.iter().flatten().any(ScalarValue::is_null);
        let row_key = || ScalarValue::Binary(has_null.then(|| key.to_vec()));
        let values: Vec<_> = values.into_iter().map(|it| it.unwrap_or_else(row_key)).collect();
        Ok(Some((self.codec.encode_scalars(&values)?, has_null)))
    }

    fn entries(
        &self,
        columns: &[ArrayRef],
        keys: &[Vec<u8>],
        with_nulls: bool,
    ) -> Result<Vec<Option<Pair>>, SqlError> {
        let (wanted, computed) = match &self.computed {
            Some(computed) => {
                computed.evaluate(columns).map(|(wanted, values)| (Some(wanted), values))?
            }
            None => (None, Vec::new()),
        };
        let mut computed = computed.into_iter();
        let column = |source: &Option<usize>| {
            source.map(|at| Arc::clone(&columns[at])).or_else(|| computed.next())
        };
        let own: Vec<Option<ArrayRef>> = self.sources.iter().map(column).collect();
        let indexed = &own[..self.index.index.map_or(0, |index| index.indexed)];
        let has_null = |row| indexed.iter().flatten().any(|column| column.is_null(row));
        let row_key = || {
            let key = |(row, key): (usize, &'_ Vec<u8>)| has_null(row).then(|| key.clone());
            Arc::new(keys.iter().enumerate().map(key).collect::<BinaryArray>()) as ArrayRef
        };
        let columns: Vec<ArrayRef> =
            own.iter().map(|column| column.clone().unwrap_or_else(row_key)).collect();
        let encoder = self.codec.encoder(&columns)?;
        let has_entry = |row: usize| {
            wanted.as_ref().is_none_or(|wanted| wanted[row]) && (with_nulls || !has_null(row))
        };
        Ok((0..keys.len())
            .map(|row| has_entry(row).then(|| (encoder.key(row), encoder.value(row))))
            .collect())
    }

    /// The key, in its table, of the row that an entry belongs to.
    ///
    /// # Errors
    /// `XX001`
    pub fn row_of(
        &self,
        table: (&TableInfo, &RowCodec),
        (key, value): (&[u8], &[u8]),
    ) -> Result<Vec<u8>, SqlError> {
        let entry = self.codec.decode_scalars(key, value)?;
        let (table, codec) = table;
        let column = |position: &usize| {
            let place = self.sources.iter().position(|source| *source == Some(*position));
            place.and_then(|place| entry.get(place).cloned())
        };
        let key: Option<Vec<_>> = table.primary_key.iter().map(column).collect();
        codec.key_of(&key.ok_or_else(|| SqlError::corrupted("an index entry without its row"))?)
    }
}

/// `(a, b)=(1, x)`, as far as an entry's key tells the indexed columns.
fn indexed_values(index: &TableInfo, key: &[u8]) -> Option<String> {
    let codec = codec::row_codec(index).ok()?;
    let mut values = codec.decode_key(key).ok()?;
    values.truncate(index.index?.indexed);
    codec.describe_values(&values, &SessionFormat::default()).ok()
}

/// `23505` for an entry that is there already.
#[must_use]
pub fn duplicate_entry(table: &TableInfo, index: &TableInfo, key: &[u8]) -> SqlError {
    let error = SqlError::unique(&table.schema, &table.name, &index.name);
    match indexed_values(index, key) {
        Some(values) => error.detail(format!("Key {values} already exists.")),
        None => error,
    }
}

/// `23505` for rows that no unique index can be made of.
#[must_use]
pub fn not_unique(table: &TableInfo, index: &TableInfo, key: &[u8]) -> SqlError {
    let message = format!("could not create unique index \"{}\"", index.name);
    let error = SqlError::new(SqlState::UNIQUE_VIOLATION, message)
        .schema(&table.schema)
        .table(&table.name)
        .constraint(&index.name);
    match indexed_values(index, key) {
        Some(values) => error.detail(format!("Key {values} is duplicated.")),
        None => error,
    }
}
