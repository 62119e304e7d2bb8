//! What all routes share.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use meridian_server_node::monitoring::LocalNodes;
use meridian_sql::Administrator;
use meridian_sql::catalog::Verifier;
use meridian_truetime::{Env, EnvironmentExt, Moment};
use tokio::sync::{oneshot, watch};

use crate::collector::Collector;
use crate::error::HttpError;
use crate::passwords::Passwords;

#[derive(Debug)]
pub(crate) struct Shared {
    pub env: Env,
    pub collector: Arc<Collector>,
    pub nodes: Arc<dyn LocalNodes>,
    /// Present if clients must log in.
    pub administrator: Option<Administrator>,
    pub admitted: Admitted,
    pub passwords: Passwords,
    pub stopping: watch::Receiver<bool>,
    /// When `/ready` was last checked, and the result.
    pub readiness: tokio::sync::Mutex<Option<(Moment, bool)>>,
}

/// The verifiers of the roles that were admitted at their last login. With them a node that is cut off or
/// stopped can still be scraped, which is when its metrics matter most.
#[derive(Debug, Default)]
pub(crate) struct Admitted(Mutex<BTreeMap<String, Verifier>>);

impl Admitted {
    pub fn lock(&self) -> MutexGuard<'_, BTreeMap<String, Verifier>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Shared {
    /// Runs `work` on the threads for queries, so that it delays no heartbeat.
    pub async fn compute<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, HttpError> {
        let (answer, result) = oneshot::channel();
        self.env.compute(async move {
            let _ = answer.send(work());
        });
        result.await.map_err(|_| HttpError::unavailable("the server is stopping"))
    }
}
