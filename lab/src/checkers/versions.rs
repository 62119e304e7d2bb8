//! What the lists that were read say about versions: who wrote them, in which order, and who saw
//! which.

use std::collections::BTreeMap;

use super::{Ambiguous, Anomaly, Isolation, Kind, explain};
use crate::histories::lists::{Element, Key, Step};
use crate::histories::{Operation, Status};

/// Who has appended an element.
#[derive(Clone, Copy, Debug)]
struct Append {
    transaction: usize,
    /// Its last to that list.
    last: bool,
    /// Whether somebody who committed has read it.
    read: bool,
}

/// A list that was read, of which no other read is a continuation.
#[derive(Clone, Copy, Debug)]
struct Longest<'h> {
    list: &'h [Element],
    reader: usize,
}

/// A list as a transaction found it, before it appended anything itself.
#[derive(Clone, Copy, Debug)]
pub(super) struct Found<'h> {
    pub reader: usize,
    pub key: Key,
    pub list: &'h [Element],
}

/// What the reads of a history have shown.
pub(super) struct Versions<'h> {
    history: &'h [Operation<Vec<Step>>],
    appends: BTreeMap<(Key, Element), Append>,
    /// By transaction. One with an unknown outcome has committed if what it wrote was read.
    committed: Vec<bool>,
    /// By list. More than one is a contradiction.
    longest: BTreeMap<Key, Vec<Longest<'h>>>,
    pub found: Vec<Found<'h>>,
    pub anomalies: Vec<Anomaly>,
}

impl<'h> Versions<'h> {
    pub fn of(
        history: &'h [Operation<Vec<Step>>],
        isolation: Isolation,
    ) -> Result<Self, Ambiguous> {
        let mut versions = Self {
            history,
            appends: appends(history)?,
            committed: history.iter().map(|txn| txn.status == Status::Ok).collect(),
            longest: BTreeMap::new(),
            found: Vec::new(),
            anomalies: Vec::new(),
        };
        let mut pending: Vec<_> =
            (0..history.len()).filter(|txn| versions.committed[*txn]).collect();
        while let Some(reader) = pending.pop() {
            for step in &history[reader].value {
                if let Step::Read(key, Some(list)) = step {
                    versions.see(reader, *key, list, &mut pending);
                }
            }
        }
        versions.expect_no_duplicates();
        for reader in 0..history.len() {
            if versions.committed[reader] {
                versions.look_inside(reader, isolation);
            }
        }
        Ok(versions)
    }

    /// Takes in what a committed transaction has read. Who turns out to have committed by that is
    /// pending.
    fn see(&mut self, reader: usize, key: Key, list: &'h [Element], pending: &mut Vec<usize>) {
        let longest = self.longest.entry(key).or_default();
        if longest.iter().any(|known| known.list.starts_with(list)) {
            return;
        }
        let mut known = 0;
        if let Some(shorter) = longest.iter_mut().find(|known| list.starts_with(known.list)) {
            known = shorter.list.len();
            *shorter = Longest { list, reader };
        } else {
            if let Some(other) = longest.first() {
                let readers = [other.reader, reader];
                let text = format!(
                    "list {key} was read in two orders, {} and {}",
                    explain::list(other.list),
                    explain::list(list)
                );
                self.anomalies.push(Anomaly::new(
                    self.history,
                    Kind::Incompatible,
                    &readers,
                    &text,
                ));
            }
            longest.push(Longest { list, reader });
        }
        for element in &list[known..] {
            let Some(append) = self.appends.get_mut(&(key, *element)) else {
                let text = format!("no transaction appended {element} to list {key}");
                self.anomalies.push(Anomaly::new(self.history, Kind::Garbage, &[reader], &text));
                continue;
            };
            append.read = true;
            let writer = append.transaction;
            if self.history[writer].status == Status::Failed {
                let text =
                    format!("T1 read {element} in list {key}, which the aborted T2 had appended");
                let both = [reader, writer];
                self.anomalies.push(Anomaly::new(self.history, Kind::G1a, &both, &text));
            } else if !std::mem::replace(&mut self.committed[writer], true) {
                pending.push(writer);
            }
        }
    }

    fn expect_no_duplicates(&mut self) {
        for (key, longest) in &self.longest {
            for Longest { list, reader } in longest {
                let mut sorted = list.to_vec();
                sorted.sort_unstable();
                let twice = |pair: &[Element]| (pair[0] == pair[1]).then_some(pair[0]);
                if let Some(element) = sorted.windows(2).find_map(twice) {
                    let text = format!("{element} is in list {key} more than once");
                    let anomaly = Anomaly::new(self.history, Kind::Duplicate, &[*reader], &text);
                    self.anomalies.push(anomaly);
                }
            }
        }
    }

    /// Compares a transaction's reads with its own earlier steps, and keeps what it found of
    /// others.
    fn look_inside(&mut self, reader: usize, isolation: Isolation) {
        /// What is known of a list: what others had appended at the last read, and the own appends.
        type Known<'h> = (Option<&'h [Element]>, Vec<Element>);
        let mut lists: BTreeMap<Key, Known<'h>> = BTreeMap::new();
        for step in &self.history[reader].value {
            match step {
                Step::Append(key, element) => lists.entry(*key).or_default().1.push(*element),
                Step::Read(_, None) => {}
                Step::Read(key, Some(list)) => {
                    let (before, own) = lists.entry(*key).or_default();
                    let others = &list[..list.len().saturating_sub(own.len())];
                    let repeats = before.is_none_or(|before| match isolation {
                        Isolation::ReadCommitted => others.starts_with(before),
                        _ => others == before,
                    });
                    if !repeats
                        || !list.ends_with(own)
                        || self.writer(*key, others.last()) == Some(reader)
                    {
                        let text =
                            format!("T1 contradicts its own read of list {key}, or its own append");
                        let anomaly = Anomaly::new(self.history, Kind::Internal, &[reader], &text);
                        self.anomalies.push(anomaly);
                        return;
                    }
                    if before.replace(others) != Some(others) {
                        self.found.push(Found { reader, key: *key, list: others });
                        self.expect_final(reader, *key, others.last());
                    }
                }
            }
        }
    }

    /// The end of a list that was found has to be the last that its writer appended.
    fn expect_final(&mut self, reader: usize, key: Key, element: Option<&Element>) {
        let Some(element) = element else { return };
        let Some(append) = self.appends.get(&(key, *element)) else { return };
        if !append.last && self.committed[append.transaction] {
            let text = format!("T1 read list {key} up to {element}, but T2 then appended more");
            let both = [reader, append.transaction];
            self.anomalies.push(Anomaly::new(self.history, Kind::G1b, &both, &text));
        }
    }

    /// Who has appended the element, if that committed.
    pub fn writer(&self, key: Key, element: Option<&Element>) -> Option<usize> {
        let writer = self.appends.get(&(key, *element?))?.transaction;
        self.committed[writer].then_some(writer)
    }

    pub fn committed(&self) -> &[bool] {
        &self.committed
    }

    /// The longest lists that were read. There is one for each key, unless they contradict each
    /// other.
    pub fn longest(&self) -> impl Iterator<Item = (Key, &'h [Element])> {
        let all = self.longest.iter();
        all.flat_map(|(key, longest)| longest.iter().map(|longest| (*key, longest.list)))
    }

    /// The longest list that begins with what was found.
    pub fn continued(&self, found: &Found<'h>) -> &'h [Element] {
        let mut longest = self.longest.get(&found.key).into_iter().flatten();
        longest.find(|known| known.list.starts_with(found.list)).map_or(&[], |known| known.list)
    }

    /// What was certainly appended, but never read: it comes after all that was.
    pub fn unread(&self) -> impl Iterator<Item = (Key, Element, usize)> {
        let unread = self.appends.iter().filter(|(_, append)| !append.read);
        let unread = unread.map(|((key, element), append)| (*key, *element, append.transaction));
        unread.filter(|(_, _, writer)| self.committed[*writer])
    }
}

fn appends(
    history: &[Operation<Vec<Step>>],
) -> Result<BTreeMap<(Key, Element), Append>, Ambiguous> {
    let mut appends = BTreeMap::new();
    for (transaction, operation) in history.iter().enumerate() {
        let steps = &operation.value;
        for (at, step) in steps.iter().enumerate() {
            let Step::Append(key, element) = step else { continue };
            let again = |step: &Step| matches!(step, Step::Append(other, _) if other == key);
            let last = !steps[at + 1..].iter().any(again);
            let append = Append { transaction, last, read: false };
            if appends.insert((*key, *element), append).is_some() {
                return Err(Ambiguous { key: *key, element: *element });
            }
        }
    }
    Ok(appends)
}
