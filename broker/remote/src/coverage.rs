//! Finds the offsets of tiers for which a listing has no chunk.

use std::collections::BTreeMap;

use ouzel_broker_core::{ChunkId, MetadataImage};
use ouzel_protocol::{Offset, PartitionId};

use crate::bucket::Bucket;
use crate::bucket_error::BucketError;
use crate::listing::Listing;
use crate::name::{Folder, ObjectKind, ObjectName};

/// A search for the first offset without a chunk in each tier. It follows a listing that the caller makes.
#[derive(Debug)]
pub struct GapFinder<'a> {
    image: &'a MetadataImage,
    gaps: BTreeMap<PartitionId, Offset>,
}

impl<'a> GapFinder<'a> {
    /// Begins a search in which every tier has a gap at its start.
    pub fn new(image: &'a MetadataImage) -> Self {
        let filled = image.tiers().filter(|(_, tier)| !tier.is_empty());
        Self { image, gaps: filled.map(|(id, tier)| (id, tier.start)).collect() }
    }

    /// Takes the next object of the listing.
    pub fn add(&mut self, name: ObjectName) {
        let ObjectKind::Chunk { partition, base, end, id } = name.kind else { return };
        let tier = self.image.tier_or_default(partition);
        let fills_gap = self.gaps.get(&partition).is_some_and(|gap| (base..end).contains(gap));
        if fills_gap && ChunkId(id).generation() == tier.generation {
            self.gaps.remove(&partition);
            self.gaps.extend(tier.contains(end).then_some((partition, end)));
        }
    }

    /// Returns the first offset without a chunk of each tier that has one.
    pub fn finish(self) -> BTreeMap<PartitionId, Offset> {
        self.gaps
    }
}

/// Runs a [`GapFinder`] over the chunks of a cluster and of its predecessors.
pub async fn find_gaps(
    bucket: &dyn Bucket,
    image: &MetadataImage,
) -> Result<BTreeMap<PartitionId, Offset>, BucketError> {
    let mut finder = GapFinder::new(image);
    for cluster in image.predecessors().iter().rev().copied().chain(image.cluster_id()) {
        let mut listing = Listing::new(bucket, Folder::Chunks(cluster));
        while !finder.gaps.is_empty()
            && let Some(object) = listing.next().await?
        {
            finder.add(object.name);
        }
    }
    Ok(finder.finish())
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
