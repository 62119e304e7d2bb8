//! Deterministic simulation: a whole cluster in virtual time, with clients and faults drawn from a
//! seed.
//!
//! A seed determines a [`Plan`]: the nodes and their regions, their clock errors, the workloads,
//! and a schedule of faults. These are crashes that lose unsynced writes, pauses, partitions, bad
//! links, clock changes, and splits, merges, moves and leader transfers. Some seeds add outages of
//! minutes, damaged disks, or large rows on slow links, and some add, decommission and lose nodes.
//! Half of the seeds also inject delays at [failpoints](meridian_truetime::failpoints).
//!
//! ```text
//!   load ─▶ clients and faults ─▶ heal ─▶ replicas converge ─▶ an incident ─▶ final reads ─▶ checkers
//!           6 to 25 virtual seconds
//! ```
//!
//! At the end the protocol's guarantees must hold, acknowledged writes must be present, every error
//! must have been retryable or an unknown outcome, no statement may hang, and no task may have
//! panicked.
//!
//! One seed always gives the same run. The digest in its report is a hash of every message and its
//! delivery time.
//!
//! # Caveats
//!
//! * A digest holds for one binary; another build may schedule tasks in another order.
//! * Clients use sessions in the same process, so the wire protocol is not covered.
//! * Only one node's files are damaged in a run, so that an intact replica remains.

mod abandoned_locks;
mod concurrency;
mod event_log;
mod fault;
mod incident;
mod large_rows;
mod liveness;
mod plan;
mod presets;
mod report;
mod run;
mod sessions;
mod severe;
mod targeted;
mod turnover;
mod watchdog;

pub use concurrency::Concurrency;
pub use event_log::EventLog;
pub use fault::Kind;
pub use large_rows::incompressible_text;
pub use plan::{Clocks, Plan};
pub use report::Report;

use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::Duration;

use meridian_lab::workloads::trial::save;
use meridian_truetime::seeds::{Guard, HANGS};

/// Runs a plan. Violations, panics and hangs are all in the report.
///
/// # Errors
/// When no thread can be started, or the histories cannot be written.
pub fn play(plan: Plan, events: EventLog, histories: Option<&Path>) -> io::Result<Report> {
    let guard = Guard::watch();
    let mut lost = Report::of(&plan);
    let (mut report, trials) = run_with_timeout(HANGS, move || run::play(&plan, events))?
        .unwrap_or_else(|why| {
            lost.broken = true;
            lost.violations.push(why);
            (lost, Vec::new())
        });
    if guard.panics() > 0 {
        report.broken = true;
        report.violations.push(format!("{} panics, see stderr", guard.panics()));
    }
    report.cpu = report::cpu_time();
    if let Some(folder) = histories {
        for trial in trials {
            let name = format!("{}-{}-{}", report.protocol, report.seed, trial.name());
            save(&*trial, folder, &name)?;
        }
    }
    Ok(report)
}

/// What something comes to on a thread that has done nothing yet, so that what it draws for its maps
/// comes from the seed. Or why it comes to nothing; it may go on then, until the process ends.
fn run_with_timeout<T: Send + 'static>(
    patience: Duration,
    play: impl FnOnce() -> T + Send + 'static,
) -> io::Result<Result<T, String>> {
    let (tell, told) = channel();
    let thread = std::thread::Builder::new().stack_size(meridian_sql::STACK);
    let thread = thread.spawn(move || {
        // After the timeout the receiver is gone.
        let _ = tell.send(catch_unwind(AssertUnwindSafe(play)));
    })?;
    let outcome = told.recv_timeout(patience);
    // Dropping the handle would detach the thread; `threads::shut_down` says why that is unsafe.
    if matches!(outcome, Err(RecvTimeoutError::Timeout)) {
        std::mem::forget(thread);
    } else {
        let _ = thread.join();
    }
    Ok(match outcome {
        Ok(Ok(played)) => Ok(played),
        Ok(Err(_)) | Err(RecvTimeoutError::Disconnected) => {
            Err("the simulation has panicked".to_owned())
        }
        Err(RecvTimeoutError::Timeout) => {
            Err(format!("the simulation has not ended after {patience:?}"))
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_comes_to_no_end_is_told() {
        let ended =
            |patience, play: fn() -> u8| run_with_timeout(patience, play).expect("a thread");
        assert_eq!(ended(HANGS, || 7), Ok(7));
        assert_eq!(ended(HANGS, || panic!("told to")), Err("the simulation has panicked".into()));
        let stalled = ended(Duration::ZERO, || {
            loop {
                std::thread::park();
            }
        });
        assert_eq!(stalled, Err("the simulation has not ended after 0ns".to_owned()));
    }
}
