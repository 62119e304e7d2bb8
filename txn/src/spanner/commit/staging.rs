//! Staged writes, for transactions that are too large for one log entry.
//!
//! What a transaction writes in a tablet travels with the request that asks for its vote, or for the
//! commit, and is one entry there. That is right for a few rows. Of a hundred megabytes an entry would hold
//! up all others of its node, take longer to replicate than a lease lasts, and need several times its size
//! in memory wherever it passes. So whatever is beyond [`PIECE`] is *sent ahead*: after the client has said
//! COMMIT and before anybody votes.
//!
//! ```text
//!   gateway            a tablet's log
//!   lock the span
//!   piece 0 ─────────▶ Keep 0    validated, kept in a record of its own: nobody reads it
//!   piece 1 ─────────▶ Keep 1    (a few are on their way at a time)
//!   piece 2 ─────────▶ Keep 2
//!   prepare / commit ▶ Prepare   "three pieces", or Decide: small, and all that others wait for
//!   written? ────────▶ Finish    piece 0 becomes rows, and its record goes
//!                      Finish    piece 1
//!                      Finish    piece 2: the transaction is over here
//! ```
//!
//! # What is promised
//!
//! * *Atomicity and isolation* are those of any other transaction in doubt (`crate::spanner::commit`). From its vote
//!   until the last piece is written, reads of the span at its lowest timestamp or above wait, no timestamp
//!   is closed there, its locks stay, and the tablet is not split or merged. A coordinator that has pieces of
//!   its own is a participant as well, from the entry that decides on: it has to hear of the outcome like the
//!   others, so nobody forgets that before all is written.
//! * *Others go on*: every entry is small, so the node's heartbeats, leases, and other tablets have their turn
//!   between two of them.
//! * *What was validated stays so*: a piece is kept only while the transaction has its lock on the span, and the
//!   vote only counts if that was never lost ([`Hold`](crate::api::Hold)). So no key is looked at again.
//! * *A piece that comes twice* has the same number, and is kept once. The vote names how many there must be.
//! * *Nothing is left*: pieces of a transaction that has no locks in the tablet any more, because it was rolled
//!   back or wounded, or its gateway or the leader is gone, are thrown away by whoever leads. A commit that
//!   loses a leader before the vote is refused, with a conflict.
//! * *No vote runs out*: the votes of small transactions hold as long as the leader's lease, which was too short
//!   for large entries on a busy machine, and the commit was refused. A large transaction writes its locks into
//!   the log together with its vote. So the next leader has them all, and the vote holds until the outcome is
//!   known ([`Part::large`](super::Part::large)).
//!
//! * *Memory and logs are bounded*: whoever passes pieces on, stores, applies or writes them has a few at a time,
//!   and a log that has many bytes applied gives them up early.
//!
//! # Caveats
//!
//! * The gateway holds all changes until the commit, in memory or in a scratch file, because the
//!   transaction may read them.
//! * Each replica writes a row three times: into its log, into the piece's record, and as a row.
//! * The lock on the span keeps others out of what lies between the keys.
//! * A participant that hasn't got a piece itself may have more locks than are logged with a vote; its vote ends
//!   with the lease, as that of a small transaction does.
//! * Who reads the span while the pieces are written waits, and may give up.

use std::iter::from_fn;

use meridian_storage::KeyRange;
use serde::{Deserialize, Serialize};

use crate::api::Mutation;

/// What is larger is sent ahead, in pieces of about that many bytes.
pub const PIECE: usize = 256 << 10;

/// Changes that a tablet keeps since before the vote.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Ahead {
    /// Their numbers begin with zero.
    pub(crate) pieces: u64,
    /// From the first key that changes to the last.
    pub(crate) span: KeyRange,
}

/// What a tablet keeps of one transaction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Kept {
    /// So many pieces have come.
    pub(crate) pieces: u64,
    /// Above the highest of their numbers.
    pub(crate) end: u64,
    /// Those below are rows already.
    pub(crate) written: u64,
}

impl Kept {
    /// Whether exactly these are there.
    pub(crate) fn is_all_of(self, ahead: &Ahead) -> bool {
        self.pieces == ahead.pieces && self.end == ahead.pieces && self.written == 0
    }
}

/// Whether changes are too many for one entry.
pub(crate) fn is_large(mutations: &[Mutation], piece: usize) -> bool {
    mutations.iter().map(Mutation::size).sum::<usize>() > piece
}

/// Cuts changes into pieces of about that many bytes, each with one change at least.
pub(crate) fn cut<E>(
    changes: impl Iterator<Item = Result<Mutation, E>>,
    piece: usize,
) -> impl Iterator<Item = Result<Vec<Mutation>, E>> {
    let mut rest = changes.fuse();
    from_fn(move || {
        let (mut next, mut size) = (Vec::new(), 0);
        while size < piece
            && let Some(change) = rest.next()
        {
            match change {
                Ok(change) => {
                    size += change.size();
                    next.push(change);
                }
                Err(error) => return Some(Err(error)),
            }
        }
        (!next.is_empty()).then_some(Ok(next))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pieces_have_all_changes_in_their_order() {
        let change = |k: u8| Mutation::Put { key: vec![k], value: vec![0; usize::from(k)] };
        let all: Vec<Mutation> = (0..100).map(change).collect();
        for piece in [1, 50, 1_000, 1 << 20] {
            let changes = all.iter().cloned().map(Ok::<_, ()>);
            let pieces: Vec<_> = cut(changes, piece).flatten().collect();
            assert_eq!(pieces.concat(), all);
            assert_eq!(pieces.len() > 1, is_large(&all, piece), "{piece}");
        }
        assert_eq!(cut::<()>(std::iter::empty(), 1).count(), 0);
    }
}
