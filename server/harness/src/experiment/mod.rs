//! Experiments: runs of a benchmark on a configured cluster.

pub mod cluster_copy;
mod cluster_state;
mod concurrency;
mod faults;
pub mod inputs;
mod load;
mod lower_bounds;
pub mod pairs;
mod scripts;
pub mod server;
pub mod service_times;
mod setup;
pub mod testbed;
pub mod trace;
mod traffic;
pub mod validate;
