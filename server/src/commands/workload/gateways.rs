//! Connects TPC-C's terminals near their warehouses.

use std::collections::BTreeSet;

use meridian_lab::benchmarks::Terminal;
use meridian_server_harness::clients::conninfo;
use tokio_postgres::Config;

/// The first node of the demo.
pub(super) const DEFAULT_URL: &str = "postgres://127.0.0.1:5433/meridian";

/// The nodes for the terminals of the warehouses, in turn: those of `given`, or else all nodes of the demo, in the
/// order in which `init` has placed the warehouses.
pub(super) async fn choose(
    given: &[Config],
    session: &mut dyn Terminal,
    warehouses: u64,
) -> Vec<Config> {
    let sql =
        format!("SELECT region, sql_address FROM meridian.nodes ORDER BY node LIMIT {warehouses}");
    let nodes = session.execute(&sql).await.unwrap_or_default().rows;
    let regions: BTreeSet<_> = nodes.iter().map(|node| &node[0]).collect();
    let addresses: Vec<_> = nodes.iter().filter_map(|node| node[1].as_deref()).collect();
    if regions.len() <= given.len().max(1) {
        return given.to_vec();
    }
    if given.is_empty()
        && addresses.len() == nodes.len()
        && addresses.iter().all(|it| it.starts_with("127.0.0.1:"))
    {
        eprintln!("each terminal connects near its warehouse: {}", addresses.join(", "));
        return addresses
            .iter()
            .filter_map(|it| conninfo::parse(&format!("postgres://{it}/meridian")).ok())
            .collect();
    }
    eprintln!(
        "warning: some terminals are far from their warehouse; give --url these nodes in this order: {}",
        addresses.join(", ")
    );
    given.to_vec()
}
