//! The subcommands of `meridian lab`.

pub mod calibrate;
pub mod check;
mod client_args;
pub mod compare;
pub mod list;
mod load_args;
pub mod run;
pub mod trace;
