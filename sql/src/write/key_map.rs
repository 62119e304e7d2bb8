//! An ordered map of keys that is a vector for as long as they are added in ascending order.
//!
//! Most statements change one row, or rows in the order of a scan or of a sorted load. They need no tree.

use std::collections::BTreeMap;

/// At most one of the two collections has entries.
#[derive(Debug, Default)]
pub(super) struct KeyMap<V> {
    ascending: Vec<(Vec<u8>, V)>,
    tree: BTreeMap<Vec<u8>, V>,
}

impl<V: Default> KeyMap<V> {
    fn position(&self, key: &[u8]) -> Result<usize, usize> {
        match self.ascending.last() {
            Some((last, _)) if last.as_slice() < key => Err(self.ascending.len()),
            _ => self.ascending.binary_search_by(|(own, _)| own.as_slice().cmp(key)),
        }
    }

    pub(super) fn get(&self, key: &[u8]) -> Option<&V> {
        self.position(key).map_or_else(|_| self.tree.get(key), |at| Some(&self.ascending[at].1))
    }

    /// The value of a key, which is the default if the key is new.
    pub(super) fn entry(&mut self, key: Vec<u8>) -> &mut V {
        match self.position(&key) {
            Ok(at) => &mut self.ascending[at].1,
            Err(at) if at == self.ascending.len() && self.tree.is_empty() => {
                self.ascending.push((key, V::default()));
                &mut self.ascending[at].1
            }
            Err(_) => {
                if self.tree.is_empty() {
                    self.tree = std::mem::take(&mut self.ascending).into_iter().collect();
                }
                self.tree.entry(key).or_default()
            }
        }
    }

    pub(super) fn last_key(&self) -> Option<&Vec<u8>> {
        self.ascending.last().map(|(key, _)| key).or_else(|| self.tree.keys().next_back())
    }

    /// Adds entries whose keys ascend from [`Self::last_key`].
    pub(super) fn append(&mut self, mut entries: Vec<(Vec<u8>, V)>) {
        match (self.ascending.is_empty(), self.tree.is_empty()) {
            (true, true) => self.ascending = entries,
            (false, _) => self.ascending.append(&mut entries),
            (_, false) => self.tree.extend(entries),
        }
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&Vec<u8>, &V)> {
        self.ascending.iter().map(|(key, value)| (key, value)).chain(&self.tree)
    }

    pub(super) fn into_entries(self) -> impl Iterator<Item = (Vec<u8>, V)> {
        self.ascending.into_iter().chain(self.tree)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn ascending_and_repeated_keys_build_no_tree() {
        let mut map = KeyMap::<u32>::default();
        [1, 2, 5, 2, 5].into_iter().for_each(|key| *map.entry(vec![key]) += 1);
        map.append(vec![(vec![6], 1), (vec![7], 1)]);
        assert_eq!((map.ascending.len(), map.tree.len()), (5, 0));
        map.entry(vec![3]);
        assert_eq!((map.ascending.len(), map.tree.len()), (0, 6));
    }

    proptest! {
        #[test]
        fn it_behaves_like_a_tree(steps in prop::collection::vec((0..20_u8, any::<bool>()), 0..12)) {
            let (mut map, mut model) = (KeyMap::<u32>::default(), BTreeMap::<Vec<u8>, u32>::new());
            for (key, appends) in steps {
                if appends {
                    let next = model.keys().next_back().map_or(0, |last| last[0] + 1);
                    let entries: Vec<_> = (next..next + key % 3).map(|key| (vec![key], 1)).collect();
                    model.extend(entries.clone());
                    map.append(entries);
                } else {
                    *map.entry(vec![key]) += 1;
                    *model.entry(vec![key]).or_default() += 1;
                }
                prop_assert!(map.iter().eq(&model));
                prop_assert_eq!(map.last_key(), model.keys().next_back());
                prop_assert!((0..50_u8).all(|key| map.get(&[key]) == model.get([key].as_slice())));
            }
            prop_assert!(map.into_entries().eq(model));
        }
    }
}
