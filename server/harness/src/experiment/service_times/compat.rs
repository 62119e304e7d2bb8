//! The released form of the service times.

use std::fmt;

use meridian_lab::experiments::{Protocol, Span};
use meridian_truetime::CostModel;
use serde::{Deserialize, Serialize};

use super::{Calibration, ServiceError};

/// The part of a [`Calibration`] that a [`CostModel`] has.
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
        Calibration::load(file, protocol).map(Self::from)
    }
}

impl From<Calibration> for ServiceTimes {
    fn from(all: Calibration) -> Self {
        let Calibration { statement, request, row_read, row_written, sync, cores, .. } = all;
        Self { statement, request, row_read, row_written, sync, cores }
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
