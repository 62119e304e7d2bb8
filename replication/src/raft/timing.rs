//! Raft's timeouts, derived from how far apart the nodes are.

use std::time::Duration;

use meridian_truetime::Environment;
use openraft::{Config, SnapshotPolicy};

/// The length of openraft's internal lease, without which openraft refuses a leader's proposals. It
/// is separate from the leader lease of `raft::lease`. Its purpose is to stop a leader that has
/// lost its majority. Here `raft::liveness` does that much sooner, so the lease can be this long. A
/// long lease is renewed rarely, which matters because openraft's memory use grows with each
/// renewal.
pub(crate) const OPENRAFT_LEASE: Duration = Duration::from_hours(24);

/// The minimum length of a leader lease. Long round trips or a large clock uncertainty make the
/// lease longer.
pub(crate) const SHORTEST_LEASE: Duration = Duration::from_secs(1);

/// A log is compacted after this many entries. Each compaction flushes the data file, which rewrites a page
/// for almost every changed row, so a count that is reached before the memtable is full is expensive.
const LOG_KEEP: u64 = 50_000;

/// The timeouts of all groups of a cluster.
///
/// The heartbeat interval exceeds the longest round trip, because all other timeouts are multiples of
/// it. The election timeout is three to six heartbeat intervals.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timing {
    /// The interval between a node's heartbeats.
    pub heartbeat: Duration,
    /// The shortest election timeout. A node that is silent for that timeout is considered dead,
    /// and its followers campaign after a short random delay.
    pub election_min: Duration,
    /// The longest election timeout.
    pub election_max: Duration,
    /// How long a leader's lease lasts without being renewed (see `raft::lease`). Every heartbeat
    /// renews it. A [margin](crate::Uncertainty::margin) is added when clock uncertainty is large.
    pub lease: Duration,
    /// How many applied entries a log keeps before it is compacted.
    pub log_keep: u64,
}

impl Timing {
    /// The timing for a cluster whose farthest two nodes are `longest_round_trip` apart.
    #[must_use]
    pub fn for_round_trip(longest_round_trip: Duration) -> Self {
        let heartbeat = (longest_round_trip * 17 / 10).max(Duration::from_millis(150));
        Self {
            heartbeat,
            election_min: heartbeat * 3,
            election_max: heartbeat * 6,
            lease: (heartbeat * 3).max(SHORTEST_LEASE),
            log_keep: LOG_KEEP,
        }
    }

    /// How long a message and its answer may take before the connection counts as broken.
    #[must_use]
    pub fn deadline(&self) -> Duration {
        self.heartbeat * 2
    }

    /// openraft's configuration, with durations converted from `env`'s time to Tokio's.
    pub(crate) fn config(&self, env: &dyn Environment) -> Config {
        Config {
            cluster_name: "meridian".into(),
            heartbeat_interval: env.tokio_millis(self.heartbeat),
            election_timeout_min: env.tokio_millis(self.election_min),
            // openraft's timers are off, so this value only sets the length of its internal lease.
            election_timeout_max: env.tokio_millis(OPENRAFT_LEASE),
            enable_tick: false,
            enable_elect: false,
            install_snapshot_timeout: env.tokio_millis(Duration::from_mins(1)),
            max_payload_entries: 1_000,
            replication_lag_threshold: self.log_keep * 2,
            snapshot_policy: SnapshotPolicy::LogsSinceLast(self.log_keep),
            max_in_snapshot_log_to_keep: self.log_keep / 5,
            purge_batch_size: self.log_keep.min(256),
            // openraft's statistics are unused, and would take 150 KiB per group.
            log_stage_capacity: Some(1),
            enable_pre_vote: Some(true),
            // A restarted leader has forgotten its lease, so it must win an election again.
            enable_leader_restore: Some(false),
            // Let a leader accept that a rebuilt follower has lost its log, instead of panicking.
            // That is safe here, because such a follower votes as if it still had the lost entries
            // (`rebuild`). A node that lost entries without a rebuild is refused by its peers
            // (`crate::admission`).
            allow_log_reversion: Some(true),
            backoff: Some(format!("{0}ms {0}ms ..{0}ms", env.tokio_millis(self.heartbeat))),
            ..Config::default()
        }
    }
}
