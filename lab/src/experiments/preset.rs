//! The protocols that an experiment can name, and the keys that override their mechanisms.
//!
//! The lab does not depend on the engine. A test of the harness checks that both have the same presets.

use serde::{Deserialize, Serialize};

use super::workload::Problem;
use super::{ClientSettings, Settings};

/// The keys that choose a preset: its name, and then its mechanisms.
pub(crate) const PRESET_KEYS: [&str; 4] = ["protocol", "timestamps", "concurrency", "commit"];

/// A value of the key `protocol`. The successor of [`Protocol`](super::Protocol).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Preset {
    /// Locks, two-phase commit and commit wait.
    #[default]
    CommitWait,
    /// The same without the wait.
    TwoPhase,
    /// Transactions are ordered before they are executed.
    Calvin,
    /// Commit wait with validation in place of read locks.
    Optimistic,
    /// Commit wait with one round of replication.
    ParallelCommit,
    /// Parallel commit with hybrid logical clocks.
    Hlc,
    /// Parallel commit with timestamps from one node.
    Oracle,
}

impl Preset {
    /// All values.
    pub const ALL: &[Self] = &[
        Self::CommitWait,
        Self::TwoPhase,
        Self::Calvin,
        Self::Optimistic,
        Self::ParallelCommit,
        Self::Hlc,
        Self::Oracle,
    ];

    /// The name in files and results.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::CommitWait => "commit_wait",
            Self::TwoPhase => "two_phase",
            Self::Calvin => "calvin",
            Self::Optimistic => "optimistic",
            Self::ParallelCommit => "parallel_commit",
            Self::Hlc => "hlc",
            Self::Oracle => "oracle",
        }
    }

    /// The preset of that name.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|it| it.name() == name)
    }

    /// The values of `timestamps`, `concurrency` and `commit`. Calvin has none.
    #[must_use]
    pub fn mechanisms(self) -> Option<[&'static str; 3]> {
        Some(match self {
            Self::CommitWait => ["truetime", "locking", "2pc"],
            Self::TwoPhase => ["local", "locking", "2pc"],
            Self::Optimistic => ["truetime", "optimistic", "2pc"],
            Self::ParallelCommit => ["truetime", "locking", "parallel"],
            Self::Hlc => ["hlc", "locking", "parallel"],
            Self::Oracle => ["oracle", "locking", "parallel"],
            Self::Calvin => return None,
        })
    }

    /// The consistency that it guarantees at SERIALIZABLE.
    #[must_use]
    pub fn guarantee(self) -> &'static str {
        match self.mechanisms() {
            Some(["truetime", ..]) => "external consistency while clocks keep their bound",
            Some(["hlc", ..]) => {
                "serializability without stale reads while clocks keep their bound"
            }
            Some(["oracle", ..]) => "strict serializability while clocks keep their bound",
            Some(_) => "serializability",
            None => "strict serializability regardless of clocks",
        }
    }

    pub(super) fn is_optimistic(self) -> bool {
        matches!(self.mechanisms(), Some([_, "optimistic", _]))
    }
}

/// The values of [`PRESET_KEYS`] in one run.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Choice {
    protocol: Preset,
    timestamps: Option<String>,
    concurrency: Option<String>,
    commit: Option<String>,
}

impl Choice {
    /// The preset that has the chosen mechanisms.
    pub fn preset(&self) -> Result<Preset, Problem> {
        let given = [&self.timestamps, &self.concurrency, &self.commit].map(Option::as_deref);
        let Some(first) = given.iter().position(Option::is_some) else { return Ok(self.protocol) };
        let key = PRESET_KEYS[1 + first];
        let own = self.protocol.mechanisms().ok_or_else(|| {
            (key, format!("calvin orders transactions itself, so it has no setting {key}"))
        })?;
        let wanted = std::array::from_fn(|at| given[at].unwrap_or(own[at]));
        Preset::ALL.iter().copied().find(|it| it.mechanisms() == Some(wanted)).ok_or_else(|| {
            let all: Vec<_> = Preset::ALL.iter().filter_map(|it| Some(it.mechanisms()?.join(" + "))).collect();
            let (wanted, all) = (wanted.join(" + "), all.join(", "));
            (key, format!("{wanted} is not supported; timestamps + concurrency + commit must be one of {all}"))
        })
    }
}

impl ClientSettings {
    /// The protocol of a simulated cluster.
    #[must_use]
    pub fn preset(&self, settings: &Settings) -> Preset {
        self.protocol.unwrap_or(settings.protocol.into())
    }

    /// What extends [`Settings::data`]: the sources of timestamps that are fixed when a cluster is created.
    #[must_use]
    pub fn data(&self) -> Self {
        let is_fixed = |it: &Preset| matches!(it.mechanisms(), Some(["hlc" | "oracle", ..]));
        Self { protocol: self.protocol.filter(is_fixed), ..Self::default() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::experiments::Experiment;

    fn read(lines: &str) -> Result<Experiment, String> {
        Experiment::read("x", &format!("{lines}\n[workload]\nname = 'rows'"))
            .map_err(|it| it.to_string())
    }

    #[test]
    fn a_mechanism_overrides_its_part_of_the_preset() {
        let all = read("protocol = 'hlc'\ntimestamps = ['truetime', 'hlc', 'oracle']").unwrap();
        let presets = [0, 1, 2].map(|run| all.clients(run).preset(&all.runs[run].1));
        assert_eq!(presets, [Preset::ParallelCommit, Preset::Hlc, Preset::Oracle]);
        assert_eq!(all.clients(0).data(), ClientSettings::default());
        assert_ne!(all.clients(1).data(), all.clients(2).data());
    }

    #[test]
    fn unsupported_combinations_have_their_line() {
        for (lines, expected) in [
            ("protocol = 'calvin'\ncommit = '2pc'", "x, line 2: calvin orders"),
            ("\ntimestamps = ['local', 'hlc']", "x, line 2: hlc + locking + 2pc is not"),
            ("concurrency = 1", "x, line 1: invalid type"),
        ] {
            let error = read(lines).unwrap_err();
            assert!(error.starts_with(expected), "{error}");
        }
    }
}
