//! Runs of an experiment on a running PostgreSQL-compatible server. Errors are messages for the user.

mod run;
mod sessions;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use meridian_lab::ClientError;
use meridian_lab::benchmarks::{Terminal, Terminals};
use meridian_server_node::options::fresh_seed;
use meridian_truetime::{Env, EnvironmentExt, World};
use tokio_postgres::Config;
use tokio_postgres::config::Host;

use crate::clients::connector::Connector;
use crate::clients::conninfo;
use crate::clients::wire::WireDatabase;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// The fastest of this many empty statements is the round trip to a node.
const PINGS: usize = 5;

/// The nodes of one of Meridian's regions, or one node of another server.
struct Region {
    name: String,
    nodes: Vec<usize>,
    /// From this machine to its first node.
    round_trip: Duration,
}

/// A server, or the nodes of one cluster.
pub struct Server {
    env: Env,
    connector: Connector,
    nodes: Vec<Config>,
    regions: Vec<Region>,
    is_meridian: bool,
}

impl fmt::Debug for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.nodes.iter().map(address)).finish()
    }
}

fn address(node: &Config) -> String {
    let host = match node.get_hosts().first() {
        Some(Host::Tcp(name)) => name.clone(),
        Some(Host::Unix(path)) => path.display().to_string(),
        None => node.get_hostaddrs().first().map_or_default(ToString::to_string),
    };
    format!("{host}:{}", node.get_ports().first().unwrap_or(&5432))
}

/// The first value of a result; empty if there is none.
async fn value(session: &mut dyn Terminal, sql: &str) -> Result<String, ClientError> {
    Ok(session.execute(sql).await?.rows.into_iter().flatten().flatten().next().unwrap_or_default())
}

impl Server {
    /// Connects to each node of a `url` setting, and learns its region.
    ///
    /// # Errors
    /// If a URL is invalid, or a node cannot be reached.
    pub async fn find(url: &str) -> Result<Self, String> {
        let mut server = Self {
            env: World::real(fresh_seed()).node(0),
            connector: Connector::from_environment().map_err(|it| it.to_string())?,
            nodes: conninfo::split(url).map(conninfo::parse).collect::<Result<_, _>>()?,
            regions: Vec::new(),
            is_meridian: true,
        };
        for node in 0..server.nodes.len() {
            let added = server.add_to_region(node).await;
            added.map_err(|error| {
                format!("could not connect to {}: {}", address(&server.nodes[node]), error.message)
            })?;
        }
        Ok(server)
    }

    async fn add_to_region(&mut self, node: usize) -> Result<(), ClientError> {
        let mut session = self.connect(&self.database(None), node).await?;
        let region = value(&mut *session, "SHOW meridian.gateway_region").await;
        self.is_meridian &= region.is_ok();
        let name = region.unwrap_or_else(|_| address(&self.nodes[node]));
        if let Some(known) = self.regions.iter_mut().find(|it| it.name == name) {
            known.nodes.push(node);
            return Ok(());
        }
        let mut round_trip = Duration::MAX;
        for _ in 0..PINGS {
            let sent = self.env.moment();
            session.execute("").await?;
            round_trip = round_trip.min(self.env.moment().since(sent));
        }
        self.regions.push(Region { name, nodes: vec![node], round_trip });
        Ok(())
    }

    /// The database of this name, or else the URL's own.
    fn database(&self, name: Option<&str>) -> WireDatabase {
        let mut nodes = self.nodes.clone();
        for node in &mut nodes {
            if let Some(name) = name {
                node.dbname(name);
            }
            if node.get_application_name().is_none() {
                node.application_name("meridian lab");
            }
        }
        WireDatabase::new(Arc::clone(&self.env), nodes).with_connector(self.connector.clone())
    }

    async fn connect(
        &self,
        database: &WireDatabase,
        node: usize,
    ) -> Result<Box<dyn Terminal>, ClientError> {
        let opened = self.env.timeout(CONNECT_TIMEOUT, database.open(node)).await;
        opened.unwrap_or_else(|_| Err(ClientError::new("08001", "the connection timed out")))
    }
}
