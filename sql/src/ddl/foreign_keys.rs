//! Defines FOREIGN KEY constraints.
//!
//! A delete in the referenced table must look for referencing rows. That table's version is
//! therefore raised too, so that no stale plan writes to it ([`super::change_table`]).

use std::sync::Arc;

use datafusion::sql::sqlparser::ast;
use meridian_sql_catalog::{
    CatalogSnapshot, ForeignKey, MAX_CHECKS, Property, ReferentialAction, Subject, TableInfo,
};
use meridian_sql_parser::fold;
use meridian_sql_types::row::key_type;
use meridian_sql_types::{PgType, SqlError, SqlState};
use meridian_txn::TableMode;

use super::columns::deferral;
use super::comment::constraint_of;
use super::{
    change_table, check_name, choose_name, lock_rows, no_table, properties, reference,
    refuse_system, table_locks, temporary, transaction,
};
use crate::context::StatementContext;
use crate::plan::Scope;
use crate::tablets::Transaction;

/// A FOREIGN KEY or REFERENCES as it is written.
pub(super) struct NewReference<'a> {
    /// In front of the constraint.
    pub(super) name: Option<&'a ast::Ident>,
    /// The column that it stands behind.
    pub(super) column: Option<&'a ast::Ident>,
    pub(super) key: &'a ast::ForeignKeyConstraint,
}

/// All that a CREATE TABLE says.
pub(super) fn all(create: &ast::CreateTable) -> Vec<NewReference<'_>> {
    let of_columns = create.columns.iter().flat_map(|column| {
        column.options.iter().filter_map(|option| match &option.option {
            ast::ColumnOption::ForeignKey(key) => Some(NewReference {
                name: option.name.as_ref().or(key.name.as_ref()),
                column: Some(&column.name),
                key,
            }),
            _ => None,
        })
    });
    let of_table = create.constraints.iter().filter_map(|constraint| match constraint {
        ast::TableConstraint::ForeignKey(key) => {
            Some(NewReference { name: key.name.as_ref(), column: None, key })
        }
        _ => None,
    });
    of_columns.chain(of_table).collect()
}

impl NewReference<'_> {
    /// The table that is referred to, if it isn't `own` itself, which may be new.
    pub(super) fn parent(
        &self,
        scope: &Scope,
        own: &TableInfo,
    ) -> Result<Option<Arc<TableInfo>>, SqlError> {
        let name = reference(&self.key.foreign_table)?;
        let same_schema = name.schema().is_none_or(|schema| schema == own.schema);
        // A new table is not in the catalog yet, but hides those later in the search path.
        let has_name =
            |schema: &&String| **schema == own.schema || scope.snapshot.is_taken(schema, &own.name);
        let is_new = scope.snapshot.table(&own.schema, &own.name).is_none();
        if is_new
            && name.schema().is_none()
            && name.table() == own.name
            && scope.search_path.iter().find(has_name) == Some(&own.schema)
        {
            return Ok(None);
        }
        if let Some(parent) = scope.table_named(&name) {
            if parent.is_system() {
                let message = format!("referenced relation \"{}\" is not a table", parent.name);
                return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message)
                    .detail("Foreign keys cannot reference system tables."));
            }
            scope.require_usage(&parent.schema)?;
            scope.require(parent.id, "x")?;
            return Ok(Some(parent).filter(|parent| parent.id != own.id));
        }
        if same_schema && name.table() == own.name {
            return Ok(None);
        }
        scope.resolve(&name)?;
        let message = format!("referenced relation \"{}\" is not a table", name.table());
        Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message))
    }

    /// Adds the constraint to a table's description, and records whether it is deferrable.
    pub(super) fn add(
        &self,
        context: &mut StatementContext,
        table: &mut TableInfo,
        parent: &TableInfo,
    ) -> Result<ForeignKey, SqlError> {
        let key = self.resolve(&context.catalog(), table, parent)?;
        check_types(table, parent, &key)?;
        for own in [&*table, parent] {
            super::trigger::require_enforced_keys(&context.catalog(), own)?;
        }
        add(table, key.clone())?;
        if self.key.match_kind == Some(ast::ConstraintReferenceMatchKind::Full) {
            let on = Subject::constraint(table.id, &key.name);
            properties::set(context, &*transaction(context)?, on, Property::full_match())?;
        }
        set_deferral(context, table, &key, deferral(self.key.characteristics))?;
        Ok(key)
    }

    /// The constraint, between these tables.
    fn resolve(
        &self,
        snapshot: &CatalogSnapshot,
        own: &TableInfo,
        parent: &TableInfo,
    ) -> Result<ForeignKey, SqlError> {
        let key = self.key;
        temporary::check_reference(own, parent)?;
        if key.match_kind == Some(ast::ConstraintReferenceMatchKind::Partial) {
            return Err(SqlError::unsupported("MATCH PARTIAL is not supported"));
        }
        let named = |table: &TableInfo, name: &ast::Ident| {
            table.position(&fold(name)).ok_or_else(|| {
                let message = format!(
                    "column \"{}\" referenced in foreign key constraint does not exist",
                    fold(name)
                );
                SqlError::new(SqlState::UNDEFINED_COLUMN, message)
            })
        };
        let columns: Result<Vec<usize>, _> = match self.column {
            Some(column) => std::iter::once(column).map(|name| named(own, name)).collect(),
            None => key.columns.iter().map(|name| named(own, name)).collect(),
        };
        let columns = columns?;
        let has_key = parent.shown() == parent.columns.len();
        let parent_columns: Vec<usize> = if key.referred_columns.is_empty() {
            if !has_key {
                let message =
                    format!("there is no primary key for referenced table \"{}\"", parent.name);
                return Err(SqlError::new(SqlState::UNDEFINED_OBJECT, message));
            }
            parent.primary_key.clone()
        } else {
            key.referred_columns.iter().map(|name| named(parent, name)).collect::<Result<_, _>>()?
        };
        if columns.len() != parent_columns.len() {
            let message = "number of referencing and referenced columns for foreign key disagree";
            return Err(SqlError::new(SqlState::INVALID_FOREIGN_KEY, message));
        }
        let ids = |table: &TableInfo, positions: &[usize]| -> Vec<u32> {
            positions.iter().map(|&position| table.columns[position].id).collect()
        };
        let (own_ids, parent_ids) = (ids(own, &columns), ids(parent, &parent_columns));
        if !is_unique(snapshot, parent, &parent_ids, &[]) {
            let message = format!(
                "there is no unique constraint matching given keys for referenced table \"{}\"",
                parent.name
            );
            return Err(SqlError::new(SqlState::INVALID_FOREIGN_KEY, message));
        }
        let name = match self.name {
            Some(name) => fold(name),
            None => {
                let names: Vec<_> =
                    columns.iter().map(|&at| own.columns[at].name.as_str()).collect();
                let is_taken = |name: &str| own.foreign_keys.iter().any(|key| key.name == name);
                choose_name((&own.name, &names.join("_")), "fkey", is_taken)
            }
        };
        check_name(&name)?;
        Ok(ForeignKey {
            name,
            columns: own_ids,
            parent: parent.id,
            parent_columns: parent_ids,
            on_delete: action(key.on_delete),
            on_update: action(key.on_update),
        })
    }
}

/// Records whether a foreign key is initially deferred, if it is deferrable.
fn set_deferral(
    context: &mut StatementContext,
    table: &TableInfo,
    key: &ForeignKey,
    deferral: Option<bool>,
) -> Result<(), SqlError> {
    let (catalog, on) = (context.catalog(), Subject::constraint(table.id, &key.name));
    if deferral == catalog.deferral(&on) {
        return Ok(());
    }
    if key.columns.len() > 1 && catalog.is_full_match(table.id, &key.name) {
        return Err(SqlError::unsupported(
            "a deferrable foreign key of several columns with MATCH FULL is not supported",
        ));
    }
    let key = Property::Deferrable(false).key(on);
    properties::change(context, &*transaction(context)?, key, deferral.map(Property::Deferrable))
}

/// ALTER TABLE ... ALTER CONSTRAINT.
pub(super) async fn alter(
    context: &mut StatementContext,
    table: &ast::ObjectName,
    name: &str,
    deferral: Option<bool>,
) -> Result<(), SqlError> {
    let (txn, scope, named) = (transaction(context)?, context.scope(), reference(table)?);
    let table = scope.table_named(&named).ok_or_else(|| no_table(&scope, &named))?;
    refuse_system(&table)?;
    let Some(key) = table.foreign_keys.iter().find(|key| key.name == name) else {
        let (code, problem) = match constraint_of(&scope.snapshot, &table, name) {
            Some(_) => (SqlState::WRONG_OBJECT_TYPE, "is not a foreign key constraint"),
            None => (SqlState::UNDEFINED_OBJECT, "does not exist"),
        };
        let message = format!("constraint \"{name}\" of relation \"{}\" {problem}", table.name);
        return Err(SqlError::new(code, message));
    };
    let on = Subject::constraint(table.id, name);
    if context.deferred().is_some_and(|it| it.suspects.contains_key(&on)) {
        let message =
            format!("cannot ALTER TABLE \"{}\" because it has pending trigger events", table.name);
        return Err(SqlError::new(SqlState::OBJECT_IN_USE, message));
    }
    lock_rows(context, &*txn, [table.as_ref()]).await?;
    change_table(context, &*txn, &table, TableInfo::clone(&table)).await?;
    set_deferral(context, &table, key, deferral)
}

/// Refuses a foreign key whose values cannot be found among those that it refers to.
pub(super) fn check_types(
    own: &TableInfo,
    parent: &TableInfo,
    key: &ForeignKey,
) -> Result<(), SqlError> {
    for (column, referred) in
        own.positions_of(&key.columns).zip(parent.positions_of(&key.parent_columns))
    {
        let (column, referred) = (&own.columns[column], &parent.columns[referred]);
        if !fit(column.pg_type, referred.pg_type) {
            let message = format!("foreign key constraint \"{}\" cannot be implemented", key.name);
            return Err(SqlError::new(SqlState::DATATYPE_MISMATCH, message).detail(format!(
                "Key columns \"{}\" and \"{}\" are of incompatible types: {} and {}.",
                column.name, referred.name, column.pg_type, referred.pg_type
            )));
        }
    }
    Ok(())
}

/// Adds a foreign key to a table's description, in the order of their names.
fn add(table: &mut TableInfo, key: ForeignKey) -> Result<(), SqlError> {
    let checks = table.checks.iter().map(|check| &check.name);
    if checks.chain(table.foreign_keys.iter().map(|key| &key.name)).any(|name| *name == key.name) {
        let message =
            format!("constraint \"{}\" for relation \"{}\" already exists", key.name, table.name);
        return Err(SqlError::new(SqlState::DUPLICATE_OBJECT, message));
    }
    table.foreign_keys.push(key);
    table.foreign_keys.sort_by(|one, other| one.name.cmp(&other.name));
    if table.checks.len() + table.foreign_keys.len() > MAX_CHECKS {
        let message =
            format!("tables can have at most {MAX_CHECKS} CHECK and FOREIGN KEY constraints");
        return Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message));
    }
    Ok(())
}

/// Whether a primary key or a unique index, but for those that are `gone`, has just these columns.
fn is_unique(
    snapshot: &CatalogSnapshot,
    table: &TableInfo,
    columns: &[u32],
    gone: &[Arc<TableInfo>],
) -> bool {
    let key: Vec<u32> = table.primary_key.iter().map(|&at| table.columns[at].id).collect();
    let stays = |index: &&Arc<TableInfo>| {
        snapshot.computed(index.id).is_none() && !gone.iter().any(|other| other.id == index.id)
    };
    same(&key, columns)
        || snapshot.indexes_of(table.id).filter(stays).any(|index| is_unique_on(index, columns))
}

/// Whether a foreign key refers to what nothing but these indexes makes unique.
pub(super) fn rests_on(
    snapshot: &CatalogSnapshot,
    key: &ForeignKey,
    indexes: &[Arc<TableInfo>],
) -> bool {
    let parent = snapshot.table_by_id(key.parent);
    parent.is_some_and(|parent| !is_unique(snapshot, parent, &key.parent_columns, indexes))
}

/// The table that is referred to, its row in the catalog locked; none if that is `own` itself.
pub(super) async fn lock_parent(
    context: &StatementContext,
    txn: &dyn Transaction,
    new: &NewReference<'_>,
    own: &TableInfo,
) -> Result<Option<Arc<TableInfo>>, SqlError> {
    let parent = new.parent(&context.scope(), own)?;
    if let Some(parent) = &parent {
        table_locks::lock(context, parent, TableMode::ShareRowExclusive).await?;
    }
    lock_rows(context, txn, parent.as_deref()).await?;
    Ok(parent)
}

fn same(key: &[u32], columns: &[u32]) -> bool {
    key.len() == columns.len()
        && columns.iter().all(|column| key.contains(column))
        && key.iter().all(|column| columns.contains(column))
}

pub(super) fn is_unique_on(index: &TableInfo, columns: &[u32]) -> bool {
    let indexed: Vec<u32> = index.indexed_columns().map(|column| column.id).collect();
    index.index.is_some_and(|info| info.unique && info.ready) && same(&indexed, columns)
}

/// Whether values of one type are found among those of the other: they are the same in keys, or integers, of
/// which those that the other can't hold are found nowhere.
fn fit(own: PgType, parent: PgType) -> bool {
    let is_integer = |of| matches!(of, PgType::Int2 | PgType::Int4 | PgType::Int8);
    match own {
        _ if own == PgType::UnboundedNumeric || parent == PgType::UnboundedNumeric => {
            parent == PgType::UnboundedNumeric
                && (own == parent || is_integer(own) || matches!(own, PgType::Numeric { .. }))
        }
        _ if is_integer(own) => is_integer(parent),
        PgType::Numeric { .. } => own == parent,
        _ => key_type(own).is_some() && key_type(own) == key_type(parent),
    }
}

fn action(action: Option<ast::ReferentialAction>) -> ReferentialAction {
    match action {
        None | Some(ast::ReferentialAction::NoAction) => ReferentialAction::NoAction,
        Some(ast::ReferentialAction::Restrict) => ReferentialAction::Restrict,
        Some(ast::ReferentialAction::Cascade) => ReferentialAction::Cascade,
        Some(ast::ReferentialAction::SetNull) => ReferentialAction::SetNull,
        Some(ast::ReferentialAction::SetDefault) => ReferentialAction::SetDefault,
    }
}
