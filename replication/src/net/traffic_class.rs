//! Keeps small messages from waiting behind large ones.

use super::ServiceName;

/// The services whose calls decide who leads.
const HEARTBEAT_SERVICES: [ServiceName; 2] = ["liveness", "raft"];

/// A call with a larger request is bulk traffic.
const SMALL: usize = 64 << 10;

/// Two nodes have one connection for each class.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum TrafficClass {
    /// Heartbeats, lease renewals and votes.
    Heartbeats,
    /// Other small calls.
    Requests,
    /// Large calls, and all streams: log entries, snapshots and query results.
    Bulk,
}

impl TrafficClass {
    pub const ALL: [Self; 3] = [Self::Heartbeats, Self::Requests, Self::Bulk];

    pub fn of_call(service: &str, size: usize) -> Self {
        if size > SMALL {
            Self::Bulk
        } else if HEARTBEAT_SERVICES.contains(&service) {
            Self::Heartbeats
        } else {
            Self::Requests
        }
    }
}
