//! The user's own workload: a setup file, and a weighted mix of scripts in pgbench's language.
//! `docs/scripts.md` describes the language and its differences from pgbench.
//!
//! # Variables
//!
//! A client keeps its variables from one transaction to the next. A transaction works on a copy,
//! which it takes at its first attempt; every retry starts from that copy and the same random seed.
//!
//! Under open-loop load the transactions of one client may overlap. The assignments before the first
//! SQL command or `\sleep` therefore reach the client at once, so that a counter such as
//! `\set n :n + 1` never repeats a value. Later assignments reach it when the transaction ends.

mod columns;
mod evaluate;
mod execution;
mod expression;
mod lexer;
mod program;
mod random;
mod reader;
mod setup;
mod source;
mod standard;
mod statement;
#[cfg(test)]
mod tests;
mod value;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use async_trait::async_trait;

use super::tpcb::Tpcb;
use super::{Benchmark, Crowd, Ended, Job, Seat, StatementSample, Task, Terminal};
use crate::client::{ClientError, Environment, Outcome};
use crate::rng::Chance;
use execution::{Cause, Execution, Failure, Sleep};
use program::Program;
use random::Generator;
use setup::Setup;
use value::{Value, Variable, Variables, check_name};

pub use setup::{Reference, SetupFile};
pub use source::{ScriptError, Source, parse_define, split_weight};
pub use standard::built_in_script;
pub use statement::{changes_other_databases, places_tablets};

/// How often [`Scripts::try_each`] runs a script that fails because of the data.
const TRIAL_ATTEMPTS: usize = 5;

/// The benchmark. It holds the clients' variables, so each run needs its own.
#[derive(Debug)]
pub struct Scripts {
    /// pgbench's tables, if the scripts use them and no setup file creates them.
    standard_tables: Option<Tpcb>,
    setup: Vec<Setup>,
    notes: Vec<String>,
    /// Each script with its weight.
    programs: Vec<(Arc<Program>, u64)>,
    total_weight: u64,
    kinds: &'static [&'static str],
    /// The initial variables that are the same for all clients.
    presets: Variables,
    regions: Vec<String>,
    crowd: Crowd,
    seed: u64,
    /// The variables of each client, by its number.
    clients: Mutex<BTreeMap<u64, Arc<Mutex<Variables>>>>,
}

impl Scripts {
    /// Parses the setup file and the scripts, each of which comes with its weight. `defines` are the
    /// variables of `-D`, and `regions` the names of all regions of the cluster.
    ///
    /// # Errors
    /// The first mistake that can be found without a database.
    pub fn new(
        setup: Option<Source>,
        scripts: Vec<(Source, u64)>,
        defines: &[(String, String)],
        regions: &[String],
        crowd: Crowd,
        seed: u64,
    ) -> Result<Self, ScriptError> {
        let made = Self::with_setup(
            setup.map(SetupFile::new).as_slice(),
            scripts,
            defines,
            regions,
            crowd,
            seed,
        )?;
        Ok(Self { standard_tables: None, ..made })
    }

    /// Like [`Self::new`], with any number of setup files. It also loads pgbench's tables, if the scripts
    /// use them and no setup file creates them.
    ///
    /// # Errors
    /// The first mistake that can be found without a database.
    pub fn with_setup(
        files: &[SetupFile],
        scripts: Vec<(Source, u64)>,
        defines: &[(String, String)],
        regions: &[String],
        crowd: Crowd,
        seed: u64,
    ) -> Result<Self, ScriptError> {
        let presets = presets(defines, seed)?;
        let mut parser = setup::Parser::default();
        parser.known.extend(presets.keys().cloned());
        let setup = files.iter().map(|file| parser.parse(file)).collect::<Result<_, _>>()?;
        let needs_tables = !parser.creates_standard_tables
            && scripts.iter().any(|(it, _)| standard::uses_table(it));
        let standard_tables = needs_tables.then(|| standard::tables(&presets)).transpose()?;
        let is_used = |name: &str| {
            name == "default_seed"
                || name == "scale" && needs_tables
                || files.iter().any(|it| it.mentions(name))
                || scripts.iter().any(|(it, _)| it.mentions(name))
        };
        let unused = defines.iter().filter(|(name, _)| !is_used(name));
        parser
            .notes
            .extend(unused.map(|(name, _)| {
                format!("define has no effect: no file uses the variable {name}")
            }));
        let total_weight = total_weight(&scripts)?;
        let mut programs = Vec::new();
        for (source, weight) in &scripts {
            programs.push((Arc::new(Program::parse(source)?), *weight));
        }
        let assigned = programs.iter().flat_map(|(program, _)| program.assigned());
        let known = presets.keys().chain(assigned).map(String::as_str);
        let known: BTreeSet<_> = known.chain(["client_id", "region", "region_id"]).collect();
        for (program, _) in &programs {
            program.check_variables(&known)?;
        }
        Ok(Self {
            standard_tables,
            setup,
            notes: parser.notes,
            programs,
            total_weight,
            kinds: intern(kind_names(&scripts)),
            presets,
            regions: regions.to_vec(),
            crowd,
            seed,
            clients: Mutex::default(),
        })
    }

    /// Uses pgbench's tables as they are, if the scripts need them and the database has them.
    pub async fn keep_existing_tables(&mut self, terminal: &mut dyn Terminal) {
        let Some(Tpcb { branches, .. }) = self.standard_tables else { return };
        let reply = terminal.execute("SELECT count(*) FROM pgbench_branches").await;
        if let Ok(&[[found]]) = reply.and_then(|it| it.numbers::<u64, 1>()).as_deref() {
            self.standard_tables = None;
            self.notes.extend((found != branches).then(|| format!("pgbench's tables have the scale {found}, but the scripts use {branches}; define scale={found}")));
        }
    }

    /// Runs every script once without its pauses, to find mistakes before a measurement. A script
    /// with `\if` runs once for a client of each region. This changes the data, but not the clients'
    /// variables.
    ///
    /// # Errors
    /// An error of the script itself, a SQL error of class 42, 0A or 3F, or a lost connection. After
    /// any other error the script runs again with other random values, a few times at most; that is
    /// an error only if `\gset` got the wrong number of rows every time.
    pub async fn try_each(&self, terminal: &mut dyn Terminal) -> Result<(), ClientError> {
        let mut seats = self.crowd.seats();
        seats.dedup_by_key(|seat| seat.region);
        if seats.is_empty() {
            seats.push(Seat { region: 0, number: 0 });
        }
        let mut seeds = Chance(self.seed);
        for (program, _) in &self.programs {
            let count = if program.has_conditionals() { seats.len() } else { 1 };
            for seat in &seats[..count] {
                try_one(program, &self.initial_variables(seat), &mut seeds, terminal).await?;
            }
        }
        Ok(())
    }

    fn initial_variables(&self, seat: &Seat) -> Variables {
        let name = self.regions.get(seat.region).cloned();
        let mut variables = Variables::from([
            ("client_id".to_owned(), integer(seat.number)),
            ("region_id".to_owned(), integer(seat.region as u64)),
            ("region".to_owned(), Variable::Text(name.unwrap_or_else(|| seat.region.to_string()))),
        ]);
        variables.extend(self.presets.clone());
        variables
    }
}

async fn try_one(
    program: &Program,
    variables: &Variables,
    seeds: &mut Chance,
    terminal: &mut dyn Terminal,
) -> Result<(), ClientError> {
    let mut wrong_row_counts = 0;
    for _ in 0..TRIAL_ATTEMPTS {
        let mut execution = Execution::new(program, variables.clone(), seeds.draw());
        let Err(Failure { cause, error }) = execution.finish(terminal, Sleep::Skip).await else {
            break;
        };
        let rolled_back = terminal.execute("ROLLBACK").await;
        wrong_row_counts += usize::from(cause == Cause::RowCount);
        let in_the_sql = ["42", "0A", "3F"].iter().any(|class| error.sqlstate.starts_with(class));
        if in_the_sql
            || cause == Cause::Script
            || wrong_row_counts == TRIAL_ATTEMPTS
            || rolled_back.is_err()
        {
            return Err(error);
        }
    }
    Ok(())
}

#[async_trait]
impl Benchmark for Scripts {
    fn kinds(&self) -> &'static [&'static str] {
        self.kinds
    }

    fn seats(&self) -> Vec<Seat> {
        self.crowd.seats()
    }

    fn tables(&self) -> Vec<&'static str> {
        Vec::new()
    }

    /// The setup files run in `load`, where an error can name its line.
    fn schema(&self) -> Vec<String> {
        self.standard_tables.iter().flat_map(Tpcb::schema).collect()
    }

    fn notes(&self) -> Vec<String> {
        self.notes.clone()
    }

    fn placement(&self, _: &[String]) -> Vec<String> {
        Vec::new()
    }

    fn parts(&self) -> u64 {
        (self.standard_tables.is_some() || !self.setup.is_empty()).into()
    }

    async fn load(&self, _: u64, terminal: &mut dyn Terminal) -> Result<(), ClientError> {
        if let Some(tables) = &self.standard_tables {
            for part in 0..tables.parts() {
                tables.load(part, terminal).await?;
            }
        }
        setup::run(&self.setup, &self.presets, terminal).await
    }

    fn draw(&self, seat: &Seat, environment: &dyn Environment) -> Option<Job> {
        let think = self.crowd.pause(environment);
        let ticket = Generator::new(environment.random()).below(self.total_weight);
        let mut sum = 0;
        let kind = self.programs.iter().position(|(_, weight)| {
            sum += weight;
            ticket < sum
        })?;
        let new_client = || Arc::new(Mutex::new(self.initial_variables(seat)));
        let client = Arc::clone(lock(&self.clients).entry(seat.number).or_insert_with(new_client));
        let program = Arc::clone(&self.programs[kind].0);
        let seed = environment.random();
        let (start, samples) = Default::default();
        Some(Job::new(kind, think, Transaction { program, client, seed, start, samples }))
    }
}

/// One run of a script by one client, with its retries.
struct Transaction {
    program: Arc<Program>,
    client: Arc<Mutex<Variables>>,
    seed: u64,
    /// The client's variables at the first attempt.
    start: OnceLock<Variables>,
    samples: Mutex<Vec<StatementSample>>,
}

impl Transaction {
    /// Starts an attempt, and runs its commands up to the first that takes time.
    fn begin(&self) -> Result<Execution<'_>, Failure> {
        let mut client = lock(&self.client);
        let is_first = self.start.get().is_none();
        let start = self.start.get_or_init(|| client.clone());
        let mut execution = Execution::new(&self.program, start.clone(), self.seed);
        let computed = execution.compute();
        let assigned = execution.take_assigned();
        if is_first {
            client.extend(assigned);
        }
        computed.map(|()| execution)
    }

    async fn run(
        &self,
        terminal: &mut dyn Terminal,
        sleep: Sleep<'_>,
    ) -> Result<Ended, ClientError> {
        let mut execution = self.begin().map_err(|failure| failure.error)?;
        let result = execution.finish(terminal, sleep).await.map_err(|failure| failure.error);
        if !result.as_ref().is_err_and(|error| error.outcome == Outcome::Retry) {
            lock(&self.client).extend(execution.take_assigned());
        }
        *lock(&self.samples) = execution.samples;
        result
    }
}

#[async_trait]
impl Task for Transaction {
    async fn attempt(&self, terminal: &mut dyn Terminal) -> Result<Ended, ClientError> {
        self.run(terminal, Sleep::Refuse).await
    }

    async fn attempt_in(
        &self,
        terminal: &mut dyn Terminal,
        environment: &dyn Environment,
    ) -> Result<Ended, ClientError> {
        self.run(terminal, Sleep::In(environment)).await
    }

    fn take_statements(&self) -> Vec<StatementSample> {
        std::mem::take(&mut lock(&self.samples))
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn integer(number: u64) -> Variable {
    Variable::Value(Value::Integer(number.cast_signed()))
}

fn presets(defines: &[(String, String)], seed: u64) -> Result<Variables, ScriptError> {
    let mut presets = Variables::from([
        ("scale".to_owned(), integer(1)),
        ("random_seed".to_owned(), integer(seed)),
        // Scripts add small offsets to it, which must not overflow.
        ("default_seed".to_owned(), integer(Chance(seed).draw() >> 2)),
    ]);
    for (name, value) in defines {
        check_name(name).map_err(|problem| ScriptError::new("", 0, problem))?;
        presets.insert(name.clone(), Variable::Text(value.clone()));
    }
    Ok(presets)
}

fn total_weight(scripts: &[(Source, u64)]) -> Result<u64, ScriptError> {
    let Some((first, _)) = scripts.first() else {
        return Err(ScriptError::new("", 0, "the workload needs at least one script"));
    };
    let total = scripts.iter().try_fold(0_u64, |sum, (source, weight)| {
        let too_large = || ScriptError::new(&source.file, 0, "the sum of the weights is too large");
        sum.checked_add(*weight).ok_or_else(too_large)
    })?;
    if total == 0 {
        return Err(ScriptError::new(&first.file, 0, "at least one weight must be above 0"));
    }
    Ok(total)
}

/// The stems of the files. One that is already taken gets a number.
fn kind_names(scripts: &[(Source, u64)]) -> Vec<String> {
    let mut taken = BTreeSet::new();
    let name = |(source, _): &(Source, u64)| {
        let stem = Path::new(&source.file).file_stem().and_then(|stem| stem.to_str());
        let stem = stem.unwrap_or("script");
        let (mut name, mut number) = (stem.to_owned(), 1);
        while !taken.insert(name.clone()) {
            number += 1;
            name = format!("{stem}-{number}");
        }
        name
    };
    scripts.iter().map(name).collect()
}

/// [`Benchmark::kinds`] needs static names. Each list is leaked once, however many runs use it.
fn intern(names: Vec<String>) -> &'static [&'static str] {
    static LISTS: Mutex<BTreeMap<Vec<String>, &[&str]>> = Mutex::new(BTreeMap::new());
    let leak = |names: &Vec<String>| -> &'static [&'static str] {
        names.iter().map(|name| &*name.clone().leak()).collect::<Vec<_>>().leak()
    };
    lock(&LISTS).entry(names).or_insert_with_key(leak)
}
