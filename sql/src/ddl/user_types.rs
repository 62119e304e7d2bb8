//! Enum types and composite types, and what they share with [domains](super::domain).
//!
//! A new column takes a shared lock on its type's row, for which a change or drop of the type waits.

use datafusion::sql::sqlparser::ast::{DataType, Ident, ObjectName};
use meridian_sql_catalog::lookup::split;
use meridian_sql_catalog::{CompositeType, Property, PropertyKey, TypeInfo, TypeValues};
use meridian_sql_parser::fold;
use meridian_sql_parser::statement::object::ObjectKind;
use meridian_sql_types::{Notice, SqlError, SqlState};
use meridian_txn::Mode;

use super::dependency_search::views_naming_type;
use super::dependents::Thing;
use super::schema::creation_schema;
use super::{MAX_NAME, check_name, new_id, properties, transaction};
use crate::context::StatementContext;
use crate::plan::Scope;
use crate::tablets::Transaction;

pub(super) fn key(of: &TypeInfo) -> PropertyKey {
    PropertyKey::of_type(of.schema, &of.name)
}

/// The user type with this name.
pub(super) fn named(scope: &Scope, name: &ObjectName) -> Result<TypeInfo, SqlError> {
    let found = scope.user_type(&DataType::Custom(name.clone(), Vec::new()));
    found.cloned().ok_or_else(|| match composite_named(scope, name) {
        Some(_) => SqlError::unsupported("altering a composite type is not supported"),
        None => SqlError::undefined_type(&name.to_string()),
    })
}

fn composite_named(scope: &Scope, name: &ObjectName) -> Option<CompositeType> {
    scope.composite_type(&DataType::Custom(name.clone(), Vec::new()))
}

/// The type with this name, which must be a domain if `kind` says so.
pub(super) fn of_kind(
    scope: &Scope,
    kind: ObjectKind,
    name: &ObjectName,
) -> Result<Thing, SqlError> {
    let found = match composite_named(scope, name) {
        Some(own) => Thing::Composite(own),
        None => Thing::Type(named(scope, name)?),
    };
    if kind == ObjectKind::Domain && !matches!(&found, Thing::Type(own) if own.domain().is_some()) {
        let message = format!("\"{}\" is not a domain", split(name).unwrap_or_default().1);
        return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message));
    }
    Ok(found)
}

/// Locks the row of a type.
pub(super) async fn lock(
    context: &StatementContext,
    txn: &dyn Transaction,
    of: &TypeInfo,
    mode: Mode,
) -> Result<(), SqlError> {
    properties::lock(context, txn, &key(of), mode).await.map(drop)
}

/// Locks a name for a type, which must be free.
async fn take_name(
    context: &StatementContext,
    txn: &dyn Transaction,
    schema: u64,
    name: &str,
) -> Result<(), SqlError> {
    check_name(name)?;
    let mut taken = false;
    for key in [PropertyKey::of_type(schema, name), CompositeType::key(schema, name)] {
        taken |= properties::lock(context, txn, &key, Mode::Update).await?.is_some();
    }
    let snapshot = context.catalog();
    if taken || snapshot.table(snapshot.schema_name(schema), name).is_some() {
        return Err(SqlError::new(
            SqlState::DUPLICATE_OBJECT,
            format!("type \"{name}\" already exists"),
        ));
    }
    Ok(())
}

/// Reserves the name of a new type, and returns its id, its schema's id and that name.
pub(super) async fn reserve(
    context: &mut StatementContext,
    name: &ObjectName,
) -> Result<(u64, u64, String), SqlError> {
    let txn = transaction(context)?;
    let (schema, name) = creation_schema(context, &*txn, name).await?;
    let schema =
        context.catalog().schema(&schema).ok_or_else(|| super::schema::missing(&schema))?;
    take_name(context, &*txn, schema, &name).await?;
    let id = new_id(context).await?;
    properties::own(context, &*txn, id)?;
    Ok((id, schema, name))
}

pub(super) fn store(context: &mut StatementContext, new: TypeInfo) -> Result<(), SqlError> {
    properties::change(context, &*transaction(context)?, key(&new), Some(Property::Type(new)))
}

pub(super) async fn create_composite(
    context: &mut StatementContext,
    name: &ObjectName,
    given: &[(Ident, DataType)],
) -> Result<(), SqlError> {
    let (scope, mut attributes) = (context.scope(), Vec::new());
    if given.is_empty() {
        return Err(SqlError::unsupported("a composite type without attributes is not supported"));
    }
    for (name, data_type) in given {
        let name = fold(name);
        check_name(&name)?;
        if attributes.iter().any(|(other, _)| *other == name) {
            let message = format!("column \"{name}\" specified more than once");
            return Err(SqlError::new(SqlState::DUPLICATE_COLUMN, message));
        }
        attributes.push((name, scope.field_type(data_type)?));
    }
    let (id, schema, name) = reserve(context, name).await?;
    let (key, new) =
        (CompositeType::key(schema, &name), CompositeType::new(id, schema, name, attributes));
    properties::change(context, &*transaction(context)?, key, Some(new.property()))
}

/// Refuses a label that is too long, or is among the others.
fn check_label(label: &str, others: &[String]) -> Result<(), SqlError> {
    if label.len() > MAX_NAME {
        return Err(SqlError::new(
            SqlState::INVALID_NAME,
            format!("invalid enum label \"{label}\""),
        )
        .detail(format!("Labels must be {MAX_NAME} bytes or less.")));
    }
    if others.iter().any(|other| other == label) {
        return Err(SqlError::new(
            SqlState::DUPLICATE_OBJECT,
            format!("enum label \"{label}\" already exists"),
        ));
    }
    Ok(())
}

pub(super) async fn create_enum(
    context: &mut StatementContext,
    name: &ObjectName,
    labels: &[String],
) -> Result<(), SqlError> {
    labels
        .iter()
        .enumerate()
        .try_for_each(|(place, label)| check_label(label, &labels[..place]))?;
    let (id, schema, name) = reserve(context, name).await?;
    store(context, TypeInfo { id, schema, name, values: TypeValues::Enum(labels.to_vec()) })
}

/// Stores a changed type.
pub(super) async fn replace(
    context: &mut StatementContext,
    old: &TypeInfo,
    new: TypeInfo,
) -> Result<(), SqlError> {
    let txn = transaction(context)?;
    lock(context, &*txn, old, Mode::Update).await?;
    properties::change(context, &*txn, key(old), None)?;
    store(context, new)
}

/// ALTER TYPE ... ADD VALUE.
pub(super) async fn add_label(
    context: &mut StatementContext,
    name: &ObjectName,
    (label, if_not_exists): (&str, bool),
    beside: Option<&(String, bool)>,
) -> Result<(), SqlError> {
    let old = named(&context.scope(), name)?;
    let TypeValues::Enum(mut labels) = old.values.clone() else {
        return Err(SqlError::new(
            SqlState::WRONG_OBJECT_TYPE,
            format!("{} is not an enum", old.name),
        ));
    };
    match check_label(label, &labels) {
        Err(error) if if_not_exists && error.sqlstate == SqlState::DUPLICATE_OBJECT => {
            context.notice(Notice::new(error.sqlstate, format!("{}, skipping", error.message)));
            return Ok(());
        }
        checked => checked?,
    }
    let place = match beside {
        None => labels.len(),
        Some((other, after)) => {
            let missing = || {
                SqlError::new(
                    SqlState::INVALID_PARAMETER_VALUE,
                    format!("\"{other}\" is not an existing enum label"),
                )
            };
            labels.iter().position(|own| own == other).ok_or_else(missing)? + usize::from(*after)
        }
    };
    labels.insert(place, label.to_owned());
    replace(context, &old, TypeInfo { values: TypeValues::Enum(labels), ..old.clone() }).await
}

pub(super) async fn rename(
    context: &mut StatementContext,
    name: &ObjectName,
    to: &Ident,
) -> Result<(), SqlError> {
    let (old, name) = (named(&context.scope(), name)?, fold(to));
    let id = old.id;
    if let Some(view) =
        context.catalog().search(move |all| views_naming_type(all, id).next().cloned())
    {
        return Err(SqlError::unsupported("renaming a type that a view names is not supported")
            .detail(format!("View {} has a cast to it.", view.name)));
    }
    take_name(context, &*transaction(context)?, old.schema, &name).await?;
    replace(context, &old, TypeInfo { name, ..old.clone() }).await
}
