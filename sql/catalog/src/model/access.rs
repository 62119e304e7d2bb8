//! Owners, privileges and databases.

use std::collections::{BTreeMap, BTreeSet};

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
    /// The privilege with this name in lower case, as its letter in an `aclitem`.
    #[must_use]
    pub fn letter(name: &str) -> Option<char> {
        Some(match name {
            "select" => 'r',
            "insert" => 'a',
            "update" => 'w',
            "delete" => 'd',
            "truncate" => 'D',
            "references" => 'x',
            "trigger" => 't',
            "usage" => 'U',
            "create" => 'C',
            "connect" => 'c',
            "temporary" | "temp" => 'T',
            "execute" => 'X',
            _ => return None,
        })
    }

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
    /// The role that has used its grant option; `None` for the owner.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub grantor: Option<String>,
}

impl Grant {
    /// These privileges, without the grant option.
    #[must_use]
    pub fn new(grantee: &str, privileges: &str) -> Self {
        let privileges = privileges.chars().map(|letter| (letter, false)).collect();
        Self { grantee: grantee.to_owned(), privileges, grantor: None }
    }

    fn is_between(&self, grantor: Option<&str>, grantee: &str) -> bool {
        self.grantor.as_deref() == grantor && self.grantee == grantee
    }

    /// As an `aclitem`: `alice=r*w/owner`.
    #[must_use]
    pub fn item(&self, owner: &str) -> String {
        let grantor = self.grantor.as_deref().unwrap_or(owner);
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

    /// Gives privileges to a role, in the name of `grantor` or else of the owner.
    pub fn grant(
        &mut self,
        on: Securable,
        (grantor, grantee): (Option<&str>, &str),
        letters: &str,
        with_option: bool,
    ) {
        let grants = self.grants.get_or_insert_with(|| on.default_grants(&self.owner));
        let place =
            grants.iter().position(|own| own.is_between(grantor, grantee)).unwrap_or_else(|| {
                grants
                    .push(Grant { grantor: grantor.map(str::to_owned), ..Grant::new(grantee, "") });
                grants.len() - 1
            });
        for letter in letters.chars() {
            *grants[place].privileges.entry(letter).or_default() |= with_option;
        }
        grants.retain(|grant| !grant.privileges.is_empty());
    }

    /// Takes back what [`Access::grant`] has given, or only the grant option.
    pub fn revoke(
        &mut self,
        on: Securable,
        (grantor, grantee): (Option<&str>, &str),
        letters: &str,
        only_option: bool,
    ) {
        let grants = self.grants.get_or_insert_with(|| on.default_grants(&self.owner));
        for grant in grants.iter_mut().filter(|own| own.is_between(grantor, grantee)) {
            grant.privileges.retain(|letter, option| {
                let is_named = letters.contains(*letter);
                *option &= !is_named;
                only_option || !is_named
            });
        }
        grants.retain(|grant| !grant.privileges.is_empty());
    }

    /// Removes the privileges that no chain of grant options connects to the owner. Returns whether there were any.
    pub fn remove_abandoned(&mut self) -> bool {
        let Some(grants) = &mut self.grants else { return false };
        let mut options: BTreeSet<(String, char)> = BTreeSet::new();
        let is_backed = |options: &BTreeSet<_>, grantor: &Option<String>, letter: char| {
            grantor.as_ref().is_none_or(|grantor| options.contains(&(grantor.clone(), letter)))
        };
        for _ in 0..grants.len() {
            for Grant { grantee, privileges, grantor } in &*grants {
                for (letter, _) in privileges.iter().filter(|(_, option)| **option) {
                    if is_backed(&options, grantor, *letter) {
                        options.insert((grantee.clone(), *letter));
                    }
                }
            }
        }
        let before = grants.clone();
        for Grant { privileges, grantor, .. } in &mut *grants {
            privileges.retain(|letter, _| is_backed(&options, grantor, *letter));
        }
        grants.retain(|grant| !grant.privileges.is_empty());
        *grants != before
    }

    /// Makes another role the owner, with the privileges of the former one.
    pub fn give(&mut self, on: Securable, to: &str) {
        let before = std::mem::replace(&mut self.owner, to.to_owned());
        let Some(grants) = self.grants.as_mut().map(std::mem::take) else { return };
        for Grant { grantee, privileges, grantor } in grants {
            let between = (
                grantor.as_deref().filter(|own| *own != to),
                if grantee == before { to } else { &grantee },
            );
            for (letter, option) in privileges {
                self.grant(on, between, &letter.to_string(), option);
            }
        }
    }

    /// The owner and all grantees.
    pub fn roles(&self) -> impl Iterator<Item = &str> {
        let grantees = self.grants.iter().flatten().map(|grant| grant.grantee.as_str());
        grantees.filter(|name| *name != EVERYONE).chain([self.owner.as_str()])
    }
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
