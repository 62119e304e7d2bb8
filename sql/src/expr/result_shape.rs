//! The columns that a user function returns, and the Arrow values that carry them to the caller.
//!
//! A call in an expression returns one value, which is a struct if the function has several columns.
//! A call in FROM, and any call of a set-returning function, returns a list of structs, which the
//! plan unnests. The name of such a call's [marker](super::routine) ends with its [`ListCall`].

use std::fmt;
use std::sync::Arc;

use datafusion::arrow::datatypes::{DataType, Field, Fields};
use meridian_sql_catalog::{CatalogSnapshot, FunctionInfo, TableInfo};
use meridian_sql_types::PgType;

/// The name of the field that numbers the rows.
pub(crate) const ORDINALITY: &str = "\u{1}ordinality";

/// Names and types.
pub(crate) type Columns = Vec<(String, PgType)>;

/// The columns of a table's row type.
pub(crate) fn row_type(table: &TableInfo) -> Columns {
    table.columns[..table.shown()].iter().map(|it| (it.name.clone(), it.pg_type)).collect()
}

/// What a function returns.
#[derive(Clone, Debug)]
pub(crate) struct ResultShape {
    pub(crate) is_set: bool,
    /// Whether it returns rows. Otherwise it has one column, which has a name only if it is a parameter.
    pub(crate) is_row: bool,
    /// None for the type `record`, whose columns the caller defines.
    pub(crate) columns: Columns,
}

/// A call that returns a list.
#[derive(Clone, Debug, Default)]
pub(crate) struct ListCall {
    pub(crate) has_ordinality: bool,
    /// The types of its column definition list.
    pub(crate) types: Vec<PgType>,
}

impl ResultShape {
    pub(crate) fn of(catalog: &CatalogSnapshot, function: &FunctionInfo) -> Self {
        let result = catalog.function_result(function.routine.id);
        let outputs = function.routine.results();
        let mut columns: Columns =
            outputs.map(|it| (it.name.clone(), catalog.current_type(it.pg_type))).collect();
        let is_row = function.returns == PgType::Record;
        if let Some(declared) = result.row_type.and_then(|id| catalog.row_columns(id)) {
            columns = declared;
        } else if is_row {
            for (number, (name, _)) in (1..).zip(&mut columns).filter(|(_, it)| it.0.is_empty()) {
                *name = format!("column{number}");
            }
        } else if columns.is_empty() {
            columns.push((String::new(), catalog.current_type(function.returns)));
        }
        Self { is_set: result.is_set, is_row, columns }
    }

    /// The shape with the columns that a call defines, if it does.
    pub(crate) fn called_as(mut self, call: &ListCall) -> Self {
        if self.columns.is_empty() {
            self.columns = (1..).zip(&call.types).map(|(n, it)| (format!("f{n}"), *it)).collect();
        }
        self
    }

    /// The name of the struct's field for a column.
    pub(crate) fn field_name(&self, column: usize) -> &str {
        if self.is_row { &self.columns[column].0 } else { "value" }
    }

    /// The fields of one row's struct.
    pub(crate) fn fields(&self, has_ordinality: bool) -> Fields {
        let columns = self.columns.iter().enumerate();
        let fields = columns.map(|(at, (_, pg_type))| pg_type.field(self.field_name(at), true));
        fields.chain(has_ordinality.then(|| PgType::Int8.field(ORDINALITY, true))).collect()
    }

    /// The field of a call's result. A record without known columns is returned as its text.
    pub(crate) fn field(&self, name: &str, call: Option<&ListCall>) -> Field {
        let row = |has_ordinality| DataType::Struct(self.fields(has_ordinality));
        match (call, self.columns.first()) {
            (Some(call), _) => {
                let item = Field::new_list_field(row(call.has_ordinality), true);
                Field::new(name, DataType::List(Arc::new(item)), true)
            }
            (None, None) => PgType::Record.field(name, true),
            (None, Some(_)) if self.is_row => Field::new(name, row(false), true),
            (None, Some((_, pg_type))) => pg_type.field(name, true),
        }
    }
}

impl ListCall {
    /// The inverse of `to_string`.
    pub(crate) fn parse(catalog: &CatalogSnapshot, text: &str) -> Option<Self> {
        let mut parts = text.split('_');
        let has_ordinality = parts.next()? == "numbered";
        let pg_type = |part: &str| {
            let (oid, modifier) = part.split_once('m')?;
            let (oid, modifier) = (oid.parse().ok()?, modifier.parse::<i32>().ok()? - 1);
            PgType::from_oid(oid, modifier).or_else(|| Some(catalog.type_by_oid(oid)?.pg_type()))
        };
        Some(Self { has_ordinality, types: parts.map(pg_type).collect::<Option<_>>()? })
    }
}

/// A valid part of an identifier.
impl fmt::Display for ListCall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.has_ordinality { "numbered" } else { "rows" })?;
        self.types.iter().try_for_each(|it| write!(f, "_{}m{}", it.oid(), it.typmod() + 1))
    }
}
