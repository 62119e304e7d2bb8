//! Experiments: runs of a benchmark on a configured cluster.

pub mod inputs;
mod lower_bounds;
mod pairs;
pub mod service_times;
mod setup;
pub mod testbed;
pub mod validate;
