//! Calvin: agree on the input first, then execute it in one order everywhere (Thomson et al., *Calvin: Fast
//! Distributed Transactions for Partitioned Database Systems*, SIGMOD 2012; Ren, Thomson and Abadi, VLDB Journal
//! 2015).
//!
//! A cluster that is created with `calvin` has no tablets with leaders, no two-phase commit and no commit wait. Each
//! region has a *sequencer*, a Raft group across regions ([`sequencer`]). It collects what the region's gateways want to
//! do in *epochs*, and logs each of them as one entry ([`epochs`]). Every node has all logs, merges them into one order
//! ([`merge`]), and executes what concerns its partition ([`executor`]), with locks that are taken in the same order
//! ([`schedule`]).
//!
//! ```text
//!   gateways   ──▶ sequencer of region 1   │ epoch 7: a, b │ epoch 8: c │ ...
//!   gateways   ──▶ sequencer of region 2   │ epoch 7:      │ epoch 8: d │ ...
//!                                            merged: a, b, c, d  on every node
//! ```
//!
//! # What is promised
//!
//! * *One order*: by epoch, by sequencer, by place in the entry ([`calendar`]). Nothing but an entry in a sequencer's log
//!   closes its epochs; clocks only propose their names. So clocks that are wrong delay transactions, or date them wrongly,
//!   but never put them out of order.
//! * *Determinism*: what becomes of an input depends on it and on what comes before it, and on nothing else. Whatever is
//!   drawn (`now()`, `random()`, sequences' numbers) was drawn by the gateway and is in the input. Nodes compare a running
//!   digest of what they have decided and written; one that differs from most others stops.
//! * *Strict serializability*: a transaction is executed once at its gateway, on a snapshot. What it has read (ranges, with
//!   all that is missing there) and what it writes are sequenced. At its place in the order, what it has read must be as it
//!   was, or it ends with [`TxnError::Conflict`](crate::TxnError::Conflict), everywhere alike. (`FaunaDB` does the same.)
//!   A single CALL of a procedure is re-executed instead ([`reexecution`]).
//!   A strong read asks each sequencer for the last input that is certainly in its log, and reads once that is executed.
//! * *Durability*: an answer is given when the input is in a log and the gateway's node knows its outcome. An input that comes
//!   in a later epoch than the one that it names has no effect; so a gateway that doesn't know whether its input was logged
//!   waits until that epoch is over, and then may try again without doing anything twice.
//!
//! # Recovery
//!
//! A version's timestamp is its input's place in the order. Executing something reads as of just before its timestamp and
//! writes at it, so that doing it again, after a crash, changes nothing, even where later inputs have been executed by
//! then. What comes after the last input up to which all was durably executed is executed again.
//!
//! Each node keeps the epochs that some other hasn't executed yet; but none that lie back further than old versions of rows
//! are kept. A node that was away for longer takes a copy of another's rows ([`checkpoint`]). While *all* nodes of a partition are
//! away, there is no such copy, so input and old versions are kept without limit.
//!
//! # Caveats
//!
//! * Every node gets the whole input, however little of it concerns its partition ([`partitions`]).
//! * A tablet that is split, merged or moved may come to lie in another partition. All transactions wait while its rows are moved:
//!   split tables before they are large.
//! * Nobody waits for a lock that another session holds: FOR UPDATE is a read that is validated, and NOWAIT and SKIP LOCKED
//!   find nothing locked. Only a schema change that scans a table delays its writers ([`reservations`]).
//! * All transactions wait while a very large one is written ([`large`]).
//! * The number of sequencers is fixed when the cluster is created. A region that is added later uses the nearest one.
//! * A node keeps its partition. When a node is lost, no other takes over its partition until one is added.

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
mod requests;
mod reservation_table;
mod reservations;
mod schedule;
mod sequencer;
mod service;
mod snapshots;
mod startup;
mod transaction;
mod validate;
mod vote_cache;
mod votes;

pub use calendar::{CalvinOptions, EPOCH};
pub use groups::Sequencers;
pub(crate) use groups::has_data;
pub(crate) use startup::start;
