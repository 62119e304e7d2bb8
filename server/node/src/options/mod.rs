//! Options that the command line and configuration files share, and their parsers.

pub mod splits;

use std::hash::{BuildHasher, RandomState};
use std::path::PathBuf;
use std::time::Duration;

use meridian_truetime::MAX_EPSILON;
use meridian_txn::{
    CommitMethod, CommitProtocol, ConcurrencyMethod, ConcurrencyOptions, Isolation, LockPolicy,
    Protocol, TimestampSource,
};

/// Where a cluster's data is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DataPlace {
    /// In memory, and gone at the end.
    Memory,
    /// In memory, over what a folder has, which stays as it is ([`Cluster::save`](crate::cluster::Cluster::save)).
    Over(PathBuf),
    /// In a folder.
    Folder(PathBuf),
}

/// One node of a demo.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeConfig {
    /// Its number, from 1.
    pub number: u64,
    /// The place of its region in the topology.
    pub region: usize,
    /// The port at which it serves clients.
    pub port: u16,
}

/// An unpredictable seed. The secrets of cancel requests are drawn from it too.
#[must_use]
pub fn fresh_seed() -> u64 {
    RandomState::new().hash_one(())
}

/// Parses the name of a [`CommitProtocol`]. Its successor is [`preset`].
///
/// # Errors
/// A message that lists the valid names.
pub fn protocol(name: &str) -> Result<CommitProtocol, String> {
    CommitProtocol::named(name)
        .ok_or_else(|| "expected commit_wait, two_phase or calvin".to_owned())
}

/// Parses the name of a protocol.
///
/// # Errors
/// A message that lists the valid names.
pub fn preset(name: &str) -> Result<Protocol, String> {
    one_of(Protocol::ALL, Protocol::name, name)
}

/// Parses the setting `timestamps`.
///
/// # Errors
/// A message that lists the valid names.
pub fn timestamps(name: &str) -> Result<TimestampSource, String> {
    one_of(TimestampSource::ALL, TimestampSource::name, name)
}

/// Parses the setting `concurrency`.
///
/// # Errors
/// A message that lists the valid names.
pub fn concurrency_method(name: &str) -> Result<ConcurrencyMethod, String> {
    one_of(ConcurrencyMethod::ALL, ConcurrencyMethod::name, name)
}

/// Parses the setting `commit`.
///
/// # Errors
/// A message that lists the valid names.
pub fn commit_method(name: &str) -> Result<CommitMethod, String> {
    one_of(CommitMethod::ALL, CommitMethod::name, name)
}

/// Parses what SQL's isolation levels mean.
///
/// # Errors
/// A message that lists the valid names.
pub fn isolation(name: &str) -> Result<Isolation, String> {
    one_of(Isolation::ALL, Isolation::name, name)
}

/// Parses the name of a lock policy.
///
/// # Errors
/// A message that lists the valid names.
pub fn lock_policy(name: &str) -> Result<LockPolicy, String> {
    one_of(LockPolicy::ALL, LockPolicy::name, name)
}

fn one_of<T: Copy>(all: &[T], name_of: fn(T) -> &'static str, name: &str) -> Result<T, String> {
    all.iter().copied().find(|it| name_of(*it) == name).ok_or_else(|| {
        let mut names: Vec<_> = all.iter().copied().map(name_of).collect();
        let last = names.pop().unwrap_or_default();
        format!("expected {} or {last}", names.join(", "))
    })
}

/// Prints a warning if the protocol lacks the isolation levels that were asked for.
pub fn warn_of_missing_levels(protocol: CommitProtocol, concurrency: ConcurrencyOptions) {
    if protocol == CommitProtocol::Calvin && concurrency.isolation == Isolation::Postgres {
        eprintln!(
            "WARNING: calvin runs every isolation level as serializable, so COMMIT can still fail with 40001."
        );
    }
}

/// Parses a clock uncertainty.
///
/// # Errors
/// A message, if it is no duration or too large.
pub fn epsilon(text: &str) -> Result<Duration, String> {
    check_epsilon(duration(text)?)
}

/// Refuses an uncertainty that leases and deadlines do not cover.
///
/// # Errors
/// A message that names the limit.
pub fn check_epsilon(epsilon: Duration) -> Result<Duration, String> {
    if epsilon > MAX_EPSILON {
        let epsilon = humantime::format_duration(epsilon);
        return Err(format!("epsilon is {epsilon}, but the limit is {MAX_EPSILON:?}"));
    }
    Ok(epsilon)
}

/// Parses the length of an epoch.
///
/// # Errors
/// A message, if it is no duration or out of range.
pub fn epoch(text: &str) -> Result<Duration, String> {
    match duration(text)? {
        epoch if (Duration::from_millis(1)..=Duration::from_secs(1)).contains(&epoch) => Ok(epoch),
        _ => Err("must be between 1ms and 1s".to_owned()),
    }
}

/// The shortest retention period: what is read now has to be there until it is read.
const SHORTEST_RETENTION: Duration = Duration::from_secs(10);

/// Parses a retention period.
///
/// # Errors
/// A message, if it is no duration or too short.
pub fn retention(text: &str) -> Result<Duration, String> {
    match duration(text)? {
        period if period < SHORTEST_RETENTION => Err("must be at least 10s".to_owned()),
        period => Ok(period),
    }
}

/// Parses a duration with a unit.
///
/// # Errors
/// A message with examples.
pub fn duration(text: &str) -> Result<Duration, String> {
    humantime::parse_duration(text)
        .map_err(|error| format!("{error} (durations look like 4ms, 250us or 1s)"))
}
