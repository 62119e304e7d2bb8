//! The definitions of enum types and domains.

use meridian_sql_types::{EnumType, PgType};
use serde::{Deserialize, Serialize};

use super::table::{CheckInfo, relation_oid};

/// A type that a user has created.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct TypeInfo {
    /// Unique among all objects, and never used again.
    pub id: u64,
    /// The id of its schema.
    pub schema: u64,
    /// Its name.
    pub name: String,
    /// Its values.
    pub values: TypeValues,
}

/// The values of a [`TypeInfo`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TypeValues {
    /// These labels, in their order.
    Enum(Vec<String>),
    /// Those of a built-in type that meet some conditions.
    Domain(Domain),
}

/// What a domain adds to its base type.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Domain {
    /// A built-in type.
    pub base: PgType,
    /// Whether NULL is refused.
    pub not_null: bool,
    /// The default of its columns, as SQL text.
    pub default: Option<String>,
    /// Conditions on `VALUE`, in the order of their names.
    pub checks: Vec<CheckInfo>,
}

impl TypeInfo {
    /// Its object id for PostgreSQL's catalogs.
    #[must_use]
    pub fn oid(&self) -> u32 {
        relation_oid(self.id)
    }

    /// The type that its values have in a plan.
    #[must_use]
    pub fn pg_type(&self) -> PgType {
        match &self.values {
            TypeValues::Enum(labels) => {
                PgType::Enum(EnumType::new(self.oid(), self.name.clone(), labels.clone()))
            }
            TypeValues::Domain(domain) => domain.base,
        }
    }

    /// Its definition, if it is a domain.
    #[must_use]
    pub fn domain(&self) -> Option<&Domain> {
        match &self.values {
            TypeValues::Enum(_) => None,
            TypeValues::Domain(domain) => Some(domain),
        }
    }
}
