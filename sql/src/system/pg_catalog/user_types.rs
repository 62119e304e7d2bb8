//! The names of user types and functions under the session's search path.

use meridian_sql_catalog::{
    Argument, ColumnInfo, CompositeType, DeclaredType, FunctionInfo, ProcedureInfo, TypeInfo,
    relation_oid,
};
use meridian_sql_parser::quote_identifier;
use meridian_sql_types::{BaseType, PgType};

use super::state::CatalogState;
use super::types;

/// The upper half of the modifier of an interval that has all fields.
const ALL_FIELDS: i32 = 0x7fff;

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

    pub(super) fn find_composite(&self, schema: Option<&str>, name: &str) -> Option<CompositeType> {
        match schema {
            Some(schema) => self.snapshot.composite_type(schema, name),
            None => self
                .search_path()
                .iter()
                .find_map(|schema| self.snapshot.composite_type(schema, name)),
        }
    }

    /// The schema and name of the user type with this object id, and whether the name alone finds it.
    pub(super) fn type_name(&self, oid: u32) -> Option<(u64, String, bool)> {
        if let Some(own) = self.snapshot.type_by_oid(oid) {
            return Some((own.schema, own.name.clone(), self.is_type_visible(own)));
        }
        let own = self.snapshot.composite_by_oid(oid)?;
        let is_visible = self.find_composite(None, &own.name).is_some_and(|it| it.id == own.id)
            && types::by_name(&own.name).is_none();
        Some((own.schema, own.name, is_visible))
    }

    /// PostgreSQL's `format_type`. A table's row type has the table's object id.
    pub(super) fn format_type(&self, oid: u32, modifier: Option<i32>) -> String {
        if types::by_oid(oid).is_none() {
            if let Some((schema, name, is_visible)) = self.type_name(oid) {
                return self.qualified(schema, &name, is_visible);
            }
            if self.snapshot.relation_by_oid(oid).is_some() {
                return self.regclass_name(oid);
            }
        }
        types::format_type(oid, modifier)
    }

    /// The object id and modifier of a column's declared type.
    pub(super) fn declared_type(&self, relation: u64, column: &ColumnInfo) -> (u32, i32) {
        if let Some(own) = self.snapshot.column_type(relation, column.id) {
            return (own.oid(), -1);
        }
        let modifier = match self.snapshot.time_precision(relation, column.id).map(i32::from) {
            Some(digits) if column.pg_type.base() == BaseType::Interval => {
                ALL_FIELDS << 16 | digits
            }
            digits => digits.unwrap_or(column.pg_type.typmod()),
        };
        (column.pg_type.oid(), modifier)
    }

    /// The parameters of a routine, with the object ids of their declared types.
    pub(super) fn parameters<'r>(&self, routine: &'r ProcedureInfo) -> Vec<(&'r Argument, u32)> {
        let signature = self.snapshot.signature(routine.id);
        let all = routine.arguments.iter().enumerate();
        all.map(|(at, it)| (it, oid_of(it.pg_type, signature.argument(at)))).collect()
    }

    /// The object id of a function's declared result type.
    pub(super) fn result_type(&self, function: &FunctionInfo) -> u32 {
        let id = function.routine.id;
        let row_type = self.snapshot.function_result(id).row_type.map(DeclaredType::Row);
        oid_of(function.returns, row_type.or(self.snapshot.signature(id).result))
    }
}

fn oid_of(pg_type: PgType, declared: Option<DeclaredType>) -> u32 {
    match declared.map(DeclaredType::id) {
        Some(Some(id)) => relation_oid(id),
        Some(None) => types::oid_of("refcursor"),
        None => pg_type.oid(),
    }
}
