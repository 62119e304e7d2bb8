//! Work that must finish even if the request that began it is canceled.
//!
//! A request is canceled at any await point: by a timeout, or with the statement that sent it to its own node.

use meridian_truetime::{Env, EnvironmentExt};
use tokio::sync::oneshot;

use crate::waits;

/// Runs `work` in a separate task. Returns `None` if the node halts first.
pub(crate) async fn run<T: Send + 'static>(
    env: &Env,
    work: impl Future<Output = T> + Send + 'static,
) -> Option<T> {
    let (done, outcome) = oneshot::channel();
    env.spawn(waits::inherit(async move {
        let _ = done.send(work.await);
    }));
    outcome.await.ok()
}
