//! Collects statistics automatically, for the tables that this gateway has changed substantially.
//!
//! It never aborts a transaction. The rows are counted without locks, and the result is stored only if
//! the table's definition can be locked at once; otherwise the next round tries again.

use std::sync::{Arc, Weak};
use std::time::Duration;

use meridian_sql_catalog::{statistics_row, store};
use meridian_sql_types::SqlError;
use meridian_truetime::{Env, EnvironmentExt};
use meridian_txn::{Mode, Wait};

use super::analyze::count;
use crate::context::StatementContext;
use crate::error_mapping::txn_error;
use crate::plan::Resources;
use crate::tablets::catalog_keys::in_database;

/// Between two rounds; PostgreSQL's default for `autovacuum_naptime`.
const INTERVAL: Duration = Duration::from_mins(1);

/// Runs for as long as the engine lives.
pub(crate) async fn run(resources: Weak<Resources>, env: Env) {
    loop {
        env.sleep(INTERVAL).await;
        let Some(resources) = resources.upgrade() else { return };
        let counts = &resources.write_counts;
        let caches = resources.catalog.all();
        let catalogs: Vec<_> = caches.iter().map(|cache| cache.snapshot()).collect();
        for table in counts.stale(&catalogs) {
            let Some(place) = catalogs.iter().position(|own| own.table_by_id(table).is_some())
            else {
                continue;
            };
            let written = counts.take(table);
            if let Err(error) = analyze(&resources, caches[place].database(), table).await {
                tracing::debug!(table, %error, "could not collect statistics");
                counts.add(table, written);
            }
        }
    }
}

async fn analyze(resources: &Arc<Resources>, database: u64, table: u64) -> Result<(), SqlError> {
    let context = StatementContext::in_database(resources, database)?;
    context.refresh(context.high_water().get()).await?;
    let Some(info) = context.catalog().table_by_id(table).cloned() else { return Ok(()) };
    let (key, row) = statistics_row(table, &count(&context, &info).await?)?;
    let (txn, at_once) =
        (in_database(&context.begin_alone(None), database), Wait::For(Duration::ZERO));
    // DROP TABLE takes this lock too, and removes the statistics.
    let definition = txn.get(vec![store::table_row_key(&info)?], Mode::Update, at_once).await;
    if definition.map_err(|error| txn_error(&error))?.iter().all(Option::is_none) {
        return Ok(());
    }
    txn.put(key, row);
    txn.set_wait(at_once);
    let at = txn.commit().await.map_err(|error| txn_error(&error))?;
    context.catalog_cache().including(at).await.map(drop)
}
