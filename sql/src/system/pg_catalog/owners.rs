//! Roles, owners and privileges as the catalogs show them.

use meridian_sql_catalog::{
    Access, BOOTSTRAP_ROLE, DATABASE_OWNER, DEFAULT_DATABASE, PropertyKey, relation_oid,
};
use meridian_sql_types::Value;

use super::state::{CatalogState, DATABASE, OWNER, Relation};

/// A role's object id follows from its name, so it is the same on every node without being stored.
pub(super) fn role_oid(name: &str) -> u32 {
    match name {
        BOOTSTRAP_ROLE => OWNER,
        DATABASE_OWNER => 6171,
        // FNV-1a, above the object ids of relations.
        _ => {
            1 << 30
                | name.bytes().fold(0x811c_9dc5_u32, |hash, byte| {
                    (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193)
                }) >> 2
        }
    }
}

pub(super) fn owner(access: &Access) -> Value {
    role_oid(&access.owner).into()
}

/// An `aclitem[]`; NULL for the default privileges.
pub(super) fn acl(access: &Access) -> Value {
    access.grants.as_ref().map_or(Value::Null, |grants| {
        grants.iter().map(|grant| grant.item(&access.owner)).collect()
    })
}

impl CatalogState {
    /// Every role with its object id.
    pub(super) fn roles(&self) -> Vec<(u32, String)> {
        let mut names = self.snapshot.role_names();
        names.extend([self.session.user.as_str(), self.session_user()]);
        let mut roles: Vec<_> =
            names.into_iter().map(|name| (role_oid(name), name.to_owned())).collect();
        roles.sort();
        roles
    }

    /// The user who has connected.
    pub(super) fn session_user(&self) -> &String {
        self.session.settings.get("session_authorization").unwrap_or(&self.session.user)
    }

    pub(super) fn role_name(&self, oid: u32) -> Option<String> {
        self.roles().into_iter().find_map(|(own, name)| (own == oid).then_some(name))
    }

    pub(super) fn access(&self, object: u64) -> Access {
        self.snapshot.access(&PropertyKey::access(object))
    }

    /// An index has the owner of its table, and no privileges.
    pub(super) fn relation_access(&self, relation: Relation<'_>) -> Access {
        match relation {
            Relation::Table(table) => self.access(table.id),
            Relation::View(view) => self.access(view.id),
            Relation::Sequence(sequence) => self.access(sequence.id),
            Relation::PrimaryKey(table) => Access::of(&self.access(table.id).owner),
            Relation::Index(index) => {
                Access::of(&self.access(index.index.map_or(index.id, |own| own.table)).owner)
            }
            Relation::SystemView(..) | Relation::System(_) => Access::of(BOOTSTRAP_ROLE),
        }
    }

    pub(super) fn schema_access(&self, schema: &str) -> Access {
        self.snapshot
            .schema(schema)
            .map_or_else(|| Access::of(BOOTSTRAP_ROLE), |id| self.access(id))
    }

    /// Every database with its id and object id. The default one has the name that the session used for it.
    pub(super) fn databases(&self) -> Vec<(u64, u32, &str)> {
        let mut all: Vec<_> = self
            .snapshot
            .databases()
            .map(|own| (own.id, relation_oid(own.id), own.name.as_str()))
            .collect();
        let is_in_default = all.iter().all(|(.., name)| *name != self.session.database);
        all.insert(
            0,
            (
                DEFAULT_DATABASE,
                DATABASE,
                if is_in_default { &self.session.database } else { "meridian" },
            ),
        );
        all
    }

    /// The id of the session's database.
    pub(super) fn database_id(&self) -> u64 {
        self.snapshot
            .databases()
            .find(|own| own.name == self.session.database)
            .map_or(DEFAULT_DATABASE, |own| own.id)
    }

    /// The object id of the session's database.
    pub(super) fn database_oid(&self) -> u32 {
        self.databases()
            .into_iter()
            .find(|(.., name)| *name == self.session.database)
            .map_or(DATABASE, |(_, oid, _)| oid)
    }
}
