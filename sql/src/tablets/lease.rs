//! Session leases, which tell other nodes that a session is alive.
//!
//! A session takes a lease for what must end with it even if its node dies: advisory locks and temporary
//! tables. The lease is a row with a deadline. Another session that finds the deadline certainly past
//! deletes the row, after which the lease cannot be renewed. The holder relies on the lease only while
//! the deadline has certainly not passed.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use meridian_sql_catalog::store::lease::{leased_until, session_key, session_row};
use meridian_sql_types::{SqlError, SqlState};
use meridian_truetime::Timestamp;
use meridian_txn::{Age, CommitProtocol, Mode, Row, Wait, new_table};

use super::backoff::Backoff;
use super::{Tablets, Transaction};
use crate::error_mapping::txn_error;

/// How long a lease lasts without a renewal.
const TERM: Duration = Duration::from_secs(30);
/// The time between two renewals.
pub(crate) const RENEWAL: Duration = Duration::from_secs(5);

/// One session's lease.
#[derive(Debug)]
pub(crate) struct Lease {
    /// Unique in the cluster.
    pub(crate) id: u64,
    pub(super) tablets: Arc<dyn Tablets>,
    protocol: CommitProtocol,
    until: Mutex<Timestamp>,
}

impl Lease {
    /// `waiter` is the age of the session's open transaction, whose lock priority the writes get.
    pub(crate) async fn take(
        tablets: &Arc<dyn Tablets>,
        protocol: CommitProtocol,
        waiter: Option<Age>,
    ) -> Result<Self, SqlError> {
        let id =
            new_table(tablets.new_tablet_id_for(waiter).await.map_err(|error| txn_error(&error))?);
        let lease =
            Self { id, tablets: Arc::clone(tablets), protocol, until: Mutex::new(Timestamp::MIN) };
        lease.extend(true, waiter).await?;
        Ok(lease)
    }

    /// Extends the lease, unless another session has ended it.
    pub(crate) async fn renew(&self) -> Result<(), SqlError> {
        self.extend(false, None).await
    }

    async fn extend(&self, is_new: bool, waiter: Option<Age>) -> Result<(), SqlError> {
        let until = self.tablets.now().latest.plus(TERM + self.tablets.clock_margin() * 4);
        let extended = self.transact(waiter, |txn| async move {
            let (key, row) = session_row(self.id, until)?;
            let exists = is_new || get(&*txn, key.clone()).await?.is_some();
            if exists {
                txn.put(key, row);
            }
            Ok(exists)
        });
        let until = if extended.await? { until } else { Timestamp::MIN };
        *self.until.lock().unwrap_or_else(PoisonError::into_inner) = until;
        Ok(())
    }

    /// Whether no other session can have ended it.
    pub(crate) fn is_valid(&self) -> bool {
        self.tablets.now().latest < *self.until.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) async fn release(&self) -> Result<(), SqlError> {
        self.transact(None, |txn| async move { session_key(self.id).map(|key| txn.delete(key)) })
            .await
    }

    /// Whether another session's lease is over.
    pub(crate) async fn has_ended(&self, session: u64) -> Result<bool, SqlError> {
        self.transact(None, |txn| async move { self.ends_if_expired(&*txn, session).await }).await
    }

    /// The same as part of a transaction, which ends an expired lease.
    pub(super) async fn ends_if_expired(
        &self,
        txn: &dyn Transaction,
        session: u64,
    ) -> Result<bool, SqlError> {
        let Some(row) = get(txn, session_key(session)?).await? else { return Ok(true) };
        let expired = leased_until(&row)? < self.tablets.now().earliest;
        if expired {
            txn.delete(row.key);
        }
        Ok(expired)
    }

    /// Runs an idempotent transaction until it commits.
    pub(super) async fn transact<T, F>(
        &self,
        mut age: Option<Age>,
        body: impl Fn(Arc<dyn Transaction>) -> F,
    ) -> Result<T, SqlError>
    where
        F: Future<Output = Result<T, SqlError>>,
    {
        let mut again = Backoff::new(&*self.tablets);
        loop {
            let txn = self.tablets.begin(age, self.protocol, Timestamp::MIN);
            age = Some(txn.age());
            let error = match body(Arc::clone(&txn)).await {
                Ok(result) => match txn.commit().await {
                    Ok(_) => return Ok(result),
                    Err(error) => txn_error(&error),
                },
                Err(error) => error,
            };
            txn.roll_back();
            let passes =
                [SqlState::SERIALIZATION_FAILURE, SqlState::TRANSACTION_RESOLUTION_UNKNOWN];
            if !passes.contains(&error.sqlstate) || !again.pause().await {
                return Err(error);
            }
        }
    }
}

/// A row, under an update lock.
pub(super) async fn get(txn: &dyn Transaction, key: Vec<u8>) -> Result<Option<Row>, SqlError> {
    let rows = txn.get(vec![key], Mode::Update, Wait::Forever).await;
    Ok(rows.map_err(|error| txn_error(&error))?.pop().flatten())
}
