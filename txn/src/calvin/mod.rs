//! Calvin: agree on the order of transactions first, and then execute them deterministically on
//! every replica (Thomson et al., *Calvin: Fast Distributed Transactions for Partitioned Database
//! Systems*, SIGMOD 2012; Ren, Thomson and Abadi, VLDB Journal 2015).
//!
//! This engine has no tablet leaders, no two-phase commit and no commit wait. Each region has a
//! [`sequencer`], a Raft group that spans regions. It batches the [`input`] of the region's
//! gateways into [`epochs`], and logs each epoch as one entry. Every node has all logs, and
//! [`merge`]s them into one order. An *input* is a transaction or a maintenance task. A node's
//! [`executor`] runs the inputs that concern the node's partition, with locks that are granted in
//! that order ([`schedule`]).
//!
//! ```text
//!   gateways   ──▶ sequencer of region 1   │ epoch 7: a, b │ epoch 8: c │ ...
//!   gateways   ──▶ sequencer of region 2   │ epoch 7:      │ epoch 8: d │ ...
//!                                            merged: a, b, c, d  on every node
//! ```
//!
//! # Guarantees
//!
//! * *One order*: by epoch, by sequencer, and by index in the entry ([`calendar`]). Only a log
//!   entry *closes* an epoch, after which that sequencer adds no input to it. Wrong clocks can
//!   delay transactions or give them inaccurate timestamps, but cannot reorder them.
//! * *Determinism*: an input's outcome depends only on the input and on those before it. The
//!   gateway puts the values of `now()`, `random()` and sequences into the input. Nodes compare a
//!   running digest of their results, and a node that differs from the majority stops.
//! * *Strict serializability*: the gateway runs a transaction on a snapshot, and sequences its read
//!   ranges and writes. If those ranges have changed between the snapshot and the transaction's
//!   position in the order, the transaction aborts, as in `FaunaDB`. A single procedure CALL is
//!   re-executed instead ([`reexecution`]). A strong read asks each sequencer for its last
//!   committed input, and waits until its node has executed those inputs.
//! * *Durability*: the gateway responds when the input is logged and its own node has executed it.
//!   An input has no effect after its expiry epoch. A gateway that does not know whether its input
//!   was logged waits for that epoch, and can then retry safely.
//!
//! # Recovery
//!
//! An input reads just before its timestamp and writes at it. Executing it twice is therefore
//! harmless, even if later inputs ran in between. After a crash, a node executes everything after
//! its last durable position again.
//!
//! Nodes keep an epoch until all peers have executed it, but normally no longer than the retention
//! period of old versions. A node that was down for longer restores a [`checkpoint`]. The exception
//! is a partition whose nodes are *all* down: none could supply a checkpoint, so the other
//! partitions keep input and old versions without limit.
//!
//! # Limits
//!
//! * Every node receives all input, however little of it concerns its [partition](partitions).
//! * A split, merge or move can send rows to another partition, and all transactions wait
//!   meanwhile. Split tables before they are large.
//! * Sessions hold no locks. FOR UPDATE is a validated read, and NOWAIT and SKIP LOCKED find
//!   nothing locked. Only a schema change that scans a table delays that table's writers
//!   ([`reservations`]).
//! * All transactions wait while a [`large`] one is written.
//! * The number of sequencers is fixed. A region that is added later uses the nearest one.
//! * A node never changes its partition, so only a new node can replace a lost one.

mod backlog;
pub(crate) mod calendar;
mod catalog;
mod checkpoint;
mod closing;
mod engine;
mod epochs;
mod events;
mod execute;
mod executor;
mod failures;
mod gateway;
mod groups;
mod input;
mod input_log;
mod large;
mod layout;
mod maintenance;
mod merge;
mod node;
mod outcomes;
mod partitions;
mod progress;
mod reads;
mod reexecution;
mod relocation;
pub(crate) mod requests;
mod reservation_table;
mod reservations;
mod schedule;
mod sequencer;
mod service;
mod snapshots;
mod startup;
mod transaction;
mod turns;
mod validate;
mod vote_cache;
mod votes;

pub use calendar::{CalvinOptions, EPOCH};
pub use groups::Sequencers;
pub(crate) use groups::has_data;
pub(crate) use startup::start;
