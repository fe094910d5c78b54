//! The subscription of a share group's member, and its memory. A plain value, any core.

use std::sync::Arc;

use ouzel_broker_core::heap_bytes;

use crate::ids::TopicName;
use crate::limits::{MEMBER_BYTES, SHARE_MEMBER_PARTITION_COUNT_MAX};
use crate::partition_set::TopicPartition;

/// The topics that a member reads, and the client behind the member.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names of the fields suffice")]
pub struct ShareSubscription {
    pub rack_id: Option<Arc<str>>,
    pub client_id: Arc<str>,
    pub client_host: Arc<str>,
    /// Names in ascending order, without repetitions.
    pub topics: Arc<[TopicName]>,
}

impl ShareSubscription {
    pub(super) fn has_topic(&self, name: &str) -> bool {
        self.topics.binary_search_by_key(&name, TopicName::as_str).is_ok()
    }

    /// Returns the memory of a member with this subscription, and with a full window of each topic. Any further
    /// partition counts with its state.
    pub(super) fn bytes(&self, member_id: &str) -> usize {
        let texts = [member_id, self.rack_id.as_deref().unwrap_or_default(), &self.client_id, &self.client_host];
        let texts = texts.into_iter().chain(self.topics.iter().map(TopicName::as_str));
        let text_bytes: usize = texts.map(|text| heap_bytes(text.len())).sum();
        MEMBER_BYTES
            + text_bytes
            + self.topics.len() * size_of::<(TopicName, [TopicPartition; SHARE_MEMBER_PARTITION_COUNT_MAX])>()
    }
}
