//! The kinds of state that clients create and that stays in memory, and the cost of a text in such state. Plain values,
//! any core.

/// A kind of state that stays in memory. Each kind has a limit of its own, so that one cannot displace another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StateKind {
    /// Groups and their committed offsets.
    Groups,
    /// Members of groups, with their subscriptions and assignments.
    Members,
    /// Topics with their settings and partitions, and the settings of groups.
    Topics,
    /// Transactional ids, with the partitions of their transactions.
    Transactions,
}

impl StateKind {
    /// All kinds, in the order of their numbers.
    pub const ALL: [Self; 4] = [Self::Groups, Self::Members, Self::Topics, Self::Transactions];

    /// Returns the name of the kind in logs and metrics.
    pub fn name(self) -> &'static str {
        match self {
            Self::Groups => "groups",
            Self::Members => "members",
            Self::Topics => "topics",
            Self::Transactions => "transactions",
        }
    }

    /// Returns the ways in which an operator makes room for more state of this kind.
    pub fn remedy(self) -> &'static str {
        match self {
            Self::Groups => "delete unused groups, lower offsets.retention.minutes, or raise memory.bytes.max",
            Self::Members => "stop unused consumers, or raise memory.bytes.max",
            Self::Topics => "delete unused topics, or raise memory.bytes.max",
            Self::Transactions => "lower transactional.id.expiration.ms, or raise memory.bytes.max",
        }
    }
}

/// Returns the memory of a text or of bytes with this length. Includes a reference count, and the quarter by which the
/// allocator may round up.
pub const fn heap_bytes(length: usize) -> usize {
    (length + length / 4 + 16).next_multiple_of(16)
}
