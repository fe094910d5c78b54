//! The object `owner`, and the decision whether a node may write to the bucket (`docs/design/tiered-storage.md`).
//!
//! A node writes only while the object has the id that its metadata has. Another bucket lacks the object, and a copy of
//! the cluster gives itself another id.
//!
//! | Field | Type | Meaning |
//! |---|---|---|
//! | version | u16 | 1 |
//! | id | u128 | the owner |
//! | checksum | u32 | CRC-32C of the fields above |

use bytes::Bytes;
use ouzel_broker_core::metadata::OwnerId;
use ouzel_protocol::ClusterId;
use ouzel_protocol::crc::crc32c;

use crate::bucket::Bucket;
use crate::bucket_error::{BucketError, BucketFault};
use crate::name::ObjectName;

const VERSION: u16 = 1;
const OBJECT_BYTES: u64 = 22;

/// The content of the object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names of the variants suffice")]
pub enum StoredOwner {
    Missing,
    Damaged,
    Intact(OwnerId),
}

/// A node that wants to write.
#[derive(Clone, Copy, Debug)]
pub struct Claimant {
    /// The id that the node proposes if the cluster needs a new one.
    pub id: OwnerId,
    /// Set if any other id may be that of the original of which this node is a copy.
    pub needs_own_id: bool,
    /// Set if an operator has said that no original runs.
    pub may_take_over: bool,
}

/// The next step of a [`Claimant`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OwnerStep {
    /// Write to the bucket.
    Write,
    /// Put this id into the metadata.
    Note(OwnerId),
    /// Replace the object with one that has the node's id.
    TakeOver,
    /// Only read.
    Refrain,
}

impl StoredOwner {
    /// Reads the object of a cluster.
    pub async fn read(bucket: &dyn Bucket, cluster: ClusterId) -> Result<Self, BucketError> {
        match bucket.get(ObjectName::owner(cluster), 0..OBJECT_BYTES).await {
            Ok(bytes) => Ok(Self::decode(&bytes)),
            Err(error) if error.fault == BucketFault::Missing => Ok(Self::Missing),
            Err(error) if error.fault.is_of_object() => Ok(Self::Damaged),
            Err(error) => Err(error),
        }
    }

    /// Returns the object for an id.
    pub fn encode(id: OwnerId) -> Bytes {
        let mut bytes = [&VERSION.to_le_bytes()[..], &id.0.to_le_bytes()].concat();
        bytes.extend(crc32c(&bytes).to_le_bytes());
        bytes.into()
    }

    fn decode(bytes: &[u8]) -> Self {
        let id = bytes.get(size_of_val(&VERSION)..).and_then(<[u8]>::first_chunk);
        let id = id.map(|id| OwnerId(u128::from_le_bytes(*id)));
        id.filter(|id| Self::encode(*id) == bytes).map_or(Self::Damaged, Self::Intact)
    }
}

impl Claimant {
    /// Returns whether the id in the metadata may be that of an original. The node must note its own id then, with or
    /// without a bucket.
    pub fn rejects(&self, noted: Option<OwnerId>) -> bool {
        self.needs_own_id && noted.is_some_and(|noted| noted != self.id)
    }

    /// Decides by the id in the metadata and by the object.
    pub fn step(&self, noted: Option<OwnerId>, stored: StoredOwner) -> OwnerStep {
        match (noted, stored) {
            _ if self.rejects(noted) => OwnerStep::Note(self.id),
            (Some(noted), StoredOwner::Intact(id)) if noted == id => OwnerStep::Write,
            (None, StoredOwner::Intact(id)) => OwnerStep::Note(if self.needs_own_id { self.id } else { id }),
            _ if !self.may_take_over => OwnerStep::Refrain,
            _ if stored == StoredOwner::Intact(self.id) => OwnerStep::Note(self.id),
            _ => OwnerStep::TakeOver,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::OwnerStep::{Note, Refrain, TakeOver, Write};
    use super::StoredOwner::{Damaged, Intact, Missing};
    use super::*;

    const OWN: OwnerId = OwnerId(1);
    const OTHER: OwnerId = OwnerId(2);

    #[test]
    fn any_flipped_bit_makes_the_object_damaged() {
        let bytes = StoredOwner::encode(OWN);
        assert_eq!((bytes.len() as u64, StoredOwner::decode(&bytes)), (OBJECT_BYTES, Intact(OWN)));
        for bit in 0..bytes.len() * 8 {
            let mut flipped = bytes.to_vec();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(StoredOwner::decode(&flipped), Damaged, "bit {bit}");
        }
    }

    #[test]
    fn a_node_writes_only_if_bucket_and_metadata_agree_on_an_id_that_is_not_of_an_original() {
        let member = Claimant { id: OWN, needs_own_id: false, may_take_over: false };
        let copy = Claimant { needs_own_id: true, ..member };
        let moved = Claimant { may_take_over: true, ..member };
        for (claimant, noted, stored, expected) in [
            (member, None, Intact(OTHER), Note(OTHER)),
            (member, Some(OTHER), Intact(OTHER), Write),
            (member, Some(OTHER), Intact(OWN), Refrain),
            (member, Some(OTHER), Missing, Refrain),
            (member, None, Damaged, Refrain),
            (copy, None, Intact(OTHER), Note(OWN)),
            (copy, Some(OTHER), Intact(OTHER), Note(OWN)),
            (copy, Some(OWN), Intact(OTHER), Refrain),
            (moved, Some(OTHER), Intact(OTHER), Write),
            (moved, Some(OTHER), Missing, TakeOver),
            (moved, Some(OTHER), Intact(OWN), Note(OWN)),
        ] {
            assert_eq!(claimant.step(noted, stored), expected, "{claimant:?} {noted:?} {stored:?}");
        }
    }
}
