//! Checks the packs of earlier rounds before a round uses them again (rule K7).

use std::collections::BTreeMap;

use ouzel_protocol::ClusterId;
use ouzel_protocol::crc::{crc32c, crc32c_append};
use ouzel_protocol::peer::{PackId, Piece};

use crate::bucket::Bucket;
use crate::bucket_error::BucketError;
use crate::listing::Listing;
use crate::name::{Folder, ObjectKind, ObjectName};

/// Bytes of a pack that are in memory at once.
const READ_BYTES_MAX: u64 = 1024 * 1024;

/// The pieces that a round wants to use again, by their packs.
#[derive(Debug, Default)]
pub struct ReusedPacks(BTreeMap<PackId, Vec<Piece>>);

impl ReusedPacks {
    /// Adds a piece. An empty one needs no pack.
    pub fn add(&mut self, piece: Piece) {
        if piece.bytes > 0 {
            self.0.entry(piece.pack).or_default().push(piece);
        }
    }

    /// Returns a pack that is missing, short or damaged. Lists all packs, but reads only the one that `random` chooses.
    pub async fn find_unusable(
        mut self,
        bucket: &dyn Bucket,
        cluster: ClusterId,
        random: u128,
    ) -> Result<Option<ObjectName>, BucketError> {
        let name = |id: &PackId| ObjectName::pack(cluster, id.0);
        if let Some((id, pieces)) = self.0.iter().nth(random as usize % self.0.len().max(1))
            && !is_intact(bucket, name(id), pieces).await?
        {
            return Ok(Some(name(id)));
        }

        let mut listing = Listing::new(bucket, Folder::Packs(cluster));
        while !self.0.is_empty()
            && let Some(object) = listing.next().await?
        {
            if let ObjectKind::Pack { id } = object.name.kind
                && self.0.remove(&PackId(id)).is_some_and(|pieces| object.bytes < end_of(&pieces))
            {
                return Ok(Some(object.name));
            }
        }
        Ok(self.0.keys().next().map(name))
    }
}

async fn is_intact(bucket: &dyn Bucket, pack: ObjectName, pieces: &[Piece]) -> Result<bool, BucketError> {
    let end = end_of(pieces);
    let mut checksums = vec![crc32c(&[]); pieces.len()];
    for from in (0..end).step_by(READ_BYTES_MAX as usize) {
        let bytes = match bucket.get(pack, from..end.min(from + READ_BYTES_MAX)).await {
            Err(error) if error.fault.is_of_object() => return Ok(false),
            read => read?,
        };
        let index = |position: u64| bytes.len().min(position.saturating_sub(from) as usize);
        for (piece, checksum) in pieces.iter().zip(&mut checksums) {
            *checksum = crc32c_append(*checksum, &bytes[index(piece.range().start)..index(piece.range().end)]);
        }
    }
    Ok(pieces.iter().map(|piece| piece.checksum).eq(checksums))
}

fn end_of(pieces: &[Piece]) -> u64 {
    pieces.iter().map(|piece| piece.range().end).max().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use ouzel_protocol::Offset;

    use super::*;
    use crate::sample_cluster::ready;
    use crate::{MemoryBucket, PackWriter};

    #[test]
    fn each_check_finds_a_missing_or_short_pack_and_one_that_reads_it_finds_damage() {
        let bucket = MemoryBucket::default();
        let name = |id| ObjectName::pack(ClusterId(1), id);
        let mut pieces = Vec::new();
        for id in [0, 1] {
            let mut writer = PackWriter::new(PackId(id), 0);
            for size in [10, READ_BYTES_MAX as usize, 10] {
                let mut piece = writer.begin(Offset(0));
                writer.extend(&mut piece, &vec![7; size], Offset(1));
                pieces.push(piece);
            }
            bucket.insert(name(id), writer.finish());
        }
        let check = |random| {
            let mut packs = ReusedPacks::default();
            pieces.iter().for_each(|piece| packs.add(*piece));
            ready(packs.find_unusable(&bucket, ClusterId(1), random)).unwrap()
        };
        assert_eq!([0, 1].map(check), [None; 2]);

        let short = bucket.remove(name(1)).unwrap().split_last().unwrap().1.to_vec();
        assert_eq!([0, 1].map(check), [Some(name(1)); 2]);
        bucket.insert(name(1), short.clone().into());
        assert_eq!([0, 1].map(check), [Some(name(1)); 2]);
        bucket.insert(name(1), [short, vec![8]].concat().into());
        assert_eq!([0, 1].map(check), [None, Some(name(1))]);
    }
}
