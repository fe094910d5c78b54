//! The latest offset of each key in a part of a log. Owns its memory bound; keeps no keys, only their hashes.

use std::collections::HashMap;
use std::hash::{BuildHasher, BuildHasherDefault, Hasher, RandomState};

use ouzel_protocol::Offset;

/// Memory for one key in the worst case: a slot of 24 bytes and one byte of the table's own, in a table that has just
/// grown and still has its old half beside it.
const KEY_MEMORY_BYTES: usize = 25 * 8 / 7 * 3;

/// Tables among which the keys are divided. A table grows in one step, which must be short.
const TABLE_COUNT: usize = 64;

/// The 128-bit hash of a key. It has a random seed, so that nobody can construct two keys with the same hash.
type KeyHash = (u64, u64);

/// The latest offsets by key. Two keys count as one if their 128-bit hashes are equal.
pub(super) struct LatestOffsets {
    tables: Vec<HashMap<KeyHash, Offset, BuildHasherDefault<FirstHalf>>>,
    count: usize,
    seeds: (RandomState, RandomState),
    count_max: usize,
}

impl LatestOffsets {
    /// Returns an empty table that takes at most `memory_bytes`, but has room for at least 1,000 keys.
    pub(super) fn new(memory_bytes: usize) -> Self {
        Self {
            tables: vec![HashMap::default(); TABLE_COUNT],
            count: 0,
            seeds: (RandomState::new(), RandomState::new()),
            count_max: (memory_bytes / KEY_MEMORY_BYTES).max(1000),
        }
    }

    /// Notes that `key` has a record at `offset`, the highest so far. Returns false if there is no room for the key.
    pub(super) fn insert(&mut self, key: &[u8], offset: Offset) -> bool {
        let hash = self.hash(key);
        let table = &mut self.tables[hash.1 as usize % TABLE_COUNT];
        if let Some(latest) = table.get_mut(&hash) {
            *latest = offset;
            return true;
        }
        let has_capacity = self.count < self.count_max;
        if has_capacity {
            table.insert(hash, offset);
            self.count += 1;
        }
        has_capacity
    }

    /// Returns the offset of the latest record with this key.
    pub(super) fn get(&self, key: &[u8]) -> Option<Offset> {
        let hash = self.hash(key);
        self.tables[hash.1 as usize % TABLE_COUNT].get(&hash).copied()
    }

    /// Returns the number of keys.
    pub(super) fn len(&self) -> usize {
        self.count
    }

    fn hash(&self, key: &[u8]) -> KeyHash {
        (self.seeds.0.hash_one(key), self.seeds.1.hash_one(key))
    }
}

/// The hasher of the table: its keys are hashes already, and their first half is enough.
#[derive(Default)]
struct FirstHalf(Option<u64>);

impl Hasher for FirstHalf {
    fn write(&mut self, _: &[u8]) {
        unreachable!("a key hash is two u64");
    }

    fn write_u64(&mut self, half: u64) {
        self.0.get_or_insert(half);
    }

    fn finish(&self) -> u64 {
        self.0.unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_latest_offset_of_each_key_is_kept_until_there_is_no_room() {
        let mut latest = LatestOffsets::new(0);
        for round in 0..3_u64 {
            for key in 0..1000_u64 {
                assert!(latest.insert(&key.to_le_bytes(), Offset(1000 * round + key)));
            }
        }
        assert!(!latest.insert(b"one too many", Offset(3000)));
        assert!(latest.insert(&7_u64.to_le_bytes(), Offset(3001)));
        assert_eq!(latest.get(&7_u64.to_le_bytes()), Some(Offset(3001)));
        assert_eq!(latest.get(&8_u64.to_le_bytes()), Some(Offset(2008)));
        assert_eq!((latest.get(b"one too many"), latest.len()), (None, 1000));
    }
}
