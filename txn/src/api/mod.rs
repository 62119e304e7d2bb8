//! The types that all engines share with the layers above: requests, results and errors.
//!
//! This module holds data only, and uses no other module of the crate.

mod buffer;
mod catalog;
mod clocks;
mod codec;
mod columns;
mod commit;
mod concurrency;
mod data;
mod error;
mod key_filter;
mod lock_mode;
mod locks;
mod procedures;
mod protocol;
mod row_locks;
mod scratch_changes;
mod sessions;
mod spill;
mod status;
mod table_mode;

pub use buffer::{Savepoint, WriteBuffer};
pub(crate) use catalog::{CATALOG_VERSION, CatalogDependency};
pub use catalog::{CatalogAccess, CatalogCheck, CatalogVersion};
pub use clocks::ClockStamp;
pub(crate) use clocks::UncertaintyLimit;
pub(crate) use codec::{decode, encode};
pub use columns::Columns;
pub(crate) use commit::Committed;
pub use commit::{CommitKind, CommitPath, CommitProtocol, CommitReport, Phases};
pub use concurrency::{ConcurrencyOptions, ConflictCause, Isolation, LockPolicy};
pub(crate) use data::{AsMutation, Grant, Leased, MutationRef, READ_LEASE, hull};
pub use data::{
    Changes, LeasedRead, Mutation, OnePhaseTxn, ReadAt, ReadSet, Row, SOON, ScanRequest,
    ScanResult, TabletRead, TxnLock, WriteRequest, changes_within, row_of,
};
pub use error::TxnError;
pub(crate) use error::{Result, not_executed};
pub use lock_mode::{LockMode, LockSavepoint, RowLock};
pub use locks::{Age, Lock, LockEpoch, Mode, TxnId, TxnMeta};
pub use procedures::{Computed, Procedures};
pub use protocol::{CommitMethod, ConcurrencyMethod, Mechanisms, Protocol, TimestampSource};
pub(crate) use row_locks::{Found, forwarding_prefix};
pub use row_locks::{LockedRow, RowLockRequest};
pub(crate) use scratch_changes::Spilled;
pub use sessions::AdvisoryLock;
pub(crate) use sessions::SessionId;
pub use spill::OwnWrites;
pub use status::{Member, TabletLock, TabletStatus};
pub use table_mode::TableMode;
