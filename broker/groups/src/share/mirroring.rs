//! The start offsets that a mirror's copier sets for a share group, and the point at which they become the group's own.

use ouzel_protocol::peer::StoreShareRequest;
use ouzel_protocol::{Offset, TopicId};

use super::offsets::StartCause;
use super::{ShareContext, ShareGroup, ShareStarts, ShareTopic};
use crate::effects::Effects;
use crate::error::GroupError;
use crate::ids::Generation;
use crate::partition_set::TopicPartition;
use crate::topics::Topics;

impl ShareGroup {
    /// Returns whether a worker has made progress in a topic, or somebody has reset the group there.
    pub(crate) fn has_own_offsets(&self, topic_id: TopicId) -> bool {
        self.table.topic(topic_id).is_some_and(|topic| !topic.is_copied)
    }

    /// Returns whether a partition starts at `offset` and has no history of deliveries.
    ///
    /// A start from before a rescue or a restore doesn't count. The leader would cut it back to the records that
    /// survived (rule S12), although the copier has since put the same jobs back at the same offsets.
    pub(crate) fn starts_at(&self, topics: &dyn Topics, at: TopicPartition, offset: Offset) -> bool {
        self.table.progress(at).is_some_and(|progress| {
            progress.next_offset() == offset
                && progress.run_count() == 0
                && progress.leader_epoch() >= topics.first_epoch(at.topic_id, at.partition)
        })
    }

    /// Lets the copier replace the state that the group has in a topic.
    pub(crate) fn mark_copied(&mut self, topic_id: TopicId, effects: &mut Effects) {
        if let Some(topic) = self.table.topic(topic_id) {
            self.commit_topic(topic_id, ShareTopic { is_copied: true, ..topic }, effects);
        }
    }

    /// Stores the start offsets that have changed. Like a reset, this fences the leaders of their partitions (rule S7).
    pub(crate) fn copy_starts(
        &mut self,
        ctx: ShareContext<'_>,
        starts: &ShareStarts,
        effects: &mut Effects,
    ) -> Result<(), GroupError> {
        let mut changed = starts.clone();
        changed.retain(|at, start| !self.starts_at(ctx.topics, *at, start.offset));
        if self.set_starts(ctx, &changed, StartCause::Copy, effects)? && self.epoch == Generation(0) {
            self.bump(effects);
        }
        Ok(())
    }

    /// Makes a topic's offsets the group's own if a store shows the work of a member. Call it before the store is
    /// applied, so that the log never has the progress while the copier may still replace it.
    pub(super) fn end_copying_on_progress(
        &mut self,
        at: TopicPartition,
        request: &StoreShareRequest,
        effects: &mut Effects,
    ) {
        let Some(topic) = self.table.topic(at.topic_id).filter(|topic| topic.is_copied) else { return };
        let Some(before) = self.table.progress(at) else { return };
        let after = &request.state;

        // Retention also moves the start offset, without any worker.
        let expired_count = after.totals.expired_count.saturating_sub(before.totals().expired_count);
        let has_advanced = after.next_offset.0.saturating_sub(before.next_offset().0) > expired_count;
        let has_changed_runs = !after.unfinished.is_empty() || (before.run_count() > 0 && !request.replaced.is_empty());
        if has_advanced || has_changed_runs {
            self.commit_topic(at.topic_id, ShareTopic { is_copied: false, ..topic }, effects);
        }
    }
}
