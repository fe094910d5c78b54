//! Finds and reads the blocks of one partition's tier, using the shard's caches. Everything here is cancel-safe.

use std::rc::Rc;

use bytes::Bytes;
use ouzel_broker_core::{ChunkEntry, Tier};
use ouzel_protocol::{BatchHeader, LeaderEpoch, Offset, PartitionId};
use ouzel_remote::{Block, BlockEntry, ChunkError, ChunkFault, ChunkReader, Footer, ManifestWalk, Span};
use ouzel_runtime::pace;

use crate::limits::{LARGE_READ_BYTES_MIN, UNREADABLE_COUNT_MAX};
use crate::shard::bucket::cache::PartKey;
use crate::shard::bucket::reads::{RemoteReads, UnreadableChunk};
use crate::shard::large_reads::lent;
use crate::shard::state::ShardState;

/// The tier of a partition at one moment.
pub(crate) struct TierReader<'a> {
    pub(super) state: &'a ShardState,
    pub(super) reads: &'a RemoteReads,
    pub(super) tier: Tier,
    id: PartitionId,
    newest: ChunkEntry,
    chunks: ChunkReader<'a>,
}

/// The facts by which a search chooses among pages, chunks, blocks and batches.
#[derive(Clone, Copy)]
pub(super) struct Summary {
    pub(super) base: Offset,
    pub(super) max_timestamp: i64,
    pub(super) last_epoch: LeaderEpoch,
}

impl<'a> TierReader<'a> {
    /// Returns `None` if the partition has no chunks, or this node has no bucket.
    pub(crate) fn new(state: &'a ShardState, id: PartitionId) -> Option<Self> {
        let tier = state.topics.tier(id)?;
        let bucket = state.bucket.as_deref()?;
        let chunks = ChunkReader::new(bucket, state.cluster_id(), id).bridging_gaps();
        Some(Self { state, reads: &bucket.reads, tier, id, newest: tier.newest?, chunks })
    }

    /// Reads and checks all chunks without the caches. Reports the size or the error of each one, and ends at a failure
    /// of the bucket. Damage in a chunk that has expired meanwhile is not reported.
    pub(crate) async fn verify(&self, mut report: impl FnMut(Result<u32, ChunkError>)) {
        let mut walk = self.walk(self.tier.start);
        while let Some(next) = self.chunks.next(&mut walk, |_| true).await.transpose() {
            let verified =
                async { self.verify_chunk(next.map_err(|error| self.failed_check(error.offsets.start, error))?).await }
                    .await;
            if verified.as_ref().is_err_and(|error| error.is_damage() && !self.still_holds(error.offsets.end)) {
                continue;
            }

            let is_down = verified.as_ref().is_err_and(|error| !error.is_damage());
            report(verified);
            if is_down {
                return;
            }
        }
    }

    /// Returns whether the current tier still has records of this reader's chunk that ends at `end`.
    fn still_holds(&self, end: Offset) -> bool {
        let Some(now) = self.state.topics.tier(self.id) else { return false };
        !now.is_empty() && now.generation == self.tier.generation && now.start < end
    }

    async fn verify_chunk(&self, chunk: ChunkEntry) -> Result<u32, ChunkError> {
        let footer = self.chunks.footer(&chunk).await.map_err(|error| self.failed_check(error.offsets.start, error))?;
        for entry in footer.blocks() {
            // A large block takes its loan in `load`.
            let _loan = if is_large(entry) {
                None
            } else {
                Some(self.state.memory.records.borrow_for_read(entry.bytes as usize).await)
            };
            self.load(&chunk, entry).await.map_err(|error| self.failed_check(entry.offsets.start, error))?;
            pace().await;
        }
        Ok(chunk.bytes)
    }

    /// Reports damage that a verification found to the status, as a consumer's read would. Ignores a chunk that has
    /// expired since the verification began.
    fn failed_check(&self, offset: Offset, error: ChunkError) -> ChunkError {
        match self.state.topics.tier(self.id) {
            Some(now) if now.generation == self.tier.generation && now.start < error.offsets.end => {
                self.failed(offset.max(now.start), error)
            }
            _ => error,
        }
    }

    /// Returns the block with an offset, if it is in memory.
    pub(super) fn cached(&self, offset: Offset) -> Option<Rc<Block>> {
        self.reads.blocks.after(self.key(offset)).filter(|block| block.entry().offsets.contains(&offset))
    }

    /// Returns the block with an offset of the tier. The caller [spends](Self::spend) it.
    pub(super) async fn block_at(&self, offset: Offset) -> Result<Rc<Block>, ChunkError> {
        let found = self.first_block(offset, |_| true).await?.filter(|block| block.entry().offsets.contains(&offset));
        let fault = ChunkFault::Invalid { what: "its footer does not go back to the first tiered offset" };
        found.ok_or_else(|| self.failed(offset, self.chunks.error(&self.newest, fault)))
    }

    /// Returns the first wanted batch that ends after `from`. Looks only into wanted pages, chunks and blocks.
    pub(super) async fn first_batch(
        &self,
        mut from: Offset,
        mut is_wanted: impl FnMut(Summary) -> bool,
    ) -> Result<Option<(BatchHeader, Bytes)>, ChunkError> {
        while let Some(block) = self.first_block(from, &mut is_wanted).await? {
            self.spend(&block);
            if let Some(found) = block.find(from, |header| is_wanted(header.into())) {
                return Ok(Some(found));
            }
            from = block.entry().offsets.end;
            pace().await;
        }
        Ok(None)
    }

    /// Lets other blocks take the memory of this one.
    pub(super) fn spend(&self, block: &Block) {
        let blocks = &self.reads.blocks;
        blocks.spend(self.key(block.entry().offsets.end));
        if is_large(block.entry()) {
            blocks.trim(|other| std::ptr::eq(other, block));
        }
    }

    /// Loads a block if the cache can spare the room.
    pub(super) async fn prefetch(&self, chunk: &ChunkEntry, entry: &BlockEntry) {
        let load = self.load(chunk, entry);
        self.reads.blocks.prefetch(self.key(entry.offsets.end), cache_bytes(entry), load).await;
    }

    pub(super) fn key(&self, offset: Offset) -> PartKey {
        PartKey { partition: self.id, generation: self.tier.generation, offset }
    }

    pub(super) fn walk(&self, from: Offset) -> ManifestWalk {
        ManifestWalk::new(self.newest, from)
    }

    /// Does the same as [`ChunkReader::next`], with cached footers.
    pub(super) async fn next(
        &self,
        walk: &mut ManifestWalk,
        is_wanted: impl FnMut(&Span) -> bool,
    ) -> Result<Option<ChunkEntry>, ChunkError> {
        self.chunks.next_with(walk, is_wanted, |chunk| self.footer(chunk)).await
    }

    pub(super) async fn footer(&self, chunk: ChunkEntry) -> Result<Rc<Footer>, ChunkError> {
        let footers = &self.reads.footers;
        let key = self.key(chunk.end);
        // A decoded footer takes up to twice its bytes.
        let bytes = 2 * chunk.bytes.saturating_sub(chunk.footer_position) as usize;
        let footer = footers.get(key, bytes, self.chunks.footer(&chunk)).await?;
        footers.spend(key);
        Ok(footer)
    }

    async fn first_block(
        &self,
        from: Offset,
        mut is_wanted: impl FnMut(Summary) -> bool,
    ) -> Result<Option<Rc<Block>>, ChunkError> {
        let failed = |error: ChunkError| self.failed(from.max(error.offsets.start), error);
        let mut walk = self.walk(from);
        let (chunk, entry) = loop {
            let next = self.next(&mut walk, |span| is_wanted(span.into())).await;
            let Some(chunk) = next.map_err(failed)? else { return Ok(None) };
            let footer = self.footer(chunk).await.map_err(failed)?;
            if let Some(entry) =
                footer.blocks().iter().find(|&entry| entry.offsets.end > from && is_wanted(entry.into()))
            {
                break (chunk, entry.clone());
            }
        };
        drop(walk);

        let load = self.load(&chunk, &entry);
        let block = self.reads.blocks.get(self.key(entry.offsets.end), cache_bytes(&entry), load).await;
        block.map(Some).map_err(|error| self.failed(from.max(entry.offsets.start), error))
    }

    /// Reads and checks a block. A large one borrows its memory from the node, and is checked off the shard.
    async fn load(&self, chunk: &ChunkEntry, entry: &BlockEntry) -> Result<Block, ChunkError> {
        let entry = entry.clone();
        let bytes = self.chunks.get(chunk, entry.range());
        let block = if is_large(&entry) {
            let loan = self.state.memory.records.borrow_for_read(entry.bytes as usize).await;
            self.state.memory_changed();
            let bytes = lent(bytes.await?, loan);
            self.state.shard.offload(async move { Block::new(entry, bytes) }).await
        } else {
            self.state.memory_changed();
            Block::new(entry, bytes.await?)
        };
        block.map_err(|fault| self.chunks.error(chunk, fault))
    }

    /// Records the error of a read at an offset for the status, and returns it. The bucket reports its own failures.
    fn failed(&self, offset: Offset, error: ChunkError) -> ChunkError {
        let mut unreadable = self.reads.unreadable.borrow_mut();
        let is_known = unreadable.contains_key(&self.id);
        if error.is_damage() && (is_known || unreadable.len() < UNREADABLE_COUNT_MAX) {
            let tried_at = self.state.shard.now();
            unreadable.insert(self.id, UnreadableChunk { at: self.key(offset), error: error.clone(), tried_at });
            if !is_known {
                tracing::error!(shard = self.state.index.0, partition = self.id.0, offset = offset.0, %error,
                    "records cannot be read from the bucket: see `ouzel cluster status`");
            }
        }
        error
    }
}

/// Returns whether a block is a single batch that needs a loan from the node.
pub(super) fn is_large(entry: &BlockEntry) -> bool {
    entry.bytes as usize > LARGE_READ_BYTES_MIN
}

fn cache_bytes(entry: &BlockEntry) -> usize {
    entry.memory_bytes() + if is_large(entry) { 0 } else { entry.bytes as usize }
}

impl From<&Span> for Summary {
    fn from(span: &Span) -> Self {
        Self { base: span.base, max_timestamp: span.max_timestamp, last_epoch: span.last.last_epoch }
    }
}

impl From<&BlockEntry> for Summary {
    fn from(block: &BlockEntry) -> Self {
        Self { base: block.offsets.start, max_timestamp: block.max_timestamp, last_epoch: block.last_epoch }
    }
}

impl From<&BatchHeader> for Summary {
    fn from(batch: &BatchHeader) -> Self {
        Self { base: batch.base_offset, max_timestamp: batch.max_timestamp, last_epoch: batch.leader_epoch }
    }
}
