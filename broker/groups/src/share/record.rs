//! The records of a share group. Owns their fields; `protocol` has their bytes. Plain values, any core.

use std::sync::Arc;

use ouzel_protocol::TopicId;
use ouzel_protocol::share::StoredShare;

use super::pages::Page;
use super::subscription::ShareSubscription;
use crate::ids::{Generation, MemberId};
use crate::partition_set::TopicPartition;

/// One record of a share group. `None` is a tombstone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ShareRecord {
    /// The epoch of the group.
    Group(Option<Generation>),
    /// The subscription of a member.
    Member(MemberId, Option<Arc<ShareSubscription>>),
    /// A topic that the group reads.
    Topic(TopicId, Option<ShareTopic>),
    /// The state of the group in one partition (rule S1).
    Partition(TopicPartition, Option<Arc<StoredShare>>),
    /// A numbered page with more of its unfinished records.
    Page(TopicPartition, u16, Option<Page>),
}

/// What a share group remembers about a topic as a whole.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ShareTopic {
    /// The number of partitions that the topic had when the group began to read it; 0 if a member waited for it.
    pub first_count: u32,
    /// Whether a mirror's copier may replace the start offsets. A reset or a worker's progress ends that.
    pub is_copied: bool,
}

impl ShareRecord {
    /// Returns whether the record removes its key.
    pub fn is_tombstone(&self) -> bool {
        matches!(
            self,
            Self::Group(None)
                | Self::Member(_, None)
                | Self::Topic(_, None)
                | Self::Partition(_, None)
                | Self::Page(_, _, None)
        )
    }

    /// Returns the tombstone for the key of this record.
    pub(super) fn into_tombstone(self) -> Self {
        match self {
            Self::Group(_) => Self::Group(None),
            Self::Member(member_id, _) => Self::Member(member_id, None),
            Self::Topic(topic_id, _) => Self::Topic(topic_id, None),
            Self::Partition(at, _) => Self::Partition(at, None),
            Self::Page(at, number, _) => Self::Page(at, number, None),
        }
    }

    /// Returns the number of small records that take as long to encode as this one.
    pub(crate) fn weight(&self) -> usize {
        const ROWS_PER_RECORD: usize = 8;
        let row_count = match self {
            Self::Member(_, Some(subscription)) => subscription.topics.len(),
            Self::Partition(_, Some(stored)) => stored.state.unfinished.len(),
            Self::Page(_, _, Some(page)) => page.len(),
            _ => 0,
        };
        1 + row_count / ROWS_PER_RECORD
    }
}
