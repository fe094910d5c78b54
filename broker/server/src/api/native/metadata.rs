//! Handles the native Metadata. Unlike Kafka's, it includes the port of every shard and the shard that owns each
//! partition, so that a client can connect directly to the owner.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;

use ouzel_broker_core::access::Resource;
use ouzel_broker_core::{MetadataImage, Partition, Topic};
use ouzel_protocol::access::Operation;
use ouzel_protocol::kafka::DecodeError;
use ouzel_protocol::native::limits::TOPICS_MAX;
use ouzel_protocol::native::{
    Api, MetadataRequest, MetadataResponse, NodeInfo, PartitionInfo, Reader, TopicInfo, response_frame,
};
use ouzel_protocol::{ErrorCode, TopicId, check_topic_name};
use ouzel_runtime::pace;

use crate::api::native::connection::NativeConnection;
use crate::connection::advertised_nodes::{AdvertisedNode, advertised_nodes};
use crate::connection::request::Request;
use crate::limits::{TEXT_COPY_COUNT, UNPACED_BYTES_MAX};
use crate::net::connection_error::ConnectionError;
use crate::requests::paced::{Paced, offload_if};
use crate::shard::metadata_changes::refresh;
use crate::shard::state::ShardState;
use crate::shard::work_memory::{Growth, OverBudget, WorkGrant};

/// Work memory of one topic without its name and its partitions, in bytes.
const TOPIC_BYTES: usize = 224;
/// Work memory of one partition, in bytes.
const PARTITION_BYTES: usize = 64;

pub(crate) async fn handle(connection: &Rc<NativeConnection>, request: Request) -> Result<(), ConnectionError> {
    let Request { header, body, mut resources, .. } = request;
    let work = &connection.state.memory.work;
    let shard = &connection.state.shard;
    let is_large = body.len() > UNPACED_BYTES_MAX;
    let bytes = name_count(&body)? * TOPIC_BYTES + body.len() * TEXT_COPY_COUNT;
    let described = match work.grant(bytes, Growth::Growing).await {
        Ok(grant) => {
            resources.work = grant;
            let body = offload_if(is_large, shard, async move { MetadataRequest::decode(&body) }).await?;
            let described = described(connection, &body, &mut resources.work).await;
            body.topics.into_iter().flatten().for_each_paced(drop).await;
            described
        }
        Err(error) => Err(error),
    };
    match described {
        Ok(response) => {
            let encode = async move { response_frame(Api::Metadata, header.correlation, |out| response.encode(out)) };
            connection.respond(offload_if(is_large, shard, encode).await, resources);
        }
        Err(error) => connection.refuse_over_budget(&header, error, resources),
    }
    Ok(())
}

/// Returns the number of names in a request, without decoding them.
fn name_count(body: &[u8]) -> Result<usize, DecodeError> {
    let mut reader = Reader::new("metadata request", body);
    if reader.read("topics")? { reader.count("topics", size_of::<u16>(), TOPICS_MAX) } else { Ok(0) }
}

async fn described(
    connection: &NativeConnection,
    body: &MetadataRequest,
    grant: &mut WorkGrant,
) -> Result<MetadataResponse, OverBudget> {
    let state = &connection.state;
    let is_unknown = |name: &String| check_topic_name(name).is_ok() && state.topics.image().topic_named(name).is_none();
    // Also for all topics, because this shard may not know the newest one yet.
    if body.topics.is_none() || body.topics.iter().flatten().any_paced(is_unknown).await {
        refresh(state).await;
    }
    let image = state.topics.image();
    let names: Vec<&str> = match &body.topics {
        None => {
            state.memory.work.claim(grant, image.topics().count() * TOPIC_BYTES).await?;
            image
                .topics()
                .map(|topic| topic.name.as_str())
                .filter_paced(|name| connection.gate.authorizer().sees_topic(name))
                .await
        }
        Some(names) => {
            // Each topic is returned once, because a response may be thousands of times as long as its request.
            let mut seen = BTreeSet::new();
            names.iter().map(String::as_str).filter_paced(|name| seen.insert(*name)).await
        }
    };
    let topic_bytes =
        |topic: &Arc<Topic>| topic.name.len() * TEXT_COPY_COUNT + topic.partitions.len() * PARTITION_BYTES;
    let mut topics = Vec::with_capacity(names.len());
    for name in names {
        state.memory.work.claim(grant, image.topic_named(name).map_or(0, topic_bytes)).await?;
        topics.push(named(connection, &image, name));
        pace().await;
    }
    let node = |AdvertisedNode { id, host, port, shard_ports, .. }| NodeInfo { node: id, host, port, shard_ports };
    let nodes = advertised_nodes(connection).into_iter().map(node).collect();
    Ok(MetadataResponse { version: image.version(), nodes, topics })
}

fn named(connection: &NativeConnection, image: &MetadataImage, name: &str) -> TopicInfo {
    let state = &connection.state;
    let refused = |error| TopicInfo { error, name: name.to_owned(), topic_id: TopicId(0), partitions: Vec::new() };
    if let Err(denial) = connection.gate.authorizer().check(Operation::Describe, Resource::topic(name)) {
        return refused(denial.code);
    }
    match image.topic_named(name) {
        Some(topic) => known(state, topic),
        None if check_topic_name(name).is_err() => refused(ErrorCode::InvalidTopic),
        None if !state.topics.leaders().is_started => refused(ErrorCode::LeaderNotAvailable),
        None => refused(ErrorCode::UnknownTopicOrPartition),
    }
}

fn known(state: &ShardState, topic: &Topic) -> TopicInfo {
    let partitions = topic.indexed().map(|(index, partition)| {
        let Partition { leader, shard, leader_epoch, .. } = state.topics.resolve(partition);
        PartitionInfo { index, leader, shard, leader_epoch }
    });
    TopicInfo {
        // Despite this error, the tool that restores the topic needs its leaders.
        error: if topic.is_restoring() { ErrorCode::TopicRestoring } else { ErrorCode::None },
        name: topic.name.clone(),
        topic_id: topic.topic_id,
        partitions: partitions.collect(),
    }
}
