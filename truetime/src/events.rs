//! Events that nodes report for monitoring.
//!
//! A node reports through [`Environment::report`](crate::Environment::report), and its world passes
//! the event to its [`Observer`], if it has one. Reporting starts no task or timer and draws no
//! random number, so an observer does not change a run in virtual time.

use std::fmt::Debug;
use std::time::Duration;

/// Receives the events of all nodes of a world. It runs on the reporting thread and must not block.
pub trait Observer: Debug + Send + Sync {
    /// Records an event of the node with this number.
    fn observe(&self, node: u64, event: &Event);
}

/// Something that happened on a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Event {
    /// A read-write transaction of one of the node's sessions has committed.
    Commit {
        /// The name of the commit protocol.
        protocol: &'static str,
        /// The time from the request to commit until its answer.
        commit: Duration,
        /// The time of the whole transaction.
        phases: PhaseTimes,
    },
    /// An attempt at a read-write transaction has ended without a confirmed commit.
    Abort(AbortCause),
    /// A lock request was blocked for this long, whether or not it was granted in the end.
    LockWait(Duration),
    /// One of the node's replicas has become the leader of its Raft group.
    Elected,
    /// A group of writes took this long to become durable.
    Sync(StorageFile, Duration),
    /// A client has connected.
    Connected,
    /// A client's session has ended.
    Disconnected,
}

/// Defines an enum whose variants have fixed names, with a list of all of them.
macro_rules! named_enum {
    ($(#[$about:meta])* $type:ident { $($(#[$doc:meta])* $variant:ident = $name:literal,)* }) => {
        $(#[$about])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        #[non_exhaustive]
        pub enum $type {
            $($(#[$doc])* $variant,)*
        }

        impl $type {
            /// All variants, in the order of their discriminants.
            pub const ALL: &[Self] = &[$(Self::$variant),*];

            /// The value of the label in metrics.
            #[must_use]
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)*
                }
            }
        }
    };
}

named_enum! {
    /// A part of a transaction's time. The phases do not overlap.
    Phase {
        /// Everything before the commit but lock waits, including the client's pauses and earlier
        /// attempts that the server has retried.
        Statements = "statements",
        /// Waiting for locks.
        Locks = "locks",
        /// The commit's way from the gateway to its leader or sequencer, and back.
        Network = "network",
        /// Waiting for the participants' votes.
        Prepare = "prepare",
        /// Waiting for the end of the sequencer's epoch.
        EpochWait = "epoch_wait",
        /// Replicating the commit or the sequencer's batch.
        Replicate = "replicate",
        /// What remains of the commit wait after replication.
        CommitWait = "commit_wait",
        /// Waiting for earlier transactions in the global order.
        ScheduleWait = "schedule_wait",
        /// Waiting for the reads of other partitions.
        RemoteReads = "remote_reads",
        /// Executing at the transaction's position in the global order.
        Execute = "execute",
    }
}

named_enum! {
    /// Why a transaction did not commit.
    AbortCause {
        /// A serialization failure or a deadlock.
        Conflict = "conflict",
        /// `lock_timeout` or NOWAIT.
        LockTimeout = "lock_timeout",
        /// A cancel request or `statement_timeout`.
        Canceled = "canceled",
        /// A violated constraint.
        Constraint = "constraint",
        /// A tablet had no leader or no majority.
        Unavailable = "unavailable",
        /// The answer to the commit was lost; the transaction may have committed.
        UnknownOutcome = "unknown_outcome",
        /// Any other error.
        Error = "error",
        /// ROLLBACK, or the end of the session.
        Rollback = "rollback",
    }
}

named_enum! {
    /// One of a node's two files.
    StorageFile {
        /// The Raft logs.
        Log = "log",
        /// The rows.
        Data = "data",
    }
}

/// A duration for each [`Phase`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PhaseTimes([Duration; Phase::ALL.len()]);

impl PhaseTimes {
    /// The sum of all phases.
    #[must_use]
    pub fn total(&self) -> Duration {
        self.0.iter().sum()
    }
}

impl std::ops::Index<Phase> for PhaseTimes {
    type Output = Duration;

    fn index(&self, phase: Phase) -> &Duration {
        &self.0[phase as usize]
    }
}

impl std::ops::IndexMut<Phase> for PhaseTimes {
    fn index_mut(&mut self, phase: Phase) -> &mut Duration {
        &mut self.0[phase as usize]
    }
}
