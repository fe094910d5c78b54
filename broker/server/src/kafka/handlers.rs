//! Passes Kafka's requests about topics, settings, groups and offsets to their handlers: one file for each API or small
//! family. Clients of both protocols send them. Runs on the connection's shard.

use futures_util::future::LocalBoxFuture;
use ouzel_protocol::kafka::ApiKey;

use crate::connection::advertised_nodes::await_elections;
use crate::connection_error::ConnectionError;
use crate::kafka::connection::KafkaConnection;
use crate::kafka::request::{HandlerResult, KafkaRequest, Ticket};
use crate::kafka::{
    acls, alter_configs, api_versions, cluster, config_resources, create_partitions, create_topics, delete_records,
    delete_topics, describe_configs, describe_producers, features, groups, init_producer_id, leader_epoch,
    list_offsets, log_dirs, metadata, quorum, topic_partitions,
};

/// Handles a request that came on a connection of either protocol, and responds through `ticket`. The future is large,
/// so it is boxed: the task of an idle connection stays small.
pub(crate) fn handle<'a>(
    connection: &'a KafkaConnection,
    request: &'a KafkaRequest,
    ticket: Ticket,
) -> LocalBoxFuture<'a, HandlerResult> {
    Box::pin(dispatch(connection, request, ticket))
}

async fn dispatch(connection: &KafkaConnection, request: &KafkaRequest, ticket: Ticket) -> HandlerResult {
    let state = &connection.state;
    if request.api == ApiKey::ApiVersions {
        // Every client begins with this request, and the response has a few hundred bytes, so it does not wait until
        // large responses are sent.
        return api_versions::handle(connection, request, ticket);
    }
    if request.api == ApiKey::InitProducerId {
        // The response is small. The request may wait for the leader of the metadata, and must not hold up others.
        return init_producer_id::handle(connection, request, ticket).await;
    }
    if matches!(request.api, ApiKey::Metadata | ApiKey::FindCoordinator) {
        await_elections(state).await;
    }
    if groups::is_about_groups(request.api) {
        // A member expires if its requests wait too long, so they do not wait until large responses are sent.
        if !groups::is_of_member(request.api) {
            state.memory.responses_allowed().await;
        }
        return groups::handle(connection, request, ticket).await;
    }
    // The size of these responses is known only once they are made. So only a few are made at once, and none while many
    // wait to be sent.
    let permits = if is_change(connection, request)? { &state.changing } else { &state.describing };
    let _one_of_few = permits.acquire(1).await;
    state.memory.responses_allowed().await;
    match request.api {
        ApiKey::Metadata => metadata::handle(connection, request, ticket).await,
        ApiKey::ListOffsets => list_offsets::handle(connection, request, ticket).await,
        ApiKey::DescribeQuorum => quorum::handle(connection, request, ticket).await,
        ApiKey::CreateTopics => create_topics::handle(connection, request, ticket).await,
        ApiKey::DeleteTopics => delete_topics::handle(connection, request, ticket).await,
        ApiKey::CreatePartitions => create_partitions::handle(connection, request, ticket).await,
        ApiKey::DescribeConfigs => describe_configs::handle(connection, request, ticket).await,
        ApiKey::AlterConfigs => alter_configs::handle(connection, request, ticket).await,
        ApiKey::IncrementalAlterConfigs => alter_configs::incremental(connection, request, ticket).await,
        ApiKey::DeleteRecords => delete_records::handle(connection, request, ticket).await,
        ApiKey::OffsetForLeaderEpoch => leader_epoch::handle(connection, request, ticket).await,
        ApiKey::DescribeProducers => describe_producers::handle(connection, request, ticket).await,
        ApiKey::ListConfigResources => config_resources::handle(connection, request, ticket).await,
        ApiKey::DescribeTopicPartitions => topic_partitions::handle(connection, request, ticket).await,
        ApiKey::DescribeAcls => acls::describe(connection, request, ticket),
        ApiKey::CreateAcls => acls::create(connection, request, ticket),
        ApiKey::DeleteAcls => acls::delete(connection, request, ticket),
        ApiKey::UpdateFeatures => features::update(connection, request, ticket),
        ApiKey::DescribeCluster => cluster::describe(connection, request, ticket),
        ApiKey::DescribeLogDirs => log_dirs::handle(connection, request, ticket).await,
        ApiKey::ListPartitionReassignments => cluster::list_reassignments(connection, request, ticket),
        _ => Err(ConnectionError::Protocol("an api without a handler")),
    }
}

/// Returns whether a request asks for a change that a majority of the nodes must commit.
fn is_change(connection: &KafkaConnection, request: &KafkaRequest) -> Result<bool, ConnectionError> {
    Ok(match request.api {
        ApiKey::Metadata => metadata::creates_topics(&connection.state, &request.message()?),
        ApiKey::CreateTopics
        | ApiKey::DeleteTopics
        | ApiKey::CreatePartitions
        | ApiKey::AlterConfigs
        | ApiKey::IncrementalAlterConfigs
        | ApiKey::DeleteRecords => true,
        _ => false,
    })
}
