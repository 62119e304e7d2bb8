//! What one role may do under one version of the catalog.

use std::collections::BTreeSet;
use std::sync::Arc;

use meridian_sql_types::{SqlError, SqlState};

use super::access::{BOOTSTRAP_ROLE, DATABASE_OWNER, EVERYONE, Grant, Securable};
use super::property::{Property, PropertyKey};
use super::read_set::{Lookup, hash, hash_key};
use super::role::RoleInfo;
use super::sequence::SequenceInfo;
use super::snapshot::CatalogSnapshot;

/// `42501`
#[must_use]
pub fn denied(message: impl Into<String>) -> SqlError {
    SqlError::new(SqlState::INSUFFICIENT_PRIVILEGE, message)
}

impl CatalogSnapshot {
    /// The role of this name, if it was created.
    #[must_use]
    pub fn created_role(&self, name: &str) -> Option<&RoleInfo> {
        self.record([Lookup::Role(hash(name))]);
        match self.properties.get(&PropertyKey::role(name))? {
            Property::Role(role) => Some(role),
            _ => None,
        }
    }

    /// The role of this name. One that was never created is a [superuser](RoleInfo::superuser).
    #[must_use]
    pub fn role(&self, name: &str) -> RoleInfo {
        match self.created_role(name) {
            Some(role) => role.clone(),
            None if name == DATABASE_OWNER => RoleInfo::new(name),
            None => RoleInfo::superuser(name),
        }
    }

    fn owner(&self, object: &PropertyKey) -> String {
        self.record([Lookup::Owner(hash_key(object))]);
        self.stored_access(object).owner
    }

    /// All roles that were created.
    pub fn created_roles(&self) -> impl Iterator<Item = &RoleInfo> {
        self.properties_of(super::property::CLUSTER).filter_map(|(_, property)| match property {
            Property::Role(role) => Some(role),
            _ => None,
        })
    }

    /// A role and those that it is a member of, directly or not; with `inherited`, only through roles that inherit.
    #[must_use]
    pub fn memberships(&self, name: &str, inherited: bool) -> BTreeSet<String> {
        let (mut found, mut next) = (BTreeSet::new(), vec![name]);
        while let Some(name) = next.pop() {
            if found.insert(name.to_owned())
                && let Some(role) = self.created_role(name).filter(|own| own.inherits || !inherited)
            {
                next.extend(role.member_of.keys().map(String::as_str));
            }
        }
        found
    }
}

/// A role, with the catalog that its privileges are read from.
#[derive(Debug)]
pub struct Authority {
    catalog: Arc<CatalogSnapshot>,
    database: u64,
    role: RoleInfo,
    /// The roles whose privileges it has, with itself.
    inherited: BTreeSet<String>,
    /// The same role under an earlier catalog, in which it needs each privilege too.
    earlier: Option<Box<Self>>,
}

impl Authority {
    /// That of a role in a database.
    #[must_use]
    pub fn new(catalog: Arc<CatalogSnapshot>, database: u64, role: RoleInfo) -> Self {
        // The memberships of a superuser make no difference, so they stay out of the read set.
        let mut inherited = match role.is_superuser {
            true => BTreeSet::from([role.name.clone()]),
            false => catalog.memberships(&role.name, true),
        };
        if !role.is_superuser
            && inherited.contains(&catalog.owner(&PropertyKey::database_access(database)))
        {
            inherited.insert(DATABASE_OWNER.to_owned());
        }
        Self { catalog, database, role, inherited, earlier: None }
    }

    /// Limits it to the privileges that the role also has under an earlier catalog.
    #[must_use]
    pub fn limited_by(self, earlier: Option<Arc<CatalogSnapshot>>) -> Self {
        let earlier = earlier.map(|catalog| {
            let role = catalog.created_role(&self.role.name).unwrap_or(&self.role).clone();
            Box::new(Self::new(catalog, self.database, role))
        });
        Self { earlier, ..self }
    }

    fn with_role(&self, role: RoleInfo) -> Self {
        let earlier = self.earlier.as_ref().map(|it| Arc::clone(&it.catalog));
        Self::new(Arc::clone(&self.catalog), self.database, role).limited_by(earlier)
    }

    /// That of another role under the same catalog.
    #[must_use]
    pub fn of(&self, role: &str) -> Self {
        self.with_role(self.catalog.role(role))
    }

    /// That of a view's owner. A name that is no role has only the privileges that are recorded for it.
    #[must_use]
    pub fn of_view_owner(&self, view: u64) -> Self {
        let owner = self.catalog.owner(&PropertyKey::access(view));
        if owner == BOOTSTRAP_ROLE || self.catalog.created_role(&owner).is_some() {
            return self.of(&owner);
        }
        self.with_role(RoleInfo::new(&owner))
    }

    /// The role.
    #[must_use]
    pub fn role(&self) -> &RoleInfo {
        &self.role
    }

    /// The catalog.
    #[must_use]
    pub fn catalog(&self) -> &Arc<CatalogSnapshot> {
        &self.catalog
    }

    /// Whether it has the privileges of another role.
    #[must_use]
    pub fn inherits(&self, role: &str) -> bool {
        self.role.is_superuser || self.inherited.contains(role)
    }

    /// Whether it is a member of another role, and so may SET ROLE to it.
    #[must_use]
    pub fn is_member(&self, role: &str) -> bool {
        self.inherits(role) || self.catalog.memberships(&self.role.name, false).contains(role)
    }

    /// Whether it is a member of another role with the admin option.
    #[must_use]
    pub fn administers(&self, role: &str) -> bool {
        let has_option = |own: &String| {
            self.catalog.created_role(own).is_some_and(|own| own.member_of.get(role) == Some(&true))
        };
        self.role.is_superuser
            || self.catalog.memberships(&self.role.name, false).iter().any(has_option)
    }

    /// Whether it has the rights of an object's owner.
    #[must_use]
    pub fn owns(&self, object: &PropertyKey) -> bool {
        self.inherits(&self.catalog.owner(object))
    }

    /// The grants on an object that apply to the role.
    fn grants(&self, object: &PropertyKey, kind: Securable) -> Vec<Grant> {
        let grantees = self.inherited.iter().map(String::as_str).chain([EVERYONE]);
        self.catalog.record(grantees.map(|grantee| Lookup::grants(object, kind, grantee)));
        let access = self.catalog.stored_access(object);
        let mut grants = access.grants.unwrap_or_else(|| kind.default_grants(&access.owner));
        grants.retain(|grant| grant.grantee == EVERYONE || self.inherited.contains(&grant.grantee));
        grants
    }

    /// Whether it has any of these privileges on an object.
    #[must_use]
    pub fn has_any(&self, object: &PropertyKey, kind: Securable, letters: &str) -> bool {
        if self.earlier.as_ref().is_some_and(|it| !it.has_any(object, kind, letters)) {
            return false;
        }
        self.role.is_superuser
            || self
                .grants(object, kind)
                .iter()
                .any(|grant| grant.privileges.keys().any(|own| letters.contains(*own)))
    }

    /// The role whose grant option it can use for a privilege on an object that it does not own.
    #[must_use]
    pub fn grantor(&self, object: &PropertyKey, kind: Securable, letter: char) -> Option<String> {
        let mut grants = self.grants(object, kind).into_iter();
        grants.find(|grant| grant.privileges.get(&letter) == Some(&true)).map(|grant| grant.grantee)
    }

    /// Requires any of these privileges on an object; `what` is its kind and name.
    ///
    /// # Errors
    /// `42501`
    pub fn require(
        &self,
        object: &PropertyKey,
        kind: Securable,
        letters: &str,
        what: (&str, &str),
    ) -> Result<(), SqlError> {
        match self.has_any(object, kind, letters) {
            true => Ok(()),
            false => Err(denied(format!("permission denied for {} {}", what.0, what.1))),
        }
    }

    /// Requires the rights of an object's owner.
    ///
    /// # Errors
    /// `42501`
    pub fn require_owner(
        &self,
        object: &PropertyKey,
        (kind, name): (&str, &str),
    ) -> Result<(), SqlError> {
        if self.owns(object) {
            Ok(())
        } else {
            Err(denied(format!("must be owner of {kind} {name}")))
        }
    }

    /// Requires any of these privileges on the sequence.
    ///
    /// # Errors
    /// `42501`
    pub fn require_on_sequence(
        &self,
        sequence: &SequenceInfo,
        letters: &str,
    ) -> Result<(), SqlError> {
        self.require(
            &PropertyKey::access(sequence.id),
            Securable::Sequence,
            letters,
            ("sequence", &sequence.name),
        )
    }

    /// Requires any of these privileges on its database, which the session calls `name`.
    ///
    /// # Errors
    /// `42501`
    pub fn require_on_database(&self, name: &str, letters: &str) -> Result<(), SqlError> {
        self.require(
            &PropertyKey::database_access(self.database),
            Securable::Database,
            letters,
            ("database", name),
        )
    }

    /// Requires a superuser in order to do something.
    ///
    /// # Errors
    /// `42501`
    pub fn require_superuser(&self, action: &str) -> Result<(), SqlError> {
        if self.role.is_superuser {
            Ok(())
        } else {
            Err(denied(format!("must be superuser to {action}")))
        }
    }
}
