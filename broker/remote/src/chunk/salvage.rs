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

impl ChunkReader<'_> {
    /// Returns the chunks up to `lost`, whose footer has failed with `error`.
    ///
    /// # Errors
    /// The bucket fails, or the footer before is lost too.
    pub async fn salvage(self, lost: &ChunkEntry, error: ChunkError) -> Result<Manifest, ChunkError> {
        if !error.is_damage() {
            return Err(error);
        }
        let listed = self.listed_before(lost).await.map_err(|failure| self.error(lost, failure.into()))?;
        let Some(before) = listed else { return Err(error) };

        for tail_bytes in [USUAL_FOOTER_BYTES, FOOTER_BYTES_MAX as u32] {
            let tail = self.get(&before, before.bytes.saturating_sub(tail_bytes).into()..before.bytes.into()).await?;
            if let Some(mut spans) = self.spans_in(before, &tail) {
                spans.push(Span::of(*lost));
                return Ok(Manifest { spans, is_salvaged: true });
            }
        }
        Err(error)
    }

    /// Finds the chunk before `lost`. The entry has its own id, offsets and size, and the other fields of `lost`.
    async fn listed_before(self, lost: &ChunkEntry) -> Result<Option<ChunkEntry>, BucketError> {
        let mut from = lost.base;
        let mut passed_count = 0;
        while from > Offset::ZERO && passed_count < PASSED_COUNT_MAX {
            from = Offset(from.0.saturating_sub((lost.end.0 - from.0).saturating_mul(REACH_FACTOR)));
            let first = ObjectName::chunk(self.cluster, self.partition, from, from, 0);
            let mut listing = Listing::new(self.bucket, Folder::Partition(self.cluster, self.partition)).after(first);
            while let Some(object) = listing.next().await?
                && let ObjectKind::Chunk { base, end, id, .. } = object.name.kind
                && base < lost.base
            {
                let id = ChunkId(id);
                if end == lost.base && follows(lost.id, id) {
                    return Ok(object.bytes.try_into().ok().map(|bytes| ChunkEntry { id, base, end, bytes, ..*lost }));
                }
                passed_count += 1;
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
