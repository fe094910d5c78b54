//! The id that the object `owner` in the bucket must have, so that the nodes may write there
//! (`docs/design/tiered-storage.md`).

use super::MetadataImage;
use super::owner_id::OwnerId;
use super::record::Record;

impl MetadataImage {
    /// Returns the id under which this cluster writes to its bucket; `None` if it has never had a bucket.
    pub fn bucket_owner(&self) -> Option<OwnerId> {
        self.bucket_owner
    }

    pub(super) fn propose_bucket_owner(&self, before: Option<OwnerId>, owner: OwnerId) -> Record {
        let kept = self.bucket_owner.filter(|present| Some(*present) != before);
        Record::BucketOwnerSet { owner: kept.unwrap_or(owner) }
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn the_owner_changes_by_compare_and_set_and_survives_a_snapshot() {
        let mut image = MetadataImage::new();
        for (before, owner, expected) in [(None, 1, 1), (None, 2, 1), (Some(2), 3, 1), (Some(1), 4, 4)] {
            let record = image.propose_bucket_owner(before.map(OwnerId), OwnerId(owner));
            image.apply(&record).expect("it fits");
            let decoded = MetadataImage::decode_snapshot(&image.encode_snapshot()).expect("a snapshot");
            assert_eq!(decoded.bucket_owner(), Some(OwnerId(expected)));
        }
    }
}
