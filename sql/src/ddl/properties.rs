//! Stores the [properties](Property) of objects, and keeps them and comments in step with their objects.

use meridian_sql_catalog::store::property::{from_row, row_key, to_row};
use meridian_sql_catalog::{
    Access, BOOTSTRAP_ROLE, CatalogSnapshot, Property, PropertyKey, Subject, TableInfo,
};
use meridian_sql_types::SqlError;
use meridian_txn::Mode;

use super::comment;
use super::locks::lock_expected;
use crate::context::StatementContext;
use crate::tablets::Transaction;

/// Sets or removes the property under a key.
pub(super) fn change(
    context: &mut StatementContext,
    txn: &dyn Transaction,
    key: PropertyKey,
    to: Option<Property>,
) -> Result<(), SqlError> {
    match &to {
        Some(property) => {
            let (key, row) = to_row(&key, property)?;
            txn.put(key, row);
        }
        None => txn.delete(row_key(&key)?),
    }
    context.change_catalog(|changes| changes.change_property(key, to));
    Ok(())
}

pub(super) fn set(
    context: &mut StatementContext,
    txn: &dyn Transaction,
    on: Subject,
    property: Property,
) -> Result<(), SqlError> {
    change(context, txn, property.key(on), Some(property))
}

/// Removes those properties of an object that `goes` selects.
pub(super) fn remove(
    context: &mut StatementContext,
    txn: &dyn Transaction,
    object: u64,
    goes: impl Fn(&Subject, &Property) -> bool,
) -> Result<(), SqlError> {
    let snapshot = context.catalog();
    let mut gone = snapshot.properties_of(object).filter(|(key, property)| goes(&key.on, property));
    gone.try_for_each(|(key, _)| change(context, txn, key.clone(), None))
}

/// Locks a property's row and returns the property.
pub(super) async fn lock(
    context: &StatementContext,
    txn: &dyn Transaction,
    key: &PropertyKey,
    mode: Mode,
) -> Result<Option<Property>, SqlError> {
    let known = context.catalog().property(key).cloned();
    lock_expected(context, txn, (vec![row_key(key)?], mode), |_, row| {
        Ok(row.map(|row| from_row(&row.key, &row.value)).transpose()?.map(|(_, it)| it) == known)
    })
    .await?;
    Ok(known)
}

/// Records the session's user as the owner of a new object.
pub(super) fn own(
    context: &mut StatementContext,
    txn: &dyn Transaction,
    object: u64,
) -> Result<(), SqlError> {
    if ["", BOOTSTRAP_ROLE].contains(&context.user()) {
        return Ok(());
    }
    let access = Access::of(context.user());
    set(context, txn, Subject::relation(object), Property::Access(access))
}

/// Removes the properties and comments of a dropped object.
pub(super) fn forget(
    context: &mut StatementContext,
    txn: &dyn Transaction,
    object: u64,
) -> Result<(), SqlError> {
    remove(context, txn, object, |_, _| true)?;
    let gone: Vec<_> = context.catalog().comments_on(object).map(|(on, _)| on.clone()).collect();
    gone.into_iter().try_for_each(|on| comment::set(context, txn, on, None))
}

/// Removes those of the columns and constraints that a changed table no longer has.
pub(super) fn follow(
    context: &mut StatementContext,
    txn: &dyn Transaction,
    new: &TableInfo,
) -> Result<(), SqlError> {
    let id = new.id;
    let is_gone = |on: &Subject| {
        let names = new.checks.iter().map(|check| &check.name);
        let mut names = names.chain(new.foreign_keys.iter().map(|key| &key.name));
        (on.part.starts_with("column ") || on.part.starts_with("constraint "))
            && !new.columns.iter().any(|column| Subject::column(id, column.id) == *on)
            && !names.any(|name| Subject::constraint(id, name) == *on)
    };
    remove(context, txn, id, |on, _| is_gone(on))?;
    let snapshot = context.catalog();
    let gone = snapshot.comments_on(id).map(|(on, _)| on).filter(|on| is_gone(on));
    gone.cloned().try_for_each(|on| comment::set(context, txn, on, None))
}

/// Copies those that `old` has for some subjects of an object to the subjects that `moved` gives.
pub(super) fn copy(
    context: &mut StatementContext,
    txn: &dyn Transaction,
    old: &CatalogSnapshot,
    object: u64,
    moved: impl Fn(&Subject) -> Option<Subject>,
) -> Result<(), SqlError> {
    for (on, property) in
        old.properties_of(object).filter_map(|(key, own)| Some((moved(&key.on)?, own)))
    {
        set(context, txn, on, property.clone())?;
    }
    if let Some(mut deferred) = context.deferred() {
        // The pending checks of foreign keys. A recreated UNIQUE constraint is validated at once.
        let pending = deferred
            .suspects
            .iter()
            .filter(|(on, _)| on.relation == object && **on != Subject::key(object));
        let pending: Vec<_> =
            pending.filter_map(|(on, values)| Some((moved(on)?, values.clone()))).collect();
        for (on, values) in pending {
            deferred.suspects.entry(on).or_default().extend(values);
        }
    }
    for (on, text) in old.comments_on(object).filter_map(|(on, own)| Some((moved(on)?, own))) {
        comment::set(context, txn, on, Some(text))?;
    }
    Ok(())
}

/// Copies all that `old` has for a recreated object to the new one.
pub(super) fn hand_over(
    context: &mut StatementContext,
    txn: &dyn Transaction,
    old: &CatalogSnapshot,
    (from, to): (u64, u64),
) -> Result<(), SqlError> {
    copy(context, txn, old, from, |on| Some(Subject { relation: to, part: on.part.clone() }))
}
