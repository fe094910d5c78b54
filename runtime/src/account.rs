//! [`Account`]: the party that pays for the time of a task or of offloaded work. Plain values: any core.

use std::hash::{DefaultHasher, Hash, Hasher};

/// A party among which a shard and the worker threads share their time, such as a principal.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Account(pub(crate) u64);

impl Account {
    /// The account of work that serves all clients. Its tasks are never deferred.
    pub const NODE: Self = Self(0);

    /// Returns the account of a client with this name. It is never [`NODE`](Self::NODE).
    #[must_use]
    pub fn of(name: impl Hash) -> Self {
        let mut hasher = DefaultHasher::new();
        name.hash(&mut hasher);
        Self(hasher.finish().max(1))
    }
}
