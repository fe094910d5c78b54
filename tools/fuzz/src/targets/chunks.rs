//! The target of a chunk in the bucket.

use bytes::Bytes;
use ouzel_broker_core::ChunkEntry;
use ouzel_protocol::native::Reader;
use ouzel_protocol::{Offset, PartitionId};
use ouzel_remote::{Block, Footer};

use crate::oracle::{Heap, bounded};

/// Checks a chunk of partition 0 behind its entry: each offset of an accepted block can be read.
pub(super) fn chunk(bytes: &[u8]) -> bool {
    let mut reader = Reader::new("chunk", bytes);
    let Ok(chunk) = reader.read::<ChunkEntry>("entry") else { return false };
    let Ok(batches) = reader.take("batches", chunk.footer_position as usize) else { return false };
    let footer = &bytes[reader.location().1..];
    let Ok(footer) = bounded(Heap::SLOTS, footer.len(), || Footer::decode(PartitionId(0), &chunk, footer)) else {
        return false;
    };

    footer.blocks().iter().all(|entry| {
        let bytes = Bytes::copy_from_slice(&batches[entry.range().start as usize..entry.range().end as usize]);
        let Ok(block) = Block::new(entry.clone(), bytes) else { return false };
        for from in [entry.offsets.start, Offset(entry.offsets.end.0 - 1)] {
            let (read, end) = block.read(from..Offset::MAX, 0, true);
            assert!(!read.is_empty() && from < end && end <= entry.offsets.end);
            assert!(block.aborted(from..end).iter().all(|range| range.first_offset < end));
        }
        true
    })
}
