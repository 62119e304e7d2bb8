//! A gateway's cache of the catalog. It is reloaded when the catalog version has moved, when a
//! tablet reports a newer schema, and after the gateway's own changes.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak};
use std::time::Duration;

use futures::future::BoxFuture;
use meridian_sql_catalog::store::{self, bootstrap, database};
use meridian_sql_catalog::{CatalogSnapshot, DEFAULT_DATABASE, Guards};
use meridian_sql_types::SqlError;
use meridian_storage::KeyRange;
use meridian_truetime::{Env, EnvironmentExt, Moment, Timestamp};
use meridian_txn::{CatalogVersion, ReadAt, Row, SYSTEM_TABLET, ScanRequest};

use super::Tablets;
use crate::error_mapping::txn_error;

/// The time between two renewals of the catalog version.
const RENEWAL: Duration = Duration::from_millis(800);
/// The system tablet counts as unreachable when a request has gone unanswered for this long.
const PATIENCE: Duration = Duration::from_millis(700);
/// How long an administrator waits for the system tablet, before the node uses the catalog that it has.
const OUTAGE: Duration = Duration::from_secs(2);

/// How many earlier catalogs are kept for reads in the past.
const PAST: usize = 4;

/// A committed catalog.
#[derive(Debug)]
pub(crate) struct Loaded {
    pub(crate) snapshot: Arc<CatalogSnapshot>,
    /// `None` until a gateway has reached the system tablet, and for one of the past that may
    /// predate the version row.
    pub(crate) version: Option<CatalogVersion>,
    /// The earliest timestamp at which the catalog is known to have been like this.
    since: Timestamp,
    /// The latest such timestamp, in nanoseconds.
    through: AtomicU64,
    guards: Arc<OnceLock<Guards>>,
}

impl Loaded {
    pub(crate) fn guards(&self) -> &Guards {
        self.guards.get_or_init(|| Guards::of(&self.snapshot))
    }

    /// The timestamp of the last change that it includes, if the version tells that.
    pub(crate) fn committed(&self) -> Timestamp {
        self.version.unwrap_or_default().since()
    }

    /// Whether it is known to be the catalog of a timestamp.
    pub(crate) fn covers(&self, at: Timestamp) -> bool {
        self.since <= at && at.as_nanos() <= self.through.load(Ordering::Relaxed)
    }
}

type Decoded = (Arc<CatalogSnapshot>, Arc<OnceLock<Guards>>);

/// What the caches of all databases have in common.
#[derive(Debug)]
struct Shared {
    tablets: Arc<dyn Tablets>,
    /// Whether every node has the rows of the system tablet, as under Calvin.
    is_local: bool,
    /// The last number that a snapshot got.
    snapshots: AtomicU64,
    /// Since when the system tablet has not answered.
    unanswered: Mutex<Option<Moment>>,
}

/// A gateway's view of one database's catalog.
#[derive(Debug)]
pub(crate) struct CatalogCache {
    shared: Arc<Shared>,
    state: Mutex<State>,
    /// The rows that were decoded last. Re-executions read the same rows again and again.
    decoded: Mutex<Option<(Vec<Row>, Decoded)>>,
    /// One reload at a time. Waiters take its result if it is recent enough.
    reloading: tokio::sync::Mutex<()>,
    database: u64,
    /// In the default database's cache, those of the others that this gateway has used.
    others: Mutex<BTreeMap<u64, Arc<Self>>>,
}

#[derive(Debug)]
struct State {
    latest: Arc<Loaded>,
    /// The timestamp at which that was last read.
    read_at: Timestamp,
    /// Other catalogs, the most recently added first.
    past: Vec<Arc<Loaded>>,
    /// Counts the refreshes that have begun.
    begun: u64,
    /// The latest of them that has succeeded.
    succeeded: u64,
}

impl State {
    fn remember(&mut self, catalog: Arc<Loaded>) {
        self.past.retain(|other| other.since != catalog.since);
        self.past.insert(0, catalog);
        self.past.truncate(PAST);
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl CatalogCache {
    /// The cache of the default database.
    pub(crate) fn new(tablets: Arc<dyn Tablets>, is_local: bool) -> Self {
        let (snapshots, unanswered) = Default::default();
        Self::empty(Arc::new(Shared { tablets, is_local, snapshots, unanswered }), DEFAULT_DATABASE)
    }

    fn empty(shared: Arc<Shared>, database: u64) -> Self {
        let snapshot = Arc::new(CatalogSnapshot::new(0, bootstrap::tables()));
        let latest = Arc::new(Loaded {
            snapshot,
            version: None,
            since: Timestamp::MAX,
            through: AtomicU64::default(),
            guards: Arc::default(),
        });
        let (read_at, past, decoded, begun, succeeded, reloading, others) = Default::default();
        let state = Mutex::new(State { latest, read_at, past, begun, succeeded });
        Self { shared, state, decoded, reloading, database, others }
    }

    /// The cache of any database, from that of the default one.
    pub(crate) fn of(self: &Arc<Self>, database: u64) -> Arc<Self> {
        if database == self.database {
            return Arc::clone(self);
        }
        let new = || Arc::new(Self::empty(Arc::clone(&self.shared), database));
        Arc::clone(lock(&self.others).entry(database).or_insert_with(new))
    }

    /// This cache and those that were made from it.
    pub(crate) fn all(self: &Arc<Self>) -> Vec<Arc<Self>> {
        let others = lock(&self.others);
        [self].into_iter().chain(others.values()).cloned().collect()
    }

    /// Drops the cache of a database that no longer exists.
    pub(crate) fn forget(&self, database: u64) {
        lock(&self.others).remove(&database);
    }

    pub(crate) fn database(&self) -> u64 {
        self.database
    }

    /// The newest catalog that the gateway has read.
    pub(crate) fn latest(&self) -> Arc<Loaded> {
        Arc::clone(&lock(&self.state).latest)
    }

    /// Its snapshot.
    pub(crate) fn snapshot(&self) -> Arc<CatalogSnapshot> {
        Arc::clone(&self.latest().snapshot)
    }

    /// A number that no other snapshot of this gateway has.
    pub(crate) fn new_version(&self) -> u64 {
        self.shared.snapshots.fetch_add(1, Ordering::Relaxed) + 1
    }

    /// Reads a catalog with everything that was acknowledged before the call, or committed up to `min`.
    pub(crate) async fn refresh(&self, min: Timestamp) -> Result<Arc<Loaded>, SqlError> {
        let called_at = lock(&self.state).begun;
        let _turn = self.reloading.lock().await;
        let (number, min) = {
            let mut state = lock(&self.state);
            // A refresh that began after this call serves it as well, unless it failed.
            if state.succeeded > called_at && state.read_at >= min {
                return Ok(Arc::clone(&state.latest));
            }
            state.begun += 1;
            (state.begun, state.read_at.max(min))
        };
        self.load(ReadAt::Strong { min, began: self.shared.tablets.now().latest }).await?;
        lock(&self.state).succeeded = number;
        Ok(self.latest())
    }

    /// A catalog with everything that was committed up to `min`.
    pub(crate) async fn including(&self, min: Timestamp) -> Result<Arc<Loaded>, SqlError> {
        let lacks_it = || {
            let state = lock(&self.state);
            state.latest.version.is_none() || state.read_at < min
        };
        if self.shared.is_local {
            // These reads must not queue behind one that waits for the sequencers.
            for at in [ReadAt::Unconfirmed, ReadAt::Exact(min)] {
                if lacks_it() {
                    self.load(at).await?;
                }
            }
        } else if lacks_it() {
            let _turn = self.reloading.lock().await;
            if lacks_it() {
                self.load(ReadAt::Strong { min, began: self.shared.tablets.now().latest }).await?;
            }
        }
        Ok(self.latest())
    }

    /// The catalog of this version, or a later one.
    pub(crate) async fn reach(&self, version: CatalogVersion) -> Result<Arc<Loaded>, SqlError> {
        self.including(version.since()).await
    }

    /// A catalog with every change of the version that was acknowledged before `since`.
    pub(crate) async fn present(&self, since: Moment) -> Result<Arc<Loaded>, SqlError> {
        let version = self.shared.tablets.catalog_version(since).await;
        self.reach(version.map_err(|error| txn_error(&error))?).await
    }

    /// The version that this node has executed, if it is newer than the cache.
    pub(crate) fn newer_local_version(&self) -> Option<CatalogVersion> {
        let version =
            self.shared.is_local.then(|| self.shared.tablets.recent_catalog_version(false))?;
        version.filter(|_| version > self.latest().version)
    }

    /// The newest cached catalog that is not newer than a timestamp.
    fn cached_before(&self, at: Timestamp) -> Option<Arc<Loaded>> {
        let state = lock(&self.state);
        let all = state.past.iter().chain([&state.latest]);
        all.filter(|it| it.since <= at).max_by_key(|it| it.since).cloned()
    }

    /// A first catalog for a read as of a timestamp: the one of that time, or an earlier one.
    pub(crate) async fn around(&self, at: Timestamp) -> Result<Arc<Loaded>, SqlError> {
        match self.cached_before(at) {
            Some(known) => Ok(known),
            None => self.as_of(at).await,
        }
    }

    /// The catalog of a timestamp, from the cache if the version shows that it is there.
    pub(crate) async fn at(&self, at: Timestamp, since: Moment) -> Result<Arc<Loaded>, SqlError> {
        let tablets = &self.shared.tablets;
        let mut version = tablets.catalog_version_at(at);
        if let Some(version) = version {
            self.reach(version).await?;
        } else if !self.shared.is_local && at >= self.latest().committed() {
            // This also gets a lease for the next statement.
            self.present(since).await?;
            version = tablets.catalog_version_at(at);
        }
        let Some(cached) = self.cached_before(at) else { return self.as_of(at).await };
        let is_exact = cached.covers(at) || version.is_some() && cached.version == version;
        if is_exact { Ok(cached) } else { self.as_of(at).await }
    }

    /// Reads the catalog as it was at a timestamp.
    pub(crate) async fn as_of(&self, at: Timestamp) -> Result<Arc<Loaded>, SqlError> {
        self.load(ReadAt::Exact(at)).await
    }

    async fn load(&self, at: ReadAt) -> Result<Arc<Loaded>, SqlError> {
        let is_present = !matches!(at, ReadAt::Exact(_));
        let (read_at, mut rows) = self.read(at).await?;
        let version =
            CatalogVersion::of(rows.pop_if(|row| row.key == CatalogVersion::key()).as_ref());
        let (snapshot, guards) = self.decode(rows)?;
        let has_row = version != CatalogVersion::default();
        let since = if has_row { version.since() } else { read_at };
        let version = (has_row || is_present).then_some(version);
        let mut state = lock(&self.state);
        let is_same = |it: &&Arc<Loaded>| {
            Arc::ptr_eq(&it.snapshot, &snapshot) && it.version == version && it.since <= since
        };
        let known = [&state.latest].into_iter().chain(&state.past).find(is_same).cloned();
        let through = AtomicU64::default();
        let loaded =
            known.unwrap_or_else(|| Arc::new(Loaded { snapshot, version, since, through, guards }));
        loaded.through.fetch_max(read_at.as_nanos(), Ordering::Relaxed);
        let mut other = Arc::clone(&loaded);
        if version.is_some() && read_at >= state.read_at {
            state.read_at = read_at;
            std::mem::swap(&mut state.latest, &mut other);
        }
        if !Arc::ptr_eq(&other, &state.latest) {
            state.remember(other);
        }
        Ok(loaded)
    }

    /// The snapshot of these rows. An unchanged catalog keeps its snapshot, and so its cached plans.
    fn decode(&self, rows: Vec<Row>) -> Result<Decoded, SqlError> {
        let mut last = lock(&self.decoded);
        if let Some((_, decoded)) = last.as_ref().filter(|(known, _)| *known == rows) {
            return Ok(decoded.clone());
        }
        let latest = self.latest();
        let snapshot = store::decode(&rows)?.snapshot().with_version(latest.snapshot.version);
        let decoded = match snapshot == *latest.snapshot {
            true if latest.version.is_none() => (Arc::clone(&latest.snapshot), Arc::default()),
            true => (Arc::clone(&latest.snapshot), Arc::clone(&latest.guards)),
            false => (Arc::new(snapshot.with_version(self.new_version())), Arc::default()),
        };
        *last = Some((rows, decoded.clone()));
        Ok(decoded)
    }

    /// The rows of the catalog, with the keys that they have in the default database, followed by the
    /// version row; and the timestamp that they were read at.
    async fn read(&self, mut at: ReadAt) -> Result<(Timestamp, Vec<Row>), SqlError> {
        let (mut read_at, mut all) = (Timestamp::MIN, Vec::new());
        let (prefix, version) =
            (database::prefix(self.database), KeyRange::point(CatalogVersion::key()));
        for range in database::ranges(self.database) {
            // The scan of the shared rows goes on to the version row, which saves a round trip.
            let scanned =
                KeyRange::new(range.start.clone(), range.end.clone().max(version.end.clone()));
            let (own_at, rows) = read_rows(self.shared.tablets.as_ref(), scanned, at).await?;
            (read_at, at) = (own_at, ReadAt::Exact(own_at));
            all.extend(
                rows.into_iter().filter(|it| range.contains(&it.key) || it.key == version.start),
            );
        }
        for row in all.iter_mut().filter(|row| row.key.starts_with(&prefix)) {
            row.key.drain(..prefix.len());
        }
        Ok((read_at, all))
    }

    /// Whether the system tablet has answered lately.
    pub(crate) fn is_reachable(&self) -> bool {
        let now = self.shared.tablets.env().moment();
        self.shared.is_local
            || lock(&self.shared.unanswered).is_none_or(|it| now.since(it) < PATIENCE)
    }

    /// The result of a request to the system tablet, if that answers soon.
    pub(crate) async fn if_reachable<T: Send>(
        &self,
        request: impl Future<Output = Result<T, SqlError>> + Send,
    ) -> Option<T> {
        let request = self.is_reachable().then(|| Box::pin(request))?;
        self.shared.tablets.env().timeout(PATIENCE, request).await.ok()?.ok()
    }

    /// The result of a request to the system tablet, or `None` during an outage. The cache then has the
    /// newest catalog that this node knows, so that an administrator can inspect the cluster.
    pub(crate) async fn unless_outage<T: Send>(
        &self,
        request: BoxFuture<'_, Result<T, SqlError>>,
    ) -> Option<T> {
        if let Ok(Ok(result)) = self.shared.tablets.env().timeout(OUTAGE, request).await {
            return Some(result);
        }
        if let Err(error) = self.load_local() {
            tracing::debug!(%error, "could not read the catalog from the local replica");
        }
        None
    }

    /// The present catalog, or during an outage the newest that this node knows.
    pub(crate) async fn for_diagnosis(&self) -> Arc<Loaded> {
        let present = self.unless_outage(Box::pin(self.refresh(Timestamp::MIN))).await;
        present.unwrap_or_else(|| self.latest())
    }

    /// Fills an empty cache from this node's replica of the system tablet. The result has neither a
    /// version nor guards, so every lookup in it still needs the system tablet for its proof.
    fn load_local(&self) -> Result<(), SqlError> {
        if self.latest().version.is_some() || self.database != DEFAULT_DATABASE {
            return Ok(());
        }
        let mut rows = Vec::new();
        for range in database::ranges(self.database) {
            rows.extend(self.shared.tablets.local_rows(&range).map_err(|error| txn_error(&error))?);
        }
        let snapshot = Arc::new(store::decode(&rows)?.snapshot().with_version(self.new_version()));
        let unguarded = Guards::of(&CatalogSnapshot::new(0, bootstrap::tables()));
        let (guards, through) = (Arc::new(unguarded.into()), AtomicU64::default());
        let mut state = lock(&self.state);
        if state.latest.version.is_none() {
            state.latest = Arc::new(Loaded {
                snapshot,
                version: None,
                since: Timestamp::MAX,
                through,
                guards,
            });
        }
        Ok(())
    }

    /// Renews the catalog version, and reloads the catalogs that are in use when it has moved, so that
    /// no statement has to wait for either. Runs for as long as the cache exists.
    pub(crate) async fn maintain(default: Weak<Self>, env: Env) {
        loop {
            env.tick(RENEWAL).await;
            let Some(default) = default.upgrade() else { return };
            let (shared, mut used) = (&default.shared, default.all());
            used.retain(|cache| cache.latest().version.is_some());
            if used.is_empty() {
                continue;
            }
            lock(&shared.unanswered).get_or_insert(env.moment());
            let Ok(version) = shared.tablets.renew_catalog_version().await else { continue };
            for cache in used {
                if let Err(error) = cache.reach(version).await {
                    tracing::debug!(%error, "could not reload the catalog");
                }
            }
            *lock(&shared.unanswered) = None;
        }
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
