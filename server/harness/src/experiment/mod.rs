//! Experiments: runs of a benchmark on a configured cluster.

mod faults;
pub mod inputs;
mod lower_bounds;
mod pairs;
mod scripts;
pub mod service_times;
mod setup;
pub mod testbed;
mod traffic;
pub mod validate;
