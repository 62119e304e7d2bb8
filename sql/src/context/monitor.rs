//! Reports how each read-write transaction of a session ends, for monitoring.

use std::time::Duration;

use meridian_sql_types::SqlError;
use meridian_truetime::events::{AbortCause, Event, Phase, PhaseTimes};
use meridian_truetime::{Env, Moment};
use meridian_txn::CommitReport;

use super::LastCommit;

/// Follows a session's transactions. Each attempt is reported once, as a commit or as an abort.
#[derive(Debug)]
pub(crate) struct TransactionMonitor {
    env: Env,
    /// When the open transaction began.
    began: Option<Moment>,
    /// What to report if that transaction is rolled back or its session ends.
    cause: AbortCause,
    /// When the last aborted transaction began.
    aborted: Option<Moment>,
    /// Whether the next transaction is the server's retry of that one.
    is_retrying: bool,
    /// Whether the session runs a forwarded statement, whose outcome its gateway reports.
    is_guest: bool,
}

impl TransactionMonitor {
    pub(super) fn new(env: Env) -> Self {
        let cause = AbortCause::Rollback;
        Self { env, cause, began: None, aborted: None, is_retrying: false, is_guest: false }
    }

    /// From now on only the attempts that this node retries are reported.
    pub(crate) fn set_guest(&mut self) {
        self.is_guest = true;
    }

    /// A transaction begins, unless one is open. A retry keeps the time of the first attempt.
    pub(crate) fn begin(&mut self) {
        self.resume();
        let first = self.aborted.filter(|_| std::mem::take(&mut self.is_retrying));
        self.began = self.began.or(first).or_else(|| Some(self.env.moment()));
    }

    /// The commit is about to be sent, and may take effect even if the session ends.
    pub(crate) fn send_commit(&mut self) {
        self.cause = AbortCause::UnknownOutcome;
    }

    /// The transaction has met an error, which ends it unless [`Self::resume`] follows.
    pub(super) fn note_error(&mut self, error: &SqlError) {
        self.cause = cause(error);
    }

    /// The transaction goes on, as after ROLLBACK TO.
    pub(super) fn resume(&mut self) {
        self.cause = AbortCause::Rollback;
    }

    pub(super) fn commit(&mut self, commit: &LastCommit) {
        let Some(began) = self.began.take().filter(|_| !self.is_guest) else { return };
        self.env.report(&Event::Commit {
            protocol: commit.protocol.name(),
            commit: commit.report.took(),
            phases: phases(&commit.report, self.env.moment().since(began)),
        });
    }

    /// The open transaction, if there is one, has failed.
    pub(super) fn fail(&mut self, error: &SqlError) {
        self.abort(cause(error));
    }

    /// The open transaction, if there is one, is rolled back.
    pub(super) fn roll_back(&mut self) {
        if !self.is_guest {
            self.abort(self.cause);
        }
    }

    /// The server is about to retry a transaction that has lost a conflict.
    pub(super) fn retry(&mut self) {
        self.abort(AbortCause::Conflict);
        self.is_retrying = true;
    }

    /// A new statement begins, so a retry that was announced did not take place.
    pub(super) fn forget_retry(&mut self) {
        self.is_retrying = false;
    }

    fn abort(&mut self, cause: AbortCause) {
        if self.began.is_some() {
            self.aborted = self.began.take();
            self.env.report(&Event::Abort(cause));
        }
    }
}

impl Drop for TransactionMonitor {
    fn drop(&mut self) {
        self.roll_back();
    }
}

fn cause(error: &SqlError) -> AbortCause {
    match error.sqlstate.code() {
        "40001" | "40P01" => AbortCause::Conflict,
        "55P03" => AbortCause::LockTimeout,
        "57014" => AbortCause::Canceled,
        "57P03" => AbortCause::Unavailable,
        "08007" => AbortCause::UnknownOutcome,
        code if code.starts_with("23") => AbortCause::Constraint,
        _ => AbortCause::Error,
    }
}

/// Divides the `total` time of a transaction into phases that do not overlap.
///
/// The report sums the lock waits of all tablets. Those away from the coordinator happened during
/// the statements or the prepare phase, and are taken out of these two, in this order.
fn phases(report: &CommitReport, total: Duration) -> PhaseTimes {
    let (leader, before_commit) = (&report.phases, total.saturating_sub(report.took()));
    let other_waits = report.lock_wait.saturating_sub(leader.locks);
    let in_statements = other_waits.min(before_commit);
    let in_prepare = (other_waits - in_statements).min(leader.prepare);
    let mut times = PhaseTimes::default();
    times[Phase::Statements] = before_commit - in_statements;
    times[Phase::Locks] = leader.locks + in_statements + in_prepare;
    times[Phase::Network] = report.gateway + report.notify;
    times[Phase::Prepare] = leader.prepare - in_prepare;
    times[Phase::EpochWait] = leader.epoch;
    times[Phase::Replicate] = leader.replicate;
    times[Phase::CommitWait] = leader.wait;
    times[Phase::ScheduleWait] = leader.schedule;
    times[Phase::RemoteReads] = leader.remote;
    times[Phase::Execute] = leader.execute;
    times
}

#[cfg(test)]
mod tests {
    use meridian_txn::Phases;

    use super::*;

    #[test]
    fn lock_waits_are_counted_once_and_the_phases_add_up() {
        let ms = Duration::from_millis;
        let leader =
            Phases { locks: ms(2), prepare: ms(30), replicate: ms(60), ..Phases::default() };
        for (lock_wait, expected) in
            [(2, [8, 2, 30]), (7, [3, 7, 30]), (20, [0, 20, 20]), (500, [0, 40, 0])]
        {
            let report =
                CommitReport { lock_wait: ms(lock_wait), phases: leader, ..Default::default() };
            let times = phases(&report, ms(100));
            let found = [Phase::Statements, Phase::Locks, Phase::Prepare].map(|it| times[it]);
            assert_eq!((found, times.total()), (expected.map(ms), ms(100)));
        }
    }
}
