//! The `meridian` command line. The node is in `meridian-server-node`, and simulations and
//! experiments run in `meridian-server-harness`.

mod address;
pub mod allocator;
pub mod cli;
pub mod commands;
mod compat;
mod concurrency_args;
#[cfg(all(target_os = "linux", target_env = "gnu"))]
pub mod huge_pages;
mod parallel;
#[cfg(all(target_os = "linux", target_env = "gnu"))]
pub mod scheduling;
mod table;
pub mod thread_cache;

#[doc(hidden)]
pub use compat::*;
