//! The checks of an experiment that need its topologies, service times and scripts. They all happen before
//! the first run starts.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;

use meridian_lab::benchmarks::Crowd;
use meridian_lab::experiments::{Experiment, ExperimentError, MAX_CLIENTS, MAX_NODES, Settings};
use meridian_replication::net::{Topology, TopologyError};
use meridian_server_node::options::check_epsilon;

use super::inputs::original_name;
use super::scripts::scripts;
use super::service_times::Calibration;
use super::setup::{crowd, leader, node_factor, terminals, topology};

/// The key that is wrong, and why.
type Problem = (&'static str, String);

fn of<E: Display>(key: &'static str) -> impl Fn(E) -> Problem {
    move |error| (key, error.to_string())
}

/// Checks that the files and regions that an experiment names exist, and that its clusters can be
/// built.
///
/// # Errors
/// The first problem found.
pub fn validate(experiment: &Experiment) -> Result<(), ExperimentError> {
    let (mut topologies, mut service_times) = (BTreeMap::new(), BTreeSet::new());
    let mut parsed = BTreeSet::new();
    let checked = experiment.runs.iter().enumerate().try_for_each(|(run, (_, settings))| {
        if service_times.insert(&settings.service_times) {
            Calibration::load(&settings.service_times, settings.protocol)
                .map_err(of("service-times"))?;
        }
        if experiment.clients(run).url.is_none() {
            let topology = match topologies.entry((&settings.topology, &settings.only)) {
                Entry::Occupied(loaded) => loaded.into_mut(),
                Entry::Vacant(entry) => {
                    entry.insert(topology(settings).map_err(|error| match error {
                        TopologyError::NoSuchRegion { .. } => of("only")(error),
                        _ => of("topology")(error),
                    })?)
                }
            };
            check_run(settings, topology)?;
        }
        let load = &settings.workload;
        if load.name == "script" && parsed.insert((&load.setup, &load.script, &load.define)) {
            scripts(settings, &[], Crowd::default()).map_err(|error| {
                let is_named = |script: &String| original_name(script).contains(&error.file);
                of(if load.setup.is_none() || load.script.iter().any(is_named) {
                    "script"
                } else {
                    "setup"
                })(error)
            })?;
        }
        Ok(())
    });
    checked.map_err(|(key, problem)| experiment.error(key, &problem))
}

fn check_run(settings: &Settings, topology: &Topology) -> Result<(), Problem> {
    check_epsilon(settings.epsilon.0).map_err(of("epsilon"))?;
    leader(settings, topology).map_err(of("leader"))?;
    let crowd = crowd(settings, topology).map_err(of("from"))?;
    for fault in &settings.faults {
        topology.region(&fault.region).map_err(of("fault"))?;
    }
    let (load, regions) = (&settings.workload, topology.regions().len() as u64);
    if load.name == "pairs" && regions < 2 {
        return Err(("topology", "the workload pairs needs two regions".to_owned()));
    }
    let nodes = regions * settings.nodes;
    if nodes > MAX_NODES {
        return Err((
            "nodes",
            format!("the cluster has {nodes} nodes, but the limit is {MAX_NODES}"),
        ));
    }
    if u64::from(settings.replicas) > nodes {
        let problem = format!(
            "{} replicas need as many nodes, not {nodes}; lower replicas, or raise nodes",
            settings.replicas
        );
        return Err(("replicas", problem));
    }
    let (key, clients) = match load.name.as_str() {
        "tpcc" => {
            ("terminals", load.warehouses.unwrap_or(1) * node_factor(settings) * terminals(load))
        }
        _ => ("clients", crowd.count()),
    };
    if clients > MAX_CLIENTS {
        let problem = format!("the run has {clients} clients, but the limit is {MAX_CLIENTS}");
        return Err((key, problem));
    }
    Ok(())
}
