//! What a session holds beyond its transactions: advisory locks and a schema of temporary tables.
//!
//! Both rest on a [`Lease`], which the session takes when it first needs one. A task renews the lease,
//! and gives everything up once the session has been dropped.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, PoisonError, Weak};

use futures::future::BoxFuture;
use meridian_sql_catalog::{temporary_owner, temporary_schema};
use meridian_sql_types::{SqlError, SqlState};
use meridian_truetime::{EnvironmentExt, Timestamp};
use tokio::sync::{Mutex, MutexGuard, mpsc};

use super::Session;
use super::calls::SessionHost;
use crate::context::StatementContext;
use crate::ddl::temporary::drop_schema;
use crate::plan::Resources;
use crate::tablets::advisory_locks::{AdvisoryLocks, Hold};
use crate::tablets::lease::{Lease, RENEWAL};

/// A session's holdings, once it has some.
#[derive(Debug, Default)]
pub(super) struct HoldingsSlot(std::sync::Mutex<Option<Holdings>>);

#[derive(Debug)]
struct Holdings {
    shared: Arc<Shared>,
    /// Wakes the task, which ends when this is dropped.
    wake: mpsc::Sender<()>,
}

#[derive(Debug)]
pub(super) struct Shared {
    pub(super) lease: Lease,
    locks: Mutex<AdvisoryLocks>,
    /// The next user of `locks` releases these.
    ended: std::sync::Mutex<Vec<(String, Hold)>>,
    has_temporary_schema: AtomicBool,
}

impl Shared {
    /// The locks, once other sessions can have all that were given up.
    pub(super) async fn locks(&self) -> Result<MutexGuard<'_, AdvisoryLocks>, SqlError> {
        let mut locks = self.locks.lock().await;
        self.settle(&mut locks).await?;
        Ok(locks)
    }

    fn ended(&self) -> std::sync::MutexGuard<'_, Vec<(String, Hold)>> {
        self.ended.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn settle(&self, locks: &mut AdvisoryLocks) -> Result<(), SqlError> {
        locks.unlock(&std::mem::take(&mut *self.ended()));
        locks.settle(&self.lease).await
    }

    /// Releases all locks.
    pub(super) async fn unlock(&self, also_of_transaction: bool) -> Result<(), SqlError> {
        let mut locks = self.locks.lock().await;
        locks.unlock_all(|hold| also_of_transaction || !hold.for_transaction);
        self.settle(&mut locks).await
    }

    async fn maintain(&self) -> Result<(), SqlError> {
        self.lease.renew().await?;
        // A session that waits for a lock has settled the others before.
        match self.locks.try_lock() {
            Ok(mut locks) => self.settle(&mut locks).await,
            Err(_) => Ok(()),
        }
    }

    async fn give_up(&self, resources: &Weak<Resources>, database: u64) -> Result<(), SqlError> {
        self.unlock(true).await?;
        self.lease.release().await?;
        let Some(resources) =
            resources.upgrade().filter(|_| self.has_temporary_schema.load(Ordering::Relaxed))
        else {
            return Ok(());
        };
        drop_schema(
            &mut StatementContext::in_database(&resources, database)?,
            &temporary_schema(self.lease.id),
            true,
        )
        .await
    }
}

impl HoldingsSlot {
    fn lock(&self) -> std::sync::MutexGuard<'_, Option<Holdings>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn get(&self) -> Option<Arc<Shared>> {
        self.lock().as_ref().map(|own| Arc::clone(&own.shared))
    }

    /// Takes the lease if the session has none.
    pub(super) async fn get_or_take(
        &self,
        context: &StatementContext,
    ) -> Result<Arc<Shared>, SqlError> {
        if let Some(shared) = self.get() {
            return Ok(shared);
        }
        let (tablets, database) = (context.tablets(), context.database_id());
        let lease = Lease::take(tablets, context.resources().protocol, context.age()).await?;
        let (locks, (ended, has_temporary_schema)) = (
            Mutex::new(AdvisoryLocks::new(database, context.client().cloned())),
            Default::default(),
        );
        let shared = Arc::new(Shared { lease, locks, ended, has_temporary_schema });
        let (wake, mut woken) = mpsc::channel(1);
        let (own, env, resources) =
            (Arc::clone(&shared), Arc::clone(tablets.env()), Arc::downgrade(context.resources()));
        tablets.env().spawn(async move {
            while env.timeout(RENEWAL, woken.recv()).await.ok() != Some(None) {
                if let Err(error) = own.maintain().await {
                    tracing::debug!(%error, "could not renew a session's lease");
                }
            }
            if let Err(error) = Box::pin(own.give_up(&resources, database)).await {
                tracing::debug!(%error, "could not clean up after a session");
            }
        });
        *self.lock() = Some(Holdings { shared: Arc::clone(&shared), wake });
        Ok(shared)
    }
}

impl SessionHost {
    /// Names the session's temporary schema, and drops those of sessions whose leases have ended.
    pub(super) fn allow_temporary<'a>(
        &'a self,
        context: &'a mut StatementContext,
    ) -> BoxFuture<'a, Result<(), SqlError>> {
        Box::pin(async move {
            if context.temporary_schema().is_some() {
                return Ok(());
            }
            let shared = self.holdings.get_or_take(context).await?;
            let mut own =
                StatementContext::in_database(context.resources(), context.database_id())?;
            for schema in own.refresh(Timestamp::MIN).await?.unrecorded().schemas().keys() {
                if let Some(session) = temporary_owner(schema)
                    && shared.lease.has_ended(session).await?
                {
                    drop_schema(&mut own, schema, true).await?;
                }
            }
            shared.has_temporary_schema.store(true, Ordering::Relaxed);
            context.set_temporary_schema(Some(temporary_schema(shared.lease.id)));
            Ok(())
        })
    }
}

impl Session {
    /// Refuses a statement once, if other sessions may have taken over what this one holds.
    pub(super) async fn check_lease(&mut self) -> Result<(), SqlError> {
        let Some(shared) = self.host.holdings.get().filter(|own| !own.lease.is_valid()) else {
            return Ok(());
        };
        shared.lease.renew().await?;
        if shared.lease.is_valid() {
            return Ok(());
        }
        let held_nothing =
            shared.locks.lock().await.is_empty() && self.context.temporary_schema().is_none();
        *self.host.holdings.lock() = None;
        self.context.set_temporary_schema(None);
        if held_nothing {
            return Ok(());
        }
        Err(SqlError::new(
            SqlState::OPERATOR_INTERVENTION,
            "the session has lost its advisory locks and temporary tables",
        )
        .detail("Its node could not reach the cluster for too long."))
    }

    /// Starts to release the table and advisory locks of a transaction that has ended, and the advisory
    /// locks that a rollback or an error has ended. Returns whether there are advisory locks among them.
    pub(super) fn end_transaction_locks(&mut self) -> bool {
        if !self.context.in_block() {
            self.context.keep_table_locks(0);
            self.context.advisory_holds.keep(0);
        }
        let ended = std::mem::take(&mut self.context.advisory_holds.ended);
        let holdings = self.host.holdings.lock();
        let Some(own) = holdings.as_ref() else { return false };
        // A canceled request may have written its lock's row.
        if ended.is_empty() && own.shared.locks.try_lock().ok().is_none_or(|it| it.is_settled()) {
            return false;
        }
        own.shared.ended().extend(ended);
        // The task is awake already if this fails.
        let _ = own.wake.try_send(());
        true
    }

    /// The same, and waits until other sessions can take them. The task retries after an error.
    pub(super) async fn release_transaction_locks(&mut self) {
        if self.end_transaction_locks()
            && let Some(own) = self.host.holdings.get()
            && let Err(error) = Box::pin(own.locks()).await
        {
            tracing::debug!(%error, "could not release advisory locks");
        }
    }

    /// The part of DISCARD TEMP, or of DISCARD ALL, that other nodes see.
    pub(super) async fn discard_holdings(&mut self, all: bool) -> Result<(), SqlError> {
        if all {
            self.context.check_outside("DISCARD ALL")?;
        }
        if let Some(own) = self.host.holdings.get().filter(|_| all) {
            own.unlock(false).await?;
        }
        let snapshot = self.context.catalog();
        let Some(schema) = self
            .context
            .temporary_schema()
            .filter(|own| snapshot.schema(own).is_some())
            .map(str::to_owned)
        else {
            return Ok(());
        };
        let alone = !self.context.in_block();
        drop_schema(&mut self.context, &schema, alone).await
    }
}
