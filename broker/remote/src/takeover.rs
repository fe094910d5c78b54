//! Copies the chunks of a recovered cluster under its own id, within the store (rule K11).

use std::pin::pin;

use futures_util::{StreamExt, stream};
use ouzel_broker_core::{ChunkEntry, MetadataImage};
use ouzel_protocol::PartitionId;

use crate::bucket::Bucket;
use crate::bucket_error::BucketError;
use crate::chunk::error::ChunkError;
use crate::chunk::reader::ChunkReader;
use crate::chunk::walk::ManifestWalk;
use crate::lineage::Lineage;
use crate::listing::Listing;
use crate::name::{Folder, ObjectName};

/// Copies of one partition in flight.
const COPY_COUNT_MAX: usize = 4;

/// The walk over the chunks of a tier that are not under the cluster's own id.
struct MissingChunks<'a> {
    reader: ChunkReader<'a>,
    manifest: ManifestWalk,
    listing: Listing<'a>,
    /// The last object that the listing has returned.
    listed: Option<ObjectName>,
}

/// Copies the chunks of a partition that only the predecessors have. A later call continues an interrupted one.
///
/// # Errors
/// The bucket fails, or no cluster has a chunk. In the second case, the other chunks are copied first.
pub async fn take_over(bucket: &dyn Bucket, image: &MetadataImage, id: PartitionId) -> Result<(), ChunkError> {
    let tier = image.tier_or_default(id);
    let (Some(newest), [predecessor, earlier @ ..]) = (tier.newest, image.predecessors()) else { return Ok(()) };
    let cluster = image.cluster_id().expect("a recovery names its cluster");
    let lineage = Lineage::new(bucket, image.predecessors());
    let reader = ChunkReader::new(&lineage, cluster, id).bridging_gaps();
    let listing = Listing::new(bucket, Folder::Partition(cluster, id));
    let missing = MissingChunks { reader, manifest: ManifestWalk::new(newest, tier.start), listing, listed: None };

    let copy = |chunk: Result<ChunkEntry, ChunkError>| async move {
        let chunk = chunk?;
        let name = reader.name(&chunk);
        let copied = Lineage::new(bucket, earlier).copy(ObjectName { cluster: *predecessor, ..name }, name).await;
        copied.map_err(|error| reader.error(&chunk, error.into()))
    };
    let chunks = stream::unfold(missing, |mut rest| async move { Some((rest.next().await.transpose()?, rest)) });
    let mut copies = pin!(chunks.map(copy).buffered(COPY_COUNT_MAX));

    let mut outcome = Ok(());
    while let Some(copied) = copies.next().await {
        match copied {
            Err(error) if !error.is_damage() => return Err(error),
            copied => outcome = outcome.and(copied),
        }
    }
    outcome
}

impl MissingChunks<'_> {
    async fn next(&mut self) -> Result<Option<ChunkEntry>, ChunkError> {
        let reader = self.reader;
        while let Some(chunk) = reader.next(&mut self.manifest, |_| true).await? {
            if !self.is_listed(reader.name(&chunk)).await.map_err(|error| reader.error(&chunk, error.into()))? {
                return Ok(Some(chunk));
            }
        }
        Ok(None)
    }

    /// Advances the listing to a name. The manifest has the same order.
    async fn is_listed(&mut self, name: ObjectName) -> Result<bool, BucketError> {
        while self.listed < Some(name)
            && let Some(object) = self.listing.next().await?
        {
            self.listed = Some(object.name);
        }
        Ok(self.listed == Some(name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sample_cluster::{ID, SampleCluster, ready};

    #[test]
    fn a_cluster_reads_and_copies_the_chunks_of_all_its_predecessors() {
        let mut first = SampleCluster::new();
        let expired = first.extend(10);
        first.extend(20);
        first.delete_records(15);
        let mut second = first.restored(2);
        second.extend(30);
        let mut third = second.restored(3);
        third.extend(40);
        let before = first.bucket.names();
        assert_eq!(third.faults(), [""; 0]);

        ready(take_over(&third.bucket, &third.image, ID)).unwrap();
        for name in before.into_iter().filter(|name| name.cluster != third.id()) {
            assert!(first.bucket.remove(name).is_some(), "{name} was left alone");
        }
        assert_eq!(third.faults(), [""; 0]);
        assert!(third.bucket.names().iter().all(|name| name.kind != expired.kind));
        ready(take_over(&third.bucket, &third.image, ID)).expect("a repetition needs no predecessor");
    }

    #[test]
    fn any_lost_chunks_of_a_predecessor_hide_no_other_one() {
        const COUNT: usize = 7;
        for lost_set in 1..1_u32 << COUNT {
            let mut old = SampleCluster::new();
            let chunks: [_; COUNT] = std::array::from_fn(|index| old.extend(10 * (index as u64 + 1)));
            let new = old.restored(2);
            let lost = (0..COUNT).filter(|index| lost_set >> index & 1 == 1);
            lost.for_each(|index| drop(old.bucket.remove(chunks[index])));

            assert!(ready(take_over(&new.bucket, &new.image, ID)).unwrap_err().is_damage());
            let copied_count = new.bucket.names().iter().filter(|name| name.cluster == new.id()).count();
            assert_eq!(copied_count, COUNT - lost_set.count_ones() as usize, "{lost_set:b}");
        }
    }

    #[test]
    fn a_lost_chunk_keeps_no_other_one_from_being_copied() {
        let mut old = SampleCluster::new();
        let chunks = [10, 20, 30].map(|end| old.extend(end));
        let mut new = old.restored(2);
        old.bucket.remove(chunks[0]);

        assert!(ready(take_over(&new.bucket, &new.image, ID)).unwrap_err().is_damage());
        assert_eq!(new.bucket.names().iter().filter(|name| name.cluster == new.id()).count(), 2);
        new.delete_records(10);
        ready(take_over(&new.bucket, &new.image, ID)).unwrap();
    }
}
