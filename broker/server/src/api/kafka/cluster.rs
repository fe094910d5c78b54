//! Handles DescribeCluster, which lists the nodes, and UnregisterBroker, which starts the removal of one.

use ouzel_broker_core::access::Resource;
use ouzel_broker_core::{Command, Decommission};
use ouzel_protocol::NodeId;
use ouzel_protocol::kafka::endpoint_type::{ADMIN_PORTS, BROKERS, CONTROLLERS};
use ouzel_protocol::kafka::{
    ClusterBroker, DescribeClusterRequest, DescribeClusterResponse, KafkaError, UnregisterBrokerRequest,
    UnregisterBrokerResponse,
};

use super::metadata;
use super::refusal::{change_all, error_code, error_message};
use crate::api::kafka::connection::KafkaConnection;
use crate::api::kafka::request::{HandlerResult, KafkaRequest, ResponsePermit};
use crate::connection::advertised_nodes::{admin_ports, advertised_nodes, registered_nodes};

pub(super) fn describe(connection: &KafkaConnection, request: &KafkaRequest, permit: ResponsePermit) -> HandlerResult {
    let body: DescribeClusterRequest = request.message()?;
    let state = &connection.state;
    let refused = match body.endpoint_type {
        BROKERS | ADMIN_PORTS => None,
        CONTROLLERS => {
            Some((KafkaError::MISMATCHED_ENDPOINT_TYPE, "The request was sent to an endpoint of the wrong type."))
        }
        _ => Some((KafkaError::UNSUPPORTED_ENDPOINT_TYPE, "There is no endpoint of this type.")),
    };
    if let Some((error_code, message)) = refused {
        let response = DescribeClusterResponse {
            error_code,
            error_message: Some(message),
            endpoint_type: body.endpoint_type,
            ..DescribeClusterResponse::default()
        };
        return permit.respond(connection, &response);
    }
    let cluster_id = state.cluster_id().to_string();
    let nodes = advertised_nodes(connection);
    let listed = match body.endpoint_type {
        ADMIN_PORTS => Some(admin_ports(connection)),
        // A node that does not run is fenced, in Kafka's terms.
        _ => body.include_fenced_brokers.then(|| registered_nodes(connection)),
    };
    let brokers = listed.as_ref().unwrap_or(&nodes).iter().map(|advertised| ClusterBroker {
        broker_id: metadata::node(advertised.id),
        host: &advertised.host,
        port: advertised.port.into(),
        rack: advertised.rack.as_deref(),
        is_fenced: nodes.binary_search_by_key(&advertised.id, |node| node.id).is_err(),
    });
    let response = DescribeClusterResponse {
        endpoint_type: body.endpoint_type,
        cluster_id: &cluster_id,
        controller_id: metadata::controller(state, &nodes),
        brokers: brokers.collect(),
        cluster_authorized_operations: metadata::operations(
            connection,
            Resource::CLUSTER,
            body.include_cluster_authorized_operations,
        ),
        ..DescribeClusterResponse::default()
    };
    permit.respond(connection, &response)
}

/// Begins the removal of a node. It stays a member until its partitions have moved.
pub(super) async fn unregister(
    connection: &KafkaConnection,
    request: &KafkaRequest,
    permit: ResponsePermit,
) -> HandlerResult {
    let body: UnregisterBrokerRequest = request.message_paced().await?;
    let command = Command::SetDecommission {
        node: NodeId(body.broker_id.cast_unsigned()),
        departure: Some(Decommission::Removal),
    };
    let outcomes = change_all(&connection.state, request.requester(connection), vec![Ok(((), command))], false).await;
    let (error_code, error_message) = (error_code(&outcomes[0]), error_message(&outcomes[0]));
    permit.respond(connection, &UnregisterBrokerResponse { error_code, error_message, throttle_time_ms: 0 })
}
