//! `meridian node add`: writes the configuration and the certificate of a node that is to join a cluster.

use std::fs;
use std::path::{Path, PathBuf};

use clap::Args;
use meridian_server_node::console::say;
use meridian_storage::NodeId;
use serde::Deserialize;
use toml::{Table, Value};

use super::files::NewFiles;
use super::{NewNode, SetupError, host, region};
use crate::address::address;

/// The options of `meridian node add`.
#[derive(Clone, Debug, Args)]
#[non_exhaustive]
pub struct AddArgs {
    /// The folder that `meridian init` has written, with ca.key
    #[arg(value_name = "DIR")]
    pub folder: PathBuf,
    /// An id that no node of the cluster has had [default: the next in DIR]
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..=1_000_000))]
    pub id: Option<u64>,
    /// The node's host
    #[arg(long, value_parser = host, default_value = "127.0.0.1")]
    pub host: String,
    /// Its SQL port; it talks to other nodes 2000 ports higher [default: the next in DIR]
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..))]
    pub port: Option<u16>,
    /// Its region [default: that of the last node in DIR]
    #[arg(long, value_parser = region)]
    pub region: Option<String>,
}

#[derive(Deserialize)]
struct Listed {
    id: u64,
    region: String,
    address: String,
    sql: Option<String>,
}

/// The file `nodeN.toml` with the highest number.
fn latest_configuration(folder: &Path) -> Result<PathBuf, SetupError> {
    let entries =
        fs::read_dir(folder).map_err(|error| SetupError::File(folder.to_owned(), error))?;
    let numbered = entries.flatten().filter_map(|entry| {
        let number: u64 = entry
            .file_name()
            .to_str()?
            .strip_prefix("node")?
            .strip_suffix(".toml")?
            .parse()
            .ok()?;
        Some((number, entry.path()))
    });
    let none = || SetupError::Options(format!("{} has no file like node1.toml", folder.display()));
    numbered.max().map(|(_, path)| path).ok_or_else(none)
}

fn read(path: &Path) -> Result<String, SetupError> {
    fs::read_to_string(path).map_err(|error| SetupError::File(path.to_owned(), error))
}

/// Writes the files, with the settings of the last node in the folder, and prints how to start the node.
///
/// # Errors
/// If the folder lacks a configuration or the authority's key, or the id is taken.
pub fn run(args: &AddArgs) -> Result<(), SetupError> {
    let model = latest_configuration(&args.folder)?;
    let invalid = |problem: &str| SetupError::Options(format!("{}: {problem}", model.display()));
    let mut table: Table =
        toml::from_str(&read(&model)?).map_err(|error| invalid(error.message()))?;
    let listed: Vec<Listed> =
        table.get("nodes").and_then(|own| own.clone().try_into().ok()).unwrap_or_default();
    let last = listed
        .iter()
        .max_by_key(|own| own.id)
        .ok_or_else(|| invalid("the list of nodes is invalid"))?;
    let ports =
        listed.iter().filter_map(|own| address(own.sql.as_deref()?).ok()).map(|own| own.port);
    let port = args.port.or_else(|| ports.max()?.checked_add(1));
    let node = NewNode {
        id: NodeId::new(args.id.unwrap_or(last.id + 1)),
        region: args.region.clone().unwrap_or_else(|| last.region.clone()),
        host: args.host.clone(),
        port: port.ok_or_else(|| SetupError::Options("give the new node's --port".to_owned()))?,
    };
    let id = node.id.get();
    if listed.iter().any(|own| own.id == id) {
        return Err(SetupError::Options(format!(
            "the id {id} is taken; a new node needs a new id, also to replace another"
        )));
    }
    // A replacement may take over the addresses of a lost node, which then leaves the list.
    let is_replaced = |own: &Listed| own.address == node.address() || own.sql == Some(node.sql());
    if let Some(Value::Array(all)) = table.get_mut("nodes") {
        let mut replaced = listed.iter().map(is_replaced);
        all.retain(|_| replaced.next() != Some(true));
    }
    let mut files = NewFiles::new(&args.folder);
    if let Some(Value::Table(security)) = table.get_mut("security") {
        node.certify(&read(&args.folder.join("ca.key"))?, &mut files)?;
        security.insert("certificate".to_owned(), node.file("crt").into());
        security.insert("key".to_owned(), node.file("key").into());
    }
    table.retain(|key, value| {
        !["listen", "sql"].contains(&key) && value.as_array().is_none_or(|own| !own.is_empty())
    });
    table.insert("node".to_owned(), i64::try_from(id).unwrap_or(i64::MAX).into());
    table.insert("data_dir".to_owned(), format!("data/node{id}").into());
    files.add(&node.file("toml"), format!("{table}{}", node.entry()));
    files.write()?;
    let seed = listed.iter().rfind(|own| !is_replaced(own)).map_or("ADDRESS", |own| &own.address);
    Ok(say(&format!(
        "Wrote the files of node {id}. Start it with the address of any running node:\n\n    {} --join {seed}",
        node.start_command(&args.folder)
    ))?)
}
