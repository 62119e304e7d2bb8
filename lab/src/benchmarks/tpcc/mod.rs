//! TPC-C, after revision 5.11 of its specification: a wholesale supplier whose terminals enter orders, take payments,
//! ask for orders and stock, and deliver.
//!
//! Nine tables with all their columns, five transactions in the specified mix, non-uniform choices with their
//! constants (clause 2.1.6), one order in a hundred that is rolled back (2.4.1.4), one item in a hundred from another
//! warehouse and 15 payments in a hundred of another's customer, and the twelve conditions of consistency (3.3.2,
//! [`CONDITIONS`]).
//!
//! # What is otherwise
//!
//! * `history` has a key of its own, `h_id`, so that it can lie with its warehouse.
//! * What came of a delivery from the queue is told by its latency alone, not by a file (2.7.2.2). Terminals that take no
//!   time to type and to think deliver themselves.
//! * Statements that don't depend on each other are in an order that holds the locks of districts and warehouses for
//!   the shortest time.
//! * Loaded rows have a date of their own, so that they are the same each time.
//! * With a `scale` below 1 there are fewer customers, orders and items than specified: good for a look at latencies,
//!   not for a figure that anybody compares.

mod consistency;
mod data;
mod delivery;
mod new_order;
mod payment;
mod procedures;
mod read_only;
mod schema;

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use async_trait::async_trait;

use self::procedures::Procedure;
use super::common::spread;
use super::{Benchmark, Ended, Job, Seat, Task, Terminal};
use crate::client::{ClientError, Environment};
use crate::rng::Chance;

pub use consistency::{CONDITIONS, Condition};

/// Terminals of a warehouse (clause 5.2.2), each at a district of its own.
pub const TERMINALS: u64 = 10;

/// New orders in a minute that a warehouse with its terminals can't exceed (clause 4.2.1 and its comment).
pub const MOST_PER_WAREHOUSE: f64 = 12.86;

/// How many rows there are.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Sizes {
    /// Different items.
    pub items: u64,
    /// Customers in each district, and orders at first.
    pub customers: u64,
}

impl Sizes {
    /// A share of what is specified, which is for 1.
    #[must_use]
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "these are small and positive"
    )]
    pub fn scaled(scale: f64) -> Self {
        let of = |all: f64, least: f64| (all * scale).round().clamp(least, all) as u64;
        Self { items: of(100_000.0, 100.0), customers: of(3_000.0, 30.0) }
    }

    /// The first order that isn't delivered yet.
    fn first_new(self) -> u64 {
        self.customers * 7 / 10 + 1
    }
}

/// Deliveries that terminals have asked for, by warehouse, and when.
#[derive(Debug, Default)]
pub struct Queue(Mutex<BTreeMap<u64, VecDeque<(Duration, delivery::Delivery)>>>);

impl Queue {
    fn add(&self, warehouse: u64, asked: Duration, delivery: delivery::Delivery) {
        let mut queues = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        queues.entry(warehouse).or_default().push_back((asked, delivery));
    }

    /// The first one, once it was asked for: a terminal adds it while it is still being typed.
    fn take(&self, warehouse: u64, now: Duration) -> Option<(Duration, delivery::Delivery)> {
        let mut queues = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        queues.get_mut(&warehouse)?.pop_front_if(|(asked, _)| *asked <= now)
    }
}

/// The benchmark.
#[derive(Debug)]
pub struct Tpcc {
    /// How many warehouses.
    pub warehouses: u64,
    /// How many rows each has.
    pub sizes: Sizes,
    /// Whether terminals take the specified time to type and to think.
    pub waits: bool,
    /// How many terminals there are at each warehouse.
    pub terminals: u64,
    /// The share of items that come from another warehouse.
    pub remote: f64,
    /// How many regions the warehouses are spread over.
    pub regions: usize,
    /// Whether the server is Meridian, where what belongs to a warehouse lies with it.
    pub interleaved: bool,
    /// Deliveries that wait, where terminals don't deliver themselves.
    pub queue: Queue,
    /// Whether a transaction is one CALL of a procedure, and not one statement after the other.
    pub procedures: bool,
}

/// The names of the transactions, in the order of the specification; then what comes of deliveries that were put into
/// the queue.
pub const KINDS: [&str; 6] =
    ["new order", "payment", "order status", "delivery", "stock level", "deferred delivery"];

/// Clause 5.2.5.7: the least time to type, and the mean time to think, in seconds.
const PAUSES: [(u64, u64); 5] = [(18, 12), (3, 12), (2, 10), (2, 5), (2, 5)];

/// Clauses 5.2.5.7 and 2.7.2.3: 90 of a hundred responses take no longer, in seconds.
pub const LIMITS: [u64; 6] = [5, 5, 5, 5, 20, 80];

/// A delivery that was put into the queue.
struct Queued;

#[async_trait]
impl Task for Queued {
    async fn attempt(&self, _: &mut dyn Terminal) -> Result<Ended, ClientError> {
        Ok(Ended::Committed)
    }
}

impl Tpcc {
    /// The place of a warehouse's region.
    fn region(&self, warehouse: u64) -> usize {
        usize::try_from((warehouse - 1) % self.regions.max(1) as u64).unwrap_or_default()
    }

    /// A transaction as it is carried out.
    fn task<T: Procedure + 'static>(&self, task: T) -> Box<dyn Task> {
        if self.procedures { Box::new(task.call()) } else { Box::new(task) }
    }

    fn pauses(&self, kind: usize, chance: &mut Chance) -> (Duration, Duration) {
        if !self.waits {
            return (Duration::ZERO, Duration::ZERO);
        }
        let (types, thinks) = PAUSES[kind];
        // Negative exponential, at most ten times the mean (clause 5.2.5.4).
        let drawn = -chance.share().max(f64::MIN_POSITIVE).ln();
        (Duration::from_secs(types), Duration::from_secs(thinks).mul_f64(drawn.min(10.0)))
    }
}

#[async_trait]
impl Benchmark for Tpcc {
    fn kinds(&self) -> &'static [&'static str] {
        if self.waits { &KINDS } else { &KINDS[..5] }
    }

    /// The terminals, and who delivers for each warehouse.
    fn seats(&self) -> Vec<Seat> {
        let terminals = self.warehouses * self.terminals;
        let seat = |number| Seat { region: self.region(number / self.terminals + 1), number };
        let deliverers = (1..=self.warehouses).filter(|_| self.waits);
        let deliverer =
            |warehouse| Seat { region: self.region(warehouse), number: terminals + warehouse - 1 };
        (0..terminals).map(seat).chain(deliverers.map(deliverer)).collect()
    }

    fn tables(&self) -> Vec<&'static str> {
        schema::names().collect()
    }

    fn schema(&self) -> Vec<String> {
        schema::tables(self.interleaved).into_iter().chain(procedures::procedures()).collect()
    }

    fn placement(&self, regions: &[String]) -> Vec<String> {
        let keys = (2..=self.warehouses).map(|warehouse| warehouse.to_string());
        spread("warehouse", &keys.collect::<Vec<_>>(), regions)
    }

    /// The items, and each warehouse.
    fn parts(&self) -> u64 {
        self.warehouses + 1
    }

    async fn load(&self, part: u64, terminal: &mut dyn Terminal) -> Result<(), ClientError> {
        match part {
            0 => data::items(self.sizes, terminal).await,
            warehouse => data::warehouse(self.sizes, warehouse, terminal).await,
        }
    }

    async fn violations(&self, terminal: &mut dyn Terminal) -> Result<Vec<String>, ClientError> {
        let mut violations = Vec::new();
        for condition in &CONDITIONS {
            let found = condition.violations(&mut *terminal, self.warehouses).await?;
            let told = found.iter().map(|row| format!("{}: {row}", condition.says));
            violations.extend(told);
        }
        Ok(violations)
    }

    fn draw(&self, seat: &Seat, environment: &dyn Environment) -> Option<Job> {
        if let Some(deliverer) = seat.number.checked_sub(self.warehouses * self.terminals) {
            let (asked, delivery) = self.queue.take(deliverer + 1, environment.now())?;
            return Some(Job { asked: Some(asked), ..Job::new(5, Duration::ZERO, delivery) });
        }
        let mut chance = Chance(environment.random());
        let (warehouse, district) = (seat.number / self.terminals + 1, seat.number % TERMINALS + 1);
        // Clause 5.2.3: at least so many of a hundred; the rest are new orders.
        let kind = match chance.below(100) {
            0..45 => 0,
            45..88 => 1,
            88..92 => 2,
            92..96 => 3,
            _ => 4,
        };
        let task: Box<dyn Task> = match kind {
            0 => self.task(new_order::NewOrder::draw(self, warehouse, &mut chance)),
            1 => self.task(payment::Payment::draw(self, (warehouse, district), &mut chance)),
            2 => self.task(read_only::OrderStatus::draw(self, warehouse, &mut chance)),
            3 => {
                let delivery = delivery::Delivery::draw(warehouse, &mut chance);
                if self.waits {
                    let asked = environment.now() + Duration::from_secs(PAUSES[kind].0);
                    self.queue.add(warehouse, asked, delivery);
                    Box::new(Queued)
                } else {
                    self.task(delivery)
                }
            }
            _ => self.task(read_only::StockLevel::draw((warehouse, district), &mut chance)),
        };
        let (asks, thinks) = self.pauses(kind, &mut chance);
        Some(Job { kind, asks, thinks, asked: None, task })
    }
}

#[cfg(test)]
mod tests {
    use futures::executor::block_on;

    use super::*;
    use crate::fake::Clock;

    #[test]
    fn terminals_that_think_put_their_deliveries_into_a_queue() {
        let tpcc = Tpcc {
            warehouses: 1,
            sizes: Sizes::scaled(0.01),
            waits: true,
            terminals: TERMINALS,
            remote: 0.01,
            regions: 1,
            interleaved: false,
            queue: Queue::default(),
            procedures: false,
        };
        let (seats, clock) = (tpcc.seats(), Clock::default());
        let draw = |seat: usize| tpcc.draw(&seats[seat], &clock);
        let mut entered = std::iter::from_fn(|| draw(0));
        let entered = entered.find(|job| job.kind == 3).expect("terminals always do something");
        let deliverer = seats.len() - 1;
        assert!(draw(deliverer).is_none(), "it is still being typed");
        block_on(clock.sleep(entered.asks));
        let delivery = draw(deliverer).expect("it was asked for");
        assert_eq!((delivery.kind, delivery.asked), (5, Some(clock.now())));
        assert!(draw(deliverer).is_none(), "there was one");
    }
}
