//! Changes the replicated [`Membership`], and applies newer versions to this node.

use std::time::Duration;

use meridian_storage::{KeyRange, WriteBatch};
use meridian_truetime::EnvironmentExt;

use super::Node;
use super::retry::{RETRY_TIMEOUT, Retry};
use super::roster::Policy;
use super::system_writes::write_system;
use crate::api::{Mutation, ReadAt, ReadSet, Result, TxnError, decode, encode};
use crate::tablets::map::{DirectoryRow, SYSTEM_TABLET, membership_key};
use crate::tablets::membership::Membership;

/// Replaces this node's copy of the membership, if the given one is newer.
pub(crate) fn adopt(node: &Node, membership: Membership) -> Result<()> {
    node.roster.replace(membership, |membership, members| {
        // Write the membership to local storage before acting on it. A crash then cannot lose the
        // new membership but keep a write that resulted from it.
        let mut batch = WriteBatch::new();
        membership.store(&mut batch)?;
        node.storage.data.commit(batch)?;

        node.tablet_map.learn(membership.system.clone().map(DirectoryRow::Live));
        node.hints.forget_nodes(|it| membership.is_removed(it));
        node.engine.relocation.membership_changed(membership, members);
        Ok(())
    })
}

/// Updates the replicated membership. `change` must be idempotent, because conflicts cause retries.
/// If the system tablet has no membership row yet, this writes one as version 1, even if `change`
/// changes nothing.
pub(crate) async fn change(
    node: &Node,
    change: impl Fn(&mut Membership) -> Result<()> + Send + Sync,
) -> Result<()> {
    let (mut retry, key) = (Retry::new(node, RETRY_TIMEOUT), membership_key());
    loop {
        let now = ReadAt::strong(node.clock().now());
        let (at, rows) = node.get(SYSTEM_TABLET, vec![key.clone()], now).await?;
        let row = rows.into_iter().next().flatten();
        let before: Membership = match &row {
            Some(row) => decode(&row.value)?,
            None => Membership::clone(&node.membership()),
        };
        adopt(node, before.clone())?;
        let mut after = before.clone();
        change(&mut after)?;
        if after == before && row.is_some() {
            return Ok(());
        }
        after.version += 1;
        let keys = vec![(key.clone(), row.map(|row| row.ts))];
        let put = Mutation::Put { key: key.clone(), value: encode(&after)? };
        match write_system(node, ReadSet { at, keys, ranges: Vec::new() }, vec![put]).await {
            Ok(_) => return adopt(node, after),
            Err(error @ (TxnError::Conflict | TxnError::Unknown { .. })) => {
                retry.back_off(error).await?;
            }
            Err(error) => return Err(error),
        }
    }
}

/// Waits until this node's copy of the membership satisfies `condition`. Returns false if `timeout`
/// passes first.
pub(crate) async fn wait_for(
    node: &Node,
    timeout: Duration,
    condition: impl Fn(&Membership) -> bool + Send + Sync,
) -> bool {
    let mut copies = node.watch_membership();
    let met = async { copies.wait_for(|membership| condition(membership)).await.is_ok() };
    node.env().timeout(timeout, Box::pin(met)).await == Ok(true)
}

/// Sets whether `range` is pinned. Automatic balancing does not move the tablets of a pinned range.
pub(crate) async fn set_pinned(node: &Node, range: &KeyRange, pinned: bool) -> Result<()> {
    if !node.policy.balance && node.membership().version == 0 {
        return Ok(());
    }
    change(node, |membership| {
        if pinned {
            membership.pin(range);
        } else {
            membership.unpin(range);
        }
        Ok(())
    })
    .await
}

/// Whether the membership must be maintained in the system tablet. That is the case if this node
/// has seen a stored version, has automatic repair or balancing enabled, or has a network address
/// to publish.
pub(crate) fn is_managed(node: &Node) -> bool {
    node.membership().version > 0
        || node.policy != Policy::default()
        || !node.roster.own().contact.address.is_empty()
}
