//! The running servers of an experiment. Their runs stay in this process, and so do their passwords.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use meridian_lab::experiments::{Experiment, ExperimentError};
use meridian_server_harness::clients::conninfo::without_passwords;
use meridian_server_harness::experiment::server::Server;
use tokio::runtime::Handle;

use super::child::Measurement;

pub(super) struct Servers {
    runtime: Handle,
    by_url: BTreeMap<String, Server>,
}

impl Servers {
    /// Connects to each server. `given` are the URLs of the command line, which may have passwords.
    pub(super) async fn find(
        experiment: &Experiment,
        given: &[String],
    ) -> Result<Self, ExperimentError> {
        let (mut by_url, error) =
            (BTreeMap::new(), |problem: String| experiment.error("url", &problem));
        for url in (0..experiment.runs.len()).filter_map(|run| experiment.clients(run).url) {
            let Entry::Vacant(entry) = by_url.entry(url.clone()) else { continue };
            if without_passwords(&url).map_err(error)? != url {
                return Err(error("this file is copied into the results, so it must not have a password; set PGPASSWORD".to_owned()));
            }
            let complete = given.iter().find(|it| without_passwords(it).as_ref() == Ok(&url));
            entry.insert(Server::find(complete.unwrap_or(&url)).await.map_err(error)?);
        }
        Ok(Self { runtime: Handle::current(), by_url })
    }

    /// Performs a run, if it is on a server. It blocks the thread.
    pub(super) fn run(
        &self,
        experiment: &Experiment,
        run: usize,
        is_stopped: &dyn Fn() -> bool,
    ) -> Option<Result<Measurement, String>> {
        let (clients, settings) = (experiment.clients(run), |run: usize| &experiment.runs[run].1);
        let server = self.by_url.get(clients.url.as_ref()?)?;
        let is_in_same_database = |other: &usize| {
            let other = experiment.clients(*other);
            clients.in_place && other.in_place && other.url == clients.url
        };
        let setup = |run: usize| (&settings(run).workload.setup, &settings(run).workload.define);
        let has_tables =
            (0..run).rfind(is_in_same_database).is_some_and(|last| setup(last) == setup(run));
        Some(self.runtime.block_on(server.measure(settings(run), &clients, has_tables, is_stopped)))
    }
}
