//! Divides a large transaction's writes into chunks, which are *staged*: sent to their tablet
//! before two-phase commit begins. Also counts the chunks that a tablet stores.

use std::iter::from_fn;

use meridian_storage::KeyRange;
use serde::{Deserialize, Serialize};

use crate::api::Mutation;

/// The approximate size of a chunk. A transaction's writes to one tablet are staged if they exceed
/// this size. The threshold is lower for a transaction that uses many tablets.
pub const CHUNK_BYTES: usize = 256 << 10;

/// Describes the writes that a transaction has staged in one tablet.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Staged {
    /// The number of chunks, which are numbered from zero.
    pub(crate) chunks: u64,
    /// The range from the first written key to the last.
    pub(crate) span: KeyRange,
}

/// The chunks of one transaction in a tablet's replicated state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StoredChunks {
    /// The number of chunks that have arrived.
    pub(crate) chunks: u64,
    /// One more than the highest chunk number.
    pub(crate) end: u64,
    /// The number of chunks that have been written as ordinary rows since the transaction
    /// committed.
    pub(crate) written: u64,
}

impl StoredChunks {
    /// Whether the tablet stores exactly the chunks `0..staged.chunks`, and has not turned any into
    /// rows yet.
    pub(crate) fn is_all_of(self, staged: &Staged) -> bool {
        self.chunks == staged.chunks && self.end == staged.chunks && self.written == 0
    }
}

/// Whether these writes must be staged.
pub(crate) fn is_large(mutations: &[Mutation], max_bytes: usize) -> bool {
    mutations.iter().map(Mutation::size).sum::<usize>() > max_bytes
}

/// Divides writes into chunks of about `max_bytes`, each with at least one write.
pub(crate) fn cut<E>(
    changes: impl Iterator<Item = Result<Mutation, E>>,
    max_bytes: usize,
) -> impl Iterator<Item = Result<Vec<Mutation>, E>> {
    let mut rest = changes.fuse();
    from_fn(move || {
        let (mut next, mut size) = (Vec::new(), 0);
        while size < max_bytes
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
    fn chunks_have_all_changes_in_order() {
        let change = |k: u8| Mutation::Put { key: vec![k], value: vec![0; usize::from(k)] };
        let all: Vec<Mutation> = (0..100).map(change).collect();
        for max_bytes in [1, 50, 1_000, 1 << 20] {
            let changes = all.iter().cloned().map(Ok::<_, ()>);
            let chunks: Vec<_> = cut(changes, max_bytes).flatten().collect();
            assert_eq!(chunks.concat(), all);
            assert_eq!(chunks.len() > 1, is_large(&all, max_bytes), "{max_bytes}");
        }
        assert_eq!(cut::<()>(std::iter::empty(), 1).count(), 0);
    }
}
