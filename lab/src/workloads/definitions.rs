//! Procedures, functions, views and sequences, used as read-write registers.
//!
//! A write replaces an object with one that returns a new number, and a read uses the object. To
//! the register checker, a gateway with an outdated catalog makes a stale read. No object reads a
//! table, so no tablet can notice that the gateway's definition is old.
//!
//! Some objects are mirrored by a row, which every write sets in the same transaction. The object
//! and its row count as one register, so a transaction that finds different values in them is
//! internally inconsistent. That check does not rely on real time.

use std::sync::atomic::{AtomicU64, Ordering};

use async_trait::async_trait;

use super::recorder::{Failure, Workload, below, commit, one_of, query_number};
use super::registers::{self, INITIAL, Key, Step, Value};
use crate::checkers::{self, Level, Permitted, Promise};
use crate::client::{Client, ClientError, Environment};
use crate::histories::Operation;
use crate::rng::Chance;

/// A sequence that stands for the value `v` starts just above `v * SEQUENCE_RANGE`.
const SEQUENCE_RANGE: u64 = 1_000_000_000;

/// A run uses few objects, so that each is read soon after it was replaced.
const OBJECTS_PER_RUN: usize = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Procedure,
    Function,
    View,
    Sequence,
}

/// A catalog object that holds the value of a register.
#[derive(Clone, Copy, Debug)]
struct Object {
    key: Key,
    kind: Kind,
    has_row: bool,
}

const OBJECTS: [Object; 7] = [
    Object { key: 0, kind: Kind::Procedure, has_row: false },
    Object { key: 1, kind: Kind::Function, has_row: false },
    Object { key: 2, kind: Kind::View, has_row: false },
    Object { key: 3, kind: Kind::Sequence, has_row: false },
    Object { key: 4, kind: Kind::Procedure, has_row: true },
    Object { key: 5, kind: Kind::Function, has_row: true },
    Object { key: 6, kind: Kind::View, has_row: true },
];

/// A statement on an object or its row.
#[derive(Clone, Copy, Debug)]
enum Statement {
    Use,
    Replace(Value),
    ReadRow,
    WriteRow(Value),
    /// Writes a row that is no register, so that the transaction has something to commit.
    WriteUnrelatedRow,
}

impl Object {
    /// The SQL that creates or replaces the object, as one implicit transaction.
    fn definition(self, value: Value) -> String {
        let name = format!("definition{}", self.key);
        match self.kind {
            Kind::Procedure => format!(
                "CREATE OR REPLACE PROCEDURE {name}(INOUT v int) LANGUAGE plpgsql \
                 AS $$ BEGIN v := {value}; END $$"
            ),
            Kind::Function => format!(
                "CREATE OR REPLACE FUNCTION {name}() RETURNS int LANGUAGE sql AS 'SELECT {value}'"
            ),
            Kind::View => format!("CREATE OR REPLACE VIEW {name} AS SELECT {value} AS v"),
            Kind::Sequence => format!(
                "DROP SEQUENCE IF EXISTS {name}; CREATE SEQUENCE {name} START {}",
                value * SEQUENCE_RANGE + 1
            ),
        }
    }

    /// The SQL that returns the object's value.
    fn query(self) -> String {
        let name = format!("definition{}", self.key);
        match self.kind {
            Kind::Procedure => format!("CALL {name}(0)"),
            Kind::Function => format!("SELECT {name}()"),
            Kind::View => format!("SELECT v FROM {name}"),
            Kind::Sequence => format!("SELECT nextval('{name}') / {SEQUENCE_RANGE}"),
        }
    }

    /// Runs a statement and records its step. A write is recorded before it is sent, because it
    /// may take effect without a reply.
    async fn execute(
        self,
        client: &mut dyn Client,
        statement: Statement,
        steps: &mut Vec<Step>,
    ) -> Result<(), ClientError> {
        let key = self.key;
        let sql = match statement {
            Statement::Use => self.query(),
            Statement::Replace(value) => {
                steps.push(Step::Write(key, value));
                self.definition(value)
            }
            Statement::ReadRow => format!("SELECT v FROM definitions WHERE k = {key}"),
            Statement::WriteRow(value) => {
                format!("UPDATE definitions SET v = {value} WHERE k = {key}")
            }
            Statement::WriteUnrelatedRow => format!("INSERT INTO definition_uses VALUES ({key})"),
        };
        if matches!(statement, Statement::Use | Statement::ReadRow) {
            steps.push(Step::Read(key, Some(query_number(client, &sql).await?)));
            return Ok(());
        }
        client.execute(&sql).await.map(drop)
    }
}

/// The workload, shared by its clients.
#[derive(Debug)]
pub(super) struct Definitions {
    objects: Vec<Object>,
    next_value: AtomicU64,
}

impl Definitions {
    /// A workload on the objects that the seed selects.
    pub fn new(seed: u64) -> Self {
        let (mut rng, mut objects) = (Chance(seed), OBJECTS.to_vec());
        while objects.len() > OBJECTS_PER_RUN {
            objects.remove(rng.index(objects.len()));
        }
        Self { objects, next_value: AtomicU64::new(INITIAL + 1) }
    }

    /// Generates a transaction: its BEGIN, or `None` for one autocommit statement, and its body.
    fn generate(
        &self,
        object: Object,
        environment: &dyn Environment,
    ) -> (Option<&'static str>, Vec<Statement>) {
        use Statement::{ReadRow, Replace, Use, WriteRow, WriteUnrelatedRow};

        if below(environment, 5) == 0 {
            let value = self.next_value.fetch_add(1, Ordering::Relaxed);
            return match (object.has_row, below(environment, 2)) {
                (true, 0) => (Some("BEGIN"), vec![ReadRow, WriteRow(value), Replace(value)]),
                (true, _) => (Some("BEGIN"), vec![Use, Replace(value), WriteRow(value)]),
                (false, 0) => (Some("BEGIN"), vec![Use, Replace(value), Use]),
                (false, _) => (None, vec![Replace(value)]),
            };
        }
        let reads: [&[_]; 2] =
            if object.has_row { [&[Use, ReadRow], &[ReadRow, Use]] } else { [&[Use], &[Use, Use]] };
        let reads = one_of(environment, &reads);
        match below(environment, 4) {
            0 => (Some("BEGIN"), reads.to_vec()),
            1 => (Some("BEGIN"), [reads, &[WriteUnrelatedRow]].concat()),
            // A read-only transaction cannot call `nextval`.
            2 if object.kind != Kind::Sequence => (Some("BEGIN READ ONLY"), reads.to_vec()),
            _ => (None, vec![Use]),
        }
    }
}

#[async_trait]
impl Workload for Definitions {
    type Value = Vec<Step>;

    fn name(&self) -> &'static str {
        "definitions"
    }

    fn schema(&self) -> Vec<String> {
        let rows = OBJECTS.map(|object| format!("({}, {INITIAL})", object.key));
        let mut schema = vec![
            "CREATE TABLE definitions (k int PRIMARY KEY, v int NOT NULL)".to_owned(),
            "CREATE TABLE definition_uses (k int)".to_owned(),
            format!("INSERT INTO definitions VALUES {}", rows.join(", ")),
        ];
        schema.extend(self.objects.iter().map(|object| object.definition(INITIAL)));
        schema
    }

    fn splits(&self) -> Vec<(String, u64)> {
        let mirrored = self.objects.iter().filter(|object| object.has_row);
        mirrored.map(|object| ("definitions".to_owned(), object.key)).collect()
    }

    async fn operate(
        &self,
        client: &mut dyn Client,
        environment: &dyn Environment,
    ) -> (Vec<Step>, Result<(), Failure>) {
        let object = one_of(environment, &self.objects);
        let (begin, statements) = self.generate(object, environment);
        let mut steps = Vec::new();
        let body = async {
            if let Some(begin) = begin {
                client.execute(begin).await?;
            }
            for statement in statements {
                object.execute(client, statement, &mut steps).await?;
            }
            Ok(())
        };
        let result = match (body.await, begin) {
            (Ok(()), Some(_)) => commit(client).await,
            (Err(error), Some(_)) => Err(Failure::before_commit(error)),
            (result, None) => result.map_err(Failure::from),
        };
        (steps, result)
    }

    async fn look(&self, client: &mut dyn Client) -> Result<Vec<Step>, ClientError> {
        let mut steps = Vec::new();
        for object in &self.objects {
            object.execute(client, Statement::Use, &mut steps).await?;
            if object.has_row {
                object.execute(client, Statement::ReadRow, &mut steps).await?;
            }
        }
        Ok(steps)
    }

    fn judge(&self, history: &[Operation<Vec<Step>>], level: Level) -> Vec<String> {
        self.check(history, level.into()).0
    }

    fn check(
        &self,
        history: &[Operation<Vec<Step>>],
        promise: Promise,
    ) -> (Vec<String>, Permitted) {
        let describe = |Object { key, kind, has_row }: &Object| {
            let row = if *has_row { " and a row" } else { "" };
            format!("register {key} is a {kind:?}{row}").to_lowercase()
        };
        let legend = self.objects.iter().map(describe).collect::<Vec<_>>().join("; ");
        let (violations, permitted) =
            checkers::describe(checkers::check_registers(history, promise));
        (
            violations.iter().map(|violation| format!("{violation}\n  ({legend})")).collect(),
            permitted,
        )
    }

    fn edn(&self, history: &[Operation<Vec<Step>>]) -> Option<String> {
        Some(registers::edn(history))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::Level::{Serializable, StrictSerializable, StrongSession};
    use super::*;
    use crate::fake::sequential;
    use crate::histories::Status;

    /// Whether a transaction may read `values` after another session's replacement of 0 with 1.
    fn may_read(replacement: Status, values: &[Value], level: Level) -> bool {
        let reads = values.iter().map(|value| Step::Read(4, Some(*value))).collect();
        let history = sequential([(replacement, vec![Step::Write(4, 1)]), (Status::Ok, reads)]);
        Definitions::new(0).judge(&history, level).is_empty()
    }

    #[test]
    fn an_old_definition_violates_only_real_time_order() {
        assert!(may_read(Status::Ok, &[1], StrictSerializable));
        assert!(!may_read(Status::Ok, &[0], StrictSerializable));
        assert!(may_read(Status::Ok, &[0], StrongSession));
    }

    #[test]
    fn a_replacement_may_be_visible_unless_it_has_failed() {
        assert!(may_read(Status::Unknown, &[0], StrictSerializable));
        assert!(may_read(Status::Unknown, &[1], StrictSerializable));
        assert!(!may_read(Status::Failed, &[1], Serializable));
    }

    #[test]
    fn an_object_and_its_row_must_agree() {
        assert!(may_read(Status::Ok, &[1, 1], Serializable));
        assert!(!may_read(Status::Ok, &[0, 1], Serializable));
        assert!(!may_read(Status::Ok, &[1, 0], Serializable));
    }

    #[test]
    fn twenty_seeds_use_every_object() {
        let objects = (0..20).flat_map(|seed| Definitions::new(seed).objects);
        assert_eq!(objects.map(|object| object.key).collect::<BTreeSet<_>>().len(), OBJECTS.len());
    }
}
