//! Elements that are inserted, some deleted, and looked for by predicates over several tablets.
//!
//! Each element is inserted once, and deleted for good. So it isn't there, then it is, then it is no
//! more, and every reader finds it in one of these states. None may be lost, appear from nowhere or
//! come back; and two that were inserted together are never seen apart.
//!
//! Who reads by a predicate reads rows that aren't there as well: a lock on rows, or a snapshot per
//! tablet, isn't enough. It is Jepsen's set test with deletions and with predicates.

mod checker;

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};

use async_trait::async_trait;
use serde::{Deserialize, Serialize};

use super::recorder::{Failure, Workload, below};
use crate::checkers::{Isolation, Level};
use crate::client::{Client, ClientError, Environment};
use crate::histories::Operation;

/// Elements that a reader looks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Predicate {
    /// Those from one number to another, both included.
    Between(u64, u64),
    /// Those of an owner.
    Owner(u64),
}

/// How many owners there are: an element's is what is left when it is divided by that.
const OWNERS: u64 = 3;

impl Predicate {
    fn holds(self, element: u64) -> bool {
        match self {
            Self::Between(from, to) => (from..=to).contains(&element),
            Self::Owner(owner) => element % OWNERS == owner,
        }
    }

    fn sql(self) -> String {
        match self {
            Self::Between(from, to) => format!("k BETWEEN {from} AND {to}"),
            Self::Owner(owner) => format!("owner = {owner}"),
        }
    }
}

/// What a transaction did.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Step {
    /// Elements were inserted, all or none.
    Insert(Vec<u64>),
    /// One was deleted; or it wasn't there, if that was learned.
    Delete(u64, bool),
    /// Elements were looked for; those that were found.
    Read(Predicate, BTreeSet<u64>),
    /// They were only counted.
    Count(Predicate, u64),
}

/// The elements of a slot are numbered from `slot * ELEMENTS` on.
const ELEMENTS: u64 = 1_000_000;

/// The workload, shared by its clients.
#[derive(Debug)]
pub struct Sets {
    slots: u64,
    begun: AtomicU64,
}

impl Sets {
    /// Elements that take turns with so many slots.
    #[must_use]
    pub fn new(slots: u64) -> Self {
        Self { slots: slots.max(1), begun: AtomicU64::default() }
    }

    fn element(&self, number: u64) -> u64 {
        number % self.slots * ELEMENTS + number / self.slots
    }

    fn predicate(&self, environment: &dyn Environment) -> Predicate {
        if below(environment, 2) == 0 {
            return Predicate::Owner(below(environment, OWNERS));
        }
        let first = below(environment, self.slots);
        let last = first + below(environment, self.slots - first);
        let skipped = below(environment, 1 + self.begun.load(Ordering::Relaxed) / self.slots);
        Predicate::Between(first * ELEMENTS + skipped, last * ELEMENTS + ELEMENTS - 1)
    }

    /// Inserts one to three elements, which lie in different slots.
    async fn insert(
        &self,
        client: &mut dyn Client,
        environment: &dyn Environment,
    ) -> (Step, Result<(), Failure>) {
        let count = 1 + below(environment, 3);
        let first = self.begun.fetch_add(count, Ordering::Relaxed);
        let elements: Vec<_> = (first..first + count).map(|number| self.element(number)).collect();
        let rows = elements.iter().map(|element| format!("({element}, {})", element % OWNERS));
        let rows = rows.collect::<Vec<_>>().join(", ");
        let done = client.execute(&format!("INSERT INTO sets VALUES {rows}")).await;
        (Step::Insert(elements), done.map(drop).map_err(Failure::from))
    }
}

async fn read(client: &mut dyn Client, predicate: Predicate) -> Result<BTreeSet<u64>, ClientError> {
    let sql = format!("SELECT k FROM sets WHERE {}", predicate.sql());
    let rows = client.execute(&sql).await?.numbers()?;
    Ok(rows.into_iter().map(|[element]| element).collect())
}

async fn count(client: &mut dyn Client, predicate: Predicate) -> Result<u64, ClientError> {
    let sql = format!("SELECT count(*) FROM sets WHERE {}", predicate.sql());
    let rows = client.execute(&sql).await?.numbers()?;
    Ok(rows.iter().map(|[count]| count).sum())
}

#[async_trait]
impl Workload for Sets {
    type Value = Step;

    fn name(&self) -> &'static str {
        "sets"
    }

    fn needs(&self) -> Isolation {
        Isolation::ReadCommitted
    }

    fn schema(&self) -> Vec<String> {
        vec!["CREATE TABLE sets (k int PRIMARY KEY, owner int NOT NULL)".to_owned()]
    }

    fn splits(&self) -> Vec<(String, u64)> {
        (1..self.slots).map(|slot| ("sets".to_owned(), slot * ELEMENTS)).collect()
    }

    async fn operate(
        &self,
        client: &mut dyn Client,
        environment: &dyn Environment,
    ) -> (Step, Result<(), Failure>) {
        let begun = self.begun.load(Ordering::Relaxed);
        match below(environment, 8) {
            0..3 => self.insert(client, environment).await,
            3 if begun > 0 => {
                let element = self.element(below(environment, begun));
                let done = client.execute(&format!("DELETE FROM sets WHERE k = {element}")).await;
                let there = done.as_ref().is_ok_and(|reply| reply.tag == "DELETE 1");
                (Step::Delete(element, there), done.map(drop).map_err(Failure::from))
            }
            4 => {
                let predicate = self.predicate(environment);
                match count(client, predicate).await {
                    Ok(count) => (Step::Count(predicate, count), Ok(())),
                    Err(error) => (Step::Count(predicate, 0), Err(error.into())),
                }
            }
            _ => {
                let predicate = self.predicate(environment);
                match read(client, predicate).await {
                    Ok(found) => (Step::Read(predicate, found), Ok(())),
                    Err(error) => (Step::Read(predicate, BTreeSet::new()), Err(error.into())),
                }
            }
        }
    }

    async fn look(&self, client: &mut dyn Client) -> Result<Step, ClientError> {
        let all = Predicate::Between(0, self.slots * ELEMENTS);
        Ok(Step::Read(all, read(client, all).await?))
    }

    fn judge(&self, history: &[Operation<Step>], level: Level) -> Vec<String> {
        checker::judge(history, level >= Level::StrictSerializable)
    }
}
