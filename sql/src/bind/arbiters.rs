//! Finds the unique indexes that the target of ON CONFLICT stands for.

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::sync::Arc;

use datafusion::sql::sqlparser::ast::{self, BinaryOperator, Expr};
use meridian_sql_catalog::{CatalogSnapshot, ColumnInfo, IndexInfo, TableInfo};
use meridian_sql_parser::walk::visit_expressions_mut;
use meridian_sql_parser::{build, conflict_target, fold, quote_identifier};
use meridian_sql_types::{SqlError, SqlState};

use super::{Arbiter, target};

/// A text that is the same for expressions which differ only in parentheses, quotes, the case of names,
/// or the casts that a dump adds to literals and columns.
fn canonical(mut expr: Expr) -> String {
    let _: ControlFlow<()> = visit_expressions_mut(&mut expr, |expr| {
        match expr {
            Expr::Nested(inner) => *expr = build::take(inner),
            Expr::Cast { expr: inner, data_type, .. }
                if *data_type == ast::DataType::Text || matches!(**inner, Expr::Value(_)) =>
            {
                *expr = build::take(inner);
            }
            Expr::BinaryOp { .. } | Expr::UnaryOp { .. } => {
                *expr = Expr::Nested(Box::new(build::take(expr)));
            }
            Expr::Function(call) => {
                call.name = vec![ast::Ident::new(call.name.to_string().to_lowercase())].into();
            }
            _ => {
                if let Some(name) = build::column_name(expr) {
                    *expr = Expr::Identifier(ast::Ident::new(quote_identifier(&name)));
                }
            }
        }
        ControlFlow::Continue(())
    });
    expr.to_string()
}

/// The conditions that AND joins.
fn conditions(expr: Expr) -> BTreeSet<String> {
    match expr {
        Expr::Nested(inner) => conditions(*inner),
        Expr::BinaryOp { left, op: BinaryOperator::And, right } => {
            &conditions(*left) | &conditions(*right)
        }
        other => BTreeSet::from([canonical(other)]),
    }
}

/// Whether an index has just these keys, and a predicate that the given conditions include.
fn is_meant(
    snapshot: &CatalogSnapshot,
    index: &TableInfo,
    keys: &BTreeSet<String>,
    given: &BTreeSet<String>,
) -> bool {
    let computed = snapshot.computed(index.id).cloned().unwrap_or_default();
    let key =
        |column: &ColumnInfo| match computed.expressions.iter().find(|(id, _)| *id == column.id) {
            Some((_, text)) => snapshot.expression(text).map_or_default(canonical),
            None => quote_identifier(&column.name),
        };
    index.indexed_columns().map(key).collect::<BTreeSet<_>>() == *keys
        && computed.predicate.is_none_or(|text| {
            snapshot.expression(&text).is_ok_and(|own| conditions(own).is_subset(given))
        })
}

/// The arbiters that a statement names; all of them where it names none and nothing is done.
pub(super) fn arbiters(
    snapshot: &CatalogSnapshot,
    table: &TableInfo,
    on: &ast::OnConflict,
) -> Result<Vec<Arbiter>, SqlError> {
    let has_key = table.shown() == table.columns.len();
    let unique: Vec<_> = snapshot
        .indexes_of(table.id)
        .filter_map(|index| Some((index, index.index.filter(|info| info.unique && info.ready)?)))
        .collect();
    match &on.conflict_target {
        Some(ast::ConflictTarget::Columns(names)) => {
            let (keys, predicate) = conflict_target::read(names)?;
            for key in &keys {
                if let Expr::Identifier(name) = key {
                    target::column(table, name)?;
                }
            }
            let keys: BTreeSet<String> = keys.into_iter().map(canonical).collect();
            if has_key
                && keys
                    == table.key_columns().map(|column| quote_identifier(&column.name)).collect()
            {
                return Ok(vec![Arbiter::PrimaryKey]);
            }
            let given = predicate.map_or_default(conditions);
            if let Some((index, _)) =
                unique.iter().find(|(index, _)| is_meant(snapshot, index, &keys, &given))
            {
                return Ok(vec![Arbiter::Index(index.id)]);
            }
            let message =
                "there is no unique or exclusion constraint matching the ON CONFLICT specification";
            Err(SqlError::new(SqlState::INVALID_COLUMN_REFERENCE, message))
        }
        Some(ast::ConflictTarget::OnConstraint(name)) => {
            let name = fold(target::last_ident(name)?);
            if has_key && name == snapshot.primary_key_name(table) {
                return Ok(vec![Arbiter::PrimaryKey]);
            }
            let same = |(index, info): &&(&Arc<TableInfo>, IndexInfo)| {
                info.constraint && index.name == name
            };
            if let Some((index, _)) = unique.iter().find(same) {
                return Ok(vec![Arbiter::Index(index.id)]);
            }
            let message =
                format!("constraint \"{name}\" for table \"{}\" does not exist", table.name);
            Err(SqlError::new(SqlState::UNDEFINED_OBJECT, message))
        }
        None if snapshot
            .indexes_of(table.id)
            .filter_map(|index| index.index)
            .any(|info| info.constraint && !info.unique) =>
        {
            let message = "ON CONFLICT does not support deferrable unique constraints as arbiters";
            Err(SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message))
        }
        None if matches!(on.action, ast::OnConflictAction::DoNothing) => {
            let indexes = unique.iter().map(|(index, _)| Arbiter::Index(index.id));
            Ok(std::iter::once(Arbiter::PrimaryKey).chain(indexes).collect())
        }
        None => Err(SqlError::syntax(
            "ON CONFLICT DO UPDATE requires inference specification or constraint name",
        )
        .hint("For example, ON CONFLICT (column_name).")),
    }
}
