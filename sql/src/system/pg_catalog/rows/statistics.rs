//! `pg_stat_statements`

use meridian_txn::waits::Cause;

use super::{CatalogState, Definition, Row};
use crate::statement_statistics::{Entry, Key, millis};
use crate::system::pg_catalog::owners::role_oid;

pub(super) fn rows(state: &CatalogState, definition: &Definition) -> Vec<Row> {
    let databases = state.databases();
    let row = |(key, entry): (Key, Entry)| {
        let (_, database, _) = databases.iter().find(|(id, ..)| *id == key.database)?;
        let is_shown = state.authority.iter().all(|it| it.inherits(&key.user));
        let query = if is_shown { &entry.text } else { "<insufficient privilege>" };
        let mut row = definition.row([
            ("userid", role_oid(&key.user).into()),
            ("dbid", (*database).into()),
            ("toplevel", true.into()),
            ("queryid", is_shown.then_some(key.fingerprint.cast_signed()).into()),
            ("query", query.to_owned().into()),
            ("plans", 0_i64.into()),
            ("calls", entry.calls.cast_signed().into()),
            ("total_exec_time", millis(entry.total).into()),
            ("min_exec_time", millis(entry.min).into()),
            ("max_exec_time", millis(entry.max).into()),
            ("mean_exec_time", entry.mean().into()),
            ("stddev_exec_time", entry.deviation().into()),
            ("rows", entry.rows.cast_signed().into()),
            ("cross_region_round_trips", entry.waits.round_trips().cast_signed().into()),
        ]);
        for statistic in ["total", "min", "max", "mean", "stddev"] {
            definition.set(&mut row, [(&format!("{statistic}_plan_time"), 0.0_f64.into())]);
        }
        for cause in Cause::ALL {
            definition.set(
                &mut row,
                [(&format!("{}_time", cause.name()), millis(entry.waits.of(*cause)).into())],
            );
        }
        Some(row)
    };
    state.statistics.entries().into_iter().filter_map(row).collect()
}
