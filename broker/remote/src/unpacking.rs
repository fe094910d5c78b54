//! Reads the pieces of a backup, for a restore or a verification.
//!
//! A pack has pieces of many partitions, and a partition has pieces in many packs. So the reads go pack by pack, in an
//! order that keeps the pieces of each partition in theirs. The requests then grow with the packs, not with the pieces.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use bytes::Bytes;
use futures_util::stream::{self, LocalBoxStream};
use futures_util::{StreamExt, TryStreamExt};
use ouzel_protocol::peer::{PackId, Piece};
use ouzel_protocol::{ClusterId, PartitionId};

use crate::bucket::Bucket;
use crate::bucket_error::{BucketError, BucketFault};
use crate::name::ObjectName;
use crate::pack::check_piece;

/// Reads in flight.
const READ_COUNT_MAX: usize = 8;
/// Largest read of several pieces.
const READ_BYTES_MAX: u64 = 8 * 1024 * 1024;
/// Largest gap between two pieces of one read.
const GAP_BYTES_MAX: u64 = 256 * 1024;

/// A piece that was read and checked.
#[derive(Debug)]
pub struct UnpackedPiece {
    /// Its partition.
    pub partition: PartitionId,
    /// Its description in the backup.
    pub piece: Piece,
    /// Its batches, or a sentence about a pack that is missing, short or damaged.
    pub batches: Result<Bytes, String>,
}

/// One request for a range of a pack.
#[derive(Debug)]
struct PackRead {
    pack: PackId,
    range: Range<u64>,
    pieces: Vec<(PartitionId, Piece)>,
}

/// The pieces that are not planned yet.
#[derive(Default)]
struct Planner<'a> {
    packs: BTreeMap<PackId, UnreadPack<'a>>,
    /// The packs in which a partition continues, by their numbers of blocked runs.
    queue: BTreeSet<(usize, PackId)>,
}

/// A pack with unplanned runs. A *run* is a row of pieces of one partition in one pack.
#[derive(Default)]
struct UnreadPack<'a> {
    /// The partitions whose next run is here, each with all its remaining pieces.
    ready: Vec<(PartitionId, &'a [Piece])>,
    /// The runs that wait for another pack.
    blocked_count: usize,
}

/// Returns the pieces that have batches, those of each partition in the order of their offsets. An item is an error if
/// the bucket itself fails.
pub fn unpack<'a, 'b>(
    bucket: &'a dyn Bucket,
    cluster: ClusterId,
    partitions: impl Iterator<Item = (PartitionId, &'b [Piece])> + Clone,
) -> LocalBoxStream<'a, Result<UnpackedPiece, BucketError>> {
    let reads = plan(partitions);
    let responses = stream::iter(reads).map(move |read| read.run(bucket, cluster)).buffered(READ_COUNT_MAX);
    responses.map_ok(|pieces| stream::iter(pieces).map(Ok)).try_flatten().boxed_local()
}

/// Sorts the packs topologically. If they have no such order, a pack is read more than once.
fn plan<'a>(partitions: impl Iterator<Item = (PartitionId, &'a [Piece])> + Clone) -> Vec<PackRead> {
    let mut planner = Planner::default();
    for run in partitions.clone().flat_map(|(_, pieces)| runs(pieces)) {
        planner.packs.entry(run[0].pack).or_default().blocked_count += 1;
    }
    partitions.for_each(|(id, pieces)| planner.unblock(id, pieces));

    let mut reads = Vec::new();
    while let Some((_, pack)) = planner.queue.pop_first() {
        let mut ready = std::mem::take(&mut planner.packs.entry(pack).or_default().ready);
        ready.sort_by_key(|(_, pieces)| pieces[0].position);
        for (id, pieces) in ready {
            let run = runs(pieces).next().expect("a ready partition has a run");
            run.iter().filter(|piece| piece.bytes > 0).for_each(|piece| add(&mut reads, id, *piece));
            planner.unblock(id, &pieces[run.len()..]);
        }
    }
    reads
}

fn runs(pieces: &[Piece]) -> impl Iterator<Item = &[Piece]> {
    pieces.chunk_by(|piece, next| piece.pack == next.pack)
}

/// Adds a piece to the last read, or begins a new one.
fn add(reads: &mut Vec<PackRead>, id: PartitionId, piece: Piece) {
    match reads.last_mut().filter(|read| read.reaches(&piece)) {
        Some(read) => {
            read.range.end = piece.range().end;
            read.pieces.push((id, piece));
        }
        None => reads.push(PackRead { pack: piece.pack, range: piece.range(), pieces: vec![(id, piece)] }),
    }
}

impl<'a> Planner<'a> {
    /// Notes that a partition continues with these pieces.
    fn unblock(&mut self, id: PartitionId, pieces: &'a [Piece]) {
        let Some(&Piece { pack, .. }) = pieces.first() else { return };
        let unread = self.packs.get_mut(&pack).expect("each run was counted");
        self.queue.remove(&(unread.blocked_count, pack));
        unread.blocked_count -= 1;
        unread.ready.push((id, pieces));
        self.queue.insert((unread.blocked_count, pack));
    }
}

impl PackRead {
    fn reaches(&self, piece: &Piece) -> bool {
        piece.pack == self.pack
            && (self.range.end..=self.range.end + GAP_BYTES_MAX).contains(&piece.range().start)
            && piece.range().end - self.range.start <= READ_BYTES_MAX
    }

    async fn run(self, bucket: &dyn Bucket, cluster: ClusterId) -> Result<Vec<UnpackedPiece>, BucketError> {
        let name = ObjectName::pack(cluster, self.pack.0);
        let response = match bucket.get(name, self.range.clone()).await {
            Err(error) if !error.fault.is_of_object() => return Err(error),
            // A pack that was cut short still has its first pieces.
            Err(error) if error.fault == BucketFault::Short && self.pieces.len() > 1 => {
                let mut unpacked = Vec::new();
                for (id, piece) in self.pieces {
                    let single = Self { pack: self.pack, range: piece.range(), pieces: vec![(id, piece)] };
                    unpacked.extend(Box::pin(single.run(bucket, cluster)).await?);
                }
                return Ok(unpacked);
            }
            response => response,
        };

        let batches_of = |piece: &Piece| -> Result<Bytes, String> {
            let start = (piece.range().start - self.range.start) as usize;
            let bytes = response.as_ref().map_err(|error| error.fault.to_string())?;
            let batches = bytes.slice(start..start + piece.bytes as usize);
            check_piece(piece, &batches).map_err(|error| format!("the object is damaged: {error}"))?;
            Ok(batches)
        };
        let unpacked = |&(partition, piece): &(PartitionId, Piece)| {
            let describe = |reason| format!("offsets {} to {} in {name}: {reason}", piece.from, piece.end.0 - 1);
            UnpackedPiece { partition, piece, batches: batches_of(&piece).map_err(describe) }
        };
        Ok(self.pieces.iter().map(unpacked).collect())
    }
}

#[cfg(test)]
mod tests {
    use ouzel_protocol::Offset;

    use super::*;

    /// Plans partitions whose pieces are in these packs, at these positions. Returns the pack of each read.
    fn packs_read(partitions: &[&[(u128, u32)]]) -> Vec<u128> {
        let piece = |(offset, &(pack, position)): (u64, &(u128, u32))| {
            let from = Offset(offset);
            Piece { pack: PackId(pack), position, bytes: 10, checksum: 0, from, end: from.next() }
        };
        let pieces: Vec<Vec<_>> = partitions.iter().map(|places| (0..).zip(*places).map(piece).collect()).collect();
        let partitions = (0..).map(PartitionId).zip(pieces.iter().map(Vec::as_slice));

        let reads = plan(partitions.clone());
        for (id, expected) in partitions {
            let planned = reads.iter().flat_map(|read| &read.pieces).filter(|(of, _)| *of == id);
            assert_eq!(Vec::from_iter(planned.map(|(_, piece)| *piece)), expected);
        }
        reads.iter().map(|read| read.pack.0).collect()
    }

    #[test]
    fn each_pack_is_read_once_although_partitions_skip_rounds() {
        assert_eq!(packs_read(&[&[(1, 30)], &[(3, 0), (1, 0), (1, 10)], &[(2, 0), (3, 10)], &[]]), [2, 3, 1]);
    }

    #[test]
    fn packs_without_an_order_and_distant_pieces_take_more_reads() {
        assert_eq!(packs_read(&[&[(1, 0), (2, 0)], &[(2, 10), (1, 10)]]), [1, 2, 1]);
        assert_eq!(packs_read(&[&[(1, 10), (1, 0)], &[(1, 1_000_000)]]), [1, 1, 1]);
    }
}
