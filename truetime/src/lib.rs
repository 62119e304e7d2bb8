#![doc = include_str!("essay.md")]

pub mod clock;
mod compat;
mod cost;
pub mod entropy;
pub mod env;
pub mod events;
pub mod failpoints;
mod gate;
mod guarded_clock;
mod hybrid;
pub mod interval;
mod moment;
pub mod mutants;
mod os_clock;
pub mod seeds;
pub mod threads;
mod timer;
pub mod timestamp;
pub mod wait;
pub mod world;

pub use clock::{ClockError, ClockSettings, MAX_EPSILON, SimulatedClock, SystemClock};
#[doc(hidden)]
pub use compat::*;
pub use cost::WorkCosts;
pub use env::{CostModel, Elapsed, Env, Environment, EnvironmentExt, Work};
pub use guarded_clock::GuardedClock;
pub use hybrid::HybridClock;
pub use interval::{TrueTime, TtInterval};
pub use moment::Moment;
pub use timestamp::Timestamp;
pub use wait::wait_until_after;
pub use world::{NodeEnvironment, World};
