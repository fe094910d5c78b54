//! Checks that the bucket has every object of a backup. It reads the packs with the code of a restore.

use std::collections::BTreeMap;
use std::fmt;
use std::pin::pin;

use futures_util::{Stream, StreamExt, TryStreamExt, stream};
use ouzel_broker_core::ChunkEntry;
use ouzel_protocol::{PartitionId, PartitionIndex};

use crate::backup::Backup;
use crate::bucket::Bucket;
use crate::bucket_error::BucketError;
use crate::chunk::error::{ChunkError, ChunkFault};
use crate::chunk::reader::ChunkReader;
use crate::chunk::walk::ManifestWalk;
use crate::lineage::Lineage;
use crate::unpacking::{UnpackedPiece, unpack};

/// Chunks that are checked at once.
const CHUNK_COUNT_MAX: usize = 16;

/// The part of each chunk that a verification reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Depth {
    /// The footer. It shows that the chunk exists in its full length.
    Manifests,
    /// All bytes.
    Records,
}

/// The progress of a verification or of a restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Progress {
    /// The bytes of the batches that are done.
    pub bytes: u64,
    /// The bytes of all batches. It may be too high.
    pub bytes_total: u64,
}

/// The result of a verification.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Verification {
    /// The partitions of the backup.
    pub partition_count: usize,
    /// The bytes of the batches in intact pieces.
    pub packed_bytes: u64,
    /// The intact chunks.
    pub chunk_count: u64,
    /// The bytes of their batches.
    pub chunk_bytes: u64,
    /// The first fault of each partition that has any.
    pub faults: Vec<PartitionFault>,
}

/// A partition that has records in a missing, short or damaged object, or in none.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("partition {partition} of {topic}: {error}")]
#[expect(missing_docs, reason = "the message explains the fields")]
pub struct PartitionFault {
    pub topic: String,
    pub partition: PartitionIndex,
    pub error: String,
}

/// Reads the pieces and the chunks of a backup. Needs no token.
///
/// # Errors
/// The bucket fails. The fault of an object is a part of the result instead.
pub async fn verify_backup(
    bucket: &dyn Bucket,
    backup: &Backup,
    depth: Depth,
    progress: &mut dyn FnMut(Progress),
) -> Result<Verification, BucketError> {
    let bytes_total = backup.header.packed_bytes.saturating_add(backup.header.tiered_bytes);
    let mut found = Verification { partition_count: backup.partitions.len(), ..Verification::default() };
    let mut faults = BTreeMap::new();

    let mut pieces = unpack(bucket, backup);
    while let Some(UnpackedPiece { partition, batches, .. }) = pieces.try_next().await? {
        match batches {
            Ok(batches) => found.packed_bytes += batches.len() as u64,
            Err(error) => _ = faults.entry(partition).or_insert(error),
        }
        progress(Progress { bytes: found.packed_bytes, bytes_total });
    }

    let lineage = Lineage::new(bucket, backup.image.predecessors());
    let checks = stream::iter(&backup.partitions).flat_map(|(&id, partition)| {
        let reader = ChunkReader::new(&lineage, backup.header.cluster, id);
        let tier = backup.image.tier_or_default(id);
        let walk = tier.newest.map(|newest| ManifestWalk::new(newest, tier.start.max(partition.start)));
        chunks(reader, walk).map(move |chunk| async move { (id, check(reader, chunk, depth).await) })
    });
    let mut checks = pin!(checks.buffered(CHUNK_COUNT_MAX));
    while let Some((partition, checked)) = checks.next().await {
        match checked {
            Ok(chunk) => {
                found.chunk_count += 1;
                found.chunk_bytes += u64::from(chunk.footer_position);
            }
            Err(ChunkError { fault: ChunkFault::Bucket(error), .. }) => return Err(error),
            Err(error) => _ = faults.entry(partition).or_insert_with(|| error.to_string()),
        }
        progress(Progress { bytes: found.packed_bytes + found.chunk_bytes, bytes_total });
    }

    found.faults = faults.into_iter().map(|(id, error)| PartitionFault::new(backup, id, error)).collect();
    Ok(found)
}

fn chunks(reader: ChunkReader<'_>, walk: Option<ManifestWalk>) -> impl Stream<Item = Result<ChunkEntry, ChunkError>> {
    stream::unfold(walk, move |mut walk| async move {
        let chunk = reader.next(walk.as_mut()?, |_| true).await.transpose()?;
        Some((chunk, walk))
    })
}

async fn check(
    reader: ChunkReader<'_>,
    chunk: Result<ChunkEntry, ChunkError>,
    depth: Depth,
) -> Result<ChunkEntry, ChunkError> {
    let chunk = chunk?;
    match depth {
        Depth::Manifests => _ = reader.footer(&chunk).await?,
        Depth::Records => reader.verify(&chunk).await?,
    }
    Ok(chunk)
}

impl PartitionFault {
    /// Returns the partitions that a deletion has overtaken (rule K6).
    pub fn overtaken(backup: &Backup) -> impl Iterator<Item = Self> {
        let overtaken = backup.partitions.iter().filter(|(_, partition)| partition.is_overtaken);
        overtaken.map(|(id, _)| {
            Self::new(backup, *id, "the backup is missing records that were deleted while it was running")
        })
    }

    /// Names a partition of a backup.
    pub fn new(backup: &Backup, id: PartitionId, error: impl fmt::Display) -> Self {
        let (topic, partition, _) = backup.image.locate(id).expect("the image of a backup has its partitions");
        Self { topic: topic.name.clone(), partition, error: error.to_string() }
    }
}

#[cfg(test)]
mod tests {
    use crate::sample_cluster::SampleCluster;

    #[test]
    fn each_missing_short_or_damaged_object_is_named() {
        let mut cluster = SampleCluster::new();
        let objects = [cluster.extend(10), cluster.extend(20), cluster.pack(1), cluster.pack(2)];
        let backup = cluster.backup(0, &[1, 2]);
        assert_eq!(cluster.faults_of(&backup), [""; 0]);

        for name in objects {
            let intact = cluster.bucket.remove(name).unwrap();
            let mut flipped = intact.to_vec();
            flipped[30] ^= 1;
            for next in [intact.slice(..intact.len() - 1), flipped.into(), intact] {
                let faults = cluster.faults_of(&backup);
                assert!(matches!(&faults[..], [fault] if fault.contains(&name.to_string())), "{name}: {faults:?}");
                cluster.bucket.insert(name, next);
            }
        }
    }
}
