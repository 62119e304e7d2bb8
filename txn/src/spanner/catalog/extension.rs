//! Two-phase commit under the [catalog lease](super), which assures a gateway that the catalog does
//! not change up to a timestamp.
//!
//! A commit and a schema change can block each other: the commit waits for the schema change's
//! locks, while the schema change waits for the commit to stop using the lease. To end such a cycle
//! quickly, the commit uses the lease only for a short [`Window`] of timestamps. A coordinator that
//! needs a later timestamp asks the gateway, which checks the catalog again.

use std::future::Future;
use std::pin::pin;
use std::time::Duration;

use futures::future::{pending, select};
use meridian_truetime::Timestamp;

use super::Window;
use super::commit::pin_catalog;
use super::holder::Pin;
use crate::api::{Committed, Result, TxnError, TxnId};
use crate::gateway::Node;
use crate::gateway::rpc::{Effect, ask};
use crate::gateway::transaction::Transaction;
use crate::spanner::requests::{CatalogRequest, Request};
use crate::tablets::map::SYSTEM_TABLET;

/// The base length of a [`Window`]. The round trips of the prepare phase are added to it.
const WINDOW: Duration = Duration::from_millis(200);

impl Window {
    /// Called by the coordinator to ask the gateway for a new window, with timestamps greater than
    /// `lower_bound`.
    pub(crate) async fn extend(
        self,
        node: &Node,
        txn: TxnId,
        lower_bound: Timestamp,
    ) -> Result<Self> {
        let request = Request::Catalog(CatalogRequest::Extend { txn, lower_bound });
        ask(node, self.gateway, SYSTEM_TABLET, request, Effect::Repeatable).await
    }
}

/// Runs a two-phase commit with an initial [`Window`], and serves the coordinator's requests for
/// later windows until the commit ends. If `first` is `None`, the commit does not rely on the
/// catalog lease and gets no window.
pub(crate) async fn commit_in_windows<'t, F: Future<Output = Result<Committed>>>(
    txn: &'t Transaction,
    first: Option<Pin<'t>>,
    commit: impl FnOnce(Option<Window>) -> F,
) -> Result<Committed> {
    let Some(mut first) = first else { return commit(None).await };
    let mut requests = txn.node.spanner().catalog.listen(txn.id());
    let (window, mut pins) = (open_window(txn, &mut first), vec![first]);
    let extend = async {
        while let Some((lower_bound, reply)) = requests.recv().await {
            txn.commit_after(lower_bound);
            let window = Box::pin(pin_catalog(txn)).await.and_then(|next| {
                let mut next = next.ok_or(TxnError::Conflict)?;
                let window = open_window(txn, &mut next);
                pins.push(next);
                Ok(window)
            });
            let _ = reply.send(window);
        }
        pending().await
    };
    let outcome = select(pin!(commit(Some(window))), pin!(extend)).await.factor_first().0;
    for pin in pins {
        pin.end(&outcome);
    }
    outcome
}

fn open_window(txn: &Transaction, pin: &mut Pin<'_>) -> Window {
    let (node, after) = (&txn.node, txn.seen());
    let farthest = node.current_members().iter().map(|member| member.round_trip).max();
    let length = WINDOW + 3 * farthest.unwrap_or_default() + node.uncertainty().margin();
    pin.shorten(node.clock().now().latest.max(after).plus(length));
    Window { gateway: node.id(), after, until: pin.until() }
}
