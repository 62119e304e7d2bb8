//! The requests that every engine serves: reads of rows and of status.

use meridian_storage::{KeyRange, NodeId, TabletId};
use meridian_truetime::Timestamp;
use serde::{Deserialize, Serialize};

use super::Node;
use super::deadlock::search::Party;
use super::rpc::{Effect, ask};
use super::table_locks::queue::Claim;
use super::table_locks::service::Step;
use crate::api::{ReadAt, Result, RowLockRequest, ScanRequest, TxnLock};
use crate::tablets::map::SYSTEM_TABLET;

/// A request that needs no commit protocol.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Request {
    Get {
        tablet: TabletId,
        keys: Vec<Vec<u8>>,
        at: ReadAt,
    },
    Scan {
        tablet: TabletId,
        scan: ScanRequest,
    },
    /// The status of the node's replicas.
    Status,
    /// The locks in the tablets that the node leads.
    Locks,
    /// The timestamp of the oldest running read for which the receiving node is the gateway.
    OldestRead,
    /// Read under locks on the keys.
    LockedGet {
        tablet: TabletId,
        lock: TxnLock,
        keys: Vec<Vec<u8>>,
    },
    /// Read under a lock on the range.
    LockedScan {
        tablet: TabletId,
        lock: TxnLock,
        scan: ScanRequest,
    },
    /// Lock those of the keys that have a row in a snapshot.
    LockRows {
        tablet: TabletId,
        lock: TxnLock,
        keys: Vec<Vec<u8>>,
        rows: RowLockRequest,
    },
    /// Whether ranges are the same at `from` and at the snapshot of `lock`.
    Refresh {
        tablet: TabletId,
        lock: TxnLock,
        ranges: Vec<KeyRange>,
        from: Timestamp,
    },
    /// A probe of the deadlock detector.
    Waits(Vec<Party>),
    TableLock(Claim, Step),
    Stale(Stale),
    /// Notifies the node that a DROP of `tables` committed at `at`. One of their tablets had no
    /// majority, so it missed the DROP and might serve requests again later. The receiving node
    /// must therefore mark the tables as [abandoned](super::abandonment), and stop sending requests
    /// for them.
    Abandoned {
        tables: Vec<u64>,
        at: Timestamp,
    },
}

/// A request that any replica can serve, not only the leader.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Stale {
    /// Read, if the replica's safe time has reached `at`.
    Get {
        tablet: TabletId,
        keys: Vec<Vec<u8>>,
        at: Timestamp,
    },
    Scan {
        tablet: TabletId,
        scan: ScanRequest,
    },
    /// Read without locks, if the replica has a read lease: a period during which the tablet is not
    /// written.
    Leased {
        tablet: TabletId,
        keys: Vec<Vec<u8>>,
        at: ReadAt,
    },
    /// Return the replica's safe time.
    SafeTime {
        tablet: TabletId,
    },
    /// A checksum of the first rows of a range (`crate::gateway::comparison`).
    Digest {
        tablet: TabletId,
        range: KeyRange,
        at: Timestamp,
    },
}

/// The timestamp of a gateway's oldest running read; [`Timestamp::MAX`] if it has none.
pub(crate) async fn oldest_read(node: &Node, peer: NodeId) -> Result<Timestamp> {
    ask(node, peer, SYSTEM_TABLET, Request::OldestRead, Effect::Repeatable).await
}
