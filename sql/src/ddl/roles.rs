//! CREATE, ALTER and DROP ROLE, and membership, with the rules of PostgreSQL 15.

use std::collections::BTreeMap;

use datafusion::common::ScalarValue;
use datafusion::sql::sqlparser::ast::Ident;
use futures::future::BoxFuture;
use meridian_sql_catalog::{
    BOOTSTRAP_ROLE, CLUSTER, DATABASE_OWNER, DEFAULT_DATABASE, PUBLIC, Property, PropertyKey,
    RoleInfo, Verifier, denied,
};
use meridian_sql_parser::fold;
use meridian_sql_parser::statement::role::{Membership, Password, RoleOptions};
use meridian_sql_types::{PgType, SqlError, SqlState};
use meridian_truetime::Timestamp;
use meridian_txn::Mode;

use super::{check_name, properties, transaction};
use crate::context::StatementContext;
use crate::context::settings::Settings;

/// Most dumps name this role, so it always exists.
const POSTGRES: &str = "postgres";

fn missing(role: &str) -> SqlError {
    SqlError::new(SqlState::UNDEFINED_OBJECT, format!("role \"{role}\" does not exist"))
}

/// The name itself, if such a role exists.
fn existing(context: &StatementContext, name: &str) -> Result<String, SqlError> {
    let is_open_session = name == context.user() && context.authority().is_none();
    match is_open_session || name == POSTGRES || context.catalog().has_role(name) {
        true => Ok(name.to_owned()),
        false => Err(missing(name)),
    }
}

/// The role that a statement names.
pub(super) fn role(context: &StatementContext, name: &Ident) -> Result<String, SqlError> {
    match (fold(name).as_str(), name.quote_style) {
        ("current_user" | "current_role", None) => existing(context, context.user()),
        ("session_user", None) => existing(context, context.session_user()),
        (name, _) => existing(context, name),
    }
}

/// Requires the current role to be a member of the role that is to own something.
pub(super) fn require_member(context: &StatementContext, role: &str) -> Result<(), SqlError> {
    match context.authority() {
        Some(own) if !own.is_member(role) => {
            Err(denied(format!("must be member of role \"{role}\"")))
        }
        _ => Ok(()),
    }
}

/// Requires CREATEROLE; or a superuser, if the role that is concerned is one.
fn require_manager(
    context: &StatementContext,
    of_superuser: bool,
    verb: &str,
) -> Result<(), SqlError> {
    match context.authority() {
        Some(own) if of_superuser => own.require_superuser(&format!("{verb} superusers")),
        Some(own) if !own.role().creates_roles => {
            Err(denied(format!("permission denied to {verb} role")))
        }
        _ => Ok(()),
    }
}

/// Locks a role's row, and returns the role if it was created.
async fn lock(context: &StatementContext, name: &str) -> Result<Option<RoleInfo>, SqlError> {
    let stored =
        properties::lock(context, &*transaction(context)?, &PropertyKey::role(name), Mode::Update)
            .await?;
    Ok(stored.and_then(|own| if let Property::Role(role) = own { Some(role) } else { None }))
}

/// The same for a role that is to be changed.
async fn lock_existing(context: &StatementContext, name: &str) -> Result<RoleInfo, SqlError> {
    if name.starts_with("pg_") {
        return Err(reserved(name));
    }
    if let Some(role) = lock(context, name).await? {
        return Ok(role);
    }
    // A name that was never created stands for a superuser.
    context.require_superuser("alter superusers")?;
    Ok(RoleInfo::superuser(name))
}

fn store(context: &mut StatementContext, role: RoleInfo) -> Result<(), SqlError> {
    properties::change(
        context,
        &*transaction(context)?,
        PropertyKey::role(&role.name),
        Some(Property::Role(role)),
    )
}

fn reserved(name: &str) -> SqlError {
    SqlError::new(SqlState::RESERVED_NAME, format!("role name \"{name}\" is reserved"))
}

/// The verifier of a password, which may be given as one.
fn verifier(
    context: &StatementContext,
    Password(text): &Password,
) -> Result<Option<Verifier>, SqlError> {
    if text
        .strip_prefix("md5")
        .is_some_and(|rest| rest.len() == 32 && rest.bytes().all(|byte| byte.is_ascii_hexdigit()))
    {
        return Err(SqlError::unsupported("MD5 passwords are not supported"));
    }
    let env = context.tablets().env();
    let salt = || (u128::from(env.random()) << 64 | u128::from(env.random())).to_be_bytes();
    Ok((!text.is_empty())
        .then(|| Verifier::parse(text).unwrap_or_else(|| Verifier::new(text, salt()))))
}

fn apply(
    context: &StatementContext,
    role: &mut RoleInfo,
    options: &RoleOptions,
) -> Result<(), SqlError> {
    role.is_superuser = options.superuser.unwrap_or(role.is_superuser);
    role.can_login = options.login.unwrap_or(role.can_login);
    role.creates_databases = options.createdb.unwrap_or(role.creates_databases);
    role.creates_roles = options.createrole.unwrap_or(role.creates_roles);
    role.inherits = options.inherit.unwrap_or(role.inherits);
    if let Some(password) = &options.password {
        role.password = verifier(context, password)?;
    }
    if let Some(text) = &options.valid_until
        && let ScalarValue::TimestampMicrosecond(at, _) =
            meridian_sql_types::text::parse_stored(PgType::Timestamptz, text, &context.format())?
    {
        role.valid_until = at;
    }
    Ok(())
}

pub(super) async fn create(
    context: &mut StatementContext,
    name: &Ident,
    options: &RoleOptions,
) -> Result<(), SqlError> {
    let name = fold(name);
    require_manager(context, options.superuser == Some(true), "create")?;
    check_name(&name)?;
    if name.starts_with("pg_") || ["", PUBLIC, "none"].contains(&name.as_str()) {
        return Err(reserved(&name));
    }
    // The new role gets what was recorded under its name while the cluster had no authentication.
    let is_taken = name == BOOTSTRAP_ROLE
        || context.authority().is_some()
            && (name == POSTGRES || is_referenced(context, &name).await?);
    if lock(context, &name).await?.is_some() || is_taken {
        return Err(SqlError::new(
            SqlState::DUPLICATE_OBJECT,
            format!("role \"{name}\" already exists"),
        ));
    }
    let mut new = RoleInfo { id: context.tablets().env().random(), ..RoleInfo::new(&name) };
    apply(context, &mut new, options)?;
    store(context, new)?;
    for parent in options.in_role.iter().flatten() {
        change_member(context, &role(context, parent)?, &name, Some(false), true).await?;
    }
    for (members, admin_option) in [(&options.role, false), (&options.admin, true)] {
        for member in members.iter().flatten() {
            change_member(context, &name, &role(context, member)?, Some(admin_option), true)
                .await?;
        }
    }
    Ok(())
}

pub(super) async fn alter(
    context: &mut StatementContext,
    name: &Ident,
    options: &RoleOptions,
) -> Result<(), SqlError> {
    let mut own = lock_existing(context, &role(context, name)?).await?;
    let attributes =
        [options.superuser, options.login, options.createdb, options.createrole, options.inherit];
    let only_password = attributes == [None; 5] && options.valid_until.is_none();
    if !only_password || own.name != context.user() {
        require_manager(context, own.is_superuser || options.superuser.is_some(), "alter")?;
    }
    if own.name == BOOTSTRAP_ROLE && options.superuser == Some(false) {
        return Err(denied("the bootstrap role must remain a superuser"));
    }

    apply(context, &mut own, options)?;
    store(context, own)
}

/// Makes a role a member of another with or without the admin option, or no member. A grant keeps an
/// admin option, and a revocation adds no member.
async fn change_member(
    context: &mut StatementContext,
    parent: &str,
    member: &str,
    to: Option<bool>,
    grants: bool,
) -> Result<(), SqlError> {
    // The lock on the parent keeps it from being dropped, and concurrent grants from forming a cycle.
    let of_superuser = lock_existing(context, parent).await?.is_superuser;
    let mut own = lock_existing(context, member).await?;
    if let Some(authority) = context.authority() {
        if of_superuser {
            authority.require_superuser("alter superusers")?;
        } else if !authority.role().creates_roles && !authority.administers(parent) {
            return Err(denied(format!("must have admin option on role \"{parent}\"")));
        }
    }
    match to {
        Some(option) if grants => {
            if context.catalog().memberships(parent, false).contains(member) {
                let message = format!("role \"{parent}\" is a member of role \"{member}\"");
                return Err(SqlError::new(SqlState::INVALID_GRANT_OPERATION, message));
            }
            *own.member_of.entry(parent.to_owned()).or_default() |= option;
        }
        Some(option) => own.member_of.get_mut(parent).into_iter().for_each(|own| *own = option),
        None => drop(own.member_of.remove(parent)),
    }
    store(context, own)
}

/// GRANT and REVOKE of roles.
pub(super) async fn change_members(
    context: &mut StatementContext,
    statement: &Membership,
) -> Result<(), SqlError> {
    let Membership { grants, admin_option, roles, members } = statement;
    let to = if *grants { Some(*admin_option) } else { admin_option.then_some(false) };
    for parent in roles {
        for member in members {
            change_member(
                context,
                &existing(context, parent)?,
                &role(context, member)?,
                to,
                *grants,
            )
            .await?;
        }
    }

    Ok(())
}

/// Sets or removes one of the settings of a role or a database.
pub(super) fn change_default(
    context: &StatementContext,
    defaults: &mut BTreeMap<String, String>,
    setting: &str,
    value: Option<&str>,
) -> Result<(), SqlError> {
    if setting == "all" && value.is_none() {
        defaults.clear();
        return Ok(());
    }
    let name = &*Settings::canonical_name(setting)?;
    if name == "role" {
        return Err(SqlError::unsupported("a default for the setting role is not supported"));
    }
    if name == "meridian.commit_protocol" {
        return Err(SqlError::unsupported(
            "a commit protocol for a role or a database is not supported",
        ));
    }
    defaults.remove(name);
    if let Some(value) = value {
        context.settings().clone().set(name, value)?;
        defaults.insert(name.to_owned(), value.to_owned());
    }
    Ok(())
}

/// ALTER ROLE ... SET, or RESET without a value.
pub(super) async fn set_default(
    context: &mut StatementContext,
    name: &Ident,
    setting: &str,
    value: Option<&str>,
) -> Result<(), SqlError> {
    let mut own = lock_existing(context, &role(context, name)?).await?;
    if own.name != context.user() {
        require_manager(context, own.is_superuser, "alter")?;
    }
    change_default(context, &mut own.settings, setting, value)?;
    store(context, own)
}

/// Whether a role owns something or has a privilege, in any database.
async fn is_referenced(context: &StatementContext, name: &str) -> Result<bool, SqlError> {
    let name = name.to_owned();
    let names_it = move |own: &Property| matches!(own, Property::Access(access) if access.roles().any(|role| role == name));
    let catalog = context.catalog();
    let all: Vec<u64> =
        catalog.search(|all| all.databases().map(|own| own.id).chain([DEFAULT_DATABASE]).collect());
    for database in all.into_iter().filter(|id| *id != context.database_id()) {
        let other = context.resources().catalog.of(database).refresh(Timestamp::MIN).await?;
        context.catalog_reads().depend_on_cluster();
        if other
            .snapshot
            .properties()
            .iter()
            .any(|(key, own)| key.on.relation != CLUSTER && names_it(own))
        {
            return Ok(true);
        }
    }
    Ok(catalog.search(move |all| all.properties().values().any(&names_it)))
}

/// A role may own a temporary table of another node, of which the catalog version says nothing.
fn load_temporary_tables(context: &mut StatementContext) -> BoxFuture<'_, Result<(), SqlError>> {
    Box::pin(async move { context.refresh(Timestamp::MIN).await.map(drop) })
}

/// DROP ROLE.
pub(super) async fn remove(context: &mut StatementContext, name: &str) -> Result<(), SqlError> {
    require_manager(context, false, "drop")?;
    if [context.user(), context.session_user(), DATABASE_OWNER, BOOTSTRAP_ROLE].contains(&name) {
        return Err(SqlError::new(
            SqlState::OBJECT_IN_USE,
            format!("role \"{name}\" cannot be dropped because it is in use"),
        ));
    }
    let own = lock(context, name).await?;
    require_manager(context, own.as_ref().is_some_and(|own| own.is_superuser), "drop")?;
    load_temporary_tables(context).await?;
    if let Some(mut deferred) = context.deferred() {
        deferred.steps.insert("load temporary tables", load_temporary_tables);
    }
    if is_referenced(context, name).await? {
        let message =
            format!("role \"{name}\" cannot be dropped because some objects depend on it");
        return Err(SqlError::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, message));
    }
    own.ok_or_else(|| missing(name))?;
    let role = name.to_owned();
    let members: Vec<_> = context.catalog().search(move |all| {
        all.created_roles().filter(|own| own.member_of.contains_key(&role)).cloned().collect()
    });
    for member in members {
        if let Some(mut member) = lock(context, &member.name).await? {
            member.member_of.remove(name);
            store(context, member)?;
        }
    }

    properties::change(context, &*transaction(context)?, PropertyKey::role(name), None)
}

/// Makes a role a superuser with this password, unless that was done with this verifier before.
/// Without a role, it only records the verifier as used.
pub(super) async fn set_administrator(
    context: &mut StatementContext,
    name: Option<&str>,
    password: &Verifier,
) -> Result<(), SqlError> {
    let (txn, marker) = (transaction(context)?, PropertyKey::initial_password(&password.salt()));
    if properties::lock(context, &*txn, &marker, Mode::Update).await?.is_some() {
        return Ok(());
    }
    if let Some(name) = name {
        let own = lock_existing(context, name).await?;
        let password = Some(password.clone());
        store(
            context,
            RoleInfo { is_superuser: true, can_login: true, password, valid_until: None, ..own },
        )?;
    }
    properties::change(context, &*txn, marker, Some(Property::InitialPassword))
}
