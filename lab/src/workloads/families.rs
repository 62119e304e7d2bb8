//! Rows that lie inside other rows: parents that know how many children they have.
//!
//! A child needs its parent, and a parent with children can't go (`INTERLEAVE IN PARENT`, which clients
//! see as a foreign key). Whoever adds children or takes them away changes the parent's number in the
//! same transaction, so both tables must always agree, wherever tablets are split.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};

use async_trait::async_trait;
use serde::{Deserialize, Serialize};

use super::recorder::{Failure, UNIQUE_VIOLATION, Workload, below, commit};
use crate::checkers::{Isolation, Level};
use crate::client::{Client, ClientError, Environment};
use crate::histories::{Operation, Status};

/// What a transaction did.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Step {
    /// A family got a child.
    Add {
        /// The family.
        family: u64,
        /// The child.
        child: u64,
    },
    /// A family lost all children, and then perhaps the parent.
    Clear(u64),
    /// A parent was to go alone, or a child to come without one; whether it did.
    Alone(bool),
    /// Families were looked at.
    Look(BTreeMap<u64, Family>),
}

/// A parent and children as somebody found them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Family {
    /// How many children there are, says the parent; `None` if there is no parent.
    pub says: Option<u64>,
    /// The children.
    pub children: BTreeSet<u64>,
}

/// Families that never have a parent are numbered from here on.
const NOBODY: u64 = 1_000_000;

/// The workload, shared by its clients.
#[derive(Debug)]
pub struct Families {
    families: u64,
    children: AtomicU64,
}

impl Families {
    /// So many families.
    #[must_use]
    pub fn new(families: u64) -> Self {
        Self { families: families.max(1), children: AtomicU64::default() }
    }
}

async fn add(client: &mut dyn Client, family: u64, child: u64) -> Result<(), ClientError> {
    client.execute("BEGIN").await?;
    let more = format!("UPDATE parents SET n = n + 1 WHERE p = {family}");
    if client.execute(&more).await?.tag == "UPDATE 0" {
        client.execute(&format!("INSERT INTO parents VALUES ({family}, 1)")).await?;
    }
    client.execute(&format!("INSERT INTO children VALUES ({family}, {child})")).await.map(drop)
}

async fn clear(client: &mut dyn Client, family: u64, parent: bool) -> Result<(), ClientError> {
    client.execute("BEGIN").await?;
    client.execute(&format!("DELETE FROM children WHERE p = {family}")).await?;
    let parent = if parent { "DELETE FROM parents" } else { "UPDATE parents SET n = 0" };
    client.execute(&format!("{parent} WHERE p = {family}")).await.map(drop)
}

async fn look(
    client: &mut dyn Client,
    from: u64,
    to: u64,
) -> Result<BTreeMap<u64, Family>, ClientError> {
    let among = format!("WHERE p BETWEEN {from} AND {to}");
    let sql = format!(
        "SELECT p, n, -1 FROM parents {among} UNION ALL SELECT p, -1, c FROM children {among}"
    );
    let mut families: BTreeMap<u64, Family> = BTreeMap::new();
    for [family, says, child] in client.execute(&sql).await?.numbers::<i64, 3>()? {
        let family = families.entry(family.unsigned_abs()).or_default();
        match u64::try_from(child) {
            Ok(child) => drop(family.children.insert(child)),
            Err(_) => family.says = u64::try_from(says).ok(),
        }
    }
    Ok(families)
}

#[async_trait]
impl Workload for Families {
    type Value = Step;

    fn name(&self) -> &'static str {
        "families"
    }

    fn needs(&self) -> Isolation {
        Isolation::Snapshot
    }

    /// Two clients can both find that a row is missing, and insert it.
    fn provokes(&self, sqlstate: &str, isolation: Isolation) -> bool {
        sqlstate == UNIQUE_VIOLATION && isolation < Isolation::Serializable
    }

    fn schema(&self) -> Vec<String> {
        let inside = "INTERLEAVE IN PARENT parents";
        vec![
            "CREATE TABLE parents (p int PRIMARY KEY, n bigint NOT NULL)".to_owned(),
            format!("CREATE TABLE children (p int, c int, PRIMARY KEY (p, c)) {inside}"),
        ]
    }

    fn splits(&self) -> Vec<(String, u64)> {
        (1..self.families).map(|family| ("parents".to_owned(), family)).collect()
    }

    async fn operate(
        &self,
        client: &mut dyn Client,
        environment: &dyn Environment,
    ) -> (Step, Result<(), Failure>) {
        let family = below(environment, self.families);
        let (step, done) = match below(environment, 10) {
            0..4 => {
                let child = self.children.fetch_add(1, Ordering::Relaxed);
                (Step::Add { family, child }, add(client, family, child).await)
            }
            4 => {
                let parent = below(environment, 2) == 0;
                (Step::Clear(family), clear(client, family, parent).await)
            }
            5 => {
                let insert = format!("INSERT INTO children VALUES ({}, 0)", NOBODY + family);
                let delete = format!("DELETE FROM parents WHERE p = {family} AND n > 0");
                let alone = [insert, delete][usize::from(below(environment, 2) == 0)].clone();
                return match client.execute(&alone).await {
                    Ok(reply) => (Step::Alone(reply.tag != "DELETE 0"), Ok(())),
                    Err(error) if error.sqlstate == "23503" => (Step::Alone(false), Ok(())),
                    Err(error) => (Step::Alone(false), Err(error.into())),
                };
            }
            _ => {
                let last = family + below(environment, self.families - family);
                return match look(client, family, last).await {
                    Ok(families) => (Step::Look(families), Ok(())),
                    Err(error) => (Step::Look(BTreeMap::new()), Err(error.into())),
                };
            }
        };
        match done {
            Ok(()) => (step, commit(client).await),
            Err(error) => (step, Err(Failure::before_commit(error))),
        }
    }

    async fn look(&self, client: &mut dyn Client) -> Result<Step, ClientError> {
        look(client, 0, 2 * NOBODY).await.map(Step::Look)
    }

    fn judge(&self, history: &[Operation<Step>], _: Level) -> Vec<String> {
        judge(history)
    }
}

/// Families that can't be, and children that are missing in the end.
fn judge(history: &[Operation<Step>]) -> Vec<String> {
    let mut wrong = Vec::new();
    let mut end = None;
    for (line, operation) in (1..).zip(history) {
        if operation.status != Status::Ok {
            continue;
        }
        match &operation.value {
            Step::Alone(true) => wrong.push(format!("line {line}: a child has no parent")),
            Step::Look(families) => {
                for (number, family) in families {
                    if family.says != Some(family.children.len() as u64) {
                        wrong.push(format!("line {line}: family {number} is {family:?}"));
                    }
                }
                end = Some(families);
            }
            _ => {}
        }
    }
    // It may have been cleared after the child came.
    let cleared = |family: u64, added: &Operation<Step>| {
        history.iter().any(|other| {
            let clears = other.value == Step::Clear(family) && other.status != Status::Failed;
            clears && (other.status == Status::Unknown || other.completed >= added.invoked)
        })
    };
    for added in history.iter().filter(|operation| operation.status == Status::Ok) {
        let (Step::Add { family, child }, Some(end)) = (&added.value, end) else { continue };
        let there = end.get(family).is_some_and(|family| family.children.contains(child));
        if !there && !cleared(*family, added) {
            wrong.push(format!("child {child} of family {family} is missing at the end"));
        }
    }
    wrong
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fake::Chance;
    use crate::fake::Story;
    use crate::fake::operation;

    /// Families that grow and are cleared, and somebody who looks at one or at all.
    fn happened(chance: &mut Chance) -> Vec<Operation<Step>> {
        let (mut story, mut families) = (Story::new(1 + chance.below(9)), BTreeMap::new());
        for child in 0..chance.below(60) {
            let (number, (status, happens)) = (chance.below(3), chance.outcome());
            let step = match chance.below(5) {
                0..3 => {
                    if happens {
                        let family: &mut Family = families.entry(number).or_default();
                        family.says = Some(family.says.unwrap_or(0) + 1);
                        family.children.insert(child);
                    }
                    Step::Add { family: number, child }
                }
                3 => {
                    let emptied = Family { says: Some(0), children: BTreeSet::new() };
                    if happens && families.remove(&number).is_some() && chance.below(2) == 0 {
                        families.insert(number, emptied);
                    }
                    Step::Clear(number)
                }
                _ => Step::Look(families.clone()),
            };
            story.tell(chance, status, step);
        }
        let mut history = story.end();
        history.push(operation(0, 99, 99, Status::Ok, Step::Look(families)));
        history
    }

    #[test]
    fn what_happened_is_accepted() {
        for seed in 0..4_000 {
            let history = happened(&mut Chance(seed));
            assert_eq!(judge(&history), [""; 0], "seed {seed}: {history:?}");
        }
    }

    fn seen(family: u64, says: Option<u64>, children: &[u64]) -> Step {
        let family = (family, Family { says, children: children.iter().copied().collect() });
        Step::Look(BTreeMap::from([family]))
    }

    #[test]
    fn parents_and_children_agree() {
        let ok = |value| operation(0, 0, 1, Status::Ok, value);
        assert_eq!(judge(&[ok(seen(1, Some(2), &[3, 4])), ok(Step::Alone(false))]), [""; 0]);
        for step in [seen(1, Some(1), &[]), seen(1, None, &[7]), Step::Alone(true)] {
            assert_eq!(judge(&[ok(step)]).len(), 1);
        }
    }

    #[test]
    fn a_child_stays_until_its_family_is_cleared() {
        let add = operation(0, 2, 3, Status::Ok, Step::Add { family: 1, child: 5 });
        let end = operation(0, 9, 10, Status::Ok, seen(1, Some(0), &[]));
        let with = |from, to, status| {
            let clear = operation(1, from, to, status, Step::Clear(1));
            judge(&[clear, add.clone(), end.clone()]).len()
        };
        assert_eq!(with(4, 5, Status::Ok), 0);
        assert_eq!(with(0, 1, Status::Unknown), 0);
        assert_eq!(with(0, 1, Status::Ok), 1);
        assert_eq!(with(4, 5, Status::Failed), 1);
    }
}
