//! The replicas that a move is taking away from this shard, and how far the shard has come in verifying the replicas
//! that remain (rule V10). `services/moves/leaving.rs` does that work. Lives on every shard.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ouzel_broker_core::MetadataImage;
use ouzel_broker_core::verification::ReplicaVerification;
use ouzel_protocol::PartitionId;
use ouzel_runtime::Instant;

/// Time for which a complete verification counts. A node that was frozen or cut off may learn of a cutover much later.
pub(crate) const VERIFICATION_LIFETIME: Duration = Duration::from_secs(600);

/// The leaving replicas of one shard.
#[derive(Debug, Default)]
pub(crate) struct LeavingReplicas(pub(crate) RefCell<BTreeMap<PartitionId, LeavingReplica>>);

#[derive(Clone, Debug)]
pub(crate) struct LeavingReplica {
    pub(crate) verification: ReplicaVerification,
    /// The time at which the verification became complete. Unset again if later records are damaged or pile up.
    pub(crate) verified_at: Option<Instant>,
    /// Set if the move need not wait any longer.
    pub(crate) is_ready: bool,
    /// The time since which every attempt has failed, and the last reason.
    pub(crate) failure: Option<(Instant, String)>,
}

impl LeavingReplicas {
    /// Forgets the moves that have ended or changed in `image`. Returns the partitions that have arrived at exactly the
    /// nodes that were verified, so that this shard may delete its copies.
    pub(super) fn follow(&self, image: &MetadataImage, now: Instant) -> BTreeSet<PartitionId> {
        let mut verified = BTreeSet::new();
        self.0.borrow_mut().retain(|id, leaving| {
            let is_recent = leaving.verified_at.is_some_and(|at| now < at + VERIFICATION_LIFETIME);
            let replicas = image.locate(*id).map_or(&[][..], |(.., partition)| image.replicas(partition));
            if is_recent && leaving.verification.covers(replicas) {
                verified.insert(*id);
            }
            image.begun_move(*id).is_some_and(|moving| leaving.verification.covers(&moving.nodes))
        });
        verified
    }
}
