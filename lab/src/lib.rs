//! Workloads, checkers, benchmarks and experiments for distributed SQL databases.
//!
//! The lab uses no other crate of Meridian. It drives a [`Client`] in an [`Environment`], so the same
//! workload runs on a session in the same process, also in virtual time, and over the wire on any
//! PostgreSQL server.
//!
//! Each module uses only those above it:
//!
//! | module | contents |
//! |---|---|
//! | [`histories`] | what clients requested and were told, and when |
//! | [`checkers`] | serializability and external consistency of a history |
//! | [`workloads`] | clients that test a guarantee, and record a history |
//! | [`benchmarks`] | clients that measure latency and throughput: TPC-C, YCSB and others |
//! | [`experiments`] | experiment files, and the runs that they stand for |
//! | [`reports`] | tables, plots and pages of results |

pub mod benchmarks;
pub mod checkers;
mod client;
pub mod commit;
mod compat;
pub mod experiments;
#[cfg(test)]
mod fake;
pub mod histories;
pub mod reports;
mod retries;
mod rng;
pub mod workloads;

pub use client::{Client, ClientError, Database, Environment, Outcome, Reply};
pub use compat::*;
