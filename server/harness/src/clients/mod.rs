//! Implementations of the lab's `Client` and `Environment`.

pub mod connector;
pub mod conninfo;
pub(crate) mod failover;
pub mod in_process;
pub mod session;
mod time;
mod tls;
pub mod wire;

pub use session::SessionClient;
pub use time::{ClientTime, NodeTime};

/// How many rows a COPY has taken, by its tag.
pub(crate) fn copied(tag: &str) -> u64 {
    tag.rsplit(' ').next().and_then(|count| count.parse().ok()).unwrap_or_default()
}
