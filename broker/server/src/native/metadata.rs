//! Metadata: returns the nodes with the port of each shard, and the topics with the owner of each partition, so that a
//! client can connect to the owner directly.

use std::collections::BTreeSet;
use std::rc::Rc;

use ouzel_broker_core::{MetadataImage, Topic};
use ouzel_protocol::native::{
    Api, MetadataRequest, MetadataResponse, NodeInfo, PartitionInfo, TopicInfo, response_frame,
};
use ouzel_protocol::{ErrorCode, TopicId, check_topic_name};

use crate::connection::request::Request;
use crate::connection::told_host::told_host;
use crate::fault::Fault;
use crate::native::connection::NativeConnection;
use crate::shard::metadata_changes::refresh;

pub(crate) async fn handle(connection: &Rc<NativeConnection>, request: Request) -> Result<(), Fault> {
    let asked = MetadataRequest::decode(&request.body)?;
    let state = &connection.state;
    let is_unknown = |name: &String| check_topic_name(name).is_ok() && state.topics.image().topic_named(name).is_none();
    // Also for all topics, because this shard may not know the newest one yet.
    if asked.topics.as_ref().is_none_or(|names| names.iter().any(is_unknown)) {
        refresh(state).await;
    }
    let image = state.topics.image();
    let topics = match &asked.topics {
        None => image.topics().map(|topic| known(topic)).collect(),
        Some(names) => {
            // Each topic is returned once, because a response may be thousands of times as long as its request.
            let mut seen = BTreeSet::new();
            names.iter().filter(|name| seen.insert(name.as_str())).map(|name| named(&image, name)).collect()
        }
    };
    let endpoint = &connection.listener().endpoint;
    let node = NodeInfo {
        node: state.node,
        host: told_host(connection),
        port: endpoint.port,
        shard_ports: endpoint.shard_ports.clone(),
    };
    let response = MetadataResponse { version: image.version(), nodes: vec![node], topics };
    connection
        .respond(response_frame(Api::Metadata, request.header.correlation, |out| response.encode(out)), request.held);
    Ok(())
}

fn named(image: &MetadataImage, name: &str) -> TopicInfo {
    let refused = |error| TopicInfo { error, name: name.to_owned(), topic_id: TopicId(0), partitions: Vec::new() };
    match image.topic_named(name) {
        Some(topic) => known(topic),
        None if check_topic_name(name).is_err() => refused(ErrorCode::InvalidTopic),
        None => refused(ErrorCode::UnknownTopicOrPartition),
    }
}

fn known(topic: &Topic) -> TopicInfo {
    let partitions = topic.indexed().map(|(index, partition)| PartitionInfo {
        index,
        leader: partition.leader,
        shard: partition.shard,
        leader_epoch: partition.leader_epoch,
    });
    TopicInfo {
        error: ErrorCode::None,
        name: topic.name.clone(),
        topic_id: topic.topic_id,
        partitions: partitions.collect(),
    }
}
