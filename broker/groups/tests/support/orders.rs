//! Metadata with one topic, `orders`.

use ouzel_groups::{TopicView, Topics};
use ouzel_protocol::{MetadataVersion, TopicId};

/// Id of the topic.
pub const ORDERS: TopicId = TopicId(7);

/// The topic `orders`, with its number of partitions.
#[derive(Debug)]
pub struct Orders(pub u32);

impl Topics for Orders {
    fn version(&self) -> MetadataVersion {
        MetadataVersion(1)
    }

    fn find(&self, name: &str) -> Option<TopicView> {
        (name == "orders").then_some(TopicView { topic_id: ORDERS, partition_count: self.0 })
    }

    fn name(&self, topic_id: TopicId) -> Option<&str> {
        (topic_id == ORDERS).then_some("orders")
    }

    fn each(&self, each: &mut dyn FnMut(&str)) {
        each("orders");
    }
}
