//! Plans replicated direct writes (rule J15, `journal/replicated_direct_writes.rs`). Lives on the owner shard.
//!
//! A replica journals a batch before its partition takes it, so the batch goes to the location that it is expected to
//! get. Adjacent batches share one write, which also covers the blocks between them. The journal has the bytes of these
//! *shared blocks* too, because a new leader may keep one batch and replace the next.

use std::collections::BTreeMap;

use bytes::Bytes;
use ouzel_protocol::{PartitionId, SetId};
use ouzel_runtime::TailChunk;

use crate::config::{BLOCK, CHUNK_BYTES_MAX, SEGMENT_WRITE_BYTES_MAX, StoreConfig};
use crate::core::Core;
use crate::format::replicated_direct_write::{BatchLocation, ReplicatedDirectWriteRef};
use crate::format::sets::BatchOrigin;
use crate::journal::replicated_direct_writes::{ReplicatedDirectWrite, Stage};
use crate::journal::{AppliedBatches, QueuedBatch};
use crate::state::partition::{Partition, Phase, Slices};

/// Batches that follow each other in one segment, each with its bytes. There is at least one.
#[derive(Clone)]
pub(crate) struct AdjacentBatches(Vec<(ReplicatedDirectWrite, Bytes)>);

impl AdjacentBatches {
    /// Returns the groups of queued batches that are worth a direct write.
    pub(super) fn find(core: &Core, queued: Vec<QueuedBatch>) -> Vec<Self> {
        let mut by_partition = BTreeMap::<_, Vec<_>>::new();
        for batch in queued {
            by_partition.entry((batch.origin.set, batch.partition)).or_default().push(batch);
        }
        by_partition.retain(|_, batches| core.config.may_write_directly(batches.iter().map(|of| of.bytes.len()).sum()));
        if by_partition.is_empty() {
            return Vec::new();
        }

        let applied = core.journal.applied_batches();
        let mut found = Vec::new();
        for ((set, id), batches) in by_partition {
            let located = locate(core, set, id, batches, &applied);
            let groups = located.chunk_by(|(one, _), (next, _)| next.location.follows(&one.location));
            found.extend(groups.map(|group| Self(group.to_vec())).filter(|group| group.is_worthwhile(&core.config)));
        }
        found
    }

    pub(super) fn direct_writes(&self) -> impl Iterator<Item = ReplicatedDirectWrite> + Clone {
        self.0.iter().map(|(direct, _)| *direct)
    }

    /// Returns the location of all batches together.
    pub(super) fn location(&self) -> BatchLocation {
        BatchLocation { bytes: self.0.iter().map(|(_, bytes)| bytes.len()).sum(), ..self.0[0].0.location }
    }

    /// Returns the inner blocks of [`Self::location`] in aligned memory, and the reference to each batch. This copy
    /// takes the place of the one into the commit.
    pub(super) async fn split(&self, core: &Core) -> (Slices, Vec<ReplicatedDirectWriteRef>) {
        let mut blocks = AlignedCopy { chunks: Vec::new(), bytes_left: self.location().inner_bytes() };
        let mut references = Vec::<ReplicatedDirectWriteRef>::new();
        let mut bytes_in_turn = 0;
        for (direct, batch) in &self.0 {
            if bytes_in_turn >= SEGMENT_WRITE_BYTES_MAX {
                bytes_in_turn = 0;
                core.shard.yield_now().await;
            }
            bytes_in_turn += batch.len();

            let [head, inner, _] = direct.location.split(batch);
            // A batch that starts within a block shares that block with the end of the previous batch.
            let shared = match references.last() {
                Some(previous) if !head.is_empty() => Some([&previous.remainder, head].concat()),
                _ => None,
            };
            blocks.append(shared.as_deref().unwrap_or_default(), core);
            blocks.append(inner, core);
            references.push(ReplicatedDirectWriteRef::new(direct.location, direct.batch, batch, shared.as_deref()));
        }
        (blocks.chunks.iter().map(|chunk| chunk.slice(0..chunk.len())).collect(), references)
    }

    /// Returns whether the batches are large enough for a direct write. Their references must also save the capacity of
    /// one more commit (rule J8).
    fn is_worthwhile(&self, config: &StoreConfig) -> bool {
        let reference_bytes: usize = self.direct_writes().map(|direct| direct.location.reference_bytes()).sum();
        self.location().bytes >= config.direct_write_bytes_min.max(2 * reference_bytes + BLOCK)
    }
}

/// Blocks in few large chunks, because some executors write each chunk on its own.
struct AlignedCopy {
    chunks: Vec<TailChunk>,
    /// Bytes that are still to be appended, which determine the size of the next chunk.
    bytes_left: usize,
}

impl AlignedCopy {
    /// Copies `bytes` to the end, allocating chunks that count against the cache's budget.
    fn append(&mut self, mut bytes: &[u8], core: &Core) {
        while !bytes.is_empty() {
            if self.chunks.last().is_none_or(|chunk| chunk.remaining() == 0) {
                let capacity = self.bytes_left.next_power_of_two().min(CHUNK_BYTES_MAX);
                self.chunks.push(TailChunk::counted_in(capacity, &core.cache.ledger()));
            }

            let chunk = self.chunks.last_mut().expect("a chunk has room");
            let (now, later) = bytes.split_at(chunk.remaining().min(bytes.len()));
            chunk.append(now);
            self.bytes_left -= now.len();
            bytes = later;
        }
    }
}

/// Returns the direct writes of those batches of a partition whose location is known or can be predicted.
fn locate(
    core: &Core,
    set: SetId,
    id: PartitionId,
    batches: Vec<QueuedBatch>,
    applied: &AppliedBatches,
) -> Vec<(ReplicatedDirectWrite, Bytes)> {
    let Ok(handle) = core.partitions.find(id) else { return Vec::new() };
    let partition = handle.borrow();
    if partition.phase != Phase::Open {
        return Vec::new();
    }

    let growth_before = core.sets.growth_before(set, id, partition.end_offset);
    batches.into_iter().filter_map(|queued| locate_batch(core, &partition, queued, applied, &growth_before)).collect()
}

/// Plans the direct write of one batch, at the location where it was applied or where we expect it to be. Returns
/// `None` if we can't tell, for example because it would start a new segment, and it then goes through the journal.
///
/// A wrong prediction is safe, because the entry is copied into a checkpoint before its blocks are overwritten (J15).
fn locate_batch(
    core: &Core,
    partition: &Partition,
    queued: QueuedBatch,
    applied: &AppliedBatches,
    growth_before: &BTreeMap<(u64, BatchOrigin), u64>,
) -> Option<(ReplicatedDirectWrite, Bytes)> {
    let QueuedBatch { origin, term, journal_index, entry_bytes, header, .. } = queued;
    let (location, applied_end) = if header.base_offset < partition.end_offset {
        // The partition already has this offset, usually because the other replicas formed a majority first. If the
        // offset went to another batch, we find nothing.
        let (location, end) = applied.find(&queued)?;
        assert!(end - origin.bytes as u64 >= partition.durable, "a batch cannot be durable while its entry is queued");
        (location, Some(end))
    } else {
        // Predict the location from the batches that will be applied before this one.
        let before = growth_before.get(&(term, origin))?;
        (partition.location_after(*before, origin.bytes, &core.config)?, None)
    };

    let direct = ReplicatedDirectWrite {
        origin,
        term,
        journal_index,
        entry_bytes,
        batch: header,
        location,
        shared_checksum: None,
        applied_end,
        stage: Stage::Needed,
    };
    Some((direct, queued.bytes))
}
