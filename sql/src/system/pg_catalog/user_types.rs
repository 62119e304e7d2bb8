//! The names of user types and functions under the session's search path.

use meridian_sql_catalog::{ColumnInfo, FunctionInfo, TypeInfo};
use meridian_sql_parser::quote_identifier;

use super::state::CatalogState;
use super::types;

impl CatalogState {
    /// Without a schema, the first one in the search path.
    pub(super) fn find_type(&self, schema: Option<&str>, name: &str) -> Option<&TypeInfo> {
        match schema {
            Some(schema) => self.snapshot.user_type(schema, name),
            None => {
                self.search_path().iter().find_map(|schema| self.snapshot.user_type(schema, name))
            }
        }
    }

    pub(super) fn is_type_visible(&self, of: &TypeInfo) -> bool {
        self.find_type(None, &of.name).is_some_and(|found| found.id == of.id)
            && types::by_name(&of.name).is_none()
    }

    pub(super) fn function(&self, oid: u32) -> Option<&FunctionInfo> {
        self.snapshot.functions().find(|own| own.routine.oid() == oid)
    }

    pub(super) fn is_function_visible(&self, of: &FunctionInfo) -> bool {
        let found = self
            .search_path()
            .iter()
            .find_map(|schema| self.snapshot.function(schema, &of.routine.name));
        found.is_some_and(|found| found.routine.id == of.routine.id)
    }

    /// A name, with its schema unless it is visible.
    pub(super) fn qualified(&self, schema: u64, name: &str, is_visible: bool) -> String {
        let name = quote_identifier(name);
        if is_visible {
            name
        } else {
            format!("{}.{name}", quote_identifier(self.snapshot.schema_name(schema)))
        }
    }

    /// PostgreSQL's `format_type`.
    pub(super) fn format_type(&self, oid: u32, modifier: Option<i32>) -> String {
        match self.snapshot.type_by_oid(oid) {
            Some(own) => self.qualified(own.schema, &own.name, self.is_type_visible(own)),
            None => types::format_type(oid, modifier),
        }
    }

    /// The object id and modifier of a column's declared type.
    pub(super) fn declared_type(&self, relation: u64, column: &ColumnInfo) -> (u32, i32) {
        let own = self.snapshot.column_type(relation, column.id);
        own.map_or((column.pg_type.oid(), column.pg_type.typmod()), |own| (own.oid(), -1))
    }
}
