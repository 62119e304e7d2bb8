//! The worker threads of a real node.
//!
//! A server has three tokio runtimes: one for replication and transactions, one for SQL sessions, and one
//! for queries that compute for long. The first two are built by [`runtime`] with one worker for each core.
//! With spare workers, tokio would wake one for almost every task, which costs a fifth of the throughput.
//! Two rules keep so few workers available:
//!
//! - Code that waits for a disk, or is known to compute for long, runs in [`blocking`]. Another thread
//!   takes over the worker meanwhile.
//! - A node's task does not take the last free worker while the others are stuck in long polls. Up to six
//!   polls run on extra threads for that reason.
//!
//! Tasks that begin long polls within 10 ms of each other can still occupy all workers of their runtime.
//! Sessions have their own for that reason: they then delay other sessions, but not heartbeats. The second
//! rule does not cover tasks that a library starts, so long work under openraft must use [`blocking`].

use std::cell::{Cell, OnceCell};
use std::io;
use std::mem::ManuallyDrop;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, PoisonError, mpsc};
use std::time::{Duration, Instant};

use tokio::runtime::{Builder, Handle, Runtime};
use tokio::sync::Semaphore;

use crate::timestamp::nanos;

/// A poll is long if it takes more than this. The kernel may pause a thread for several milliseconds.
const STUCK: Duration = Duration::from_millis(10);

/// A thread waits at most this long for another to take over its worker.
const HANDOVER: Duration = Duration::from_secs(1);

/// A thread without a worker ends after this time. tokio wakes such threads in turn, so with its default of
/// 10 s none would end under load, and each holds megabytes of the allocator's partly used pages. With 10 ms,
/// starting threads again costs a twentieth of the CPU time.
const KEEP_ALIVE: Duration = Duration::from_millis(200);

/// The most polls that run on extra threads. On an overloaded machine, a worker that only waits for a core
/// looks stuck, and each extra thread makes that worse.
const MAX_EXTRA: usize = 6;

thread_local! {
    /// Set on the threads of a [`runtime`].
    static WORKERS: OnceCell<Arc<Workers>> = const { OnceCell::new() };
    static RUNTIME: OnceCell<Handle> = const { OnceCell::new() };
    /// The element of [`Workers::polls`] that this thread holds.
    static SLOT: Cell<Option<usize>> = const { Cell::new(None) };
}

/// The value of a slot that no poll holds.
const FREE: u64 = u64::MAX;

#[derive(Debug)]
struct Workers {
    /// A slot for each worker: when a running poll of a node's task began, in nanoseconds after `start`.
    polls: Vec<AtomicU64>,
    start: Instant,
    /// A permit for each poll that may run on an extra thread.
    extra: Semaphore,
    /// Dropping this releases the thread that waits in [`Workers::hand_over`].
    waiter: Mutex<Option<mpsc::Sender<()>>>,
}

impl Workers {
    #[expect(clippy::disallowed_methods, reason = "only real threads get stuck")]
    fn new(count: usize) -> Self {
        let polls = (0..count).map(|_| AtomicU64::new(FREE)).collect();
        Self {
            polls,
            start: Instant::now(),
            extra: Semaphore::new(MAX_EXTRA),
            waiter: Mutex::default(),
        }
    }

    fn now(&self) -> u64 {
        nanos(self.start.elapsed())
    }

    /// Counts this thread as polling. Returns whether the polls of all other workers are stuck.
    fn begin_poll(&self, now: u64) -> bool {
        let own = self.polls.iter().position(|slot| {
            slot.load(Relaxed) == FREE && slot.compare_exchange(FREE, now, Relaxed, Relaxed).is_ok()
        });
        SLOT.set(own);
        let is_stuck = |slot: &AtomicU64| now.saturating_sub(slot.load(Relaxed)) > nanos(STUCK);
        self.polls.iter().enumerate().all(|(index, slot)| Some(index) == own || is_stuck(slot))
    }

    /// Returns whether this thread was counted as polling.
    fn end_poll(&self) -> bool {
        SLOT.take().inspect(|own| self.polls[*own].store(FREE, Relaxed)).is_some()
    }

    /// Gives this worker to another thread, and returns when that has started. The poll that follows must
    /// not run in [`blocking`], which suspends tokio's budget: a task that relies on that would never yield.
    #[expect(clippy::disallowed_methods, reason = "the task only releases a thread")]
    fn hand_over(self: &Arc<Self>) {
        self.end_poll();
        tokio::task::block_in_place(|| {
            let ((waiter, released), workers) = (mpsc::channel(), Arc::clone(self));
            // A successor that has to hand over too releases this thread, so at most one waits.
            self.set_waiter(Some(waiter));
            Handle::current().spawn(async move { workers.set_waiter(None) });
            let _ = released.recv_timeout(HANDOVER);
        });
    }

    fn set_waiter(&self, waiter: Option<mpsc::Sender<()>>) {
        *self.waiter.lock().unwrap_or_else(PoisonError::into_inner) = waiter;
    }
}

/// Ends a poll when it is dropped, which also happens in a panic.
struct Polling<'w>(&'w Workers);

impl Drop for Polling<'_> {
    fn drop(&mut self) {
        self.0.end_poll();
    }
}

/// Builds a runtime with a worker for each core, and at least two, which follow the rules of this module.
///
/// # Errors
/// If the operating system refuses the runtime's resources.
pub fn runtime(name: &str, stack_size: usize) -> io::Result<Runtime> {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    runtime_of(cores.max(2), name, stack_size)
}

fn runtime_of(count: usize, name: &str, stack_size: usize) -> io::Result<Runtime> {
    let workers = Arc::new(Workers::new(count));
    Builder::new_multi_thread()
        .worker_threads(count)
        .thread_name(name)
        .thread_stack_size(stack_size)
        .thread_keep_alive(KEEP_ALIVE)
        .on_thread_start(move || {
            WORKERS.with(|it| drop(it.set(Arc::clone(&workers))));
            RUNTIME.with(|it| drop(it.set(Handle::current())));
        })
        .enable_all()
        .build()
}

/// Runs work that may hold its thread for more than a few milliseconds. On a thread of a [`runtime`], it
/// first hands the worker to another thread. Elsewhere, as in virtual time, it only calls `work`.
pub fn blocking<T>(work: impl FnOnce() -> T) -> T {
    let (mut work, mut result) = (Some(work), None);
    run_blocking(&mut || result = work.take().map(|work| work()));
    result.unwrap_or_else(|| unreachable!("the work has run"))
}

/// Not generic, so that tokio's code is compiled once.
fn run_blocking(work: &mut dyn FnMut()) {
    WORKERS.with(|workers| {
        let Some(workers) = workers.get() else { return work() };
        let was_polling = workers.end_poll();
        // tokio takes the successor from the current runtime, and the caller may have entered another.
        RUNTIME.with(|own| {
            let _entered = own.get().map(Handle::enter);
            tokio::task::block_in_place(work);
        });
        // The thread takes its worker back if no other has started meanwhile.
        if was_polling {
            workers.begin_poll(workers.now());
        }
    });
}

/// Runs one poll of a node's task.
pub(crate) fn guarded<T>(poll: impl FnOnce() -> T) -> T {
    WORKERS.with(|workers| {
        let _polling = workers.get().map(|workers| {
            let is_last = workers.begin_poll(workers.now());
            let permit = is_last.then(|| workers.extra.try_acquire().ok()).flatten();
            if permit.is_some() {
                workers.hand_over();
            }
            (Polling(workers), permit)
        });
        poll()
    })
}

/// Stops a runtime without waiting for its threads. Any thread can call it, also one of the runtime's.
///
/// Another thread joins them. [`Runtime::shutdown_background`] would detach them while they exit, and
/// glibc's `pthread_detach` can then read a stack that has been unmapped (glibc bug 19951).
pub fn shut_down(runtime: Runtime) {
    // If no thread can be started, the runtime is leaked. Dropping it here could block or panic.
    let runtime = ManuallyDrop::new(runtime);
    let joining = std::thread::Builder::new().name("shutdown".to_owned());
    let _ = joining.spawn(move || drop(ManuallyDrop::into_inner(runtime)));
}

/// A runtime that can be dropped anywhere, also by one of its own tasks.
#[derive(Debug)]
pub(crate) struct OwnedRuntime {
    pub(crate) handle: Handle,
    runtime: Option<Runtime>,
}

impl From<Runtime> for OwnedRuntime {
    fn from(runtime: Runtime) -> Self {
        Self { handle: runtime.handle().clone(), runtime: Some(runtime) }
    }
}

impl Drop for OwnedRuntime {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            shut_down(runtime);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Barrier;

    use super::*;
    use crate::{Environment, EnvironmentExt, World};

    /// Starts five tasks on two workers, `pause` apart. Each holds its thread until all are running.
    fn hold_five_threads(pause: Duration, hold: fn(&Barrier)) {
        let runtime = runtime_of(2, "node", 1 << 20).expect("a runtime");
        runtime.block_on(async {
            let (env, all) = (World::real(1).node(1), Arc::new(Barrier::new(6)));
            for _ in 0..5 {
                let (all, (started, has_started)) = (Arc::clone(&all), mpsc::channel());
                env.spawn(async move {
                    started.send(()).expect("the test waits");
                    hold(&all);
                });
                has_started.recv_timeout(Duration::from_mins(1)).expect("a worker is free");
                env.sleep(pause).await;
            }
            all.wait();
        });
    }

    #[test]
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    fn a_shutdown_neither_awaits_nor_detaches_the_workers() {
        let runtime = runtime_of(2, "node", 1 << 20).expect("a runtime");
        let (step, (report, reports)) = (Arc::new(Barrier::new(2)), mpsc::channel());
        let (in_task, pending) = (Arc::clone(&step), report.clone());
        runtime.spawn(async move {
            let _dropped_by_the_shutdown = pending;
            std::future::pending::<()>().await;
        });
        runtime.spawn(async move {
            in_task.wait();
            in_task.wait();
            // SAFETY: this thread exists, and a null pointer asks for no result.
            #[expect(unsafe_code, reason = "one call of the C library")]
            let error = unsafe { libc::pthread_join(libc::pthread_self(), std::ptr::null_mut()) };
            report.send(error).expect("the test waits");
        });
        step.wait();
        shut_down(runtime);
        step.wait();
        // A detached thread would get EINVAL.
        assert_eq!(reports.iter().collect::<Vec<_>>(), [libc::EDEADLK]);
    }

    #[test]
    fn short_polls_that_always_overlap_are_not_stuck() {
        let (workers, mut other) = (Workers::new(2), None);
        // This thread plays both workers, which take turns to begin a poll of 2 ms.
        for millis in 0..100 {
            workers.end_poll();
            assert!(!workers.begin_poll(millis * 1_000_000), "at {millis} ms");
            other = SLOT.replace(other);
        }
        workers.end_poll();
        assert!(workers.begin_poll(110_000_000));
    }

    #[test]
    fn blocking_work_holds_no_worker() {
        hold_five_threads(Duration::ZERO, |all| _ = blocking(|| all.wait()));
    }

    #[test]
    fn the_threads_of_a_burst_end_although_blocking_work_continues() {
        const BURST: usize = 10;
        let runtime = runtime_of(2, "node", 1 << 20).expect("a runtime");
        runtime.block_on(async {
            let (env, all) = (World::real(1).node(1), Arc::new(Barrier::new(BURST + 1)));
            let (report, reports) = mpsc::channel();
            // Each of the runtime's threads holds a reference to its `Workers`.
            let block = |wait: Box<dyn FnOnce() + Send>| {
                let report = report.clone();
                env.spawn(async move {
                    blocking(wait);
                    let references = WORKERS.with(|it| it.get().map(Arc::strong_count));
                    report
                        .send(references.expect("a thread of the runtime"))
                        .expect("the test waits");
                });
            };
            for all in [&all; BURST].map(Arc::clone) {
                block(Box::new(move || _ = all.wait()));
            }
            all.wait();
            let most = reports.iter().take(BURST).max().expect("a report");
            for _ in 0..300 {
                env.sleep(Duration::from_millis(100)).await;
                block(Box::new(|| {}));
                if reports.recv().expect("a report") <= most - BURST / 2 {
                    return;
                }
            }
            panic!("most threads of the burst are left");
        });
    }

    #[test]
    fn stuck_sessions_leave_the_node_running() {
        let [node, sessions] = ["node", "sql"].map(|it| runtime_of(2, it, 1 << 20).unwrap());
        node.block_on(async {
            let env = World::real_with_sessions(1, Handle::current(), sessions).node(1);
            let ((report, names), all) = (mpsc::channel(), Arc::new(Barrier::new(3)));
            for _ in 0..2 {
                let (spawner, all, report) = (Arc::clone(&env), Arc::clone(&all), report.clone());
                env.spawn_session(Box::pin(async move {
                    let name = || std::thread::current().name().map(str::to_owned);
                    let session = name();
                    spawner.spawn(async move { report.send([session, name()]).unwrap() });
                    all.wait();
                }));
                let names = names.recv_timeout(Duration::from_mins(1)).unwrap();
                assert_eq!(names, ["sql", "node"].map(|it| Some(it.to_owned())));
            }
            all.wait();
        });
    }

    #[test]
    fn long_polls_leave_a_worker_free() {
        hold_five_threads(STUCK * 2, |all| _ = all.wait());
    }
}
