//! Staged writes, for transactions that are too large for one log entry.
//!
//! Normally a tablet's writes travel with its prepare or commit request, and are one log entry. An
//! entry of a hundred megabytes would delay all others on its node, take longer to replicate than
//! the leader lease lasts, and need several times its size in memory. Writes that total more than
//! [`chunks::CHUNK_BYTES`] are therefore *staged*: sent in chunks before any vote, after the
//! client's COMMIT or [during a bulk load](early). Their *span* is the range from the first key written in the tablet to the last.
//!
//! ```text
//!   gateway             a tablet's log
//!   lock the span
//!   chunk 0 ──────────▶ StageChunk 0   validated, and stored where no reader sees it
//!   chunk 1 ──────────▶ StageChunk 1   (several are in flight at a time)
//!   prepare / commit ─▶ Prepare        a small entry that says "two chunks"
//!   outcome ──────────▶ Resolve        chunk 0 becomes rows
//!                       Resolve        chunk 1 becomes rows, and the transaction ends
//! ```
//!
//! # Guarantees
//!
//! * *Atomicity and isolation.* The transaction is in doubt from its vote until its last chunk is
//!   applied. Meanwhile it keeps its locks, and reads of the span at or above its prepare timestamp
//!   wait. The closed timestamp stays below the prepare timestamp, and the tablet is neither split
//!   nor merged. A coordinator with staged writes is also one of its own participants, so it keeps
//!   the decision until those writes are applied.
//! * *Fairness.* Every entry is small, so heartbeats, leases and other tablets get their turn in between.
//!   The exception is the entry that aborts a load [in place](in_place), which removes all its rows.
//! * *Validation.* A chunk is validated and accepted only while the transaction has the span
//!   locked. Preparing checks, by the [lock epoch](crate::api::LockEpoch), that this lock was never
//!   lost. The rows cannot have changed, so the prepare entry does not validate the chunks again.
//! * *Duplicates.* A chunk is stored under its number, so a duplicate is ignored. The prepare entry
//!   states how many chunks there must be.
//! * *Cleanup.* The leader discards the chunks of a transaction that has no locks, as after a
//!   rollback, a wound, or a failure of the gateway or the previous leader. An attempt to commit
//!   that transaction then fails with a conflict.
//! * *Votes do not expire.* A participant logs a large transaction's locks, if they fit into the
//!   prepare entry. The next leader restores them, so the vote stays valid beyond the leader lease.
//! * *Memory and logs are bounded.* Each step handles a few chunks at a time, and large logs are purged early.
//!
//! # Caveats
//!
//! * The gateway holds all writes until the commit, in memory or in a scratch file, because the
//!   transaction may read them.
//! * Each replica writes a [compressed](packed) chunk twice, into its log and as a record, before it writes the rows.
//!   Only in an empty tablet does it write the rows [at once](in_place) instead of the record.
//! * The lock on the span also covers the keys between the written ones.
//! * If a participant has too many locks to log, its vote expires with its leader lease, as
//!   ordinary votes do.
//! * A read of the span may time out while the chunks are applied.

pub(crate) mod chunks;
pub(crate) mod early;
pub(crate) mod gateway;
pub(crate) mod in_place;
pub(crate) mod leader;
pub(crate) mod log;
pub(crate) mod packed;
pub(super) mod sender;
