//! The trait by which a program learns of changes of its assignment.

use std::pin::Pin;

use super::commits::OffsetCommitter;
use crate::topic_partition::TopicPartition;

/// The future that a [`RebalanceListener`] method returns.
pub type ListenerFuture<'a> = Pin<Box<dyn Future<Output = ()> + Send + 'a>>;

/// Callbacks for when partitions are assigned, revoked or lost. They are only started while you poll or close the
/// consumer, and no record is returned while one is running. If you cancel the poll, the callback continues in the
/// background.
pub trait RebalanceListener: Send + 'static {
    /// Handles newly assigned partitions, which will be read from the group's committed offsets.
    fn assigned<'a>(&'a mut self, partitions: &'a [TopicPartition]) -> ListenerFuture<'a> {
        let _ = partitions;
        Box::pin(std::future::ready(()))
    }

    /// Handles partitions that are being revoked. No more of their records will be returned, and if auto-commit is on,
    /// their positions have been committed. Nobody else reads them until the returned future completes, so you can
    /// still commit other offsets through `offsets`.
    fn revoked<'a>(&'a mut self, partitions: &'a [TopicPartition], offsets: &'a OffsetCommitter) -> ListenerFuture<'a> {
        let _ = (partitions, offsets);
        Box::pin(std::future::ready(()))
    }

    /// Handles partitions that were lost because the member was fenced. Other members may already be reading them, so
    /// their offsets can no longer be committed.
    fn lost<'a>(&'a mut self, partitions: &'a [TopicPartition]) -> ListenerFuture<'a> {
        let _ = partitions;
        Box::pin(std::future::ready(()))
    }
}
