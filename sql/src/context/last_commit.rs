//! `SHOW meridian.last_commit`: the session's last commit, and where its time went.

use std::time::Duration;

use meridian_truetime::Timestamp;
use meridian_txn::{CommitKind, CommitReport, Protocol};
use serde::{Deserialize, Serialize};

use super::retries::Retries;

/// What is known of a commit.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(crate) struct LastCommit {
    pub(crate) protocol: Protocol,
    pub(crate) path: CommitKind,
    pub(crate) report: CommitReport,
    /// How often the server has retried a statement since the commit before.
    pub(crate) retries: Retries,
}

impl LastCommit {
    /// As JSON. `number` counts the session's commits.
    pub(super) fn json(&self, number: u64) -> String {
        let CommitReport {
            at,
            epsilon,
            participants,
            reconnaissance,
            lock_wait,
            gateway,
            phases,
            notify,
        } = &self.report;
        let at = if *at == Timestamp::MIN { "null".to_owned() } else { format!("\"{at}\"") };
        let ms = |duration: &Duration| format!("{:.3}", duration.as_secs_f64() * 1_000.0);
        let fields = [
            ("timestamp", at),
            ("protocol", format!("\"{}\"", self.protocol.name())),
            ("participants", participants.to_string()),
            ("epsilon_ms", epsilon.as_ref().map_or("null".to_owned(), ms)),
            ("gateway_ms", ms(gateway)),
            ("lock_wait_ms", ms(lock_wait)),
            ("prepare_ms", ms(&phases.prepare)),
            ("replicate_ms", ms(&phases.replicate)),
            ("commit_wait_ms", ms(&phases.wait)),
            ("reconnaissance_ms", ms(reconnaissance)),
            ("epoch_wait_ms", ms(&phases.epoch)),
            ("schedule_wait_ms", ms(&phases.schedule)),
            ("remote_reads_ms", ms(&phases.remote)),
            ("execute_ms", ms(&phases.execute)),
            ("notify_ms", ms(notify)),
            ("path", format!("\"{}\"", self.path.name())),
            ("retries", self.retries.total().to_string()),
            ("number", number.to_string()),
            ("retries_by_cause", self.retries.json()),
        ];
        let fields = fields.map(|(name, value)| format!("\"{name}\": {value}"));
        format!("{{{}}}", fields.join(", "))
    }
}
