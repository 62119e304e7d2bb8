//! A cluster of processes that `meridian init` has set up.

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::{Child, Command, Output, Stdio};

use meridian_server_harness::clients::connector::Connector;
use meridian_truetime::Env;
use tempfile::TempDir;
use tokio::sync::OwnedSemaphorePermit;
use tokio_postgres::{Client, Config, Error};

use super::server::{binary, turn};
use super::{eventually, free_ports, real_time};

/// The password of `admin`.
pub const PASSWORD: &str = "corréct horse";

/// Three nodes with TLS and passwords. They are killed when this is dropped.
pub struct SecureCluster {
    folder: TempDir,
    first: u16,
    children: Vec<Child>,
    _turn: OwnedSemaphorePermit,
}

impl SecureCluster {
    /// Writes the files, and starts nothing.
    pub async fn init(protocol: &str) -> Self {
        let (folder, turn) = (TempDir::new().expect("a temporary folder"), turn().await);
        let cluster = Self { folder, first: free_ports(9), children: Vec::new(), _turn: turn };
        let output = cluster.run(&[
            "init",
            ".",
            "--port",
            &cluster.first.to_string(),
            "--protocol",
            protocol,
        ]);
        assert!(output.status.success(), "{output:?}");
        for node in 1..=3 {
            // The ports that `init` chooses for peers are not reserved for this test.
            let path = cluster.file(&format!("node{node}.toml"));
            let mut text = fs::read_to_string(&path).expect("a configuration");
            for port in cluster.first..cluster.first + 3 {
                text = text.replace(&format!(":{}\"", port + 2000), &format!(":{}\"", port + 3));
            }
            let http = format!("http = \"127.0.0.1:{}\"\n", cluster.http_port(node));
            fs::write(path, http + &text).expect("written");
        }
        cluster
    }

    /// Starts the nodes, and waits until `admin` can log in at each.
    pub async fn start(protocol: &str) -> Self {
        let mut cluster = Self::init(protocol).await;
        cluster.children = (1..=3).map(|node| cluster.spawn(node)).collect();
        for node in 1..=3 {
            eventually("a login", async || cluster.connect(node, "admin", PASSWORD).await).await;
        }
        cluster
    }

    fn spawn(&self, node: usize) -> Child {
        let log = File::create(self.file(&format!("log{node}"))).expect("a file");
        let mut command = self.command(&[
            "start",
            "--log",
            "info,openraft=off",
            "--config",
            &format!("node{node}.toml"),
        ]);
        command.stdout(Stdio::null()).stderr(log).spawn().expect("the binary starts")
    }

    /// Kills a node if it runs, and starts it without waiting for it.
    pub fn restart(&mut self, node: usize) {
        self.kill(node);
        self.children[node - 1] = self.spawn(node);
    }

    /// The binary, in the cluster's folder and with the environment of `admin`.
    pub fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(binary());
        command.args(arguments).current_dir(self.folder.path()).stdin(Stdio::null());
        command.env_remove("PGPASSWORD").envs([
            ("MERIDIAN_PASSWORD", PASSWORD),
            ("PGUSER", "admin"),
            ("PGSSLROOTCERT", "ca.crt"),
        ]);
        command
    }

    /// Runs [`Self::command`] to its end.
    pub fn run(&self, arguments: &[&str]) -> Output {
        self.command(arguments).output().expect("the binary runs")
    }

    /// Kills a node as `kill -9` does.
    pub fn kill(&mut self, node: usize) {
        let child = &mut self.children[node - 1];
        child.kill().and_then(|()| child.wait()).expect("a child can be killed");
    }

    /// A file in the cluster's folder.
    pub fn file(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// Where a node serves clients.
    pub fn sql_port(&self, node: u16) -> u16 {
        self.first + node - 1
    }

    /// Where a node serves its console.
    pub fn http_port(&self, node: u16) -> u16 {
        self.sql_port(node) + 6
    }

    /// Where a node serves other nodes.
    pub fn peer_address(&self, node: u16) -> String {
        format!("127.0.0.1:{}", self.sql_port(node) + 3)
    }

    /// The parameters of a session at a node.
    pub fn config(&self, node: u16, user: &str, password: &str) -> Config {
        let mut config = Config::new();
        config
            .host("127.0.0.1")
            .port(self.sql_port(node))
            .user(user)
            .password(password)
            .dbname("meridian");
        config
    }

    /// A session over verified TLS.
    pub async fn connect(&self, node: u16, user: &str, password: &str) -> Result<Client, Error> {
        self.connect_with(&self.config(node, user, password)).await
    }

    /// The same with other parameters.
    pub async fn connect_with(&self, config: &Config) -> Result<Client, Error> {
        let connector =
            Connector::trusting(&self.file("ca.crt").to_string_lossy()).expect("a certificate");
        connector.connect(&(real_time() as Env), config).await
    }
}

impl Drop for SecureCluster {
    fn drop(&mut self) {
        for child in &mut self.children {
            let _ = child.kill().and_then(|()| child.wait());
        }
    }
}
