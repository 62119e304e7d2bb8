//! Runs independent jobs on a bounded number of threads.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, PoisonError};

/// Does so many pieces of work, a few at a time (as many as there are processors, if nothing is said), and tells of
/// each that is done; no more are begun once that answers false.
pub(crate) fn in_parallel<T>(
    count: usize,
    jobs: Option<usize>,
    work: impl Fn(usize) -> T + Sync,
    done: impl FnMut(usize, T) -> bool + Send,
) {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let (next, done) = (AtomicUsize::new(0), Mutex::new(done));
    std::thread::scope(|scope| {
        for _ in 0..jobs.unwrap_or(cores).clamp(1, count.max(1)) {
            scope.spawn(|| {
                loop {
                    let piece = next.fetch_add(1, Ordering::Relaxed);
                    if piece >= count {
                        return;
                    }
                    let result = work(piece);
                    let mut tell = done.lock().unwrap_or_else(PoisonError::into_inner);
                    if !(*tell)(piece, result) {
                        next.store(count, Ordering::Relaxed);
                    }
                }
            });
        }
    });
}
