//! Composite types, which are properties of their schemas.

use meridian_sql_types::PgType;
use serde::{Deserialize, Serialize};

use super::comment::Subject;
use super::property::{Property, PropertyKey};
use super::read_set::Lookup;
use super::snapshot::CatalogSnapshot;
use super::table::{ColumnInfo, relation_oid};

const COMPOSITE: &str = "composite";

/// A type of CREATE TYPE ... AS (...).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct CompositeType {
    /// Unique among all objects, and never used again.
    pub id: u64,
    /// The id of its schema.
    pub schema: u64,
    /// Its name.
    pub name: String,
    /// The names and types of its attributes.
    pub attributes: Vec<(String, PgType)>,
}

impl CompositeType {
    /// A type with these parts.
    #[must_use]
    pub fn new(id: u64, schema: u64, name: String, attributes: Vec<(String, PgType)>) -> Self {
        Self { id, schema, name, attributes }
    }

    /// Its object id in `pg_type`.
    #[must_use]
    pub fn oid(&self) -> u32 {
        relation_oid(self.id)
    }

    /// The object id of the row in `pg_class` that its attributes belong to.
    #[must_use]
    pub fn relation_oid(&self) -> u32 {
        self.oid().saturating_add(1)
    }

    /// Its attributes as the columns of a relation.
    #[must_use]
    pub fn columns(&self, catalog: &CatalogSnapshot) -> Vec<ColumnInfo> {
        let column = |(id, (name, pg_type)): (u32, &(String, PgType))| ColumnInfo {
            id,
            name: name.clone(),
            pg_type: catalog.current_type(*pg_type),
            nullable: true,
            default: None,
        };
        (1..).zip(&self.attributes).map(column).collect()
    }

    /// The key of the type with this name in a schema.
    #[must_use]
    pub fn key(schema: u64, name: &str) -> PropertyKey {
        PropertyKey::document(Subject { relation: schema, part: format!("{COMPOSITE} {name}") })
    }

    /// How it is stored.
    #[must_use]
    pub fn property(&self) -> Property {
        Property::with_document(COMPOSITE, self)
    }

    pub(super) fn of(property: &Property) -> Option<Self> {
        property.document(COMPOSITE)
    }
}

impl CatalogSnapshot {
    /// All composite types.
    pub fn composite_types(&self) -> impl Iterator<Item = CompositeType> {
        self.record([Lookup::Everything]);
        self.in_schemas().filter_map(CompositeType::of)
    }

    /// The composite type of this schema and name.
    #[must_use]
    pub fn composite_type(&self, schema: &str, name: &str) -> Option<CompositeType> {
        CompositeType::of(self.property(&CompositeType::key(self.schema(schema)?, name))?)
    }

    /// The composite type with this object id.
    #[must_use]
    pub fn composite_by_oid(&self, oid: u32) -> Option<CompositeType> {
        self.record(Lookup::oid(oid));
        self.in_schemas().filter_map(CompositeType::of).find(|it| it.oid() == oid)
    }

    /// The columns of the table with this id, or the attributes of the composite type.
    #[must_use]
    pub fn row_columns(&self, id: u64) -> Option<Vec<(String, PgType)>> {
        if let Some(table) = self.table_by_id(id) {
            let columns = table.columns[..table.shown()].iter();
            return Some(columns.map(|it| (it.name.clone(), it.pg_type)).collect());
        }
        let attributes = self.composite_by_oid(relation_oid(id))?.attributes.into_iter();
        Some(attributes.map(|(name, pg_type)| (name, self.current_type(pg_type))).collect())
    }
}
