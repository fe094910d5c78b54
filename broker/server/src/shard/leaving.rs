//! The replicas that a move is taking away from this shard, and how far the shard has got in verifying the replicas
//! that remain (rule V10).
//!
//! `services/moves/leaving.rs` does the verifying. The results live in this lower layer because the shard needs them at
//! the moment when it applies a cutover, to decide whether to delete its copy or set it aside.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ouzel_broker_core::MetadataImage;
use ouzel_broker_core::verification::ReplicaVerification;
use ouzel_protocol::PartitionId;
use ouzel_runtime::Instant;

/// How long a complete verification stays valid. A node that was paused or cut off may learn of a cutover much later.
pub(crate) const VERIFICATION_LIFETIME: Duration = Duration::from_secs(600);

/// The leaving replicas of one shard.
#[derive(Debug, Default)]
pub(crate) struct LeavingReplicas {
    pub(crate) by_partition: RefCell<BTreeMap<PartitionId, LeavingReplica>>,
}

#[derive(Clone, Debug)]
pub(crate) struct LeavingReplica {
    pub(crate) verification: ReplicaVerification,
    /// The time at which the verification became complete. It is cleared if later records are damaged or pile up.
    pub(crate) verified_at: Option<Instant>,
    /// Whether the move can go ahead without waiting for this shard.
    pub(crate) is_ready: bool,
    pub(crate) failure: Option<VerificationFailure>,
}

/// An unbroken series of failed attempts to continue a verification.
#[derive(Clone, Debug)]
pub(crate) struct VerificationFailure {
    pub(crate) since: Instant,
    pub(crate) last_reason: String,
}

impl LeavingReplicas {
    /// Forgets the moves that have ended or changed in `image`. Returns the partitions that have arrived at exactly the
    /// nodes that were verified, so that this shard may delete its copies.
    pub(super) fn follow(&self, image: &MetadataImage, now: Instant) -> BTreeSet<PartitionId> {
        let mut verified = BTreeSet::new();
        self.by_partition.borrow_mut().retain(|id, leaving| {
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
