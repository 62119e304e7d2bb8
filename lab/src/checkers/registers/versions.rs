//! Who has written which version of a register, and who has read it.

use std::collections::{BTreeMap, BTreeSet};

use crate::checkers::{Ambiguous, Anomaly, Cycle, Kind, Ties};
use crate::histories::registers::{INITIAL, Key, Step, Value};
use crate::histories::{Operation, Status};

/// Who has written a value.
#[derive(Clone, Copy, Debug)]
struct Write {
    transaction: usize,
    /// Its last to that register.
    last: bool,
}

/// What a register had between transactions.
#[derive(Clone, Debug, Default)]
pub(super) struct Version {
    /// Nobody has written the initial one.
    pub writer: Option<usize>,
    pub readers: Vec<usize>,
    /// What was written by those who had read it. More than one is a contradiction.
    pub next: Vec<(usize, Value)>,
}

/// What the transactions of a history have to do with each other.
pub(super) struct Versions<'h> {
    history: &'h [Operation<Vec<Step>>],
    writes: BTreeMap<(Key, Value), Write>,
    /// By transaction. One with an unknown outcome has committed if what it wrote was read.
    pub committed: Vec<bool>,
    pub registers: BTreeMap<Key, BTreeMap<Value, Version>>,
    pub anomalies: Vec<Anomaly>,
}

impl<'h> Versions<'h> {
    pub fn of(history: &'h [Operation<Vec<Step>>]) -> Result<Self, Ambiguous> {
        let mut versions = Self {
            history,
            writes: writes(history)?,
            committed: history.iter().map(|txn| txn.status == Status::Ok).collect(),
            registers: BTreeMap::new(),
            anomalies: Vec::new(),
        };
        versions.find_committed();
        for ((key, value), Write { transaction, last }) in &versions.writes {
            let register = versions.registers.entry(*key).or_default();
            register.entry(INITIAL).or_default();
            if *last && versions.committed[*transaction] {
                register.entry(*value).or_default().writer = Some(*transaction);
            }
        }
        for reader in 0..history.len() {
            if versions.committed[reader] {
                versions.look_inside(reader);
            }
        }
        Ok(versions)
    }

    /// Follows reads from those who have committed to those who must have.
    fn find_committed(&mut self) {
        let mut pending: Vec<_> =
            (0..self.history.len()).filter(|txn| self.committed[*txn]).collect();
        let mut seen = BTreeSet::new();
        while let Some(reader) = pending.pop() {
            for step in &self.history[reader].value {
                let Step::Read(key, Some(value)) = step else { continue };
                if *value == INITIAL || !seen.insert((*key, *value)) {
                    continue;
                }
                let Some(Write { transaction: writer, .. }) = self.writes.get(&(*key, *value))
                else {
                    let text = format!("no transaction wrote {value} to {key}");
                    self.report(Kind::Garbage, &[reader], &text);
                    continue;
                };
                let writer = *writer;
                if self.history[writer].status == Status::Failed {
                    let text =
                        format!("T1 read {value} in {key}, which the aborted T2 had written");
                    self.report(Kind::G1a, &[reader, writer], &text);
                } else if !std::mem::replace(&mut self.committed[writer], true) {
                    pending.push(writer);
                }
            }
        }
    }

    /// Pairs of transactions that replaced the same version. Either order of their writes gives a
    /// G-single cycle, but the graph has neither, so there they look like write skew.
    pub fn lost_updates(&self) -> Vec<Anomaly> {
        let (kind, mut lost) = (Kind::Cycle(Cycle::GSingle, Ties::Data), Vec::new());
        for (key, register) in &self.registers {
            for (value, version) in register {
                if let [(first, _), (second, _), ..] = version.next[..] {
                    let text = format!("both read {value} in {key} and replaced it");
                    lost.push(Anomaly::new(self.history, kind, &[first, second], &text));
                }
            }
        }
        lost
    }

    fn report(&mut self, kind: Kind, transactions: &[usize], text: &str) {
        self.anomalies.push(Anomaly::new(self.history, kind, transactions, text));
    }

    /// Compares a transaction's reads with its own earlier steps, and keeps what it found of others
    /// and what it has put in its place.
    fn look_inside(&mut self, reader: usize) {
        let (mut now, mut found) = (BTreeMap::new(), BTreeMap::new());
        for step in &self.history[reader].value {
            match step {
                Step::Write(key, value) => drop(now.insert(*key, *value)),
                Step::Read(_, None) => {}
                Step::Read(key, Some(value)) => {
                    let known = now.insert(*key, *value);
                    let writer = self.writes.get(&(*key, *value)).map(|write| write.transaction);
                    if known.map_or(writer == Some(reader), |known| known != *value) {
                        let text = format!("T1 contradicts its own read or write of {key}");
                        return self.report(Kind::Internal, &[reader], &text);
                    }
                    if known.is_none() {
                        found.insert(*key, *value);
                    }
                }
            }
        }
        for (key, value) in found {
            self.keep(reader, key, value, now[&key]);
        }
    }

    /// Somebody has found a value of somebody else's, and left that one.
    fn keep(&mut self, reader: usize, key: Key, value: Value, left: Value) {
        match self.writes.get(&(key, value)) {
            Some(Write { transaction, last: false }) => {
                let both = [reader, *transaction];
                let text = format!("T1 read {value} in {key}, but T2 then wrote something else");
                return self.report(Kind::G1b, &both, &text);
            }
            Some(Write { transaction, .. }) if !self.committed[*transaction] => return,
            None if value != INITIAL => return,
            _ => {}
        }
        let version = self.registers.entry(key).or_default().entry(value).or_default();
        version.readers.push(reader);
        if left != value {
            version.next.push((reader, left));
        }
    }
}

fn writes(history: &[Operation<Vec<Step>>]) -> Result<BTreeMap<(Key, Value), Write>, Ambiguous> {
    let mut writes = BTreeMap::new();
    for (transaction, operation) in history.iter().enumerate() {
        let steps = &operation.value;
        for (at, step) in steps.iter().enumerate() {
            let Step::Write(key, value) = step else { continue };
            let again = |step: &Step| matches!(step, Step::Write(other, _) if other == key);
            let last = !steps[at + 1..].iter().any(again);
            let known = writes.insert((*key, *value), Write { transaction, last });
            if known.is_some() || *value == INITIAL {
                return Err(Ambiguous { key: *key, element: *value });
            }
        }
    }
    Ok(writes)
}
