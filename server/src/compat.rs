//! The paths of released versions, for modules that have moved.

#[doc(hidden)]
pub use meridian_server_node::{cluster, pg, process as node};

#[doc(hidden)]
pub use crate::allocator as memory;
#[doc(hidden)]
pub use crate::commands::demo::{self, banner};
#[doc(hidden)]
pub use crate::commands::status;

#[doc(hidden)]
pub mod config {
    pub use meridian_server_node::options::{DataPlace, NodeConfig};

    pub use crate::commands::demo::config::{ConfigError, DemoConfig};
}

#[doc(hidden)]
pub mod lab {
    pub use meridian_server_harness::clients::{NodeTime, SessionClient, wire};

    pub use crate::commands::lab::{calibrate, check, compare, run as sweep, trace};
    pub use crate::commands::workload;
}

#[doc(hidden)]
pub mod placement {
    pub use crate::commands::demo::args::PlacementArgs;
}

#[doc(hidden)]
pub mod sim {
    pub use meridian_server_harness::simulation::{Clocks, Kind};

    pub use crate::commands::sim::{Numbers, SimArgs, SimError, run};
}

#[doc(hidden)]
pub mod splits {
    pub use meridian_server_node::options::splits::Limit;

    pub use crate::commands::demo::args::SplitArgs;
}
