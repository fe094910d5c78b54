//! Handles Metadata, which lists the brokers, topics and partitions. It also auto-creates a missing topic if both the
//! request and the configuration allow that.

use std::collections::BTreeSet;
use std::sync::Arc;

use ouzel_broker_core::access::Resource;
use ouzel_broker_core::{ClusterKey, Partition, Topic};
use ouzel_protocol::access::Operation;
use ouzel_protocol::kafka::{
    AUTHORIZED_OPERATIONS_NONE, KafkaError, MetadataBroker, MetadataPartition, MetadataRequest, MetadataResponse,
    MetadataTopic, TopicRef,
};
use ouzel_protocol::{NodeId, PartitionIndex, SetId, check_topic_name};

use crate::api::kafka::connection::KafkaConnection;
use crate::api::kafka::names;
use crate::api::kafka::quorum::METADATA_TOPIC;
use crate::api::kafka::refused_response::refuse;
use crate::api::kafka::request::{HandlerResult, KafkaRequest, ResponsePermit};
use crate::api::kafka::row_response::RowResponse;
use crate::connection::advertised_nodes::{AdvertisedNode, advertised_and_departed_nodes};
use crate::requests::error_map;
use crate::requests::paced::{Paced, pace_at};
use crate::requests::wire_protocol::WireProtocol;
use crate::shard::metadata_changes::{create_with_defaults, refresh};
use crate::shard::state::ShardState;

/// The version in which an empty list asks for all topics.
const EMPTY_IS_ALL: i16 = 0;

/// The result of looking up one topic.
enum TopicLookup<'a> {
    Known(Arc<Topic>),
    Refused { error: KafkaError, topic: TopicRef<'a> },
}

pub(super) async fn handle(
    connection: &KafkaConnection,
    request: &KafkaRequest,
    mut permit: ResponsePermit,
) -> HandlerResult {
    let body: MetadataRequest<'_> = request.message_paced().await?;
    let state = &connection.state;
    let found = match body.topics.as_ref().filter(|topics| !(topics.is_empty() && request.version == EMPTY_IS_ALL)) {
        None => {
            refresh(state).await;
            let image = state.topics.image();
            if let Err(error) =
                permit.claim(connection, 2 * image.topics().count() * size_of::<TopicLookup<'_>>()).await
            {
                return refuse(connection, request, permit, error).await;
            }
            let seen = image
                .topics()
                .filter_paced(|topic| {
                    !names::is_hidden(connection, topic) && connection.gate.authorizer().sees_topic(&topic.name)
                })
                .await;
            seen.into_iter().cloned().map(TopicLookup::Known).collect()
        }
        Some(topics) => {
            let topics = || topics.iter().map(|row| row.topic());
            names::look_up(state, topics().filter_map(TopicRef::name)).await;
            let is_unknown_id = |topic| matches!(topic, TopicRef::Id(id) if state.topics.image().topic(id).is_none());
            if topics().any_paced(is_unknown_id).await {
                refresh(state).await;
            }
            // Each topic is described once, as in Kafka, because a response can be thousands of times as long as its
            // request.
            let mut seen = BTreeSet::new();
            let mut found = Vec::new();
            for (index, topic) in topics().enumerate() {
                pace_at(index).await;
                connection.gate.check_login()?;
                if seen.insert(topic) {
                    found.push(find(connection, request, topic, body.allow_auto_topic_creation).await);
                }
            }
            found
        }
    };
    let cluster_id = state.cluster_id().to_string();
    let nodes = advertised_and_departed_nodes(connection);
    let mut response = RowResponse::begin(connection, request, permit, found.len(), |topics| MetadataResponse {
        brokers: nodes.iter().map(broker).collect(),
        cluster_id: Some(&cluster_id),
        controller_id: controller(state, &nodes),
        topics,
        cluster_authorized_operations: operations(
            connection,
            Resource::CLUSTER,
            body.include_cluster_authorized_operations,
        ),
        ..MetadataResponse::default()
    })?;
    for found in found {
        if !response.push(topic_metadata(connection, &nodes, &found, body.include_topic_authorized_operations)).await? {
            break;
        }
    }
    response.send().await
}

/// Returns whether a request would try to create a topic now.
pub(super) async fn creates_topics(state: &ShardState, request: &MetadataRequest<'_>) -> bool {
    let named = request.topics.iter().flatten().filter_map(|row| row.topic().name());
    request.allow_auto_topic_creation
        && creates_on_first_use(state)
        && has_controller(state)
        && named.any_paced(|name| names::topic(state, name).is_none()).await
}

/// Returns whether the settings let a request create a missing topic.
pub(super) fn creates_on_first_use(state: &ShardState) -> bool {
    state.topics.setting(ClusterKey::AutoCreate) > 0
}

/// Returns whether this is a single node, or one that knows the metadata leader.
fn has_controller(state: &ShardState) -> bool {
    state.topics.image().members().is_empty() || state.topics.leaders().leader(SetId::METADATA).is_some()
}

/// Returns the operations that the client may do with a resource as Kafka's bits, if it has asked for them.
pub(super) fn operations(connection: &KafkaConnection, resource: Resource<'_>, is_requested: bool) -> i32 {
    if !is_requested {
        return AUTHORIZED_OPERATIONS_NONE;
    }
    let operations = connection.gate.authorizer().operations(resource);
    if resource == Resource::CLUSTER && !operations.contains(Operation::Describe) { 0 } else { operations.0 }
}

/// Returns the id of a node in the type that Kafka's messages use.
pub(super) fn node(node: NodeId) -> i32 {
    i32::try_from(node.0).unwrap_or(i32::MAX)
}

/// Returns the node for admin requests: the metadata leader, or else this node, which forwards them.
pub(super) fn controller(state: &ShardState, nodes: &[AdvertisedNode]) -> i32 {
    let leader = state.topics.leaders().leader(SetId::METADATA);
    node(leader.filter(|leader| nodes.iter().any(|advertised| advertised.id == *leader)).unwrap_or(state.node))
}

fn broker(advertised: &AdvertisedNode) -> MetadataBroker<'_> {
    MetadataBroker {
        node_id: node(advertised.id),
        host: &advertised.host,
        port: advertised.port.into(),
        rack: advertised.rack.as_deref(),
    }
}

async fn find<'a>(
    connection: &KafkaConnection,
    request: &KafkaRequest,
    topic: TopicRef<'a>,
    may_create: bool,
) -> TopicLookup<'a> {
    let state = &connection.state;
    let refused = |error| TopicLookup::Refused { error, topic };
    if names::is_denied(connection, Operation::Describe, topic) {
        return refused(KafkaError::TOPIC_AUTHORIZATION_FAILED);
    }
    // Kafka reports a topic that is still being created with the same error, so every client retries.
    let found = |known: Arc<Topic>| match names::is_hidden(connection, &known) {
        true => refused(KafkaError::LEADER_NOT_AVAILABLE),
        false => TopicLookup::Known(known),
    };
    if let Ok(known) = names::resolve(&state.topics.image(), topic) {
        return found(Arc::clone(known));
    }

    let TopicRef::Name(name) = topic else { return refused(KafkaError::UNKNOWN_TOPIC_ID) };
    if check_topic_name(name).is_err() {
        return refused(KafkaError::INVALID_TOPIC_EXCEPTION);
    }
    // This node has not caught up with its cluster yet.
    if !state.topics.leaders().is_started {
        return refused(KafkaError::LEADER_NOT_AVAILABLE);
    }
    if !(may_create && creates_on_first_use(state)) || name == METADATA_TOPIC {
        return refused(KafkaError::UNKNOWN_TOPIC_OR_PARTITION);
    }
    if connection.gate.authorizer().check_cluster_or_topic(Operation::Create, name).is_err() {
        return refused(KafkaError::TOPIC_AUTHORIZATION_FAILED);
    }
    // The client needs the rest of the response to find other nodes, so the request does not wait for an election.
    if !has_controller(state) {
        return refused(KafkaError::LEADER_NOT_AVAILABLE);
    }
    match create_with_defaults(state, name, Some(&request.requester(connection))).await {
        Ok(topic) => found(topic),
        Err(error) => refused(error_map::kafka(error)),
    }
}

fn topic_metadata<'a>(
    connection: &KafkaConnection,
    nodes: &[AdvertisedNode],
    found: &'a TopicLookup<'_>,
    has_operations: bool,
) -> MetadataTopic<'a> {
    match found {
        TopicLookup::Known(topic) => MetadataTopic {
            error_code: KafkaError::NONE,
            name: Some(&topic.name),
            topic_id: topic.topic_id,
            is_internal: topic.is_internal(),
            partitions: topic
                .indexed()
                .map(|(index, partition)| partition_metadata(connection, nodes, topic, index, partition))
                .collect(),
            topic_authorized_operations: operations(connection, Resource::topic(&topic.name), has_operations),
        },
        TopicLookup::Refused { error, topic } => MetadataTopic {
            error_code: *error,
            name: Some(topic.name().unwrap_or_default()),
            topic_id: topic.id_or_zero(),
            ..MetadataTopic::default()
        },
    }
}

/// Describes a partition for a Metadata response. If its leader is not among `nodes`, it is reported as leaderless.
///
/// Kafka's clients get the replicas as they were declared, while native clients get all of them (rule V11).
pub(super) fn partition_metadata<'a>(
    connection: &KafkaConnection,
    nodes: &[AdvertisedNode],
    topic: &Topic,
    index: PartitionIndex,
    partition: &Partition,
) -> MetadataPartition<'a> {
    let image = connection.state.topics.image();
    let leaders = connection.state.topics.leaders();
    let present = leaders.resolve(&image, partition);
    let in_sync = leaders.in_sync(&image, partition);
    let (replicas, isr) = if connection.protocol == WireProtocol::Native {
        (image.assigned(partition).collect(), in_sync.collect())
    } else {
        let declared = image.declared_replicas(topic, partition, present.leader);
        let isr = declared.isr(in_sync);
        (declared.nodes, isr)
    };

    let leader = present.leader.filter(|leader| nodes.iter().any(|advertised| advertised.id == *leader)).map(node);
    MetadataPartition {
        error_code: if leader.is_some() { KafkaError::NONE } else { KafkaError::LEADER_NOT_AVAILABLE },
        partition_index: i32::try_from(index.0).unwrap_or(i32::MAX),
        leader_id: leader.unwrap_or(-1),
        leader_epoch: names::epoch(&present),
        replica_nodes: replicas.iter().copied().map(node).collect(),
        isr_nodes: isr.into_iter().map(node).collect(),
        offline_replicas: replicas.into_iter().filter(|replica| !leaders.is_live(*replica)).map(node).collect(),
    }
}
