//! Records whether the cluster or a client has chosen the nodes of a partition.

use ouzel_protocol::choices;

/// Whether a client has chosen the nodes of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pin {
    /// The cluster chooses the nodes.
    Unpinned,
    /// A client has named all nodes.
    Exact,
    /// A client has named two or four nodes, and the cluster has added the last one.
    RoundedUp,
}

choices! {
    impl Pin {
        0: Unpinned;
        1: Exact;
        2: RoundedUp;
    }
}

impl Pin {
    /// Returns the pin of a partition for which a client has named this many nodes.
    pub(super) fn for_count(named_count: usize) -> Self {
        if named_count.is_multiple_of(2) { Self::RoundedUp } else { Self::Exact }
    }
}
