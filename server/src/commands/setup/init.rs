//! `meridian init`: writes the configuration files, the certificates and the first password of a cluster.

use std::env::VarError;
use std::path::PathBuf;

use clap::Args;
use meridian_server_node::console::say;
use meridian_server_node::options;
use meridian_sql::catalog::Verifier;
use meridian_storage::NodeId;
use meridian_txn::{CommitProtocol, Protocol};
use ring::rand::{SecureRandom, SystemRandom};

use super::files::NewFiles;
use super::{NewNode, SetupError, certificates, host, now, region, shell_word};
use crate::concurrency_args::ConcurrencyArgs;

/// The options of `meridian init`.
#[derive(Clone, Debug, Args)]
#[command(
    after_help = "The password of the administrator `admin` is MERIDIAN_PASSWORD, or is generated and shown once."
)]
#[non_exhaustive]
pub struct InitArgs {
    /// The folder for the files; it is created if necessary
    #[arg(value_name = "DIR")]
    pub folder: PathBuf,
    /// Number of nodes [default: one for each host, or 3]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=100))]
    pub nodes: Option<u16>,
    /// The first node's SQL port; the others follow, and nodes talk to each other 2000 ports higher
    #[arg(long, default_value_t = 5441, value_parser = clap::value_parser!(u16).range(1..))]
    pub port: u16,
    /// One host for all nodes, or one for each
    #[arg(long, value_name = "HOST,...", value_delimiter = ',', value_parser = host, default_value = "127.0.0.1")]
    pub hosts: Vec<String>,
    /// Regions, which the nodes take in turn
    #[arg(long, value_name = "REGION,...", value_delimiter = ',', value_parser = region, default_value = "local")]
    pub regions: Vec<String>,
    /// How transactions commit: `commit_wait`, `two_phase`, `calvin`, `optimistic`,
    /// `parallel_commit`, `hlc` or `oracle`
    #[arg(long, value_name = "NAME", value_parser = options::protocol, default_value = "commit_wait")]
    pub protocol: CommitProtocol,
    /// The protocol's settings, the isolation levels and the lock policy.
    #[command(flatten)]
    pub concurrency: ConcurrencyArgs,
}

impl InitArgs {
    fn new_nodes(&self) -> Result<Vec<NewNode>, SetupError> {
        let hosts = self.hosts.len();
        let count = self.nodes.map_or(if hosts > 1 { hosts } else { 3 }, usize::from);
        let wrong = |problem: String| Err(SetupError::Options(problem));
        if hosts != 1 && hosts != count || count > 100 {
            return wrong(format!(
                "there are {hosts} hosts for {count} nodes; give one host, or one for each of up to 100 nodes"
            ));
        }
        if self.regions.len() > count {
            return wrong(format!("there are {} regions for {count} nodes", self.regions.len()));
        }
        let places = self.hosts.iter().cycle().zip(self.regions.iter().cycle());
        let node = |((id, port), (host, region)): ((u64, u16), (&String, &String))| NewNode {
            id: NodeId::new(id),
            region: region.clone(),
            host: host.clone(),
            port,
        };
        let nodes: Vec<_> =
            (1..).zip(self.port..=u16::MAX).zip(places).take(count).map(node).collect();
        if nodes.len() < count {
            return wrong(format!("{count} nodes need ports above 65535; choose a lower --port"));
        }
        Ok(nodes)
    }
}

/// Bytes from the operating system, which a seeded generator must not replace for secrets.
fn secret<const N: usize>() -> Result<[u8; N], SetupError> {
    let mut bytes = [0; N];
    SystemRandom::new()
        .fill(&mut bytes)
        .map_err(|_| std::io::Error::other("the system has no source of randomness"))?;
    Ok(bytes)
}

/// A random text with five bits in each character.
fn random_text<const N: usize>() -> Result<String, SetupError> {
    const ALPHABET: &[u8; 32] = b"abcdefghijkmnpqrstuvwxyz23456789";
    Ok(secret::<N>()?.iter().map(|byte| char::from(ALPHABET[usize::from(byte % 32)])).collect())
}

fn configuration(
    cluster: &str,
    protocol: Protocol,
    args: &InitArgs,
    node: &NewNode,
    all: &[NewNode],
) -> String {
    let (id, protocol) = (node.id.get(), protocol.name());
    let isolation = args.concurrency.isolation.unwrap_or_default().name();
    let lock_policy = args.concurrency.lock_policy.unwrap_or_default().name();
    let list: String = all.iter().map(NewNode::entry).collect();
    format!(
        r#"# Paths are relative to this file. docs/configuration.md describes all keys.
cluster = "{cluster}"
node = {id}
data_dir = "data/node{id}"
protocol = "{protocol}"
isolation = "{isolation}"
lock_policy = "{lock_policy}"

[security]
ca = "ca.crt"
certificate = "node{id}.crt"
key = "node{id}.key"
administrator = "admin"
initial_password = "admin.scram"
channel_binding = true

[clock]
# How far this machine's clock may be off. Keep it above the error that NTP or PTP reports.
epsilon = "4ms"
{list}"#
    )
}

/// Writes the files, and prints how to start the cluster and connect to it.
///
/// # Errors
/// If the options do not fit together, a file exists, or one cannot be written.
pub fn run(args: &InitArgs) -> Result<(), SetupError> {
    let (nodes, folder) = (args.new_nodes()?, &args.folder);
    let protocol = args.concurrency.protocol(args.protocol.into()).map_err(SetupError::Options)?;
    let (password, is_generated) = match std::env::var("MERIDIAN_PASSWORD") {
        Ok(given) if !given.is_empty() => (given, false),
        Err(VarError::NotPresent) => (random_text::<24>()?, true),
        _ => return Err(SetupError::Options("MERIDIAN_PASSWORD is empty or not UTF-8".to_owned())),
    };
    let (mut files, authority) = (NewFiles::new(folder), certificates::new_authority(now())?);
    let cluster = format!("meridian-{}", random_text::<8>()?);
    for node in &nodes {
        files.add(&node.file("toml"), configuration(&cluster, protocol, args, node, &nodes));
        node.certify(&authority.key, &mut files)?;
    }
    let verifier = Verifier::issued_with(&password, authority.certificate.trim().as_bytes());
    files.add("ca.crt", authority.certificate);
    files.add_secret("ca.key", authority.key);
    files.add_secret("admin.scram", format!("{verifier}\n"));
    files.write()?;

    let starts: String =
        nodes.iter().map(|node| format!("    {}\n", node.start_command(folder))).collect();
    let mut root = folder.join("ca.crt").display().to_string();
    if root.contains([' ', '\'', '\\']) {
        root = format!("'{}'", root.replace('\\', r"\\").replace('\'', r"\'"));
    }
    let NewNode { host, port, .. } = &nodes[0];
    let connection = format!(
        "host={host} port={port} user=admin dbname=meridian sslmode=verify-full sslrootcert={root}"
    );
    let password = match is_generated {
        true => format!("The password of admin is shown only this once: {password}"),
        false => "The password of admin is that in MERIDIAN_PASSWORD.".to_owned(),
    };
    Ok(say(&format!(
        "Wrote the files of cluster {cluster} to {}. Start each node on its host:\n\n{starts}\n\
         Connect with:\n\n    psql {}\n\n{password}\n\n\
         A node needs its own three files, ca.crt and admin.scram. Only `meridian node add` needs ca.key.",
        folder.display(),
        shell_word(&connection)
    ))?)
}
