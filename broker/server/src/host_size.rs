//! The default sizes of memory and journal on a host. Values only: the caller measures the host.

use crate::limits::{SHARD_JOURNAL_BYTES_MIN, SHARD_MEMORY_BYTES_MIN};

const MIB: u64 = 1024 * 1024;
/// Default memory and journal of a node with few shards. With this much memory, a node takes Kafka's largest request.
const NODE_BYTES_DEFAULT: u64 = 512 * MIB;
const SHARD_MEMORY_BYTES_DEFAULT: u64 = 256 * MIB;
const SHARD_JOURNAL_BYTES_DEFAULT: u64 = 64 * MIB;
/// The default journals take at most 1/4 of the disk space.
const DISK_SHARE: u64 = 4;

/// The memory and the disk space that a broker can have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HostSize {
    /// Memory of the machine, or the limit of the broker's control group if that is lower.
    pub memory_bytes: u64,
    /// Free disk space, plus the space that the broker's data take. The sum stays the same while the broker fills the
    /// disk, so the journal keeps its size over restarts.
    pub disk_bytes: u64,
}

impl HostSize {
    /// A host that limits no default.
    pub const UNLIMITED: Self = Self { memory_bytes: u64::MAX, disk_bytes: u64::MAX };

    /// Returns the default memory of this many shards together, in bytes. It is at most half of the host's memory, or
    /// three quarters on a host with less than 1 GiB.
    #[must_use]
    pub fn memory_bytes_auto(self, shards: u16) -> u64 {
        let shards = u64::from(shards);
        let wanted = NODE_BYTES_DEFAULT.max(shards * SHARD_MEMORY_BYTES_DEFAULT);
        let allowed = (self.memory_bytes / 2).max(NODE_BYTES_DEFAULT).min(self.memory_bytes / 4 * 3);
        wanted.min(allowed / MIB * MIB).max(shards * SHARD_MEMORY_BYTES_MIN)
    }

    /// Returns the default size of the journals of this many shards together, in bytes. On a small disk it is halved
    /// until it fits, so that the files of other programs seldom change it.
    #[must_use]
    pub fn journal_bytes_auto(self, shards: u16) -> u64 {
        let shards = u64::from(shards);
        let mut bytes = NODE_BYTES_DEFAULT.max(shards * SHARD_JOURNAL_BYTES_DEFAULT);
        while bytes > self.disk_bytes / DISK_SHARE {
            bytes /= 2;
        }
        bytes.max(shards * SHARD_JOURNAL_BYTES_MIN)
    }

    /// Returns the disk space beyond which the default journal of this many shards does not grow.
    #[must_use]
    pub fn disk_bytes_enough(shards: u16) -> u64 {
        DISK_SHARE * Self::UNLIMITED.journal_bytes_auto(shards)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn defaults_grow_with_the_shards_within_the_host() {
        // In MiB: the host's memory and disk, and the default memory and journal.
        for (shards, host, expected) in [
            (1, (65_536, 1 << 20), (512, 512)),
            (2, (65_536, 1 << 20), (512, 512)),
            (16, (65_536, 1 << 20), (4096, 1024)),
            (64, (65_536, 1 << 20), (16_384, 4096)),
            (64, (8192, 10_000), (4096, 2048)),
            (64, (8192, 15_000), (4096, 2048)),
            (8, (1024, 1024), (512, 256)),
            (8, (512, 300), (384, 64)),
            (64, (512, 0), (1024, 512)),
        ] {
            let host = HostSize { memory_bytes: host.0 * MIB, disk_bytes: host.1 * MIB };
            let found = (host.memory_bytes_auto(shards) / MIB, host.journal_bytes_auto(shards) / MIB);
            assert_eq!(found, expected, "{shards} shards on {host:?}");
        }
    }
}
