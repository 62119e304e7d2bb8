//! Reads one key at another node.
//!
//! A fragment would open a stream, carry the table's definition, and come back with an Arrow schema.
//! For one key, a call fetches the stored row, and the gateway runs the fragment over it.

use std::sync::{Arc, Weak};

use bytes::Bytes;
use futures::future::BoxFuture;
use meridian_replication::Uncertainty;
use meridian_replication::net::ServiceError;
use meridian_sql_types::SqlError;
use meridian_storage::{KeyRange, NodeId, TabletId};
use meridian_txn::{Node, Row, TxnError};
use serde::{Deserialize, Serialize};

use super::{HEADER, Opened, SERVICE, open_view};
use crate::tablets::fragment::{Access, Fragment, RowView};
use crate::tablets::serialization::{decode, encode};

/// A larger row is read by a fragment, which sends only the columns that are needed.
const MOST_BYTES: usize = 16 << 10;

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Request {
    tablet: TabletId,
    /// The table and its version.
    planned: (u64, u64),
    key: KeyRange,
    access: Access,
}

/// The row with the key, if there is one.
#[derive(Debug, Serialize, Deserialize)]
struct Fetched(Option<Row>);

/// `None` if the row is too large.
type Answer = Result<Option<(Opened, Fetched)>, TxnError>;

impl Request {
    /// The request for a fragment that reads one key.
    pub(super) fn of(tablet: TabletId, fragment: &Fragment) -> Option<Self> {
        let [key] = &fragment.ranges[..] else { return None };
        let (planned, access) = ((fragment.table.id, fragment.table.version), fragment.access);
        (key.is_point() && key.start.len() <= MOST_BYTES).then(|| Self {
            tablet,
            planned,
            key: key.clone(),
            access,
        })
    }

    /// Returns a view of the row, unless it is too large.
    pub(super) async fn ask(
        &self,
        node: &Node,
        to: NodeId,
    ) -> Result<Option<(Opened, Arc<dyn RowView>)>, TxnError> {
        let lost = |reason: String| TxnError::Unavailable { tablet: self.tablet, reason };
        let latest = HEADER + Uncertainty::MAX_ALLOWANCE;
        let call = node.transport().call(to, SERVICE, encode(self)?, latest);
        let answer = node.uncertainty().timeout(HEADER, call).await;
        let answer = answer.map_err(|_| lost("its leader did not answer in time".to_owned()))?;
        let answer = decode::<Answer>(&answer.map_err(|error| lost(error.to_string()))?)??;
        Ok(answer.map(|(opened, row)| (opened, Arc::new(row) as Arc<dyn RowView>)))
    }

    async fn answer(&self, node: &Node) -> Answer {
        let Self { tablet, planned, key, access } = self;
        let (opened, view) =
            open_view(node, *tablet, *planned, *access, std::slice::from_ref(key)).await?;
        let row = view.snapshot.get(&key.start, view.at)?.and_then(|version| {
            Some(Row { key: key.start.clone(), ts: version.ts, value: version.value? })
        });
        let is_small = row.as_ref().is_none_or(|row| row.value.len() <= MOST_BYTES);
        Ok(is_small.then_some((opened, Fetched(row))))
    }
}

impl RowView for Fetched {
    fn read(
        &self,
        range: &KeyRange,
        _: bool,
        _: usize,
        _: usize,
    ) -> Result<(Vec<Row>, bool), SqlError> {
        Ok((self.0.iter().filter(|row| range.contains(&row.key)).cloned().collect(), false))
    }
}

/// Answers another node's request.
pub(super) fn serve(
    node: Weak<Node>,
    request: Bytes,
) -> BoxFuture<'static, Result<Bytes, ServiceError>> {
    Box::pin(async move {
        let request: Request = decode(&request).map_err(ServiceError::new)?;
        let node = node.upgrade().ok_or_else(|| ServiceError::new("the node is stopping"))?;
        encode(&request.answer(&node).await).map_err(ServiceError::new)
    })
}
