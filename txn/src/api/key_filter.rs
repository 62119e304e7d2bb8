//! A Bloom filter over the keys in a scratch file. Without it, each row of a bulk load in random order
//! would cost several searches of the file.

use std::hash::{DefaultHasher, Hasher};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use meridian_storage::KeyRange;

/// The most words of a filter, which take 2 MiB. It errs for about one key in twenty when it holds two million.
const MAX_WORDS: usize = 1 << 18;

/// A superset of the keys that were added. Clones share their bits, so a clone may also report later keys.
#[derive(Clone, Debug)]
pub(super) struct KeyFilter {
    words: Arc<[AtomicU64]>,
    /// Contains all ranges that were added.
    span: Option<Arc<KeyRange>>,
}

impl KeyFilter {
    /// An empty filter of at most `bytes`.
    pub(super) fn new(bytes: usize) -> Self {
        let words = (0..(bytes / 8).clamp(1, MAX_WORDS)).map(|_| AtomicU64::new(0));
        Self { words: words.collect(), span: None }
    }

    /// The three bits of a key are in one word, so that a lookup misses the cache only once.
    fn bits(&self, key: &[u8]) -> (&AtomicU64, u64) {
        let mut hasher = DefaultHasher::new();
        hasher.write(key);
        let hash = hasher.finish();
        let word = usize::try_from(hash >> 32).unwrap_or_default() % self.words.len();
        (&self.words[word], [0, 6, 12].iter().fold(0, |bits, by| bits | 1 << (hash >> by & 63)))
    }

    pub(super) fn add(&self, key: &[u8]) {
        let (word, bits) = self.bits(key);
        word.fetch_or(bits, Ordering::Relaxed);
    }

    /// Adds all keys from `first` to `last`, which is cheaper than hashing each row of a sorted load.
    pub(super) fn add_range(&mut self, first: &[u8], last: &[u8]) {
        let mut span = KeyRange::new(first, KeyRange::point(last).end);
        if let Some(old) = self.span.take().map(Arc::unwrap_or_clone) {
            span = KeyRange::new(span.start.min(old.start), span.end.max(old.end));
        }
        self.span = Some(Arc::new(span));
    }

    pub(super) fn may_contain(&self, key: &[u8]) -> bool {
        self.span.as_ref().is_some_and(|span| span.contains(key)) || {
            let (word, bits) = self.bits(key);
            word.load(Ordering::Relaxed) & bits == bits
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_reports_all_added_keys_and_few_others() {
        let (mut filter, key) = (KeyFilter::new(8 << 10), u32::to_be_bytes);
        (0..4_000).step_by(2).for_each(|k| filter.add(&key(k)));
        filter.add_range(&key(9_100), &key(9_200));
        filter.add_range(&key(9_000), &key(9_050));
        assert!((0..4_000).step_by(2).chain(9_000..=9_200).all(|k| filter.may_contain(&key(k))));
        let wrong = (1..4_000).step_by(2).filter(|k| filter.may_contain(&key(*k))).count();
        assert!(wrong < 20, "{wrong} of 2,000");
    }
}
