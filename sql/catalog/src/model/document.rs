//! Parts of the catalog that [`Property`] has no variant for, because it is released. Each is a JSON
//! document in a [`Property::Settings`], under a name that tells its kind.

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::comment::Subject;
use super::property::{Property, PropertyKey};
use super::snapshot::CatalogSnapshot;

impl Property {
    pub(super) fn with_document(kind: &str, document: &impl Serialize) -> Self {
        let json = serde_json::to_string(document).unwrap_or_default();
        Self::Settings([(kind.to_owned(), json)].into())
    }

    pub(super) fn document<T: DeserializeOwned>(&self, kind: &str) -> Option<T> {
        let Self::Settings(settings) = self else { return None };
        serde_json::from_str(settings.get(kind)?).ok()
    }
}

impl PropertyKey {
    /// Of the only document that a subject can have.
    #[must_use]
    pub fn document(on: Subject) -> Self {
        Self { on, kind: "settings" }
    }
}

impl CatalogSnapshot {
    /// A document that is part of an object's definition.
    pub(super) fn document<T: DeserializeOwned>(&self, on: &Subject, kind: &str) -> Option<T> {
        let mut own = self.definition_of(on.relation).filter(|(key, _)| key.on == *on);
        own.find_map(|(_, property)| property.document(kind))
    }
}
