//! Tracks partitions whose only replica has lost records, so that its log now ends before the end of its tier.
//! Appending there would reuse offsets that are already in the bucket, so such a partition does not serve until its log
//! has skipped to the end of the tier (rule B7). `node/damage.rs` handles the same case at startup.

use std::cell::RefCell;
use std::collections::BTreeMap;

use futures_util::future::join_all;
use ouzel_broker_core::MetadataImage;
use ouzel_protocol::mutation::Mutation;
use ouzel_protocol::{NodeId, Offset, PartitionId};
use ouzel_runtime::pace;
use ouzel_storage::{StorageError, Store};

use crate::limits::DELETING_COUNT_MAX;

/// The end of the tier of each such partition. Only a full disk keeps one here for long.
#[derive(Debug, Default)]
pub(crate) struct ShortLogs(RefCell<BTreeMap<PartitionId, Offset>>);

impl ShortLogs {
    pub(crate) fn contains(&self, id: PartitionId) -> bool {
        self.0.borrow().contains_key(&id)
    }

    /// Adds the short logs among the only replicas of `node`. Call it before the shard serves from `image`.
    pub(super) async fn find(&self, image: &MetadataImage, node: NodeId, store: &Store) {
        for (id, tier) in image.tiers().filter(|_| !Mutation::LogEndsBelowTier.is_active()) {
            if store.end_offset(id).is_ok_and(|end| end < tier.end)
                && image.locate(id).is_some_and(|(.., partition)| partition.leader == Some(node))
            {
                self.0.borrow_mut().insert(id, tier.end);
            }
            pace().await;
        }
    }

    /// Lets each log begin at the end of its tier. A log for which that fails stays until the next call.
    pub(crate) async fn skip_tiered_offsets(&self, store: &Store) {
        let logs = Vec::from_iter(self.0.borrow().clone());
        let skip = async |&(id, end): &(PartitionId, Offset)| match skip_to(store, id, end).await {
            Ok(()) | Err(StorageError::UnknownPartition { .. }) => _ = self.0.borrow_mut().remove(&id),
            Err(error) => tracing::debug!(partition = id.0, %error, "a log still ends below its tier"),
        };
        for some in logs.chunks(DELETING_COUNT_MAX) {
            join_all(some.iter().map(&skip)).await;
        }
    }
}

async fn skip_to(store: &Store, id: PartitionId, end: Offset) -> Result<(), StorageError> {
    // The markers for the log's last batches are missing, so a crash must not leave those batches in front of the
    // placeholders.
    store.raise_log_start(id, store.offsets(id)?.high_watermark.min(end)).await?;
    store.fill(id, end).await?;
    store.raise_log_start(id, end).await
}
