//! Builds table keys from the arguments of a call.

use std::sync::Arc;

use datafusion::common::ScalarValue;
use meridian_sql_catalog::admin_functions::{Function, Parameter};
use meridian_sql_catalog::codec::{self, KeyParts};
use meridian_sql_catalog::{CatalogSnapshot, ColumnInfo, TableInfo};
use meridian_sql_types::{PgType, SessionFormat, SqlError, SqlState, assign, text};
use meridian_storage::KeyRange;
use meridian_txn::table_range;

use super::arguments::{Given, is_null};

/// The key of a root table, by which its tablets are divided.
pub(super) struct RootKey<'a> {
    root: Arc<TableInfo>,
    /// What the statement named: the root, or a table interleaved under it.
    named: &'a TableInfo,
    format: &'a SessionFormat,
}

impl<'a> RootKey<'a> {
    pub(super) fn of(
        snapshot: &CatalogSnapshot,
        named: &'a TableInfo,
        format: &'a SessionFormat,
    ) -> Result<Self, SqlError> {
        let root = snapshot.table_by_id(named.root).cloned();
        let root =
            root.ok_or_else(|| SqlError::internal("a table's root is not in the catalog"))?;
        Ok(Self { root, named, format })
    }

    fn is_root(&self) -> bool {
        self.named.id == self.root.id
    }

    /// All keys of the table. Those of an interleaved one are among its root's.
    pub(super) fn range(&self) -> Result<KeyRange, SqlError> {
        if self.is_root() {
            return Ok(table_range(self.root.id));
        }
        let (named, root) = (&self.named.name, &self.root.name);
        let message = format!("table \"{named}\" is interleaved in \"{root}\"");
        Err(SqlError::new(SqlState::INVALID_PARAMETER_VALUE, message)
            .detail("Its rows are stored with those of its parent.")
            .hint(format!("Place \"{root}\".")))
    }

    /// What all keys with these values in the first columns begin with.
    pub(super) fn prefix(
        &self,
        values: &[&Given],
        function: &Function,
        parameter: &Parameter,
    ) -> Result<Vec<u8>, SqlError> {
        let columns: Vec<&ColumnInfo> = self.root.key_columns().collect();
        if values.len() > columns.len() {
            return Err(self.too_long(values.len(), &columns));
        }
        let parts = KeyParts::new(&self.root)?;
        let mut key = codec::key_prefix(&self.root);
        for (place, (given, column)) in values.iter().zip(&columns).enumerate() {
            if **given == Given::Null {
                return Err(is_null(function, parameter));
            }
            let value = self.column_value(given, column)?;
            let part = parts.part(place, &value);
            key.extend(part.ok_or_else(|| SqlError::internal("a key value without bytes"))?);
        }
        Ok(key)
    }

    /// A value as INSERT would take it for the column.
    fn column_value(&self, given: &Given, column: &ColumnInfo) -> Result<ScalarValue, SqlError> {
        let of = column.pg_type;
        match given {
            Given::Null => Err(SqlError::internal("a NULL in a key")),
            Given::Text(literal) => text::parse(of, literal, self.format),
            Given::Value(value, source) => {
                assign::assign(value, *source, of, &column.name, self.format)
            }
            Given::Array(_) | Given::Row(_) => {
                assign::check(PgType::Record, of, &column.name)?;
                Err(SqlError::internal("a row in place of a value"))
            }
        }
    }

    fn too_long(&self, values: usize, columns: &[&ColumnInfo]) -> SqlError {
        let names: Vec<_> = columns.iter().map(|column| column.name.as_str()).collect();
        let names = names.join(", ");
        let code = SqlState::INVALID_PARAMETER_VALUE;
        let root = &self.root.name;
        if self.is_root() {
            let message = format!("{values} values for a key of {} columns", columns.len());
            return SqlError::new(code, message)
                .detail(format!("The key of \"{root}\" is ({names})."));
        }
        let message = format!("a key of {values} values lies inside a directory of \"{root}\"");
        SqlError::new(code, message)
            .detail("A root row and the rows interleaved in it (a directory) are never split.")
            .hint(format!("Give values for ({names}) at most."))
    }
}
