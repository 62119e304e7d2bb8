//! The security labels by which a dump records placement and interleaving ([`Layout`]).

use std::collections::BTreeMap;

use meridian_sql_catalog::{Layout, SYSTEM_SCHEMA, TableInfo, codec};
use meridian_sql_types::SqlError;
use meridian_storage::TabletId;
use meridian_txn::{PlacementChange, table_range};

use super::{Row, catalog_oid, user_tables};
use crate::error_mapping::txn_error;
use crate::system::pg_catalog::definition::Definition;
use crate::system::pg_catalog::state::CatalogState;
use crate::tablets::Tablets;

/// Unlike the other catalogs, it needs to ask the cluster for its rows.
pub(crate) const RELATION: &str = "pg_seclabels";

/// The options in which the placement of a table's first tablet differs from that of a new table.
async fn placement(
    tablets: &dyn Tablets,
    table: &TableInfo,
) -> Result<BTreeMap<String, String>, SqlError> {
    let (range, mut options) = (table_range(table.id), BTreeMap::new());
    let all = tablets.tablets(&range).await.map_err(|error| txn_error(&error))?;
    let Some(own) = all.into_iter().next().map(|tablet| tablet.placement) else {
        return Ok(options);
    };
    let default = tablets.new_tablet(
        TabletId::new(0),
        range,
        codec::root_key(table),
        PlacementChange::default(),
    );
    let default = default.map_err(|error| txn_error(&error))?.placement;
    let list = |regions: &[String]| {
        format!(
            "{{{}}}",
            regions.iter().map(|region| format!("{region:?}")).collect::<Vec<_>>().join(",")
        )
    };
    let mut set = |name: &str, value: Option<String>| {
        options.extend(value.map(|value| (name.to_owned(), value)));
    };
    set("voters", (own.voters != default.voters).then(|| own.voters.to_string()));
    set("regions", (own.regions != default.regions).then(|| list(&own.regions)));
    set("locality", own.is_global().then(|| "global".to_owned()));
    set(
        "read_only",
        (own.read_only != default.read_only && !own.is_global()).then(|| list(&own.read_only)),
    );
    set(
        "leader_region",
        own.leader_region.filter(|region| default.leader_region.as_ref() != Some(region)),
    );
    Ok(options)
}

pub(in crate::system::pg_catalog) async fn rows(
    world: &CatalogState,
    definition: &Definition,
) -> Result<Vec<Row>, SqlError> {
    let mut rows = Vec::new();
    let parent = |of: &TableInfo| {
        world.snapshot.parent(of).map(|own| (own.schema.clone(), own.name.clone()))
    };
    for table in user_tables(world).filter(|table| !table.is_system()).collect::<Vec<_>>() {
        let indexes = world
            .snapshot
            .indexes_of(table.id)
            .filter_map(|index| Some((index.name.clone(), parent(index)?)))
            .collect();
        let mut layout = Layout { parent: parent(table), indexes, ..Layout::default() };
        if let Some(tablets) = world.tablets.as_deref().filter(|_| table.interleaved.is_none()) {
            layout.placement = placement(tablets, table).await?;
        }
        if layout != Layout::default() {
            rows.push(definition.row([
                ("objoid", table.oid().into()),
                ("classoid", catalog_oid("pg_class").into()),
                ("objsubid", 0.into()),
                ("objtype", "table".into()),
                ("objnamespace", world.namespace_oid(&table.schema).into()),
                ("objname", world.regclass_name(table.oid()).into()),
                ("provider", SYSTEM_SCHEMA.into()),
                ("label", serde_json::to_string(&layout).ok().into()),
            ]));
        }
    }
    Ok(rows)
}
