//! Read-modify-write transactions that roll back to a savepoint between the read and the write.
//!
//! `ROLLBACK TO` undoes writes, but the client keeps what it has read. The history therefore lists
//! every read, and only the writes that were not rolled back. To the register checker, a read that
//! the database has forgotten is a lost update or write skew, and a write that has survived its
//! rollback is a value that no transaction wrote.

use std::sync::atomic::{AtomicU64, Ordering};

use async_trait::async_trait;

use super::recorder::{Failure, Workload, below, commit, one_of, query_number};
use super::registers::{self, INITIAL, Key, Step};
use crate::checkers::{self, Isolation, Level, Permitted, Promise};
use crate::client::{Client, ClientError, Environment};
use crate::histories::Operation;

const DIVISION_BY_ZERO: &str = "22012";

/// A statement of a transaction.
#[derive(Clone, Copy, Debug)]
enum Statement {
    /// Uses no register.
    Sql(&'static str),
    Read(Key),
    Write(Key),
    /// A write that a later `ROLLBACK TO` undoes.
    UndoneWrite(Key),
    /// Fails, so that the transaction can continue only after `ROLLBACK TO`.
    Fail,
}

/// The workload, shared by its clients.
#[derive(Debug)]
pub(super) struct Savepoints {
    rows: u64,
    next_value: AtomicU64,
}

impl Savepoints {
    /// A workload on `rows` registers, at least two.
    pub fn new(rows: u64) -> Self {
        Self { rows: rows.max(2), next_value: AtomicU64::new(INITIAL + 1) }
    }

    /// Generates a transaction up to its COMMIT. Every write follows a read of the same register,
    /// which gives the checker the order of versions without relying on real time.
    fn generate(&self, environment: &dyn Environment) -> Vec<Statement> {
        use Statement::{Fail, Read, Sql, UndoneWrite, Write};

        let key = below(environment, self.rows);
        let other = (key + 1 + below(environment, self.rows - 1)) % self.rows;
        let (savepoint, rollback) = (Sql("SAVEPOINT s"), Sql("ROLLBACK TO s"));
        if below(environment, 6) == 0 {
            return vec![Sql("BEGIN READ ONLY"), savepoint, Read(key), rollback, Read(other)];
        }
        let before: [&[_]; 5] =
            [&[], &[], &[Sql("SELECT 1")], &[Read(other)], &[Read(other), Write(other)]];
        let inside: [&[_]; 5] = [
            &[Read(key)],
            &[Read(key), UndoneWrite(key)],
            &[UndoneWrite(other), Read(key)],
            &[Read(key), Fail],
            &[Sql("SAVEPOINT nested"), Read(key), Sql("RELEASE nested")],
        ];
        let after: [&[_]; 3] =
            [&[Write(key)], &[Write(key), Sql("RELEASE s")], &[Read(other), Write(other)]];
        [
            [Sql("BEGIN")].as_slice(),
            one_of(environment, &before),
            &[savepoint],
            one_of(environment, &inside),
            &[rollback],
            one_of(environment, &after),
        ]
        .concat()
    }

    /// Runs a statement, and returns the step that it adds to the history.
    async fn execute(
        &self,
        client: &mut dyn Client,
        statement: Statement,
    ) -> Result<Option<Step>, ClientError> {
        match statement {
            Statement::Sql(sql) => client.execute(sql).await.map(|_| None),
            Statement::Read(key) => {
                let sql = format!("SELECT v FROM savepoints WHERE k = {key}");
                Ok(Some(Step::Read(key, Some(query_number(client, &sql).await?))))
            }
            Statement::Write(key) | Statement::UndoneWrite(key) => {
                let value = self.next_value.fetch_add(1, Ordering::Relaxed);
                let update = format!("UPDATE savepoints SET v = {value} WHERE k = {key}");
                let sql = match value % 5 {
                    // In a handler, which has undone a deletion.
                    0 => format!(
                        "DO $$ BEGIN DELETE FROM savepoints WHERE k = {key}; RAISE 'undo'; \
                         EXCEPTION WHEN raise_exception THEN {update}; END $$"
                    ),
                    // In a BEFORE or an AFTER trigger.
                    1 | 2 => format!("INSERT INTO savepoint_requests VALUES ({value}, {key})"),
                    _ => update,
                };
                client.execute(&sql).await?;
                Ok(matches!(statement, Statement::Write(_)).then_some(Step::Write(key, value)))
            }
            Statement::Fail => match client.execute("SELECT 1 / 0").await {
                Err(error) if error.sqlstate != DIVISION_BY_ZERO => Err(error),
                _ => Ok(None),
            },
        }
    }
}

#[async_trait]
impl Workload for Savepoints {
    type Value = Vec<Step>;

    fn name(&self) -> &'static str {
        "savepoints"
    }

    fn needs(&self) -> Isolation {
        Isolation::Snapshot
    }

    fn schema(&self) -> Vec<String> {
        let rows: Vec<_> = (0..self.rows).map(|key| format!("({key}, {INITIAL})")).collect();
        let trigger = |timing: &str, remainder: u8| {
            format!(
                "CREATE OR REPLACE TRIGGER write_{remainder} {timing} INSERT ON savepoint_requests \
                 FOR EACH ROW WHEN (NEW.v % 5 = {remainder}) EXECUTE FUNCTION savepoint_write()"
            )
        };
        vec![
            "CREATE TABLE savepoints (k int PRIMARY KEY, v bigint NOT NULL)".to_owned(),
            format!("INSERT INTO savepoints VALUES {}", rows.join(", ")),
            "CREATE TABLE savepoint_requests (v bigint PRIMARY KEY, k int)".to_owned(),
            "CREATE OR REPLACE FUNCTION savepoint_write() RETURNS trigger LANGUAGE plpgsql AS $$ \
             BEGIN UPDATE savepoints SET v = NEW.v WHERE k = NEW.k; RETURN NEW; END $$"
                .to_owned(),
            trigger("BEFORE", 1),
            trigger("AFTER", 2),
        ]
    }

    fn splits(&self) -> Vec<(String, u64)> {
        (1..self.rows).map(|key| ("savepoints".to_owned(), key)).collect()
    }

    async fn operate(
        &self,
        client: &mut dyn Client,
        environment: &dyn Environment,
    ) -> (Vec<Step>, Result<(), Failure>) {
        let mut steps = Vec::new();
        for statement in self.generate(environment) {
            match self.execute(client, statement).await {
                Ok(step) => steps.extend(step),
                Err(error) => return (steps, Err(Failure::before_commit(error))),
            }
        }
        (steps, commit(client).await)
    }

    async fn look(&self, client: &mut dyn Client) -> Result<Vec<Step>, ClientError> {
        let rows = client.execute("SELECT k, v FROM savepoints ORDER BY k").await?.numbers()?;
        Ok(rows.into_iter().map(|[key, value]| Step::Read(key, Some(value))).collect())
    }

    fn judge(&self, history: &[Operation<Vec<Step>>], level: Level) -> Vec<String> {
        registers::violations(history, level)
    }

    fn check(
        &self,
        history: &[Operation<Vec<Step>>],
        promise: Promise,
    ) -> (Vec<String>, Permitted) {
        checkers::describe(checkers::check_registers(history, promise))
    }

    fn edn(&self, history: &[Operation<Vec<Step>>]) -> Option<String> {
        Some(registers::edn(history))
    }
}

#[cfg(test)]
mod tests {
    use super::Step::{Read, Write};
    use super::*;
    use crate::fake::sequential;
    use crate::histories::Status;

    /// Whether a transaction may follow one that changed register 0 after it read both registers.
    fn may_follow(status: Status, steps: &[Step]) -> bool {
        let first = vec![Read(0, Some(0)), Read(1, Some(0)), Write(0, 1)];
        let history = sequential([(Status::Ok, first), (status, steps.to_vec())]);
        Savepoints::new(2).judge(&history, Level::Serializable).is_empty()
    }

    #[test]
    fn a_lost_update_is_a_violation_only_if_it_commits() {
        assert!(may_follow(Status::Ok, &[Read(0, Some(1)), Write(0, 2)]));
        let lost_update = [Read(0, Some(0)), Write(0, 2)];
        assert!(!may_follow(Status::Ok, &lost_update));
        assert!(may_follow(Status::Failed, &lost_update));
        assert!(may_follow(Status::Unknown, &lost_update));
    }

    #[test]
    fn write_skew_is_a_violation() {
        assert!(!may_follow(Status::Ok, &[Read(0, Some(0)), Read(1, Some(0)), Write(1, 2)]));
    }

    #[test]
    fn a_write_that_survives_its_rollback_is_a_violation() {
        assert!(!may_follow(Status::Ok, &[Read(1, Some(7))]));
    }
}
