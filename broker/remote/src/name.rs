//! The names of objects, below the prefix of the bucket's URL.
//!
//! ```text
//! <cluster id>/backups/<number>-<time in ms>-<expiry in ms>-<id>
//! <cluster id>/chunks/<partition id>/<base offset>-<end offset>-<id>
//! <cluster id>/owner
//! <cluster id>/packs/<id>
//! <cluster id>/probes/<id>
//! ```
//!
//! A number has 20 digits, so a listing is in the order of the numbers. An id is random, and has 32 hexadecimal digits.

use std::fmt;

use ouzel_protocol::{ClusterId, Offset, PartitionId, structures};

/// The name of an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ObjectName {
    /// The only cluster that may write or delete the object.
    pub cluster: ClusterId,
    /// The name within that cluster.
    pub kind: ObjectKind,
}

/// The name of an object within its cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[expect(missing_docs, reason = "the layout at the top of this file explains the fields")]
pub enum ObjectKind {
    /// The metadata and the cut of a backup.
    Backup { label: BackupLabel, id: u128 },
    /// The batches of a partition from `base` to before `end`.
    Chunk { partition: PartitionId, base: Offset, end: Offset, id: u128 },
    /// The name of the writer.
    Owner,
    /// Batches of many partitions, for backups.
    Pack { id: u128 },
    /// A short-lived object of `ouzel doctor`.
    Probe { id: u128 },
}

/// What a listing reveals about a backup. Backups are ordered by number, because a clock can be wrong.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct BackupLabel {
    /// Counts the backups of a cluster, from 1.
    pub number: u64,
    /// The time of the cut, in milliseconds since 1970.
    pub time_ms: i64,
    /// The time before which the cluster never deletes the backup, whatever its settings say by then.
    pub expires_ms: i64,
}

structures! {
    impl BackupLabel { number, time_ms, expires_ms }
}

/// A set of objects that can be listed. Its text is the prefix of their names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Folder {
    /// The objects of all clusters.
    Root,
    /// All objects of a cluster.
    Cluster(ClusterId),
    /// The backups of a cluster, the oldest first.
    Backups(ClusterId),
    /// The chunks of a cluster, by partition and offset.
    Chunks(ClusterId),
    /// The chunks of a partition, by offset.
    Partition(ClusterId, PartitionId),
    /// The packs of a cluster.
    Packs(ClusterId),
}

impl ObjectName {
    /// Returns the name of a backup.
    pub fn backup(cluster: ClusterId, label: BackupLabel, id: u128) -> Self {
        Self { cluster, kind: ObjectKind::Backup { label, id } }
    }

    /// Returns the name of a chunk.
    pub fn chunk(cluster: ClusterId, partition: PartitionId, base: Offset, end: Offset, id: u128) -> Self {
        Self { cluster, kind: ObjectKind::Chunk { partition, base, end, id } }
    }

    /// Returns the name of the object that names the writer.
    pub fn owner(cluster: ClusterId) -> Self {
        Self { cluster, kind: ObjectKind::Owner }
    }

    /// Returns the name of a pack.
    pub fn pack(cluster: ClusterId, id: u128) -> Self {
        Self { cluster, kind: ObjectKind::Pack { id } }
    }

    /// Returns the name of a probe, under an id that no cluster draws.
    pub fn probe(id: u128) -> Self {
        Self { cluster: ClusterId(0), kind: ObjectKind::Probe { id } }
    }

    /// Parses a key. Returns `None` unless it is exactly the text of a name, so no other object is taken for ours.
    pub fn parse(key: &str) -> Option<Self> {
        let (cluster, rest) = key.split_once('/')?;
        let hex = |id| u128::from_str_radix(id, 16).ok();
        let kind = match rest.splitn(6, ['/', '-']).collect::<Vec<_>>()[..] {
            ["backups", number, time_ms, expires_ms, id] => ObjectKind::Backup {
                label: BackupLabel {
                    number: number.parse().ok()?,
                    time_ms: time_ms.parse().ok()?,
                    expires_ms: expires_ms.parse().ok()?,
                },
                id: hex(id)?,
            },
            ["chunks", partition, base, end, id] => ObjectKind::Chunk {
                partition: PartitionId(partition.parse().ok()?),
                base: Offset(base.parse().ok()?),
                end: Offset(end.parse().ok()?),
                id: hex(id)?,
            },
            ["owner"] => ObjectKind::Owner,
            ["packs", id] => ObjectKind::Pack { id: hex(id)? },
            ["probes", id] => ObjectKind::Probe { id: hex(id)? },
            _ => return None,
        };
        Some(Self { cluster: ClusterId::parse(cluster)?, kind }).filter(|name| name.to_string() == key)
    }
}

impl fmt::Display for ObjectName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let cluster = self.cluster;
        match self.kind {
            ObjectKind::Backup { label: BackupLabel { number, time_ms, expires_ms }, id } => {
                write!(f, "{}{number:020}-{time_ms:020}-{expires_ms:020}-{id:032x}", Folder::Backups(cluster))
            }
            ObjectKind::Chunk { partition, base, end, id } => {
                write!(f, "{}{base:020}-{end:020}-{id:032x}", Folder::Partition(cluster, partition))
            }
            ObjectKind::Owner => write!(f, "{cluster}/owner"),
            ObjectKind::Pack { id } => write!(f, "{}{id:032x}", Folder::Packs(cluster)),
            ObjectKind::Probe { id } => write!(f, "{cluster}/probes/{id:032x}"),
        }
    }
}

impl fmt::Display for Folder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Root => Ok(()),
            Self::Cluster(cluster) => write!(f, "{cluster}/"),
            Self::Backups(cluster) => write!(f, "{cluster}/backups/"),
            Self::Chunks(cluster) => write!(f, "{cluster}/chunks/"),
            Self::Partition(cluster, partition) => write!(f, "{cluster}/chunks/{partition:020}/"),
            Self::Packs(cluster) => write!(f, "{cluster}/packs/"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Its text has a dash, as the names have between their numbers.
    const CLUSTER: ClusterId = ClusterId(0x03e << 116);

    #[test]
    fn names_survive_a_round_trip_and_are_listed_in_the_order_of_their_numbers() {
        let chunk = |partition, base| ObjectName::chunk(CLUSTER, PartitionId(partition), Offset(base), Offset::MAX, 7);
        let names = [
            ObjectName::backup(CLUSTER, BackupLabel { number: 9, time_ms: 5, expires_ms: i64::MAX }, u128::MAX),
            ObjectName::backup(CLUSTER, BackupLabel { number: 10, time_ms: 4, expires_ms: 6 }, 0),
            chunk(9, 9),
            chunk(9, 10),
            chunk(10, 0),
            ObjectName::owner(CLUSTER),
            ObjectName::pack(CLUSTER, 1),
            ObjectName::probe(1),
        ];
        let keys = names.map(|name| name.to_string());
        assert!(keys.is_sorted(), "{keys:?}");
        assert_eq!(keys.map(|key| ObjectName::parse(&key)), names.map(Some));
    }

    #[test]
    fn a_key_that_only_resembles_a_name_is_not_ours() {
        let pack = ObjectName::pack(CLUSTER, 0xab).to_string();
        assert_eq!(pack, "A-AAAAAAAAAAAAAAAAAAAA/packs/000000000000000000000000000000ab");
        for (from, to) in [("ab", "AB"), ("ab", "ab.bak"), ("/0", "/"), ("/0", "/+"), ("s/", "s-"), ("A/", "B/")] {
            assert_eq!(ObjectName::parse(&pack.replace(from, to)), None, "{to}");
        }
    }
}
