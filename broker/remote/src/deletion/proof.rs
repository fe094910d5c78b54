//! The facts that images of the metadata have about a chunk (rule K13). Pure.
//!
//! A chunk only moves forward through the states of [`Standing`]. So an old image proves less than a new one, but never
//! anything false.

use std::cmp::Ordering;

use ouzel_broker_core::{ChunkId, MetadataImage, Tier};
use ouzel_protocol::{Offset, PartitionId};

use crate::name::{ObjectKind, ObjectName};

/// The part of an image that decides about chunks.
#[derive(Debug)]
pub struct TierTable {
    next_partition_id: PartitionId,
    /// All partitions, ordered by id.
    tiers: Vec<(PartitionId, Tier)>,
}

/// Images that follow from each other, such as those of the kept backups.
pub(super) struct Era {
    pub(super) first: TierTable,
    /// `None` if the era goes on.
    pub(super) last: Option<TierTable>,
}

/// A chunk in a listing.
#[derive(Clone, Copy, Debug)]
pub(super) struct ListedChunk {
    pub(super) name: ObjectName,
    pub(super) partition: PartitionId,
    pub(super) base: Offset,
    pub(super) end: Offset,
    pub(super) id: ChunkId,
}

/// The state of a chunk in an image.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Standing {
    /// The chunk may join its tier later.
    Pending,
    /// This tier has some of its offsets. If the manifest has another chunk for them, this one can never join.
    Covered(Tier),
    /// The chunk is in no tier, and can never join one.
    Unused,
}

impl TierTable {
    /// Copies the tiers of an image. That is too long for one turn of a shard.
    pub fn of(image: &MetadataImage) -> Self {
        let ids = image.partitions().map(|(.., partition)| partition.partition_id);
        let mut tiers = Vec::from_iter(ids.map(|id| (id, image.tier_or_default(id))));
        tiers.sort_unstable_by_key(|(id, _)| *id);
        Self { next_partition_id: image.next_partition_id(), tiers }
    }

    fn standing(&self, chunk: &ListedChunk) -> Standing {
        let tier = match self.tiers.binary_search_by_key(&chunk.partition, |(id, _)| *id) {
            Ok(index) => self.tiers[index].1,
            Err(_) if chunk.partition < self.next_partition_id => return Standing::Unused,
            Err(_) => return Standing::Pending,
        };
        match chunk.id.generation().cmp(&tier.generation) {
            Ordering::Less => Standing::Unused,
            Ordering::Greater => Standing::Pending,
            Ordering::Equal if chunk.base >= tier.end => Standing::Pending,
            Ordering::Equal if chunk.end <= tier.start || tier.is_empty() => Standing::Unused,
            Ordering::Equal => Standing::Covered(tier),
        }
    }
}

impl Era {
    /// Returns the state of a chunk in the first image. A chunk that is pending to the end is unused in the whole era.
    pub(super) fn standing(&self, chunk: &ListedChunk) -> Standing {
        match &self.last {
            Some(last) if last.standing(chunk) == Standing::Pending => Standing::Unused,
            _ => self.first.standing(chunk),
        }
    }
}

impl ListedChunk {
    pub(super) fn named(name: ObjectName) -> Option<Self> {
        let ObjectKind::Chunk { partition, base, end, id } = name.kind else { return None };
        Some(Self { name, partition, base, end, id: ChunkId(id) })
    }

    /// Returns whether a chunk that is listed later has one of these offsets too.
    pub(super) fn overlaps(&self, later: &Self) -> bool {
        self.partition == later.partition && later.base < self.end
    }
}
