//! The names and numbers of groups and their members. Owns the types; never assigns a value. Plain values, any core.

use std::borrow::Borrow;
use std::fmt;
use std::sync::Arc;

macro_rules! text_id {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name(Arc<str>);

        impl $name {
            /// Returns the text.
            pub fn as_str(&self) -> &str {
                &self.0
            }
        }

        impl From<&str> for $name {
            fn from(text: &str) -> Self {
                Self(Arc::from(text))
            }
        }

        impl From<String> for $name {
            fn from(text: String) -> Self {
                Self(Arc::from(text))
            }
        }

        // Maps with this key can be searched with the text of a request, without an allocation.
        impl Borrow<str> for $name {
            fn borrow(&self) -> &str {
                &self.0
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&self.0)
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Debug::fmt(&*self.0, f)
            }
        }
    };
}

text_id! {
    /// Id of a group. Clones share the text, as for every name here.
    GroupId
}
text_id! {
    /// Id of a member. A member gets it with its first join (KIP-394) or draws it itself (KIP-848).
    MemberId
}
text_id! {
    /// Instance id of a static member, the same after a restart (KIP-345).
    InstanceId
}
text_id! {
    /// Name of a topic. All groups that have committed offsets for the topic share the text.
    TopicName
}

impl TopicName {
    /// Returns whether another value shares the text.
    pub(super) fn is_shared(&self) -> bool {
        Arc::strong_count(&self.0) > 1
    }
}

/// A counter of the rebalances of a group: the generation of a classic group, the epoch of a KIP-848 group. Kafka
/// stores and sends both in one field. If a group changes its kind, the counter continues.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Generation(pub i32);

impl Generation {
    /// The value for no generation: for a consumer that only stores offsets, and for a response without a generation.
    pub const NONE: Generation = Generation(-1);

    /// Returns the next generation. The first one follows the last, because members only compare generations for
    /// equality.
    #[must_use]
    pub fn next(self) -> Generation {
        Generation(self.0.checked_add(1).unwrap_or(0).max(0))
    }
}

impl fmt::Display for Generation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}
