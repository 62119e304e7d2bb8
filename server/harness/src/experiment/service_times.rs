//! The file of service times, which give work a cost in virtual time. `meridian lab calibrate`
//! writes one. A table `[calvin]` has the times of that protocol, where they differ.

use std::path::Path;
use std::{fmt, io};

use meridian_lab::experiments::{Protocol, Span};
use meridian_replication::text_file;
use meridian_truetime::CostModel;
use serde::{Deserialize, Serialize};

/// What the product comes with.
const SHIPPED: &str = include_str!("../../../../lab/service-times.toml");

/// A file of service times.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct ServiceTimes {
    /// A client's statement.
    pub statement: Span,
    /// A request or message handled.
    pub request: Span,
    /// A row read.
    pub row_read: Span,
    /// A row written.
    pub row_written: Span,
    /// A durable write of the disk.
    pub sync: Span,
    /// How many requests are handled at once.
    pub cores: usize,
}

/// Why a file of service times is of no use.
#[derive(Debug, thiserror::Error)]
pub enum ServiceError {
    /// The file cannot be read.
    #[error("{0}: {1}")]
    File(String, io::Error),
    /// The file's contents are invalid.
    #[error("{0}: {1}")]
    Text(String, toml::de::Error),
}

impl ServiceTimes {
    /// Reads a file, or the shipped service times if the name is empty.
    ///
    /// # Errors
    /// When the file is unreadable or invalid.
    pub fn load(file: &str) -> Result<Self, ServiceError> {
        Self::load_for(file, Protocol::default())
    }

    /// The same, with the times of a protocol.
    ///
    /// # Errors
    /// When the file is unreadable or invalid.
    pub fn load_for(file: &str, protocol: Protocol) -> Result<Self, ServiceError> {
        let shipped = file.is_empty();
        let text = if shipped { Ok(SHIPPED.to_owned()) } else { text_file::read(Path::new(file)) };
        let text = text.map_err(|error| ServiceError::File(file.to_owned(), error))?;
        Self::parse(&text, protocol).map_err(|error| ServiceError::Text(file.to_owned(), error))
    }

    fn parse(text: &str, protocol: Protocol) -> Result<Self, toml::de::Error> {
        let mut table: toml::Table = toml::from_str(text)?;
        let Some(calvin) = table.remove(Protocol::Calvin.name()) else {
            return toml::from_str(text);
        };
        let common = table.clone().try_into()?;
        table.extend(calvin.try_into::<toml::Table>()?);
        let calvin = table.try_into()?;
        Ok(if protocol == Protocol::Calvin { calvin } else { common })
    }
}

impl fmt::Display for ServiceTimes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { statement, request, row_read, row_written, sync, cores } = self;
        writeln!(f, "statement = \"{statement}\"")?;
        writeln!(f, "request = \"{request}\"")?;
        writeln!(f, "row-read = \"{row_read}\"")?;
        writeln!(f, "row-written = \"{row_written}\"")?;
        writeln!(f, "sync = \"{sync}\"")?;
        write!(f, "cores = {cores}")
    }
}

impl From<ServiceTimes> for CostModel {
    fn from(times: ServiceTimes) -> Self {
        Self {
            statement: times.statement.0,
            request: times.request.0,
            row_read: times.row_read.0,
            row_written: times.row_written.0,
            sync: times.sync.0,
            cores: times.cores,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn calvin_may_have_times_of_its_own() {
        let common = ServiceTimes::load("").expect("valid");
        let parse =
            |extra: &str, protocol| ServiceTimes::parse(&format!("{common}\n{extra}"), protocol);
        assert_eq!(parse("", Protocol::Calvin), Ok(common));
        let own = "[calvin]\ncores = 99";
        assert_eq!(parse(own, Protocol::TwoPhase), Ok(common));
        assert_eq!(parse(own, Protocol::Calvin), Ok(ServiceTimes { cores: 99, ..common }));
        assert!(parse("[calvin]\ncoers = 9", Protocol::TwoPhase).is_err());
    }

    #[test]
    fn the_shipped_file_is_one_and_is_written_as_it_is_read() {
        let shipped = ServiceTimes::load("").expect("valid");
        assert!(shipped.cores > 0);
        assert_eq!(toml::from_str::<ServiceTimes>(&shipped.to_string()), Ok(shipped));
        let error = ServiceTimes::load("/nowhere.toml").expect_err("none").to_string();
        assert!(error.starts_with("/nowhere.toml: "), "{error}");
    }
}
