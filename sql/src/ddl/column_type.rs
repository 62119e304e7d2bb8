//! ALTER COLUMN ... TYPE, and the user types and generation expressions of columns.

use std::sync::Arc;

use datafusion::sql::sqlparser::ast::{
    self, AlterColumnOperation, AlterTableOperation, ColumnOption, DataType, Expr, Ident,
};
use meridian_sql_catalog::{
    CatalogSnapshot, ColumnInfo, OwnedBy, Property, PropertyKey, Subject, TableInfo,
};
use meridian_sql_parser::{build, fold, quote_identifier};
use meridian_sql_types::{PgType, SqlError, SqlState, assign};
use meridian_txn::Mode;

use super::alter::{change_column, current, first_row, position, select_from};
use super::columns::{check_defaults, check_key};
use super::rebuild::{Rebuild, rebuild};
use super::stored_text::{has_column, mentions};
use super::{
    alter_sequence, constraints, foreign_keys, properties, sequence, transaction, user_types,
};
use crate::context::StatementContext;
use crate::plan::Scope;
use crate::plan::stored::{columns_of, stored_type};
use crate::rewrite::dialect::{MAX_PRECISION, with_precision, without_precision};

/// The type in which a column of this declared type is stored.
pub(super) fn stored_as(scope: &Scope, data_type: &DataType) -> Result<PgType, SqlError> {
    let data_type = &without_precision(data_type).0;
    let named = scope.type_named(data_type)?;
    if scope.user_type(data_type).is_some() {
        Ok(named)
    } else {
        PgType::column_from_sql(data_type)
    }
}

/// The type that a column of a table or view was declared with.
pub(super) fn declared(catalog: &CatalogSnapshot, relation: u64, column: &ColumnInfo) -> DataType {
    match catalog.column_type(relation, column.id) {
        Some(own) => build::user_type(own.oid()),
        None => with_precision(column.pg_type, catalog.time_precision(relation, column.id)),
    }
}

/// Records a column's precision and user type, or that it has none.
async fn record_type(
    context: &mut StatementContext,
    table: u64,
    column: u32,
    data_type: &DataType,
) -> Result<(), SqlError> {
    let (txn, digits) = (transaction(context)?, without_precision(data_type).1);
    if digits != context.catalog().time_precision(table, column) {
        let key = PropertyKey::document(Subject::column(table, column));
        properties::change(context, &*txn, key, digits.map(Property::time_precision))?;
    }
    let Some(own) = context.scope().user_type(data_type).cloned() else {
        return properties::remove(
            context,
            &*txn,
            table,
            |_, own| matches!(own, Property::ColumnType(id, _) if *id == column),
        );
    };
    user_types::lock(context, &*txn, &own, Mode::Shared).await?;
    properties::set(
        context,
        &*txn,
        Subject::column(table, column),
        Property::ColumnType(column, own.id),
    )
}

fn generation(definition: &ast::ColumnDef) -> Option<&Expr> {
    definition.options.iter().find_map(|option| match &option.option {
        ColumnOption::Generated { generation_expr, .. } => generation_expr.as_ref(),
        _ => None,
    })
}

/// Records the user types and generation expressions of new columns, which are the table's last visible
/// ones. Returns whether one of them has a value to compute or check.
pub(super) async fn record(
    context: &mut StatementContext,
    table: &TableInfo,
    definitions: &[ast::ColumnDef],
) -> Result<bool, SqlError> {
    let (txn, scope, mut computes) = (transaction(context)?, context.scope(), false);
    let columns = || table.columns[table.shown() - definitions.len()..].iter().zip(definitions);
    let mut generated: Vec<_> =
        columns().filter(|(_, own)| generation(own).is_some()).map(|(column, _)| column).collect();
    generated.extend(
        table
            .columns
            .iter()
            .filter(|column| scope.snapshot.generation(table.id, column.id).is_some()),
    );
    for (column, definition) in columns() {
        record_type(context, table.id, column.id, &definition.data_type).await?;
        computes |=
            scope.user_type(&definition.data_type).is_some_and(|own| own.domain().is_some());
        let Some(expr) = generation(definition) else { continue };
        let text = scope.stored_text(expr, &columns_of(table)?)?;
        if let Some(other) = generated.iter().find(|other| has_column(expr, &other.name)) {
            let message = format!(
                "cannot use generated column \"{}\" in column generation expression",
                other.name
            );
            return Err(SqlError::new(SqlState::INVALID_OBJECT_DEFINITION, message));
        }
        let own = stored_type(&scope, table, expr, "generation expression")?;
        if !matches!(expr, Expr::Value(_)) {
            assign::check(own, column.pg_type, &column.name)?;
        }
        properties::set(
            context,
            &*txn,
            Subject::column(table.id, column.id),
            Property::Generated(column.id, text),
        )?;
        computes = true;
    }
    Ok(computes)
}

/// Whether the stored values of one type are those of the other as well.
fn is_wider(from: PgType, to: PgType) -> bool {
    let text = |of| match of {
        PgType::Varchar(Some(length)) => Some(u64::from(length)),
        PgType::Text | PgType::Varchar(None) => Some(u64::MAX),
        _ => None,
    };
    match (from, to) {
        (from, to) if from == to => true,
        (PgType::Int2, PgType::Int4 | PgType::Int8) | (PgType::Int4, PgType::Int8) => true,
        (from, to) => text(from).zip(text(to)).is_some_and(|(from, to)| from <= to),
    }
}

fn check_unused(scope: &Scope, table: &TableInfo, position: usize) -> Result<(), SqlError> {
    let column = &table.columns[position];
    if let Some(view) = scope.snapshot.views_using(table.id, Some(column.id)).first() {
        let detail =
            format!("rule _RETURN on view {} depends on column \"{}\"", view.name, column.name);
        return Err(SqlError::unsupported("cannot alter type of a column used by a view or rule")
            .detail(detail));
    }
    if let Some(trigger) = super::trigger::using_column(&scope.snapshot, table, column.id).first() {
        let detail = format!(
            "trigger {} on table {} depends on column \"{}\"",
            trigger.name, table.name, column.name
        );
        return Err(SqlError::unsupported(
            "cannot alter type of a column used in a trigger definition",
        )
        .detail(detail));
    }
    if scope
        .snapshot
        .generated(table.id)
        .any(|(_, text)| mentions(&scope.snapshot, text, &column.name))
    {
        return Err(SqlError::unsupported(
            "cannot alter type of a column used by a generated column",
        ));
    }
    Ok(())
}

/// One ALTER COLUMN ... TYPE.
pub(super) struct TypeChange<'a> {
    column: &'a Ident,
    data_type: &'a DataType,
    using: Option<&'a Expr>,
}

/// The changes of type with which a list of clauses begins, up to the second one of a column. They
/// are made together, so keys need to be unique only after all of them.
pub(super) fn leading_changes(operations: &[AlterTableOperation]) -> Vec<TypeChange<'_>> {
    let mut changes: Vec<TypeChange<'_>> = Vec::new();
    for operation in operations {
        match operation {
            AlterTableOperation::AlterColumn {
                column_name,
                op: AlterColumnOperation::SetDataType { data_type, using, .. },
            } if changes.iter().all(|other| fold(other.column) != fold(column_name)) => {
                changes.push(TypeChange { column: column_name, data_type, using: using.as_ref() });
            }
            _ => break,
        }
    }
    changes
}

/// USING must see the values from before the statement, so it cannot name a column that earlier
/// clauses have converted.
pub(super) fn check_order(mut operations: &[AlterTableOperation]) -> Result<(), SqlError> {
    let mut changed: Vec<String> = Vec::new();
    while !operations.is_empty() {
        let changes = leading_changes(operations);
        let is_used = |name: &&String| {
            changes.iter().filter_map(|it| it.using).any(|it| has_column(it, name))
        };
        if let Some(name) = changed.iter().find(is_used) {
            return Err(SqlError::unsupported(format!(
                "USING with column \"{name}\", whose type the same statement changes, is not supported"
            ))
            .hint("Put the changes of type next to each other."));
        }
        changed.extend(changes.iter().map(|it| fold(it.column)));
        operations = &operations[changes.len().max(1)..];
    }
    Ok(())
}

/// Changes the types of columns, and returns the table's id then. Only wider types need no copy of the rows.
pub(super) async fn alter(
    context: &mut StatementContext,
    table: &Arc<TableInfo>,
    changes: &[TypeChange<'_>],
) -> Result<u64, SqlError> {
    let (scope, mut how) = (context.scope(), Rebuild::of(table));
    let is_computed = |index: &Arc<TableInfo>| scope.snapshot.computed(index.id).is_some();
    let mut in_place = !scope.snapshot.indexes_of(table.id).any(is_computed);
    for TypeChange { column, data_type, using } in changes {
        let position = position(table, column)?;
        let (column, to) = (&table.columns[position], stored_as(&scope, data_type)?);
        check_unused(&scope, table, position)?;
        if using.is_none() && assign::check(column.pg_type, to, &column.name).is_err() {
            let message =
                format!("column \"{}\" cannot be cast automatically to type {to}", column.name);
            return Err(SqlError::new(SqlState::DATATYPE_MISMATCH, message).hint(format!(
                "You might need to specify \"USING {}::{to}\".",
                quote_identifier(&column.name)
            )));
        }
        if using.is_some() && scope.snapshot.generation(table.id, column.id).is_some() {
            let message = "cannot specify USING when altering type of generated column";
            return Err(SqlError::new(SqlState::INVALID_COLUMN_DEFINITION, message));
        }
        if let Some((old, OwnedBy::Always | OwnedBy::ByDefault)) =
            scope.snapshot.sequence_of(table.id, column.id)
        {
            sequence::replace(
                context,
                &*transaction(context)?,
                old,
                alter_sequence::changed(old, to, &[])?,
            )?;
        }
        let [before, after] =
            [scope.snapshot.time_precision(table.id, column.id), without_precision(data_type).1]
                .map(|digits| digits.unwrap_or(MAX_PRECISION));
        in_place &= using.is_none() && is_wider(column.pg_type, to) && before <= after;
        how.new.columns[position].pg_type = to;
        check_defaults(&scope, &mut how.new.columns[position..=position])?;
        let own = || Expr::Identifier(Ident::with_quote('"', &column.name));
        let mut value = using.cloned().unwrap_or_else(own);
        if after < MAX_PRECISION {
            value = build::cast(value, DataType::clone(data_type));
        }
        how.converted.push((position, value));
    }
    let columns: Vec<_> =
        how.converted.iter().map(|(at, _)| (*at, how.new.columns[*at].clone())).collect();
    for ((position, column), change) in columns.iter().zip(changes) {
        if in_place {
            let now = current(context, table.id)?;
            change_column(context, &now, *position, |it| it.pg_type = column.pg_type).await?;
        }
        record_type(context, table.id, column.id, change.data_type).await?;
    }
    let mut id = table.id;
    if !in_place {
        check_key(&how.new)?;
        id = rebuild(context, table, how).await?;
        for (_, column) in &columns {
            validate(context, id, column.id).await?;
        }
    }
    for ((_, column), TypeChange { data_type, .. }) in columns.iter().zip(changes) {
        if scope.user_type(data_type).is_some() {
            let cast =
                build::cast(build::column(&table.name, &column.name), DataType::clone(data_type));
            first_row(
                context,
                select_from(table, None, vec![build::call("count", vec![cast])], []),
            )
            .await?;
        }
    }
    Ok(id)
}

/// Checks the constraints on a column whose values have changed.
async fn validate(context: &mut StatementContext, table: u64, column: u32) -> Result<(), SqlError> {
    let (table, snapshot) = (current(context, table)?, context.catalog());
    for check in &table.checks {
        constraints::validate_check(
            context,
            &table,
            &check.name,
            &snapshot.expression(&check.expression)?,
        )
        .await?;
    }
    let own = table
        .foreign_keys
        .iter()
        .filter(|key| key.columns.contains(&column))
        .map(|key| (&table, key));
    let others =
        snapshot.references_to(table.id).filter(|(_, key)| key.parent_columns.contains(&column));
    for (child, key) in own.chain(others).collect::<Vec<_>>() {
        let parent = current(context, key.parent)?;
        foreign_keys::check_types(child, &parent, key)?;
        constraints::validate_reference(context, child, &parent, key).await?;
        if let Some(mut deferred) = context.deferred().filter(|_| child.id == table.id) {
            deferred.suspects.remove(&Subject::constraint(child.id, &key.name));
        }
    }
    Ok(())
}
