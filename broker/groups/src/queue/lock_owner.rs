//! The name under which a share session holds its locks.

use ouzel_protocol::crc::crc32c;

/// A share session, which is one member's connection to one node. The upper half of the number is a hash of the member
/// id, so every node can tell which of its sessions belong to the same worker (rule S15).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LockOwner(pub u64);

impl LockOwner {
    /// Creates the owner for a new session of a member.
    pub fn new(member_id: &str, random: u32) -> Self {
        Self(u64::from(crc32c(member_id.as_bytes())) << 32 | u64::from(random))
    }

    /// Returns the hash of the member id. If two members collide, they only delay each other.
    pub fn member(self) -> u32 {
        (self.0 >> 32) as u32
    }
}
