//! The offsets at which recently deleted topics have ended, so that a restore can continue exactly there (rule K18).
//!
//! A deletion never waits for this. It adds an entry without offsets, and the leader of each partition then reports its
//! own. Only a cluster with a bucket keeps these entries, and the holder with the most makes room for new ones.

use std::collections::BTreeMap;
use std::sync::Arc;

use ouzel_protocol::holders::Holder;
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
        all.push(Arc::new(DeletedTopic {
            topic_id: topic.topic_id,
            name: topic.name.clone(),
            holder: topic.holder.clone(),
            ends: vec![None; topic.partitions.len()],
        }));
        while is_over_limit(all) {
            forget_one(all);
        }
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

fn is_over_limit(all: &[Arc<DeletedTopic>]) -> bool {
    let partition_count: usize = all.iter().map(|deleted| deleted.ends.len()).sum();
    all.len() > DELETED_TOPIC_COUNT_MAX || partition_count > DELETED_PARTITION_COUNT_MAX
}

/// Forgets the oldest topic of the holder who takes up the most room, so that nobody can push out the topics of others.
/// Earlier topics with its name go too, because [`MetadataImage::deleted_ends`] needs every later namesake of an entry.
fn forget_one(all: &mut Vec<Arc<DeletedTopic>>) {
    // An entry counts as this many partitions, which gives both limits the same weight.
    const ENTRY_WEIGHT: usize = DELETED_PARTITION_COUNT_MAX / DELETED_TOPIC_COUNT_MAX;

    let mut weights = BTreeMap::<&Holder, usize>::new();
    for deleted in all.iter() {
        *weights.entry(&deleted.holder).or_default() += ENTRY_WEIGHT + deleted.ends.len();
    }
    let (largest, _) = weights.into_iter().max_by_key(|(_, weight)| *weight).expect("the list is over its limit");
    let oldest = all.iter().position(|deleted| deleted.holder == *largest).expect("that holder has an entry");

    let forgotten = all.remove(oldest);
    all.extract_if(..oldest, |earlier| earlier.name == forgotten.name).for_each(drop);
}
