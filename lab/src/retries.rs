//! The causes of retries.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// How many retries each cause has had.
pub type Retries = BTreeMap<RetryCause, u64>;

/// Why a transaction was tried again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum RetryCause {
    /// An older transaction took its locks.
    Wound,
    /// It was the victim of a deadlock.
    Deadlock,
    /// A row that it wrote had changed since its snapshot.
    WriteConflict,
    /// A row that it read without a lock has changed.
    ReadValidation,
    /// Its locks were lost in a split, a change of leaders or a timeout.
    LostLocks,
    /// Under hybrid clocks, its snapshot lacked a write that may have been acknowledged before.
    Uncertainty,
    /// Anything else, such as an unavailable node or a changed schema.
    #[serde(other)]
    Other,
}

impl RetryCause {
    pub(crate) const ALL: [Self; 7] = [
        Self::Wound,
        Self::Deadlock,
        Self::WriteConflict,
        Self::ReadValidation,
        Self::LostLocks,
        Self::Uncertainty,
        Self::Other,
    ];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Wound => "wound",
            Self::Deadlock => "deadlock",
            Self::WriteConflict => "write_conflict",
            Self::ReadValidation => "read_validation",
            Self::LostLocks => "lost_locks",
            Self::Uncertainty => "uncertainty",
            Self::Other => "other",
        }
    }

    /// The cause with this name in Meridian's reports or errors.
    #[must_use]
    pub fn named(name: &str) -> Self {
        let name = name.to_lowercase().replace(' ', "_");
        Self::ALL.into_iter().find(|it| it.name() == name).unwrap_or(Self::Other)
    }

    /// The cause of an error. Meridian names it in the detail, and PostgreSQL in the message.
    #[must_use]
    pub fn of_error(sqlstate: &str, message: &str, detail: Option<&str>) -> Self {
        match (sqlstate, detail) {
            ("40P01", _) => Self::Deadlock,
            ("40001", _) if message.contains("read/write dependencies") => Self::ReadValidation,
            ("40001", Some(detail)) => Self::named(detail.split(':').next().unwrap_or_default()),
            ("40001", None)
                if message.ends_with("concurrent update")
                    || message.ends_with("concurrent delete") =>
            {
                Self::WriteConflict
            }
            _ => Self::Other,
        }
    }
}

pub(crate) fn add(sum: &mut Retries, retries: &Retries) {
    for (cause, count) in retries {
        *sum.entry(*cause).or_default() += count;
    }
}

#[cfg(test)]
mod tests {
    use super::RetryCause;

    #[test]
    fn errors_of_both_servers_have_their_cause() {
        let update = "could not serialize access due to concurrent update";
        for (sqlstate, message, detail, cause) in [
            ("40001", update, Some("Deadlock:\n1 waits for 2"), "deadlock"),
            ("40001", update, Some("Lost locks: a tablet was split"), "lost_locks"),
            ("40001", update, None, "write_conflict"),
            ("40001", "due to read/write dependencies", Some("Reason code: x"), "read_validation"),
            ("40P01", "deadlock detected", None, "deadlock"),
            ("57P03", "no leader", None, "other"),
        ] {
            assert_eq!(RetryCause::of_error(sqlstate, message, detail).name(), cause);
        }
    }
}
