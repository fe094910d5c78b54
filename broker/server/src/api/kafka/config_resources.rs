//! Handles ListConfigResources, which lists the type and name of every resource that DescribeConfigs can describe.

use ouzel_broker_core::access::Resource;
use ouzel_protocol::access::Operation;
use ouzel_protocol::kafka::{
    ConfigResource, KafkaError, ListConfigResourcesRequest, ListConfigResourcesResponse, resource_type,
};

use super::metadata;
use super::refusal::ApiError;
use crate::api::kafka::connection::KafkaConnection;
use crate::api::kafka::refused_response::refuse;
use crate::api::kafka::request::{HandlerResult, KafkaRequest, ResponsePermit};
use crate::connection::advertised_nodes::advertised_nodes;
use crate::limits::TEXT_COPY_COUNT;
use crate::requests::paced::Paced;
use crate::security::authorizer::Denial;
use crate::shard::metadata_changes::refresh;
use crate::shard::state::ShardState;

/// First version that lists resources of all types. Version 0 lists only telemetry subscriptions, which this broker
/// does not have.
const TYPES_FROM: i16 = 1;
/// Types that Kafka lists. This broker has no telemetry subscriptions.
const TYPES: [i8; 5] = [
    resource_type::TOPIC,
    resource_type::BROKER,
    resource_type::BROKER_LOGGER,
    resource_type::CLIENT_METRICS,
    resource_type::GROUP,
];

pub(super) async fn handle(
    connection: &KafkaConnection,
    request: &KafkaRequest,
    mut permit: ResponsePermit,
) -> HandlerResult {
    let body: ListConfigResourcesRequest<'_> = request.message_paced().await?;
    if body.resource_types.iter().any(|kind| !TYPES.contains(&kind)) {
        let error_code = KafkaError::UNSUPPORTED_VERSION;
        return permit.respond(connection, &ListConfigResourcesResponse { error_code, ..Default::default() });
    }
    let is_wanted = |kind| {
        let types = &body.resource_types;
        request.version >= TYPES_FROM && (types.is_empty() || types.iter().any(|wanted| wanted == kind))
    };
    let state = &connection.state;
    refresh(state).await;
    let image = state.topics.image();
    let groups = || image.configured_groups().map(|(group, _)| group);
    let names = image.topics().map(|topic| topic.name.as_str()).chain(groups());
    let bytes = names.map(|name| 2 * size_of::<ConfigResource<'_>>() + name.len() * TEXT_COPY_COUNT);
    if let Err(error) = permit.claim(connection, bytes.collect_paced().await.into_iter().sum()).await {
        return refuse(connection, request, permit, error).await;
    }
    let nodes: Vec<String> =
        advertised_nodes(connection).iter().map(|advertised| metadata::node(advertised.id).to_string()).collect();
    let resource = |resource_type, resource_name| ConfigResource { resource_name, resource_type };
    let mut rows = Vec::new();
    if is_wanted(resource_type::TOPIC) {
        rows = image.topics().map(|topic| resource(resource_type::TOPIC, &topic.name)).collect_paced().await;
    }
    for kind in [resource_type::BROKER, resource_type::BROKER_LOGGER] {
        if is_wanted(kind) {
            rows.extend(nodes.iter().map(|node| resource(kind, node)));
        }
    }
    if is_wanted(resource_type::GROUP) {
        groups().for_each_paced(|group| rows.push(resource(resource_type::GROUP, group))).await;
    }
    permit
        .respond_paced(connection, rows.into_iter(), |config_resources| ListConfigResourcesResponse {
            config_resources,
            ..Default::default()
        })
        .await
}

/// Checks that the name of a broker or broker-logger resource is this node's id. Clients send those to the node itself.
pub(super) fn check_this_node(state: &ShardState, name: &str) -> Result<(), ApiError> {
    let this_node = metadata::node(state.node);
    if name == this_node.to_string() {
        return Ok(());
    }
    let message = format!("Unexpected broker id, expected {this_node}, but received {name}");
    Err(ApiError::new(KafkaError::INVALID_REQUEST, message))
}

/// Checks an operation on the settings of a resource. Those of brokers belong to the cluster.
pub(super) fn authorize(
    connection: &KafkaConnection,
    operation: Operation,
    kind: i8,
    name: &str,
) -> Result<(), Denial> {
    let resource = match kind {
        resource_type::TOPIC => Resource::topic(name),
        resource_type::GROUP => Resource::group(name),
        _ => Resource::CLUSTER,
    };
    connection.gate.authorizer().check(operation, resource)
}
