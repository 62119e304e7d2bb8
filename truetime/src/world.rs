//! Worlds: the real one, in which time passes by itself, and the virtual one, in which it jumps to
//! the next timer.
//!
//! A world hands every node a [`NodeEnvironment`]. In the virtual world the whole cluster runs on
//! one thread under tokio's paused clock. tokio's timers are precise to a millisecond, so a
//! simulated microsecond is played as one of tokio's milliseconds; nobody but this file knows.
//!
//! Caveats. A task that blocks (a thread, `spawn_blocking`, a socket) is outside virtual time:
//! the clock runs away from it or stands still. Libraries that read tokio's clock themselves see
//! it run a thousand times faster and must be configured through [`Environment::tokio_millis`].
//! Virtual time ends after about nineteen hours, where tokio's longest timer ends.

use std::collections::BTreeMap;
use std::fmt;
use std::future::Future;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant, SystemTime};

use futures::FutureExt;
use futures::future::{AbortHandle, BoxFuture, LocalBoxFuture, abortable};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use tokio::runtime::{self, Handle};

use crate::cost::{Activity, WorkCosts};
use crate::entropy;
use crate::env::{CostModel, Environment, Work};
use crate::events::{Event, Observer};
use crate::failpoints::{Failpoints, Leader, Passed};
use crate::gate::Gate;
use crate::moment::Moment;
use crate::os_clock::read_clock;
use crate::threads::OwnedRuntime;
use crate::timer::{Timer, aligned_pause};
use crate::timestamp::{Timestamp, nanos};

/// How many of tokio's milliseconds one simulated millisecond takes.
const VIRTUAL_SCALE: u64 = 1_000;

/// When virtual worlds begin: 2026-01-01T00:00:00Z.
const VIRTUAL_EPOCH: Timestamp = Timestamp::from_nanos(1_767_225_600_000_000_000);

#[derive(Debug)]
enum Clockwork {
    Real { start: Instant, epoch: Timestamp, timer: Timer, runtimes: Option<Runtimes> },
    Virtual { start: tokio::time::Instant, epoch: Timestamp },
}

/// Where a real world's tasks run.
#[derive(Debug)]
struct Runtimes {
    node: Handle,
    computing: Handle,
    sessions: Option<OwnedRuntime>,
}

#[derive(Debug)]
struct Inner {
    clockwork: Clockwork,
    seed: u64,
    cost: WorkCosts,
    failpoints: Failpoints,
    worked: Worked,
    observer: OnceLock<Arc<dyn Observer>>,
}

/// Counts of [`Work`], as in [`Done`].
#[derive(Debug, Default)]
struct Worked {
    statements: AtomicU64,
    requests: AtomicU64,
    rows_read: AtomicU64,
    rows_written: AtomicU64,
    syncs: AtomicU64,
    seeks: AtomicU64,
    holds: AtomicU64,
    held_nanos: AtomicU64,
}

/// How much [`Work`] all nodes of a world have done.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[expect(missing_docs, reason = "see the kinds of work")]
pub struct Done {
    pub statements: u64,
    pub requests: u64,
    pub rows_read: u64,
    pub rows_written: u64,
    pub syncs: u64,
    /// How often a transaction has held locks of a tablet.
    pub holds: u64,
    /// For how long, together.
    pub held: Duration,
}

/// A world, shared by its nodes.
#[derive(Clone, Debug)]
pub struct World(Arc<Inner>);

impl World {
    /// The real world. The seed decides only what nodes draw at random, not what time does.
    ///
    /// Must be called inside a tokio runtime whose threads nodes may use.
    #[must_use]
    pub fn real(seed: u64) -> Self {
        Self::real_world(seed, None)
    }

    /// The real world, with a runtime for what computes for long
    /// ([`Environment::compute_boxed`]). All other tasks run on the runtime that this is called
    /// in, also those that a computing task starts.
    #[must_use]
    pub fn real_with_computing(seed: u64, computing: Handle) -> Self {
        Self::real_world(
            seed,
            Some(Runtimes { node: Handle::current(), computing, sessions: None }),
        )
    }

    /// As [`World::real_with_computing`], with a third runtime for [`Environment::spawn_session`].
    #[must_use]
    pub fn real_with_sessions(seed: u64, computing: Handle, sessions: runtime::Runtime) -> Self {
        let (node, sessions) = (Handle::current(), Some(sessions.into()));
        Self::real_world(seed, Some(Runtimes { node, computing, sessions }))
    }

    fn runtimes(&self) -> Option<&Runtimes> {
        match &self.0.clockwork {
            Clockwork::Real { runtimes, .. } => runtimes.as_ref(),
            Clockwork::Virtual { .. } => None,
        }
    }

    #[expect(clippy::disallowed_methods, reason = "the one place where real time comes in")]
    fn real_world(seed: u64, runtimes: Option<Runtimes>) -> Self {
        let (start, epoch, timer) = (Instant::now(), wall_clock(), Timer::start());
        let clockwork = Clockwork::Real { start, epoch, timer, runtimes };
        let (cost, failpoints, worked, observer) = Default::default();
        Self(Arc::new(Inner { clockwork, seed, cost, failpoints, worked, observer }))
    }

    /// Runs `scenario` to its end in a virtual world of its own, on this thread.
    ///
    /// Every source of chance in the process is seeded first ([`entropy`]), so that in a fresh
    /// process the same seed gives the same run, byte for byte.
    ///
    /// # Panics
    /// If the operating system refuses an event queue for the runtime.
    pub fn run_virtual<F, T>(seed: u64, cost: CostModel, scenario: F) -> T::Output
    where
        F: FnOnce(World) -> T,
        T: Future,
    {
        Self::run_virtual_from(VIRTUAL_EPOCH, seed, cost, scenario)
    }

    /// The same, in a world that begins at another time: where what an earlier one has left on its disks lies in the
    /// past.
    ///
    /// # Panics
    /// Likewise.
    pub fn run_virtual_from<F, T>(
        epoch: Timestamp,
        seed: u64,
        cost: CostModel,
        scenario: F,
    ) -> T::Output
    where
        F: FnOnce(World) -> T,
        T: Future,
    {
        Self::run_virtual_with(epoch, seed, cost.into(), scenario)
    }

    /// Like [`World::run_virtual_from`], with all costs.
    ///
    /// # Panics
    /// As [`World::run_virtual`].
    pub fn run_virtual_with<F, T>(
        epoch: Timestamp,
        seed: u64,
        cost: WorkCosts,
        scenario: F,
    ) -> T::Output
    where
        F: FnOnce(World) -> T,
        T: Future,
    {
        let mut output = None;
        let result = &mut output;
        Self::run_erased(
            epoch,
            seed,
            cost,
            Box::new(|world| Box::pin(async move { *result = Some(scenario(world).await) })),
        );
        output.unwrap_or_else(|| unreachable!("the scenario has ended"))
    }

    /// Not generic, so that the runtime is compiled once and not for each scenario.
    #[expect(clippy::disallowed_methods, reason = "the one place where virtual time comes in")]
    fn run_erased<'s>(
        epoch: Timestamp,
        seed: u64,
        cost: WorkCosts,
        scenario: Box<dyn FnOnce(World) -> LocalBoxFuture<'s, ()> + 's>,
    ) {
        entropy::set_seed(seed);
        #[expect(clippy::expect_used, reason = "documented")]
        let runtime = runtime::Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .build()
            .expect("a runtime");
        runtime.block_on(async move {
            let clockwork = Clockwork::Virtual { start: tokio::time::Instant::now(), epoch };
            let (failpoints, worked, observer) = Default::default();
            scenario(World(Arc::new(Inner {
                clockwork,
                seed,
                cost,
                failpoints,
                worked,
                observer,
            })))
            .await;
        });
    }

    /// The environment of one node. `label` tells apart what the nodes draw at random; a node that
    /// starts again takes a label that it hasn't had before, or draws the same numbers again.
    #[must_use]
    pub fn node(&self, label: u64) -> Arc<NodeEnvironment> {
        let mut seed = [0; 32];
        seed[..8].copy_from_slice(&self.0.seed.to_le_bytes());
        seed[8..16].copy_from_slice(&label.to_le_bytes());
        Arc::new(NodeEnvironment {
            world: self.clone(),
            label,
            random: Mutex::new(StdRng::from_seed(seed)),
            tasks: Arc::default(),
            gate: Arc::default(),
            cores: Mutex::new(vec![Moment::START; self.0.cost.prices.cores.max(1)]),
            disk: Mutex::new(vec![Moment::START]),
            busy_nanos: AtomicU64::default(),
            activity: Mutex::new(Activity::IDLE),
        })
    }

    /// Passes the events of all nodes to `observer` from now on. A world keeps its first observer.
    pub fn set_observer(&self, observer: Arc<dyn Observer>) {
        self.0.observer.get_or_init(|| observer);
    }

    /// The true time, which no node can know exactly: for simulated clocks and for judges.
    #[must_use]
    pub fn true_time(&self) -> Timestamp {
        let epoch = match &self.0.clockwork {
            Clockwork::Real { epoch, .. } | Clockwork::Virtual { epoch, .. } => *epoch,
        };
        epoch.plus(self.moment().since(Moment::START))
    }

    /// The world's steady clock.
    #[must_use]
    #[expect(clippy::disallowed_methods, reason = "the one place where time comes in")]
    pub fn moment(&self) -> Moment {
        match &self.0.clockwork {
            Clockwork::Real { start, .. } => Moment::from_nanos(nanos(start.elapsed())),
            Clockwork::Virtual { start, .. } => {
                let ticks = (tokio::time::Instant::now() - *start).as_millis();
                Moment::from_nanos(u64::try_from(ticks).unwrap_or(u64::MAX).saturating_mul(1_000))
            }
        }
    }

    /// From now on, some of those who come to marked points are held up there
    /// ([`marks`](crate::failpoints)). In the real world nobody is.
    pub fn hold_up(&self) {
        self.0.failpoints.hold_up(self.0.seed);
    }

    /// Waits for the next task that reaches a failpoint, and delays that task by `time`. In the real world
    /// no task reaches one.
    pub async fn hold_next(&self, point: &'static str, time: Duration) -> Option<Passed> {
        self.0.failpoints.hold_next(point, time).await.ok()
    }

    /// How often marked points were passed in this world, if it is a virtual one.
    #[must_use]
    pub fn reached(&self) -> BTreeMap<&'static str, u64> {
        self.0.failpoints.reached()
    }

    /// From now on, it is kept who comes by marked points, and when ([`World::followed`]). In the real world nobody is
    /// followed.
    pub fn follow(&self) {
        self.0.failpoints.follow();
    }

    /// Who has come by marked points since, in the order of time.
    #[must_use]
    pub fn followed(&self) -> Vec<Passed> {
        self.0.failpoints.followed()
    }

    /// From when on each leader has acted in this world, if it is a virtual one, and until when it could
    /// have gone on: true times.
    #[must_use]
    pub fn acted(&self) -> BTreeMap<Leader, (Timestamp, Timestamp)> {
        self.0.failpoints.acted()
    }

    /// How much work its nodes have done.
    #[must_use]
    pub fn worked(&self) -> Done {
        let worked = &self.0.worked;
        let of = |count: &AtomicU64| count.load(Ordering::Relaxed);
        Done {
            statements: of(&worked.statements),
            requests: of(&worked.requests),
            rows_read: of(&worked.rows_read),
            rows_written: of(&worked.rows_written),
            syncs: of(&worked.syncs),
            holds: of(&worked.holds),
            held: Duration::from_nanos(of(&worked.held_nanos)),
        }
    }

    /// How many [seeks](WorkCosts::seek) its nodes have done.
    #[must_use]
    pub fn seeks(&self) -> u64 {
        self.0.worked.seeks.load(Ordering::Relaxed)
    }

    /// Whether time jumps here.
    #[must_use]
    pub fn is_virtual(&self) -> bool {
        matches!(self.0.clockwork, Clockwork::Virtual { .. })
    }

    #[expect(clippy::disallowed_methods, reason = "the one place where time comes in")]
    fn sleep_until(&self, until: Moment) -> BoxFuture<'static, ()> {
        match &self.0.clockwork {
            Clockwork::Real { start, timer, .. } => {
                timer.sleep_until(*start + Duration::from_nanos(until.as_nanos())).boxed()
            }
            Clockwork::Virtual { start, .. } => {
                let ticks = until.as_nanos().div_ceil(1_000_000 / VIRTUAL_SCALE);
                tokio::time::sleep_until(*start + Duration::from_millis(ticks)).boxed()
            }
        }
    }
}

/// What the operating system's clock says. It may step; a clock that must not is [`World`]'s.
#[expect(clippy::disallowed_methods, reason = "the one place where real time comes in")]
pub(crate) fn wall_clock() -> Timestamp {
    let since_epoch = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    Timestamp::from_nanos(nanos(since_epoch))
}

#[derive(Default)]
struct Tasks {
    running: BTreeMap<u64, AbortHandle>,
    next: u64,
    halted: bool,
}

/// One node's [`Environment`]. Its tasks end when it halts; what a crash leaves of the node is on
/// its disk.
pub struct NodeEnvironment {
    world: World,
    label: u64,
    random: Mutex<StdRng>,
    tasks: Arc<Mutex<Tasks>>,
    gate: Arc<Gate>,
    cores: Mutex<Vec<Moment>>,
    disk: Mutex<Vec<Moment>>,
    /// The virtual time for which work has occupied the cores, all together.
    busy_nanos: AtomicU64,
    activity: Mutex<Activity>,
}

impl NodeEnvironment {
    /// Ends the node's tasks where they stand, and lets none start any more.
    pub fn halt(&self) {
        let running = {
            let mut tasks = lock(&self.tasks);
            tasks.halted = true;
            std::mem::take(&mut tasks.running)
        };
        running.values().for_each(AbortHandle::abort);
        // What waits for a paused node to go on has nothing more to wait for.
        self.gate.open();
    }

    /// Pauses the node, as SIGSTOP does a process: until [`NodeEnvironment::resume`] none of its
    /// tasks runs. Nothing is lost: timers that end meanwhile, and messages that arrive, are found
    /// late. Clocks go on. A task in the middle of a step ends that step first. False if the node
    /// was paused or has halted.
    ///
    /// What acts for the node outside of its tasks asks [`Environment::paused`].
    pub fn pause(&self) -> bool {
        let tasks = lock(&self.tasks);
        !tasks.halted && self.gate.close()
    }

    /// Lets a paused node go on. False if it wasn't paused.
    pub fn resume(&self) -> bool {
        self.gate.open()
    }

    /// Whether the node is paused.
    #[must_use]
    pub fn is_paused(&self) -> bool {
        self.gate.is_closed()
    }

    /// Whether [`NodeEnvironment::halt`] was called.
    #[must_use]
    pub fn is_halted(&self) -> bool {
        lock(&self.tasks).halted
    }

    #[expect(clippy::disallowed_methods, reason = "the one place where tasks start")]
    fn start(&self, task: BoxFuture<'static, ()>, on: &Handle) {
        let (task, abort) = abortable(self.gate.hold(task));
        let id = {
            let mut tasks = lock(&self.tasks);
            if tasks.halted {
                return;
            }
            tasks.next += 1;
            let id = tasks.next;
            tasks.running.insert(id, abort);
            id
        };
        let tasks = Arc::clone(&self.tasks);
        on.spawn(async move {
            // A task that panics is still taken off the list.
            let guard = Finished { tasks, id };
            let _ = task.await;
            drop(guard);
        });
    }

    /// Occupies the first free one of `servers` for `price`. On an idle node, it completes up to `idle` after that.
    fn occupy(
        &self,
        servers: &Mutex<Vec<Moment>>,
        price: Duration,
        idle: Duration,
    ) -> BoxFuture<'static, ()> {
        let delay = match idle.is_zero() {
            true => idle,
            false => lock(&self.activity).record(self.moment(), price, idle),
        };
        if price.is_zero() && delay.is_zero() {
            return futures::future::ready(()).boxed();
        }
        let mut done = self.moment();
        if let Some(first_free) = lock(servers).iter_mut().min() {
            done = done.max(*first_free).plus(price);
            *first_free = done;
        }
        self.sleep_until(done.plus(delay))
    }

    fn occupy_core(&self, price: Duration, idle: Duration) -> BoxFuture<'static, ()> {
        if !price.is_zero() {
            self.busy_nanos.fetch_add(nanos(price), Ordering::Relaxed);
        }
        self.occupy(&self.cores, price, idle)
    }

    /// The world that the node lives in.
    #[must_use]
    pub fn world(&self) -> &World {
        &self.world
    }
}

impl Environment for NodeEnvironment {
    fn moment(&self) -> Moment {
        self.world.moment()
    }

    fn sleep_until(&self, until: Moment) -> BoxFuture<'static, ()> {
        self.world.sleep_until(until)
    }

    fn tick(&self, period: Duration) -> BoxFuture<'static, ()> {
        let now = self.moment();
        let pause = match &self.world.0.clockwork {
            Clockwork::Real { epoch, .. } => {
                aligned_pause(epoch.plus(now.since(Moment::START)), period)
            }
            // The phases of the nodes' tasks are one of the things that simulations vary.
            Clockwork::Virtual { .. } => period,
        };
        self.sleep_until(now.plus(pause))
    }

    fn spawn_boxed(&self, task: BoxFuture<'static, ()>) {
        match self.node_runtime() {
            Some(node) => self.start(task, node),
            None => self.start(task, &Handle::current()),
        }
    }

    fn compute_boxed(&self, task: BoxFuture<'static, ()>) {
        match self.world.runtimes() {
            Some(runtimes) => self.start(task, &runtimes.computing),
            None => self.spawn_boxed(task),
        }
    }

    fn spawn_session(&self, task: BoxFuture<'static, ()>) {
        match self.world.runtimes().and_then(|it| it.sessions.as_ref()) {
            Some(sessions) => self.start(task, &sessions.handle),
            None => self.spawn_boxed(task),
        }
    }

    fn node_runtime(&self) -> Option<&Handle> {
        self.world.runtimes().map(|it| &it.node)
    }

    fn random(&self) -> u64 {
        lock(&self.random).next_u64()
    }

    fn secret(&self) -> u64 {
        if !matches!(self.world.0.clockwork, Clockwork::Real { .. }) {
            return self.random();
        }
        let mut bytes = [0; 8];
        let drawn = getrandom::fill(&mut bytes);
        assert!(drawn.is_ok(), "the operating system has no random numbers: {drawn:?}");
        u64::from_le_bytes(bytes)
    }

    fn work(&self, work: Work) -> BoxFuture<'static, ()> {
        let worked = &self.world.0.worked;
        let (count, by) = match work {
            Work::Statement => (&worked.statements, 1),
            Work::Request => (&worked.requests, 1),
            Work::Read(rows) => (&worked.rows_read, rows),
            Work::Write(rows) => (&worked.rows_written, rows),
            Work::Sync => (&worked.syncs, 1),
        };
        count.fetch_add(by, Ordering::Relaxed);
        let costs = &self.world.0.cost;
        let (price, idle) = (costs.prices.price(work), costs.idle.price(work));
        match work {
            Work::Sync => self.occupy(&self.disk, price, idle),
            _ => self.occupy_core(price, idle),
        }
    }

    fn seek(&self, count: u64) -> BoxFuture<'static, ()> {
        self.world.0.worked.seeks.fetch_add(count, Ordering::Relaxed);
        let (costs, count) = (&self.world.0.cost, u32::try_from(count).unwrap_or(u32::MAX));
        self.occupy_core(costs.seek * count, costs.idle_seek * count)
    }

    fn busy_time(&self) -> Duration {
        let (time, cores) = if self.world.is_virtual() {
            (Duration::from_nanos(self.busy_nanos.load(Ordering::Relaxed)), lock(&self.cores).len())
        } else {
            let cores = std::thread::available_parallelism().map_or(1, usize::from);
            (read_clock(libc::CLOCK_PROCESS_CPUTIME_ID), cores)
        };
        time / u32::try_from(cores).unwrap_or(u32::MAX)
    }

    fn may_block(&self) -> bool {
        !self.world.is_virtual()
    }

    fn paused(&self) -> Option<BoxFuture<'static, ()>> {
        let resumed = futures::future::ready(()).boxed();
        self.is_paused().then(|| self.gate.hold(resumed).boxed())
    }

    fn pass(&self, point: &'static str) -> Option<Duration> {
        if !self.world.is_virtual() {
            return None;
        }
        let passed = Passed { at: self.moment(), label: self.label, point };
        self.world.0.failpoints.pass(passed)
    }

    fn acts(&self, leader: Leader, until: Timestamp) {
        if self.world.is_virtual() {
            self.world.0.failpoints.acts(leader, self.world.true_time(), until);
        }
    }

    fn ceases(&self, group: u64, node: u64) {
        if self.world.is_virtual() {
            self.world.0.failpoints.ceases(group, node, self.world.true_time());
        }
    }

    fn held(&self, time: Duration) {
        let worked = &self.world.0.worked;
        worked.holds.fetch_add(1, Ordering::Relaxed);
        worked.held_nanos.fetch_add(nanos(time), Ordering::Relaxed);
    }

    fn report(&self, event: &Event) {
        if let Some(observer) = self.world.0.observer.get() {
            // The upper half of a node's label counts its restarts.
            observer.observe(self.label & u64::from(u32::MAX), event);
        }
    }

    fn tokio_millis(&self, duration: Duration) -> u64 {
        let scale = if self.world.is_virtual() { VIRTUAL_SCALE } else { 1 };
        (nanos(duration).div_ceil(1_000_000 / scale)).max(1)
    }
}

impl fmt::Debug for NodeEnvironment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NodeEnvironment").field("moment", &self.moment()).finish_non_exhaustive()
    }
}

struct Finished {
    tasks: Arc<Mutex<Tasks>>,
    id: u64,
}

impl Drop for Finished {
    fn drop(&mut self) {
        lock(&self.tasks).running.remove(&self.id);
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::env::EnvironmentExt;

    #[test]
    fn virtual_time_jumps_and_is_exact() {
        World::run_virtual(1, CostModel::default(), |world| async move {
            let env = world.node(1);
            env.sleep(Duration::from_micros(33_401)).await;
            assert_eq!(env.moment(), Moment::from_nanos(33_401_000));
            env.sleep(Duration::from_hours(1)).await;
            assert_eq!(world.true_time().since(VIRTUAL_EPOCH).as_micros(), 3_600_033_401);
        });
    }

    #[test]
    fn work_queues_for_the_cores() {
        let cost = CostModel { request: Duration::from_millis(2), cores: 2, ..Default::default() };
        World::run_virtual(1, cost, |world| async move {
            let env = world.node(1);
            let jobs: Vec<_> = (0..4).map(|_| env.work(Work::Request)).collect();
            futures::future::join_all(jobs).await;
            assert_eq!(env.moment(), Moment::from_nanos(4_000_000));
        });
    }

    #[test]
    fn a_halted_node_runs_nothing() {
        World::run_virtual(1, CostModel::default(), |world| async move {
            let env = world.node(1);
            let (done, mut seen) = tokio::sync::mpsc::unbounded_channel();
            let sleep = env.sleep(Duration::from_millis(1));
            let late = done.clone();
            env.spawn(async move {
                sleep.await;
                let _ = done.send(());
            });
            env.halt();
            env.spawn(async move {
                let _ = late.send(());
            });
            assert_eq!(seen.recv().await, None);
        });
    }

    #[test]
    fn a_paused_node_finds_late_what_happened_meanwhile() {
        World::run_virtual(1, CostModel::default(), |world| async move {
            let (env, other) = (world.node(1), world.node(2));
            let (done, mut seen) = tokio::sync::mpsc::unbounded_channel();
            let start = |node: &Arc<NodeEnvironment>, name: &'static str, millis: u64| {
                let (done, env) = (done.clone(), Arc::clone(node));
                node.spawn(async move {
                    env.sleep(Duration::from_millis(millis)).await;
                    let _ = done.send((name, env.moment().as_nanos() / 1_000_000));
                });
            };
            start(&env, "before the pause", 1);
            start(&env, "second", 20);
            start(&env, "first", 10);
            start(&env, "after the pause", 70);
            start(&other, "elsewhere", 30);
            other.sleep(Duration::from_millis(5)).await;
            assert!(env.pause() && !env.pause() && env.is_paused());
            // Started while it is paused: its sleep begins when it is resumed.
            start(&env, "started late", 10);
            other.sleep(Duration::from_millis(45)).await;
            assert!(env.resume() && !env.resume() && !env.is_paused());
            let mut story = Vec::new();
            for _ in 0..6 {
                story.push(seen.recv().await.expect("all of them end"));
            }
            let expected = [
                ("before the pause", 1),
                ("elsewhere", 30),
                // In the order in which they were started, not in that of their timers.
                ("second", 50),
                ("first", 50),
                ("started late", 60),
                ("after the pause", 70),
            ];
            assert_eq!(story, expected);
        });
    }

    #[test]
    fn others_can_wait_for_a_paused_node_to_go_on() {
        World::run_virtual(1, CostModel::default(), |world| async move {
            let (env, other) = (world.node(1), world.node(2));
            assert!(env.paused().is_none());
            env.pause();
            let resumed = env.paused().expect("it is paused");
            let paused = Arc::clone(&env);
            let timer = other.sleep(Duration::from_millis(7));
            other.spawn(async move {
                timer.await;
                paused.resume();
            });
            resumed.await;
            assert_eq!(env.moment(), Moment::from_nanos(7_000_000));
        });
    }

    #[test]
    fn a_paused_node_can_halt_and_a_halted_one_cannot_pause() {
        World::run_virtual(1, CostModel::default(), |world| async move {
            let env = world.node(1);
            let (kept, mut dropped) = tokio::sync::mpsc::unbounded_channel::<()>();
            env.spawn(async move {
                std::future::pending::<()>().await;
                drop(kept);
            });
            env.pause();
            let resumed = env.paused().expect("it is paused");
            env.halt();
            // Nobody is left waiting.
            resumed.await;
            assert_eq!(dropped.recv().await, None);
            assert!(!env.pause() && !env.is_paused());
        });
    }

    #[test]
    fn nodes_draw_their_own_numbers() {
        let draw = |seed, label| {
            World::run_virtual(seed, CostModel::default(), |world| async move {
                world.node(label).random()
            })
        };
        assert_eq!(draw(1, 1), draw(1, 1));
        assert_ne!(draw(1, 1), draw(1, 2));
        assert_ne!(draw(1, 1), draw(2, 1));
    }

    #[test]
    fn what_computes_has_its_threads_and_what_it_starts_has_the_nodes() {
        let runtime = |name: &str| {
            let builder = &mut runtime::Builder::new_multi_thread();
            builder.worker_threads(1).thread_name(name).build().expect("a runtime")
        };
        let (node, query) = (runtime("node"), runtime("query"));
        let (tell, names) = std::sync::mpsc::channel();
        let env = {
            let _entered = node.enter();
            World::real_with_computing(1, query.handle().clone()).node(1)
        };
        let name = || std::thread::current().name().map(str::to_owned);
        let (inner, told) = (Arc::clone(&env), tell.clone());
        env.compute(async move {
            let _ = tell.send(name());
            inner.spawn(async move {
                let _ = told.send(name());
            });
        });
        let threads: Vec<_> = names.iter().take(2).flatten().collect();
        assert_eq!(threads, ["query", "node"]);
    }

    #[test]
    fn real_sleeps_end_after_their_deadline() {
        let runtime = runtime::Builder::new_multi_thread().enable_all().build();
        runtime.expect("a runtime").block_on(async {
            let env = World::real(1).node(1);
            let until = env.moment().plus(Duration::from_micros(700));
            env.sleep_until(until).await;
            assert!(env.moment() >= until);
        });
    }
}
