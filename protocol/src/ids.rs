//! The ids, offsets and epochs of ouzel, each its own type.
//!
//! Owns the types and their text forms. Never assigns an id or offset: ids come from the metadata log, offsets from the
//! owner of the partition. Plain values, any core.

use std::fmt;
use std::ops::{Add, AddAssign};
use std::sync::atomic::{AtomicBool, Ordering};

macro_rules! ids {
    ($($(#[$doc:meta])* $name:ident($inner:ty);)*) => {$(
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
        pub struct $name(pub $inner);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Display::fmt(&self.0, f)
            }
        }

        impl From<$inner> for $name {
            fn from(value: $inner) -> Self {
                Self(value)
            }
        }
    )*};
}

ids! {
    /// A partition's index within its topic, starting at 0.
    PartitionIndex(u32);
    /// Number of a partition in storage. It is unique in the cluster and never reused after a deletion.
    PartitionId(u64);
    /// A record's position in its partition, starting at 0. Kafka's protocol uses an `i64`, so a valid offset never
    /// exceeds `i64::MAX`.
    Offset(u64);
    /// A number that increases whenever a partition gets a new leader. Kafka's protocol uses an `i32`, with -1 for
    /// unknown.
    LeaderEpoch(u32);
    /// Number of a group's changes. For a member, it counts the changes that the member knows. In a classic group it is
    /// the generation. A member can also send an intent instead: [`MemberEpoch::JOIN`] or a negative value.
    MemberEpoch(i32);
    /// A producer's id, which the cluster assigns and never reuses. Kafka's protocol uses an `i64`, so it never exceeds
    /// `i64::MAX`.
    ProducerId(u64);
    /// The generation of a producer id. A higher epoch fences all lower ones, and starts again at sequence 0. Kafka's
    /// protocol uses an `i16`, so it never exceeds `i16::MAX`.
    ProducerEpoch(u16);
    /// Number of a node's start. It names the journals that this start wrote.
    Incarnation(u64);
    /// A node's id in the cluster, which Kafka calls the broker id.
    NodeId(u32);
    /// A shard's index within its node, starting at 0.
    ShardIndex(u16);
    /// Number that pairs a response with its request on one connection.
    CorrelationId(u64);
    /// Number of changes of the metadata.
    MetadataVersion(u64);
    /// Number of a replica set in its cluster.
    SetId(u32);
    /// Id of the replicas in one data directory: the node in the lower 32 bits, and above them how many directories the
    /// node has had. It is never reused.
    ReplicaId(u64);
    /// Number of a set of formats and messages. A cluster uses those of its level, so that binaries of different
    /// versions can be its nodes.
    FeatureLevel(u16);
    /// Number of a load of a share partition. Only the leader with the present ticket can store the state.
    ShareTicket(u64);
    /// Number of a stored state under its [`ShareTicket`].
    ShareSequence(u64);
}

/// Set only by `ouzel-next`, before it does anything else.
static SUPPORTS_TEST_LEVEL: AtomicBool = AtomicBool::new(false);

impl FeatureLevel {
    /// The lowest level that this binary supports. The levels below it were never released.
    pub const OLDEST: FeatureLevel = FeatureLevel(12);
    /// The level of everything that 0.2.0 adds, such as the schema registry.
    pub const V0_2: FeatureLevel = FeatureLevel(13);
    /// The highest level that has real formats and messages.
    const NEWEST: FeatureLevel = Self::V0_2;

    /// Returns the highest level that this binary supports.
    #[must_use]
    pub fn newest() -> FeatureLevel {
        if SUPPORTS_TEST_LEVEL.load(Ordering::Relaxed) { FeatureLevel(Self::NEWEST.0 + 1) } else { Self::NEWEST }
    }

    /// Makes this process support one more level, which changes no format, so that tests have something to upgrade to.
    ///
    /// Only `tools/next` may call this. A future release will give that level a meaning, and would then misread the
    /// data of any cluster that had been raised to it.
    #[doc(hidden)]
    pub fn support_test_level() {
        SUPPORTS_TEST_LEVEL.store(true, Ordering::Relaxed);
    }
}

impl SetId {
    /// The replica set whose log has the metadata.
    pub const METADATA: SetId = SetId(0);
}

impl ReplicaId {
    /// Returns the id for the first data directory of a node.
    #[must_use]
    pub const fn first(node: NodeId) -> Self {
        Self(node.0 as u64).next()
    }

    /// Returns the id for the next data directory of the same node.
    #[must_use]
    pub const fn next(self) -> Self {
        Self(self.0.wrapping_add(1 << 32))
    }

    /// Returns the node.
    #[must_use]
    pub const fn node(self) -> NodeId {
        NodeId(self.0 as u32)
    }
}

/// Random id of a data directory. An emptied directory gets a new one, and so does a copy.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct DirectoryId(pub u128);

impl fmt::Display for DirectoryId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

impl Offset {
    /// The first offset of every partition.
    pub const ZERO: Offset = Offset(0);
    /// The highest offset that Kafka's protocol can represent.
    pub const MAX: Offset = Offset(i64::MAX as u64);

    /// Returns the offset after this one.
    #[must_use]
    pub const fn next(self) -> Offset {
        Offset(self.0 + 1)
    }
}

impl Add<u64> for Offset {
    type Output = Offset;

    fn add(self, records: u64) -> Offset {
        Offset(self.0 + records)
    }
}

impl AddAssign<u64> for Offset {
    fn add_assign(&mut self, records: u64) {
        self.0 += records;
    }
}

impl LeaderEpoch {
    /// An unknown epoch, which is -1 in Kafka's protocol.
    pub const NONE: LeaderEpoch = LeaderEpoch(u32::MAX);
}

impl MemberEpoch {
    /// The member joins.
    pub const JOIN: MemberEpoch = MemberEpoch(0);
    /// The member leaves for good.
    pub const LEAVE: MemberEpoch = MemberEpoch(-1);
    /// A static member leaves, but intends to rejoin within its session timeout. It keeps its partitions.
    pub const LEAVE_FOR_A_WHILE: MemberEpoch = MemberEpoch(-2);
}

impl ProducerEpoch {
    /// The highest epoch. After it, a producer needs another id.
    pub const MAX: ProducerEpoch = ProducerEpoch(i16::MAX as u16);

    /// Returns the next epoch, or `None` if this is the highest.
    #[must_use]
    pub fn next(self) -> Option<ProducerEpoch> {
        (self < ProducerEpoch::MAX).then(|| ProducerEpoch(self.0 + 1))
    }
}

/// A topic's permanent id. It is displayed as 32 hexadecimal digits, and sent as 16 little-endian bytes in native
/// messages.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct TopicId(pub u128);

impl From<u128> for TopicId {
    fn from(value: u128) -> Self {
        Self(value)
    }
}

impl fmt::Display for TopicId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

impl fmt::Debug for TopicId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "TopicId({self})")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_topic_id_is_shown_as_32_digits() {
        assert_eq!(TopicId(0x00ab_cdef).to_string(), "00000000000000000000000000abcdef");
    }
}
