//! Owners, privileges, roles and databases.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The role that owns what has no recorded owner.
pub const BOOTSTRAP_ROLE: &str = "meridian";
/// The role that owns the schema `public` at first, as in PostgreSQL 15.
pub const DATABASE_OWNER: &str = "pg_database_owner";
/// The grantee that stands for all roles.
pub const EVERYONE: &str = "";

/// The kinds of object that have privileges.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names are PostgreSQL's")]
pub enum Securable {
    Table,
    Sequence,
    Schema,
    Database,
    Routine,
    Type,
}

impl Securable {
    /// The letters of all privileges on such an object, in PostgreSQL's order.
    #[must_use]
    pub fn privileges(self) -> &'static str {
        match self {
            Self::Table => "arwdDxt",
            Self::Sequence => "rwU",
            Self::Schema => "UC",
            Self::Database => "CTc",
            Self::Routine => "X",
            Self::Type => "U",
        }
    }

    /// The grants of an object on which nothing was granted or revoked.
    #[must_use]
    pub fn default_grants(self, owner: &str) -> Vec<Grant> {
        let of_everyone = match self {
            Self::Table | Self::Sequence | Self::Schema => None,
            Self::Database => Some("Tc"),
            Self::Routine | Self::Type => Some(self.privileges()),
        };
        let everyone = of_everyone.map(|privileges| Grant::new(EVERYONE, privileges));
        everyone.into_iter().chain([Grant::new(owner, self.privileges())]).collect()
    }
}

/// The owner of an object, and the privileges on it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Access {
    /// A role's name.
    pub owner: String,
    /// `None` stands for [`Securable::default_grants`].
    pub grants: Option<Vec<Grant>>,
}

/// The privileges of one role on one object.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grant {
    /// A role's name, or [`EVERYONE`].
    pub grantee: String,
    /// The letter of each privilege, and whether the role may grant it to others.
    pub privileges: BTreeMap<char, bool>,
}

impl Grant {
    /// These privileges, without the grant option.
    #[must_use]
    pub fn new(grantee: &str, privileges: &str) -> Self {
        let privileges = privileges.chars().map(|letter| (letter, false)).collect();
        Self { grantee: grantee.to_owned(), privileges }
    }

    /// As an `aclitem`: `alice=r*w/owner`.
    #[must_use]
    pub fn item(&self, grantor: &str) -> String {
        let quoted = |name: &str| match name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
        {
            true => name.to_owned(),
            false => format!("\"{}\"", name.replace('"', "\"\"")),
        };
        let mut letters = String::new();
        for letter in "arwdDxtXUCTc".chars() {
            if let Some(grantable) = self.privileges.get(&letter) {
                letters.push(letter);
                letters.extend(grantable.then_some('*'));
            }
        }
        format!("{}={letters}/{}", quoted(&self.grantee), quoted(grantor))
    }
}

impl Access {
    /// That of a new object.
    #[must_use]
    pub fn of(owner: &str) -> Self {
        Self { owner: owner.to_owned(), grants: None }
    }

    /// That of the schema `public` in a new database.
    #[must_use]
    pub fn of_public() -> Self {
        let grants = vec![Grant::new(DATABASE_OWNER, "UC"), Grant::new(EVERYONE, "U")];
        Self { owner: DATABASE_OWNER.to_owned(), grants: Some(grants) }
    }

    /// The owner and all grantees.
    pub fn roles(&self) -> impl Iterator<Item = &str> {
        let grantees = self.grants.iter().flatten().map(|grant| grant.grantee.as_str());
        grantees.filter(|name| *name != EVERYONE).chain([self.owner.as_str()])
    }
}

/// A role that CREATE ROLE has made.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RoleInfo {
    /// Its name.
    pub name: String,
    /// The settings with which its sessions start.
    pub settings: BTreeMap<String, String>,
}

/// A database that CREATE DATABASE has made.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DatabaseInfo {
    /// Unique among all objects, and never used again.
    pub id: u64,
    /// Its name.
    pub name: String,
}

/// The id of the database that every other name connects to.
pub const DEFAULT_DATABASE: u64 = 0;
