//! What the declarations of columns, foreign keys, domains and routines say beyond their released
//! descriptions.

use serde::{Deserialize, Serialize};

use super::comment::Subject;
use super::property::{Property, PropertyKey};
use super::snapshot::CatalogSnapshot;
use super::user_type::TypeInfo;

const PRECISION: &str = "precision";
const MATCH_FULL: &str = "match full";
const BASE_DOMAIN: &str = "base domain";
const SIGNATURE: &str = "signature";

/// The type of a routine's parameter or result, where its `PgType` does not tell.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum DeclaredType {
    /// The domain with this id.
    Domain(u64),
    /// The row type of the table with this id, or the composite type.
    Row(u64),
    /// `refcursor`, whose values are the names of cursors.
    Cursor,
}

/// The declared types of a routine.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Signature {
    /// By the positions of all parameters.
    pub arguments: Vec<Option<DeclaredType>>,
    /// That of the result. A row type is in [`FunctionResult`](crate::FunctionResult) instead.
    pub result: Option<DeclaredType>,
}

impl DeclaredType {
    /// The id of the type or table that a routine depends on.
    #[must_use]
    pub fn id(self) -> Option<u64> {
        match self {
            Self::Domain(id) | Self::Row(id) => Some(id),
            Self::Cursor => None,
        }
    }
}

impl Signature {
    /// That of the parameter at a position.
    #[must_use]
    pub fn argument(&self, position: usize) -> Option<DeclaredType> {
        self.arguments.get(position).copied().flatten()
    }

    /// All declared types.
    pub fn types(&self) -> impl Iterator<Item = DeclaredType> {
        self.arguments.iter().chain([&self.result]).flatten().copied()
    }

    /// Its key on a routine, and the property to store there unless it declares nothing.
    #[must_use]
    pub fn property(&self, routine: u64) -> (PropertyKey, Option<Property>) {
        let property = self.types().next().map(|_| Property::with_document(SIGNATURE, self));
        (PropertyKey::document(signature_of(routine)), property)
    }
}

fn signature_of(routine: u64) -> Subject {
    Subject { relation: routine, part: SIGNATURE.to_owned() }
}

impl Property {
    /// The property of a column that keeps this many digits of its seconds.
    #[must_use]
    pub fn time_precision(digits: u8) -> Self {
        Self::with_document(PRECISION, &digits)
    }

    /// The property of a foreign key with MATCH FULL.
    #[must_use]
    pub fn full_match() -> Self {
        Self::with_document(MATCH_FULL, &true)
    }

    /// The property of a domain over the domain with this id.
    #[must_use]
    pub fn base_domain(id: u64) -> Self {
        Self::with_document(BASE_DOMAIN, &id)
    }
}

impl CatalogSnapshot {
    /// The precision of a column of times, timestamps or intervals, if it was declared with one.
    #[must_use]
    pub fn time_precision(&self, table: u64, column: u32) -> Option<u8> {
        self.document(&Subject::column(table, column), PRECISION)
    }

    /// Whether a foreign key has MATCH FULL.
    #[must_use]
    pub fn is_full_match(&self, table: u64, constraint: &str) -> bool {
        self.document(&Subject::constraint(table, constraint), MATCH_FULL) == Some(true)
    }

    /// The domain that a domain is declared over.
    #[must_use]
    pub fn base_domain(&self, domain: u64) -> Option<&TypeInfo> {
        self.type_by_id(self.document(&Subject::relation(domain), BASE_DOMAIN)?)
    }

    /// A type, followed by the domains that it is based on.
    pub fn with_base_domains<'c>(&'c self, of: &'c TypeInfo) -> impl Iterator<Item = &'c TypeInfo> {
        std::iter::successors(Some(of), |it| self.base_domain(it.id))
    }

    /// The declared types of a function or procedure.
    #[must_use]
    pub fn signature(&self, routine: u64) -> Signature {
        self.document(&signature_of(routine), SIGNATURE).unwrap_or_default()
    }

    /// The ids of the routines whose parameters or results have the domain or row type with this id.
    #[must_use]
    pub fn routines_declaring(&self, id: u64) -> Vec<u64> {
        self.search(move |all| {
            let functions = all.functions().map(|it| it.routine.id);
            let declares = |routine: &u64| {
                all.function_result(*routine).row_type == Some(id)
                    || all.signature(*routine).types().any(|it| it.id() == Some(id))
            };
            functions.chain(all.procedures().values().map(|it| it.id)).filter(declares).collect()
        })
    }
}
