//! Write skew with a predicate: two transactions look whether there is a row, each finds none, and
//! each inserts one.
//!
//! Neither reads a row that the other writes, for there is none when they look. So locks on rows
//! don't help, and neither does snapshot isolation; it takes locks on the ranges that were looked
//! through. It is the G2 test of Jepsen's, after Adya's example of a predicate-based
//! anti-dependency cycle.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};

use async_trait::async_trait;
use serde::{Deserialize, Serialize};

use super::recorder::{Failure, Workload, commit};
use crate::checkers::Level;
use crate::client::{Client, ClientError, Environment};
use crate::histories;
use crate::histories::{Operation, Status};

/// What a transaction did.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Step {
    /// It wanted to be the first of its pair.
    Claim {
        /// Which pair, and which side of it.
        row: (u64, u64),
        /// Whether it found nobody there, and inserted its row.
        inserted: bool,
    },
    /// It looked for all rows; those that are there.
    Look(BTreeSet<(u64, u64)>),
}

/// The workload, shared by its clients. Whoever begins one after the other is a pair.
#[derive(Debug, Default)]
pub struct WriteSkew {
    begun: AtomicU64,
}

impl WriteSkew {
    async fn claim(client: &mut dyn Client, (pair, side): (u64, u64)) -> Result<bool, ClientError> {
        client.execute("BEGIN").await?;
        for table in 0..2 {
            let sql = format!("SELECT k FROM skew{table} WHERE pair = {pair}");
            if !client.execute(&sql).await?.rows.is_empty() {
                return Ok(false);
            }
        }
        client.execute(&format!("INSERT INTO skew{side} VALUES ({pair}, {side})")).await?;
        Ok(true)
    }
}

#[async_trait]
impl Workload for WriteSkew {
    type Value = Step;

    fn name(&self) -> &'static str {
        "write-skew"
    }

    fn schema(&self) -> Vec<String> {
        let create =
            |table| format!("CREATE TABLE skew{table} (pair int, k int, PRIMARY KEY (pair, k))");
        (0..2).map(create).collect()
    }

    fn splits(&self) -> Vec<(String, u64)> {
        Vec::new()
    }

    async fn operate(
        &self,
        client: &mut dyn Client,
        _: &dyn Environment,
    ) -> (Step, Result<(), Failure>) {
        let number = self.begun.fetch_add(1, Ordering::Relaxed);
        let row = (number / 2, number % 2);
        match Self::claim(client, row).await {
            Ok(inserted) => (Step::Claim { row, inserted }, commit(client).await),
            Err(error) => {
                (Step::Claim { row, inserted: false }, Err(Failure::before_commit(error)))
            }
        }
    }

    async fn look(&self, client: &mut dyn Client) -> Result<Step, ClientError> {
        let sql = "SELECT pair, k FROM skew0 UNION ALL SELECT pair, k FROM skew1";
        let reply = client.execute(sql).await?;
        let number = |cell: &Option<String>| cell.as_deref()?.parse().ok();
        let rows = reply.rows.iter().map(|row| Some((number(&row[0])?, number(&row[1])?)));
        let error = || ClientError::new("XX001", &format!("no pairs: {reply:?}"));
        rows.collect::<Option<_>>().map(Step::Look).ok_or_else(error)
    }

    fn judge(&self, history: &[Operation<Step>], _: Level) -> Vec<String> {
        judge(history)
    }

    /// For the G2 checker of `jepsen.tests.adya`, whose values are independent tuples. There, who comes
    /// too late has failed.
    fn edn(&self, history: &[Operation<Step>]) -> Option<String> {
        let late = |value: &Step| matches!(value, Step::Claim { inserted: false, .. });
        let history = history.iter().cloned().map(|operation| match operation.status {
            Status::Ok if late(&operation.value) => {
                Operation { status: Status::Failed, ..operation }
            }
            _ => operation,
        });
        Some(histories::edn(&history.collect::<Vec<_>>(), |step, _| match step {
            // Ids begin at 1.
            Step::Claim { row: (pair, 0), .. } => {
                Some(("insert", format!("[{pair} [{} nil]]", 2 * pair + 1)))
            }
            Step::Claim { row: (pair, _), .. } => {
                Some(("insert", format!("[{pair} [nil {}]]", 2 * pair + 2)))
            }
            Step::Look(_) => None,
        }))
    }
}

fn judge(history: &[Operation<Step>]) -> Vec<String> {
    let done = history.iter().filter(|operation| operation.status == Status::Ok);
    let (mut acknowledged, mut there) = (BTreeSet::new(), None);
    for operation in done {
        match &operation.value {
            Step::Claim { row, inserted: true } => drop(acknowledged.insert(*row)),
            Step::Claim { .. } => {}
            Step::Look(rows) => there = Some(rows),
        }
    }
    let lost = acknowledged.iter().filter(|row| there.is_some_and(|there| !there.contains(row)));
    let lost = lost.map(|row| format!("row {row:?} was inserted but is missing at the end"));
    let all: BTreeSet<_> = acknowledged.iter().chain(there.into_iter().flatten()).collect();
    let both = all.iter().filter(|(pair, side)| *side == 0 && all.contains(&(*pair, 1)));
    lost.chain(both.map(|(pair, _)| format!("both transactions of pair {pair} saw no row")))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fake::Chance;
    use crate::fake::Story;
    use crate::fake::operation;

    /// Claims, most of both sides of a pair, and a look in the end.
    fn happened(chance: &mut Chance) -> Vec<Operation<Step>> {
        let (mut story, mut there) = (Story::new(1 + chance.below(9)), BTreeSet::new());
        for _ in 0..chance.below(60) {
            let (row, (status, happens)) = ((chance.below(20), chance.below(2)), chance.outcome());
            let inserted = !there.contains(&(row.0, 0)) && !there.contains(&(row.0, 1));
            there.extend((inserted && happens).then_some(row));
            story.tell(chance, status, Step::Claim { row, inserted });
        }
        let mut history = story.end();
        history.push(operation(0, 99, 99, Status::Ok, Step::Look(there)));
        history
    }

    #[test]
    fn what_happened_is_accepted() {
        for seed in 0..4_000 {
            let history = happened(&mut Chance(seed));
            assert_eq!(judge(&history), [""; 0], "seed {seed}: {history:?}");
        }
    }

    #[test]
    fn jepsens_g2_knows_two_ids_of_a_pair() {
        let claim = |process, from, row, inserted| {
            operation(process, from, from + 1, Status::Ok, Step::Claim { row, inserted })
        };
        let look = operation(1, 4, 5, Status::Ok, Step::Look(BTreeSet::from([(3, 0)])));
        let history = [claim(0, 0, (3, 0), true), claim(1, 2, (3, 1), false), look];
        let expected = "\
{:index 0, :time 0, :type :invoke, :process 0, :f :insert, :value [3 [7 nil]]}
{:index 1, :time 1000000000, :type :ok, :process 0, :f :insert, :value [3 [7 nil]]}
{:index 2, :time 2000000000, :type :invoke, :process 1, :f :insert, :value [3 [nil 8]]}
{:index 3, :time 3000000000, :type :fail, :process 1, :f :insert, :value [3 [nil 8]]}
";
        assert_eq!(WriteSkew::default().edn(&history).as_deref(), Some(expected));
    }

    #[test]
    fn only_one_of_a_pair_is_the_first() {
        let operation = |value, status| operation(0, 0, 0, status, value);
        let claim = |pair, side, inserted, status| {
            operation(Step::Claim { row: (pair, side), inserted }, status)
        };
        let mut history = vec![
            claim(1, 0, true, Status::Ok),
            claim(1, 1, false, Status::Ok),
            claim(2, 0, true, Status::Ok),
            claim(2, 1, true, Status::Failed),
            claim(3, 0, true, Status::Ok),
            claim(3, 1, true, Status::Unknown),
            claim(4, 0, true, Status::Ok),
            claim(4, 1, true, Status::Ok),
        ];
        assert_eq!(judge(&history), ["both transactions of pair 4 saw no row"]);
        let look =
            |rows: &[(u64, u64)]| operation(Step::Look(rows.iter().copied().collect()), Status::Ok);
        history.truncate(6);
        history.push(look(&[(1, 0), (2, 0), (3, 0)]));
        assert_eq!(judge(&history), [""; 0]);
        history.push(look(&[(1, 0), (3, 0), (3, 1)]));
        let wrong = [
            "row (2, 0) was inserted but is missing at the end",
            "both transactions of pair 3 saw no row",
        ];
        assert_eq!(judge(&history), wrong);
    }
}
