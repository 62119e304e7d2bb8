//! Transactions that are too large for one entry of a log.
//!
//! The gateway cuts such a change into pieces, and has each sequenced as an input of its own, between other people's. Every
//! node keeps them as rows that no table has, under their places; so they are in its copies, and outlast a crash. A last
//! input names these places, and *there* the transaction happens, validated and written like any other.
//!
//! ```text
//!   … piece │ a │ piece │ b │ piece │ c │ large: the three pieces │ d …
//! ```
//!
//! Nobody has to clean up after a gateway that dies: pieces are removed when the horizon passes them, used or not, and a
//! transaction that misses one is refused, everywhere alike.
//!
//! # Caveats
//!
//! It is executed alone: all transactions and strong reads behind it wait until its rows are written.

use bytes::Bytes;
use futures::stream::{self, StreamExt, TryStreamExt};
use meridian_storage::{DataSnapshot, KeyRange};
use meridian_truetime::Timestamp;

use super::gateway::{Sequenced, sequence};
use super::groups::unavailable;
use super::input::{Change, Task};
use crate::api::{TxnError, decode, encode};
use crate::gateway::Node;

/// So many pieces are under way at a time; what isn't more than that goes as it is.
const AT_ONCE: usize = 4;

/// The row of the piece at a place.
pub(super) fn key(at: Timestamp) -> Vec<u8> {
    [&[0xff; 10], &at.as_nanos().to_be_bytes()[..]].concat()
}

/// The rows of all pieces before a place.
pub(super) fn before(at: Timestamp) -> KeyRange {
    KeyRange::new(key(Timestamp::MIN), Some(key(at)))
}

/// What these pieces come to; nothing, if one of them isn't kept any more.
pub(super) fn assemble(
    view: &DataSnapshot,
    pieces: &[Timestamp],
) -> Result<Option<Change>, TxnError> {
    let mut whole = Vec::new();
    for at in pieces {
        let piece = view.get(&key(*at), *at)?.and_then(|version| version.value);
        let Some(piece) = piece else { return Ok(None) };
        whole.extend(piece);
    }
    decode(&whole).map(Some)
}

/// Has a change of any size sequenced, and executed.
pub(super) async fn sequence_change(node: &Node, change: &Change) -> Result<Sequenced, TxnError> {
    if change.size() <= node.chunk_bytes * AT_ONCE {
        return sequence(node, Task::Change(change.clone())).await;
    }
    let whole = Bytes::from(encode(change)?);
    let pieces: Vec<Bytes> = whole.chunks(node.chunk_bytes).map(|it| whole.slice_ref(it)).collect();
    let sent = stream::iter(pieces).map(|piece| sequence(node, Task::Piece(piece)));
    let places = sent.buffered(AT_ONCE).map_ok(|piece| piece.at).try_collect().await;
    drop(whole);
    match places {
        Ok(places) => sequence(node, Task::Large(places)).await,
        // Whatever became of that piece, nothing will of the transaction.
        Err(TxnError::Unknown { reason }) => Err(unavailable(&reason)),
        Err(error) => Err(error),
    }
}
