//! The keys of a memtable.
//!
//! A short key lies inside its tree node, so a search follows no pointers and a copy of the node counts
//! no references. A long key is shared, so that the copy does not allocate.

use std::borrow::Borrow;
use std::cmp::Ordering;
use std::ops::Deref;
use std::sync::Arc;

const INLINE: usize = 38;

/// Immutable bytes, which compare as a slice does.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct SmallKey(Place);

#[derive(Clone, Debug, PartialEq, Eq)]
enum Place {
    /// The length, and the bytes followed by zeros.
    Inline(u8, [u8; INLINE]),
    Shared(Arc<[u8]>),
}

impl From<&[u8]> for SmallKey {
    fn from(bytes: &[u8]) -> Self {
        let mut inline = [0; INLINE];
        Self(match (u8::try_from(bytes.len()), inline.get_mut(..bytes.len())) {
            (Ok(length), Some(used)) => {
                used.copy_from_slice(bytes);
                Place::Inline(length, inline)
            }
            _ => Place::Shared(bytes.into()),
        })
    }
}

impl Deref for SmallKey {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match &self.0 {
            Place::Inline(length, bytes) => &bytes[..usize::from(*length)],
            Place::Shared(bytes) => bytes,
        }
    }
}

impl Borrow<[u8]> for SmallKey {
    fn borrow(&self) -> &[u8] {
        self
    }
}

impl Ord for SmallKey {
    fn cmp(&self, other: &Self) -> Ordering {
        (**self).cmp(&**other)
    }
}

impl PartialOrd for SmallKey {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_and_long_keys_compare_as_their_bytes() {
        let lengths = [0, 1, INLINE - 1, INLINE, INLINE + 1, 256];
        let all: Vec<_> = lengths.iter().flat_map(|it| [vec![0; *it], vec![7; *it]]).collect();
        for (a, b) in all.iter().flat_map(|a| all.iter().map(move |b| (a, b))) {
            let (x, y) = (SmallKey::from(&a[..]), SmallKey::from(&b[..]));
            assert_eq!((&*x, x.cmp(&y), x == y), (&a[..], a.cmp(b), a == b));
            assert_eq!(matches!(x.0, Place::Inline(..)), a.len() <= INLINE);
        }
    }
}
