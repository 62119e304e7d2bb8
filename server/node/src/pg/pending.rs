//! The connections that have not become sessions yet.
//!
//! Their number is limited. A new one displaces the oldest from the address that has the most, so silent
//! connections cannot lock out a client that completes its handshake.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::oneshot;

#[derive(Debug, Default)]
pub struct Pending(Mutex<Entries>);

#[derive(Debug, Default)]
struct Entries {
    /// By address and order of arrival. Dropping a sender displaces its connection.
    waiting: BTreeMap<IpAddr, BTreeMap<u64, oneshot::Sender<()>>>,
    arrivals: u64,
}

/// A connection's place, until this is dropped.
#[derive(Debug)]
pub struct Ticket {
    pending: Arc<Pending>,
    key: (IpAddr, u64),
    displaced: oneshot::Receiver<()>,
}

impl Pending {
    pub fn enter(self: &Arc<Self>, from: IpAddr, limit: usize) -> Ticket {
        let mut entries = self.lock();
        if entries.waiting.values().map(BTreeMap::len).sum::<usize>() >= limit
            && let Some(most) = entries.waiting.values_mut().max_by_key(|own| own.len())
        {
            most.pop_first();
        }
        entries.arrivals += 1;
        let (number, (keep, displaced)) = (entries.arrivals, oneshot::channel());
        entries.waiting.entry(from).or_default().insert(number, keep);
        Ticket { pending: Arc::clone(self), key: (from, number), displaced }
    }

    fn lock(&self) -> MutexGuard<'_, Entries> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Ticket {
    /// Completes when the connection has to make room.
    pub async fn displaced(&mut self) {
        let _ = (&mut self.displaced).await;
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        let ((from, number), mut entries) = (self.key, self.pending.lock());
        if let Some(own) = entries.waiting.get_mut(&from) {
            own.remove(&number);
            if own.is_empty() {
                entries.waiting.remove(&from);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[test]
    fn a_flood_displaces_only_its_own_connections() {
        let pending = Arc::new(Pending::default());
        let mut user = pending.enter([10, 0, 0, 1].into(), 4);
        let mut flood: Vec<_> = (0..10).map(|_| pending.enter([10, 0, 0, 2].into(), 4)).collect();
        let gone = flood.iter_mut().map(|own| own.displaced().now_or_never().is_some());
        assert_eq!(gone.collect::<Vec<_>>(), [[true; 7].as_slice(), &[false; 3]].concat());
        assert!(user.displaced().now_or_never().is_none());
        drop((user, flood));
        assert!(pending.lock().waiting.is_empty());
    }
}
