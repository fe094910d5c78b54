//! The values that the metadata stores for topic restores. `restore` and `deleted_topics` change them.

use ouzel_protocol::holders::Holder;
use ouzel_protocol::native::{OffsetGap, RestorePlan, RestoreStatus};
use ouzel_protocol::{LeaderEpoch, Offset, PartitionIndex, TopicId, structures};

use crate::limits::{DELETED_TOPIC_COUNT_MAX, FINAL_OFFSET_COUNT_MAX};
use crate::state_kind::heap_bytes;

structures! {
    /// The restore that has created a topic.
    Restore {
        status: RestoreStatus;
        /// The lowest leader epoch of any record that was produced after the restore. 0 until that has finished.
        first_epoch: LeaderEpoch;
        /// The offsets that this restore and earlier ones have skipped, ordered by partition and offset.
        gaps: Vec<OffsetGap>;
    }

    /// The part of a topic's creation that makes it a restore.
    RestoreStart {
        plan: RestorePlan;
        /// The new id of the replaced topic. Its old one ends, so that clients see what they would after a deletion.
        kept_id: TopicId;
    }

    /// A topic that was deleted or replaced.
    DeletedTopic, list DELETED_TOPIC_COUNT_MAX {
        topic_id: TopicId;
        name: String;
        holder: Holder;
        /// The end offset of each partition, once its leader has reported it.
        ends: Vec<Option<Offset>>;
    }

    /// The offset after the last record that a partition of a deleted topic has ever had.
    #[derive(Copy)]
    FinalOffset, list FINAL_OFFSET_COUNT_MAX {
        topic_id: TopicId;
        partition: PartitionIndex;
        end: Offset;
    }
}

impl Restore {
    pub(super) fn begun(plan: &RestorePlan) -> Self {
        let status = RestoreStatus { source: plan.source.clone(), accepts_loss: plan.accepts_loss, is_finished: false };
        Self { status, first_epoch: LeaderEpoch(0), gaps: Vec::new() }
    }

    /// Returns the memory that this takes, in bytes.
    pub(super) fn bytes(&self) -> usize {
        heap_bytes(size_of::<Self>()) + heap_bytes(self.status.source.len()) + size_of_val(&*self.gaps)
    }
}
