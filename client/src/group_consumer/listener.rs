//! The trait by which a program learns of changes of its assignment.

use std::pin::Pin;

use super::commits::OffsetCommitter;
use crate::topic_partition::TopicPartition;

/// The future of a listener's call.
pub type ListenerFuture<'a> = Pin<Box<dyn Future<Output = ()> + Send + 'a>>;

/// A listener for assigned, revoked and lost partitions. Its methods begin only within polls, and no record is returned
/// while one runs. If the program drops such a call, the method continues in the background.
pub trait RebalanceListener: Send + 'static {
    /// Handles newly assigned partitions. They are read from the group's committed offsets.
    fn assigned<'a>(&'a mut self, partitions: &'a [TopicPartition]) -> ListenerFuture<'a> {
        let _ = partitions;
        Box::pin(std::future::ready(()))
    }

    /// Handles revoked partitions. They are given back when the returned future is ready; until then nobody else reads
    /// them. No more of their records are returned, and auto-commit has committed their positions. The program can
    /// commit other offsets with `offsets`.
    fn revoked<'a>(&'a mut self, partitions: &'a [TopicPartition], offsets: &'a OffsetCommitter) -> ListenerFuture<'a> {
        let _ = (partitions, offsets);
        Box::pin(std::future::ready(()))
    }

    /// Handles lost partitions. The member was fenced, and others may already read them. Their offsets can no longer be
    /// committed.
    fn lost<'a>(&'a mut self, partitions: &'a [TopicPartition]) -> ListenerFuture<'a> {
        let _ = partitions;
        Box::pin(std::future::ready(()))
    }
}
