//! The durable record of how long a node's lease promises may be.
//!
//! A *promise* supports the leader leases of a node until a given time. A restarted node has
//! forgotten its promises, so it must assume that they had the maximum length (`raft::lease`). The
//! lease length changes with the clock uncertainty and with the node's settings, so the node keeps
//! an upper bound on disk. The node raises the bound durably *before* it makes a longer promise,
//! and lowers the bound only *after* the longer promises have run out.

use std::io;
use std::time::Duration;

use meridian_storage::{DataSnapshot, DataStore, Storage, WriteBatch};
use meridian_truetime::TtInterval;

use super::lease::Promises;
use super::node_leases::NodeLeases;
use super::timing::SHORTEST_LEASE;
use crate::applier::flush;
use crate::codec::{decode, encode, to_io};
use crate::uncertainty::Uncertainty;

const NAME: &[u8] = b"lease-length";

/// After a restart, the node logs a warning if the wait for its earlier promises to expire exceeds
/// the configured lease length plus `NOTICEABLE`.
const NOTICEABLE: Duration = Duration::from_secs(2);

/// The stored upper bound on the length of this node's lease promises.
#[derive(Debug)]
pub(crate) struct LeaseRecord {
    data: DataStore,
    /// The longest promise that the node may make.
    bound: Duration,
    /// The bound from before this start, if the node has run before.
    before_restart: Option<Duration>,
}

impl LeaseRecord {
    /// Reads the record. `configured` is the lease length in the node's settings, before the margin
    /// for clock uncertainty is added.
    pub(crate) fn read(storage: &Storage, configured: Duration) -> Self {
        let data = storage.data.clone();
        let (bound, longest) = match data.snapshot().map_err(to_io).and_then(|view| stored(&view)) {
            Ok(Some(bound)) => (bound, bound),
            // Older versions stored no bound, and always used the configured length.
            Ok(None) => (SHORTEST_LEASE, configured.max(SHORTEST_LEASE)),
            Err(error) => {
                tracing::warn!(%error, "cannot read the lease length; assuming the longest");
                (Duration::ZERO, configured + Uncertainty::MAX_ALLOWANCE)
            }
        };
        let ran_before = !storage.logs.groups().is_empty();
        Self { data, bound, before_restart: ran_before.then_some(longest) }
    }

    /// Returns the node's initial promise state. After a restart, also tells `uncertainty` to
    /// extend request timeouts, because new leaders must wait for the node's earlier promises to
    /// expire.
    pub(crate) fn promises(
        &self,
        now: TtInterval,
        configured: Duration,
        uncertainty: &Uncertainty,
    ) -> Promises {
        let mut promises = match self.before_restart {
            Some(longest) => {
                let (margin, until) =
                    (longest.saturating_sub(configured), now.latest.plus(longest));
                uncertainty.inherit(margin, until);
                let wait = until.since(now.earliest);
                if wait > configured + NOTICEABLE {
                    tracing::warn!(
                        "leaders that need this node's vote wait {} s for leases from before its \
                         restart, which grow with the clock uncertainty",
                        wait.as_secs()
                    );
                }
                Promises::after_restart(now, longest)
            }
            None => Promises::new(self.bound),
        };
        promises.set_length(self.bound);
        promises
    }

    /// Limits new promises to the current lease length, and stores that length as the bound. The
    /// bound is reduced only once the longer promises have run out.
    pub(super) async fn adapt(&mut self, leases: &NodeLeases) -> io::Result<()> {
        let length = leases.length();
        if length > self.bound {
            self.write(length).await?;
        }
        let longer_ones_are_over = leases.with_made(|promises| {
            promises.set_length(length);
            promises.are_within_length(leases.clock.now())
        });
        if length < self.bound && longer_ones_are_over {
            self.write(length).await?;
        }
        Ok(())
    }

    async fn write(&mut self, bound: Duration) -> io::Result<()> {
        let mut batch = WriteBatch::new();
        store(bound, &mut batch)?;
        self.data.commit(batch).map_err(to_io)?;
        flush(&self.data).await?;
        self.bound = bound;
        Ok(())
    }
}

pub(super) fn stored(view: &DataSnapshot) -> io::Result<Option<Duration>> {
    view.record(NAME).map_err(to_io)?.map(|bytes| decode(&bytes)).transpose()
}

pub(super) fn store(bound: Duration, batch: &mut WriteBatch) -> io::Result<()> {
    batch.put_record(NAME, encode(&bound)?.to_vec());
    Ok(())
}
