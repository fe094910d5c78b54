//! The topics that the `topics` setting declares. Shard 0 creates the missing ones after each start
//! (`node/declared.rs`), and the node is not ready until it has. The other shards need the list too, because a declared
//! topic that a client auto-creates must get its declared settings.

use std::sync::Arc;

use ouzel_protocol::ShardIndex;
use ouzel_runtime::sync::Event;

use crate::config::declared_topics::DeclaredTopic;
use crate::config::setup::ShardSetup;

/// The declared topics, and whether this shard still has to create them.
pub(crate) struct DeclaredTopics {
    pub(crate) list: Arc<[DeclaredTopic]>,
    /// Set once this shard has nothing left to create, or the node stops.
    pub(crate) done: Event,
}

impl DeclaredTopics {
    pub(crate) fn new(setup: &ShardSetup) -> Self {
        let done = Event::new();
        if setup.index != ShardIndex(0) || setup.declared_topics.is_empty() {
            done.set();
        }
        Self { list: Arc::clone(&setup.declared_topics), done }
    }

    pub(crate) fn find(&self, name: &str) -> Option<&DeclaredTopic> {
        self.list.iter().find(|topic| topic.name == name)
    }

    /// Returns whether this shard still has to create the topics.
    pub(crate) fn are_pending(&self) -> bool {
        !self.done.is_set()
    }
}
