//! A Meridian node: the wire protocol ([`pg`]), one node as a server process ([`process`]), and a
//! whole cluster in one process ([`cluster`]).

pub mod cluster;
pub mod console;
pub mod monitoring;
pub mod options;
pub mod pg;
pub mod process;
mod recovery;
