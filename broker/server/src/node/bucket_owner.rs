//! Decides whether this node may write to the bucket, so that a copy of a cluster cannot overwrite or delete the
//! objects of the original. A task on shard 0 periodically compares the bucket's `owner` object with the id in the
//! metadata, and does what [`Claimant`] decides. These reads also reveal an outage while nothing else is using the
//! bucket.

use std::rc::Rc;
use std::time::Duration;

use ouzel_broker_core::metadata::OwnerId;
use ouzel_broker_core::{ClusterKey, Command};
use ouzel_remote::{Bucket, BucketError, Claimant, Folder, Listing, ObjectName, OwnerStep, StoredOwner};
use ouzel_runtime::{Shard, timeout_at};

use crate::config::setup::ShardSetup;
use crate::node::identity::{Identity, Origin};
use crate::shard::bucket::ShardBucket;
use crate::shard::bucket::status::WriteAccess;
use crate::shard::metadata_changes::propose;
use crate::shard::state::ShardState;

/// Longest pause between two reads of the object `owner`.
const CHECK_INTERVAL_MS_MAX: u64 = 10_000;

/// The claim of a node to its bucket.
pub(super) struct OwnerWatch {
    claimant: Claimant,
    is_single: bool,
    is_read_only: bool,
}

impl OwnerWatch {
    /// Returns `None` if the node has nothing to do. A copy must leave the id of its original also without a bucket.
    ///
    /// A single node always insists on the id of its directory, which a copy draws anew. The members of a copied
    /// cluster keep those ids, and know only in their first start that they are copies.
    pub(super) fn new(shard: &Shard, setup: &ShardSetup, identity: &Identity) -> Option<Self> {
        let is_single = setup.cluster.peer.is_none();
        let is_copy = identity.origin == Origin::Restored;
        (setup.remote.bucket.is_some() || is_copy).then(|| Self {
            claimant: Claimant {
                id: OwnerId(if is_single { identity.registration.directory_id.0 } else { shard.random() }),
                needs_own_id: is_single || is_copy,
                may_take_over: setup.cluster.is_moved,
            },
            is_single,
            is_read_only: setup.remote.is_read_only,
        })
    }

    /// Checks the claim after each pause, and whenever the metadata changes it.
    pub(super) async fn run(mut self, state: Rc<ShardState>) {
        let topics = &state.topics;
        topics.until(|| topics.leaders().is_started).await;
        loop {
            let noted = topics.image().bucket_owner();
            if self.claimant.rejects(noted) {
                self.note(&state, noted, self.claimant.id).await;
            } else {
                let Some(bucket) = &state.bucket else { return };
                // The bucket logs its failures, and they change no permission.
                if let Ok(access) = self.check(&state, bucket).await {
                    bucket.set_access(access);
                }
            }

            let pause = Duration::from_millis(topics.setting(ClusterKey::UploadIntervalMs).min(CHECK_INTERVAL_MS_MAX));
            let changed = topics.until(|| topics.image().bucket_owner() != noted);
            let _ = timeout_at(&state.shard, state.shard.now() + pause, changed).await;
        }
    }

    async fn check(&mut self, state: &ShardState, bucket: &ShardBucket) -> Result<WriteAccess, BucketError> {
        let name = ObjectName::owner(state.cluster_id());
        let content = StoredOwner::encode(self.claimant.id);
        if state.topics.image().bucket_owner().is_none() && !self.is_read_only && may_claim(state, bucket).await? {
            bucket.put_if_absent(name, content.clone()).await?;
        }
        let mut stored = StoredOwner::read(bucket, name.cluster).await?;
        if self.is_read_only {
            return Ok(WriteAccess::ReadOnly);
        }

        loop {
            let noted = state.topics.image().bucket_owner();
            match self.claimant.step(noted, stored) {
                OwnerStep::Write => {
                    self.claimant.may_take_over = false;
                    return Ok(WriteAccess::Granted);
                }
                OwnerStep::Note(owner) => {
                    self.note(state, noted, owner).await;
                    return Ok(WriteAccess::Unknown);
                }
                OwnerStep::TakeOver => {
                    bucket.put(name, vec![content.clone()]).await?;
                    tracing::warn!(
                        "this node took over the bucket by replacing its `owner` object, because --moved was specified"
                    );
                    stored = StoredOwner::Intact(self.claimant.id);
                }
                OwnerStep::Refrain => return Ok(refusal(stored)),
            }
        }
    }

    /// Proposes an id. If that fails, the next check proposes it again.
    async fn note(&mut self, state: &ShardState, before: Option<OwnerId>, owner: OwnerId) {
        match propose(state, Command::SetBucketOwner { before, owner }).await {
            // If another member was faster, its id is not that of the original either.
            Ok(_) => self.claimant.needs_own_id = self.is_single,
            Err((_, reason)) => tracing::debug!(reason, "cannot note the owner of the bucket"),
        }
    }
}

/// Returns false if the cluster has inherited chunks, and none of its predecessors has used this bucket.
async fn may_claim(state: &ShardState, bucket: &ShardBucket) -> Result<bool, BucketError> {
    let image = state.topics.image();
    for predecessor in image.predecessors() {
        // Any object will do, because the predecessor's `owner` may be the one that was lost.
        if Listing::new(bucket, Folder::Cluster(*predecessor)).next().await?.is_some() {
            return Ok(true);
        }
    }
    Ok(image.predecessors().is_empty())
}

fn refusal(stored: StoredOwner) -> WriteAccess {
    match stored {
        StoredOwner::Missing => WriteAccess::OwnerMissing,
        StoredOwner::Damaged => WriteAccess::OwnerDamaged,
        StoredOwner::Intact(_) => WriteAccess::OtherOwner,
    }
}
