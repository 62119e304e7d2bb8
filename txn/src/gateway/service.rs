//! Serves the [requests](Request) that do not depend on the engine.

use bytes::Bytes;
use futures::future::BoxFuture;
use meridian_storage::{KeyRange, TabletId};
use meridian_truetime::{Timestamp, Work};

use super::requests::{Request, Stale};
use super::rpc::{Rpc, answer};
use super::{Node, comparison};
use crate::api::{
    Grant, LeasedRead, ReadAt, Row, ScanRequest, ScanResult, TabletRead, TxnError, TxnLock,
};

/// The approximate size limit of a scan's response.
const MAX_ANSWER_BYTES: usize = 4 << 20;

/// The smallest range that contains all these keys.
fn hull(keys: &[Vec<u8>]) -> Result<KeyRange, TxnError> {
    let (Some(first), Some(last)) = (keys.iter().min(), keys.iter().max()) else {
        return Err(TxnError::Internal("a read of no keys".to_owned()));
    };
    Ok(KeyRange { start: first.clone(), end: Some([last, &[0][..]].concat()) })
}

impl Rpc for Request {
    const SERVICE: &'static str = "tablet";

    fn serve(self, node: &Node) -> BoxFuture<'_, Bytes> {
        Box::pin(serve(node, self))
    }
}

async fn serve(node: &Node, request: Request) -> Bytes {
    match request {
        Request::Get { tablet, keys, at } => answer(get(node, tablet, keys, at).await),
        Request::Scan { tablet, scan } => answer(scan_at_leader(node, tablet, scan).await),
        Request::Status => answer(node.replicas()),
        Request::Locks => answer(Ok(node.locks())),
        Request::OldestRead => answer(Ok(node.readers().oldest().unwrap_or(Timestamp::MAX))),
        Request::LockedGet { tablet, lock, keys } => {
            answer(get_locked(node, tablet, lock, keys).await)
        }
        Request::LockedScan { tablet, lock, scan } => {
            answer(scan_locked(node, tablet, lock, scan).await)
        }
        Request::Abandoned { tables, at } => {
            tables.into_iter().for_each(|table| node.tablet_map.abandon(table, at));
            answer(Ok(()))
        }
        Request::Stale(stale) => serve_stale(node, stale).await,
    }
}

async fn serve_stale(node: &Node, stale: Stale) -> Bytes {
    match stale {
        Stale::Get { tablet, keys, at } => answer(get_stale(node, tablet, keys, at).await),
        Stale::Scan { tablet, scan } => answer(scan_stale(node, tablet, scan).await),
        Stale::Leased { tablet, keys, at } => answer(get_leased(node, tablet, keys, at).await),
        Stale::SafeTime { tablet } => answer(node.engine.reads.fresh_safe_time(node, tablet)),
        Stale::Digest { tablet, range, at } => {
            answer(comparison::serve_digest(node, tablet, &range, at).await)
        }
    }
}

async fn get(
    node: &Node,
    tablet: TabletId,
    keys: Vec<Vec<u8>>,
    at: ReadAt,
) -> Result<(Timestamp, Vec<Option<Row>>), TxnError> {
    let hull = hull(&keys)?;
    node.env().work(Work::Read(keys.len() as u64)).await;
    let read = node.open_read(tablet, at, &hull).await?;
    Ok((read.at, rows(&read, keys)?))
}

async fn get_locked(
    node: &Node,
    tablet: TabletId,
    lock: TxnLock,
    keys: Vec<Vec<u8>>,
) -> Result<(Grant, Vec<Option<Row>>), TxnError> {
    node.env().work(Work::Read(keys.len() as u64)).await;
    let points = keys.iter().map(|key| KeyRange::point(key.clone())).collect();
    let read = node.open_locked(tablet, lock, points).await?;
    Ok(((read.at, read.hold, read.lock_wait), rows(&read, keys)?))
}

/// Reads under a read lease, and also returns the interval of timestamps in which the rows are
/// valid.
async fn get_leased(
    node: &Node,
    tablet: TabletId,
    keys: Vec<Vec<u8>>,
    at: ReadAt,
) -> Result<((Timestamp, Timestamp), Vec<Option<Row>>), TxnError> {
    node.env().work(Work::Read(keys.len() as u64)).await;
    let LeasedRead { read, until } = node.open_leased(tablet, at, &hull(&keys)?)?;
    Ok(((read.at, until), rows(&read, keys)?))
}

async fn get_stale(
    node: &Node,
    tablet: TabletId,
    keys: Vec<Vec<u8>>,
    at: Timestamp,
) -> Result<Vec<Option<Row>>, TxnError> {
    node.env().work(Work::Read(keys.len() as u64)).await;
    let read = node.open_stale(tablet, at, &hull(&keys)?).await?;
    rows(&read, keys)
}

fn rows(read: &TabletRead, keys: Vec<Vec<u8>>) -> Result<Vec<Option<Row>>, TxnError> {
    let mut rows = Vec::with_capacity(keys.len());
    for key in keys {
        let version = read.snapshot.get(&key, read.at)?;
        rows.push(
            version
                .and_then(|version| version.value.map(|value| Row { key, ts: version.ts, value })),
        );
    }
    Ok(rows)
}

async fn scan_at_leader(
    node: &Node,
    tablet: TabletId,
    scan: ScanRequest,
) -> Result<ScanResult, TxnError> {
    let read = node.open_read(tablet, scan.at, &scan.range).await?;
    read_page(node, &read, &scan).await
}

async fn scan_locked(
    node: &Node,
    tablet: TabletId,
    lock: TxnLock,
    scan: ScanRequest,
) -> Result<(Grant, ScanResult), TxnError> {
    let read = node.open_locked(tablet, lock, vec![scan.range.clone()]).await?;
    Ok(((read.at, read.hold, read.lock_wait), read_page(node, &read, &scan).await?))
}

async fn scan_stale(
    node: &Node,
    tablet: TabletId,
    scan: ScanRequest,
) -> Result<ScanResult, TxnError> {
    let ReadAt::Exact(at) = scan.at else {
        return Err(TxnError::Internal("a stale read at no timestamp".to_owned()));
    };
    let read = node.open_stale(tablet, at, &scan.range).await?;
    read_page(node, &read, &scan).await
}

async fn read_page(
    node: &Node,
    read: &TabletRead,
    scan: &ScanRequest,
) -> Result<ScanResult, TxnError> {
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
    node.env().work(Work::Read(result.rows.len() as u64)).await;
    Ok(result)
}
