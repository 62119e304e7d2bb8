//! A server's address on the command line.

use std::fmt;
use std::time::Duration;

use meridian_server_harness::clients::connector::{self, Connector};
use meridian_server_harness::clients::conninfo;
use meridian_truetime::{Env, EnvironmentExt};
use tokio_postgres::config::Host;
use tokio_postgres::{Client, Config};

/// How long it may take to connect. During an outage, a login waits for the system tablet first.
const CONNECT: Duration = Duration::from_secs(10);

/// Host and port, or a connection string of libpq.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Address {
    /// A name or an IP address; the connection string if the port is 0.
    pub host: String,
    /// The port.
    pub port: u16,
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.port == 0 {
            // The string may contain a password.
            let config = self.config();
            match (config.get_hosts().first(), config.get_ports().first()) {
                (Some(Host::Tcp(host)), port) => write!(f, "{host}:{}", port.unwrap_or(&5432)),
                _ => f.write_str("the server"),
            }
        } else if self.host.contains(':') {
            write!(f, "[{}]:{}", self.host, self.port)
        } else {
            write!(f, "{}:{}", self.host, self.port)
        }
    }
}

impl Address {
    pub(crate) fn config(&self) -> Config {
        match self.port {
            // It was checked by `server`. Without a host, connecting fails.
            0 => conninfo::parse(&self.host).unwrap_or_default(),
            port => Config::new().host(&self.host).port(port).clone(),
        }
    }

    /// A session of a command, or why there is none.
    pub(crate) async fn connect(&self, env: &Env, application: &str) -> Result<Client, String> {
        let mut config = self.config();
        config
            .dbname(config.get_dbname().unwrap_or("meridian").to_owned())
            .application_name(application);
        let connector = Connector::from_environment().map_err(|error| error.to_string())?;
        match env.timeout(CONNECT, connector.connect(env, &config)).await {
            Ok(connected) => connected.map_err(|error| reason(&error)),
            Err(_) => Err(format!("no answer within {} s", CONNECT.as_secs())),
        }
    }
}

/// The reason for an error, with its SQLSTATE.
pub(crate) fn reason(error: &tokio_postgres::Error) -> String {
    let code = error.code().map(|code| format!(" ({})", code.code()));
    connector::reason(error) + &code.unwrap_or_default()
}

/// Reads `HOST:PORT` or a connection string.
pub(crate) fn server(text: &str) -> Result<Address, String> {
    if !text.contains("://") && !text.contains('=') {
        return address(text);
    }
    conninfo::parse(text).map(|_| Address { host: text.to_owned(), port: 0 })
}

pub(crate) fn address(text: &str) -> Result<Address, String> {
    let example = "an address looks like 127.0.0.1:5433";
    let (host, port) = text.rsplit_once(':').ok_or(example)?;
    let host = host.trim_start_matches('[').trim_end_matches(']');
    match port.parse() {
        Ok(port) if port > 0 && !host.is_empty() => Ok(Address { host: host.to_owned(), port }),
        _ => Err(example.to_owned()),
    }
}

/// The value of `--http`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HttpAddress {
    /// No console and no metrics.
    Off,
    /// They are served at this address.
    At(Address),
}

impl HttpAddress {
    /// The address, unless the console is off.
    #[must_use]
    pub fn address(&self) -> Option<&Address> {
        match self {
            Self::Off => None,
            Self::At(address) => Some(address),
        }
    }
}

pub(crate) fn http(text: &str) -> Result<HttpAddress, String> {
    if text == "off" {
        return Ok(HttpAddress::Off);
    }
    let expected = |_| "expected an address such as 127.0.0.1:8080, or off".to_owned();
    address(text).map(HttpAddress::At).map_err(expected)
}
