//! The subcommands, one module each.

pub mod decommission;
pub mod demo;
pub mod lab;
pub mod recover;
pub mod setup;
pub mod sim;
pub mod start;
pub mod status;
pub mod workload;
