//! The `meridian` command line. The node is in `meridian-server-node`, and simulations and
//! experiments run in `meridian-server-harness`.

mod address;
pub mod allocator;
pub mod cli;
pub mod commands;
mod compat;
mod concurrency_args;
mod parallel;
mod table;

#[doc(hidden)]
pub use compat::*;
