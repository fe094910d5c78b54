//! Lists the topics of a cluster, and the offsets of their partitions. A partition that is unavailable is left out
//! instead of failing the request, so that it doesn't hold up the others.

use std::collections::BTreeMap;

use futures_util::{StreamExt, stream};
use ouzel_client::Address;
use ouzel_migration::error::worded;
use ouzel_migration::side::offset;
use ouzel_migration::topics::Place;
use ouzel_protocol::kafka::{
    ApiKey, ListOffsetsPartition, ListOffsetsRequest, ListOffsetsResponse, ListOffsetsTopic, MetadataRequest,
    MetadataResponse, MetadataTopic,
};
use ouzel_protocol::{IsolationLevel, NodeId, Offset, OffsetSpec, PartitionIndex, TopicId, check_topic_name};
use ouzel_toolkit::kafka::{RunError, node_id};

use crate::endpoint::{Endpoint, NODE_CONCURRENCY};
use crate::error::MirrorError;
use crate::selection::Selection;

/// The selected topics of a cluster at one moment.
#[derive(Debug, Default)]
pub(crate) struct Catalog {
    pub(crate) nodes: BTreeMap<NodeId, Address>,
    pub(crate) topics: BTreeMap<String, ListedTopic>,
}

#[derive(Debug)]
pub(crate) struct ListedTopic {
    /// 0 if the cluster has no topic ids.
    pub(crate) topic_id: TopicId,
    /// The leader of each partition, if it has one.
    pub(crate) leaders: Vec<Option<Leader>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Leader {
    pub(crate) node: NodeId,
    /// -1 if the cluster doesn't report epochs.
    pub(crate) epoch: i32,
}

/// Which offset of a partition is wanted.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Bound {
    Start,
    /// The last stable offset, below which no transaction is open.
    StableEnd,
    HighWatermark,
}

impl Catalog {
    pub(crate) async fn read(cluster: &Endpoint, selection: &Selection) -> Result<Catalog, MirrorError> {
        let request = MetadataRequest { topics: None, allow_auto_topic_creation: false, ..Default::default() };
        let response = cluster.lease().cluster.call(&request).await.map_err(|error| cluster.failed(error))?;
        let metadata: MetadataResponse<'_> = response.decode().map_err(|error| cluster.failed(error))?;
        if metadata.cluster_id != Some(&cluster.cluster_id) {
            let found = metadata.cluster_id.unwrap_or_default().to_owned();
            let expected = cluster.cluster_id.clone();
            return Err(MirrorError::OtherCluster { cluster: cluster.name, expected, found });
        }

        let mut catalog = Catalog::default();
        for broker in &metadata.brokers {
            if let (Some(node), Ok(port)) = (node_id(broker.node_id), u16::try_from(broker.port)) {
                catalog.nodes.insert(node, Address::new(broker.host, port));
            }
        }
        for topic in &metadata.topics {
            let name = topic.name.unwrap_or_default();
            if check_topic_name(name).is_ok() && selection.has_topic(name) {
                let listed = ListedTopic { topic_id: topic.topic_id, leaders: catalog.leaders_of(&topic) };
                catalog.topics.insert(name.to_owned(), listed);
            }
        }
        Ok(catalog)
    }

    pub(crate) fn leader(&self, (topic, index): &Place) -> Option<Leader> {
        *self.topics.get(topic)?.leaders.get(index.0 as usize)?
    }

    /// Returns every partition.
    pub(crate) fn places(&self) -> impl Iterator<Item = Place> {
        self.topics.iter().flat_map(|(name, topic)| {
            (0..).take(topic.leaders.len()).map(|index| (name.clone(), PartitionIndex(index)))
        })
    }

    /// Returns an offset of each partition whose leader responds.
    pub(crate) async fn offsets(&self, cluster: &Endpoint, bound: Bound) -> BTreeMap<Place, Offset> {
        let mut by_leader = BTreeMap::<NodeId, Vec<Place>>::new();
        for place in self.places() {
            if let Some(leader) = self.leader(&place) {
                by_leader.entry(leader.node).or_default().push(place);
            }
        }

        let requests = stream::iter(&by_leader).map(|(node, places)| ask(cluster, *node, places, bound));
        let responses: Vec<_> = requests.buffer_unordered(NODE_CONCURRENCY).collect().await;
        let results = responses.into_iter().flatten().flatten();
        results.filter_map(|(place, result)| Some((place, result.ok()?))).collect()
    }

    fn leaders_of(&self, topic: &MetadataTopic<'_>) -> Vec<Option<Leader>> {
        let mut leaders = vec![None; topic.partitions.len()];
        for partition in &topic.partitions {
            let node = node_id(partition.leader_id).filter(|node| self.nodes.contains_key(node));
            if let Some(slot) = leaders.get_mut(partition.partition_index.cast_unsigned() as usize) {
                *slot = node.map(|node| Leader { node, epoch: partition.leader_epoch });
            }
        }
        leaders
    }
}

/// Returns an offset of one partition, or the reason why it cannot be read.
pub(crate) async fn offset_of(
    cluster: &Endpoint,
    place: &Place,
    leader: NodeId,
    bound: Bound,
) -> Result<Offset, String> {
    let results = ask(cluster, leader, std::slice::from_ref(place), bound).await;
    let result = results.and_then(|mut results| results.pop().map(|(_, result)| result).transpose());
    let found = result.map_err(|error| format!("cannot read its offsets on {}: {}", cluster.name, worded(&error)))?;
    found.ok_or_else(|| format!("{} does not list its offsets", cluster.name))
}

/// Asks one node about partitions, which must be sorted. It ignores whatever the node says about any others.
async fn ask(
    cluster: &Endpoint,
    node: NodeId,
    places: &[Place],
    bound: Bound,
) -> Result<Vec<(Place, Result<Offset, RunError>)>, RunError> {
    let (spec, isolation) = match bound {
        Bound::Start => (OffsetSpec::Earliest, IsolationLevel::ReadUncommitted),
        Bound::StableEnd => (OffsetSpec::Latest, IsolationLevel::ReadCommitted),
        Bound::HighWatermark => (OffsetSpec::Latest, IsolationLevel::ReadUncommitted),
    };
    let partition = |(_, index): &Place| ListOffsetsPartition {
        partition_index: index.0.cast_signed(),
        timestamp: spec.to_kafka(),
        ..Default::default()
    };
    let topics = places
        .chunk_by(|one, next| one.0 == next.0)
        .map(|places| ListOffsetsTopic { name: &places[0].0, partitions: places.iter().map(partition).collect() });
    let request = ListOffsetsRequest {
        replica_id: -1,
        isolation_level: isolation.to_kafka(),
        topics: topics.collect(),
        timeout_ms: 0,
    };
    let response = cluster.lease().call(node, &request).await?;

    let mut results = BTreeMap::new();
    for topic in &response.decode::<ListOffsetsResponse<'_>>()?.topics {
        for result in &topic.partitions {
            let key = (topic.name, PartitionIndex(result.partition_index.cast_unsigned()));
            let Ok(asked) = places.binary_search_by_key(&key, |(name, index)| (name.as_str(), *index)) else {
                continue;
            };
            let found = RunError::check(ApiKey::ListOffsets, result.error_code, None)
                .and_then(|()| offset(result.offset).ok_or_else(|| response.bad("an offset is missing")));
            results.insert(&places[asked], found);
        }
    }
    Ok(results.into_iter().map(|(place, found)| (place.clone(), found)).collect())
}
