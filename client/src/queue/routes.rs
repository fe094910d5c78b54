//! The assigned partitions of a worker, by the node that leads them. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ouzel_protocol::{NodeId, PartitionIndex, TopicId};

use crate::address::Address;
use crate::group_consumer::Assignment;
use crate::metadata::MetadataImage;

/// A partition as the requests of share groups name it.
pub(super) type PartitionId = (TopicId, PartitionIndex);

/// The routes to all assigned partitions.
#[derive(Debug, Default)]
pub(super) struct Routes {
    pub(super) by_node: BTreeMap<NodeId, Arc<Route>>,
    /// The topics with an assigned partition whose leader is not known.
    pub(super) leaderless: BTreeSet<Arc<str>>,
}

/// The assigned partitions that one node leads.
#[derive(Debug, Clone)]
pub(super) struct Route {
    /// The owner of one of the partitions. That shard calls the owners of the others.
    pub(super) address: Address,
    /// Each partition with the name of its topic.
    pub(super) partitions: BTreeMap<PartitionId, Arc<str>>,
}

impl Routes {
    pub(super) fn new(assignment: &Assignment, image: &MetadataImage) -> Routes {
        let mut routes = Routes::default();
        for (at, topic_id) in assignment {
            let owner = image.owner(*topic_id, at.partition);
            let Some((owner, node)) = owner.zip(owner.and_then(|owner| image.live_node_at(owner))) else {
                routes.leaderless.insert(Arc::clone(&at.topic));
                continue;
            };

            let empty = || Arc::new(Route { address: owner.clone(), partitions: BTreeMap::new() });
            let route = Arc::make_mut(routes.by_node.entry(node).or_insert_with(empty));
            route.partitions.insert((*topic_id, at.partition), Arc::clone(&at.topic));
        }
        routes
    }
}
