//! Where a tablet can be split, and the descriptors that a split produces.

use meridian_replication::TabletDescriptor;
use meridian_storage::{KeyReader, TabletId};

use crate::api::{Result, TxnError};

/// Whether a tablet may be split at `key` without dividing a *directory*: a row of a top-level
/// (root) table together with the rows that are interleaved in it. The key must be the root table's
/// id, followed by one or more leading columns of that table's primary key.
pub(crate) fn directory_begins(key: &[u8], descriptor: &TabletDescriptor) -> bool {
    let mut reader = KeyReader::new(key);
    if reader.table().is_err() {
        return false;
    }
    for &(kind, order) in &descriptor.root_key {
        if reader.value(kind, order).is_err() {
            return false;
        }
        if reader.is_empty() {
            return true;
        }
    }
    false
}

/// Refuses a split that would separate a root row from the rows that are interleaved in it.
pub(crate) fn check_boundary(key: &[u8], descriptor: &TabletDescriptor) -> Result<()> {
    if !directory_begins(key, descriptor) {
        return Err(TxnError::refused(
            "a tablet cannot be split inside a directory",
            "Split at a key of the root table. A root row and its interleaved rows stay \
             together.",
        ));
    }
    Ok(())
}

/// Shortens `left` to end before `key`, and returns the descriptor of the tablet that begins there.
pub(crate) fn cut(
    left: &mut TabletDescriptor,
    key: &[u8],
    child: TabletId,
    sticky: bool,
) -> TabletDescriptor {
    left.generation = left.generation.next();
    let mut right = TabletDescriptor { id: child, sticky, ..left.clone() };
    right.range.start = key.to_vec();
    left.range.end = Some(key.to_vec());
    right
}

/// Returns the left and right descriptors after a split at `key`. The right one is `None` if the
/// tablet already begins at `key`. `sticky` marks the split as manual, so that no automatic merge
/// undoes it.
pub(crate) fn divide(
    mut tablet: TabletDescriptor,
    key: &[u8],
    child: TabletId,
    sticky: bool,
) -> Result<(TabletDescriptor, Option<TabletDescriptor>)> {
    if key == tablet.range.start {
        if sticky && !tablet.sticky {
            (tablet.sticky, tablet.generation) = (true, tablet.generation.next());
        }
        return Ok((tablet, None));
    }
    if !tablet.range.contains(key) {
        return Err(TxnError::Moved { tablet: tablet.id, known: vec![tablet] });
    }
    check_boundary(key, &tablet)?;
    let right = cut(&mut tablet, key, child, sticky);
    Ok((tablet, Some(right)))
}
