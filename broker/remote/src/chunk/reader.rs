//! Reads and checks the chunks of one partition, without a cache.

use std::borrow::Borrow;
use std::ops::Range;

use bytes::Bytes;
use ouzel_broker_core::ChunkEntry;
use ouzel_protocol::{ClusterId, PartitionId};

use super::block::Block;
use super::error::{ChunkError, ChunkFault};
use super::footer::{FOOTER_BYTES_MAX, Footer};
use super::manifest::{Manifest, Span};
use super::walk::{ManifestWalk, WalkStep};
use crate::bucket::Bucket;
use crate::name::ObjectName;

/// The chunks of a partition in a bucket. Each read fails if the bucket does, or if the object is missing or damaged.
#[derive(Clone, Copy)]
pub struct ChunkReader<'a> {
    pub(super) bucket: &'a dyn Bucket,
    pub(super) cluster: ClusterId,
    pub(super) partition: PartitionId,
    pub(super) bridges_gaps: bool,
}

impl<'a> ChunkReader<'a> {
    /// Creates a reader. Makes no request.
    pub fn new(bucket: &'a dyn Bucket, cluster: ClusterId, partition: PartitionId) -> Self {
        Self { bucket, cluster, partition, bridges_gaps: false }
    }

    /// Makes a walk find the older chunks even if several in a row are lost. It then has to trust a listing, which is
    /// good enough for reading records, but not for writing a manifest or deleting a chunk (rule B15).
    #[must_use]
    pub fn bridging_gaps(self) -> Self {
        Self { bridges_gaps: true, ..self }
    }

    /// Returns the next wanted chunk of a walk, and reads the footers on the way. `is_wanted` never sees a page with
    /// offsets below the first one of the walk, so the sums of the skipped spans include no deleted chunk. After an
    /// error, the walk continues behind the page that was not read.
    pub async fn next(
        self,
        walk: &mut ManifestWalk,
        is_wanted: impl FnMut(&Span) -> bool,
    ) -> Result<Option<ChunkEntry>, ChunkError> {
        self.next_with(walk, is_wanted, |chunk| async move { self.footer(&chunk).await }).await
    }

    /// Does the same as [`Self::next`] with another source of footers, such as a cache.
    pub async fn next_with<F: Borrow<Footer>, Read: Future<Output = Result<F, ChunkError>>>(
        self,
        walk: &mut ManifestWalk,
        mut is_wanted: impl FnMut(&Span) -> bool,
        footer_of: impl Fn(ChunkEntry) -> Read,
    ) -> Result<Option<ChunkEntry>, ChunkError> {
        loop {
            let page = match walk.step(&mut is_wanted) {
                Some(WalkStep::Page(page)) => page,
                Some(WalkStep::Chunk(chunk)) => return Ok(Some(chunk)),
                None => return Ok(None),
            };
            let opened = match footer_of(page.last).await {
                Ok(footer) => walk.open(&page, footer.borrow().manifest()),
                Err(error) => walk.open(&page, &Box::pin(self.salvage(&page.last, error)).await?),
            };
            opened.map_err(|fault| self.error(&page.last, fault))?;
        }
    }

    /// Reads and checks a whole chunk, one block at a time.
    pub async fn verify(self, chunk: &ChunkEntry) -> Result<(), ChunkError> {
        for block in self.footer(chunk).await?.blocks() {
            let bytes = self.get(chunk, block.range()).await?;
            Block::new(block.clone(), bytes).map_err(|fault| self.error(chunk, fault))?;
        }
        Ok(())
    }

    /// Returns the chunks up to this one, which is included.
    pub async fn manifest(self, chunk: &ChunkEntry) -> Result<Manifest, ChunkError> {
        Ok(self.footer(chunk).await?.manifest().clone())
    }

    /// Reads and checks the footer of a chunk.
    pub async fn footer(self, chunk: &ChunkEntry) -> Result<Footer, ChunkError> {
        if chunk.bytes.checked_sub(chunk.footer_position).is_none_or(|bytes| bytes as usize > FOOTER_BYTES_MAX) {
            return Err(self.error(chunk, ChunkFault::Invalid { what: "its footer has an impossible size" }));
        }
        let bytes = self.get(chunk, chunk.footer_position.into()..chunk.bytes.into()).await?;
        Footer::decode(self.partition, chunk, &bytes).map_err(|fault| self.error(chunk, fault))
    }

    /// Reads bytes of a chunk, which the caller must check.
    pub async fn get(self, chunk: &ChunkEntry, range: Range<u64>) -> Result<Bytes, ChunkError> {
        self.bucket.get(self.name(chunk), range).await.map_err(|error| self.error(chunk, error.into()))
    }

    /// Returns the error for a fault of a chunk.
    pub fn error(self, chunk: &ChunkEntry, fault: ChunkFault) -> ChunkError {
        ChunkError { object: self.name(chunk).to_string(), offsets: chunk.base..chunk.end, fault }
    }

    /// Returns the name of a chunk's object.
    pub fn name(self, chunk: &ChunkEntry) -> ObjectName {
        ObjectName::chunk(self.cluster, self.partition, chunk.base, chunk.end, chunk.id.0)
    }
}
