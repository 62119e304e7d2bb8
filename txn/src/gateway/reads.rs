//! Reads of rows and of status: the requests that every engine answers, and how a node serves them.

use bytes::Bytes;
use futures::future::BoxFuture;
use meridian_storage::{KeyRange, NodeId, TabletId};
use meridian_truetime::{Timestamp, Work};
use serde::{Deserialize, Serialize};

use super::Node;
use super::rpc::{Effect, Rpc, answer};
use crate::api::{
    CommitProtocol, Grant, LeasedRead, ReadAt, Row, ScanRequest, ScanResult, TabletLock,
    TabletRead, TabletStatus, TxnError, TxnLock,
};
use crate::tablets::map::SYSTEM_TABLET;

/// An answer carries about so many bytes of rows.
const MAX_ANSWER_BYTES: usize = 4 << 20;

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
    /// How the node's replicas stand.
    Status,
    /// The locks in the tablets that the node leads.
    Locks,
    /// The oldest timestamp at which somebody reads through the node.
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
    Stale(Stale),
    /// These tables were [abandoned](super::abandonment) at that time.
    Abandoned {
        tables: Vec<u64>,
        at: Timestamp,
    },
}

/// A request to a replica that need not lead.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Stale {
    /// Read, if the replica has everything up to that timestamp.
    Get {
        tablet: TabletId,
        keys: Vec<Vec<u8>>,
        at: Timestamp,
    },
    Scan {
        tablet: TabletId,
        scan: ScanRequest,
    },
    /// Read under a read lease.
    Leased {
        tablet: TabletId,
        keys: Vec<Vec<u8>>,
        at: ReadAt,
    },
    /// Up to which timestamp does it have everything?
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

impl Rpc for Request {
    const SERVICE: &'static str = "tablet";

    fn serve(self, node: &Node) -> BoxFuture<'_, Bytes> {
        Box::pin(node.serve_read(self))
    }
}

/// From the first key to the last.
fn hull(keys: &[Vec<u8>]) -> Result<KeyRange, TxnError> {
    let (Some(first), Some(last)) = (keys.iter().min(), keys.iter().max()) else {
        return Err(TxnError::Internal("a read of no keys".to_owned()));
    };
    Ok(KeyRange { start: first.clone(), end: Some([last, &[0][..]].concat()) })
}

impl Node {
    /// Reads rows of a range of one tablet.
    ///
    /// # Errors
    /// [`TxnError`].
    pub async fn scan(&self, tablet: TabletId, scan: ScanRequest) -> Result<ScanResult, TxnError> {
        self.ask_leader(tablet, Request::Scan { tablet, scan }, Effect::Repeatable).await
    }

    /// Reads rows of one tablet by their keys; `None` for those that don't exist.
    ///
    /// # Errors
    /// [`TxnError`].
    pub async fn get(
        &self,
        tablet: TabletId,
        keys: Vec<Vec<u8>>,
        at: ReadAt,
    ) -> Result<(Timestamp, Vec<Option<Row>>), TxnError> {
        self.ask_leader(tablet, Request::Get { tablet, keys, at }, Effect::Repeatable).await
    }

    /// How a node's replicas stand.
    ///
    /// # Errors
    /// When the node can't be reached.
    pub async fn status_of(&self, node: NodeId) -> Result<Vec<TabletStatus>, TxnError> {
        self.ask(node, SYSTEM_TABLET, Request::Status, Effect::Repeatable).await
    }

    /// The locks in the tablets that a node leads; of very many, some.
    ///
    /// # Errors
    /// When the node can't be reached.
    pub async fn locks_of(&self, node: NodeId) -> Result<Vec<TabletLock>, TxnError> {
        self.ask(node, SYSTEM_TABLET, Request::Locks, Effect::Repeatable).await
    }

    /// The oldest timestamp at which somebody reads through a node; [`Timestamp::MAX`] if nobody does.
    pub(crate) async fn oldest_read(&self, node: NodeId) -> Result<Timestamp, TxnError> {
        self.ask(node, SYSTEM_TABLET, Request::OldestRead, Effect::Repeatable).await
    }

    /// When a strong read may read that begins now: all that was acknowledged before is seen then.
    ///
    /// # Errors
    /// When the engine has to ask other nodes, and cannot reach them.
    pub async fn present(&self, protocol: CommitProtocol) -> Result<Timestamp, TxnError> {
        self.engine().present(self, protocol).await
    }

    /// Refuses unless this node leads a tablet that has these keys, and is about to go on with it.
    ///
    /// # Errors
    /// [`TxnError::NotLeader`], [`TxnError::NoSuchTablet`], [`TxnError::Moved`] or, without a majority,
    /// [`TxnError::Unavailable`].
    pub async fn check_leads(&self, tablet: TabletId, range: &KeyRange) -> Result<(), TxnError> {
        self.engine().check_leads(self, tablet, range).await
    }

    /// A view of `range` of a tablet that this node leads, for services that run beside it.
    ///
    /// # Errors
    /// [`TxnError::NotLeader`] when another node leads it.
    pub async fn open_read(
        &self,
        tablet: TabletId,
        at: ReadAt,
        range: &KeyRange,
    ) -> Result<TabletRead, TxnError> {
        self.engine().open_read(self, tablet, at, range).await
    }

    /// Refuses to have read as of `at` what was planned under an older version of a table's schema than this
    /// node's replica of a tablet knows of then. To be asked after the view was opened.
    ///
    /// # Errors
    /// [`TxnError::SchemaChanged`].
    pub fn check_schema(
        &self,
        tablet: TabletId,
        (table, version): (u64, u64),
        at: Timestamp,
    ) -> Result<(), TxnError> {
        self.engine().check_schema(self, tablet, (table, version), at)
    }

    /// A view of what is committed in these ranges of a tablet that this node leads, under locks.
    ///
    /// # Errors
    /// [`TxnError::Locked`] when another transaction has them for too long.
    pub async fn open_locked(
        &self,
        tablet: TabletId,
        lock: TxnLock,
        ranges: Vec<KeyRange>,
    ) -> Result<TabletRead, TxnError> {
        self.engine().open_locked(self, tablet, lock, ranges).await
    }

    async fn serve_read(&self, request: Request) -> Bytes {
        match request {
            Request::Get { tablet, keys, at } => answer(self.serve_get(tablet, keys, at).await),
            Request::Scan { tablet, scan } => answer(self.serve_scan(tablet, scan).await),
            Request::Status => answer(self.replicas()),
            Request::Locks => answer(Ok(self.locks())),
            Request::OldestRead => answer(Ok(self.readers().oldest().unwrap_or(Timestamp::MAX))),
            Request::LockedGet { tablet, lock, keys } => {
                answer(self.serve_locked_get(tablet, lock, keys).await)
            }
            Request::LockedScan { tablet, lock, scan } => {
                answer(self.serve_locked_scan(tablet, lock, scan).await)
            }
            Request::Abandoned { tables, at } => {
                tables.into_iter().for_each(|table| self.tablet_map().abandon(table, at));
                answer(Ok(()))
            }
            Request::Stale(stale) => self.serve_stale(stale).await,
        }
    }

    async fn serve_get(
        &self,
        tablet: TabletId,
        keys: Vec<Vec<u8>>,
        at: ReadAt,
    ) -> Result<(Timestamp, Vec<Option<Row>>), TxnError> {
        let hull = hull(&keys)?;
        self.env().work(Work::Read(keys.len() as u64)).await;
        let read = self.open_read(tablet, at, &hull).await?;
        Ok((read.at, Self::rows(&read, keys)?))
    }

    async fn serve_locked_get(
        &self,
        tablet: TabletId,
        lock: TxnLock,
        keys: Vec<Vec<u8>>,
    ) -> Result<(Grant, Vec<Option<Row>>), TxnError> {
        self.env().work(Work::Read(keys.len() as u64)).await;
        let points = keys.iter().map(|key| KeyRange::point(key.clone())).collect();
        let read = self.open_locked(tablet, lock, points).await?;
        Ok(((read.at, read.hold, read.lock_wait), Self::rows(&read, keys)?))
    }

    fn rows(read: &TabletRead, keys: Vec<Vec<u8>>) -> Result<Vec<Option<Row>>, TxnError> {
        let mut rows = Vec::with_capacity(keys.len());
        for key in keys {
            let version = read.snapshot.get(&key, read.at)?;
            rows.push(
                version.and_then(|version| {
                    version.value.map(|value| Row { key, ts: version.ts, value })
                }),
            );
        }
        Ok(rows)
    }

    async fn serve_scan(
        &self,
        tablet: TabletId,
        scan: ScanRequest,
    ) -> Result<ScanResult, TxnError> {
        let read = self.open_read(tablet, scan.at, &scan.range).await?;
        self.scanned(&read, &scan).await
    }

    async fn serve_locked_scan(
        &self,
        tablet: TabletId,
        lock: TxnLock,
        scan: ScanRequest,
    ) -> Result<(Grant, ScanResult), TxnError> {
        let read = self.open_locked(tablet, lock, vec![scan.range.clone()]).await?;
        Ok(((read.at, read.hold, read.lock_wait), self.scanned(&read, &scan).await?))
    }

    async fn scanned(&self, read: &TabletRead, scan: &ScanRequest) -> Result<ScanResult, TxnError> {
        let direction = if scan.reverse {
            meridian_storage::Direction::Backward
        } else {
            meridian_storage::Direction::Forward
        };
        let mut result = ScanResult { at: read.at, rows: Vec::new(), more: false };
        let mut size = 0;
        for row in read.snapshot.scan(&scan.range, read.at, direction)? {
            let row = row?;
            if result.rows.len() as u64 >= scan.limit || size >= MAX_ANSWER_BYTES {
                result.more = true;
                break;
            }
            size += row.key.len() + row.value.len() + 16;
            result.rows.push(Row { key: row.key, ts: row.ts, value: row.value });
        }
        self.env().work(Work::Read(result.rows.len() as u64)).await;
        Ok(result)
    }

    async fn serve_stale(&self, stale: Stale) -> Bytes {
        match stale {
            Stale::Get { tablet, keys, at } => answer(self.serve_stale_get(tablet, keys, at).await),
            Stale::Scan { tablet, scan } => answer(self.serve_stale_scan(tablet, scan).await),
            Stale::Leased { tablet, keys, at } => {
                answer(self.serve_leased_get(tablet, keys, at).await)
            }
            Stale::SafeTime { tablet } => answer(self.engine().fresh_safe_time(self, tablet)),
            Stale::Digest { tablet, range, at } => {
                answer(self.serve_digest(tablet, &range, at).await)
            }
        }
    }

    /// The rows, with the timestamps from and until which they are valid.
    async fn serve_leased_get(
        &self,
        tablet: TabletId,
        keys: Vec<Vec<u8>>,
        at: ReadAt,
    ) -> Result<((Timestamp, Timestamp), Vec<Option<Row>>), TxnError> {
        self.env().work(Work::Read(keys.len() as u64)).await;
        let LeasedRead { read, until } = self.open_leased(tablet, at, &hull(&keys)?)?;
        Ok(((read.at, until), Self::rows(&read, keys)?))
    }

    async fn serve_stale_get(
        &self,
        tablet: TabletId,
        keys: Vec<Vec<u8>>,
        at: Timestamp,
    ) -> Result<Vec<Option<Row>>, TxnError> {
        self.env().work(Work::Read(keys.len() as u64)).await;
        let read = self.open_stale(tablet, at, &hull(&keys)?).await?;
        Self::rows(&read, keys)
    }

    async fn serve_stale_scan(
        &self,
        tablet: TabletId,
        scan: ScanRequest,
    ) -> Result<ScanResult, TxnError> {
        let ReadAt::Exact(at) = scan.at else {
            return Err(TxnError::Internal("a stale read at no timestamp".to_owned()));
        };
        let read = self.open_stale(tablet, at, &scan.range).await?;
        self.scanned(&read, &scan).await
    }
}
