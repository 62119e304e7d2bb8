//! Foreign keys and unique constraints, which must hold at every isolation level.
//!
//! Clients delete parents while others insert children or move them there, and children compete for
//! names. A slot has one current parent, and clients go on to the next once it is deleted, so an orphan
//! stays until the end of the run.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};

use async_trait::async_trait;
use serde::Serialize;

use super::recorder::{Failure, UNIQUE_VIOLATION, Workload, below, block, one_of};
use crate::checkers::{Isolation, Level};
use crate::client::{Client, ClientError, Environment};
use crate::histories::Operation;

const FOREIGN_KEY_VIOLATION: &str = "23503";
/// The ids of the second slot begin here.
const SECOND_SLOT: u64 = 1_000_000;

#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Step {
    /// The statements of a transaction.
    Write(Vec<String>),
    /// The violations in a snapshot of both tables.
    Audit(Vec<String>),
}

#[derive(Debug)]
pub(super) struct References {
    on_delete: &'static str,
    /// The current parent of each slot.
    parents: [AtomicU64; 2],
    next_child: AtomicU64,
}

impl References {
    pub fn new(seed: u64) -> Self {
        let on_delete = match seed % 3 {
            0 => "NO ACTION",
            1 => "CASCADE",
            _ => "SET NULL",
        };
        let parents = [0, SECOND_SLOT].map(AtomicU64::new);
        Self { on_delete, parents, next_child: AtomicU64::new(1) }
    }

    fn replace_parent(&self, parent: u64) -> Vec<String> {
        let children = format!("DELETE FROM lab_children WHERE parent = {parent}");
        let replace = [
            format!("DELETE FROM lab_parents WHERE id = {parent}"),
            format!("INSERT INTO lab_parents VALUES ({}, 0) ON CONFLICT DO NOTHING", parent + 1),
        ];
        (self.on_delete == "NO ACTION").then_some(children).into_iter().chain(replace).collect()
    }

    fn add_child(&self, environment: &dyn Environment, parent: u64) -> Vec<String> {
        let number = self.next_child.fetch_add(1, Ordering::Relaxed);
        let [id, previous] = [number, number - 1].map(|it| it % 2 * SECOND_SLOT + it / 2);
        // Two of three children want the same name.
        let name = number * 2 / 3;
        let insert = format!("INSERT INTO lab_children VALUES ({id}, {parent}, {name})");
        match below(environment, 5) {
            0 => vec![format!(
                "UPDATE lab_children SET parent = {parent}, name = {name} WHERE id = {previous}"
            )],
            1 => vec![format!("{insert} ON CONFLICT (name) DO UPDATE SET parent = {parent}")],
            2 => vec![insert, format!("UPDATE lab_parents SET v = v + 1 WHERE id = {parent}")],
            _ => vec![insert],
        }
    }
}

/// Checks rows of a parent's id and a child's name. A parent's own row has the name -1, and a child
/// without a reference has the parent -1.
fn violations(rows: &[[i64; 2]]) -> Vec<String> {
    let (parents, children): (Vec<_>, Vec<_>) =
        rows.iter().copied().partition(|[_, name]| *name < 0);
    let (mut names, mut violations) = (BTreeSet::new(), Vec::new());
    for [parent, name] in children {
        if parent >= 0 && !parents.contains(&[parent, -1]) {
            violations.push(format!("the child named {name} has lost its parent {parent}"));
        }
        if !names.insert(name) {
            violations.push(format!("two children are named {name}"));
        }
    }
    violations
}

#[async_trait]
impl Workload for References {
    type Value = Step;

    fn name(&self) -> &'static str {
        "references"
    }

    fn needs(&self) -> Isolation {
        Isolation::ReadCommitted
    }

    fn provokes(&self, sqlstate: &str, _: Isolation) -> bool {
        [FOREIGN_KEY_VIOLATION, UNIQUE_VIOLATION].contains(&sqlstate)
    }

    fn schema(&self) -> Vec<String> {
        let parent = format!("parent int REFERENCES lab_parents ON DELETE {}", self.on_delete);
        vec![
            "CREATE TABLE lab_parents (id int PRIMARY KEY, v int NOT NULL)".to_owned(),
            format!("CREATE TABLE lab_children (id int PRIMARY KEY, {parent}, name int UNIQUE)"),
            format!("INSERT INTO lab_parents VALUES (0, 0), ({SECOND_SLOT}, 0)"),
        ]
    }

    fn splits(&self) -> Vec<(String, u64)> {
        ["lab_parents", "lab_children"].map(|table| (table.to_owned(), SECOND_SLOT)).into()
    }

    async fn operate(
        &self,
        client: &mut dyn Client,
        environment: &dyn Environment,
    ) -> (Step, Result<(), Failure>) {
        if below(environment, 5) == 0 {
            return match self.look(client).await {
                Ok(audit) => (audit, Ok(())),
                Err(error) => (Step::Audit(Vec::new()), Err(error.into())),
            };
        }
        let slot = one_of(environment, &self.parents.each_ref());
        let (parent, replaces) = (slot.load(Ordering::Relaxed), below(environment, 3) == 0);
        let statements = if replaces {
            self.replace_parent(parent)
        } else {
            self.add_child(environment, parent)
        };
        let result = match statements.as_slice() {
            [sql] if below(environment, 2) == 0 => {
                client.execute(sql).await.map(drop).map_err(Failure::from)
            }
            all => block(client, "BEGIN", all).await.map(drop),
        };
        if replaces && result.is_ok() {
            slot.fetch_max(parent + 1, Ordering::Relaxed);
        }
        (Step::Write(statements), result)
    }

    async fn look(&self, client: &mut dyn Client) -> Result<Step, ClientError> {
        let sql = "SELECT id, -1 FROM lab_parents \
                   UNION ALL SELECT coalesce(parent, -1), name FROM lab_children";
        Ok(Step::Audit(violations(&client.execute(sql).await?.numbers()?)))
    }

    fn judge(&self, history: &[Operation<Step>], _: Level) -> Vec<String> {
        let found = history.iter().flat_map(|operation| match &operation.value {
            Step::Audit(violations) => violations.as_slice(),
            Step::Write(_) => &[],
        });
        found.cloned().collect::<BTreeSet<_>>().into_iter().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn orphans_and_duplicates_are_found() {
        assert_eq!(violations(&[[0, -1], [0, 5], [-1, 6]]), [""; 0]);
        let expected = ["the child named 5 has lost its parent 1", "two children are named 5"];
        assert_eq!(violations(&[[0, -1], [0, 5], [1, 5]]), expected);
    }
}
