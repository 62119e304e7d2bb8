//! TPC-B as pgbench has it: an account, its teller and its branch gain what is drawn, and a row tells of it. Who deposits
//! at a branch waits for everybody else who does.

use async_trait::async_trait;

use super::common::{spread, values};
use super::loading::copy_into;
use super::{Benchmark, Crowd, Ended, Job, Seat, Task, Terminal, contradictions};
use crate::client::{ClientError, Environment};
use crate::rng::Chance;

/// Tellers of a branch.
const TELLERS: u64 = 10;

/// Accounts of a branch, as specified.
pub const ACCOUNTS: u64 = 100_000;

/// The rows that are loaded at a time.
const PIECE: u64 = 10_000;

/// The benchmark.
#[derive(Clone, Debug)]
pub struct Tpcb {
    /// How many branches.
    pub branches: u64,
    /// Accounts of each.
    pub accounts: u64,
    /// In how many tablets each table lies; regions lead them in turn.
    pub partitions: u64,
    /// Who deposits.
    pub crowd: Crowd,
}

struct Deposit {
    account: u64,
    teller: u64,
    branch: u64,
    delta: i64,
}

/// What must not be found.
const CONDITIONS: [(&str, &str); 3] = [
    (
        "accounts and history differ",
        "SELECT accounts, deposits FROM (SELECT sum(abalance) AS accounts FROM pgbench_accounts) a, \
         (SELECT coalesce(sum(delta), 0) AS deposits FROM pgbench_history) h WHERE accounts <> deposits",
    ),
    (
        "a branch and its tellers differ",
        "SELECT b.bid, bbalance, tellers FROM pgbench_branches b JOIN (SELECT bid, sum(tbalance) AS tellers \
         FROM pgbench_tellers GROUP BY bid) t ON t.bid = b.bid WHERE bbalance <> tellers",
    ),
    (
        "a teller and history differ",
        "SELECT t.tid, tbalance, deposits FROM pgbench_tellers t LEFT JOIN (SELECT tid, sum(delta) AS deposits \
         FROM pgbench_history GROUP BY tid) h ON h.tid = t.tid WHERE tbalance <> coalesce(deposits, 0)",
    ),
];

#[async_trait]
impl Benchmark for Tpcb {
    fn kinds(&self) -> &'static [&'static str] {
        &["deposit"]
    }

    fn seats(&self) -> Vec<Seat> {
        self.crowd.seats()
    }

    fn tables(&self) -> Vec<&'static str> {
        vec!["pgbench_history", "pgbench_accounts", "pgbench_tellers", "pgbench_branches"]
    }

    fn schema(&self) -> Vec<String> {
        [
            "pgbench_branches (bid int PRIMARY KEY, bbalance int, filler char(88))",
            "pgbench_tellers (tid int PRIMARY KEY, bid int, tbalance int, filler char(84))",
            "pgbench_accounts (aid int PRIMARY KEY, bid int, abalance int, filler char(84))",
            "pgbench_history (tid int, bid int, aid int, delta int, mtime timestamp, filler char(22))",
        ]
        .map(|table| format!("CREATE TABLE {table}"))
        .to_vec()
    }

    fn placement(&self, regions: &[String]) -> Vec<String> {
        let tables = [
            ("pgbench_branches", 1),
            ("pgbench_tellers", TELLERS),
            ("pgbench_accounts", self.accounts),
        ];
        let placed = tables.iter().flat_map(|(table, each)| {
            let first = |part: u64| self.branches * part / self.partitions * each + 1;
            let keys: Vec<_> = (1..self.partitions).map(|part| first(part).to_string()).collect();
            spread(table, &keys, regions)
        });
        placed.collect()
    }

    fn parts(&self) -> u64 {
        1 + (self.branches * self.accounts).div_ceil(PIECE)
    }

    async fn load(&self, part: u64, terminal: &mut dyn Terminal) -> Result<(), ClientError> {
        let Some(piece) = part.checked_sub(1) else {
            let branches = (1..=self.branches).map(|branch| format!("{branch}\t0\t\\N\n"));
            copy_into(terminal, "pgbench_branches", branches.collect()).await?;
            let tellers = 0..self.branches * TELLERS;
            let tellers = tellers.map(|at| format!("{}\t{}\t0\t\\N\n", at + 1, at / TELLERS + 1));
            copy_into(terminal, "pgbench_tellers", tellers.collect()).await?;
            return Ok(());
        };
        let all = self.branches * self.accounts;
        let accounts = piece * PIECE..((piece + 1) * PIECE).min(all);
        let accounts = accounts.map(|at| format!("{}\t{}\t0\t\n", at + 1, at / self.accounts + 1));
        copy_into(terminal, "pgbench_accounts", accounts.collect()).await
    }

    fn draw(&self, _: &Seat, environment: &dyn Environment) -> Option<Job> {
        let think = self.crowd.pause(environment);
        let mut chance = Chance(environment.random());
        let teller = chance.between(1, self.branches * TELLERS);
        let deposit = Deposit {
            account: chance.between(1, self.branches * self.accounts),
            teller,
            branch: (teller - 1) / TELLERS + 1,
            delta: i64::try_from(chance.below(10_001)).unwrap_or_default() - 5_000,
        };
        Some(Job::new(0, think, deposit))
    }

    async fn violations(&self, terminal: &mut dyn Terminal) -> Result<Vec<String>, ClientError> {
        contradictions(terminal, &CONDITIONS).await
    }
}

#[async_trait]
impl Task for Deposit {
    async fn attempt(&self, terminal: &mut dyn Terminal) -> Result<Ended, ClientError> {
        let Self { account, teller, branch, delta } = self;
        let gain = |table: &str, balance: &str, key: &str| {
            format!("UPDATE {table} SET {balance} = {balance} + $1 WHERE {key} = $2")
        };
        terminal.execute("BEGIN").await?;
        let accounts = gain("pgbench_accounts", "abalance", "aid");
        terminal.run(&accounts, values![delta, account]).await?;
        let look = "SELECT abalance FROM pgbench_accounts WHERE aid = $1";
        terminal.run(look, values![account]).await?;
        let tellers = gain("pgbench_tellers", "tbalance", "tid");
        terminal.run(&tellers, values![delta, teller]).await?;
        let branches = gain("pgbench_branches", "bbalance", "bid");
        terminal.run(&branches, values![delta, branch]).await?;
        let tell = "INSERT INTO pgbench_history (tid, bid, aid, delta, mtime) \
                    VALUES ($1, $2, $3, $4, CURRENT_TIMESTAMP)";
        terminal.run(tell, values![teller, branch, account, delta]).await?;
        terminal.execute("COMMIT").await?;
        Ok(Ended::Committed)
    }
}
