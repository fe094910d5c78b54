//! The chunks that a leader has uploaded behind the end of a tier, until the metadata has them (rule B3). Pure.
//!
//! The image alone tells which of them count. So the outcome of a command may stay unknown, and a command may be late.

use ouzel_protocol::{LeaderEpoch, PartitionId};

use crate::metadata::{ChunkEntry, ChunkId, MetadataImage, TierChange, TierStep};

/// Chunks of one partition at which its uploads wait for the metadata.
const CHUNK_COUNT_MAX: usize = 256;

/// A chain of chunks, each of which names the one before.
#[derive(Clone, Debug)]
pub struct PendingChunks {
    partition: PartitionId,
    first_epoch: LeaderEpoch,
    /// The chunk before the first one.
    seen: Option<ChunkId>,
    chunks: Vec<ChunkEntry>,
}

impl PendingChunks {
    /// Begins a chain behind the chunk `seen`. `first_epoch` is that of [`TierChange`].
    pub fn new(partition: PartitionId, first_epoch: LeaderEpoch, seen: Option<ChunkId>) -> Self {
        Self { partition, first_epoch, seen, chunks: Vec::new() }
    }

    /// Adds the chunk that follows the last one.
    ///
    /// # Panics
    /// It begins elsewhere.
    pub fn push(&mut self, chunk: ChunkEntry) {
        assert!(self.chunks.last().is_none_or(|last| last.end == chunk.base), "the chunks of a chain are adjacent");
        self.chunks.push(chunk);
    }

    /// Returns whether further uploads must wait.
    pub fn is_full(&self) -> bool {
        self.chunks.len() >= CHUNK_COUNT_MAX
    }

    /// Forgets the chunks that the tier has in `image`. Returns the change that adds the others; `None` if there are
    /// none, or if they can never join the tier.
    pub fn follow(&mut self, image: &MetadataImage) -> Option<TierChange> {
        let tier = image.tier_or_default(self.partition);
        if let Some(last_added) = self.chunks.iter().position(|chunk| Some(*chunk) == tier.newest) {
            self.chunks.drain(..=last_added);
            self.seen = tier.newest_id();
        }

        let step = TierStep::Extend {
            seen: self.seen,
            base: self.chunks.first()?.base,
            newest: *self.chunks.last()?,
            bytes: self.chunks.iter().map(|chunk| u64::from(chunk.footer_position)).sum(),
        };
        let change = TierChange { partition: self.partition, first_epoch: self.first_epoch, step };
        (image.admits_change(&change) && tier.after(step).is_some()).then_some(change)
    }
}
