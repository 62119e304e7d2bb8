//! Roles.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::verifier::Verifier;

/// A role that CREATE ROLE has made.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[expect(clippy::struct_excessive_bools, reason = "PostgreSQL's attributes are independent")]
pub struct RoleInfo {
    /// Its name.
    pub name: String,
    /// Tells the role from an earlier or later one of the same name.
    pub id: u64,
    /// SUPERUSER: no privilege is checked.
    pub is_superuser: bool,
    /// LOGIN.
    pub can_login: bool,
    /// CREATEDB.
    pub creates_databases: bool,
    /// CREATEROLE.
    pub creates_roles: bool,
    /// INHERIT: it has the privileges of the roles that it is a member of.
    pub inherits: bool,
    /// Its password.
    pub password: Option<Verifier>,
    /// When the password expires, in microseconds since 1970.
    pub valid_until: Option<i64>,
    /// The roles that it is a direct member of, each with whether it has the admin option.
    pub member_of: BTreeMap<String, bool>,
    /// The settings with which its sessions start.
    pub settings: BTreeMap<String, String>,
}

impl RoleInfo {
    /// A role with the defaults of CREATE ROLE.
    #[must_use]
    pub fn new(name: &str) -> Self {
        Self {
            name: name.to_owned(),
            id: 0,
            is_superuser: false,
            can_login: false,
            creates_databases: false,
            creates_roles: false,
            inherits: true,
            password: None,
            valid_until: None,
            member_of: BTreeMap::new(),
            settings: BTreeMap::new(),
        }
    }

    /// A superuser without a password. A cluster without authentication takes every name that was never
    /// created for one.
    #[must_use]
    pub fn superuser(name: &str) -> Self {
        Self {
            is_superuser: true,
            can_login: true,
            creates_databases: true,
            creates_roles: true,
            ..Self::new(name)
        }
    }
}
