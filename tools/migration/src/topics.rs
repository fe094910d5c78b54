//! The requests about the topics of a cluster: their partitions, offsets and effective settings.

use std::collections::{BTreeMap, BTreeSet};

use ouzel_protocol::kafka::{
    ApiKey, DescribeConfigsRequest, DescribeConfigsResource, DescribeConfigsResponse, DescribedResource, KafkaError,
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsResponse, ListOffsetsTopic, MetadataRequest, MetadataResponse,
    config_source, resource_type,
};
use ouzel_protocol::{IsolationLevel, NodeId, Offset, OffsetSpec, PartitionIndex};
use ouzel_toolkit::kafka::{RunError, node_id};

use crate::error::settled;
use crate::side::{Side, offset};

/// If a partition of this topic has no leader, no node lists the groups in that partition.
pub const OFFSETS_TOPIC: &str = "__consumer_offsets";
/// Topics in one request.
const TOPICS_MAX: usize = 100;

pub type Topics = BTreeMap<String, Topic>;
pub type Settings = BTreeMap<String, Setting>;
/// A topic's name and a partition's index.
pub type Place = (String, PartitionIndex);

/// A topic at one moment.
#[derive(Debug)]
pub struct Topic {
    pub partitions: BTreeMap<PartitionIndex, Partition>,
    pub replicas: usize,
    /// The effective settings, or the reason why they cannot be read.
    pub settings: Result<Settings, String>,
}

/// A partition at one moment.
#[derive(Clone, Copy, Debug)]
pub struct Partition {
    pub leader: NodeId,
    pub start: Offset,
    /// The last stable offset, below which no transaction is open.
    pub stable_end: Offset,
    /// The high watermark.
    pub end: Offset,
}

/// The effective value of a setting.
#[derive(Debug, PartialEq, Eq)]
pub struct Setting {
    pub value: String,
    /// See [`config_source`].
    pub source: i8,
}

/// Reads the wanted topics. Leaves out the broker's internal topics.
pub async fn read(side: &mut Side, is_wanted: &impl Fn(&str) -> bool) -> Result<Topics, RunError> {
    let leaders = leaders(side, is_wanted).await?;
    let mut topics = Topics::new();
    for some in leaders.chunks(TOPICS_MAX) {
        let mut settings = settings(side, some.iter().map(|leaders| leaders.topic.as_str())).await?;
        let starts = offsets(side, some, OffsetSpec::Earliest, IsolationLevel::ReadUncommitted).await?;
        // In this order, new records cannot look like an open transaction.
        let ends = offsets(side, some, OffsetSpec::Latest, IsolationLevel::ReadUncommitted).await?;
        let stable_ends = offsets(side, some, OffsetSpec::Latest, IsolationLevel::ReadCommitted).await?;
        for Leaders { topic, nodes, replicas } in some {
            let partition = |(&index, &leader): (&PartitionIndex, &NodeId)| {
                let place = (topic.clone(), index);
                let of = |all: &BTreeMap<Place, Offset>| {
                    all.get(&place).copied().ok_or_else(|| unavailable(ApiKey::ListOffsets, topic, index))
                };
                Ok((index, Partition { leader, start: of(&starts)?, stable_end: of(&stable_ends)?, end: of(&ends)? }))
            };
            let partitions = nodes.iter().map(partition).collect::<Result<_, RunError>>()?;
            let settings = settings.remove(topic).unwrap_or_else(|| Err("the response has none".to_owned()));
            topics.insert(topic.clone(), Topic { partitions, replicas: *replicas, settings });
        }
    }
    Ok(topics)
}

/// Returns the present log start of a partition.
pub async fn start(side: &mut Side, (topic, index): &Place, leader: NodeId) -> Result<Offset, RunError> {
    let one = [Leaders { topic: topic.clone(), nodes: [(*index, leader)].into(), replicas: 0 }];
    let starts = offsets(side, &one, OffsetSpec::Earliest, IsolationLevel::ReadUncommitted).await?;
    starts.into_values().next().ok_or_else(|| unavailable(ApiKey::ListOffsets, topic, *index))
}

/// Returns the retriable error for a partition that no node serves now.
pub fn unavailable(api: ApiKey, topic: &str, index: PartitionIndex) -> RunError {
    let message = format!("topic {topic}, partition {index}");
    RunError::Refused { api, code: KafkaError::LEADER_NOT_AVAILABLE, message }
}

/// The leaders of the partitions of a topic.
struct Leaders {
    topic: String,
    nodes: BTreeMap<PartitionIndex, NodeId>,
    replicas: usize,
}

async fn leaders(side: &mut Side, is_wanted: &impl Fn(&str) -> bool) -> Result<Vec<Leaders>, RunError> {
    let request = MetadataRequest { topics: None, allow_auto_topic_creation: false, ..Default::default() };
    let response = side.cluster.call(&request).await?;
    let metadata: MetadataResponse<'_> = response.decode()?;
    let mut all = Vec::new();
    for topic in &metadata.topics {
        let name = topic.name.ok_or_else(|| response.bad("a topic has no name"))?;
        let is_compared = !topic.is_internal && is_wanted(name);
        if !is_compared && name != OFFSETS_TOPIC {
            continue;
        }
        RunError::check(ApiKey::Metadata, topic.error_code, Some(&format!("topic {name}")))?;
        let mut leaders = Leaders { topic: name.to_owned(), nodes: BTreeMap::new(), replicas: 0 };
        for partition in &topic.partitions {
            let index = PartitionIndex(partition.partition_index.cast_unsigned());
            let leader = node_id(partition.leader_id).ok_or_else(|| unavailable(ApiKey::Metadata, name, index))?;
            leaders.nodes.insert(index, leader);
            leaders.replicas = leaders.replicas.max(partition.replica_nodes.len());
        }
        all.extend(is_compared.then_some(leaders));
    }
    Ok(all)
}

async fn offsets(
    side: &mut Side,
    topics: &[Leaders],
    spec: OffsetSpec,
    isolation: IsolationLevel,
) -> Result<BTreeMap<Place, Offset>, RunError> {
    let mut found = BTreeMap::new();
    for node in topics.iter().flat_map(|topic| topic.nodes.values()).collect::<BTreeSet<_>>() {
        let partition = |(index, _): (&PartitionIndex, _)| ListOffsetsPartition {
            partition_index: index.0.cast_signed(),
            timestamp: spec.to_kafka(),
            ..Default::default()
        };
        let led = topics.iter().map(|Leaders { topic, nodes, .. }| ListOffsetsTopic {
            name: topic,
            partitions: nodes.iter().filter(|(_, leader)| *leader == node).map(partition).collect(),
        });
        let topics = led.filter(|topic| !topic.partitions.is_empty()).collect();
        let request =
            ListOffsetsRequest { replica_id: -1, isolation_level: isolation.to_kafka(), topics, timeout_ms: 0 };
        let response = side.call(*node, &request).await?;
        for topic in &response.decode::<ListOffsetsResponse<'_>>()?.topics {
            for result in &topic.partitions {
                let index = PartitionIndex(result.partition_index.cast_unsigned());
                let place = format!("topic {}, partition {index}", topic.name);
                RunError::check(ApiKey::ListOffsets, result.error_code, Some(&place))?;
                found.extend(offset(result.offset).map(|offset| ((topic.name.to_owned(), index), offset)));
            }
        }
    }
    Ok(found)
}

/// Returns the effective settings of each topic, or the reason why they cannot be read.
pub async fn settings<'a>(
    side: &mut Side,
    topics: impl Iterator<Item = &'a str>,
) -> Result<BTreeMap<String, Result<Settings, String>>, RunError> {
    let resources = topics.map(|topic| DescribeConfigsResource {
        resource_type: resource_type::TOPIC,
        resource_name: topic,
        configuration_keys: None,
    });
    let request = DescribeConfigsRequest { resources: resources.collect(), ..Default::default() };
    let response = side.cluster.call(&request).await?;
    let described: DescribeConfigsResponse<'_> = response.decode()?;
    let each = described.results.iter();
    each.map(|topic| Ok((topic.resource_name.to_owned(), settled(settings_of(&topic))?))).collect()
}

fn settings_of(topic: &DescribedResource<'_>) -> Result<Settings, RunError> {
    RunError::check(ApiKey::DescribeConfigs, topic.error_code, None)?;
    // A default without a value means that the setting is not set.
    let set = topic.configs.iter().filter(|one| one.value.is_some() || one.config_source != config_source::DEFAULT);
    let settings = set.map(|one| {
        (one.name.to_owned(), Setting { value: one.value.unwrap_or_default().to_owned(), source: one.config_source })
    });
    Ok(settings.collect())
}
