//! Enum types and domains.
//!
//! A new column takes a shared lock on its type's row, for which a change or drop of the type waits.

use datafusion::common::DFSchema;
use datafusion::sql::sqlparser::ast::{DataType, Ident, ObjectName};
use meridian_sql_catalog::{
    CheckInfo, ColumnInfo, Domain, Property, PropertyKey, TypeInfo, TypeValues,
};
use meridian_sql_parser::statement::object::NewDomain;
use meridian_sql_parser::{build, fold};
use meridian_sql_types::{Notice, PgType, SqlError, SqlState};
use meridian_txn::Mode;

use super::columns::check_defaults;
use super::dependents::views_naming_type;
use super::schema::creation_schema;
use super::{MAX_NAME, check_name, checks, choose_name, new_id, properties, transaction};
use crate::context::StatementContext;
use crate::plan::user_objects::with_value;
use crate::plan::{Scope, domains};
use crate::tablets::Transaction;

pub(super) fn key(of: &TypeInfo) -> PropertyKey {
    PropertyKey::of_type(of.schema, &of.name)
}

/// The user type with this name.
pub(super) fn named(scope: &Scope, name: &ObjectName) -> Result<TypeInfo, SqlError> {
    let found = scope.user_type(&DataType::Custom(name.clone(), Vec::new()));
    found.cloned().ok_or_else(|| SqlError::undefined_type(&name.to_string()))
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
    let taken = properties::lock(context, txn, &PropertyKey::of_type(schema, name), Mode::Update)
        .await?
        .is_some();
    let snapshot = context.catalog();
    if taken || snapshot.table(snapshot.schema_name(schema), name).is_some() {
        return Err(SqlError::new(
            SqlState::DUPLICATE_OBJECT,
            format!("type \"{name}\" already exists"),
        ));
    }
    Ok(())
}

async fn create(
    context: &mut StatementContext,
    name: &ObjectName,
    values: impl FnOnce(&Scope, &str) -> Result<TypeValues, SqlError>,
) -> Result<(), SqlError> {
    let txn = transaction(context)?;
    let (schema, name) = creation_schema(context, &*txn, name).await?;
    let schema =
        context.catalog().schema(&schema).ok_or_else(|| super::schema::missing(&schema))?;
    take_name(context, &*txn, schema, &name).await?;
    let values = values(&context.scope(), &name)?;
    let new = TypeInfo { id: new_id(context).await?, schema, name, values };
    properties::own(context, &*txn, new.id)?;
    properties::change(context, &*txn, key(&new), Some(Property::Type(new)))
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
    create(context, name, |_, _| Ok(TypeValues::Enum(labels.to_vec()))).await
}

pub(super) async fn create_domain(
    context: &mut StatementContext,
    new: &NewDomain,
) -> Result<(), SqlError> {
    create(context, &new.name, |scope, name| domain(scope, name, new).map(TypeValues::Domain)).await
}

fn domain(scope: &Scope, name: &str, new: &NewDomain) -> Result<Domain, SqlError> {
    if scope.user_type(&new.base).is_some() {
        return Err(SqlError::unsupported(
            "a domain over an enum type or another domain is not supported",
        ));
    }
    let base = PgType::column_from_sql(&new.base)?;
    let default = new.default.as_ref().map(ToString::to_string);
    let mut column =
        [ColumnInfo { id: 1, name: name.to_owned(), pg_type: base, nullable: true, default }];
    check_defaults(scope, &mut column)?;
    let (mut all, value) = (Vec::<CheckInfo>::new(), build::cast(build::null(), new.base.clone()));
    for (given, condition) in &new.checks {
        checks::check_boolean(scope, &DFSchema::empty(), &with_value(condition.clone(), &value))?;
        let is_taken = |name: &str| all.iter().any(|other| other.name == name);
        let own = given.as_ref().map_or_else(|| choose_name((name, ""), "check", is_taken), fold);
        if is_taken(&own) {
            return Err(SqlError::new(
                SqlState::DUPLICATE_OBJECT,
                format!("constraint \"{own}\" for domain \"{name}\" already exists"),
            ));
        }
        all.push(CheckInfo {
            name: own,
            expression: scope.stored_text(condition, &domains::value_schema(base)?)?,
        });
    }
    all.sort_by(|one, other| one.name.cmp(&other.name));
    let [ColumnInfo { default, .. }] = column;
    Ok(Domain { base, not_null: new.not_null, default, checks: all })
}

/// Stores a changed type.
async fn replace(
    context: &mut StatementContext,
    old: &TypeInfo,
    new: TypeInfo,
) -> Result<(), SqlError> {
    let txn = transaction(context)?;
    lock(context, &*txn, old, Mode::Update).await?;
    properties::change(context, &*txn, key(old), None)?;
    properties::change(context, &*txn, key(&new), Some(Property::Type(new)))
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
