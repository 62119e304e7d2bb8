//! Staged writes at a tablet's leader ([`crate::spanner::commit::staging`]).

use meridian_truetime::EnvironmentExt;

use super::leader::Tablet;
use crate::api::{Mutation, TxnError, TxnId};
use crate::failpoints;
use crate::spanner::command::Command;
use crate::spanner::requests::Piece;

/// One entry of the log takes at most so many bytes.
pub(super) const MAX_ENTRY_BYTES: usize = 60 << 20;

impl Tablet {
    /// Keeps a piece of what a transaction may write, if it has its locks; returns when that is applied.
    pub(crate) async fn keep(&self, piece: Piece) -> Result<(), TxnError> {
        let Piece { txn, held, number, mutations, .. } = piece;
        let size = mutations.iter().map(Mutation::size).sum();
        if size > MAX_ENTRY_BYTES {
            return Err(TxnError::TooLarge { size, limit: MAX_ENTRY_BYTES });
        }
        let leadership = self.lasting_leadership().await?;
        self.inner.env.reach(failpoints::KEEPS).await;
        let submitted = {
            let _in_order = leadership.log_order.lock().await;
            if !leadership.locks.holds(txn, held) {
                return Err(TxnError::Conflict);
            }
            let min = leadership.allocator().vote();
            self.take(&leadership, min).await?;
            self.submit(&leadership, min, Command::Keep { txn, number, min, mutations }, None)
                .await?
        };
        self.answered(&leadership, submitted).await.map(drop)
    }

    /// Throws away what these transactions have sent ahead.
    pub(crate) async fn discard(&self, txns: Vec<TxnId>) -> Result<(), TxnError> {
        let leadership = self.leadership().await?;
        self.inner.env.note(failpoints::DISCARDED);
        self.log(&leadership, &Command::Discard { txns }).await.map(drop)
    }
}
