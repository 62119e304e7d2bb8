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
