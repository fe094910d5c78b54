//! What a backup keeps of a partition that is unavailable (rule K15).

use ouzel_broker_core::{MetadataImage, follows_loss};
use ouzel_protocol::{LeaderEpoch, PartitionId};

use super::Backup;
use super::partition::{Coverage, PartitionBackup};

impl PartitionBackup {
    /// Returns the entry of a partition that a round could not reach. It has the partition's tier in `image`, and the
    /// pieces of the previous backup that continue it. Those may be the last copy of their records, so they must not
    /// expire with that backup.
    pub fn carried_over(id: PartitionId, image: &MetadataImage, previous: Option<&Backup>) -> Self {
        let (topic, _, partition) = image.locate(id).expect("the partition is part of the cut");
        let tier = image.tier_or_default(id);
        let leader_epoch = tier.newest.map_or(LeaderEpoch(0), |newest| newest.last_epoch).max(partition.leader_epoch);
        let coverage = Coverage::Stale { since_ms: None };
        let mut carried =
            Self { start: tier.start, from: tier.end, end: tier.end, leader_epoch, coverage, pieces: Vec::new() };
        if !topic.config.rules().tiering.is_backed_up {
            return Self { start: tier.end, coverage: Coverage::Excluded, ..carried };
        }

        let Some(previous) = previous else { return carried };
        let Some(earlier) = previous.partitions.get(&id) else { return carried };
        let (.., earlier_partition) = previous.image.locate(id).expect("the image of a backup has its partitions");
        if earlier.coverage == Coverage::Excluded
            || follows_loss(partition.leader_epoch, earlier_partition.leader_epoch)
        {
            return carried;
        }

        // Without a tier, the records begin with the pieces.
        carried.start = tier.start.max(if tier.is_empty() { earlier.from } else { earlier.start });
        carried.from = carried.start.max(tier.end);
        if earlier.from <= carried.from {
            carried.pieces.extend(earlier.pieces.iter().filter(|piece| piece.end > carried.from));
        }
        carried.end = carried.packed_end();
        carried.leader_epoch = leader_epoch.max(earlier.leader_epoch);
        carried.coverage = match earlier.coverage {
            stale @ Coverage::Stale { .. } => stale,
            _ => Coverage::Stale { since_ms: Some(previous.header.label.time_ms) },
        };
        carried
    }
}
