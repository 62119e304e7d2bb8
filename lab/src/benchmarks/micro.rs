//! The microbenchmark of the Calvin paper (Thomson et al., SIGMOD 2012, section 6.2): a transaction adds one to ten rows.
//! One of these is from a small set of *hot* rows of a partition, the others are from all. A *distributed* transaction
//! takes half of its rows, and one hot row, from each of two partitions.
//!
//! With `hot = 100`, two transactions at one partition meet with a probability of a hundredth: the paper's contention
//! index is `1 / hot`.

use async_trait::async_trait;

use super::common::spread;
use super::loading::copy_into;
use super::{Benchmark, Crowd, Ended, Job, Seat, Task, Terminal, contradictions};
use crate::client::{ClientError, Environment};
use crate::rng::Chance;

/// The rows of a transaction.
const ROWS: u64 = 10;

/// The keys of one partition.
const PARTITION: u64 = 1 << 32;

/// The rows that are loaded at a time.
const PIECE: u64 = 10_000;

/// The benchmark.
#[derive(Clone, Debug)]
pub struct Micro {
    /// How many partitions; regions lead them in turn.
    pub partitions: u64,
    /// The rows of each.
    pub rows: u64,
    /// How many of these are hot.
    pub hot: u64,
    /// The share of transactions that concern two partitions.
    pub distributed: f64,
    /// The number of regions that lead the partitions. A transaction starts in a partition that its
    /// client's region leads; with 0, it starts in any.
    pub regions: usize,
    /// Whether a transaction is a CALL of a procedure.
    pub procedures: bool,
    /// Who adds.
    pub crowd: Crowd,
}

/// The rows to add to, and whether a procedure does it.
struct Adding(Vec<String>, bool);

impl Micro {
    /// Chooses each transaction's first partition uniformly among all, not among the locally led ones.
    #[must_use]
    pub fn without_locality(self) -> Self {
        Self { regions: 0, ..self }
    }

    /// A partition that this region leads, or any if it leads none.
    fn first_partition(&self, region: usize, chance: &mut Chance) -> u64 {
        let (region, regions) = (region as u64, self.regions as u64);
        if regions == 0 || region >= self.partitions {
            return chance.below(self.partitions);
        }
        chance.below((self.partitions - region).div_ceil(regions)) * regions + region
    }

    /// Rows of a partition, the first one hot.
    fn choose(&self, partition: u64, count: u64, chance: &mut Chance) -> Vec<u64> {
        let mut rows = vec![chance.below(self.hot)];
        while (rows.len() as u64) < count {
            let row = self.hot + chance.below(self.rows - self.hot);
            if !rows.contains(&row) {
                rows.push(row);
            }
        }
        rows.into_iter().map(|row| partition * PARTITION + row).collect()
    }
}

#[async_trait]
impl Benchmark for Micro {
    fn kinds(&self) -> &'static [&'static str] {
        &["one partition", "two partitions"]
    }

    fn seats(&self) -> Vec<Seat> {
        self.crowd.seats()
    }

    fn tables(&self) -> Vec<&'static str> {
        vec!["micro"]
    }

    fn schema(&self) -> Vec<String> {
        vec![
            "CREATE TABLE micro (k bigint PRIMARY KEY, v bigint NOT NULL CHECK (v >= 0))"
                .to_owned(),
            "CREATE OR REPLACE PROCEDURE micro_add(keys bigint[]) LANGUAGE plpgsql AS $$
             BEGIN
               UPDATE micro SET v = v + 1 WHERE k = ANY (keys);
             END $$"
                .to_owned(),
        ]
    }

    fn placement(&self, regions: &[String]) -> Vec<String> {
        let keys = (1..self.partitions).map(|at| (at * PARTITION).to_string());
        spread("micro", &keys.collect::<Vec<_>>(), regions)
    }

    fn parts(&self) -> u64 {
        self.partitions * self.rows.div_ceil(PIECE)
    }

    async fn load(&self, part: u64, terminal: &mut dyn Terminal) -> Result<(), ClientError> {
        let pieces = self.rows.div_ceil(PIECE);
        let (partition, piece) = (part / pieces, part % pieces);
        let rows = piece * PIECE..((piece + 1) * PIECE).min(self.rows);
        let rows = rows.map(|row| format!("{}\t0\n", partition * PARTITION + row));
        copy_into(terminal, "micro", rows.collect()).await
    }

    fn draw(&self, seat: &Seat, environment: &dyn Environment) -> Option<Job> {
        let think = self.crowd.pause(environment);
        let mut chance = Chance(environment.random());
        let first = self.first_partition(seat.region, &mut chance);
        let both = self.partitions > 1 && chance.share() < self.distributed;
        let keys = if both {
            let other = (first + 1 + chance.below(self.partitions - 1)) % self.partitions;
            let mut keys = self.choose(first, ROWS / 2, &mut chance);
            keys.extend(self.choose(other, ROWS / 2, &mut chance));
            keys
        } else {
            self.choose(first, ROWS, &mut chance)
        };
        let adding = Adding(keys.iter().map(ToString::to_string).collect(), self.procedures);
        Some(Job::new(usize::from(both), think, adding))
    }

    async fn violations(&self, terminal: &mut dyn Terminal) -> Result<Vec<String>, ClientError> {
        // Each transaction adds ten.
        let sql = "SELECT added FROM (SELECT sum(v) AS added FROM micro) m WHERE added % 10 <> 0";
        contradictions(terminal, &[("a transaction was applied partially", sql)]).await
    }
}

#[async_trait]
impl Task for Adding {
    async fn attempt(&self, terminal: &mut dyn Terminal) -> Result<Ended, ClientError> {
        if self.1 {
            let keys = format!("{{{}}}", self.0.join(","));
            return terminal.run("CALL micro_add($1)", &[keys]).await.map(|_| Ended::Committed);
        }
        let places = (1..=ROWS).map(|at| format!("${at}")).collect::<Vec<_>>().join(", ");
        let sql = format!("UPDATE micro SET v = v + 1 WHERE k IN ({places})");
        terminal.run(&sql, &self.0).await.map(|_| Ended::Committed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_partition_is_local_or_uniform() {
        let micro = Micro {
            partitions: 5,
            rows: 100,
            hot: 1,
            distributed: 0.0,
            regions: 3,
            procedures: false,
            crowd: Crowd::default(),
        };
        // In thousands of 10,000 transactions from region 1.
        let shares = |micro: &Micro| {
            let (mut counts, mut chance) = ([0; 5], Chance(1));
            for _ in 0..10_000 {
                counts[usize::try_from(micro.first_partition(1, &mut chance)).expect("small")] += 1;
            }
            counts.map(|count| (count + 500) / 1_000)
        };
        assert_eq!(shares(&micro), [0, 5, 0, 0, 5]);
        assert_eq!(shares(&micro.without_locality()), [2; 5]);
    }
}
