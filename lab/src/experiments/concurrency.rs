//! The keys that choose a run's isolation level and lock policy.

use serde::{Deserialize, Serialize};

use super::{ClientSettings, Protocol, Settings};
use crate::checkers::Isolation;

/// The keys for a simulated cluster. Underscores are accepted, as in a node's configuration.
pub(super) const CLUSTER_KEYS: [&str; 3] = ["isolation", "lock-policy", "lock_policy"];

/// What SQL's isolation levels mean in a simulated cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum IsolationMode {
    /// Every level is serializable.
    #[default]
    Serializable,
    /// The levels are PostgreSQL's.
    Postgres,
}

/// An isolation level of SQL.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum IsolationLevel {
    /// READ COMMITTED.
    ReadCommitted,
    /// REPEATABLE READ.
    RepeatableRead,
    /// SERIALIZABLE.
    Serializable,
}

impl IsolationLevel {
    /// The level that `SHOW transaction_isolation` has named.
    #[must_use]
    pub fn from_sql(shown: &str) -> Option<Self> {
        let shown = shown.replace("uncommitted", "committed");
        [Self::ReadCommitted, Self::RepeatableRead, Self::Serializable]
            .into_iter()
            .find(|it| it.promise().sql() == shown)
    }

    /// What the checkers may expect of it.
    #[must_use]
    pub fn promise(self) -> Isolation {
        match self {
            Self::ReadCommitted => Isolation::ReadCommitted,
            Self::RepeatableRead => Isolation::Snapshot,
            Self::Serializable => Isolation::Serializable,
        }
    }

    /// The statement that makes it a session's default.
    #[must_use]
    pub fn statement(self) -> String {
        format!("SET default_transaction_isolation = '{}'", self.promise().sql())
    }

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::ReadCommitted => "read_committed",
            Self::RepeatableRead => "repeatable_read",
            Self::Serializable => "serializable",
        }
    }
}

/// What a transaction does about a lock that another one holds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum LockPolicy {
    /// It waits, and deadlocks are detected.
    #[default]
    Wait,
    /// It aborts a younger holder.
    WoundWait,
}

impl LockPolicy {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Wait => "wait",
            Self::WoundWait => "wound_wait",
        }
    }
}

impl ClientSettings {
    /// The level that the clients of a simulated cluster get.
    #[must_use]
    pub fn level_in_force(&self, settings: &Settings) -> IsolationLevel {
        if self.isolation == IsolationMode::Serializable || settings.protocol == Protocol::Calvin {
            return IsolationLevel::Serializable;
        }
        match self.isolation_level.unwrap_or(IsolationLevel::ReadCommitted) {
            IsolationLevel::ReadCommitted if self.preset(settings).is_optimistic() => {
                IsolationLevel::RepeatableRead
            }
            level => level,
        }
    }

    /// The lock policy of a simulated cluster. Calvin has none.
    #[must_use]
    pub fn policy_in_force(&self, settings: &Settings) -> Option<LockPolicy> {
        (settings.protocol != Protocol::Calvin).then_some(self.lock_policy)
    }
}

#[cfg(test)]
mod tests {
    use crate::experiments::{Experiment, ExperimentError};

    fn read(lines: &str) -> Result<Experiment, ExperimentError> {
        Experiment::read("x", &format!("{lines}\n[workload]\nname = 'anomalies'"))
    }

    #[test]
    fn a_weak_level_needs_the_levels_of_postgres_and_locks() {
        let keys = "protocol = ['two_phase', 'calvin']\nisolation = ['postgres', 'serializable']";
        let all = read(&format!("{keys}\nisolation_level = 'repeatable_read'")).unwrap();
        let levels = [0, 1, 2].map(|run| all.clients(run).level_in_force(&all.runs[run].1).name());
        assert_eq!(levels, ["repeatable_read", "serializable", "serializable"]);
        assert_eq!(all.notes(), [""; 0]);
    }

    #[test]
    fn keys_without_effect_get_a_warning() {
        for lines in [
            "isolation-level = ['read_committed', 'serializable']",
            "isolation = 'postgres'\nprotocol = 'calvin'",
            "lock-policy = 'wound_wait'\nprotocol = 'calvin'",
            "lock_policy = ['wait', 'wound_wait']\nurl = 'host=h'",
        ] {
            let (notes, key) = (read(lines).unwrap().notes(), lines.split(' ').next().unwrap());
            assert!(notes.len() == 1 && notes[0].starts_with(key), "{notes:?}");
        }
    }

    #[test]
    fn bad_values_have_their_line() {
        for key in ["isolation", "isolation-level", "lock-policy"] {
            let error = read(&format!("\n{key} = 'x'")).unwrap_err().to_string();
            assert!(error.starts_with("x, line 2: unknown variant `x`, expected"), "{error}");
        }
    }
}
