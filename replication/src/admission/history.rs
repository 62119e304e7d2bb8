//! The history of a data folder, by which peers notice that it has gone back in time.
//!
//! Each start of a node begins a *run* with a random id. The run's *tick* advances while the Raft logs
//! change. A node stores a [`Mark`] durably before it shows it to anyone, so an intact folder includes
//! every mark that a peer has seen. An older copy lacks the run or the tick, however often it was started
//! since.
//!
//! The record is stored, so its encoding must not change.

use std::collections::BTreeMap;
use std::io;

use meridian_storage::{InitialContents, LogStore, NodeId};
use serde::{Deserialize, Serialize};

use crate::codec::{decode, encode};

/// How many runs a folder remembers. The marks of earlier ones are taken to be included.
const RUNS: usize = 100;

/// A point in a folder's history.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mark {
    /// Counts the runs.
    run: u64,
    id: u64,
    tick: u64,
}

/// The last mark of each recent run, oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Runs(Vec<Mark>);

impl Runs {
    pub(super) fn includes(&self, mark: Mark) -> bool {
        let is_forgotten = self.0.len() >= RUNS && mark.run < self.0[0].run;
        is_forgotten || self.0.iter().any(|own| own.id == mark.id && own.tick >= mark.tick)
    }

    /// The id of the latest run.
    pub(super) fn current(&self) -> Option<u64> {
        self.0.last().map(|mark| mark.id)
    }

    /// Whether they continue a mark with a later run.
    pub(super) fn restart_after(&self, mark: Mark) -> bool {
        self.includes(mark) && self.current() != Some(mark.id)
    }

    pub(super) fn begin(&mut self, id: u64) {
        let run = self.0.last().map_or(0, |last| last.run + 1);
        self.0.push(Mark { run, id, tick: 0 });
        self.0.drain(..self.0.len().saturating_sub(RUNS));
    }

    pub(super) fn tick(&mut self) {
        self.0.last_mut().into_iter().for_each(|last| last.tick += 1);
    }
}

/// What is new in the runs that a peer has shown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum News {
    Nothing,
    Tick,
    Run,
}

/// A folder's own history, and the last marks that it has seen of the others.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct History {
    pub(super) owner: Option<NodeId>,
    pub(super) runs: Runs,
    seen: BTreeMap<NodeId, Mark>,
    /// Why the folder must be rebuilt.
    pub(super) defect: Option<String>,
}

impl History {
    /// The history in these logs; empty if they have none.
    ///
    /// # Errors
    /// When it cannot be decoded.
    pub fn read(logs: &LogStore) -> io::Result<Self> {
        logs.node_record().map_or_else(|| Ok(Self::default()), |record| decode(&record))
    }

    /// The last mark that was seen of a peer.
    #[must_use]
    pub fn mark_of(&self, peer: NodeId) -> Option<Mark> {
        self.seen.get(&peer).copied()
    }

    /// Whether the folder is not known to be outdated, and includes these marks of its peers.
    #[must_use]
    pub fn is_current(&self, marks: &[Mark]) -> bool {
        self.defect.is_none() && marks.iter().all(|mark| self.runs.includes(*mark))
    }

    /// The history for a folder that is rebuilt from all peers, which have seen these marks.
    #[must_use]
    pub fn succeeding(marks: &[Mark]) -> Self {
        // A message with a later tick may still be on its way.
        let mut runs: Vec<Mark> =
            marks.iter().map(|mark| Mark { tick: u64::MAX, ..*mark }).collect();
        runs.sort_by_key(|mark| (mark.run, mark.id));
        runs.dedup();
        Self { runs: Runs(runs), ..Self::default() }
    }

    /// Adds the history to the files of a rebuilt node.
    ///
    /// # Errors
    /// When it cannot be encoded.
    pub fn add_to(&self, contents: &mut InitialContents) -> io::Result<()> {
        encode(self).map(|record| contents.set_node_record(record))
    }

    /// Records a peer's latest mark, unless its runs lack the one that was seen before.
    pub(super) fn observe(&mut self, peer: NodeId, runs: &Runs) -> News {
        let known = self.mark_of(peer);
        let continues = known.is_none_or(|known| runs.includes(known));
        let Some(&latest) = runs.0.last().filter(|it| continues && Some(**it) != known) else {
            return News::Nothing;
        };
        self.seen.insert(peer, latest);
        if known.is_some_and(|known| known.id == latest.id) { News::Tick } else { News::Run }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PEER: NodeId = NodeId::new(2);

    #[test]
    fn a_copy_never_catches_up_by_running() {
        let (mut witness, mut original) = (History::default(), Runs::default());
        original.begin(1);
        let mut copy = original.clone();
        assert_eq!(witness.observe(PEER, &original), News::Run);
        original.tick();
        assert_eq!(witness.observe(PEER, &original), News::Tick);
        for id in 2..50 {
            copy.begin(id);
            copy.tick();
            assert_eq!(witness.observe(PEER, &copy), News::Nothing);
            assert!(!copy.includes(witness.mark_of(PEER).unwrap()));
        }
        let mut rebuilt = History::succeeding(&[witness.mark_of(PEER).unwrap()]);
        rebuilt.runs.begin(50);
        assert_eq!(witness.observe(PEER, &rebuilt.runs), News::Run);
    }

    #[test]
    fn a_peer_that_has_missed_many_runs_accepts_the_original() {
        let (mut witness, mut original) = (History::default(), Runs::default());
        original.begin(0);
        witness.observe(PEER, &original);
        for id in 1..300 {
            original.begin(id);
            assert!(original.includes(witness.mark_of(PEER).unwrap()));
        }
    }
}
