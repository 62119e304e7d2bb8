//! The extensions that a database has installed, which are properties of their schemas.

use serde::{Deserialize, Serialize};

use super::comment::Subject;
use super::property::{Property, PropertyKey};
use super::read_set::Lookup;
use super::snapshot::CatalogSnapshot;

const EXTENSION: &str = "extension";

/// An installed extension.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ExtensionInfo {
    /// Unique among all objects, and never used again.
    pub id: u64,
    /// The id of the schema that has its functions.
    pub schema: u64,
    /// Its name.
    pub name: String,
}

impl ExtensionInfo {
    /// An extension with these parts.
    #[must_use]
    pub fn new(id: u64, schema: u64, name: String) -> Self {
        Self { id, schema, name }
    }

    /// The key of the extension with this name in a schema.
    #[must_use]
    pub fn key(schema: u64, name: &str) -> PropertyKey {
        PropertyKey::document(Subject { relation: schema, part: format!("{EXTENSION} {name}") })
    }

    /// How it is stored.
    #[must_use]
    pub fn property(&self) -> Property {
        Property::with_document(EXTENSION, self)
    }

    pub(super) fn of(property: &Property) -> Option<Self> {
        property.document(EXTENSION)
    }
}

impl CatalogSnapshot {
    /// All installed extensions.
    pub fn extensions(&self) -> impl Iterator<Item = ExtensionInfo> {
        self.record([Lookup::Everything]);
        self.in_schemas().filter_map(ExtensionInfo::of)
    }

    /// The extension with this name, in whichever schema.
    #[must_use]
    pub fn extension(&self, name: &str) -> Option<ExtensionInfo> {
        let name = name.to_owned();
        self.search(move |all| all.extensions().find(|it| it.name == name))
    }

    /// Whether an extension is installed in a schema.
    #[must_use]
    pub fn has_extension(&self, schema: &str, name: &str) -> bool {
        self.schema(schema).is_some_and(|id| self.property(&ExtensionInfo::key(id, name)).is_some())
    }
}
