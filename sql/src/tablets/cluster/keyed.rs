//! Reads one key.
//!
//! A fragment would open a stream, carry the table's definition, and come back with an Arrow schema.
//! For one key, a call fetches the stored row, and the gateway decodes it.

use std::sync::Weak;
use std::sync::atomic::{AtomicU32, Ordering};

use bytes::Bytes;
use futures::StreamExt;
use futures::future::BoxFuture;
use meridian_replication::Uncertainty;
use meridian_replication::net::ServiceError;
use meridian_sql_types::SqlError;
use meridian_storage::{KeyRange, NodeId, TabletId};
use meridian_txn::waits::Span;
use meridian_txn::{Columns, LockMode, Node, Row, TxnError};
use serde::{Deserialize, Serialize};

use super::{HEADER, Opened, SERVICE, open_view};
use crate::tablets::fragment::{Access, Fragment, RowView, Visitor};
use crate::tablets::serialization::{decode, encode};
use crate::tablets::{FragmentRead, ReadError};

/// A larger row is read by a fragment, which sends only the columns that are needed.
pub(super) const MOST_BYTES: usize = 16 << 10;
/// The same limit if all columns are needed, as for a row that is about to be rewritten.
const MOST_BYTES_OF_WHOLE: usize = 256 << 10;

const TIMED_OUT: &str = "its leader did not answer in time";

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Request {
    tablet: TabletId,
    /// The table and its version.
    planned: (u64, u64),
    key: KeyRange,
    access: Access,
    most_bytes: usize,
}

/// The row with the key, if there is one.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Fetched(pub(super) Option<Row>);

/// Has `None` if the row is too large.
type Answer = Result<(Opened, Option<Fetched>), TxnError>;

impl Request {
    /// The request for a fragment that reads one key.
    pub(super) fn of(tablet: TabletId, fragment: &Fragment) -> Option<Self> {
        let [key] = &fragment.ranges[..] else { return None };
        let planned = (fragment.table.id, fragment.table.version);
        (key.is_point() && key.start.len() <= MOST_BYTES)
            .then(|| Self::new(tablet, planned, key.clone(), fragment.access))
    }

    pub(super) fn new(
        tablet: TabletId,
        planned: (u64, u64),
        key: KeyRange,
        access: Access,
    ) -> Self {
        Self { tablet, planned, key, access, most_bytes: MOST_BYTES }
    }

    /// The same request, which fetches a larger row if `mode` reads all its columns.
    pub(super) fn locking(self, mode: LockMode) -> Self {
        let most_bytes =
            if mode.reads() == Columns::ALL { MOST_BYTES_OF_WHOLE } else { MOST_BYTES };
        Self { most_bytes, ..self }
    }

    /// Reads the row at the tablet's leader. The read has no batches.
    pub(super) async fn at_leader(
        self,
        node: &Node,
    ) -> Result<(FragmentRead, Option<Fetched>), ReadError> {
        let (request, trips) = (&self, &AtomicU32::default());
        let attempt = |leader| async move {
            let (opened, row) = if leader == node.id() {
                let answer = Box::pin(request.answer(node, usize::MAX));
                let answer = node.uncertainty().timeout(HEADER, answer).await;
                answer.map_err(|_| request.lost(TIMED_OUT))??
            } else {
                trips.fetch_add(1, Ordering::Relaxed);
                request.ask(node, leader).await?
            };
            Ok((opened.read(leader, trips, futures::stream::empty().boxed()).0, row))
        };
        Ok(node.at_leader(self.tablet, attempt).await?)
    }

    fn lost(&self, reason: impl ToString) -> TxnError {
        TxnError::Unavailable { tablet: self.tablet, reason: reason.to_string() }
    }

    pub(super) async fn ask(&self, node: &Node, to: NodeId) -> Answer {
        let span = Span::begin();
        let latest = HEADER + Uncertainty::MAX_ALLOWANCE;
        let call = node.transport().call(to, SERVICE, encode(&(self, node.stamp()))?, latest);
        let answer = node.uncertainty().timeout(HEADER, call).await;
        let answer = answer.map_err(|_| self.lost(TIMED_OUT))?;
        let (answer, served, stamp) = decode(&answer.map_err(|error| self.lost(error))?)?;
        span.answered(served);
        node.observe(stamp);
        answer
    }

    async fn answer(&self, node: &Node, most_bytes: usize) -> Answer {
        let Self { tablet, planned, key, access, .. } = self;
        let (opened, view) =
            open_view(node, *tablet, *planned, *access, std::slice::from_ref(key)).await?;
        let row = view.snapshot.get(&key.start, view.at)?.and_then(|version| {
            Some(Row { key: key.start.clone(), ts: version.ts, value: version.value? })
        });
        let is_small = row.as_ref().is_none_or(|row| row.value.len() <= most_bytes);
        Ok((opened, is_small.then_some(Fetched(row))))
    }
}

impl RowView for Fetched {
    fn read(&self, range: &KeyRange, _: bool, visit: Visitor<'_>) -> Result<(), SqlError> {
        if let Some(row) = self.0.as_ref().filter(|row| range.contains(&row.key)) {
            visit(&row.key, &row.value);
        }
        Ok(())
    }
}

/// Answers another node's request.
pub(super) fn serve(
    node: Weak<Node>,
    from: NodeId,
    request: Bytes,
) -> BoxFuture<'static, Result<Bytes, ServiceError>> {
    Box::pin(async move {
        let (request, stamp): (Request, _) = decode(&request).map_err(ServiceError::new)?;
        let node = node.upgrade().ok_or_else(|| ServiceError::new("the node is stopping"))?;
        node.observe(stamp);
        let tracker = node.track_request(from);
        let answer = tracker.track(request.answer(&node, request.most_bytes)).await;
        encode(&(answer, tracker.served(), node.stamp())).map_err(ServiceError::new)
    })
}
