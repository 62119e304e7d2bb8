//! Restores a table's placement and interleaving from its security label.
//!
//! `pg_dump` knows neither, but it does dump security labels. A table's label is its [`Layout`] in JSON.
//! A restore sets the label while the table is empty and has no primary key. The placement applies at
//! once. The interleaving is kept as a property, and applies when the restore adds the foreign key that
//! stood for it in the dump.

use datafusion::common::TableReference;
use datafusion::sql::sqlparser::ast::{Ident, ObjectName, SqlOption};
use meridian_sql_catalog::{
    CatalogSnapshot, ForeignKey, Layout, OnDelete, Property, ReferentialAction, SYSTEM_SCHEMA,
    Subject, TableInfo,
};
use meridian_sql_parser::{build, fold};
use meridian_sql_types::{SqlError, SqlState};

use super::comment::Found;
use super::create::Place;
use super::options::TableOptions;
use super::rebuild::{Rebuild, rebuild};
use super::{properties, transaction};
use crate::context::StatementContext;

/// SECURITY LABEL ON TABLE.
pub(super) async fn label(
    context: &mut StatementContext,
    provider: Option<&Ident>,
    name: &ObjectName,
    label: Option<&str>,
) -> Result<(), SqlError> {
    let invalid = |message: String| SqlError::new(SqlState::INVALID_PARAMETER_VALUE, message);
    if let Some(other) = provider.map(fold).filter(|own| own != SYSTEM_SCHEMA) {
        return Err(invalid(format!("security label provider \"{other}\" is not loaded")));
    }
    let layout = label.map(serde_json::from_str::<Layout>).transpose();
    let mut layout = layout
        .map_err(|error| invalid("invalid security label".to_owned()).detail(format!("{error}.")))?
        .unwrap_or_default();
    let option = |(key, value): (String, String)| SqlOption::KeyValue {
        key: Ident::new(key),
        value: build::string(&value),
    };
    let options = TableOptions::read(
        &std::mem::take(&mut layout.placement).into_iter().map(option).collect::<Vec<_>>(),
    )?;
    let (txn, found) = (transaction(context)?, Found::of(&context.scope(), name)?);
    found.expect("table", name)?;
    found.lock(context, &*txn).await?;
    let Found::Table(table) = found else { return Ok(()) };
    keep(context, table.id, layout)?;
    if options.placed.is_empty() {
        return Ok(());
    }
    if table.interleaved.is_some() {
        return Err(invalid("an interleaved table has no placement of its own".to_owned()));
    }
    rebuild(
        context,
        &table,
        Rebuild { place: Some(Place::Root(options.placement)), ..Rebuild::of(&table) },
    )
    .await
    .map(drop)
}

/// Stores what is still to be applied.
fn keep(context: &mut StatementContext, table: u64, layout: Layout) -> Result<(), SqlError> {
    let txn = transaction(context)?;
    if layout == Layout::default() {
        return properties::remove(context, &*txn, table, |_, own| {
            matches!(own, Property::Layout(_))
        });
    }
    properties::set(context, &*txn, Subject::relation(table), Property::Layout(layout))
}

/// Interleaves a table in place of a validated foreign key, if its label asks for that. Returns the
/// table's id.
pub(super) async fn interleave(
    context: &mut StatementContext,
    table: u64,
    key: &ForeignKey,
) -> Result<u64, SqlError> {
    let snapshot = context.catalog();
    let (Some(own), Some(parent), Some(layout)) = (
        snapshot.table_by_id(table),
        snapshot.table_by_id(key.parent),
        snapshot.pending_layout(table),
    ) else {
        return Ok(table);
    };
    let key_of =
        |table: &TableInfo| table.key_columns().map(|column| column.id).collect::<Vec<_>>();
    let is_meant = layout.parent == Some((parent.schema.clone(), parent.name.clone()))
        && key.name == own.interleave_name();
    if !(is_meant && key_of(parent) == key.parent_columns && key_of(own).starts_with(&key.columns))
    {
        return Ok(table);
    }
    keep(context, table, Layout { parent: None, ..layout.clone() })?;
    let on_delete = if key.on_delete == ReferentialAction::Cascade {
        OnDelete::Cascade
    } else {
        OnDelete::NoAction
    };
    let mut how = Rebuild { place: Some(Place::below(parent, on_delete)), ..Rebuild::of(own) };
    how.new.foreign_keys.retain(|other| other.name != key.name);
    rebuild(context, own, how).await
}

/// The table that a new index is to be interleaved in, once its own table lies in or below that one.
pub(super) fn take_parent(
    context: &mut StatementContext,
    table: &TableInfo,
    index: &str,
) -> Result<Option<TableReference>, SqlError> {
    let snapshot: &CatalogSnapshot = &context.catalog();
    let Some(mut layout) = snapshot.pending_layout(table.id).cloned() else { return Ok(None) };
    let Some((schema, name)) = layout.indexes.remove(index) else { return Ok(None) };
    let mut above = snapshot.ancestors(table).map(AsRef::as_ref).chain([table]);
    if !above.any(|own| own.schema == schema && own.name == name) {
        return Ok(None);
    }
    keep(context, table.id, layout)?;
    Ok(Some(TableReference::partial(schema, name)))
}
