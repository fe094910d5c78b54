//! Finds the offsets of tiers for which a listing has no chunk.

use std::collections::BTreeMap;

use ouzel_broker_core::{ChunkId, MetadataImage};
use ouzel_protocol::{Offset, PartitionId};

use crate::bucket::Bucket;
use crate::bucket_error::BucketError;
use crate::listing::Listing;
use crate::name::{Folder, ObjectKind};

/// Returns the first offset without a chunk of each tier that has one. Also looks in the folders of the predecessors.
pub async fn find_gaps(
    bucket: &dyn Bucket,
    image: &MetadataImage,
) -> Result<BTreeMap<PartitionId, Offset>, BucketError> {
    let filled = image.tiers().filter(|(_, tier)| !tier.is_empty());
    let mut gaps: BTreeMap<_, _> = filled.map(|(id, tier)| (id, tier.start)).collect();
    for cluster in image.predecessors().iter().rev().copied().chain(image.cluster_id()) {
        let mut listing = Listing::new(bucket, Folder::Chunks(cluster));
        while !gaps.is_empty()
            && let Some(object) = listing.next().await?
        {
            let ObjectKind::Chunk { partition, base, end, id } = object.name.kind else { continue };
            let tier = image.tier_or_default(partition);
            let fills_gap = gaps.get(&partition).is_some_and(|gap| (base..end).contains(gap));
            if fills_gap && ChunkId(id).generation() == tier.generation {
                gaps.remove(&partition);
                gaps.extend(tier.contains(end).then_some((partition, end)));
            }
        }
    }
    Ok(gaps)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sample_cluster::{ID, SampleCluster, ready};

    #[test]
    fn a_listing_shows_the_first_offset_without_a_chunk() {
        for (lost, expected) in [(0..0, None), (0..1, Some(5)), (1..2, Some(10)), (2..3, Some(20)), (0..3, Some(5))] {
            let mut cluster = SampleCluster::new();
            let chunks = [10, 20, 30].map(|end| cluster.extend(end));
            cluster.delete_records(5);
            chunks[lost].iter().for_each(|name| drop(cluster.bucket.remove(*name)));

            for one in [cluster.restored(2), cluster] {
                assert_eq!(ready(find_gaps(&one.bucket, &one.image)).unwrap().remove(&ID), expected.map(Offset));
            }
        }
    }
}
