//! Renames indexes, sequences and constraints.

use std::sync::Arc;

use datafusion::sql::sqlparser::ast::{Ident, ObjectName};
use meridian_sql_catalog::{Property, SequenceInfo, Subject, TableInfo};
use meridian_sql_parser::fold;
use meridian_sql_types::{SqlError, SqlState};

use super::comment::{Found, constraint_of};
use super::{
    change_table, check_name, lock_free_name, lock_rows, properties, sequence, transaction,
};
use crate::context::StatementContext;

/// Locks a name for a relation, which must be free.
pub(super) async fn take_name(
    context: &mut StatementContext,
    schema: &str,
    name: &str,
) -> Result<(), SqlError> {
    let txn = transaction(context)?;
    check_name(name)?;
    if !lock_free_name(context, &*txn, schema, name).await? {
        return Err(SqlError::new(
            SqlState::DUPLICATE_TABLE,
            format!("relation \"{name}\" already exists"),
        ));
    }
    Ok(())
}

/// Renames a relation of this kind. ALTER TABLE may name any kind.
pub(super) async fn relation(
    context: &mut StatementContext,
    kind: &str,
    name: &ObjectName,
    to: &Ident,
) -> Result<(), SqlError> {
    let (txn, found) = (transaction(context)?, Found::of(&context.scope(), name)?);
    if kind != "table" {
        found.expect(kind, name)?;
    }
    found.lock(context, &*txn).await?;
    match found {
        Found::Table(own) | Found::Index(own) => table(context, &own, fold(to)).await,
        Found::KeyIndex(own) => primary_key(context, &own, fold(to)).await,
        Found::Sequence(old) => {
            take_name(context, &old.schema, &fold(to)).await?;
            sequence::replace(
                context,
                &*txn,
                &old,
                SequenceInfo { name: fold(to), ..SequenceInfo::clone(&old) },
            )
        }
        Found::View(_) => Err(SqlError::internal("a view is renamed by ALTER VIEW")),
    }
}

/// Renames a table or an index, whose catalog row is locked.
pub(super) async fn table(
    context: &mut StatementContext,
    old: &TableInfo,
    name: String,
) -> Result<(), SqlError> {
    take_name(context, &old.schema, &name).await?;
    change_table(context, &*transaction(context)?, old, TableInfo { name, ..old.clone() }).await
}

async fn primary_key(
    context: &mut StatementContext,
    table: &TableInfo,
    name: String,
) -> Result<(), SqlError> {
    let txn = transaction(context)?;
    take_name(context, &table.schema, &name).await?;
    change_table(context, &*txn, table, table.clone()).await?;
    properties::set(context, &*txn, Subject::key(table.id), Property::KeyName(name))
}

/// ALTER TABLE ... RENAME CONSTRAINT.
pub(super) async fn constraint(
    context: &mut StatementContext,
    of: &Arc<TableInfo>,
    from: &str,
    to: String,
) -> Result<(), SqlError> {
    let (txn, snapshot) = (transaction(context)?, context.catalog());
    check_name(&to)?;
    let Some(subject) = constraint_of(&snapshot, of, from) else {
        return Err(SqlError::new(
            SqlState::UNDEFINED_OBJECT,
            format!("constraint \"{from}\" for table \"{}\" does not exist", of.name),
        ));
    };
    if constraint_of(&snapshot, of, &to).is_some() {
        return Err(SqlError::new(
            SqlState::DUPLICATE_OBJECT,
            format!("constraint \"{to}\" for relation \"{}\" already exists", of.name),
        ));
    }
    if subject == Subject::interleave(of.id) {
        return Err(SqlError::unsupported(
            "renaming the constraint of an interleaved table is not supported",
        ));
    }
    if subject == Subject::key(of.id) {
        return primary_key(context, of, to).await;
    }
    if let Some(index) = snapshot.relation_by_id(subject.relation).filter(|index| index.id != of.id)
    {
        lock_rows(context, &*txn, [index.as_ref()]).await?;
        return table(context, index, to).await;
    }
    let mut new = TableInfo::clone(of);
    let names = new
        .checks
        .iter_mut()
        .map(|check| &mut check.name)
        .chain(new.foreign_keys.iter_mut().map(|key| &mut key.name));
    names.filter(|name| *name == from).for_each(|name| name.clone_from(&to));
    new.checks.sort_by(|one, other| one.name.cmp(&other.name));
    new.foreign_keys.sort_by(|one, other| one.name.cmp(&other.name));
    change_table(context, &*txn, of, new).await?;
    properties::copy(context, &*txn, &snapshot, of.id, |on| {
        (*on == subject).then(|| Subject::constraint(of.id, &to))
    })
}
