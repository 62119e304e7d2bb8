//! Binds the predicates and expressions of a table's indexes, so that scans can use those indexes.

use std::sync::Arc;

use datafusion::common::DFSchema;
use datafusion::logical_expr::utils::split_conjunction_owned;
use datafusion::logical_expr::{Expr, ExprSchemable};
use meridian_sql_catalog::TableInfo;
use meridian_sql_types::PgType;

use super::Scope;
use super::stored::{columns_of, with_default_settings};
use crate::exec::scan::ComputedIndex;
use crate::tablets::fragment::strip_qualifiers;

/// The partial indexes of a table and those on expressions. One that cannot be bound is not used.
pub(super) fn of(scope: &Scope, table: &TableInfo) -> Vec<ComputedIndex> {
    let Ok(columns) = columns_of(table) else { return Vec::new() };
    scope
        .snapshot
        .indexes_of(table.id)
        .filter_map(|index| bind(scope, table, &columns, index))
        .collect()
}

fn bind(
    scope: &Scope,
    table: &TableInfo,
    columns: &DFSchema,
    index: &TableInfo,
) -> Option<ComputedIndex> {
    let computed = scope.snapshot.computed(index.id)?;
    let scope = with_default_settings(scope);
    let planned = |text: &str| -> Option<(Expr, PgType)> {
        let analyzed = scope.analyzed(scope.snapshot.expression(text).ok()?, columns, &[]).ok()?;
        let pg_type = PgType::of_field(&analyzed.to_field(columns).ok()?.1);
        Some((strip_qualifiers(&scope.simplified(analyzed, columns).ok()?), pg_type))
    };
    let predicate = match &computed.predicate {
        Some(text) => split_conjunction_owned(planned(text)?.0),
        None => Vec::new(),
    };
    let (mut index, mut expressions) = (index.clone(), Vec::new());
    for (id, text) in &computed.expressions {
        let column = index.columns.iter_mut().find(|column| column.id == *id)?;
        column.name = format!("({text})");
        if table.position(&column.name).is_some() {
            return None;
        }
        let (expr, pg_type) = planned(text)?;
        // Storing a value of another type may have padded or rounded it.
        if is_stored_exactly(pg_type) && expr.any_column_refs() {
            expressions.push((expr, column.name.clone()));
        }
    }
    Some(ComputedIndex { index: Arc::new(index), predicate: predicate.into(), expressions })
}

fn is_stored_exactly(of: PgType) -> bool {
    use PgType::{
        Bool, Bytea, Date, Int2, Int4, Int8, Text, Timestamp, Timestamptz, Uuid, Varchar,
    };
    matches!(
        of,
        Bool | Bytea
            | Date
            | Int2
            | Int4
            | Int8
            | Text
            | Timestamp
            | Timestamptz
            | Uuid
            | Varchar(_)
    )
}
