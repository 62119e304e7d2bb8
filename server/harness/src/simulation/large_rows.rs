//! A table of large rows beside the workloads, for runs whose links have a bandwidth.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use meridian_lab::ClientError;

use super::run::{Simulation, is_fault};

pub(super) const SCHEMA: &str = "CREATE TABLE large_rows (id bigint PRIMARY KEY, body text)";
/// The row that must commit once the faults are over. It takes longer than any fixed Raft deadline.
const LAST_ROW: u64 = 4_000_000;
const PATIENCE: Duration = Duration::from_mins(2);

/// A SQL expression for a text that takes about its full size in messages and logs. Its period exceeds the
/// 64 KiB in which the compression of large writes finds repetitions.
#[must_use]
pub fn incompressible_text(bytes: u64) -> String {
    let period = "(SELECT string_agg(md5(n::text), '') FROM generate_series(1, 2100) AS n)";
    format!("left(repeat({period}, {}), {bytes})", bytes.div_ceil(2_100 * 32))
}

/// The ids and sizes of the rows that were acknowledged.
#[derive(Debug, Default)]
pub(super) struct LargeRows(Mutex<Vec<(u64, u64)>>);

impl LargeRows {
    pub async fn insert(&self, sim: &Simulation, bytes: u64) -> Result<(), ClientError> {
        let id = sim.env.random() >> 1;
        let sql = format!("INSERT INTO large_rows VALUES ({id}, {})", incompressible_text(bytes));
        sim.database.ask(&sql, PATIENCE).await.inspect_err(|error| {
            if !is_fault(sim, error) {
                sim.violation(format!("{sql}: {error}"));
            }
        })?;
        self.0.lock().unwrap_or_else(PoisonError::into_inner).push((id, bytes));
        Ok(())
    }

    /// On a healed cluster: a large row commits, and all that were acknowledged are whole.
    pub async fn check(&self, sim: &Simulation) {
        sim.expect("healed, a large row does not commit", self.insert(sim, LAST_ROW).await);
        let acknowledged = self.0.lock().unwrap_or_else(PoisonError::into_inner).clone();
        for (id, bytes) in acknowledged {
            let sql = format!("SELECT length(body) FROM large_rows WHERE id = {id}");
            let Some(reply) = sim.expect(&sql, sim.database.ask(&sql, PATIENCE).await) else {
                continue;
            };
            if reply.rows != [[Some(bytes.to_string())]] {
                sim.violation(format!("the row {id} of {bytes} bytes reads as {:?}", reply.rows));
            }
        }
    }
}
