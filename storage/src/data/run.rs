//! Consecutive versions of a [batch](super::WriteBatch), which lie in its buffer.
//!
//! Each version is two lengths, its [position](super::rowkey) and its [value](super::stored_value), as the
//! file stores them. A run notices whether its keys ascend, as those of a bulk load do. Its key range and
//! size then need no pass over the versions.

use std::ops::Range;

use meridian_truetime::Timestamp;

use super::rowkey::{append, compare_bytes, split};
use super::stored_value::tag;

const LENGTH: usize = size_of::<usize>();

/// The bytes that a version takes in the buffer beside its key, timestamp and row.
pub(super) const FRAMING: usize = 2 * LENGTH + 1;

#[derive(Clone, Debug)]
pub(super) struct Run {
    in_buffer: Range<usize>,
    count: usize,
    /// Where the last key is. `None` once a key has not been above the previous one.
    last_key: Option<Range<usize>>,
}

impl Run {
    /// An empty run at the end of a buffer.
    pub(super) fn new(buffer: &[u8]) -> Self {
        let end = buffer.len()..buffer.len();
        Self { in_buffer: end.clone(), count: 0, last_key: Some(end) }
    }

    /// Adds a version. The run must be the last in its buffer.
    pub(super) fn push(
        &mut self,
        buffer: &mut Vec<u8>,
        (key, ts): (&[u8], Timestamp),
        row: Option<&[u8]>,
    ) {
        let is_below = |last: &Range<usize>| compare_bytes(&buffer[last.clone()], key).is_lt();
        let ascends = self.count == 0 || self.last_key.as_ref().is_some_and(is_below);
        let contents = row.unwrap_or_default();
        buffer.extend_from_slice(&(key.len() + size_of::<Timestamp>()).to_ne_bytes());
        buffer.extend_from_slice(&(1 + contents.len()).to_ne_bytes());
        self.last_key = ascends.then(|| buffer.len()..buffer.len() + key.len());
        append(buffer, key, ts);
        buffer.push(tag(row, false));
        buffer.extend_from_slice(contents);
        (self.in_buffer.end, self.count) = (buffer.len(), self.count + 1);
    }

    pub(super) fn count(&self) -> usize {
        self.count
    }

    /// The sum of the versions' [weights](super::estimate::weight).
    pub(super) fn weight(&self) -> usize {
        self.in_buffer.len() - self.count * FRAMING
    }

    /// The positions and encoded values.
    pub(super) fn encoded<'b>(
        &self,
        buffer: &'b [u8],
    ) -> impl Iterator<Item = (&'b [u8], &'b [u8])> + use<'b> {
        let mut rest = &buffer[self.in_buffer.clone()];
        std::iter::from_fn(move || {
            let (position_length, after) = rest.split_first_chunk()?;
            let (value_length, after) = after.split_first_chunk()?;
            let (position, after) = after.split_at(usize::from_ne_bytes(*position_length));
            let (value, after) = after.split_at(usize::from_ne_bytes(*value_length));
            rest = after;
            Some((position, value))
        })
    }

    /// The first and the last key, if the keys ascend.
    pub(super) fn ends<'b>(&self, buffer: &'b [u8]) -> Option<(&'b [u8], &'b [u8])> {
        let last = &buffer[self.last_key.clone()?];
        self.encoded(buffer).next().map(|(first, _)| (split(first).0, last))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::data::estimate::weight;
    use crate::data::stored_value::StoredValue;

    proptest! {
        #[test]
        fn a_run_knows_what_a_pass_over_its_versions_would_find(
            mut versions in prop::collection::vec(
                (prop::collection::vec(0..3_u8, 0..3), 0..3_u64, any::<Option<Vec<u8>>>()),
                1..6,
            ),
            is_sorted: bool,
        ) {
            if is_sorted {
                versions.sort();
            }
            let mut buffer = b"an earlier run".to_vec();
            let mut run = Run::new(&buffer);
            for (key, ts, row) in &versions {
                run.push(&mut buffer, (key, Timestamp::from_nanos(*ts)), row.as_deref());
            }
            let read = run.encoded(&buffer).map(|(position, value)| {
                let (key, ts) = split(position);
                (key.to_vec(), ts.as_nanos(), StoredValue::decode(value).row.map(<[u8]>::to_vec))
            });
            prop_assert_eq!(&read.collect::<Vec<_>>(), &versions);
            let ascends = versions.is_sorted_by(|one, next| one.0 < next.0);
            let ends = (&*versions[0].0, &*versions[versions.len() - 1].0);
            prop_assert_eq!(run.ends(&buffer), ascends.then_some(ends));
            let weights = versions.iter().map(|(key, _, row)| weight(key, row.as_deref()));
            prop_assert_eq!((run.count(), run.weight() as u64), (versions.len(), weights.sum()));
        }
    }
}
