//! Rows whose primary keys change, often into another tablet, while other clients increment them.
//!
//! Clients find a row by a column that never changes. A statement that has waited for a row must follow
//! it to its new key, so every UPDATE changes exactly one row, and every snapshot has each row once.

use std::sync::atomic::{AtomicU64, Ordering};

use async_trait::async_trait;

use super::increments::{self, Increments};
use super::recorder::{Failure, Workload, below, commit_after};
use crate::checkers::{Isolation, Level};
use crate::client::{Client, ClientError, Environment};
use crate::histories::Operation;

const SLOTS: u64 = 3;
/// The keys of a slot are numbered from `slot * KEYS` on.
const KEYS: u64 = 1_000_000;

#[derive(Debug)]
pub(super) struct Moves {
    items: u64,
    has_index: bool,
    next_key: AtomicU64,
}

impl Moves {
    pub fn new(items: u64, has_index: bool) -> Self {
        Self { items, has_index, next_key: AtomicU64::new(items) }
    }

    /// Reads all rows or increments one, which may move to a new key or back to its first one.
    async fn statement(
        &self,
        client: &mut dyn Client,
        environment: &dyn Environment,
        done: &mut Increments,
    ) -> Result<(), ClientError> {
        let item = below(environment, self.items);
        let key = match below(environment, 8) {
            0 => {
                let reply = client.execute("SELECT item FROM lab_moves ORDER BY item").await?;
                let items = reply.numbers::<u64, 1>()?.concat();
                if !items.iter().copied().eq(0..self.items) {
                    done.wrong.push(format!("a snapshot has the items {items:?}"));
                }
                return Ok(());
            }
            1 => format!(", k = {item}"),
            2 | 3 => {
                let number = self.next_key.fetch_add(1, Ordering::Relaxed);
                format!(", k = {}", number % SLOTS * KEYS + number)
            }
            _ => String::new(),
        };
        let sql = format!("UPDATE lab_moves SET v = v + 1{key} WHERE item = {item} RETURNING v");
        done.run(client, item, &sql).await.map(drop)
    }
}

#[async_trait]
impl Workload for Moves {
    type Value = Increments;

    fn name(&self) -> &'static str {
        "moves"
    }

    fn needs(&self) -> Isolation {
        Isolation::ReadCommitted
    }

    fn schema(&self) -> Vec<String> {
        let (unique, last) = (if self.has_index { " UNIQUE" } else { "" }, self.items - 1);
        vec![
            format!(
                "CREATE TABLE lab_moves (k int PRIMARY KEY, item int{unique}, v bigint NOT NULL)"
            ),
            format!(
                "INSERT INTO lab_moves SELECT k, k AS item, 0 FROM generate_series(0, {last}) k"
            ),
        ]
    }

    fn splits(&self) -> Vec<(String, u64)> {
        (1..SLOTS).map(|slot| ("lab_moves".to_owned(), slot * KEYS)).collect()
    }

    async fn operate(
        &self,
        client: &mut dyn Client,
        environment: &dyn Environment,
    ) -> (Increments, Result<(), Failure>) {
        let mut done = Increments::default();
        let result = if below(environment, 2) == 0 {
            self.statement(client, environment, &mut done).await.map_err(Failure::from)
        } else {
            let work = async {
                client.execute("BEGIN").await?;
                self.statement(client, environment, &mut done).await?;
                self.statement(client, environment, &mut done).await
            };
            commit_after(work.await, client).await
        };
        (done, result)
    }

    async fn look(&self, client: &mut dyn Client) -> Result<Increments, ClientError> {
        Increments::totals(client, "SELECT item, v FROM lab_moves").await
    }

    fn judge(&self, history: &[Operation<Increments>], level: Level) -> Vec<String> {
        increments::violations(history, level)
    }
}
