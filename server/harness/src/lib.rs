//! Runs the lab's workloads on clusters in this process. [`simulation`] injects random faults and
//! checks guarantees; [`experiment`] measures a configured benchmark. Both use the same [`clients`]
//! and the same cluster.

pub mod clients;
mod common;
pub mod experiment;
pub mod simulation;
