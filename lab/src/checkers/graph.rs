//! Which transaction comes before which, and why.

use std::collections::BTreeMap;
use std::time::Duration;

use super::Level;
use super::versions::Versions;
use crate::histories::lists::{Element, Key, Step};
use crate::histories::{Operation, Status};

/// Why one transaction comes before another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Why {
    /// The second appended after what the first had appended.
    WriteWrite { key: Key, first: Element, second: Element },
    /// The second read what the first had appended.
    WriteRead { key: Key, element: Element },
    /// The first read a list without what the second appended.
    ReadWrite { key: Key, element: Element },
    /// A register already had another value than those that the first knew, as the times of others
    /// show, when the second wrote.
    Passed { key: Key, element: Element },
    /// One process did one after the other.
    Process,
    /// The first was over when the second began.
    RealTime,
}

pub(super) const WRITE_WRITE: u8 = 1;
pub(super) const WRITE_READ: u8 = 2;
pub(super) const READ_WRITE: u8 = 4;
pub(super) const PROCESS: u8 = 8;
pub(super) const REAL_TIME: u8 = 16;

impl Why {
    /// The key that the dependency is on.
    pub fn key(self) -> Option<Key> {
        match self {
            Self::WriteWrite { key, .. }
            | Self::WriteRead { key, .. }
            | Self::ReadWrite { key, .. }
            | Self::Passed { key, .. } => Some(key),
            Self::Process | Self::RealTime => None,
        }
    }

    /// The kind of reason, one bit each.
    pub fn kind(self) -> u8 {
        match self {
            Self::WriteWrite { .. } => WRITE_WRITE,
            Self::WriteRead { .. } => WRITE_READ,
            Self::ReadWrite { .. } => READ_WRITE,
            Self::Process => PROCESS,
            Self::Passed { .. } | Self::RealTime => REAL_TIME,
        }
    }
}

/// Edges by the transaction that comes first, each with the one that comes later.
#[derive(Debug, Default)]
pub(super) struct Graph(pub Vec<Vec<(usize, Why)>>);

impl Graph {
    /// All dependencies of lists that a level knows.
    pub fn of(history: &[Operation<Vec<Step>>], versions: &Versions<'_>, level: Level) -> Self {
        let mut graph = Self::in_time(history, versions.committed(), level);
        graph.add_writes(versions);
        graph.add_reads(versions);
        graph
    }

    /// What only time says of those that have committed.
    pub fn in_time<T>(history: &[Operation<T>], committed: &[bool], level: Level) -> Self {
        let mut graph = Self(vec![Vec::new(); history.len()]);
        if level >= Level::StrongSession {
            graph.add_processes(history, committed);
        }
        if level >= Level::StrictSerializable {
            graph.add_real_time(history, committed);
        }
        graph
    }

    /// The same transactions with only some edges.
    pub fn filter(&self, keeps: impl Fn(Why) -> bool) -> Self {
        Self(
            self.0
                .iter()
                .map(|edges| edges.iter().copied().filter(|it| keeps(it.1)).collect())
                .collect(),
        )
    }

    pub fn add(&mut self, first: usize, second: usize, why: Why) {
        if first != second {
            self.0[first].push((second, why));
        }
    }

    fn add_writes(&mut self, versions: &Versions<'_>) {
        for (key, list) in versions.longest() {
            let mut last = None;
            for element in list {
                let Some(writer) = versions.writer(key, Some(element)) else { continue };
                if let Some((before, first)) = last.replace((writer, *element)) {
                    let why = Why::WriteWrite { key, first, second: *element };
                    self.add(before, writer, why);
                }
            }
        }
    }

    fn add_reads(&mut self, versions: &Versions<'_>) {
        // Who comes before everything that wasn't read: the last who wrote, and who read all.
        let mut ends: BTreeMap<Key, Vec<(usize, Option<Element>)>> = BTreeMap::new();
        for (key, list) in versions.longest() {
            let written = list.iter().rev();
            let mut written =
                written.filter_map(|e| Some((versions.writer(key, Some(e))?, Some(*e))));
            ends.entry(key).or_default().extend(written.next());
        }
        for found in &versions.found {
            let (reader, key) = (found.reader, found.key);
            let longest = versions.continued(found);
            let committed = |element: &&Element| versions.writer(key, Some(*element)).is_some();
            if let Some(element) = found.list.iter().rev().find(committed) {
                let writer = versions.writer(key, Some(element)).unwrap_or(reader);
                self.add(writer, reader, Why::WriteRead { key, element: *element });
            }
            match longest[found.list.len()..].iter().find(committed) {
                Some(element) => {
                    let writer = versions.writer(key, Some(element)).unwrap_or(reader);
                    self.add(reader, writer, Why::ReadWrite { key, element: *element });
                }
                None => ends.entry(key).or_default().push((reader, None)),
            }
        }
        for (key, element, writer) in versions.unread() {
            for (before, last) in ends.get(&key).into_iter().flatten() {
                let why = match last {
                    Some(first) => Why::WriteWrite { key, first: *first, second: element },
                    None => Why::ReadWrite { key, element },
                };
                self.add(*before, writer, why);
            }
        }
    }

    /// From the last transaction of a process that was answered to each that it did then.
    fn add_processes<T>(&mut self, history: &[Operation<T>], committed: &[bool]) {
        let mut last: BTreeMap<u64, usize> = BTreeMap::new();
        for transaction in by_time(history, committed, |operation| operation.invoked) {
            let Operation { process, status, .. } = history[transaction];
            if let Some(before) = last.get(&process) {
                self.add(*before, transaction, Why::Process);
            }
            if status == Status::Ok {
                last.insert(process, transaction);
            }
        }
    }

    /// What had ended before what began: not each such pair, but so many that the others follow.
    ///
    /// While time goes on, `frontier` has who has ended and isn't before another who has. Who
    /// begins comes after all of them, and through them after everybody else. So there are at most
    /// as many edges per transaction as clients at a time (Elle, section 5.1).
    fn add_real_time<T>(&mut self, history: &[Operation<T>], committed: &[bool]) {
        let mut ends = by_time(history, committed, |operation| operation.completed);
        ends.retain(|transaction| history[*transaction].status == Status::Ok);
        let mut ends = ends.into_iter().peekable();
        let mut frontier: Vec<usize> = Vec::new();
        for transaction in by_time(history, committed, |operation| operation.invoked) {
            let now = history[transaction].invoked;
            while let Some(ended) = ends.next_if(|ended| history[*ended].completed < now) {
                let began = history[ended].invoked;
                frontier.retain(|before| history[*before].completed >= began);
                frontier.push(ended);
            }
            for before in &frontier {
                self.add(*before, transaction, Why::RealTime);
            }
        }
    }
}

fn by_time<T>(
    history: &[Operation<T>],
    committed: &[bool],
    time: impl Fn(&Operation<T>) -> Duration,
) -> Vec<usize> {
    let mut committed: Vec<_> = (0..history.len()).filter(|txn| committed[*txn]).collect();
    committed.sort_by_key(|transaction| time(&history[*transaction]));
    committed
}
