//! The replicas on this shard that a comparison has found to differ from those on other nodes.
//!
//! `services/comparisons` sets and clears these marks. They live in this lower layer because a marked replica must give
//! up leadership (rule G32) and stop serving follower reads. That has to hold after a restart too, so each mark is also
//! stored as an empty file named after its partition. A stale mark is harmless, because the next comparison clears it.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use ouzel_broker_core::MetadataImage;
use ouzel_protocol::{NodeId, PartitionId, SetId};
use ouzel_runtime::{Fs, OpenMode};
use ouzel_storage::Store;

use crate::requests::partition_requests::PartitionRef;
use crate::shard::topic_table::TopicTable;
use crate::startup::data_dir::differing_dir;

/// The partitions whose replica on this shard is marked as differing.
#[derive(Default)]
pub(crate) struct DifferingReplicas {
    marked: RefCell<BTreeMap<PartitionId, PartitionRef>>,
}

impl DifferingReplicas {
    /// Reads this shard's marks from disk, and removes those of partitions that are no longer replicated on this node.
    /// Call it before the replicas start.
    pub(crate) async fn load(&self, fs: &Fs, store: &Store, topics: &TopicTable, node: NodeId) {
        let files = fs.read_dir(&differing_dir(store.data_dir())).await.unwrap_or_default();
        let image = topics.image();

        for file in files {
            let Ok(id) = u64::from_str_radix(&file.name, 16).map(PartitionId) else { continue };
            match image.locate(id) {
                Some((topic, index, partition))
                    if partition.set.is_some() && image.replicas(partition).contains(&node) =>
                {
                    // All shards share the directory, so the mark may belong to another one.
                    if store.has_partition(id) {
                        let at = PartitionRef { topic_id: topic.topic_id, partition: index };
                        self.marked.borrow_mut().insert(id, at);
                    }
                }
                _ => remove_file(fs, store.data_dir(), id).await,
            }
        }
    }

    pub(crate) fn contains(&self, id: PartitionId) -> bool {
        self.marked.borrow().contains_key(&id)
    }

    /// Returns the marked partitions, after forgetting those that have been deleted.
    pub(crate) fn all(&self, store: &Store) -> BTreeMap<PartitionId, PartitionRef> {
        let mut marked = self.marked.borrow_mut();
        marked.retain(|id, _| store.has_partition(*id));
        marked.clone()
    }

    /// Returns the replica sets that contain a marked partition.
    pub(crate) fn sets(&self, store: &Store, image: &MetadataImage) -> BTreeSet<SetId> {
        self.all(store).into_keys().filter_map(|id| image.locate(id)?.2.set).collect()
    }

    /// Marks a replica immediately, and then stores the mark. If storing fails, the next comparison tries again.
    pub(crate) async fn mark(&self, fs: &Fs, data_dir: &Path, id: PartitionId, at: PartitionRef) {
        self.marked.borrow_mut().insert(id, at);

        if let Err(error) = create_file(fs, data_dir, id).await
            && error.kind() != ErrorKind::AlreadyExists
        {
            warn_not_saved(data_dir, id, &error);
        }
    }

    /// Clears the mark of a replica, if it has one.
    pub(crate) async fn clear(&self, fs: &Fs, data_dir: &Path, id: PartitionId) {
        self.marked.borrow_mut().remove(&id);
        remove_file(fs, data_dir, id).await;
    }
}

async fn create_file(fs: &Fs, data_dir: &Path, id: PartitionId) -> io::Result<()> {
    let directory = differing_dir(data_dir);
    fs.create_dir_all(&directory).await?;
    fs.open(&path(data_dir, id), OpenMode::Create).await?;
    fs.sync_dir(&directory).await?;
    fs.sync_dir(data_dir).await
}

async fn remove_file(fs: &Fs, data_dir: &Path, id: PartitionId) {
    if let Err(error) = fs.remove_file(&path(data_dir, id)).await
        && error.kind() != ErrorKind::NotFound
    {
        warn_not_saved(data_dir, id, &error);
    }
}

fn warn_not_saved(data_dir: &Path, id: PartitionId, error: &io::Error) {
    tracing::warn!(path = %path(data_dir, id).display(), %error, "could not save the result of a replica comparison");
}

fn path(data_dir: &Path, id: PartitionId) -> PathBuf {
    differing_dir(data_dir).join(format!("{:016x}", id.0))
}
