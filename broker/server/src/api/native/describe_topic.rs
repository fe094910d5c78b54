//! Handles DescribeTopic, which returns a topic's settings and the status of its replicas on this node. Followers may
//! lag, so clients ask the leader of each partition.

use std::rc::Rc;

use ouzel_broker_core::access::Resource;
use ouzel_broker_core::{ConfigOrigin, MetadataError, Topic};
use ouzel_protocol::access::Operation;
use ouzel_protocol::native::{
    Api, DescribeTopicRequest, DescribeTopicResponse, DescribedPartition, DescribedTier, DescribedTiers, TopicState,
    response_frame,
};
use ouzel_protocol::{ErrorCode, TopicId};

use crate::api::native::connection::NativeConnection;
use crate::connection::request::Request;
use crate::limits;
use crate::net::connection_error::ConnectionError;
use crate::partitions::owners::statuses;
use crate::requests::error_map;
use crate::requests::partition_requests::{PartitionRef, PartitionStatus};
use crate::shard::metadata_changes::refresh;
use crate::shard::state::ShardState;
use crate::shard::work_memory::Growth;

pub(crate) async fn handle(connection: &Rc<NativeConnection>, mut request: Request) -> Result<(), ConnectionError> {
    let DescribeTopicRequest { name } = DescribeTopicRequest::decode(&request.body)?;
    let state = &connection.state;
    if state.topics.image().topic_named(&name).is_none() {
        refresh(state).await;
    }
    let denial = connection.gate.authorizer().check(Operation::Describe, Resource::topic(&name)).err();
    let topic = state.topics.image().topic_named(&name).filter(|_| denial.is_none()).cloned();
    let bytes = topic.as_ref().map_or(0, |topic| topic.partitions.len() * limits::STATUS_PARTITION_BYTES);
    match state.memory.work.grant(bytes, Growth::Fixed).await {
        Ok(work) => request.resources.work = work,
        Err(error) => {
            connection.refuse_over_budget(&request.header, error, request.resources);
            return Ok(());
        }
    }
    let mut response = match topic {
        Some(topic) => described(state, &topic).await,
        None => {
            let refusal = MetadataError::UnknownTopic { name: name.clone() };
            let unknown = || (error_map::of_metadata(&refusal), refusal.to_string());
            let (error, message) = denial.map_or_else(unknown, |denial| (denial.code, denial.message));
            DescribeTopicResponse {
                error,
                message,
                name,
                topic_id: TopicId(0),
                topic_state: TopicState::Active,
                configs: Vec::new(),
                partitions: Vec::new(),
                restore: None,
                tiers: DescribedTiers::default(),
            }
        }
    };
    if !connection.gate.authorizer().allows(Operation::DescribeConfigs, Resource::topic(&response.name)) {
        response.configs.clear();
    }
    if !connection.knows_tiers.get() {
        response.tiers.0.clear();
    }
    connection.respond(
        response_frame(Api::DescribeTopic, request.header.correlation, |out| response.encode(out)),
        request.resources,
    );
    Ok(())
}

async fn described(state: &ShardState, topic: &Topic) -> DescribeTopicResponse {
    let partition_refs: Vec<PartitionRef> =
        topic.indexed().map(|(partition, _)| PartitionRef { topic_id: topic.topic_id, partition }).collect();
    let statuses = statuses(state, &partition_refs).await;
    let present = topic.indexed().map(|(index, partition)| (index, state.topics.resolve(partition)));
    let partitions = present.zip(statuses).map(|((index, partition), status)| DescribedPartition {
        index,
        shard: partition.shard,
        leader: partition.leader,
        leader_epoch: partition.leader_epoch,
        log_start: status.log_start,
        end_offset: status.end_offset,
        bytes: status.bytes,
        segments: u32::try_from(status.segments.count).unwrap_or(u32::MAX),
        oldest_ms: status.segments.oldest_ms,
        newest_ms: status.segments.newest_ms,
        uncompacted_bytes: status.segments.uncompacted_bytes,
        state: if partition.leader.is_some() { status.state } else { PartitionStatus::OFFLINE.state }.to_owned(),
    });
    let tiers = topic.indexed().filter_map(|(index, partition)| {
        let tier = state.topics.tier(partition.partition_id).filter(|tier| !tier.is_empty())?;
        Some(DescribedTier { index, end: tier.end, bytes: tier.bytes })
    });
    let configs = state.topics.image().described_settings(topic).into_iter().map(|entry| {
        let is_default = entry.origin != ConfigOrigin::Topic;
        (entry.key.to_owned(), entry.value, is_default)
    });
    DescribeTopicResponse {
        error: ErrorCode::None,
        message: String::new(),
        name: topic.name.clone(),
        topic_id: topic.topic_id,
        topic_state: topic.state(),
        configs: configs.collect(),
        partitions: partitions.collect(),
        restore: topic.restore.as_ref().map(|restore| restore.status.clone()),
        tiers: DescribedTiers(tiers.collect()),
    }
}
