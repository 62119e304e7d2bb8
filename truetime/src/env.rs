//! The node's environment: everything that a node may take from its surroundings but disk and
//! network.
//!
//! The same node runs in three worlds (real, demo, virtual), and what differs between them is
//! behind [`Environment`]. A node never asks the operating system for the time, a timer, a task
//! or a random number; clippy's disallowed lists (`clippy.toml`) keep it so.

use std::fmt::Debug;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::{BoxFuture, Either, select};
use rand::SeedableRng;
use rand::rngs::StdRng;

use crate::events::Event;
use crate::failpoints::Leader;
pub use crate::moment::Moment;
use crate::timestamp::Timestamp;

/// Work that takes a node time. Free in the real world, where doing it takes time enough; priced
/// by the world's [`CostModel`] in the virtual one, where computing takes none.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Work {
    /// A client's statement: reading, planning and answering it.
    Statement,
    /// A request or message handled.
    Request,
    /// That many rows read.
    Read(u64),
    /// That many rows written.
    Write(u64),
    /// One durable write of the node's disk; syncs queue behind each other.
    Sync,
}

/// What [`Work`] costs in virtual time. The default is nothing at all.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CostModel {
    /// Per statement.
    pub statement: Duration,
    /// Per request.
    pub request: Duration,
    /// Per row read.
    pub row_read: Duration,
    /// Per row written.
    pub row_written: Duration,
    /// Per durable write.
    pub sync: Duration,
    /// How many pieces of work (but syncs) a node does at once; at least one.
    pub cores: usize,
}

impl Default for CostModel {
    fn default() -> Self {
        let zero = Duration::ZERO;
        Self {
            statement: zero,
            request: zero,
            row_read: zero,
            row_written: zero,
            sync: zero,
            cores: 2,
        }
    }
}

impl CostModel {
    /// The virtual time that a piece of work takes once it has its turn.
    #[must_use]
    pub fn price(&self, work: Work) -> Duration {
        let times = |per: Duration, n: u64| per * u32::try_from(n).unwrap_or(u32::MAX);
        match work {
            Work::Statement => self.statement,
            Work::Request => self.request,
            Work::Read(rows) => times(self.row_read, rows),
            Work::Write(rows) => times(self.row_written, rows),
            Work::Sync => self.sync,
        }
    }
}

/// A node's view of its world.
pub trait Environment: Debug + Send + Sync {
    /// The world's steady clock.
    fn moment(&self) -> Moment;

    /// Completes at `until`, never before: to the microsecond in virtual time, to about a tenth
    /// of a millisecond in real time.
    fn sleep_until(&self, until: Moment) -> BoxFuture<'static, ()>;

    /// Completes at most `period` from now, for the pause of a periodic task. In real time such pauses end
    /// together, so that an idle node wakes up once for all of them.
    fn tick(&self, period: Duration) -> BoxFuture<'static, ()> {
        self.sleep_until(self.moment().plus(period))
    }

    /// Runs a task until it ends or the node halts, whichever comes first. On a halted node the
    /// task never runs.
    fn spawn_boxed(&self, task: BoxFuture<'static, ()>);

    /// As [`Environment::spawn_boxed`], for a task that may compute for long without a pause. In
    /// the real world such tasks have threads of their own where the world was given some
    /// ([`World::real_with_computing`](crate::World::real_with_computing)), so that they keep
    /// neither timers nor heartbeats nor other sessions waiting.
    fn compute_boxed(&self, task: BoxFuture<'static, ()>);

    /// As [`Environment::spawn_boxed`], for a task that runs a client's SQL. Such tasks have their own
    /// threads in [`World::real_with_sessions`](crate::World::real_with_sessions).
    fn spawn_session(&self, task: BoxFuture<'static, ()>) {
        self.spawn_boxed(task);
    }

    /// The runtime of [`Environment::spawn_boxed`], if the caller may be on another. A library that starts
    /// its own tasks must be called within it.
    fn node_runtime(&self) -> Option<&tokio::runtime::Handle> {
        None
    }

    /// The next number of the node's own seeded random sequence.
    fn random(&self) -> u64;

    /// A random number for keys and salts. In real time it does not follow from the seed.
    fn secret(&self) -> u64 {
        self.random()
    }

    /// Takes the time that `work` costs.
    fn work(&self, work: Work) -> BoxFuture<'static, ()>;

    /// Takes the time of `count` [seeks](crate::WorkCosts::seek).
    fn seek(&self, count: u64) -> BoxFuture<'static, ()> {
        let _ = count;
        futures::future::ready(()).boxed()
    }

    /// Occupies the node with `work`, without waiting for it.
    fn charge(&self, work: Work) {
        drop(self.work(work));
    }

    /// The processor time that the node has used, divided by its number of cores. In real time it is
    /// that of the whole process.
    fn busy_time(&self) -> Duration {
        Duration::ZERO
    }

    /// Whether a component may run a thread of its own beside the tasks and block in it. Not in
    /// virtual time, which would run away from the thread.
    fn may_block(&self) -> bool;

    /// While the node is paused, what completes when it goes on. Its tasks are held back without
    /// asking; this is for what acts for the node outside of them.
    fn paused(&self) -> Option<BoxFuture<'static, ()>> {
        None
    }

    /// Comes by a marked point ([`marks`](crate::failpoints)); for how long it is held up there.
    fn pass(&self, point: &'static str) -> Option<Duration> {
        let _ = point;
        None
    }

    /// Acts as a group's leader, and may go on until then: for judges ([`marks`](crate::failpoints)).
    fn acts(&self, leader: Leader, until: Timestamp) {
        let _ = (leader, until);
    }

    /// Acts no more as a group's leader on this node, whatever it has said before.
    fn ceases(&self, group: u64, node: u64) {
        let _ = (group, node);
    }

    /// A transaction had locks of a tablet for so long: for who measures contention.
    fn held(&self, time: Duration) {
        let _ = time;
    }

    /// Reports an event for monitoring.
    fn report(&self, event: &Event) {
        let _ = event;
    }

    /// `duration` in milliseconds of tokio's clock, rounded up, for a library that sets its timers
    /// itself (Raft). Virtual time runs a thousand times finer than tokio's timers, so there one
    /// simulated microsecond is one of tokio's milliseconds.
    fn tokio_millis(&self, duration: Duration) -> u64;
}

/// A shared environment; every part of a node holds one.
pub type Env = Arc<dyn Environment>;

/// The deadline passed before the future was ready.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("deadline exceeded")]
pub struct Elapsed;

/// Conveniences over [`Environment`].
pub trait EnvironmentExt: Environment {
    /// Completes `duration` from now.
    fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()> {
        self.sleep_until(self.moment().plus(duration))
    }

    /// Runs a task until it ends or the node halts.
    fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.spawn_boxed(task.boxed());
    }

    /// Runs a task that may compute for long, until it ends or the node halts.
    fn compute(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.compute_boxed(task.boxed());
    }

    /// `future`'s output, unless `duration` passes first.
    fn timeout<F: Future + Send>(
        &self,
        duration: Duration,
        future: F,
    ) -> impl Future<Output = Result<F::Output, Elapsed>> + Send {
        let until = self.moment().plus(duration);
        async move {
            // Most futures are ready at once, and need no timer.
            let deadline = std::pin::pin!(async { self.sleep_until(until).await });
            match select(std::pin::pin!(future), deadline).await {
                Either::Left((output, _)) => Ok(output),
                Either::Right(((), _)) => Err(Elapsed),
            }
        }
    }

    /// Passes a marked point ([`marks`](crate::failpoints)), where a simulation may hold it up.
    fn reach(&self, point: &'static str) -> impl Future<Output = ()> + Send {
        let held_up = self.pass(point).map(|time| self.sleep(time));
        async move {
            if let Some(held_up) = held_up {
                held_up.await;
            }
        }
    }

    /// Comes by a marked point where nobody can be held up.
    fn note(&self, point: &'static str) {
        let _ = self.pass(point);
    }

    /// A random sequence of its own for one component, forked from the node's.
    fn fork_rng(&self) -> StdRng {
        StdRng::seed_from_u64(self.random())
    }
}

impl<T: Environment + ?Sized> EnvironmentExt for T {}
