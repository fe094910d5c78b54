//! The offsets at which recently deleted topics have ended, so that a restore can continue exactly there (rule K18).
//!
//! A deletion never waits for this. It adds an entry without offsets, and the leader of each partition then reports its
//! own. Only a cluster with a bucket keeps these entries, and the oldest ones make room for new ones.

use std::sync::Arc;

use ouzel_protocol::{Offset, TopicId};

use super::restore_state::{DeletedTopic, FinalOffset};
use super::{MetadataImage, Topic};
use crate::limits::{DELETED_PARTITION_COUNT_MAX, DELETED_TOPIC_COUNT_MAX};

impl MetadataImage {
    /// Returns whether the image keeps the final offsets of a deleted topic.
    pub fn remembers_deleted(&self, topic_id: TopicId) -> bool {
        self.deleted.iter().rev().any(|deleted| deleted.topic_id == topic_id)
    }

    /// Returns the number of partitions that a topic has, or had when it was deleted.
    pub fn last_partition_count(&self, topic_id: TopicId) -> Option<u32> {
        let deleted =
            || self.deleted.iter().rfind(|deleted| deleted.topic_id == topic_id).map(|found| found.ends.len());
        self.topic(topic_id).map(|topic| topic.partitions.len()).or_else(deleted).map(|count| count as u32)
    }

    /// Returns, for each partition of `topic`, the highest end offset in any deleted topic with its name. Only topics
    /// from `original_id` on count, if that is given. An offset is `None` unless all of them are known.
    pub fn deleted_ends(&self, topic: &Topic, original_id: Option<TopicId>) -> Vec<Option<Offset>> {
        let first = match original_id {
            Some(topic_id) => self.deleted.iter().position(|deleted| deleted.topic_id == topic_id),
            None => Some(0),
        };
        let Some(first) = first else { return vec![None; topic.partitions.len()] };

        let mut highest = vec![Some(Offset::ZERO); topic.partitions.len()];
        for deleted in self.deleted[first..].iter().filter(|deleted| deleted.name == topic.name) {
            for (highest, end) in highest.iter_mut().zip(&deleted.ends) {
                *highest = highest.zip(*end).map(|(highest, end)| highest.max(end));
            }
        }
        highest
    }

    /// Adds the entry for a topic that has just been deleted or replaced.
    pub(super) fn remember_deleted(&mut self, topic: &Topic) {
        // No client has seen the offsets of an unfinished restore.
        if self.bucket_owner.is_none() || topic.is_internal() || topic.is_restoring() {
            return;
        }

        let all = Arc::make_mut(&mut self.deleted);
        let ends = vec![None; topic.partitions.len()];
        all.push(Arc::new(DeletedTopic { topic_id: topic.topic_id, name: topic.name.clone(), ends }));

        let mut partition_count = 0;
        let kept = all.iter().rev().take(DELETED_TOPIC_COUNT_MAX).take_while(|deleted| {
            partition_count += deleted.ends.len();
            partition_count <= DELETED_PARTITION_COUNT_MAX
        });
        let forgotten_count = all.len() - kept.count();
        all.drain(..forgotten_count);
    }

    /// Stores final offsets. Those of topics that have been forgotten meanwhile are ignored.
    pub(super) fn apply_final_offsets(&mut self, offsets: &[FinalOffset]) {
        let all = Arc::make_mut(&mut self.deleted);
        for of_topic in offsets.chunk_by(|a, b| a.topic_id == b.topic_id) {
            let Some(deleted) = all.iter_mut().rfind(|deleted| deleted.topic_id == of_topic[0].topic_id) else {
                continue;
            };
            let ends = &mut Arc::make_mut(deleted).ends;
            for FinalOffset { partition, end, .. } in of_topic {
                if let Some(known) = ends.get_mut(partition.0 as usize) {
                    *known = Some(*end).max(*known);
                }
            }
        }
    }
}
