//! Time, chance and a database for tests.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use async_trait::async_trait;
use futures::channel::oneshot;
use futures::lock::OwnedMutexGuard;

use crate::client::{Client, ClientError, Database, Environment, Reply};
use crate::histories::{Operation, Status};
pub(crate) use crate::rng::Chance;

/// Time that passes when somebody waits, and numbers that are the same each time.
#[derive(Debug, Default)]
pub struct Clock {
    micros: AtomicU64,
    random: AtomicU64,
}

#[async_trait]
impl Environment for Clock {
    fn now(&self) -> Duration {
        Duration::from_micros(self.micros.load(Ordering::Relaxed))
    }

    async fn sleep(&self, duration: Duration) {
        let micros = u64::try_from(duration.as_micros()).unwrap_or(u64::MAX);
        self.micros.fetch_add(micros, Ordering::Relaxed);
    }

    fn random(&self) -> u64 {
        let z = self.random.fetch_add(0x9e37_79b9_7f4a_7c15, Ordering::Relaxed);
        (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9) >> 7
    }
}

/// Virtual time for concurrent futures: it advances to the next timer when all of them wait.
#[derive(Debug, Default)]
pub struct VirtualTime {
    tick: u64,
    clock: Clock,
    now: Mutex<Duration>,
    timers: Mutex<BTreeMap<Duration, Vec<oneshot::Sender<()>>>>,
}

struct Woken(AtomicBool);

impl Wake for Woken {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::Relaxed);
    }
}

impl VirtualTime {
    pub fn new(seed: u64) -> Self {
        Self { clock: Clock { random: seed.into(), ..Clock::default() }, ..Self::default() }
    }

    /// Makes timers fire late, at multiples of `tick` nanoseconds.
    pub fn with_tick(self, tick: u64) -> Self {
        Self { tick, ..self }
    }

    /// Runs a future to its end. Panics if it would wait forever.
    pub fn run<T>(&self, future: impl Future<Output = T>) -> T {
        let woken = Arc::new(Woken(AtomicBool::new(false)));
        let (waker, mut future) = (Waker::from(Arc::clone(&woken)), pin!(future));
        loop {
            if let Poll::Ready(output) = future.as_mut().poll(&mut Context::from_waker(&waker)) {
                return output;
            }
            while !woken.0.swap(false, Ordering::Relaxed) {
                let next = self.timers.lock().expect("no panics").pop_first();
                let (at, timers) = next.expect("the future waits forever");
                *self.now.lock().expect("no panics") = at;
                for timer in timers {
                    // The sleep may have been cancelled.
                    let _ = timer.send(());
                }
            }
        }
    }
}

#[async_trait]
impl Environment for VirtualTime {
    fn now(&self) -> Duration {
        *self.now.lock().expect("no panics")
    }

    async fn sleep(&self, duration: Duration) {
        let nanos = u64::try_from((self.now() + duration).as_nanos()).expect("a short test");
        let at = Duration::from_nanos(nanos.next_multiple_of(self.tick.max(1)));
        let (timer, fired) = oneshot::channel();
        self.timers.lock().expect("no panics").entry(at).or_default().push(timer);
        fired.await.expect("timers are kept until they fire");
    }

    fn random(&self) -> u64 {
        self.clock.random()
    }
}

impl Chance {
    /// What a client is told of an operation, and whether it happens.
    pub fn outcome(&mut self) -> (Status, bool) {
        match self.below(10) {
            0 => (Status::Failed, false),
            1 | 2 => (Status::Unknown, self.below(2) == 0),
            _ => (Status::Ok, true),
        }
    }
}

/// Operations that happen one after the other, one each second, between when they are asked for and
/// when they are answered.
pub struct Story<T> {
    /// How long it may take until an answer comes.
    longest: u64,
    now: u64,
    /// Processes that have nothing to do, and since when.
    free: BTreeMap<u64, u64>,
    history: Vec<Operation<T>>,
}

impl<T> Story<T> {
    pub fn new(longest: u64) -> Self {
        Self { longest, now: longest, free: BTreeMap::new(), history: Vec::new() }
    }

    /// The next one.
    pub fn tell(&mut self, chance: &mut Chance, status: Status, value: T) {
        self.now += 1;
        let invoked = self.now - chance.below(self.longest);
        let completed = self.now + chance.below(self.longest);
        let idle = self.free.iter().find(|(_, free)| **free < invoked).map(|(process, _)| *process);
        let process = idle.unwrap_or(self.now);
        self.free.insert(process, if status == Status::Unknown { u64::MAX } else { completed });
        self.history.push(operation(process, invoked, completed, status, value));
    }

    /// The history as a recorder gives it.
    pub fn end(mut self) -> Vec<Operation<T>> {
        self.history.sort_by_key(|operation| (operation.invoked, operation.process));
        self.history
    }
}

/// A history of operations that do not overlap, each in its own session.
pub fn sequential<T>(operations: impl IntoIterator<Item = (Status, T)>) -> Vec<Operation<T>> {
    let numbered = (0..).zip(operations);
    numbered.map(|(n, (status, value))| operation(n, 2 * n, 2 * n + 1, status, value)).collect()
}

/// An operation with times in seconds.
pub fn operation<T>(process: u64, from: u64, to: u64, status: Status, value: T) -> Operation<T> {
    let (invoked, completed) = (Duration::from_secs(from), Duration::from_secs(to));
    Operation { process, invoked, completed, status, value }
}

/// A database for [`ListAppend`](crate::workloads::list_append::ListAppend). It runs transactions one after
/// the other, or it has no isolation at all.
#[derive(Clone, Debug, Default)]
pub struct Lists {
    pub isolated: bool,
    pub clock: Arc<Clock>,
    pub rows: Arc<Mutex<BTreeMap<u64, String>>>,
    pub turn: Arc<futures::lock::Mutex<()>>,
}

struct Session {
    lists: Lists,
    /// In a transaction.
    turn: Option<OwnedMutexGuard<()>>,
}

#[async_trait]
impl Database for Lists {
    async fn connect(&self) -> Result<Box<dyn Client>, ClientError> {
        Ok(Box::new(Session { lists: self.clone(), turn: None }))
    }
}

#[async_trait]
impl Client for Session {
    async fn execute(&mut self, sql: &str) -> Result<Reply, ClientError> {
        self.lists.clock.sleep(Duration::from_millis(1)).await;
        yield_now().await;
        let alone = self.turn.is_none();
        if self.lists.isolated && alone {
            self.turn = Some(Arc::clone(&self.lists.turn).lock_owned().await);
        }
        let reply = self.lists.run(sql);
        if alone && !sql.starts_with("BEGIN") || sql == "COMMIT" {
            self.turn = None;
        }
        Ok(reply)
    }
}

impl Lists {
    fn run(&self, sql: &str) -> Reply {
        let mut rows = self.rows.lock().expect("no panics");
        let tag = |tag: &str| Reply { rows: Vec::new(), tag: tag.to_owned() };
        let numbers = |sql: &str| -> Vec<u64> {
            let digits = sql.split(|c: char| !c.is_ascii_digit());
            digits.filter_map(|digits| digits.parse().ok()).collect()
        };
        match sql.split(' ').next() {
            // The table's number comes first.
            Some("UPDATE") => {
                let numbers = &numbers(sql)[1..];
                let there = numbers[1..].iter().filter(|key| rows.contains_key(key));
                let there: Vec<_> = there.copied().collect();
                for key in &there {
                    rows.entry(*key).or_default().push_str(&format!(" {}", numbers[0]));
                }
                tag(&format!("UPDATE {}", there.len()))
            }
            Some("INSERT") => {
                let [_, key, element] = numbers(sql)[..] else { panic!("{sql}") };
                rows.insert(key, element.to_string());
                tag("INSERT 0 1")
            }
            Some("CALL") => {
                let parts: Vec<_> = sql.split(['{', '}']).collect();
                let mut seen = String::new();
                for (key, element) in numbers(parts[1]).into_iter().zip(parts[3].split(',')) {
                    match (element, rows.get_mut(&key)) {
                        ("NULL", list) => seen += &format!("{};", list.map_or("", |it| it)),
                        (_, Some(list)) => *list += &format!(" {element}"),
                        (_, None) => drop(rows.insert(key, element.to_owned())),
                    }
                }
                Reply { rows: vec![vec![Some(seen)]], tag: "CALL".to_owned() }
            }
            Some("SELECT") => {
                let selects =
                    sql.split(" UNION ALL ").filter_map(|select| select.split_once("WHERE"));
                let keys: BTreeSet<_> = selects.flat_map(|(_, keys)| numbers(keys)).collect();
                let row = |key| Some(vec![Some(format!("{key}")), Some(rows.get(&key)?.clone())]);
                Reply { rows: keys.into_iter().filter_map(row).collect(), tag: "SELECT".to_owned() }
            }
            _ => tag(sql),
        }
    }
}

/// Lets the others go on.
async fn yield_now() {
    let mut yielded = false;
    futures::future::poll_fn(|context| {
        if std::mem::replace(&mut yielded, true) {
            return Poll::Ready(());
        }
        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}
