//! The file of service times, which give work a cost in virtual time. `meridian lab calibrate`
//! writes one. A table `[calvin]` has the times of that protocol, where they differ.

mod compat;

use std::path::Path;
use std::{fmt, io};

use meridian_lab::experiments::{Protocol, Span};
use meridian_replication::text_file;
use meridian_truetime::{CostModel, WorkCosts};
use serde::{Deserialize, Serialize};

pub use self::compat::ServiceTimes;

/// The default times.
const SHIPPED: &str = include_str!("../../../../../lab/service-times.toml");

/// A file of service times.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
#[non_exhaustive]
pub struct Calibration {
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
    /// See [`WorkCosts::seek`].
    #[serde(default)]
    pub seek: Span,
    /// What a statement takes in addition on an [idle](WorkCosts::idle) node.
    #[serde(default)]
    pub idle_statement: Span,
    /// The same for a row written.
    #[serde(default)]
    pub idle_row_written: Span,
    /// The same for a durable write.
    #[serde(default)]
    pub idle_sync: Span,
    /// The same for a seek.
    #[serde(default)]
    pub idle_seek: Span,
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

impl Calibration {
    /// Reads a protocol's times from a file, or from the shipped one if the name is empty.
    ///
    /// # Errors
    /// When the file is unreadable or invalid.
    pub fn load(file: &str, protocol: Protocol) -> Result<Self, ServiceError> {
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

impl fmt::Display for Calibration {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", ServiceTimes::from(*self))?;
        writeln!(f, "seek = \"{}\"", self.seek)?;
        writeln!(f, "idle-statement = \"{}\"", self.idle_statement)?;
        writeln!(f, "idle-row-written = \"{}\"", self.idle_row_written)?;
        writeln!(f, "idle-sync = \"{}\"", self.idle_sync)?;
        write!(f, "idle-seek = \"{}\"", self.idle_seek)
    }
}

impl From<Calibration> for WorkCosts {
    fn from(times: Calibration) -> Self {
        let mut costs = Self::from(CostModel::from(ServiceTimes::from(times)));
        (costs.seek, costs.idle_seek) = (times.seek.0, times.idle_seek.0);
        costs.idle.statement = times.idle_statement.0;
        costs.idle.row_written = times.idle_row_written.0;
        costs.idle.sync = times.idle_sync.0;
        costs
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn calvin_may_have_times_of_its_own() {
        let common = Calibration::load("", Protocol::TwoPhase).expect("valid");
        let parse =
            |extra: &str, protocol| Calibration::parse(&format!("{common}\n{extra}"), protocol);
        assert_eq!(parse("", Protocol::Calvin), Ok(common));
        let own = "[calvin]\ncores = 99";
        assert_eq!(parse(own, Protocol::TwoPhase), Ok(common));
        assert_eq!(parse(own, Protocol::Calvin), Ok(Calibration { cores: 99, ..common }));
        assert!(parse("[calvin]\ncoers = 9", Protocol::TwoPhase).is_err());
    }

    #[test]
    fn a_file_of_a_released_version_has_no_costs_for_seeks_and_idle_nodes() {
        let released = ServiceTimes::load("").expect("valid");
        let parsed = Calibration::parse(&released.to_string(), Protocol::TwoPhase).expect("valid");
        assert_eq!(WorkCosts::from(parsed), CostModel::from(released).into());
    }

    #[test]
    fn the_shipped_file_is_one_and_is_written_as_it_is_read() {
        let shipped = Calibration::load("", Protocol::TwoPhase).expect("valid");
        assert!(shipped.cores > 0);
        assert_eq!(toml::from_str::<Calibration>(&shipped.to_string()), Ok(shipped));
        let error = ServiceTimes::load("/nowhere.toml").expect_err("none").to_string();
        assert!(error.starts_with("/nowhere.toml: "), "{error}");
    }
}
