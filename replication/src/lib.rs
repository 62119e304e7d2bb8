//! Replicated logs over key ranges, and the network between nodes.
//!
//! * [`net`]: byte-level services between nodes, over gRPC or a simulated network.
//! * [`admission`]: with which peers a node may work.
//! * [`raft`]: Raft groups on openraft, one of the feeds of a [`StateMachine`].
//! * [`feed`]: what applies the entries of an ordered source to a [`StateMachine`].
//! * [`tablet`]: descriptors, which say what a tablet covers and where its replicas are.
//! * [`uncertainty`]: how leases and deadlines grow with the clocks' uncertainty.
//! * [`text_file`]: reads topologies and other files that users write.
//! * [`points`]: steps of all this that simulations count.

pub mod admission;
pub mod applier;
mod backlog;
pub mod clock_monitor;
mod codec;
mod compat;
pub mod failpoints;
pub mod net;
pub mod raft;
mod snapshot;
pub mod state_machine;
pub mod tablet;
pub mod text_file;
pub mod uncertainty;
mod watchdog;

pub use applier::{Applier, Entry, Progress};
#[doc(hidden)]
pub use compat::*;
pub use raft::{
    ConfirmError, Host, ProposeError, Replica, ReplicaStatus, Submitted, Timing, bootstrap_group,
    remove_group,
};
pub use snapshot::{Intake, rows_in_chunks};
pub use state_machine::{Members, Position, StateMachine};
pub use tablet::{Generation, Placement, PlacementChange, TabletDescriptor};
pub use uncertainty::Uncertainty;
pub use watchdog::{Failure, Watchdog};
