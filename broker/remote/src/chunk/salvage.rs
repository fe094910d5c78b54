//! Rebuilds the manifest of a chunk whose footer is lost, from the footer of the chunk before (rule B15).

use ouzel_broker_core::{ChunkEntry, ChunkId};
use ouzel_protocol::Offset;

use super::error::ChunkError;
use super::footer::{self, FOOTER_BYTES_MAX, Footer};
use super::manifest::{Manifest, Span, follows};
use super::reader::ChunkReader;
use crate::bucket_error::BucketError;
use crate::listing::Listing;
use crate::name::{Folder, ObjectKind, ObjectName};

/// Factor by which each listing reaches further back than the one before.
const REACH_FACTOR: u64 = 16;
/// Other objects in a listing from which on the wanted one counts as lost too.
const PASSED_COUNT_MAX: usize = 256;
/// A size that few footers exceed.
const USUAL_FOOTER_BYTES: u32 = 32 * 1024;
/// The most unreadable chunks in a row that a salvage passes.
const LOST_COUNT_MAX: usize = 256;

impl ChunkReader<'_> {
    /// Returns the chunks up to `lost`, whose footer has failed with `error`.
    ///
    /// # Errors
    /// The bucket fails, or no earlier footer can be found.
    pub async fn salvage(self, lost: &ChunkEntry, error: ChunkError) -> Result<Manifest, ChunkError> {
        if !error.is_damage() {
            return Err(error);
        }

        // The chunks that we have passed, the newest first.
        let mut passed = vec![Span::of(*lost)];
        let mut after = *lost;
        while passed.len() <= LOST_COUNT_MAX
            && let Some(before) =
                self.listed_before(&after).await.map_err(|failure| self.error(lost, failure.into()))?
        {
            if before.end < after.base {
                // This chunk does not exist, so reading its offsets reports them as missing.
                let id = ChunkId::new(after.id.generation(), 0);
                let gap = ChunkEntry { id, base: before.end, end: after.base, bytes: 1, footer_position: 0, ..after };
                passed.push(Span::of(gap));
            }
            if let Some(mut spans) = self.spans_up_to(before).await? {
                spans.extend(passed.into_iter().rev());
                return Ok(Manifest { spans, is_salvaged: true });
            }
            if !self.bridges_gaps {
                break;
            }

            // Without its footer, the chunk's records cannot be checked, so reading them has to fail.
            after = ChunkEntry { footer_position: before.bytes.saturating_sub(1), ..before };
            passed.push(Span::of(after));
        }
        Err(error)
    }

    /// Finds the chunk before `lost`. The entry has its own id, offsets and size, and the other fields of `lost`.
    async fn listed_before(self, lost: &ChunkEntry) -> Result<Option<ChunkEntry>, BucketError> {
        let mut nearest: Option<ChunkEntry> = None;
        for cluster in [self.cluster].into_iter().chain(self.bucket.predecessors()) {
            let mut from = lost.base;
            let mut passed_count = 0;
            while from > Offset::ZERO && passed_count < PASSED_COUNT_MAX {
                from = Offset(from.0.saturating_sub((lost.end.0 - from.0).saturating_mul(REACH_FACTOR)));
                let first = ObjectName::chunk(cluster, self.partition, from, from, 0);
                let mut listing = Listing::new(self.bucket, Folder::Partition(cluster, self.partition)).after(first);
                while let Some(object) = listing.next().await?
                    && let ObjectKind::Chunk { base, end, id, .. } = object.name.kind
                    && base < lost.base
                {
                    passed_count += 1;
                    let Ok(bytes) = object.bytes.try_into() else { continue };
                    let chunk = ChunkEntry { id: ChunkId(id), base, end, bytes, ..*lost };
                    if end == lost.base && follows(lost.id, chunk.id) {
                        return Ok(Some(chunk));
                    }

                    let is_earlier = base < end && end < lost.base && chunk.id.generation() == lost.id.generation();
                    if is_earlier && self.bridges_gaps && nearest.is_none_or(|nearest| nearest.end < end) {
                        nearest = Some(chunk);
                    }
                }
            }
        }
        Ok(nearest)
    }

    /// Returns the spans up to a listed chunk, or `None` if its footer is unreadable too.
    async fn spans_up_to(self, chunk: ChunkEntry) -> Result<Option<Vec<Span>>, ChunkError> {
        for tail_bytes in [USUAL_FOOTER_BYTES, FOOTER_BYTES_MAX as u32] {
            let tail = match self.get(&chunk, chunk.bytes.saturating_sub(tail_bytes).into()..chunk.bytes.into()).await {
                Err(error) if error.is_damage() => break,
                tail => tail?,
            };
            if let Some(spans) = self.spans_in(chunk, &tail) {
                return Ok(Some(spans));
            }
        }
        Ok(None)
    }

    /// Returns the spans up to a listed chunk, if the last bytes of its object have an intact footer.
    fn spans_in(self, mut chunk: ChunkEntry, tail: &[u8]) -> Option<Vec<Span>> {
        let head = footer::head(self.partition, chunk.id);
        let bytes = tail.get(tail.windows(head.len()).rposition(|window| window == head)?..)?;
        chunk.footer_position = chunk.bytes.checked_sub(bytes.len() as u32)?;
        let footer = Footer::decode(self.partition, &chunk, bytes).ok()?;

        let (_, earlier) = footer.manifest().spans.split_last()?;
        let epochs = footer.blocks().iter().map(|block| block.last_epoch);
        chunk.last_epoch = epochs.chain(earlier.last().map(|span| span.last.last_epoch)).max()?;
        chunk.max_timestamp = footer.blocks().iter().map(|block| block.max_timestamp).fold(-1, i64::max);
        Some([earlier, &[Span::of(chunk)]].concat())
    }
}
