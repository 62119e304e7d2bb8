//! Clusters of nodes without SQL, in virtual time.

mod autosplit;
mod bank;
mod calvin;
mod chaos;
mod checks;
mod cluster;
mod crashes;
mod early_release;
mod elections;
mod epochs;
mod floors;
mod kv;
mod large;
mod latency;
mod leases;
mod lists;
mod one_entry;
mod paper;
mod processes;
mod schema;
mod spares;
mod stale;
mod tablet_map;
mod tablets;
mod transactions;
mod writes;
