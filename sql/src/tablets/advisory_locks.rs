//! Advisory locks, which exclude the sessions of all nodes under every commit protocol.
//!
//! A lock is a row that lists its holders by their [leases](super::lease). A waiter polls, so
//! waiters are not served in order. Each session also reports its locks and its wait to the
//! deadlock detector.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{Either, select};
use meridian_sql_catalog::store::lease::{holders, lock_key, lock_row};
use meridian_sql_types::SqlError;
use meridian_truetime::EnvironmentExt;
use meridian_txn::{AdvisoryLock, Age, ClientSession, TxnError};

use super::lease::{Lease, get};
use crate::error_mapping::txn_error;

/// The first and the longest pause of a waiter.
const PAUSES: (Duration, Duration) = (Duration::from_millis(5), Duration::from_millis(200));

/// How a session holds a lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Hold {
    pub(crate) exclusive: bool,
    /// Until its transaction ends.
    pub(crate) for_transaction: bool,
}

/// The holds that end with a transaction, or with its rollback to a savepoint.
#[derive(Debug, Default)]
pub(crate) struct TransactionHolds {
    /// In the order in which they were granted.
    pub(crate) held: Vec<(String, Hold)>,
    /// The session has yet to release these.
    pub(crate) ended: Vec<(String, Hold)>,
}

impl TransactionHolds {
    /// Ends all but the first `count`.
    pub(crate) fn keep(&mut self, count: usize) {
        self.ended.extend(self.held.drain(count.min(self.held.len())..));
    }
}

/// The locks of one session.
#[derive(Debug)]
pub(crate) struct AdvisoryLocks {
    database: u64,
    client: Option<Arc<ClientSession>>,
    /// How often each lock was taken in each way.
    held: BTreeMap<String, BTreeMap<Hold, u32>>,
    /// The locks whose rows may give the session more than it holds.
    unsettled: BTreeSet<String>,
}

impl AdvisoryLocks {
    pub(crate) fn new(database: u64, client: Option<Arc<ClientSession>>) -> Self {
        Self { database, client, held: BTreeMap::new(), unsettled: BTreeSet::new() }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.held.is_empty()
    }

    pub(crate) fn is_settled(&self) -> bool {
        self.unsettled.is_empty()
    }

    /// Whether the session holds a lock exclusively, if it holds it.
    fn mode(&self, lock: &str) -> Option<bool> {
        self.held.get(lock)?.keys().map(|hold| hold.exclusive).max()
    }

    fn report(&self, lock: &str) {
        if let Some(client) = &self.client {
            let held = self.mode(lock).map(|mode| AdvisoryLock::new(self.database, lock, mode));
            client.set_advisory_lock(lock, held);
        }
    }

    /// Takes a lock if that needs no wait.
    pub(crate) async fn try_lock(
        &mut self,
        lease: &Lease,
        lock: &str,
        hold: Hold,
    ) -> Result<bool, SqlError> {
        if self.mode(lock) < Some(hold.exclusive) {
            // The statement may be canceled while the row is written.
            let was_settled = self.unsettled.insert(lock.to_owned());
            let taken = self.store(lease, lock, Some(hold.exclusive)).await?;
            if taken || was_settled {
                self.unsettled.remove(lock);
            }
            if !taken {
                return Ok(false);
            }
        }
        *self.held.entry(lock.to_owned()).or_default().entry(hold).or_default() += 1;
        self.report(lock);
        Ok(true)
    }

    /// Waits for a lock, and takes it. `age` is that of the session's transaction.
    pub(crate) async fn lock(
        &mut self,
        lease: &Lease,
        lock: &str,
        hold: Hold,
        timeout: Option<Duration>,
        age: Option<Age>,
    ) -> Result<(), SqlError> {
        let env = lease.tablets.env();
        let (began, mut pause, client) = (env.moment(), PAUSES.0, self.client.clone());
        let wanted = AdvisoryLock::new(self.database, lock, hold.exclusive);
        let mut deadlock = pin!(async {
            match &client {
                Some(client) => client.deadlock(wanted, age).await,
                None => std::future::pending().await,
            }
        });
        while !self.try_lock(lease, lock, hold).await? {
            if timeout.is_some_and(|timeout| env.moment().since(began) >= timeout) {
                return Err(txn_error(&TxnError::Locked));
            }
            if let Either::Left((error, _)) = select(&mut deadlock, env.sleep(pause)).await {
                return Err(txn_error(&error));
            }
            pause = (pause * 2).min(PAUSES.1);
        }
        Ok(())
    }

    /// Gives up these holds, and returns whether it had any. [`Self::settle`] must follow.
    pub(crate) fn unlock(&mut self, holds: &[(String, Hold)]) -> bool {
        let mut was_held = false;
        for (lock, hold) in holds {
            if let Some(count) = self.held.get_mut(lock).and_then(|holds| holds.get_mut(hold)) {
                (*count, was_held) = (count.saturating_sub(1), true);
            }
        }
        if was_held {
            self.unlock_all(|_| false);
        }
        was_held
    }

    /// Gives up all holds of a kind. [`Self::settle`] must follow.
    pub(crate) fn unlock_all(&mut self, ends: impl Fn(Hold) -> bool) {
        self.held.retain(|lock, holds| {
            let before = holds.len();
            holds.retain(|hold, count| *count > 0 && !ends(*hold));
            if holds.len() < before {
                self.unsettled.insert(lock.clone());
            }
            !holds.is_empty()
        });
        self.unsettled.iter().for_each(|lock| self.report(lock));
    }

    /// Lets other sessions have what this one has given up.
    pub(crate) async fn settle(&mut self, lease: &Lease) -> Result<(), SqlError> {
        while let Some(lock) = self.unsettled.first().cloned() {
            self.store(lease, &lock, self.mode(&lock)).await?;
            self.unsettled.remove(&lock);
        }
        Ok(())
    }

    /// Writes the session's mode into a lock's row, unless a live session's conflicts with it.
    async fn store(
        &self,
        lease: &Lease,
        lock: &str,
        exclusive: Option<bool>,
    ) -> Result<bool, SqlError> {
        lease
            .transact(None, |txn| async move {
                let key = lock_key(self.database, lock)?;
                let mut all = get(&*txn, key.clone())
                    .await?
                    .as_ref()
                    .map(holders)
                    .transpose()?
                    .unwrap_or_default();
                all.remove(&lease.id);
                if let Some(exclusive) = exclusive {
                    for (other, _) in
                        all.clone().into_iter().filter(|(_, theirs)| exclusive || *theirs)
                    {
                        if !lease.ends_if_expired(&*txn, other).await? {
                            return Ok(false);
                        }
                        all.remove(&other);
                    }
                    all.insert(lease.id, exclusive);
                }
                match all.is_empty() {
                    true => txn.delete(key),
                    false => txn.put(key, lock_row(self.database, lock, &all)?.1),
                }
                Ok(true)
            })
            .await
    }
}
