//! Ranks of partitions by their writable bytes. Under memory pressure, the partitions of the highest rank are written
//! back first. Lives on the owner shard.
//!
//! Each rank covers a power of two, and the partitions in it are queued in order of arrival. So the largest are first,
//! and among equals the oldest. An entry is a hint: the rank of a partition is computed again when its turn comes. Each
//! rank contains a partition at most once, so the number of partitions bounds the queues. A growing partition keeps
//! its entries in the lower ranks, so it can be popped several times.

use std::cell::RefCell;
use std::collections::VecDeque;

use ouzel_protocol::PartitionId;

use crate::config::BLOCK;

/// Ranks: one block, two blocks, four, ... The last one holds everything from 128 MiB on.
const RANKS: usize = 16;

/// The ranks that contain a partition, and the highest one it reached since its last turn.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct PartitionRanks {
    queued: u16,
    highest: u8,
}

#[derive(Default)]
pub(crate) struct WriteBackRanks(RefCell<[VecDeque<PartitionId>; RANKS]>);

/// Returns the rank for a number of writable bytes, from 1; 0 for less than a block.
fn rank_of(bytes: u64) -> u8 {
    match bytes / BLOCK as u64 {
        0 => 0,
        blocks => (blocks.ilog2() + 1).min(RANKS as u32) as u8,
    }
}

impl WriteBackRanks {
    /// Updates the rank of a partition that has grown to `bytes` writable bytes. Cheap unless they passed a power of
    /// two.
    pub(crate) fn note(&self, id: PartitionId, ranked: &mut PartitionRanks, bytes: u64) {
        let rank = rank_of(bytes);
        if rank <= ranked.highest {
            return;
        }
        ranked.highest = rank;
        self.enter(id, ranked, rank);
    }

    fn enter(&self, id: PartitionId, ranked: &mut PartitionRanks, rank: u8) {
        let slot = usize::from(rank - 1);
        if ranked.queued & (1 << slot) == 0 {
            ranked.queued |= 1 << slot;
            self.0.borrow_mut()[slot].push_back(id);
        }
    }

    /// Takes the first partition of the highest rank. The caller then passes the partition's state to
    /// [`WriteBackRanks::confirm_or_rerank`].
    pub(crate) fn pop(&self) -> Option<(PartitionId, RankSlot)> {
        let mut ranks = self.0.borrow_mut();
        ranks
            .iter_mut()
            .enumerate()
            .rev()
            .find_map(|(slot, rank)| rank.pop_front().map(|id| (id, RankSlot(slot as u8))))
    }

    /// Returns whether the partition still has at least the writable bytes of the rank it was taken from. If not, it
    /// enters its present rank.
    pub(crate) fn confirm_or_rerank(
        &self,
        id: PartitionId,
        ranked: &mut PartitionRanks,
        slot: RankSlot,
        bytes: u64,
    ) -> bool {
        ranked.queued &= !(1 << slot.0);
        let rank = rank_of(bytes);
        if rank > slot.0 {
            ranked.highest = 0;
            return true;
        }
        ranked.highest = rank;
        if rank > 0 {
            self.enter(id, ranked, rank);
        }
        false
    }
}

/// The rank that an entry was taken from.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RankSlot(u8);

#[cfg(test)]
mod tests {
    use super::*;

    const KIB: u64 = 1024;

    #[test]
    fn partitions_are_ranked_by_size_and_then_by_age() {
        let ranks = WriteBackRanks::default();
        let mut ranked = [PartitionRanks::default(); 4];
        for (index, kib) in [(0, 40), (1, 4), (2, 33), (3, 500)] {
            ranks.note(PartitionId(index), &mut ranked[index as usize], kib * KIB);
        }
        let order: Vec<u64> = std::iter::from_fn(|| ranks.pop()).map(|(id, _)| id.0).collect();
        assert_eq!(order, [3, 0, 2, 1]);
    }

    #[test]
    fn an_outdated_entry_moves_to_the_present_rank_of_its_partition() {
        let ranks = WriteBackRanks::default();
        let mut ranked = PartitionRanks::default();
        ranks.note(PartitionId(7), &mut ranked, 100 * KIB);
        let (id, slot) = ranks.pop().expect("one entry");
        assert!(!ranks.confirm_or_rerank(id, &mut ranked, slot, 5 * KIB), "it was written back meanwhile");
        let (id, slot) = ranks.pop().expect("it stands in its own rank");
        assert!(ranks.confirm_or_rerank(id, &mut ranked, slot, 5 * KIB));
        assert!(ranks.pop().is_none());
        ranks.note(id, &mut ranked, 9 * KIB);
        assert!(ranks.pop().is_some(), "after its turn it is ranked afresh");
    }

    #[test]
    fn each_rank_contains_a_partition_once() {
        let ranks = WriteBackRanks::default();
        let mut ranked = PartitionRanks::default();
        for _ in 0..100 {
            ranks.note(PartitionId(1), &mut ranked, 9 * KIB);
            // Another task wrote the partition back, and it has grown again.
            ranked.highest = 0;
        }
        assert!(ranks.pop().is_some() && ranks.pop().is_none());
    }
}
