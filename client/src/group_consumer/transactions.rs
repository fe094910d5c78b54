//! The part of a group member in transactions: the offsets that a transaction commits, and the rewind after an abort.
//!
//! The next owner of a partition reads all records after its committed offset. So a transaction must abort if the
//! member has given up a partition since the first record of that transaction was read.

use std::sync::atomic::Ordering;

use ouzel_protocol::Offset;

use super::{GroupConsumer, OffsetCommitter};
use crate::config::{StartAt, invalid};
use crate::error::ClientError;
use crate::group_config::Done;
use crate::topic_partition::TopicPartition;
use crate::transaction::TransactionStamp;

/// The positions of one member, for a transaction.
pub(crate) struct ConsumedOffsets {
    committer: OffsetCommitter,
    offsets: Vec<(TopicPartition, Offset)>,
    /// The member's count of revocations when it returned the first record that these offsets cover.
    revocations: u64,
}

impl GroupConsumer {
    /// Moves all partitions back to the group's committed offsets, so that you receive an aborted transaction's input
    /// records again. A partition without a committed offset moves to where this member started reading it. If a
    /// transaction could still change an offset, this waits for it to end.
    ///
    /// # Errors
    /// Fails if the offsets do not become stable, or no broker responds, within the operation timeout. The positions
    /// then stay as they were.
    ///
    /// # Cancel safety
    /// Cancel-safe: if you drop the future, none of the positions changes.
    pub async fn rewind_to_committed(&mut self) -> Result<(), ClientError> {
        let (cluster, group, owned) = (&self.shared.cluster, &self.group, &self.owned);
        let known = cluster.retried(|| cluster.fetch_offsets_of(group, owned)).await?;
        for (at, topic_id) in &self.owned {
            let offset = known.get(&(*topic_id, at.partition)).unwrap_or(&self.starts[at]);
            self.consumer.start_at(&at.topic, Some(*topic_id), &[at.partition], StartAt::Offset(*offset)).await?;
        }
        *self.revocations_at_read.get_mut() = u64::MAX;
        Ok(())
    }

    /// Returns the positions of all partitions. Later records belong to the next call.
    pub(crate) fn consumed_offsets(&self) -> Result<ConsumedOffsets, ClientError> {
        if self.config.auto_commit_interval.is_some() {
            return Err(invalid("auto_commit_interval", "expected None for a consumer in a transaction"));
        }
        if self.config.done == Done::WhenMarked {
            return Err(invalid("done", "expected AtNextCall for a consumer in a transaction"));
        }
        let offsets = self.owned.keys().filter_map(|at| Some((at.clone(), self.position(at)?))).collect();
        let revocations = self.revocations_at_read.swap(u64::MAX, Ordering::Relaxed).min(self.order.revocations());
        Ok(ConsumedOffsets { committer: self.committer(), offsets, revocations })
    }

    /// Notes that a record is about to be returned.
    #[inline]
    pub(super) fn note_read(&mut self) {
        let at_read = self.revocations_at_read.get_mut();
        if *at_read == u64::MAX {
            *at_read = self.order.revocations();
        }
    }
}

impl ConsumedOffsets {
    /// Adds the offsets to those of a transaction. They replace earlier ones of the same member.
    pub(crate) fn merge_into(self, all: &mut Vec<ConsumedOffsets>) {
        match all.iter_mut().find(|earlier| earlier.committer.has_member_of(&self.committer)) {
            Some(earlier) => earlier.offsets = self.offsets,
            None => all.push(self),
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.offsets.is_empty()
    }

    /// Returns an error if the member has given up a partition since the first record.
    pub(crate) fn check(&self) -> Result<(), ClientError> {
        self.committer.check_revocations(self.revocations)
    }

    /// Writes the offsets as a part of a transaction.
    pub(crate) async fn send(&self, transaction: &TransactionStamp) -> Result<(), ClientError> {
        if self.is_empty() {
            return Ok(());
        }
        self.committer.send(&self.offsets, Some((transaction, self.revocations))).await
    }
}
