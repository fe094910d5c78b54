//! Counters by key, which the versions of the metadata share as far as they are equal.

use rpds::RedBlackTreeMapSync;

/// Counters by key. A counter at zero has no entry, so equal counts are equal values.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Counts<K: Ord>(RedBlackTreeMapSync<K, usize>);

impl<K: Ord> Default for Counts<K> {
    fn default() -> Self {
        Self(RedBlackTreeMapSync::new_sync())
    }
}

impl<K: Ord + Copy> Counts<K> {
    pub(super) fn get(&self, key: K) -> usize {
        self.0.get(&key).copied().unwrap_or(0)
    }

    pub(super) fn raise(&mut self, key: K) {
        self.0.insert_mut(key, self.get(key) + 1);
    }

    pub(super) fn lower(&mut self, key: K) {
        match self.get(key).checked_sub(1).expect("a counter was raised before it is lowered") {
            0 => drop(self.0.remove_mut(&key)),
            count => self.0.insert_mut(key, count),
        }
    }
}
