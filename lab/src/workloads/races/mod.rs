//! Races between a schema change and a transaction whose result depends on it.
//!
//! A run consists of rounds. Each round creates new objects and runs the two actions of a
//! [`Scenario`] on them, once each, so an unknown outcome affects no other round. Clients take the
//! tasks of a round from a shared queue, which spreads them over sessions and gateways:
//!
//! 1. One client creates the objects.
//! 2. Two probes read them, so that more gateways cache the catalog that is about to change.
//! 3. One action runs. The other starts after it, or while its transaction block is open.
//! 4. A probe reads the result, and another does so at the end of the run.

mod checker;
mod scenarios;

use std::collections::{BTreeSet, VecDeque};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use async_trait::async_trait;

use self::checker::Event;
use self::scenarios::{CONSTRAINTS, DEPENDENCIES, Order, Scenario};
use super::recorder::{Failure, Workload, below, commit, one_of, query_number};
use super::tables::wait_for_clocks;
use crate::checkers::Level;
use crate::client::{Client, ClientError, Environment};
use crate::histories::Operation;

/// Limits the CPU time of a run: most rounds add tablets.
const MAX_ROUNDS: usize = 15;
/// The minimum time between the starts of two rounds.
const ROUND_INTERVAL: Duration = Duration::from_millis(700);
/// How long an open transaction waits for the other action, which its locks may be blocking.
const MAX_OVERLAP: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The number of a round, from 0.
type Round = usize;

/// Work for one client. A number is an index into the scenario's actions.
#[derive(Clone, Copy, Debug)]
enum Task {
    Setup,
    Probe,
    First(Order),
    Second(usize),
}

/// How an action is run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mode {
    Autocommit,
    Block,
    /// In a transaction block that stays open while the other action runs.
    Overlapping,
}

#[derive(Debug, Default)]
struct Schedule {
    queue: VecDeque<(Round, Task)>,
    next_round: Round,
    next_start: Duration,
    /// The rounds whose setup was acknowledged. The others are abandoned.
    created: BTreeSet<Round>,
    /// The rounds whose second action has been queued.
    second_queued: BTreeSet<Round>,
    /// The rounds in which at least one action has ended.
    one_ended: BTreeSet<Round>,
}

impl Schedule {
    fn next_task(&mut self, now: Duration) -> Option<(Round, Task)> {
        if self.queue.is_empty() && self.next_round < MAX_ROUNDS && now >= self.next_start {
            self.queue.push_back((self.next_round, Task::Setup));
            self.next_round += 1;
            self.next_start = now + ROUND_INTERVAL;
        }
        self.queue.pop_front()
    }

    fn end_setup(&mut self, round: Round, order: Order) {
        self.created.insert(round);
        self.queue.extend([Task::Probe, Task::Probe, Task::First(order)].map(|task| (round, task)));
    }

    /// Queues the action that follows `first`, at most once in a round.
    fn queue_second(&mut self, round: Round, first: usize) {
        if self.second_queued.insert(round) {
            self.queue.push_front((round, Task::Second(1 - first)));
        }
    }

    fn end_action(&mut self, round: Round, index: usize) {
        if self.one_ended.insert(round) {
            self.queue_second(round, index);
        } else {
            self.queue.push_back((round, Task::Probe));
        }
    }
}

/// The workload, shared by its clients.
#[derive(Debug)]
pub(super) struct Races {
    name: &'static str,
    scenarios: &'static [Scenario],
    /// Selects the first scenario, and separates the object names of runs on the same database.
    run: usize,
    schedule: Mutex<Schedule>,
}

impl Races {
    /// Writes against changes of constraints.
    pub fn constraints(seed: u64) -> Self {
        Self::new("constraints", CONSTRAINTS, seed)
    }

    /// DROP against new dependent objects, and table rewrites against REVOKE.
    pub fn dependencies(seed: u64) -> Self {
        Self::new("dependencies", DEPENDENCIES, seed)
    }

    fn new(name: &'static str, scenarios: &'static [Scenario], seed: u64) -> Self {
        let run = usize::try_from(seed % 1_000_000).unwrap_or_default();
        Self { name, scenarios, run, schedule: Mutex::default() }
    }

    fn schedule(&self) -> MutexGuard<'_, Schedule> {
        self.schedule.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn scenario(&self, round: Round) -> &'static Scenario {
        &self.scenarios[(self.run + round) % self.scenarios.len()]
    }

    /// Replaces `@` with the prefix of the round's objects.
    fn expand(&self, round: Round, text: &str) -> String {
        text.replace('@', &format!("{}{}_{round}_", self.name, self.run))
    }

    async fn set_up(
        &self,
        client: &mut dyn Client,
        environment: &dyn Environment,
        round: Round,
    ) -> Result<(), Failure> {
        client.execute(&self.expand(round, self.scenario(round).setup)).await?;
        wait_for_clocks(client, environment).await;
        let order = match below(environment, 2) {
            0 => self.scenario(round).critical,
            _ => {
                Order { first: one_of(environment, &[0, 1]), overlaps: below(environment, 2) == 0 }
            }
        };
        self.schedule().end_setup(round, order);
        Ok(())
    }

    async fn probe(
        &self,
        client: &mut dyn Client,
        round: Round,
    ) -> Result<(Round, Event), ClientError> {
        let value = query_number(client, &self.expand(round, self.scenario(round).probe)).await?;
        Ok((round, Event::Probed(value)))
    }

    async fn run_action(
        &self,
        client: &mut dyn Client,
        environment: &dyn Environment,
        round: Round,
        index: usize,
        mode: Mode,
    ) -> Result<(), Failure> {
        let action = self.scenario(round).actions[index];
        let sql = self.expand(round, action.sql);
        if mode == Mode::Autocommit {
            return client.execute(&sql).await.map(drop).map_err(Failure::from);
        }
        client.execute("BEGIN").await.map_err(Failure::before_commit)?;
        client.execute(&sql).await.map_err(Failure::before_commit)?;
        if mode == Mode::Overlapping {
            self.schedule().queue_second(round, index);
            // A short wait lets the two commits race.
            let deadline = environment.now() + MAX_OVERLAP / one_of(environment, &[1, 1, 1, 20]);
            while environment.now() < deadline && !self.schedule().one_ended.contains(&round) {
                environment.sleep(POLL_INTERVAL).await;
            }
        }
        if !action.endings.is_empty() && below(environment, 4) > 0 {
            let ending = self.expand(round, one_of(environment, action.endings));
            client.execute(&ending).await.map_err(Failure::before_commit)?;
        }
        commit(client).await
    }
}

#[async_trait]
impl Workload for Races {
    type Value = Vec<(Round, Event)>;

    fn name(&self) -> &'static str {
        self.name
    }

    fn schema(&self) -> Vec<String> {
        Vec::new()
    }

    fn splits(&self) -> Vec<(String, u64)> {
        Vec::new()
    }

    async fn operate(
        &self,
        client: &mut dyn Client,
        environment: &dyn Environment,
    ) -> (Self::Value, Result<(), Failure>) {
        let next = self.schedule().next_task(environment.now());
        let Some((round, task)) = next else { return (Vec::new(), Ok(())) };
        let (index, mode) = match task {
            Task::Setup => return (Vec::new(), self.set_up(client, environment, round).await),
            Task::Probe => {
                return match self.probe(client, round).await {
                    Ok(event) => (vec![event], Ok(())),
                    Err(error) => (Vec::new(), Err(error.into())),
                };
            }
            Task::First(Order { first, overlaps: true }) => (first, Mode::Overlapping),
            Task::First(Order { first: index, .. }) | Task::Second(index) => {
                (index, one_of(environment, &[Mode::Autocommit, Mode::Block]))
            }
        };
        let result = self.run_action(client, environment, round, index, mode).await;
        self.schedule().end_action(round, index);
        let rejection = self.scenario(round).actions[index].rejection;
        match result {
            Err(failure) if rejection.has_sqlstate(&failure.error.sqlstate) => {
                let rollback = client.execute("ROLLBACK").await.map_err(Failure::before_commit);
                (vec![(round, Event::Rejected(index))], rollback.map(drop))
            }
            result => (vec![(round, Event::Ran(index))], result),
        }
    }

    async fn look(&self, client: &mut dyn Client) -> Result<Self::Value, ClientError> {
        let rounds = self.schedule().created.clone();
        let mut events = Vec::new();
        for round in rounds {
            events.push(self.probe(client, round).await?);
        }
        Ok(events)
    }

    fn judge(&self, history: &[Operation<Self::Value>], level: Level) -> Vec<String> {
        let mut rounds = vec![Vec::new(); MAX_ROUNDS];
        for operation in history {
            let Operation { process, invoked, completed, status, .. } = *operation;
            for &(round, value) in &operation.value {
                rounds[round].push(Operation { process, invoked, completed, status, value });
            }
        }
        let violations = rounds.iter().enumerate().filter_map(|(round, history)| {
            let violation = checker::check(self.scenario(round), history, level)?;
            Some(self.expand(round, &violation))
        });
        violations.collect()
    }
}
