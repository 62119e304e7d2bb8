//! Topologies: regions and the round-trip times between them.
//!
//! A topology comes from a CSV file of milliseconds, either a matrix or one pair per row:
//!
//! ```text
//! region,us-east,us-west,eu-west        src,dst,mean
//! us-east,0,66,64                       us-east,us-west,66
//! us-west,66,0,146                      us-east,eu-west,64
//! eu-west,64,146,0                      us-west,eu-west,146
//! ```
//!
//! Each direction takes half of the round trip that the file gives for it. A direction without a
//! figure uses the opposite one. A round trip inside a region takes the time on the diagonal, or
//! [`WITHIN_REGION`] if that is blank or 0. The exception is a file in which *every* round trip is
//! 0, such as the shipped `local`: it adds no latency at all.
//!
//! `docs/topologies.md` lists the accepted forms. The shipped files are in
//! `replication/topologies`, with their sources.

mod json;
mod layout;
mod markdown;
mod matrix;
mod names;
mod pairs;
mod table;
mod times;

use std::path::PathBuf;
use std::time::Duration;

use table::Table;

use crate::text_file;

/// A round trip between two nodes of one region (the source is in `replication/topologies`).
pub const WITHIN_REGION: Duration = Duration::from_micros(100);

/// The longest round trip that the deadlines of requests have room for.
const WORKABLE: Duration = Duration::from_millis(1_500);

const SHIPPED: [(&str, &str); 6] = [
    ("us-eu-3", include_str!("../../topologies/us-eu-3.csv")),
    ("world-10", include_str!("../../topologies/world-10.csv")),
    ("metro-3", include_str!("../../topologies/metro-3.csv")),
    ("spanner-osdi12", include_str!("../../topologies/spanner-osdi12.csv")),
    ("local", include_str!("../../topologies/local.csv")),
    ("one-region", include_str!("../../topologies/one-region.csv")),
];

/// What is wrong with a topology.
#[derive(Debug, thiserror::Error)]
pub enum TopologyError {
    /// Neither a shipped name nor a file that can be read.
    #[error(
        "topology {path:?} is neither a readable file ({source}) nor one of {}",
        Topology::shipped().join(", ")
    )]
    Unreadable {
        /// What was asked for.
        path: PathBuf,
        /// Why it can't be read as a file.
        source: std::io::Error,
    },
    /// The file is malformed or ambiguous, or lacks a round trip between two chosen regions.
    #[error("{name}, line {line}: {problem}")]
    Malformed {
        /// The file, or the shipped topology.
        name: String,
        /// Its line, from 1.
        line: usize,
        /// What is wrong there.
        problem: String,
    },
    /// The topology has no such region.
    #[error("there is no region {region:?}; {}", names::advice(region, regions))]
    NoSuchRegion {
        /// What was asked for.
        region: String,
        /// What there is.
        regions: Vec<String>,
    },
}

/// A mistake in a file.
#[derive(Clone, Debug)]
struct Problem {
    /// Counted from 1.
    line: usize,
    message: String,
}

impl Problem {
    fn new(line: usize, message: impl Into<String>) -> Self {
        Self { line, message: message.into() }
    }

    fn in_file(self, name: &str) -> TopologyError {
        TopologyError::Malformed { name: name.to_owned(), line: self.line, problem: self.message }
    }
}

/// Reads the text of a topology file in any format.
fn read(text: &str) -> Result<Table, Problem> {
    let text = text.trim_start_matches('\u{feff}').replace("\r\n", "\n").replace('\r', "\n");
    json::read(&text).or_else(|| markdown::read(&text)).unwrap_or_else(|| layout::read(&text))
}

/// Regions and the round-trip times between them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Topology {
    name: String,
    regions: Vec<String>,
    /// The round trip as measured from the row's region to the column's.
    measured: Vec<Vec<Duration>>,
}

impl Topology {
    /// The names of the shipped topologies.
    #[must_use]
    pub fn shipped() -> Vec<&'static str> {
        SHIPPED.iter().map(|(name, _)| *name).collect()
    }

    /// A shipped topology, or one from a CSV file. A shipped name goes before a file of that name.
    ///
    /// # Errors
    /// If there is neither, or the file is malformed or incomplete.
    pub fn load(name_or_path: &str) -> Result<Self, TopologyError> {
        Self::load_only(name_or_path, &[])
    }

    /// Like [`Topology::load`], but with only these regions, in this order. An empty list chooses
    /// all regions.
    ///
    /// # Errors
    /// Also if a region is unknown or is chosen twice.
    pub fn load_only(name_or_path: &str, only: &[String]) -> Result<Self, TopologyError> {
        if let Some((name, text)) = SHIPPED.iter().find(|(name, _)| *name == name_or_path) {
            return Self::parse_only(name, text, only);
        }
        let path = PathBuf::from(name_or_path);
        match text_file::read(&path) {
            Ok(text) => Self::parse_only(name_or_path, &text, only),
            Err(source) => Err(TopologyError::Unreadable { path, source }),
        }
    }

    /// Reads a topology from the text of a CSV file; `name` is for error messages.
    ///
    /// # Errors
    /// The first thing that is wrong with it, and in which line.
    pub fn parse(name: &str, text: &str) -> Result<Self, TopologyError> {
        Self::parse_only(name, text, &[])
    }

    fn parse_only(name: &str, text: &str, only: &[String]) -> Result<Self, TopologyError> {
        let table = read(text).map_err(|problem| problem.in_file(name))?;
        let chosen = names::choose(table.regions(), only)?;
        let measured = table.matrix(&chosen).map_err(|problem| problem.in_file(name))?;
        let regions = chosen.iter().map(|region| table.regions()[*region].clone()).collect();
        let topology = Self { name: name.to_owned(), regions, measured };
        let longest = topology.longest_round_trip();
        if longest > WORKABLE {
            tracing::warn!(
                "{name} has a round trip of {longest:?}, and requests time out above about \
                 {WORKABLE:?}; are its times in milliseconds?"
            );
        }
        Ok(topology)
    }

    /// The shipped name, or the path that it was loaded from.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The regions' names, in the chosen order or else the file's; there is at least one.
    #[must_use]
    pub fn regions(&self) -> &[String] {
        &self.regions
    }

    /// The index of a region in [`Topology::regions`]. Letter case and spacing matter only where
    /// they tell two regions apart.
    ///
    /// # Errors
    /// If there is no such region.
    pub fn region(&self, name: &str) -> Result<usize, TopologyError> {
        names::typed(&self.regions, name).ok_or_else(|| names::unknown(&self.regions, name))
    }

    /// The round trip between two nodes, one in each region (which may be the same one).
    ///
    /// # Panics
    /// If there are not so many regions.
    #[must_use]
    pub fn round_trip(&self, from: usize, to: usize) -> Duration {
        self.one_way(from, to) + self.one_way(to, from)
    }

    /// The longest round trip between two nodes.
    #[must_use]
    pub fn longest_round_trip(&self) -> Duration {
        let pairs = (0..self.regions.len()).flat_map(|from| (0..=from).map(move |to| (from, to)));
        pairs.map(|(from, to)| self.round_trip(from, to)).max().unwrap_or_default()
    }

    /// The latency from a node in one region to a node in the other: half of the round trip
    /// measured in that direction, to the microsecond. The two directions round in opposite ways,
    /// so that a symmetric round trip adds up exactly.
    ///
    /// # Panics
    /// If there are not so many regions.
    #[must_use]
    pub fn one_way(&self, from: usize, to: usize) -> Duration {
        let measured = self.measured[from][to];
        let half = u64::try_from((measured / 2).as_micros()).unwrap_or(u64::MAX);
        let half = Duration::from_micros(half);
        if from <= to { half } else { measured - half }
    }
}

#[cfg(test)]
mod tests;
