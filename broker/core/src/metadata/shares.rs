//! The share of each holder in the topics of a cluster, and the checks of the limits that all holders share
//! (`docs/design/memory.md`). A topic is charged to the client that has created it, with all its later partitions and
//! settings. The settings of groups are counted here too, and share the memory of topics.

use ouzel_protocol::holders::{Capacity, Holder, Holdings};
use rpds::RedBlackTreeMapSync;

use crate::error::MetadataError;
use crate::limits;

/// The sums over some topics, and over some groups with settings.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Share {
    pub(crate) topic_count: usize,
    pub(crate) partition_count: usize,
    pub(crate) group_count: usize,
    /// The memory of the groups, and of the topics without their partitions.
    pub(super) own_bytes: usize,
    pub(super) long_list_bytes: usize,
}

/// The sums over all topics, and over those of each holder.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Shares {
    pub(super) total: Share,
    by_holder: RedBlackTreeMapSync<Holder, Share>,
}

impl Shares {
    pub(super) fn add(&mut self, holder: &Holder, share: Share) {
        self.change(holder, share, |sum, part| sum + part);
    }

    pub(super) fn remove(&mut self, holder: &Holder, share: Share) {
        self.change(holder, share, |sum, part| sum - part);
    }

    /// Returns an equal holder, which shares the memory of its name with its other topics.
    pub(super) fn interned(&self, holder: &Holder) -> Holder {
        self.by_holder.get_key_value(holder).map_or(holder, |(known, _)| known).clone()
    }

    /// Returns the part of each holder by one measure.
    pub(crate) fn holdings(&self, measure: impl Fn(&Share) -> usize) -> Holdings {
        self.by_holder.iter().map(|(holder, share)| (holder, measure(share) as u64)).collect()
    }

    /// Checks that a holder may add an amount. `what` names the unit of the limit in the error.
    pub(super) fn check(
        &self,
        holder: &Holder,
        added: usize,
        (limit, what): (usize, &'static str),
        measure: impl Fn(&Share) -> usize,
    ) -> Result<(), MetadataError> {
        let used = measure(&self.total);
        if added <= limit.saturating_sub(used) || added <= self.room(holder, used, limit, measure) {
            Ok(())
        } else {
            Err(MetadataError::LimitReached { what, limit })
        }
    }

    /// Returns the amount that a holder may add, within the limit or from its reserve.
    pub(super) fn room(&self, holder: &Holder, used: usize, limit: usize, measure: impl Fn(&Share) -> usize) -> usize {
        let capacity = Capacity { limit: limit as u64, reserve: (limit / limits::TOPIC_RESERVE_RATIO) as u64 };
        let held = self.by_holder.get(holder).map_or(0, &measure);
        let largest = self.by_holder.values().map(measure).max().unwrap_or(0);
        capacity.room(used as u64, held as u64, largest as u64) as usize
    }

    fn change(&mut self, holder: &Holder, part: Share, combine: fn(usize, usize) -> usize) {
        let changed = |share: Share| Share {
            topic_count: combine(share.topic_count, part.topic_count),
            partition_count: combine(share.partition_count, part.partition_count),
            group_count: combine(share.group_count, part.group_count),
            own_bytes: combine(share.own_bytes, part.own_bytes),
            long_list_bytes: combine(share.long_list_bytes, part.long_list_bytes),
        };
        self.total = changed(self.total);
        match changed(self.by_holder.get(holder).copied().unwrap_or_default()) {
            Share { topic_count: 0, group_count: 0, .. } => _ = self.by_holder.remove_mut(holder),
            share => self.by_holder.insert_mut(holder.clone(), share),
        }
    }
}

#[cfg(test)]
mod tests {
    use ouzel_protocol::native::{Field, Reader};
    use ouzel_protocol::{Incarnation, NodeId, TopicId};

    use super::*;
    use crate::metadata::internal::OFFSETS_TOPIC;
    use crate::{Command, MetadataImage, Record};

    /// Sends a command and its record through their encodings, and applies the record.
    fn run(image: &mut MetadataImage, command: Command, bytes_max: usize) -> Result<(), MetadataError> {
        let mut bytes = Vec::new();
        command.write(&mut bytes);
        let record = image.propose(Reader::new("command", &bytes).read("command")?)?;
        image.check_memory(&record, bytes_max)?;
        image.apply(&Record::decode(&record.encode())?)
    }

    fn started() -> MetadataImage {
        let mut image = MetadataImage::new();
        let start = Command::NodeStarted { node: NodeId(0), incarnation: Incarnation(1), shards: 1 };
        run(&mut image, start, 0).unwrap();
        image
    }

    /// Creates topics of one size until the user is refused. Returns their number.
    fn fill(image: &mut MetadataImage, user: &str, partitions: u32, bytes_max: usize) -> usize {
        let create = || {
            let topic_id = TopicId(image.version().0.into());
            let name = topic_id.0.to_string();
            let command = Command::CreateTopic {
                name,
                topic_id,
                partitions,
                replication_factor: 0,
                configs: vec![],
                holder: Holder::UNKNOWN,
            };
            run(image, command.charged_to(&Holder::user(user)), bytes_max).ok()
        };
        std::iter::from_fn(create).count()
    }

    #[test]
    fn the_user_with_all_partitions_keeps_nobody_else_from_creating_topics() {
        let mut image = started();
        assert_eq!(fill(&mut image, "tenant", 8_192, usize::MAX) * 8_192, limits::PARTITION_COUNT_MAX);
        run(&mut image, Command::create_internal_topic(OFFSETS_TOPIC, TopicId(999)), usize::MAX).unwrap();
        assert!(fill(&mut image, "shop", 1_000, usize::MAX) > 10);
        assert_eq!(fill(&mut image, "tenant", 1, usize::MAX), 0);
    }

    #[test]
    fn three_users_that_fill_the_memory_leave_room_also_after_a_restart() {
        let mut image = started();
        for user in ["a", "b", "c", "shop"] {
            assert!(fill(&mut image, user, 1, 2 << 20) > 0, "{user}");
            let loaded = MetadataImage::decode_snapshot(&image.encode_snapshot()).unwrap();
            loaded.assert_invariants();
            assert_eq!(loaded, image);
        }
        assert!(image.memory_bytes(NodeId(0)) <= limits::with_reserve(2 << 20));
    }
}
