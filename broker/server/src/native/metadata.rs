//! Metadata: returns the nodes with the port of each shard, and the topics with the owner of each partition, so that a
//! client can connect to the owner directly.

use std::collections::BTreeSet;
use std::rc::Rc;

use ouzel_broker_core::{Partition, Topic};
use ouzel_protocol::native::{
    Api, MetadataRequest, MetadataResponse, NodeInfo, PartitionInfo, TopicInfo, response_frame,
};
use ouzel_protocol::{ErrorCode, TopicId, check_topic_name};

use crate::connection::advertised_nodes::{AdvertisedNode, advertised_nodes};
use crate::connection::request::Request;
use crate::connection_error::ConnectionError;
use crate::native::connection::NativeConnection;
use crate::shard::metadata_changes::refresh;
use crate::shard::state::ShardState;

pub(crate) async fn handle(connection: &Rc<NativeConnection>, request: Request) -> Result<(), ConnectionError> {
    let body = MetadataRequest::decode(&request.body)?;
    let state = &connection.state;
    let is_unknown = |name: &String| check_topic_name(name).is_ok() && state.topics.image().topic_named(name).is_none();
    // Also for all topics, because this shard may not know the newest one yet.
    if body.topics.as_ref().is_none_or(|names| names.iter().any(is_unknown)) {
        refresh(state).await;
    }
    let image = state.topics.image();
    let topics = match &body.topics {
        None => image.topics().map(|topic| known(state, topic)).collect(),
        Some(names) => {
            // Each topic is returned once, because a response may be thousands of times as long as its request.
            let mut seen = BTreeSet::new();
            names.iter().filter(|name| seen.insert(name.as_str())).map(|name| named(state, name)).collect()
        }
    };
    let node = |AdvertisedNode { id, host, port, shard_ports, .. }| NodeInfo { node: id, host, port, shard_ports };
    let nodes = advertised_nodes(connection).into_iter().map(node).collect();
    let response = MetadataResponse { version: image.version(), nodes, topics };
    connection.respond(
        response_frame(Api::Metadata, request.header.correlation, |out| response.encode(out)),
        request.resources,
    );
    Ok(())
}

fn named(state: &ShardState, name: &str) -> TopicInfo {
    let refused = |error| TopicInfo { error, name: name.to_owned(), topic_id: TopicId(0), partitions: Vec::new() };
    match state.topics.image().topic_named(name) {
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
        error: ErrorCode::None,
        name: topic.name.clone(),
        topic_id: topic.topic_id,
        partitions: partitions.collect(),
    }
}
