//! Timestamp policies: commit wait, and plain 2PC (Corbett et al., *Spanner*, OSDI 2012, section 4.1.2).
//!
//! The two protocols share all other code. A policy decides the least commit timestamp `s`, and when a
//! commit may be shown to readers and acknowledged:
//!
//! | policy | `s` is at least | shown when | guarantee |
//! |---|---|---|---|
//! | commit wait | `TT.now().latest` | `s` has certainly passed | external consistency |
//! | plain 2PC | the middle of the clock's interval | the leader's clock has reached `s` | serializability |
//!
//! ```text
//!   earliest ├────── true time ──────┤ latest = s              the commit is requested
//!                                    earliest ├──────────┤     2ε later, s has passed on every clock
//! ```
//!
//! With commit wait, a transaction that begins after the acknowledgement reads a `latest` above `s` on
//! any node, so it commits above `s`. That holds only while every clock's error is within its ε. The
//! wait overlaps with replication, so a commit takes the longer of the two.

use std::time::Duration;

use meridian_truetime::{
    Env, EnvironmentExt, Timestamp, TrueTime, TtInterval, mutants, wait_until_after,
};

use crate::api::CommitProtocol;

/// The least timestamp of a commit that is requested at `now`.
pub(super) fn lowest(protocol: CommitProtocol, now: TtInterval) -> Timestamp {
    protocol.present(now)
}

/// Waits until a commit at `at` may be shown and acknowledged.
pub(super) async fn wait(protocol: CommitProtocol, at: Timestamp, env: &Env, clock: &dyn TrueTime) {
    match protocol {
        CommitProtocol::CommitWait if mutants::is("no-commit-wait") => {}
        CommitProtocol::CommitWait => wait_until_after(&**env, clock, at).await,
        // Normally this does not wait. A new leader's timestamps can be ahead of its clock, though,
        // and readers would miss such a commit until their clocks reached it.
        CommitProtocol::TwoPhase => loop {
            match at.since(clock.now().middle()) {
                Duration::ZERO => return,
                ahead => env.sleep(ahead).await,
            }
        },
        // The Spanner engine never runs transactions with this protocol.
        CommitProtocol::Calvin => {}
    }
}

/// Whether the participants of a two-phase commit, and not only the coordinator, must `wait` before
/// they show the commit to readers.
pub(super) fn participants_wait(protocol: CommitProtocol) -> bool {
    protocol != CommitProtocol::TwoPhase
}
