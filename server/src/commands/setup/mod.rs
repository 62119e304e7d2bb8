//! The commands that write the files of a secure cluster: `meridian init` and `meridian node add`.

pub mod add;
mod certificates;
mod files;
pub mod init;

use std::io;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use chrono::{DateTime, Utc};
use meridian_replication::net::grpc::ANY_NODE;

use meridian_storage::NodeId;
use meridian_truetime::{SystemClock, TrueTime};
use toml::Value;

use self::files::NewFiles;
use crate::address::Address;

/// A node listens for other nodes this far above its SQL port, or below if that is no port.
const PEER_PORTS: u16 = 2000;

/// Why nothing was written.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SetupError {
    /// The options do not fit together.
    #[error("{0}")]
    Options(String),
    /// A file would be overwritten.
    #[error("{} already exists; nothing was written", .0.display())]
    Exists(PathBuf),
    /// A file cannot be read or written.
    #[error("{}: {}", .0.display(), .1)]
    File(PathBuf, io::Error),

    /// A key or a certificate cannot be made.
    #[error("could not make a certificate: {0}")]
    Certificate(#[from] rcgen::Error),
    /// The terminal does not work.
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// A node that is to be set up.
struct NewNode {
    id: NodeId,
    region: String,
    host: String,
    port: u16,
}

impl NewNode {
    fn sql(&self) -> String {
        Address { host: self.host.clone(), port: self.port }.to_string()
    }

    fn address(&self) -> String {
        let port = self.port.checked_add(PEER_PORTS).unwrap_or_else(|| self.port - PEER_PORTS);
        Address { host: self.host.clone(), port }.to_string()
    }

    /// The name of one of its files.
    fn file(&self, extension: &str) -> String {
        format!("node{}.{extension}", self.id.get())
    }

    /// Its entry in the list of nodes.
    fn entry(&self) -> String {
        let [region, address, sql] =
            [self.region.clone(), self.address(), self.sql()].map(Value::from);
        format!(
            "\n[[nodes]]\nid = {}\nregion = {region}\naddress = {address}\nsql = {sql}\n",
            self.id.get()
        )
    }

    /// Adds its certificate and key.
    fn certify(&self, authority_key: &str, files: &mut NewFiles) -> Result<(), SetupError> {
        let issued = certificates::issue(authority_key, self.id, &self.host, now())?;
        files.add(&self.file("crt"), issued.certificate);
        files.add_secret(&self.file("key"), issued.key);
        Ok(())
    }

    fn start_command(&self, folder: &Path) -> String {
        format!(
            "meridian start --config {}",
            shell_word(&folder.join(self.file("toml")).display().to_string())
        )
    }
}

fn now() -> DateTime<Utc> {
    SystemClock::new(Duration::ZERO).now().latest.to_utc()
}

/// A text as one word of a shell command.
fn shell_word(text: &str) -> String {
    match text.chars().all(|c| c.is_ascii_alphanumeric() || "/._-:".contains(c)) {
        true => text.to_owned(),
        false => format!("'{}'", text.replace('\'', r"'\''")),
    }
}

fn host(text: &str) -> Result<String, String> {
    let text = text.trim().trim_start_matches('[').trim_end_matches(']').to_ascii_lowercase();
    let is_label = |label: &str| {
        !label.is_empty() && label.chars().all(|c| c.is_ascii_alphanumeric() || c == '-')
    };
    match text.parse::<IpAddr>() {
        Ok(address) if address.is_unspecified() => {
            Err("other machines cannot connect to this address".to_owned())
        }
        Ok(address) => Ok(address.to_string()),
        Err(_) if text.ends_with(ANY_NODE) => {
            Err(format!("names that end in {ANY_NODE} are reserved"))
        }
        Err(_) if text.split('.').all(is_label) => Ok(text),
        Err(_) => Err("a host is a name or an IP address, without a port".to_owned()),
    }
}

fn region(text: &str) -> Result<String, String> {
    Some(text.trim())
        .filter(|own| !own.is_empty())
        .map(str::to_owned)
        .ok_or_else(|| "a region needs a name".to_owned())
}
