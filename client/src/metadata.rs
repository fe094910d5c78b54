//! The client's routing table: topics, the owner of each partition, and the address of that shard. This module merges
//! responses into the table, and never sends a request. Pure.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::net::IpAddr;
use std::sync::Arc;

use ouzel_protocol::native::{MetadataResponse, NodeInfo, PartitionInfo, TopicInfo};
use ouzel_protocol::{ErrorCode, LeaderEpoch, MetadataVersion, NodeId, PartitionIndex, TopicId};

use crate::address::Address;
use crate::error::ClientError;

/// One version of the routing table. A version never changes: a newer one replaces it, and readers keep theirs.
#[derive(Debug, Clone, Default)]
pub(crate) struct MetadataImage {
    /// Number of merged responses, so a newer image has a greater number. This is not the broker's metadata version,
    /// because a new cluster at the same address starts again at 0.
    pub(crate) generation: u64,
    /// The version of the last response. Leaders change without a new version.
    pub(crate) version: MetadataVersion,
    /// The address that sent the last response.
    pub(crate) source: Option<Address>,
    /// Every node that a response has named. A node that is down now may be the only one that runs later.
    nodes: BTreeMap<NodeId, NodeAddresses>,
    topics: HashMap<Arc<str>, TopicState>,
}

#[derive(Debug, Clone)]
struct NodeAddresses {
    public: Address,
    shards: Vec<Address>,
    /// Set if the last response has named the node.
    is_live: bool,
}

/// The broker's response about one topic.
#[derive(Debug, Clone)]
pub(crate) enum TopicState {
    Known(Arc<Topic>),
    /// The topic is being restored, so only imports may use its partitions.
    Restoring(Arc<Topic>),
    Refused(ErrorCode),
}

impl TopicState {
    /// Returns the error that ends all requests for the topic `name`: it is gone, it no longer has the id `meant`, or
    /// no ACL allows it.
    pub(crate) fn lasting_error(&self, name: &str, meant: Option<TopicId>) -> Option<ClientError> {
        let gone = || ClientError::UnknownTopic { topic: name.to_owned() };
        match self {
            TopicState::Known(topic) | TopicState::Restoring(topic) => {
                meant.is_some_and(|meant| meant != topic.id).then(gone)
            }
            TopicState::Refused(ErrorCode::UnknownTopicOrPartition | ErrorCode::UnknownTopicId) => Some(gone()),
            TopicState::Refused(code @ ErrorCode::TopicAuthorizationFailed) => {
                Some(ClientError::Topic { topic: name.to_owned(), code: *code, message: String::new() })
            }
            TopicState::Refused(_) => None,
        }
    }
}

/// A topic and the owners of its partitions.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Topic {
    pub(crate) name: Arc<str>,
    pub(crate) id: TopicId,
    /// The address of each partition's owner. `None` if the partition has no leader or the owner is unknown.
    pub(crate) owners: Vec<Option<Address>>,
    /// The leader epoch of each partition.
    pub(crate) epochs: Vec<LeaderEpoch>,
}

impl Topic {
    pub(crate) fn partition_count(&self) -> u32 {
        u32::try_from(self.owners.len()).unwrap_or(u32::MAX)
    }

    pub(crate) fn owner(&self, partition: PartitionIndex) -> Option<&Address> {
        self.owners.get(partition.0 as usize)?.as_ref()
    }

    pub(crate) fn has(&self, partition: PartitionIndex) -> bool {
        (partition.0 as usize) < self.owners.len()
    }

    /// Keeps each owner of `known` whose epoch is higher. An epoch has one leader, so its owner is also kept if the
    /// node that responded has merely lost sight of that leader.
    fn keep_newer(&mut self, known: &Topic) {
        let partitions = self.owners.iter_mut().zip(&mut self.epochs);
        for ((owner, epoch), (known_owner, known_epoch)) in partitions.zip(known.owners.iter().zip(&known.epochs)) {
            if (*known_epoch, known_owner.is_some()) > (*epoch, owner.is_some()) {
                (*owner, *epoch) = (known_owner.clone(), *known_epoch);
            }
        }
    }
}

impl MetadataImage {
    pub(crate) fn topic(&self, name: &str) -> Option<&TopicState> {
        self.topics.get(name)
    }

    /// Returns the address of a partition's owner.
    pub(crate) fn owner(&self, topic_id: TopicId, partition: PartitionIndex) -> Option<&Address> {
        self.topics.values().find_map(|topic| match topic {
            TopicState::Known(topic) if topic.id == topic_id => topic.owner(partition),
            _ => None,
        })
    }

    /// Returns the shard of `node` that probably has the same partitions as the shard `owner` of another node. Any
    /// other shard would pass the requests on.
    pub(crate) fn counterpart(&self, owner: &Address, node: NodeId) -> Option<&Address> {
        let index = self.nodes.values().find_map(|node| node.shards.iter().position(|shard| shard == owner));
        let node = self.nodes.get(&node)?;
        let shard = index.and_then(|index| node.shards.get(index % node.shards.len().max(1)));
        shard.filter(|shard| shard.port != 0).or(Some(&node.public))
    }

    pub(crate) fn has_several_nodes(&self) -> bool {
        self.nodes.len() > 1
    }

    /// Returns the nodes that run, with their public addresses.
    pub(crate) fn live_nodes(&self) -> impl Iterator<Item = (NodeId, &Address)> {
        self.nodes.iter().filter(|(_, node)| node.is_live).map(|(id, node)| (*id, &node.public))
    }

    /// Returns whether a node that runs has this address.
    pub(crate) fn is_live(&self, address: &Address) -> bool {
        self.live_node_at(address).is_some()
    }

    /// Returns the node that runs and has this address.
    pub(crate) fn live_node_at(&self, address: &Address) -> Option<NodeId> {
        let has_address = |node: &NodeAddresses| node.public == *address || node.shards.contains(address);
        self.nodes.iter().find(|(_, node)| node.is_live && has_address(node)).map(|(id, _)| *id)
    }

    /// Returns an image without nodes and topics, for another cluster at the same addresses.
    pub(crate) fn emptied(&self) -> MetadataImage {
        MetadataImage { generation: self.generation, ..MetadataImage::default() }
    }

    /// Returns the names of the known topics by id.
    pub(crate) fn names(&self) -> HashMap<TopicId, Arc<str>> {
        let known = self.topics.values().filter_map(|topic| match topic {
            TopicState::Known(topic) => Some((topic.id, Arc::clone(&topic.name))),
            TopicState::Restoring(_) | TopicState::Refused(_) => None,
        });
        known.collect()
    }

    /// Returns the public addresses of all nodes, for requests that any broker can handle.
    pub(crate) fn public_addresses(&self) -> impl Iterator<Item = &Address> {
        self.nodes.values().map(|node| &node.public)
    }

    /// Returns every address to which a request may be sent.
    pub(crate) fn addresses(&self) -> HashSet<&Address> {
        let shards = self.nodes.values().flat_map(|node| &node.shards);
        self.public_addresses().chain(shards).collect()
    }

    /// Returns this image merged with `response`, which came from `source`. Topics that are not in `response` are kept.
    pub(crate) fn merged(&self, response: MetadataResponse, source: &Address) -> MetadataImage {
        let mut nodes = self.nodes.clone();
        nodes.values_mut().for_each(|node| node.is_live = false);
        nodes.extend(response.nodes.iter().map(|node| (node.node, NodeAddresses::new(node, source))));
        let mut topics = self.topics.clone();
        for topic in response.topics {
            let name: Arc<str> = topic.name.as_str().into();
            let state = if topic.error.is_none() {
                let mut routed = route(&name, &topic, &nodes);
                // A single node is always right, even if it was restored from a backup.
                if let Some(TopicState::Known(known)) = topics.get(&name)
                    && known.id == routed.id
                    && nodes.len() > 1
                {
                    routed.keep_newer(known);
                }
                TopicState::Known(Arc::new(routed))
            } else if topic.error == ErrorCode::TopicRestoring {
                TopicState::Restoring(Arc::new(route(&name, &topic, &nodes)))
            } else {
                TopicState::Refused(topic.error)
            };
            topics.insert(name, state);
        }
        MetadataImage {
            generation: self.generation + 1,
            version: response.version,
            source: Some(source.clone()),
            nodes,
            topics,
        }
    }
}

impl NodeAddresses {
    fn new(node: &NodeInfo, source: &Address) -> NodeAddresses {
        // A broker that listens on every address does not know which of them the client uses. Use the one that
        // responded.
        let unspecified =
            node.host.is_empty() || node.host.parse::<IpAddr>().is_ok_and(|address| address.is_unspecified());
        let host: Arc<str> = if unspecified { Arc::clone(&source.host) } else { node.host.as_str().into() };
        NodeAddresses {
            public: Address::new(Arc::clone(&host), node.port),
            shards: node.shard_ports.iter().map(|port| Address::new(Arc::clone(&host), *port)).collect(),
            is_live: true,
        }
    }
}

fn route(name: &Arc<str>, topic: &TopicInfo, nodes: &BTreeMap<NodeId, NodeAddresses>) -> Topic {
    // Partitions are numbered from 0 without gaps. If a partition is missing or has a wrong index, the owner is
    // unknown.
    let mut owners = vec![None; topic.partitions.len()];
    let mut epochs = vec![LeaderEpoch(0); topic.partitions.len()];
    for partition in &topic.partitions {
        if let Some(owner) = owners.get_mut(partition.index.0 as usize) {
            *owner = owner_of(partition, nodes);
            epochs[partition.index.0 as usize] = partition.leader_epoch;
        }
    }
    Topic { name: Arc::clone(name), id: topic.topic_id, owners, epochs }
}

fn owner_of(partition: &PartitionInfo, nodes: &BTreeMap<NodeId, NodeAddresses>) -> Option<Address> {
    let node = nodes.get(&partition.leader?)?;
    match node.shards.get(usize::from(partition.shard.0)) {
        Some(shard) if shard.port != 0 => Some(shard.clone()),
        _ => Some(node.public.clone()),
    }
}

#[cfg(test)]
mod tests {
    use ouzel_protocol::ShardIndex;

    use super::*;

    fn response(host: &str, leaders: &[(Option<u32>, u16)]) -> MetadataResponse {
        let partition = |(index, (leader, shard)): (usize, &(Option<u32>, u16))| PartitionInfo {
            index: PartitionIndex(index as u32),
            leader: leader.map(NodeId),
            shard: ShardIndex(*shard),
            leader_epoch: LeaderEpoch(1),
        };
        MetadataResponse {
            version: MetadataVersion(1),
            nodes: vec![NodeInfo { node: NodeId(1), host: host.into(), port: 9192, shard_ports: vec![9193, 9194] }],
            topics: vec![TopicInfo {
                error: ErrorCode::None,
                name: "t".into(),
                topic_id: TopicId(5),
                partitions: leaders.iter().enumerate().map(partition).collect(),
            }],
        }
    }

    fn known(image: &MetadataImage) -> Arc<Topic> {
        match image.topic("t") {
            Some(TopicState::Known(topic)) => Arc::clone(topic),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn a_partition_is_routed_to_the_port_of_its_shard() {
        let source = Address::new("10.0.0.1", 1);
        let partitions = [(Some(1), 1), (None, 0), (Some(1), 7), (Some(2), 0)];
        let image = MetadataImage::default().merged(response("b", &partitions), &source);
        let topic = known(&image);
        assert_eq!(topic.owner(PartitionIndex(0)), Some(&Address::new("b", 9194)));
        assert_eq!(topic.owner(PartitionIndex(1)), None, "no leader");
        assert_eq!(topic.owner(PartitionIndex(2)), Some(&Address::new("b", 9192)), "no such shard");
        assert_eq!(topic.owner(PartitionIndex(3)), None, "no such node");
        assert_eq!(topic.owner(PartitionIndex(4)), None, "no such partition");
    }

    #[test]
    fn a_broker_that_listens_on_every_address_is_reached_at_the_one_that_responded() {
        let source = Address::new("10.0.0.1", 1);
        for host in ["0.0.0.0", "::", ""] {
            let image = MetadataImage::default().merged(response(host, &[(Some(1), 0)]), &source);
            let owner = known(&image).owner(PartitionIndex(0)).cloned();
            assert_eq!(owner, Some(Address::new("10.0.0.1", 9193)));
        }
    }

    #[test]
    fn a_stale_node_does_not_replace_a_newer_leader() {
        let mut image = MetadataImage::default();
        for (topic_id, leader, epoch, expected) in [
            (5, Some(2), 4, Some("two")),
            (5, Some(1), 3, Some("two")),
            (5, None, 4, Some("two")),
            (5, None, 5, None),
            (5, Some(1), 5, Some("one")),
            (6, Some(2), 0, Some("two")),
        ] {
            let mut heard = response("one", &[(leader, 0)]);
            heard.nodes.push(NodeInfo { node: NodeId(2), host: "two".into(), ..heard.nodes[0].clone() });
            heard.topics[0].topic_id = TopicId(topic_id);
            heard.topics[0].partitions[0].leader_epoch = LeaderEpoch(epoch);
            image = image.merged(heard, &Address::new("one", 1));
            let owner = image.owner(TopicId(topic_id), PartitionIndex(0));
            assert_eq!(owner.map(|owner| &*owner.host), expected, "{leader:?} in epoch {epoch}");
        }
    }

    #[test]
    fn topics_that_a_response_does_not_contain_are_kept() {
        let source = Address::new("10.0.0.1", 1);
        let image = MetadataImage::default().merged(response("b", &[(Some(1), 0)]), &source);
        let mut other = response("b", &[]);
        other.topics[0].name = "u".into();
        other.topics[0].error = ErrorCode::UnknownTopicOrPartition;
        let next = image.merged(other, &source);
        assert_eq!(known(&next), known(&image));
        assert!(matches!(next.topic("u"), Some(TopicState::Refused(_))));
        assert_eq!(next.generation, 2);
    }
}
