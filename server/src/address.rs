//! A server's address on the command line.

use std::fmt;

/// Host and port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Address {
    /// A name or an IP address.
    pub host: String,
    /// The port.
    pub port: u16,
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.host.contains(':') {
            write!(f, "[{}]:{}", self.host, self.port)
        } else {
            write!(f, "{}:{}", self.host, self.port)
        }
    }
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
