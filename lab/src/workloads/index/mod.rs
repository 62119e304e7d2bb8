//! A table, an index of it, and another table that is kept by hand as if it were one.
//!
//! Whoever changes a row takes its old entry out of the table by hand and puts a new one in, in one
//! transaction and usually in other tablets; of the real index, the database does the same. So every
//! snapshot has exactly one entry for each row, with its value, in either; and where somebody sees
//! another picture, a transaction was seen by halves.

mod checker;

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};

use async_trait::async_trait;
use serde::{Deserialize, Serialize};

use super::recorder::{Failure, Workload, below, block, commit};
use crate::checkers::{Isolation, Level};
use crate::client::{Client, ClientError, Environment, Reply};
use crate::histories::Operation;

/// Rows, each a key and its value.
type Rows = BTreeSet<(u64, u64)>;

/// What a transaction did.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Step {
    /// A row got another value, which no row ever had.
    Change {
        /// The row.
        key: u64,
        /// Its old value, if it was learned.
        old: Option<u64>,
        /// Its new value.
        new: u64,
    },
    /// All rows, and what the index says of them.
    Look(Rows, Rows),
}

/// The values of a slot are numbered from `slot * VALUES` on.
const VALUES: u64 = 1_000_000;

/// The workload, shared by its clients.
#[derive(Debug)]
pub struct Index {
    rows: u64,
    slots: u64,
    changes: AtomicU64,
}

impl Index {
    /// So many rows, and an index whose entries take turns with the slots. The rows have their own
    /// keys as values in the beginning.
    #[must_use]
    pub fn new(rows: u64, slots: u64) -> Self {
        let rows = rows.max(1);
        Self { rows, slots: slots.max(1), changes: AtomicU64::new(rows) }
    }

    /// Changes a row and its entry; `old` is learned on the way.
    async fn change(
        client: &mut dyn Client,
        lock: &str,
        (key, new): (u64, u64),
        old: &mut Option<u64>,
    ) -> Result<(), ClientError> {
        client.execute("BEGIN").await?;
        let select = format!("SELECT v FROM items WHERE k = {key}{lock}");
        let [[value]] = client.execute(&select).await?.numbers()?[..] else {
            return Err(ClientError::new("XX001", &format!("item {key} isn't there once")));
        };
        *old = Some(value);
        client.execute(&format!("UPDATE items SET v = {new} WHERE k = {key}")).await?;
        let delete = format!("DELETE FROM items_by_value WHERE v = {value} AND k = {key}");
        client.execute(&delete).await?;
        client.execute(&format!("INSERT INTO items_by_value VALUES ({new}, {key})")).await?;
        Ok(())
    }
}

/// Reads a table and its index: in one statement, joined, or one after the other.
async fn compare(client: &mut dyn Client, way: u64) -> Result<(Rows, Rows), Failure> {
    let table = "SELECT k, v FROM items".to_owned();
    let index = "SELECT k, v FROM items_by_value".to_owned();
    if way == 0 {
        let sql = "SELECT i.k, i.v, x.v FROM items i JOIN items_by_value x ON x.k = i.k";
        let rows = client.execute(sql).await?.numbers()?;
        return Ok(rows
            .into_iter()
            .map(|[key, value, entry]| ((key, value), (key, entry)))
            .unzip());
    }
    if way >= 4 {
        // The condition has the second part read the index, which has both columns.
        let sql = "SELECT 0, k, v FROM items UNION ALL SELECT 1, k, v FROM items WHERE v >= 0";
        return apart(&client.execute(sql).await?);
    }
    if way == 1 {
        let sql = "SELECT 0, k, v FROM items UNION ALL SELECT 1, k, v FROM items_by_value";
        return apart(&client.execute(sql).await?);
    }
    let begin = if way == 2 { "BEGIN" } else { "BEGIN READ ONLY" };
    let replies = block(client, begin, &[index, table]).await?;
    let rows = |reply: &Reply| {
        reply.numbers().map(|rows| rows.into_iter().map(|[key, value]| (key, value)).collect())
    };
    Ok((rows(&replies[1])?, rows(&replies[0])?))
}

/// The rows of a table and of its index, told apart by their first column.
fn apart(reply: &Reply) -> Result<(Rows, Rows), Failure> {
    let rows = reply.numbers::<u64, 3>()?;
    let part = |wanted| {
        let rows = rows.iter().filter(move |[table, ..]| *table == wanted);
        rows.map(|[_, key, value]| (*key, *value)).collect()
    };
    Ok((part(0), part(1)))
}

#[async_trait]
impl Workload for Index {
    type Value = Step;

    fn name(&self) -> &'static str {
        "index"
    }

    fn needs(&self) -> Isolation {
        Isolation::Snapshot
    }

    fn schema(&self) -> Vec<String> {
        let rows: Vec<_> = (0..self.rows).map(|key| format!("({key}, {key})")).collect();
        let rows = rows.join(", ");
        vec![
            "CREATE TABLE items (k int PRIMARY KEY, v int NOT NULL)".to_owned(),
            "CREATE TABLE items_by_value (v int, k int, PRIMARY KEY (v, k))".to_owned(),
            "CREATE UNIQUE INDEX items_value ON items (v)".to_owned(),
            format!("INSERT INTO items VALUES {rows}"),
            format!("INSERT INTO items_by_value VALUES {rows}"),
        ]
    }

    fn splits(&self) -> Vec<(String, u64)> {
        let middle = (self.rows > 1).then(|| ("items".to_owned(), self.rows / 2));
        let slots = (1..self.slots).map(|slot| ("items_by_value".to_owned(), slot * VALUES));
        middle.into_iter().chain(slots).collect()
    }

    async fn operate(
        &self,
        client: &mut dyn Client,
        environment: &dyn Environment,
    ) -> (Step, Result<(), Failure>) {
        if below(environment, 2) == 0 {
            return match compare(client, below(environment, 6)).await {
                Ok((table, index)) => (Step::Look(table, index), Ok(())),
                Err(failure) => (Step::Look(Rows::new(), Rows::new()), Err(failure)),
            };
        }
        let number = self.changes.fetch_add(1, Ordering::Relaxed);
        let new = number % self.slots * VALUES + number;
        let key = below(environment, self.rows);
        let lock = if below(environment, 2) == 0 { " FOR UPDATE" } else { "" };
        let mut old = None;
        let done = match Self::change(client, lock, (key, new), &mut old).await {
            Ok(()) => commit(client).await,
            Err(error) => Err(Failure::before_commit(error)),
        };
        (Step::Change { key, old, new }, done)
    }

    async fn look(&self, client: &mut dyn Client) -> Result<Step, ClientError> {
        let (table, index) = compare(client, 1).await.map_err(|failure| failure.error)?;
        Ok(Step::Look(table, index))
    }

    fn judge(&self, history: &[Operation<Step>], _: Level) -> Vec<String> {
        checker::judge(history, self.rows)
    }
}
