//! Seeds of chunks: the first one of a tier, and one whose footer has a page.

use ouzel_broker_core::ChunkId;
use ouzel_protocol::native::Field;
use ouzel_protocol::{LeaderEpoch, Marker, Offset, Outcome, PartitionId, ProducerIdentity, patched_prefix};
use ouzel_remote::{ChunkWriter, Manifest};

pub(super) fn of(target: &str) -> Option<Vec<Vec<u8>>> {
    (target == "chunk")
        .then(|| (0..6).scan(Manifest::default(), |earlier, index| Some(chunk(index, earlier))).step_by(5).collect())
}

/// Returns the entry and the bytes of a chunk with a marker and a gap.
fn chunk(index: u64, earlier: &mut Manifest) -> Vec<u8> {
    let base = Offset(10 * index);
    let producer = ProducerIdentity::from_wire(7, 0).expect("the numbers are not negative");
    let (header, mut batch) = Marker { producer, outcome: Outcome::Abort, number: None }.to_batch(LeaderEpoch(0), 5);
    batch[..16].copy_from_slice(&patched_prefix(&header, base, LeaderEpoch(1)));

    let mut writer = ChunkWriter::new(PartitionId(0), base, 256 * (index as usize + 1));
    writer.push(&batch, base + 10, Vec::new());
    let chunk = writer.finish(ChunkId(index.into()), 9, earlier.clone());
    *earlier = chunk.manifest;

    let mut bytes = Vec::new();
    chunk.entry.write(&mut bytes);
    bytes.extend(chunk.parts.concat());
    bytes
}
