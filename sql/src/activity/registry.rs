//! The client connections of one node.

use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;
use std::ops::RangeBounds;
use std::sync::{Arc, Mutex, MutexGuard};

use meridian_sql_types::{SqlError, SqlState};
use meridian_storage::NodeId;
use meridian_truetime::Env;
use serde::{Deserialize, Serialize};

use super::{Status, WaitEvent, lock, pid};

/// What one session can ask of another's connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Signal {
    /// Interrupt the current statement.
    Cancel,
    /// End the session.
    Terminate,
}

pub(crate) struct Entry {
    status: Mutex<Status>,
    pub(super) on_signal: Box<dyn Fn(Signal) + Send + Sync>,
}

impl fmt::Debug for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Entry").finish_non_exhaustive()
    }
}

impl Entry {
    pub(crate) fn status(&self) -> MutexGuard<'_, Status> {
        lock(&self.status)
    }

    pub(crate) fn wait(self: &Arc<Self>, event: WaitEvent) -> Waiting {
        self.status().wait = Some(event);
        Waiting(Arc::clone(self))
    }
}

/// Shows a wait until it is dropped.
pub(crate) struct Waiting(Arc<Entry>);

impl Drop for Waiting {
    fn drop(&mut self) {
        self.0.status().wait = None;
    }
}

#[derive(Debug, Default)]
pub(crate) struct Registry(Mutex<Entries>);

#[derive(Debug, Default)]
struct Entries {
    by_pid: BTreeMap<i32, Arc<Entry>>,
    last_pid: Option<i32>,
}

impl Registry {
    /// Process ids are used in turn from a random start, so an outdated one rarely names a new
    /// session, even after a restart.
    pub(crate) fn register(
        self: &Arc<Self>,
        (node, env): (NodeId, &Env),
        address: SocketAddr,
        on_signal: Box<dyn Fn(Signal) + Send + Sync>,
    ) -> Result<Registration, SqlError> {
        let (pids, mut entries) = (pid::range_of(node), lock(&self.0));
        let random = || pids.start + i32::try_from(env.random() % pids.len() as u64).unwrap_or(0);
        let next = entries.last_pid.map_or_else(random, |last| last + 1);
        let mut candidates = (next..pids.end).chain(pids.start..next);
        let pid = candidates.find(|pid| !entries.by_pid.contains_key(pid)).ok_or_else(|| {
            SqlError::new(SqlState::TOO_MANY_CONNECTIONS, "sorry, too many clients already")
        })?;
        let status = Mutex::new(Status { pid, address: Some(address), ..Status::default() });
        let entry = Arc::new(Entry { status, on_signal });
        entries.by_pid.insert(pid, Arc::clone(&entry));
        entries.last_pid = Some(pid);
        Ok(Registration { registry: Arc::clone(self), pid, entry })
    }

    pub(crate) fn get(&self, pid: i32) -> Option<Arc<Entry>> {
        lock(&self.0).by_pid.get(&pid).cloned()
    }

    /// The sessions with these process ids that have logged in.
    pub(super) fn statuses(&self, pids: impl RangeBounds<i32>) -> BTreeMap<i32, Status> {
        let entries = lock(&self.0);
        let all = entries.by_pid.range(pids).map(|(pid, entry)| (*pid, entry.status().clone()));
        all.filter(|(_, status)| status.backend_start.is_some()).collect()
    }
}

/// A connection's process id and its row in `pg_stat_activity`, until this is dropped.
#[derive(Debug)]
pub struct Registration {
    registry: Arc<Registry>,
    pid: i32,
    pub(crate) entry: Arc<Entry>,
}

impl Registration {
    /// The process id, which is unique in the cluster.
    #[must_use]
    pub fn pid(&self) -> i32 {
        self.pid
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        lock(&self.registry.0).by_pid.remove(&self.pid);
    }
}
