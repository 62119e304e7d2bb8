//! ALTER COLUMN ... TYPE, and the user types and generation expressions of columns.

use std::sync::Arc;

use datafusion::sql::sqlparser::ast::{
    self, AlterColumnOperation, AlterTableOperation, ColumnOption, DataType, Expr, Ident,
};
use meridian_sql_catalog::{OwnedBy, Property, Subject, TableInfo};
use meridian_sql_parser::{fold, parse_expression, quote_identifier};
use meridian_sql_types::{PgType, SqlError, SqlState, assign};
use meridian_txn::Mode;

use super::alter::{change_column, current, first_row, full_name};
use super::columns::{check_defaults, check_key};
use super::rebuild::{Rebuild, rebuild};
use super::stored_text::mentions;
use super::{
    alter_sequence, constraints, foreign_keys, properties, sequence, transaction, user_types,
};
use crate::context::StatementContext;
use crate::plan::Scope;
use crate::plan::compiled::stored::stored_type;

/// The type in which a column of this declared type is stored.
pub(super) fn stored_as(scope: &Scope, data_type: &DataType) -> Result<PgType, SqlError> {
    let named = scope.type_named(data_type)?;
    if scope.user_type(data_type).is_some() {
        Ok(named)
    } else {
        PgType::column_from_sql(data_type)
    }
}

/// The default of a column that has none of its own: that of its domain.
pub(super) fn domain_default(scope: &Scope, data_type: &DataType) -> Option<String> {
    scope.user_type(data_type)?.domain()?.default.clone()
}

/// Records a column's user type, or that it has none.
async fn record_type(
    context: &mut StatementContext,
    table: u64,
    column: u32,
    data_type: &DataType,
) -> Result<(), SqlError> {
    let txn = transaction(context)?;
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
        let text = scope.stored_text(expr)?;
        if let Some(other) = generated.iter().find(|other| mentions(&text, &other.name)) {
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
    if scope.snapshot.generated(table.id).any(|(_, text)| mentions(text, &column.name)) {
        return Err(SqlError::unsupported(
            "cannot alter type of a column used by a generated column",
        ));
    }
    Ok(())
}

/// The clauses of ALTER TABLE run one after the other, but USING must see the values from before all of them.
pub(super) fn check_order(operations: &[AlterTableOperation]) -> Result<(), SqlError> {
    let mut changed: Vec<String> = Vec::new();
    for operation in operations {
        let AlterTableOperation::AlterColumn {
            column_name,
            op: AlterColumnOperation::SetDataType { using, .. },
        } = operation
        else {
            continue;
        };
        if let Some(name) = changed
            .iter()
            .find(|name| using.as_ref().is_some_and(|using| mentions(&using.to_string(), name)))
        {
            return Err(SqlError::unsupported(format!(
                "USING with column \"{name}\", whose type the same statement changes, is not supported"
            )));
        }
        changed.push(fold(column_name));
    }
    Ok(())
}

/// Changes a column's type, and returns the table's id then. Only a wider type needs no copy of the rows.
pub(super) async fn alter(
    context: &mut StatementContext,
    table: &Arc<TableInfo>,
    position: usize,
    data_type: &DataType,
    using: Option<&Expr>,
) -> Result<u64, SqlError> {
    let (scope, column) = (context.scope(), &table.columns[position]);
    let to = stored_as(&scope, data_type)?;
    check_unused(&scope, table, position)?;
    if using.is_none() && assign::check(column.pg_type, to, &column.name).is_err() {
        let message =
            format!("column \"{}\" cannot be cast automatically to type {to}", column.name);
        return Err(SqlError::new(SqlState::DATATYPE_MISMATCH, message).hint(format!(
            "You might need to specify \"USING {}::{to}\".",
            quote_identifier(&column.name)
        )));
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
    let is_computed = |index: &Arc<TableInfo>| scope.snapshot.computed(index.id).is_some();
    let in_place = using.is_none()
        && is_wider(column.pg_type, to)
        && !scope.snapshot.indexes_of(table.id).any(is_computed);
    let mut how = Rebuild::of(table);
    how.new.columns[position].pg_type = to;
    check_defaults(&scope, &mut how.new.columns[position..=position])?;
    let id = if in_place {
        change_column(context, table, position, |column| column.pg_type = to).await?;
        record_type(context, table.id, column.id, data_type).await?;
        table.id
    } else {
        check_key(&how.new)?;
        record_type(context, table.id, column.id, data_type).await?;
        let own = || Expr::Identifier(Ident::with_quote('"', &column.name));
        how.converted = Some((position, using.cloned().unwrap_or_else(own)));
        let id = rebuild(context, table, how).await?;
        validate(context, id, column.id).await?;
        id
    };
    if scope.user_type(data_type).is_some() {
        first_row(
            context,
            &format!(
                "SELECT count({}::{data_type}) FROM {}",
                quote_identifier(&column.name),
                full_name(table)
            ),
        )
        .await?;
    }
    Ok(id)
}

/// Checks the constraints on a column whose values have changed.
async fn validate(context: &StatementContext, table: u64, column: u32) -> Result<(), SqlError> {
    let (table, snapshot) = (current(context, table)?, context.catalog());
    for check in &table.checks {
        constraints::validate_check(
            context,
            &table,
            &check.name,
            &parse_expression(&check.expression)?,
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
