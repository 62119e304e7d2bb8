//! Serves the [requests](Request) that do not depend on the engine.

use bytes::Bytes;
use futures::future::BoxFuture;
use meridian_storage::{Direction, KeyRange};
use meridian_truetime::{Timestamp, Work};

use super::requests::{Request, Stale};
use super::rpc::{Rpc, answer};
use super::{Node, comparison, deadlock, row_lock_service, table_locks, uncertain_reads};
use crate::api::{LeasedRead, ReadAt, Result, Row, ScanRequest, ScanResult, TabletRead, TxnError};

/// The approximate size limit of a scan's response.
const MAX_ANSWER_BYTES: usize = 4 << 20;

/// The smallest range that contains all these keys.
fn hull(keys: &[Vec<u8>]) -> Result<KeyRange> {
    let (Some(first), Some(last)) = (keys.iter().min(), keys.iter().max()) else {
        return Err(TxnError::Internal("a read of no keys".to_owned()));
    };
    Ok(KeyRange { start: first.clone(), end: Some([last, &[0][..]].concat()) })
}

impl Rpc for Request {
    const SERVICE: &'static str = "tablet";

    fn serve(self, node: &Node) -> BoxFuture<'_, Bytes> {
        Box::pin(async { serve(node, self).await.unwrap_or_else(|error| answer::<()>(Err(error))) })
    }
}

async fn serve(node: &Node, request: Request) -> Result<Bytes> {
    Ok(match request {
        Request::Get { tablet, keys, at } => {
            node.env().work(Work::Read(keys.len() as u64)).await;
            let read = node.open_read(tablet, at, &hull(&keys)?).await?;
            answer(Ok((read.at, rows(&read, keys)?)))
        }
        Request::Scan { tablet, scan } => {
            let read = node.open_read(tablet, scan.at, &scan.range).await?;
            answer(read_page(node, &read, &scan).await)
        }
        Request::LockedGet { tablet, lock, keys } => {
            node.env().work(Work::Read(keys.len() as u64)).await;
            let points = keys.iter().map(|key| KeyRange::point(key.clone())).collect();
            let read = node.open_locked(tablet, lock, points).await?;
            answer(Ok((read.grant(), rows(&read, keys)?)))
        }
        Request::LockedScan { tablet, lock, scan } => {
            let read = node.open_locked(tablet, lock, vec![scan.range.clone()]).await?;
            answer(Ok((read.grant(), read_page(node, &read, &scan).await?)))
        }
        Request::LockRows { tablet, lock, keys, rows } => {
            answer(Box::pin(row_lock_service::serve(node, (tablet, lock), keys, rows)).await)
        }
        Request::Refresh { tablet, lock, ranges, from } => answer(
            Box::pin(uncertain_reads::is_unchanged(node, (tablet, lock), ranges, from)).await,
        ),
        Request::Waits(parties) => answer(Ok(deadlock::report(node, parties))),
        Request::TableLock(claim, step) => {
            answer(Ok(Box::pin(table_locks::service::serve(node, &claim, step)).await))
        }
        Request::Status => answer(node.replicas()),
        Request::Locks => answer(Ok(node.locks())),
        Request::OldestRead => answer(Ok(node.readers().oldest().unwrap_or(Timestamp::MAX))),
        Request::Abandoned { tables, at } => {
            tables.into_iter().for_each(|table| node.tablet_map.abandon(table, at));
            answer(Ok(()))
        }
        Request::Stale(stale) => serve_stale(node, stale).await?,
    })
}

async fn serve_stale(node: &Node, stale: Stale) -> Result<Bytes> {
    Ok(match stale {
        Stale::Get { tablet, keys, at } => {
            node.env().work(Work::Read(keys.len() as u64)).await;
            answer(rows(&node.open_stale(tablet, at, &hull(&keys)?).await?, keys))
        }
        Stale::Scan { tablet, scan } => {
            let ReadAt::Exact(at) = scan.at else {
                return Err(TxnError::Internal("a stale read has no timestamp".to_owned()));
            };
            answer(read_page(node, &node.open_stale(tablet, at, &scan.range).await?, &scan).await)
        }
        Stale::Leased { tablet, keys, at } => {
            node.env().work(Work::Read(keys.len() as u64)).await;
            let LeasedRead { read, until } = node.open_leased(tablet, at, &hull(&keys)?)?;
            answer(Ok(((read.at, until), rows(&read, keys)?)))
        }
        Stale::SafeTime { tablet } => answer(node.engine.reads.fresh_safe_time(node, tablet)),
        Stale::Digest { tablet, range, at } => {
            answer(comparison::serve_digest(node, tablet, &range, at).await)
        }
    })
}

fn rows(read: &TabletRead, keys: Vec<Vec<u8>>) -> Result<Vec<Option<Row>>> {
    keys.into_iter().map(|key| read.row(key)).collect()
}

async fn read_page(node: &Node, read: &TabletRead, scan: &ScanRequest) -> Result<ScanResult> {
    let direction = if scan.reverse { Direction::Backward } else { Direction::Forward };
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
