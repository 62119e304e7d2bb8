//! Counters in several tablets that only grow, and their sum, which must never fall.
//!
//! A sum holds what was acknowledged before it was asked for, and nothing that was begun after it
//! was told; and whoever asks later finds no less. It is Jepsen's monotonic test, with a sum in
//! place of the one number, so that it takes a snapshot over all tablets. Some clients leave the addition to
//! the database; others read, add and write, or call a procedure that does, which loses updates if a lock is lost.

use std::time::Duration;

use async_trait::async_trait;
use serde::{Deserialize, Serialize};

use super::recorder::{Failure, Workload, below, commit};
use crate::checkers::{Isolation, Level};
use crate::client::{Client, ClientError, Environment};
use crate::histories;
use crate::histories::{Operation, Status};

/// What a transaction did.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Step {
    /// One counter was increased by one.
    Increment,
    /// All were added up.
    Sum(u64),
}

/// The workload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Counters {
    /// How many counters there are, with the keys 0, 1 and so on.
    pub counters: u64,
}

/// Adds one to what is there.
const COUNT_UP: &str = "CREATE OR REPLACE PROCEDURE count_up(counter int) LANGUAGE plpgsql AS $$
DECLARE
  before bigint;
BEGIN
  SELECT v INTO STRICT before FROM counters WHERE k = counter;
  UPDATE counters SET v = before + 1 WHERE k = counter;
END $$";

/// All counters added up.
async fn sum(client: &mut dyn Client) -> Result<u64, ClientError> {
    let reply = client.execute("SELECT sum(v) FROM counters").await?;
    let sum = reply.rows.first().and_then(|row| row[0].as_deref()?.parse().ok());
    sum.ok_or_else(|| ClientError::new("XX001", &format!("no sum: {reply:?}")))
}

/// Adds one to what is there.
async fn add(client: &mut dyn Client, key: u64) -> Result<(), ClientError> {
    client.execute("BEGIN").await?;
    let reply = client.execute(&format!("SELECT v FROM counters WHERE k = {key}")).await?;
    let [v]: [u64; 1] = reply.numbers()?.first().copied().unwrap_or_default();
    client.execute(&format!("UPDATE counters SET v = {} WHERE k = {key}", v + 1)).await?;
    Ok(())
}

#[async_trait]
impl Workload for Counters {
    type Value = Step;

    fn name(&self) -> &'static str {
        "counters"
    }

    fn needs(&self) -> Isolation {
        Isolation::Snapshot
    }

    fn schema(&self) -> Vec<String> {
        let rows: Vec<_> = (0..self.counters).map(|key| format!("({key}, 0)")).collect();
        vec![
            "CREATE TABLE counters (k int PRIMARY KEY, v bigint NOT NULL)".to_owned(),
            format!("INSERT INTO counters VALUES {}", rows.join(", ")),
            COUNT_UP.to_owned(),
        ]
    }

    fn splits(&self) -> Vec<(String, u64)> {
        (1..self.counters).map(|key| ("counters".to_owned(), key)).collect()
    }

    async fn operate(
        &self,
        client: &mut dyn Client,
        environment: &dyn Environment,
    ) -> (Step, Result<(), Failure>) {
        if below(environment, 2) == 0 {
            let key = below(environment, self.counters.max(1));
            let how = below(environment, 3);
            if how == 0 {
                let done = match add(client, key).await {
                    Ok(()) => commit(client).await,
                    Err(error) => Err(Failure::before_commit(error)),
                };
                return (Step::Increment, done);
            }
            let sql = match how {
                1 => format!("UPDATE counters SET v = v + 1 WHERE k = {key}"),
                _ => format!("CALL count_up({key})"),
            };
            let done = client.execute(&sql).await;
            return (Step::Increment, done.map(drop).map_err(Failure::from));
        }
        match sum(client).await {
            Ok(sum) => (Step::Sum(sum), Ok(())),
            Err(error) => (Step::Sum(0), Err(error.into())),
        }
    }

    async fn look(&self, client: &mut dyn Client) -> Result<Step, ClientError> {
        sum(client).await.map(Step::Sum)
    }

    fn judge(&self, history: &[Operation<Step>], level: Level) -> Vec<String> {
        judge(history, level >= Level::StrictSerializable)
    }

    /// For `jepsen.checker/counter`.
    fn edn(&self, history: &[Operation<Step>]) -> Option<String> {
        Some(histories::edn(history, |step, reads| {
            Some(match step {
                Step::Increment => ("add", "1".to_owned()),
                Step::Sum(sum) if reads => ("read", sum.to_string()),
                Step::Sum(_) => ("read", "nil".to_owned()),
            })
        }))
    }
}

/// The sums that can't be, in words. With `real_time` also those that are out of date; without, a
/// sum may be old, but not older than what its own process has found before.
fn judge(history: &[Operation<Step>], real_time: bool) -> Vec<String> {
    let increments = |fits: &dyn Fn(&Operation<Step>) -> bool| {
        let increments = history.iter().filter(|operation| operation.value == Step::Increment);
        increments.filter(|operation| fits(operation)).count() as u64
    };
    let sums = history.iter().filter_map(|operation| match operation.value {
        Step::Sum(sum) if operation.status == Status::Ok => Some((operation, sum)),
        _ => None,
    });
    let mut wrong = Vec::new();
    for (read, sum) in sums.clone() {
        let begun = |other: &Operation<Step>| {
            other.status != Status::Failed && other.invoked <= read.completed
        };
        let over = |other: &Operation<Step>| {
            let known = real_time || other.process == read.process;
            known && other.status == Status::Ok && other.completed < read.invoked
        };
        let before = sums.clone().filter(|(other, _)| over(other)).max_by_key(|(_, sum)| *sum);
        let least = increments(&over).max(before.map_or(0, |(_, sum)| sum));
        let most = increments(&begun);
        if !(least..=most).contains(&sum) {
            let Operation { process, invoked, completed, .. } = read;
            let when = |time: &Duration| time.as_secs_f64();
            let (from, to) = (when(invoked), when(completed));
            wrong.push(format!(
                "process {process} found {sum}, {from:.6} s to {to:.6} s; it is {least} to {most}"
            ));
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

    /// Increments, of which some have happened, and sums.
    fn happened(chance: &mut Chance) -> Vec<Operation<Step>> {
        let (mut story, mut sum) = (Story::new(1 + chance.below(9)), 0);
        for _ in 0..chance.below(60) {
            let (status, happens) = chance.outcome();
            let increment = chance.below(2) == 0;
            sum += u64::from(increment && happens);
            story.tell(chance, status, if increment { Step::Increment } else { Step::Sum(sum) });
        }
        story.end()
    }

    #[test]
    fn what_happened_is_accepted() {
        for seed in 0..4_000 {
            let history = happened(&mut Chance(seed));
            for real_time in [true, false] {
                assert_eq!(judge(&history, real_time), [""; 0], "seed {seed}: {history:?}");
            }
        }
    }

    #[test]
    fn jepsens_counter_knows_additions_and_reads() {
        let history = [
            operation(0, 0, 1, Status::Failed, Step::Increment),
            operation(0, 2, 3, Status::Ok, Step::Sum(4)),
        ];
        let expected = "\
{:index 0, :time 0, :type :invoke, :process 0, :f :add, :value 1}
{:index 1, :time 1000000000, :type :fail, :process 0, :f :add, :value 1}
{:index 2, :time 2000000000, :type :invoke, :process 0, :f :read, :value nil}
{:index 3, :time 3000000000, :type :ok, :process 0, :f :read, :value 4}
";
        assert_eq!(Counters { counters: 1 }.edn(&history).as_deref(), Some(expected));
    }

    #[test]
    fn a_sum_holds_what_was_there_and_nothing_from_the_future() {
        let operation = |process, from, to, value| operation(process, from, to, Status::Ok, value);
        let with = |process, from, to, sum| {
            let increment = |from, to| operation(1, from, to, Step::Increment);
            let unknown = Operation { status: Status::Unknown, ..increment(3, 4) };
            let failed = Operation { status: Status::Failed, ..increment(3, 4) };
            let found = operation(2, 5, 6, Step::Sum(2));
            let read = operation(process, from, to, Step::Sum(sum));
            let history = [increment(0, 1), increment(2, 5), unknown, failed, found, read];
            [judge(&history, true).len(), judge(&history, false).len()]
        };
        assert_eq!([0, 1, 2].map(|sum| with(3, 0, 1, sum)), [[0, 0], [0, 0], [1, 1]]);
        // An old sum is wrong for who can know.
        assert_eq!([1, 2, 3, 4].map(|sum| with(3, 7, 8, sum)), [[1, 0], [0, 0], [0, 0], [1, 1]]);
        assert_eq!([1, 2, 3, 4].map(|sum| with(2, 7, 8, sum)), [[1, 1], [0, 0], [0, 0], [1, 1]]);
    }
}
