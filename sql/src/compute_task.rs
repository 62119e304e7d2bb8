//! Runs CPU-heavy queries away from the node's own threads.
//!
//! A join may compute for seconds between two batches. Meanwhile its thread serves no heartbeat,
//! timer, other session or cancel request. Such a query therefore runs as a separate task
//! ([`Environment::compute_boxed`](meridian_truetime::Environment::compute_boxed)) that hands over
//! its batches. The consumer can stop waiting at any time, and the task ends at its next pause.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use datafusion::arrow::record_batch::RecordBatch;
use datafusion::common::DataFusionError;
use futures::FutureExt;
use futures::future::{AbortHandle, abortable};
use futures::stream::{self, BoxStream, StreamExt};
use meridian_sql_types::{SqlError, SqlState};
use meridian_truetime::{Env, EnvironmentExt};
use meridian_txn::waits;
use tokio::sync::{Notify, mpsc};

use crate::error_mapping::panicked;

/// How many batches wait to be taken at most.
const AHEAD: usize = 2;
type Batch = Result<RecordBatch, DataFusionError>;

/// Ends the task when its stream is dropped.
struct Task {
    abort: AbortHandle,
    wanted: Arc<Notify>,
}

impl Drop for Task {
    fn drop(&mut self) {
        self.abort.abort();
    }
}

/// The batches of a stream that a task of its own polls. If it `has_effects`, the task computes no
/// batch before it is asked for.
pub(crate) fn stream(
    env: &Env,
    mut batches: BoxStream<'static, Batch>,
    has_effects: bool,
) -> BoxStream<'static, Batch> {
    // The end is sent as well: a node that halts drops the task, and what came until then must
    // not be taken for everything.
    let (sender, receiver) = mpsc::channel::<Option<Batch>>(AHEAD);
    let wanted = Arc::new(Notify::new());
    let asked = Arc::clone(&wanted);
    let (task, abort) = abortable(async move {
        loop {
            if has_effects {
                asked.notified().await;
            }
            let next = AssertUnwindSafe(batches.next()).catch_unwind().await;
            let next = next.unwrap_or_else(|panic| Some(Err(external(panicked(&*panic)))));
            let last = !matches!(next, Some(Ok(_)));
            if sender.send(next).await.is_err() || last {
                return;
            }
        }
    });
    env.compute(waits::inherit(task.map(|_| ())));
    let state = Some((receiver, Task { abort, wanted }));
    stream::unfold(state, |state| async move {
        let (mut receiver, task) = state?;
        task.wanted.notify_one();
        match receiver.recv().await {
            Some(Some(Ok(batch))) => Some((Ok(batch), Some((receiver, task)))),
            Some(Some(Err(error))) => Some((Err(error), None)),
            Some(None) => None,
            None => Some((Err(external(halted())), None)),
        }
    })
    .fuse()
    .boxed()
}

fn external(error: SqlError) -> DataFusionError {
    DataFusionError::External(Box::new(error))
}

fn halted() -> SqlError {
    SqlError::new(SqlState::ADMIN_SHUTDOWN, "the node stopped while the statement ran")
}
