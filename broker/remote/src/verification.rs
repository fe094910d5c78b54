//! Checks that the bucket has every object of a backup. It reads the packs with the code of a restore.

use std::collections::BTreeMap;
use std::fmt;
use std::pin::pin;

use futures_util::{Stream, StreamExt, TryStreamExt, stream};
use ouzel_broker_core::ChunkEntry;
use ouzel_protocol::units::{counted, human_age};
use ouzel_protocol::{PartitionId, PartitionIndex};

use crate::backup::Backup;
use crate::backup::partition::Coverage;
use crate::bucket::Bucket;
use crate::bucket_error::BucketError;
use crate::chunk::error::{ChunkError, ChunkFault};
use crate::chunk::reader::ChunkReader;
use crate::chunk::walk::ManifestWalk;
use crate::coverage::find_gaps;
use crate::lineage::Lineage;
use crate::unpacking::{UnpackedPiece, unpack};

/// Chunks that are checked at once.
const CHUNK_COUNT_MAX: usize = 16;
/// The number of faults that are described for one partition. Any others are only counted.
const FAULT_COUNT_MAX: usize = 20;

/// The part of each chunk that a verification reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Depth {
    /// Nothing, unless a listing shows that the chunk's partition is missing one. That takes one request per 1,000 chunks.
    Listing,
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
    /// The objects that are missing or damaged, by partition.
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
    let mut packed_bytes = 0;
    let mut faults = Faults::default();

    let partitions = backup.partitions.iter().map(|(id, partition)| (*id, &partition.pieces[..]));
    let mut pieces = unpack(bucket, backup.header.cluster, partitions);
    while let Some(UnpackedPiece { partition, batches, .. }) = pieces.try_next().await? {
        match batches {
            Ok(batches) => packed_bytes += batches.len() as u64,
            Err(error) => faults.add(partition, error),
        }
        progress(Progress { bytes: packed_bytes, bytes_total });
    }

    let mut show = |done: Progress| progress(Progress { bytes: packed_bytes + done.bytes, bytes_total });
    let mut found = verify_chunks(bucket, backup, depth, &mut show).await?;
    found.packed_bytes = packed_bytes;
    found.faults.splice(..0, faults.describe(backup));
    Ok(found)
}

/// Does the work of [`verify_backup`] for the chunks alone.
pub async fn verify_chunks(
    bucket: &dyn Bucket,
    backup: &Backup,
    depth: Depth,
    progress: &mut dyn FnMut(Progress),
) -> Result<Verification, BucketError> {
    let mut found = Verification { partition_count: backup.partitions.len(), ..Verification::default() };
    let mut faults = Faults::default();
    let ids = match depth {
        Depth::Listing => Vec::from_iter(find_gaps(bucket, &backup.image).await?.into_keys()),
        Depth::Manifests | Depth::Records => Vec::from_iter(backup.partitions.keys().copied()),
    };

    let lineage = Lineage::new(bucket, backup.image.predecessors());
    let checks = stream::iter(ids).flat_map(|id| {
        let reader = ChunkReader::new(&lineage, backup.header.cluster, id).bridging_gaps();
        let tier = backup.image.tier_or_default(id);
        let start = backup.partitions.get(&id).map_or(tier.end, |partition| partition.start.max(tier.start));
        let walk = tier.newest.map(|newest| ManifestWalk::new(newest, start));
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
            Err(error) => faults.add(partition, error.to_string()),
        }
        progress(Progress { bytes: found.chunk_bytes, bytes_total: backup.header.tiered_bytes });
    }

    found.faults = faults.describe(backup);
    Ok(found)
}

/// The first faults of each partition, and the number of further ones.
#[derive(Debug, Default)]
pub struct Faults(BTreeMap<PartitionId, (Vec<String>, usize)>);

impl Faults {
    /// Records a fault.
    pub fn add(&mut self, id: PartitionId, error: String) {
        let (errors, further_count) = self.0.entry(id).or_default();
        if errors.len() < FAULT_COUNT_MAX {
            errors.push(error);
        } else {
            *further_count += 1;
        }
    }

    /// Returns whether a partition has a fault.
    pub fn contains(&self, id: PartitionId) -> bool {
        self.0.contains_key(&id)
    }

    /// Returns the faults with the names of their partitions.
    pub fn describe(self, backup: &Backup) -> Vec<PartitionFault> {
        let mut faults = Vec::new();
        for (id, (mut errors, further_count)) in self.0 {
            if further_count > 0 {
                errors.push(format!("{} cannot be read either", counted(further_count, "further range")));
            }
            faults.extend(errors.into_iter().map(|error| PartitionFault::new(backup, id, error)));
        }
        faults
    }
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
        Depth::Listing | Depth::Manifests => _ = reader.footer(&chunk).await?,
        Depth::Records => reader.verify(&chunk).await?,
    }
    Ok(chunk)
}

impl PartitionFault {
    /// Returns the partitions that were already incomplete when the backup was written (rules K6 and K15).
    pub fn omitted(backup: &Backup) -> impl Iterator<Item = Self> {
        backup.partitions.keys().filter_map(|id| Self::omitted_from(backup, *id))
    }

    /// Returns what a backup has left out of one partition, if anything.
    pub fn omitted_from(backup: &Backup, id: PartitionId) -> Option<Self> {
        let partition = backup.partitions.get(&id)?;
        let error = match partition.coverage {
            Coverage::Complete | Coverage::Excluded => return None,
            Coverage::Overtaken => "the backup is missing records that were deleted while it was running".to_owned(),
            Coverage::Stale { since_ms } => {
                let reached = match since_ms {
                    Some(since_ms) => {
                        format!("last reached it {} earlier", human_age(backup.header.label.time_ms.abs_diff(since_ms)))
                    }
                    None => "never reached it".to_owned(),
                };
                format!(
                    "it was unavailable, so any records from offset {} on are missing (backups {reached})",
                    partition.end
                )
            }
        };
        Some(Self::new(backup, id, error))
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
