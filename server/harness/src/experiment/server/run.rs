//! One run on a server: its temporary database, its tables and its measurement.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{Either, select};
use meridian_lab::ClientError;
use meridian_lab::benchmarks::{Benchmark, Crowd, Terminal};
use meridian_lab::experiments::outcome::{ClusterState, Outcome, RunDetails};
use meridian_lab::experiments::{ClientSettings, IsolationLevel, Settings};
use meridian_truetime::{EnvironmentExt, World};

use super::sessions::Sessions;
use super::{Server, address, value};
use crate::clients::failover::Route;
use crate::experiment::load::Load;
use crate::experiment::scripts::scripts;
use crate::experiment::setup::built_in_for;

/// How often a run looks for a reason to end early.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

const DROP_TIMEOUT: Duration = Duration::from_secs(30);

/// The SQLSTATEs that make a measurement pointless: mistakes in the SQL, and a lack of connections.
const FATAL: [&str; 4] = ["42", "0A", "3F", "53300"];

type Measurement = (Outcome, RunDetails);

fn explained(error: &ClientError, clients: &ClientSettings) -> String {
    let hint = match error.sqlstate.as_str() {
        "42P01" | "3F000" if !clients.in_place => {
            "each run has a new, empty database; --setup creates tables there, and --in-place lets the files read and change the URL's own"
        }
        "3D000" => "commas join the nodes of one cluster; repeat --url to compare servers",
        "53300" => "--clients limits the sessions of each region",
        _ => return error.to_string(),
    };
    format!("{error}\nhint: {hint}")
}

impl Server {
    /// Performs a run, unless it `is_stopped` first. A run in place that is not the first with its setup files
    /// `has_tables` already.
    ///
    /// # Errors
    /// If the tables cannot be loaded, a script has a mistake, or the run is stopped.
    pub async fn measure(
        &self,
        settings: &Settings,
        clients: &ClientSettings,
        has_tables: bool,
        is_stopped: &dyn Fn() -> bool,
    ) -> Result<Measurement, String> {
        let crowd = self.crowd(settings)?;
        let run = async |temporary| {
            let sessions = Sessions::new(self, temporary, clients.isolation_level);
            let run = Box::pin(self.run(&sessions, (settings, clients), crowd, has_tables));
            let measured =
                self.unless(run, || is_stopped().then(|| "it was stopped".to_owned())).await?;
            measured.map_err(|error| explained(&error, clients))
        };
        if clients.in_place {
            return run(None).await;
        }
        let name = format!("meridian_lab_{:016x}", self.env.random());
        let oid = self.create_database(&name).await.map_err(|error| {
            format!("could not create a temporary database: {error}\nhint: the role needs CREATEDB; or --in-place lets the files read and change the URL's own database")
        })?;
        let result = run(Some((&name, oid))).await;
        if self.drop_database(&name).await {
            return result;
        }
        let left = format!("could not drop the temporary database {name}");
        let (mut outcome, details) = result.map_err(|error| format!("{error}\nwarning: {left}"))?;
        outcome.notes.push(left);
        Ok((outcome, details))
    }

    /// Runs `work` until there is a `reason` not to.
    async fn unless<T, E>(
        &self,
        work: impl Future<Output = T>,
        reason: impl Fn() -> Option<E>,
    ) -> Result<T, E> {
        let mut work = pin!(work);
        loop {
            let step = select(&mut work, self.env.sleep(POLL_INTERVAL)).await;
            reason().map_or(Ok(()), Err)?;
            if let Either::Left((done, _)) = step {
                return Ok(done);
            }
        }
    }

    /// Returns its object id.
    async fn create_database(&self, name: &str) -> Result<String, ClientError> {
        let mut session = self.connect(&self.database(None), 0).await?;
        session.execute(&format!("CREATE DATABASE {name}")).await?;
        value(&mut *session, &format!("SELECT oid FROM pg_database WHERE datname = '{name}'")).await
    }

    /// Tries each node, because some may be down. Not every server knows FORCE.
    async fn drop_database(&self, name: &str) -> bool {
        for node in 0..self.nodes.len() {
            let Ok(mut session) = self.connect(&self.database(None), node).await else { continue };
            for option in [" WITH (FORCE)", ""] {
                let sql = format!("DROP DATABASE {name}{option}");
                if let Ok(Ok(_)) = self.env.timeout(DROP_TIMEOUT, session.execute(&sql)).await {
                    return true;
                }
            }
        }
        false
    }

    fn region_names(&self) -> Vec<String> {
        self.regions.iter().map(|it| it.name.clone()).collect()
    }

    fn crowd(&self, settings: &Settings) -> Result<Crowd, String> {
        let (workload, names) = (&settings.workload, self.region_names());
        let from = workload.from.as_deref().unwrap_or("all");
        let regions = match names.iter().position(|it| it.eq_ignore_ascii_case(from)) {
            Some(region) => vec![region],
            None if from == "all" => (0..names.len()).collect(),
            None => {
                return Err(format!(
                    "from is {from}, but the regions of the url are {}",
                    names.join(", ")
                ));
            }
        };
        Ok(Crowd {
            clients: workload.clients_per_region(),
            regions,
            think: workload.think.unwrap_or_default().0,
        })
    }

    async fn run(
        &self,
        sessions: &Sessions<'_>,
        (settings, clients): (&Settings, &ClientSettings),
        crowd: Crowd,
        has_tables: bool,
    ) -> Result<Measurement, ClientError> {
        let (names, mut first) = (self.region_names(), sessions.at_node(0).await?);
        for node in 1..self.nodes.len() {
            sessions.at_node(node).await?;
        }
        let benchmark: Arc<dyn Benchmark> = if settings.workload.name == "script" {
            let mut scripts = scripts(settings, &names, crowd)
                .map_err(|it| ClientError::new("22000", &it.to_string()))?;
            if clients.in_place {
                scripts.keep_existing_tables(&mut *first).await;
            }
            Arc::new(scripts)
        } else {
            built_in_for(settings, names.len(), crowd, self.is_meridian)
        };
        let placement = benchmark.placement(&names);
        if !has_tables {
            for sql in
                benchmark.schema().iter().chain(placement.iter().filter(|_| self.is_meridian))
            {
                first.execute(sql).await?;
            }
            for part in 0..benchmark.parts() {
                benchmark.load(part, &mut *first).await?;
            }
        }
        if !clients.in_place && !self.is_meridian {
            // Some servers analyze only named tables, and do so on their own.
            let _ = first.execute("ANALYZE").await;
        }
        let leftovers = value(&mut *first, LEFTOVERS).await.ok().filter(|it| !it.is_empty());
        let leftovers = leftovers.map(|names| {
            format!("other runs are using these databases, or have left them behind: {names}")
        });
        drop(first);
        let cluster = self.state(&mut *sessions.at_node(0).await?).await;
        let level = value(&mut *sessions.at_node(0).await?, "SHOW transaction_isolation").await;
        let level = level.ok().as_deref().and_then(IsolationLevel::from_sql);
        let world = World::real(settings.seed);
        let load = Load::new(settings, &*benchmark, &world);
        let fatal = || {
            load.tally
                .errors()
                .into_iter()
                .find(|it| FATAL.iter().any(|class| it.sqlstate.starts_with(class)))
        };
        self.unless(
            load.run(sessions, clients.failover.then_some(|region| self.routes(region))),
            fatal,
        )
        .await?;
        let (mut outcome, mut details) = load.results(&names, level);
        if clients.isolation_level.is_some() && clients.isolation_level != level {
            outcome
                .notes
                .push("isolation-level has no effect: the server reports another level".to_owned());
        }
        outcome.notes.extend(leftovers);
        if sessions.has_skipped_placement() || !(placement.is_empty() || self.is_meridian) {
            outcome.notes.push(
                "the workload's tables were not split or placed, which needs Meridian".to_owned(),
            );
        }
        details.cluster = cluster;
        Ok((outcome, details))
    }

    fn routes(&self, own: usize) -> Arc<[Route]> {
        let mut regions: Vec<_> = (0..self.regions.len()).collect();
        regions.sort_by_key(|it| (*it != own, self.regions[*it].round_trip));
        regions
            .into_iter()
            .map(|it| Route::new(&self.env, it, Duration::ZERO, Vec::new()))
            .collect()
    }

    /// What the server says of itself. What it does not know or allow is left out.
    async fn state(&self, session: &mut dyn Terminal) -> ClusterState {
        let mut lines = async |sql: &str| -> Vec<String> {
            session
                .execute(sql)
                .await
                .unwrap_or_default()
                .rows
                .into_iter()
                .flatten()
                .flatten()
                .collect()
        };
        let mut state = ClusterState::default();
        state.server = lines("SELECT version()").await;
        let settings: &[&str] = match self.is_meridian {
            true => &["meridian.commit_protocol"],
            false => &[
                "default_transaction_isolation",
                "fsync",
                "synchronous_commit",
                "synchronous_standby_names",
            ],
        };
        for name in settings {
            state.server.extend(
                lines(&format!("SHOW {name}")).await.iter().map(|it| format!("{name} = '{it}'")),
            );
        }
        state.server.extend(self.regions.iter().map(|region| {
            let nodes: Vec<_> = region.nodes.iter().map(|it| address(&self.nodes[*it])).collect();
            format!(
                "round trip from the clients to {}: {:.1} ms",
                nodes.join(", "),
                region.round_trip.as_secs_f64() * 1e3
            )
        }));
        if self.is_meridian {
            state.placement = lines(PLACEMENT).await;
            state.clocks = lines(CLOCKS).await;
        }
        state
    }
}

const LEFTOVERS: &str = "\
    SELECT string_agg(datname::text, ', ') FROM pg_database \
    WHERE datname::text ~ '^meridian_lab_[0-9a-f]{16}$' AND datname <> current_database()";

const PLACEMENT: &str = "\
    SELECT format('%s tablets: leader in %s; voters on nodes %s', count(*), leader_region, voters) \
    FROM meridian.tablets WHERE table_name IS NOT NULL GROUP BY leader_region, voters ORDER BY 1";

const CLOCKS: &str = "\
    SELECT format('node %s in %s: ε = %s ms', node, region, round(epsilon_ms::numeric, 1)) \
    FROM meridian.clocks JOIN meridian.nodes USING (node) ORDER BY node";
