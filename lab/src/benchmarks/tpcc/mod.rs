//! TPC-C, revision 5.11: the terminals of a wholesale supplier enter orders and payments, query
//! orders and stock, and request deliveries.
//!
//! Each transaction runs as statements or as one CALL of a procedure. [`findings`] checks a run's mix
//! and response times, and [`CONDITIONS`] the tables. `docs/tpcc.md` lists the deviations from the
//! specification.

mod compliance;
mod consistency;
mod customer;
mod data;
mod delivery;
mod new_order;
mod pacing;
mod payment;
mod procedures;
mod profile;
mod read_only;
mod schema;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use async_trait::async_trait;

use self::delivery::Delivery;
use self::new_order::NewOrder;
use self::pacing::{Deck, Turn};
use self::payment::Payment;
use self::profile::{Profile, Transaction};
use self::read_only::{OrderStatus, StockLevel};
use super::common::spread;
use super::{Benchmark, Ended, Job, Seat, Task, Terminal};
use crate::client::{ClientError, Environment};
use crate::rng::Chance;

pub use compliance::{ResponseTime, findings};
pub use consistency::{CONDITIONS, Condition};
pub use procedures::procedures;

/// The specified number of terminals of a warehouse (clause 4.2.2).
pub const TERMINALS: u64 = 10;

/// The districts of a warehouse.
const DISTRICTS: u64 = 10;

/// The most New-Orders per minute that the ten terminals of a warehouse can enter (clause 4.1.3).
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

/// The terminals' state during a run: the queue of deferred Deliveries, and the decks of cards.
#[derive(Debug, Default)]
pub struct Queue {
    /// By warehouse, sorted by the time at which they are queued.
    deliveries: Mutex<BTreeMap<u64, VecDeque<(Duration, Delivery)>>>,
    /// By seat. A terminal has none before its first transaction.
    decks: Mutex<BTreeMap<u64, Deck>>,
}

impl Queue {
    /// Adds a Delivery that its terminal will have keyed at the time `queued`.
    fn add(&self, warehouse: u64, queued: Duration, delivery: Delivery) {
        let mut queues = self.deliveries.lock().unwrap_or_else(PoisonError::into_inner);
        let queue = queues.entry(warehouse).or_default();
        queue.insert(queue.partition_point(|(other, _)| *other <= queued), (queued, delivery));
    }

    /// Takes the oldest Delivery that has been keyed by `now`.
    fn take(&self, warehouse: u64, now: Duration) -> Option<(Duration, Delivery)> {
        let mut queues = self.deliveries.lock().unwrap_or_else(PoisonError::into_inner);
        queues.get_mut(&warehouse)?.pop_front_if(|(queued, _)| *queued <= now)
    }
}

/// The benchmark.
#[derive(Debug)]
pub struct Tpcc {
    /// The number of warehouses.
    pub warehouses: u64,
    /// The number of rows of each.
    pub sizes: Sizes,
    /// Whether terminals have keying and think times, and Deliveries are deferred.
    pub waits: bool,
    /// The number of terminals of each warehouse; the specification has [`TERMINALS`].
    pub terminals: u64,
    /// The share of order lines that another warehouse supplies.
    pub remote: f64,
    /// The number of regions that the warehouses are spread over.
    pub regions: usize,
    /// Whether the server is Meridian. There, a warehouse's rows are interleaved with it, and `item`
    /// is a global table.
    pub interleaved: bool,
    /// The state of a run, which starts as the default.
    pub queue: Queue,
    /// Whether a transaction is one CALL of a procedure instead of separate statements.
    pub procedures: bool,
}

/// The transaction types in the order of the specification, then the execution of a queued Delivery.
pub const KINDS: [&str; 6] =
    ["new order", "payment", "order status", "delivery", "stock level", "deferred delivery"];

// Indexes into `KINDS`.
const NEW_ORDER: usize = 0;
const PAYMENT: usize = 1;
const ORDER_STATUS: usize = 2;
const DELIVERY: usize = 3;
const STOCK_LEVEL: usize = 4;
const DEFERRED_DELIVERY: usize = 5;

/// Clause 5.2.5.7: the limit on the 90th percentile of each of [`KINDS`], in seconds.
pub const LIMITS: [u64; 6] = [5, 5, 5, 5, 20, 80];

fn kinds(waits: bool) -> &'static [&'static str] {
    if waits { &KINDS } else { &KINDS[..DEFERRED_DELIVERY] }
}

/// The interactive part of a deferred Delivery, which does not use the database.
struct Queued;

#[async_trait]
impl Task for Queued {
    async fn attempt(&self, _: &mut dyn Terminal) -> Result<Ended, ClientError> {
        Ok(Ended::Committed)
    }
}

impl Tpcc {
    /// The index of a warehouse's region.
    fn region(&self, warehouse: u64) -> usize {
        usize::try_from((warehouse - 1) % self.regions.max(1) as u64).unwrap_or_default()
    }

    fn transaction<P: Profile>(&self, profile: P) -> Transaction<P> {
        Transaction { profile, procedure: self.procedures }
    }

    fn turn(&self, seat: &Seat, chance: &mut Chance) -> Turn {
        let mut decks = self.queue.decks.lock().unwrap_or_else(PoisonError::into_inner);
        let is_first = !decks.contains_key(&seat.number);
        let deck = decks.entry(seat.number).or_default();
        match is_first && self.waits {
            true => deck.first_turn((seat.number % self.terminals, self.terminals), chance),
            false => deck.turn(self.waits, chance),
        }
    }
}

#[async_trait]
impl Benchmark for Tpcc {
    fn kinds(&self) -> &'static [&'static str] {
        kinds(self.waits)
    }

    /// The terminals; with waits, also a client for each warehouse that executes its Deliveries.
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
        schema::tables(self.interleaved).into_iter().chain(procedures()).collect()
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
            let (queued, delivery) = self.queue.take(deliverer + 1, environment.now())?;
            let job = Job::new(DEFERRED_DELIVERY, Duration::ZERO, self.transaction(delivery));
            return Some(Job { asked: Some(queued), ..job });
        }
        let chance = &mut Chance(environment.random());
        let warehouse = seat.number / self.terminals + 1;
        let Turn { kind, before, after } = self.turn(seat, chance);
        let task: Box<dyn Task> = match kind {
            NEW_ORDER => Box::new(self.transaction(NewOrder::draw(self, warehouse, chance))),
            PAYMENT => Box::new(self.transaction(Payment::draw(self, warehouse, chance))),
            ORDER_STATUS => {
                Box::new(self.transaction(OrderStatus::draw(self.sizes, warehouse, chance)))
            }
            STOCK_LEVEL => {
                // Clause 2.8.1.1: the district is fixed for each terminal.
                let district = seat.number % self.terminals % DISTRICTS + 1;
                Box::new(self.transaction(StockLevel::draw((warehouse, district), chance)))
            }
            _ if self.waits => {
                let queued = environment.now() + before;
                self.queue.add(warehouse, queued, Delivery::draw(warehouse, chance));
                Box::new(Queued)
            }
            _ => Box::new(self.transaction(Delivery::draw(warehouse, chance))),
        };
        Some(Job { kind, asks: before, thinks: after, asked: None, task })
    }
}
