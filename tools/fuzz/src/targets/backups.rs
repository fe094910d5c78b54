//! The target of the backup object.

use ouzel_protocol::crc::crc32c;
use ouzel_protocol::{ClusterId, NodeId};
use ouzel_remote::Backup;

/// Checks a backup. The input lacks the last checksum, so that a mutation gets past it.
pub(super) fn backup(bytes: &[u8]) -> bool {
    let Ok(backup) = Backup::decode(&[bytes, &crc32c(bytes).to_le_bytes()].concat()) else { return false };
    let again = Backup::decode(&backup.encode()).expect("it has been read before");
    assert_eq!((&again.header, &again.image, &again.partitions), (&backup.header, &backup.image, &backup.partitions));

    let Ok(image) = backup.image_with_access(&[]) else { return false };
    let cuts = backup.partitions.iter().map(|(id, partition)| (*id, partition.start, partition.leader_epoch));
    image.restored(ClusterId(1), NodeId(0), cuts).encode_snapshot();
    true
}
