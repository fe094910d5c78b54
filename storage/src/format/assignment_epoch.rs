//! Assignment epochs, which number the periods during which one shard holds a partition.
//!
//! A partition can leave a shard and come back with the same id, and replay must not apply the old copy's entries to
//! the new one (rule J6). So every journal entry and every checkpoint records the epoch, and its upper bits are part of
//! the name of the partition's directory.
//!
//! | Bits | Field |
//! |---|---|
//! | 8..32 | the [`Arrival`] of the copy on this node |
//! | 0..8 | the shard transfers since that arrival, up to 255. A shard transfer keeps the files, and so their names |

use std::path::{Path, PathBuf};

use ouzel_protocol::{MetadataVersion, PartitionId};

const SHARD_TRANSFER_BITS: u32 = 8;
const SHARD_TRANSFER_COUNT_MAX: u32 = (1 << SHARD_TRANSFER_BITS) - 1;
const ARRIVAL_MAX: u32 = u32::MAX >> SHARD_TRANSFER_BITS;

/// The number of one assignment of a partition to a shard. On any one node, later assignments have higher numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct AssignmentEpoch(pub u32);

/// The number that distinguishes a node's copy of a partition from the copies that the node had before.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Arrival(u32);

impl AssignmentEpoch {
    /// The assignment epoch that begins with the creation of a partition.
    pub const FIRST: Self = Self(0);

    /// Returns the assignment epoch of a copy that arrives on a node at this metadata version.
    pub fn arriving_at(version: MetadataVersion) -> Self {
        // Wrap around within 1..=ARRIVAL_MAX, because 0 is reserved for the copy that a partition is created with.
        let arrival = version.0.saturating_sub(1) % u64::from(ARRIVAL_MAX) + 1;
        Self((arrival as u32) << SHARD_TRANSFER_BITS)
    }

    /// Returns the number that distinguishes this copy of the partition from earlier copies on this node. It is part of
    /// the directory's name.
    pub fn arrival(self) -> Arrival {
        Arrival(self.0 >> SHARD_TRANSFER_BITS)
    }

    /// Returns the epoch after a transfer to another shard of the same node. The transfer count saturates, because an
    /// overflow into the arrival would change the directory's name.
    pub(crate) fn after_shard_transfer(self) -> Self {
        let transfer_count = self.0 & SHARD_TRANSFER_COUNT_MAX;
        if transfer_count < SHARD_TRANSFER_COUNT_MAX { Self(self.0 + 1) } else { self }
    }
}

impl Arrival {
    /// The arrival of [`AssignmentEpoch::FIRST`].
    pub const FIRST: Self = Self(0);
}

/// Returns the directory of one copy of a partition.
pub fn partition_dir(data_dir: &Path, partition: PartitionId, arrival: Arrival) -> PathBuf {
    data_dir.join("partitions").join(dir_name(partition, arrival))
}

/// Parses the last component of a [`partition_dir`]. Only accepts the exact spelling that we write.
pub fn parse_dir_name(name: &str) -> Option<(PartitionId, Arrival)> {
    let (partition, arrival) = name.split_once('.').unwrap_or((name, "0"));
    let partition = PartitionId(u64::from_str_radix(partition, 16).ok()?);
    let arrival = Arrival(u32::from_str_radix(arrival, 16).ok()?);

    if dir_name(partition, arrival) == name { Some((partition, arrival)) } else { None }
}

/// Parses a name like [`parse_dir_name`], but also accepts a directory that was set aside, whose name has a prefix that
/// ends with a hyphen.
pub fn parse_prefixed_dir_name(name: &str) -> Option<(PartitionId, Arrival)> {
    parse_dir_name(name.rsplit('-').next()?)
}

fn dir_name(partition: PartitionId, arrival: Arrival) -> String {
    match arrival {
        Arrival::FIRST => format!("{:016x}", partition.0),
        Arrival(arrival) => format!("{:016x}.{arrival:06x}", partition.0),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_arrival_has_its_own_name_and_shard_transfers_keep_it() {
        let id = PartitionId(0x1f);
        let returned = AssignmentEpoch::arriving_at(MetadataVersion(0x2a));
        for (assignment_epoch, name) in
            [(AssignmentEpoch::FIRST, "000000000000001f"), (returned, "000000000000001f.00002a")]
        {
            let later = (0..300).fold(assignment_epoch, |assignment_epoch, _| assignment_epoch.after_shard_transfer());
            assert!(assignment_epoch < later && later < AssignmentEpoch::arriving_at(MetadataVersion(0x2b)));
            assert_eq!(dir_name(id, later.arrival()), name);
            assert_eq!(parse_dir_name(&format!("kept-3-{name}")), None);
            assert_eq!(parse_prefixed_dir_name(&format!("kept-3-{name}")), Some((id, assignment_epoch.arrival())));
        }
        assert_eq!(parse_prefixed_dir_name("kept-3-0000000000000002-0001"), None, "that is a journal");
    }
}
