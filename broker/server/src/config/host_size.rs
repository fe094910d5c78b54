//! Chooses the shard count, the memory budget and the journal size when those settings are `auto`. The defaults grow
//! with the number of shards, but are capped at a share of the host's memory and disk space, which the caller measures
//! and passes in as a [`HostSize`].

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

    /// Returns the most memory that a broker should use, in bytes. The rest is for the process itself and the kernel.
    #[must_use]
    pub fn memory_bytes_usable(self) -> u64 {
        self.memory_bytes / 4 * 3
    }

    /// Returns the default number of shards: one for each core, as far as the memory reaches. `memory_bytes` is the
    /// memory that the operator has set.
    #[must_use]
    pub fn shards_auto(self, cores: u16, memory_bytes: Option<u64>) -> u16 {
        let memory_bytes = memory_bytes.unwrap_or_else(|| self.memory_bytes_allowed());
        u16::try_from(memory_bytes / SHARD_MEMORY_BYTES_MIN).unwrap_or(u16::MAX).min(cores).max(1)
    }

    /// Returns the default memory of this many shards together, in bytes. It is at most half of the host's memory, or
    /// three quarters on a host with less than 1 GiB.
    #[must_use]
    pub fn memory_bytes_auto(self, shards: u16) -> u64 {
        let shards = u64::from(shards);
        let wanted = NODE_BYTES_DEFAULT.max(shards * SHARD_MEMORY_BYTES_DEFAULT);
        wanted.min(self.memory_bytes_allowed()).max(shards * SHARD_MEMORY_BYTES_MIN)
    }

    fn memory_bytes_allowed(self) -> u64 {
        (self.memory_bytes / 2).max(NODE_BYTES_DEFAULT).min(self.memory_bytes_usable()) / MIB * MIB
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
    fn a_host_with_little_memory_gets_fewer_shards_than_cores() {
        for (host_mib, set_mib, expected) in [(65_536, None, 64), (512, None, 24), (8, None, 1), (65_536, Some(128), 8)]
        {
            let host = HostSize { memory_bytes: host_mib * MIB, ..HostSize::UNLIMITED };
            assert_eq!(host.shards_auto(64, set_mib.map(|mib| mib * MIB)), expected, "{host:?}");
        }
    }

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
