//! Applies the chunks of a direct load on every replica.

use meridian_storage::StorageError;
use meridian_truetime::Timestamp;

use crate::spanner::command::Outcome;
use crate::spanner::commit::staged::packed::{DECODED, Packed};
use crate::spanner::tablet::apply::Apply;
use crate::spanner::tablet::state::LOADED_AT;

/// Writes the rows, if the tablet still serves their keys.
pub(crate) fn apply(apply: &mut Apply<'_>, chunk: &Packed) -> Result<Outcome, StorageError> {
    let unpacked = chunk.unpack().expect(DECODED);
    let puts = unpacked.mutations().expect(DECODED);
    let outcome = apply.validate(Timestamp::MAX, &[], &puts)?;
    if outcome.is_ok() {
        apply.write(LOADED_AT, Vec::new(), puts);
    }
    Ok(outcome.map(|_| LOADED_AT))
}
