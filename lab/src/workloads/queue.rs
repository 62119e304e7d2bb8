//! A job queue whose workers poll with `FOR UPDATE SKIP LOCKED`. No job may be lost or run twice.
//!
//! A job's state counts up: 1 when it is inserted, and 2 when a worker has taken it.

use std::sync::atomic::{AtomicU64, Ordering};

use async_trait::async_trait;

use super::increments::{self, Increments};
use super::recorder::{Failure, Workload, below, commit_after};
use crate::checkers::{Isolation, Level};
use crate::client::{Client, ClientError, Environment};
use crate::histories::Operation;

/// The jobs of a slot are numbered from `slot * JOBS` on.
const JOBS: u64 = 1_000_000;

#[derive(Debug)]
pub(super) struct Queue {
    slots: u64,
    next_job: AtomicU64,
}

impl Queue {
    pub fn new(slots: u64) -> Self {
        Self { slots, next_job: AtomicU64::default() }
    }
}

/// Takes up to two jobs in a transaction that stays open. Returns their ids and new states.
async fn take(
    client: &mut dyn Client,
    environment: &dyn Environment,
) -> Result<Vec<[u64; 2]>, ClientError> {
    let limit = 1 + below(environment, 2);
    let poll = format!(
        "SELECT id FROM lab_jobs WHERE state = 1 ORDER BY id LIMIT {limit} FOR UPDATE SKIP LOCKED"
    );
    let update = |ids: &str| {
        format!("UPDATE lab_jobs SET state = 2 WHERE id IN ({ids}) RETURNING id, state")
    };
    client.execute("BEGIN").await?;
    let sql = match below(environment, 3) {
        0 => update(&poll),
        1 => format!("WITH polled AS ({poll}) {}", update("SELECT id FROM polled")),
        _ => {
            let rows = client.execute(&poll).await?.rows;
            let ids: Vec<_> = rows.into_iter().flatten().flatten().collect();
            if ids.is_empty() {
                return Ok(Vec::new());
            }
            update(&ids.join(", "))
        }
    };
    client.execute(&sql).await?.numbers()
}

#[async_trait]
impl Workload for Queue {
    type Value = Increments;

    fn name(&self) -> &'static str {
        "queue"
    }

    fn needs(&self) -> Isolation {
        Isolation::ReadCommitted
    }

    fn schema(&self) -> Vec<String> {
        vec!["CREATE TABLE lab_jobs (id int PRIMARY KEY, state int NOT NULL)".to_owned()]
    }

    fn splits(&self) -> Vec<(String, u64)> {
        (1..self.slots).map(|slot| ("lab_jobs".to_owned(), slot * JOBS)).collect()
    }

    async fn operate(
        &self,
        client: &mut dyn Client,
        environment: &dyn Environment,
    ) -> (Increments, Result<(), Failure>) {
        let mut done = Increments::default();
        let result = if below(environment, 2) == 0 {
            let number = self.next_job.fetch_add(1, Ordering::Relaxed);
            let id = number % self.slots * JOBS + number / self.slots;
            let sql = format!("INSERT INTO lab_jobs VALUES ({id}, 1) RETURNING state");
            done.run(client, id, &sql).await.map(drop).map_err(Failure::from)
        } else {
            let taken = take(client, environment).await;
            done.rows.extend(taken.iter().flatten().map(|[id, state]| (*id, Some(*state))));
            commit_after(taken.map(drop), client).await
        };
        (done, result)
    }

    async fn look(&self, client: &mut dyn Client) -> Result<Increments, ClientError> {
        Increments::totals(client, "SELECT id, state FROM lab_jobs").await
    }

    fn judge(&self, history: &[Operation<Increments>], level: Level) -> Vec<String> {
        increments::violations(history, level)
    }
}
