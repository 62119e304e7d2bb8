//! `SmallBank` (Alomari et al., ICDE 2008): customers with savings and a checking account, and six short transactions of
//! which some would let savings fall below nothing, if they weren't kept apart.
//!
//! The mix is that of H-Store and OLTP-Bench. Amounts are in cents.

use async_trait::async_trait;

use super::common::{spread, values};
use super::loading::copy_into;
use super::{Benchmark, Crowd, Ended, Job, Seat, Task, Terminal, contradictions};
use crate::checkers::Isolation;
use crate::client::{ClientError, Environment};
use crate::rng::Chance;

/// What each account holds at first.
const FIRST: i64 = 1_000_000;

/// The rows that are loaded at a time.
const PIECE: u64 = 10_000;

/// The benchmark.
#[derive(Clone, Debug)]
pub struct SmallBank {
    /// How many customers.
    pub customers: u64,
    /// How many of them are ever chosen; all, if nothing is said.
    pub hot: Option<u64>,
    /// In how many tablets each table lies; regions lead them in turn.
    pub partitions: u64,
    /// Who is at the counter.
    pub crowd: Crowd,
}

const KINDS: [&str; 6] = [
    "balance",
    "deposit checking",
    "transact savings",
    "amalgamate",
    "write check",
    "send payment",
];

struct Drawn {
    kind: usize,
    customer: u64,
    other: u64,
    amount: i64,
}

#[async_trait]
impl Benchmark for SmallBank {
    fn kinds(&self) -> &'static [&'static str] {
        &KINDS
    }

    fn seats(&self) -> Vec<Seat> {
        self.crowd.seats()
    }

    fn tables(&self) -> Vec<&'static str> {
        vec!["checking", "savings", "accounts"]
    }

    fn schema(&self) -> Vec<String> {
        vec![
            "CREATE TABLE accounts (name varchar(20) PRIMARY KEY, custid bigint NOT NULL)"
                .to_owned(),
            "CREATE TABLE savings (custid bigint PRIMARY KEY, bal bigint NOT NULL)".to_owned(),
            "CREATE TABLE checking (custid bigint PRIMARY KEY, bal bigint NOT NULL)".to_owned(),
        ]
    }

    fn placement(&self, regions: &[String]) -> Vec<String> {
        let keys: Vec<u64> =
            (1..self.partitions).map(|part| self.customers * part / self.partitions).collect();
        let numbers: Vec<_> = keys.iter().map(ToString::to_string).collect();
        let names: Vec<_> = keys.iter().map(|key| format!("'{}'", name(*key))).collect();
        let tables = [("accounts", &names), ("savings", &numbers), ("checking", &numbers)];
        tables.iter().flat_map(|(table, keys)| spread(table, keys, regions)).collect()
    }

    fn parts(&self) -> u64 {
        self.customers.div_ceil(PIECE)
    }

    async fn load(&self, part: u64, terminal: &mut dyn Terminal) -> Result<(), ClientError> {
        let all = part * PIECE..((part + 1) * PIECE).min(self.customers);
        let names = all.clone().map(|customer| format!("{}\t{customer}\n", name(customer)));
        copy_into(terminal, "accounts", names.collect()).await?;
        let balances: String = all.map(|customer| format!("{customer}\t{FIRST}\n")).collect();
        copy_into(terminal, "savings", balances.clone()).await?;
        copy_into(terminal, "checking", balances).await
    }

    fn draw(&self, _: &Seat, environment: &dyn Environment) -> Option<Job> {
        let think = self.crowd.pause(environment);
        let mut chance = Chance(environment.random());
        let kind = match chance.below(100) {
            0..15 => 0,
            15..30 => 1,
            30..45 => 2,
            45..60 => 3,
            60..75 => 4,
            _ => 5,
        };
        let among = self.hot.unwrap_or(self.customers).min(self.customers);
        let customer = chance.below(among);
        let other = if among > 1 { (customer + 1 + chance.below(among - 1)) % among } else { 0 };
        let amount = i64::try_from(chance.below(10_000)).unwrap_or_default();
        // Savings are taken from as well as added to.
        let amount = if kind == 2 && chance.below(2) == 0 { -100 * amount } else { amount };
        Some(Job::new(kind, think, Drawn { kind, customer, other, amount }))
    }

    /// A withdrawal checks the balance that it then changes.
    fn needs(&self) -> Isolation {
        Isolation::Snapshot
    }

    async fn violations(&self, terminal: &mut dyn Terminal) -> Result<Vec<String>, ClientError> {
        let below = "SELECT custid, bal FROM savings WHERE bal < 0";
        contradictions(terminal, &[("a savings balance is negative", below)]).await
    }
}

fn name(customer: u64) -> String {
    format!("customer{customer:012}")
}

async fn number(
    terminal: &mut dyn Terminal,
    sql: &str,
    values: &[String],
) -> Result<i64, ClientError> {
    let rows = terminal.run(sql, values).await?.numbers::<i64, 1>()?;
    let first = rows.first().map(|[number]| *number);
    first.ok_or_else(|| ClientError::new("XX001", "a customer is missing"))
}

const SAVINGS: &str = "SELECT bal FROM savings WHERE custid = $1";
const CHECKING: &str = "SELECT bal FROM checking WHERE custid = $1";
const TO_SAVINGS: &str = "UPDATE savings SET bal = bal + $1 WHERE custid = $2";
const TO_CHECKING: &str = "UPDATE checking SET bal = bal + $1 WHERE custid = $2";

impl Drawn {
    /// What is done between BEGIN and COMMIT; whether it is to be committed.
    async fn work(&self, terminal: &mut dyn Terminal) -> Result<bool, ClientError> {
        let find = "SELECT custid FROM accounts WHERE name = $1";
        let customer = number(terminal, find, values![name(self.customer)]).await?;
        let amount = self.amount;
        match self.kind {
            0 => {
                number(terminal, SAVINGS, values![customer]).await?;
                number(terminal, CHECKING, values![customer]).await?;
            }
            1 => drop(terminal.run(TO_CHECKING, values![amount, customer]).await?),
            2 => {
                if number(terminal, SAVINGS, values![customer]).await? + amount < 0 {
                    return Ok(false);
                }
                terminal.run(TO_SAVINGS, values![amount, customer]).await?;
            }
            3 => {
                let other = number(terminal, find, values![name(self.other)]).await?;
                let saved = number(terminal, SAVINGS, values![customer]).await?;
                let checking = number(terminal, CHECKING, values![customer]).await?;
                terminal.run(TO_SAVINGS, values![-saved, customer]).await?;
                terminal.run(TO_CHECKING, values![-checking, customer]).await?;
                terminal.run(TO_CHECKING, values![saved + checking, other]).await?;
            }
            4 => {
                let saved = number(terminal, SAVINGS, values![customer]).await?;
                let all = saved + number(terminal, CHECKING, values![customer]).await?;
                let penalty = if all < amount { 100 } else { 0 };
                terminal.run(TO_CHECKING, values![-amount - penalty, customer]).await?;
            }
            _ => {
                let other = number(terminal, find, values![name(self.other)]).await?;
                if number(terminal, CHECKING, values![customer]).await? < amount {
                    return Ok(false);
                }
                terminal.run(TO_CHECKING, values![-amount, customer]).await?;
                terminal.run(TO_CHECKING, values![amount, other]).await?;
            }
        }
        Ok(true)
    }
}

#[async_trait]
impl Task for Drawn {
    async fn attempt(&self, terminal: &mut dyn Terminal) -> Result<Ended, ClientError> {
        terminal.execute("BEGIN").await?;
        if self.work(terminal).await? {
            terminal.execute("COMMIT").await?;
            return Ok(Ended::Committed);
        }
        terminal.execute("ROLLBACK").await?;
        Ok(Ended::RolledBack)
    }
}
