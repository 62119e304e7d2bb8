//! A gateway's cache of the catalog. It is reloaded when a name is not found, when a tablet reports
//! a newer schema, and after the gateway's own changes.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError, RwLock, RwLockReadGuard};
use std::time::Duration;

use meridian_sql_catalog::store::{self, bootstrap, database};
use meridian_sql_catalog::{CatalogSnapshot, DEFAULT_DATABASE};
use meridian_sql_types::SqlError;
use meridian_storage::KeyRange;
use meridian_truetime::{EnvironmentExt, Moment, Timestamp};
use meridian_txn::{ReadAt, Row, SYSTEM_TABLET, ScanRequest};

use super::Tablets;
use crate::error_mapping::txn_error;

/// How long a gateway relies on the roles and privileges that it has read. A transaction that takes a
/// privilege away waits this long after its commit, so every gateway enforces the change once it returns.
pub(crate) const PRIVILEGE_LEASE: Duration = Duration::from_secs(1);

/// A gateway's view of one database's catalog.
#[derive(Debug)]
pub(crate) struct CatalogCache {
    tablets: Arc<dyn Tablets>,
    current: RwLock<Current>,
    /// One refresh at a time. Waiters take its result if it is recent enough.
    refreshing: tokio::sync::Mutex<()>,
    /// The last version that a snapshot got.
    versions: Arc<AtomicU64>,
    database: u64,
    /// In the default database's cache, those of the others that this gateway has used.
    others: Mutex<BTreeMap<u64, Arc<Self>>>,
}

#[derive(Debug)]
struct Current {
    snapshot: Arc<CatalogSnapshot>,
    /// A timestamp at which the catalog was like this.
    since: Timestamp,
    /// An earlier snapshot and a timestamp at which it was current, for reads in the past.
    past: Option<(Timestamp, Arc<CatalogSnapshot>)>,
    /// The rows that were last read as of a timestamp, and their snapshot. Re-executions read the
    /// same rows repeatedly, and keep their plans while the version is unchanged.
    decoded: Option<(Vec<Row>, Arc<CatalogSnapshot>)>,
    read_at: Timestamp,
    /// Counts the refreshes that have begun.
    begun: u64,
    /// The latest of them that has succeeded.
    succeeded: u64,
    /// When that one began.
    confirmed: Option<Moment>,
    /// When a refresh in the background was last started.
    renewed: Option<Moment>,
}

impl Current {
    /// Whether the present snapshot says the same.
    fn is(&self, other: &CatalogSnapshot) -> bool {
        other.clone().with_version(self.snapshot.version) == *self.snapshot
    }
}

impl CatalogCache {
    /// The cache of the default database.
    pub(crate) fn new(tablets: Arc<dyn Tablets>) -> Self {
        Self::empty(tablets, DEFAULT_DATABASE, Arc::default())
    }

    fn empty(tablets: Arc<dyn Tablets>, database: u64, versions: Arc<AtomicU64>) -> Self {
        let snapshot = Arc::new(CatalogSnapshot::new(0, bootstrap::tables()));
        let (since, past, read_at) = (Timestamp::MAX, None, Timestamp::MIN);
        let current = Current {
            snapshot,
            since,
            past,
            decoded: None,
            read_at,
            begun: 0,
            succeeded: 0,
            confirmed: None,
            renewed: None,
        };
        let current = RwLock::new(current);
        let (refreshing, others) = Default::default();
        Self { tablets, current, refreshing, versions, database, others }
    }

    /// The cache of any database, from that of the default one.
    pub(crate) fn of(self: &Arc<Self>, database: u64) -> Arc<Self> {
        if database == self.database {
            return Arc::clone(self);
        }
        let new = || {
            Arc::new(Self::empty(Arc::clone(&self.tablets), database, Arc::clone(&self.versions)))
        };
        Arc::clone(
            self.others
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
                .entry(database)
                .or_insert_with(new),
        )
    }

    /// This cache and those that were made from it.
    pub(crate) fn all(self: &Arc<Self>) -> Vec<Arc<Self>> {
        let others = self.others.lock().unwrap_or_else(PoisonError::into_inner);
        [self].into_iter().chain(others.values()).cloned().collect()
    }

    /// Drops the cache of a database that no longer exists.
    pub(crate) fn forget(&self, database: u64) {
        self.others.lock().unwrap_or_else(PoisonError::into_inner).remove(&database);
    }

    pub(crate) fn database(&self) -> u64 {
        self.database
    }

    /// The present snapshot.
    pub(crate) fn snapshot(&self) -> Arc<CatalogSnapshot> {
        Arc::clone(&self.current().snapshot)
    }

    /// A number that no other snapshot of this gateway has.
    pub(crate) fn new_version(&self) -> u64 {
        self.versions.fetch_add(1, Ordering::Relaxed) + 1
    }

    /// Reads the catalog at the system tablet's leader: what this answers holds everything that
    /// was acknowledged before the call, or committed at or before `min`.
    ///
    /// # Errors
    /// When the system tablet can't be read.
    pub(crate) async fn refresh(&self, min: Timestamp) -> Result<Arc<CatalogSnapshot>, SqlError> {
        let called_at = self.current().begun;
        let _turn = self.refreshing.lock().await;
        let (number, min) = {
            let mut current = self.current.write().unwrap_or_else(PoisonError::into_inner);
            // A refresh that began after this call serves it as well, unless it failed.
            if current.succeeded > called_at && current.read_at >= min {
                return Ok(Arc::clone(&current.snapshot));
            }
            current.begun += 1;
            (current.begun, current.read_at.max(min))
        };
        let began = self.tablets.env().moment();
        let at = ReadAt::Strong { min, began: self.tablets.now().latest };
        let (read_at, rows) = self.read(at).await?;
        let fresh = store::decode(&rows)?.snapshot();
        let mut current = self.current.write().unwrap_or_else(PoisonError::into_inner);
        current.read_at = current.read_at.max(read_at);
        current.succeeded = number;
        current.confirmed = Some(began);
        if !current.is(&fresh) {
            let fresh = Arc::new(fresh.with_version(self.new_version()));
            let before = std::mem::replace(&mut current.snapshot, fresh);
            current.past = Some((std::mem::replace(&mut current.since, read_at), before));
        }
        Ok(Arc::clone(&current.snapshot))
    }

    /// Whether the snapshot's roles and privileges may be relied on now ([`PRIVILEGE_LEASE`]). In the second
    /// half of the lease it starts a renewal, so that a busy gateway never waits for one.
    pub(crate) fn holds_lease(self: &Arc<Self>) -> bool {
        let (env, now) = (self.tablets.env(), self.tablets.env().moment());
        let is_within =
            |since: Option<Moment>, time| since.is_some_and(|since| now.since(since) < time);
        let (confirmed, renewed) = {
            let current = self.current();
            (current.confirmed, current.renewed)
        };
        let holds = is_within(confirmed, PRIVILEGE_LEASE);
        if holds && !is_within(confirmed.max(renewed), PRIVILEGE_LEASE / 2) {
            self.current.write().unwrap_or_else(PoisonError::into_inner).renewed = Some(now);
            let cache = Arc::clone(self);
            // After a failure, the lease ends and a statement reports the error.
            env.spawn(async move { drop(cache.refresh(Timestamp::MIN).await) });
        }
        holds
    }

    /// A first catalog for a read as of a timestamp: the one of that time, or an earlier one. If
    /// tablets refuse it or a name is not found, [`Self::as_of`] returns the exact one.
    ///
    /// # Errors
    /// When the system tablet can't be read.
    pub(crate) async fn around(&self, at: Timestamp) -> Result<Arc<CatalogSnapshot>, SqlError> {
        let known = {
            let current = self.current();
            let present = (current.since, Arc::clone(&current.snapshot));
            let all = [present].into_iter().chain(current.past.clone());
            all.into_iter().find(|(since, _)| *since <= at).map(|(_, snapshot)| snapshot)
        };
        match known {
            Some(known) => Ok(known),
            None => self.as_of(at).await,
        }
    }

    /// The catalog as it was at a timestamp.
    ///
    /// # Errors
    /// When the system tablet can't be read.
    pub(crate) async fn as_of(&self, at: Timestamp) -> Result<Arc<CatalogSnapshot>, SqlError> {
        let (_, rows) = self.read(ReadAt::Exact(at)).await?;
        let mut current = self.current.write().unwrap_or_else(PoisonError::into_inner);
        let then = match current.decoded.take() {
            Some((known, then)) if known == rows => then,
            _ => match store::decode(&rows)?.snapshot() {
                then if current.is(&then) => Arc::clone(&current.snapshot),
                then => Arc::new(then.with_version(self.new_version())),
            },
        };
        current.decoded = Some((rows, Arc::clone(&then)));
        if then.version == current.snapshot.version {
            current.since = current.since.min(at);
        } else {
            current.past = Some((at, Arc::clone(&then)));
        }
        Ok(then)
    }

    /// The rows of the catalog, with the keys that they have in the default database; and the timestamp
    /// that they were read at.
    async fn read(&self, mut at: ReadAt) -> Result<(Timestamp, Vec<Row>), SqlError> {
        let (mut read_at, mut all, prefix) =
            (Timestamp::MIN, Vec::new(), database::prefix(self.database));
        for range in database::ranges(self.database) {
            let (own_at, rows) = read_rows(self.tablets.as_ref(), range, at).await?;
            (read_at, at) = (own_at, ReadAt::Exact(own_at));
            all.extend(rows);
        }
        for row in all.iter_mut().filter(|row| row.key.starts_with(&prefix)) {
            row.key.drain(..prefix.len());
        }
        Ok((read_at, all))
    }

    fn current(&self) -> RwLockReadGuard<'_, Current> {
        self.current.read().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The rows in a range of the system tablet, and the timestamp that they were read at.
pub(crate) async fn read_rows(
    tablets: &dyn Tablets,
    mut range: KeyRange,
    mut at: ReadAt,
) -> Result<(Timestamp, Vec<Row>), SqlError> {
    let mut rows = Vec::new();
    loop {
        let request = ScanRequest { range: range.clone(), at, limit: u64::MAX, reverse: false };
        let page = tablets.scan(SYSTEM_TABLET, request).await.map_err(|error| txn_error(&error))?;
        let next = page.rows.last().map(|row| [row.key.as_slice(), &[0]].concat());
        rows.extend(page.rows);
        match next {
            Some(next) if page.more => {
                range.start = next;
                at = ReadAt::Exact(page.at);
            }
            _ => return Ok((page.at, rows)),
        }
    }
}

/// The present row with this key in the system tablet. It takes no lock.
pub(crate) async fn read_row(tablets: &dyn Tablets, key: Vec<u8>) -> Result<Option<Row>, SqlError> {
    let at = ReadAt::Strong { min: Timestamp::MIN, began: tablets.now().latest };
    Ok(read_rows(tablets, KeyRange::point(key), at).await?.1.pop())
}
