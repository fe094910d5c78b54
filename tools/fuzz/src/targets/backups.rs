//! The target of the backup object.

use ouzel_protocol::crc::crc32c;
use ouzel_remote::Backup;

/// Checks a backup. The input lacks the last checksum, so that a mutation gets past it.
pub(super) fn backup(bytes: &[u8]) -> bool {
    let Ok(backup) = Backup::decode(&[bytes, &crc32c(bytes).to_le_bytes()].concat()) else { return false };
    assert_eq!(Backup::decode(&backup.encode()).as_ref(), Ok(&backup));
    backup.image_with_access(&[]).is_ok()
}
