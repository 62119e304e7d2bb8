//! YCSB (Cooper et al., 2010): reads and writes of single rows of a thousand bytes, in six mixes.
//!
//! By default rows are chosen by Zipf's law with the constant 0.99, and the popular ones are spread over
//! the table. In mix D the most recently inserted rows are the most popular. A new row can be chosen
//! once its insert has committed.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use async_trait::async_trait;
use serde::{Deserialize, Serialize};

use super::common::{spread, values};
use super::loading::copy_into;
use super::{Benchmark, Crowd, Ended, Job, Seat, Task, Terminal, contradictions};
use crate::client::{ClientError, Environment};
use crate::rng::{Chance, Zipf, mixed, permuted};

/// What is done, in hundredths.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Mix {
    /// 50 reads, 50 updates.
    #[default]
    A,
    /// 95 reads, 5 updates.
    B,
    /// Reads.
    C,
    /// 95 reads of what is new, 5 inserts.
    D,
    /// 95 scans of up to a hundred rows, 5 inserts.
    E,
    /// 50 reads, 50 transactions that read a row and update it.
    F,
}

/// How rows are chosen.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Distribution {
    /// Some much more often than others.
    Zipfian,
    /// The same, and these are the ones that were inserted last.
    Latest,
    /// All alike.
    Uniform,
}

/// YCSB's constant of Zipf's law.
pub const THETA: f64 = 0.99;

/// The columns beside the key.
const FIELDS: u64 = 10;

/// How many characters each of them has.
const LENGTH: u64 = 100;

/// The rows that are loaded at a time.
const PIECE: u64 = 1_000;

/// The benchmark.
#[derive(Debug)]
pub struct Ycsb {
    mix: Mix,
    rows: u64,
    partitions: u64,
    crowd: Crowd,
    keys: Arc<Mutex<Keys>>,
}

/// The numbers of the rows that exist, and how one is chosen.
#[derive(Debug)]
struct Keys {
    distribution: Distribution,
    /// The rows below this number were loaded.
    loaded: u64,
    /// The inserted rows, in the order of their commits.
    inserted: Vec<u64>,
    /// The number for the next insert.
    next: u64,
    /// Over the ranks of all rows.
    zipf: Zipf,
}

impl Keys {
    fn count(&self) -> u64 {
        self.loaded + self.inserted.len() as u64
    }

    /// The row with this rank of popularity: a bijection from the numbers below [`Self::count`].
    fn ranked(&self, rank: u64) -> u64 {
        let position = match self.distribution {
            Distribution::Latest => self.count() - 1 - rank,
            // Inserted rows rank last, so that the popular rows stay the same.
            Distribution::Zipfian if rank < self.loaded => permuted(rank, self.loaded),
            Distribution::Zipfian | Distribution::Uniform => rank,
        };
        let new = position.checked_sub(self.loaded).and_then(|at| usize::try_from(at).ok());
        new.map_or(position, |at| self.inserted[at])
    }

    fn choose(&self, chance: &mut Chance) -> u64 {
        self.ranked(match self.distribution {
            Distribution::Uniform => chance.below(self.count()),
            Distribution::Zipfian | Distribution::Latest => self.zipf.draw(chance),
        })
    }

    /// The number for a new row.
    fn reserve(&mut self) -> u64 {
        self.next += 1;
        self.next - 1
    }

    /// Records that a row's insert has committed.
    fn add(&mut self, number: u64) {
        self.inserted.push(number);
        self.zipf.grow();
    }
}

fn lock(keys: &Mutex<Keys>) -> MutexGuard<'_, Keys> {
    keys.lock().unwrap_or_else(PoisonError::into_inner)
}

const KINDS: [&str; 5] = ["read", "update", "insert", "scan", "read and update"];

impl Ycsb {
    /// So many rows in so many tablets.
    #[must_use]
    pub fn new(
        mix: Mix,
        (distribution, theta): (Option<Distribution>, f64),
        (rows, partitions): (u64, u64),
        crowd: Crowd,
    ) -> Self {
        let usual = if mix == Mix::D { Distribution::Latest } else { Distribution::Zipfian };
        let distribution = distribution.unwrap_or(usual);
        let zipf = Zipf::new(rows, theta);
        let keys = Keys { distribution, loaded: rows, inserted: Vec::new(), next: rows, zipf };
        Self { mix, rows, partitions, crowd, keys: Arc::new(Mutex::new(keys)) }
    }

    /// One of the rows that exist.
    fn choose(&self, chance: &mut Chance) -> u64 {
        lock(&self.keys).choose(chance)
    }
}

/// The key of a row. Consecutive rows have distant keys, and no two have the same.
fn key(number: u64) -> String {
    format!("user{:020}", mixed(number.wrapping_add(1)))
}

fn field(chance: &mut Chance) -> String {
    chance.text(LENGTH, LENGTH)
}

struct Drawn {
    kind: usize,
    sql: String,
    values: Vec<String>,
    /// For an insert: the number of its row, and where to record it.
    inserts: Option<(u64, Arc<Mutex<Keys>>)>,
}

#[async_trait]
impl Benchmark for Ycsb {
    fn kinds(&self) -> &'static [&'static str] {
        &KINDS
    }

    fn seats(&self) -> Vec<Seat> {
        self.crowd.seats()
    }

    fn tables(&self) -> Vec<&'static str> {
        vec!["usertable"]
    }

    fn schema(&self) -> Vec<String> {
        let fields = (0..FIELDS).map(|at| format!("field{at} text NOT NULL"));
        let fields = fields.collect::<Vec<_>>().join(", ");
        vec![format!("CREATE TABLE usertable (ycsb_key varchar(64) PRIMARY KEY, {fields})")]
    }

    fn placement(&self, regions: &[String]) -> Vec<String> {
        let parts = 1..self.partitions;
        let keys = parts.map(|at| format!("'user{:020}'", u64::MAX / self.partitions * at));
        spread("usertable", &keys.collect::<Vec<_>>(), regions)
    }

    fn parts(&self) -> u64 {
        self.rows.div_ceil(PIECE)
    }

    async fn load(&self, part: u64, terminal: &mut dyn Terminal) -> Result<(), ClientError> {
        let mut chance = Chance(part);
        let rows = part * PIECE..((part + 1) * PIECE).min(self.rows);
        let rows = rows.map(|row| {
            let fields: Vec<String> = (0..FIELDS).map(|_| field(&mut chance)).collect();
            format!("{}\t{}\n", key(row), fields.join("\t"))
        });
        copy_into(terminal, "usertable", rows.collect()).await
    }

    fn draw(&self, _: &Seat, environment: &dyn Environment) -> Option<Job> {
        let think = self.crowd.pause(environment);
        let mut chance = Chance(environment.random());
        let other = chance.below(100);
        let kind = match self.mix {
            Mix::A if other < 50 => 1,
            Mix::B if other < 5 => 1,
            Mix::D | Mix::E if other < 5 => 2,
            Mix::E => 3,
            Mix::F if other < 50 => 4,
            _ => 0,
        };
        let update = |chance: &mut Chance| {
            format!("UPDATE usertable SET field{} = $1 WHERE ycsb_key = $2", chance.below(FIELDS))
        };
        let mut inserts = None;
        let (sql, values) = match kind {
            0 => {
                let sql = "SELECT * FROM usertable WHERE ycsb_key = $1";
                (sql.to_owned(), vec![key(self.choose(&mut chance))])
            }
            2 => {
                let number = lock(&self.keys).reserve();
                inserts = Some((number, Arc::clone(&self.keys)));
                let places = (1..=FIELDS + 1).map(|at| format!("${at}")).collect::<Vec<_>>();
                let fields = (0..FIELDS).map(|_| field(&mut chance));
                let values = std::iter::once(key(number)).chain(fields).collect();
                (format!("INSERT INTO usertable VALUES ({})", places.join(", ")), values)
            }
            3 => {
                // The number of rows is one of a few, so that statements come again.
                let most = (chance.below(10) + 1) * 10;
                let sql = format!(
                    "SELECT * FROM usertable WHERE ycsb_key >= $1 ORDER BY ycsb_key LIMIT {most}"
                );
                (sql, vec![key(self.choose(&mut chance))])
            }
            _ => {
                let sql = update(&mut chance);
                (sql, vec![field(&mut chance), key(self.choose(&mut chance))])
            }
        };
        Some(Job::new(kind, think, Drawn { kind, sql, values, inserts }))
    }

    async fn violations(&self, terminal: &mut dyn Terminal) -> Result<Vec<String>, ClientError> {
        let rows = self.rows;
        let fewer = format!(
            "SELECT there FROM (SELECT count(*) AS there FROM usertable) u WHERE there < {rows}"
        );
        let odd = (0..FIELDS).map(|at| format!("length(field{at}) <> {LENGTH}"));
        let odd = odd.collect::<Vec<_>>().join(" OR ");
        let odd = format!("SELECT ycsb_key FROM usertable WHERE {odd}");
        let conditions = [("rows are missing", &*fewer), ("a field has the wrong length", &*odd)];
        contradictions(terminal, &conditions).await
    }
}

#[async_trait]
impl Task for Drawn {
    async fn attempt(&self, terminal: &mut dyn Terminal) -> Result<Ended, ClientError> {
        if self.kind == 4 {
            let read = "SELECT * FROM usertable WHERE ycsb_key = $1 FOR UPDATE";
            terminal.execute("BEGIN").await?;
            terminal.run(read, values![self.values[1]]).await?;
            terminal.run(&self.sql, &self.values).await?;
            terminal.execute("COMMIT").await?;
        } else {
            terminal.run(&self.sql, &self.values).await?;
        }
        if let Some((number, keys)) = &self.inserts {
            lock(keys).add(*number);
        }
        Ok(Ended::Committed)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn ycsb(distribution: Distribution) -> Ycsb {
        Ycsb::new(Mix::E, (Some(distribution), THETA), (1_000, 1), Crowd::default())
    }

    #[test]
    fn ranks_map_one_to_one_to_the_keys_that_exist() {
        for distribution in [Distribution::Zipfian, Distribution::Latest, Distribution::Uniform] {
            let ycsb = ycsb(distribution);
            let mut keys = lock(&ycsb.keys);
            let mut existing: BTreeSet<_> = (0..1_000).map(key).collect();
            for _ in 0..20 {
                let ranked: BTreeSet<_> =
                    (0..keys.count()).map(|at| key(keys.ranked(at))).collect();
                assert_eq!((&ranked, keys.count()), (&existing, existing.len() as u64));
                // Of three inserts, one fails and two commit out of order.
                let [_, second, third] = [(); 3].map(|()| keys.reserve());
                for number in [third, second] {
                    keys.add(number);
                    existing.insert(key(number));
                }
            }
        }
    }

    #[test]
    fn zipfian_choices_reach_every_row_and_keep_their_favorite() {
        let (ycsb, mut chance) = (ycsb(Distribution::Zipfian), Chance(1));
        let mut keys = lock(&ycsb.keys);
        let favorite = keys.ranked(0);
        for _ in 0..100 {
            let number = keys.reserve();
            keys.add(number);
        }
        let chosen: BTreeSet<_> = (0..200_000).map(|_| keys.choose(&mut chance)).collect();
        assert!(chosen.into_iter().eq(0..1_100));
        assert_eq!(keys.ranked(0), favorite);
    }
}
