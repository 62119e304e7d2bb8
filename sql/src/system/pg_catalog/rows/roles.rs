//! The catalogs of roles and their members.

use meridian_sql_catalog::{BOOTSTRAP_ROLE, RoleInfo};
use meridian_sql_types::Value;

use super::Row;
use crate::system::pg_catalog::definition::Definition;
use crate::system::pg_catalog::owners::role_oid;
use crate::system::pg_catalog::state::CatalogState;

fn all(world: &CatalogState) -> impl Iterator<Item = (u32, RoleInfo)> {
    world.roles().into_iter().map(|(oid, name)| (oid, world.snapshot.role(&name)))
}

/// Only the catalogs that need a superuser show verifiers.
fn password(role: &RoleInfo, definition: &Definition) -> Value {
    match definition.name {
        "pg_authid" | "pg_shadow" => role.password.as_ref().map(ToString::to_string).into(),
        _ => "********".to_owned().into(),
    }
}

fn valid_until(role: &RoleInfo) -> Value {
    role.valid_until.map_or(Value::Null, Value::Int)
}

pub(super) fn roles(world: &CatalogState, definition: &Definition) -> Vec<Row> {
    let row = |(oid, role): (u32, RoleInfo)| {
        definition.row([
            ("oid", oid.into()),
            ("rolname", (&role.name).into()),
            ("rolsuper", role.is_superuser.into()),
            ("rolinherit", role.inherits.into()),
            ("rolcreaterole", role.creates_roles.into()),
            ("rolcreatedb", role.creates_databases.into()),
            ("rolcanlogin", role.can_login.into()),
            ("rolreplication", role.is_superuser.into()),
            ("rolbypassrls", role.is_superuser.into()),
            ("rolconnlimit", (-1).into()),
            ("rolpassword", password(&role, definition)),
            ("rolvaliduntil", valid_until(&role)),
        ])
    };
    all(world).map(row).collect()
}

pub(super) fn users(world: &CatalogState, definition: &Definition) -> Vec<Row> {
    let row = |(oid, role): (u32, RoleInfo)| {
        definition.row([
            ("usename", (&role.name).into()),
            ("usesysid", oid.into()),
            ("usecreatedb", role.creates_databases.into()),
            ("usesuper", role.is_superuser.into()),
            ("userepl", role.is_superuser.into()),
            ("usebypassrls", role.is_superuser.into()),
            ("passwd", password(&role, definition)),
            ("valuntil", valid_until(&role)),
        ])
    };
    all(world).filter(|(_, role)| role.can_login).map(row).collect()
}

pub(super) fn members(world: &CatalogState, definition: &Definition) -> Vec<Row> {
    let memberships = world
        .snapshot
        .created_roles()
        .flat_map(|member| member.member_of.iter().map(move |own| (member, own)));
    let row = |(member, (role, admin_option)): (&RoleInfo, (&String, &bool))| {
        definition.row([
            ("roleid", role_oid(role).into()),
            ("member", role_oid(&member.name).into()),
            ("grantor", role_oid(BOOTSTRAP_ROLE).into()),
            ("admin_option", (*admin_option).into()),
        ])
    };
    memberships.map(row).collect()
}
