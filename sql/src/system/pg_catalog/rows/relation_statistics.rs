//! The `pg_stat_` and `pg_statio_` views of tables and indexes. Meridian keeps none of their counters,
//! so those are NULL.

use meridian_sql_catalog::TableInfo;

use super::{CatalogState, Definition, Relation, Row};

fn is_listed(definition: &Definition, table: &TableInfo) -> bool {
    !(table.is_system() && definition.name.contains("_user_"))
}

fn of_table(definition: &Definition, table: &TableInfo) -> Row {
    definition.row([
        ("relid", table.oid().into()),
        ("schemaname", (&table.schema).into()),
        ("relname", (&table.name).into()),
    ])
}

pub(super) fn tables(state: &CatalogState, definition: &Definition) -> Vec<Row> {
    let row = |table: &TableInfo| {
        let mut row = of_table(definition, table);
        if definition.name.starts_with("pg_stat_") {
            definition.set(&mut row, [("n_live_tup", state.rows_of(table.id).into())]);
        }
        row
    };
    super::user_tables(state).filter(|table| is_listed(definition, table)).map(row).collect()
}

pub(super) fn indexes(state: &CatalogState, definition: &Definition) -> Vec<Row> {
    let keys = state.keyed_tables().map(|table| (table, Relation::PrimaryKey(table)));
    let all = keys.chain(state.indexes().map(|(index, table, _)| (table, Relation::Index(index))));
    let row = |(table, index): (&TableInfo, Relation<'_>)| {
        let mut row = of_table(definition, table);
        definition.set(
            &mut row,
            [("indexrelid", index.oid().into()), ("indexrelname", state.name_of(index).into())],
        );
        row
    };
    all.filter(|(table, _)| is_listed(definition, table)).map(row).collect()
}
