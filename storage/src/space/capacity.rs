//! The arithmetic that keeps the journal from waiting for itself (rule J8): the most journal bytes that entries can
//! take, and the bytes that files have for them. Pure functions, called when entries are queued and when journal files
//! are released.
//!
//! Every entry takes a permit before it is queued: data, carries, log starts, drops. At all times
//!
//! ```text
//! queued + promised <= capacity
//! ```
//!
//! - `capacity`: bytes that commits can still take in journal files that exist and that replay does not need.
//! - `queued`: the most that the entries in the queue take.
//! - `promised`: the most that entries can take that have a permit and are not queued yet.
//!
//! So the commit loop always finds a file, and never waits for recycling. Recycling never waits for the journal either:
//! it carries a remainder only if it gets the permit at once. Otherwise padding or the end of the partition's
//! segment completes the block, which moves the remainder into the segment without any entry.
//!
//! One recycling carries, over all of its passes, at most three quarters of the bytes that it releases, and at most
//! [`StoreConfig::carry_bytes_max`]. Recycling every full file therefore leaves capacity for the largest entry, beside
//! the capacity that the next recycling needs for its carries:
//!
//! ```text
//! (files - 1) * file_capacity - carry_bytes_max >= carry_bytes_max + cost of the largest batch
//! ```
//!
//! [`StoreConfig::assert_sane`] refuses sizes that break this relation. For an entry above
//! [`StoreConfig::batch_bytes_max`], the number of files rises until the relation holds again.

use ouzel_protocol::BATCH_HEADER_BYTES;

use crate::config::{BLOCK, StoreConfig};
use crate::format::commit::{COMMIT_HEADER_BYTES, ENTRY_HEADER_BYTES};

/// Least capacity for a commit at the end of a file. With less, the commit is written into the next file.
const COMMIT_CAPACITY_MIN: u64 = 64 * 1024;

/// The most that an entry takes beside its payload: its header, and zeros up to a multiple of 8.
pub(crate) const ENTRY_OVERHEAD: u64 = ENTRY_HEADER_BYTES as u64 + 8;

/// The most that a commit takes beside its entries: its header, another entry header if an entry is cut into fragments,
/// and zeros up to a whole block.
const COMMIT_OVERHEAD: u64 = COMMIT_HEADER_BYTES as u64 + ENTRY_OVERHEAD + BLOCK as u64;

/// Most commits that are closed early because their file ends. Applies if commits can be larger than
/// [`COMMIT_CAPACITY_MIN`].
const SHORT_COMMITS_MAX: u64 = 3;

/// A number of entries, and the size of all their payloads.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct EntryTotals {
    pub(crate) count: u64,
    pub(crate) payload_bytes: u64,
}

impl EntryTotals {
    /// Returns the totals for a single entry.
    pub(crate) fn one(payload_bytes: usize) -> Self {
        Self { count: 1, payload_bytes: payload_bytes as u64 }
    }

    /// Returns the entries for batches that are queued together. Their number is unknown, so it is the most that fit
    /// into `payload_bytes`.
    pub(crate) fn batches_of(payload_bytes: usize) -> Self {
        let headers = payload_bytes / BATCH_HEADER_BYTES * ENTRY_OVERHEAD as usize;
        Self::one(payload_bytes + headers)
    }

    /// Returns the most that carries of remainders take: a block for each partition.
    pub(crate) fn remainders_of(partitions: u64) -> Self {
        Self { count: partitions, payload_bytes: partitions * BLOCK as u64 }
    }

    /// Returns the bytes of payloads and headers.
    pub(crate) fn bytes(self) -> u64 {
        self.payload_bytes + self.count * ENTRY_OVERHEAD
    }
}

impl std::ops::Add for EntryTotals {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self { count: self.count + other.count, payload_bytes: self.payload_bytes + other.payload_bytes }
    }
}

impl StoreConfig {
    /// Returns the least entry bytes in a commit that another one follows at once. Such a commit was closed because the
    /// next entry did not fit.
    fn commit_fill_min(&self) -> u64 {
        let left = (self.commit_bytes_max / 4).max(BLOCK) as u64;
        self.commit_bytes_max as u64 - left - COMMIT_HEADER_BYTES as u64 - ENTRY_OVERHEAD
    }

    /// Returns the most journal bytes that entries take if they are queued together.
    pub(crate) fn queued_cost(&self, entry_bytes: u64) -> u64 {
        match entry_bytes {
            0 => 0,
            bytes => bytes + (bytes / self.commit_fill_min() + 1) * COMMIT_OVERHEAD,
        }
    }

    /// Returns the most journal bytes that entries take if each is queued at another time, in a commit of its own.
    pub(crate) fn journal_cost(&self, entries: EntryTotals) -> u64 {
        let bytes = entries.bytes();
        bytes + (bytes / self.commit_fill_min() + entries.count) * COMMIT_OVERHEAD
    }

    /// Returns the most journal bytes that a recycling may carry if it releases files of `file_bytes` in all.
    pub(crate) fn carry_budget(&self, file_bytes: u64) -> u64 {
        (file_bytes / 4 * 3).min(self.carry_bytes_max())
    }

    /// Returns the capacity that the end of a journal file must have for another commit.
    pub(crate) fn commit_capacity_min(&self) -> u64 {
        COMMIT_CAPACITY_MIN.min(self.commit_bytes_max as u64)
    }

    /// Returns the most that the end of a journal file loses: blocks in which no commit begins, and the padding of
    /// short commits.
    fn file_loss(&self) -> u64 {
        let short_commits = if self.commit_bytes_max as u64 > COMMIT_CAPACITY_MIN { SHORT_COMMITS_MAX } else { 0 };
        self.commit_capacity_min() - BLOCK as u64 + short_commits * COMMIT_OVERHEAD
    }

    /// Returns how much of a journal file's remaining `bytes` commits are sure to be able to use.
    pub(crate) fn file_capacity(&self, bytes: u64) -> u64 {
        bytes.saturating_sub(self.file_loss())
    }

    /// Returns the size of a journal file in which commits can use `capacity` bytes.
    pub(crate) fn file_bytes_for(&self, capacity: u64) -> u64 {
        (capacity + self.file_loss()).next_multiple_of(BLOCK as u64)
    }

    /// Returns the least capacity after every full file was recycled, before anything is carried.
    pub(crate) fn recycled_capacity(&self) -> u64 {
        (self.journal_files_max() as u64 - 1) * self.file_capacity(self.journal_file_bytes)
    }

    /// Returns the number of files with which an entry of this size fits beside all carries.
    pub(crate) fn journal_files_for(&self, payload_bytes: usize) -> usize {
        let capacity = 2 * self.carry_bytes_max() + self.journal_cost(EntryTotals::one(payload_bytes));
        1 + capacity.div_ceil(self.file_capacity(self.journal_file_bytes)) as usize
    }

    /// Returns the most journal bytes that one recycling carries. Producers leave at most this much free for it.
    pub(crate) fn carry_bytes_max(&self) -> u64 {
        let largest = self.journal_cost(EntryTotals::one(self.batch_bytes_max()));
        self.recycled_capacity().saturating_sub(largest) / 2
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KIB: usize = 1024;

    /// Returns sizes from the smallest that are allowed to those of a large node.
    fn configs() -> Vec<StoreConfig> {
        let small = StoreConfig { commit_bytes_max: 8 * KIB, ..StoreConfig::for_shard(1024 * KIB as u64, 1024 * KIB) };
        let of_shard = [8, 9, 64, 256, 512, 4096].map(|mib| StoreConfig::for_shard(mib << 20, 64 << 20));
        of_shard.into_iter().chain([small]).collect()
    }

    #[test]
    fn an_entry_never_costs_more_once_it_is_queued_than_its_permit_promised() {
        for config in configs() {
            let sizes = [1, 61, 4_000, 4_096, 70_000, config.commit_bytes_max, config.batch_bytes_max()];
            let mut promised = EntryTotals::default();
            let mut queued = 0;
            let mut left: Vec<_> = sizes.iter().chain(&sizes).map(|bytes| EntryTotals::one(*bytes)).collect();
            left.iter().for_each(|entry| promised = promised + *entry);
            let total = |promised, queued| config.journal_cost(promised) + config.queued_cost(queued);
            let mut before = total(promised, queued);
            while let Some(entry) = left.pop() {
                queued += entry.bytes();
                promised = left.iter().fold(EntryTotals::default(), |sum, entry| sum + *entry);
                assert!(total(promised, queued) <= before, "{entry:?} with {config:?}");
                before = total(promised, queued);
            }
        }
    }

    #[test]
    fn the_largest_batch_fits_beside_all_carries() {
        for config in configs() {
            config.assert_sane();
            let largest = config.journal_cost(EntryTotals::one(config.batch_bytes_max()));
            assert!(config.recycled_capacity() - config.carry_bytes_max() >= config.carry_bytes_max() + largest);
            assert!(config.carry_bytes_max() >= config.journal_bytes_max / 16, "{config:?}");
            assert_eq!(config.journal_files_for(config.batch_bytes_max()), config.journal_files_max());
        }
    }
}
