//! Passes Kafka's requests about topics, settings, groups and offsets to their handlers: one file for each API or small
//! family. Clients of both protocols send them. Runs on the connection's shard.

use futures_util::future::LocalBoxFuture;
use ouzel_protocol::kafka::ApiKey;
use ouzel_runtime::sync::Permit;

use crate::connection::advertised_nodes::await_elections;
use crate::connection_error::ConnectionError;
use crate::kafka::connection::KafkaConnection;
use crate::kafka::request::{HandlerResult, KafkaRequest, Ticket};
use crate::kafka::{
    acls, alter_configs, api_versions, cluster, config_resources, cost, create_partitions, create_topics,
    delete_records, delete_topics, describe_configs, describe_producers, elect_leaders, features, groups,
    init_producer_id, leader_epoch, list_offsets, log_dirs, metadata, over_budget, quorum, reassignments,
    topic_partitions,
};
use crate::shard::work_memory::Growth;

/// Handles a request that came on a connection of either protocol, and responds through `ticket`. The future is large,
/// so it is boxed: the task of an idle connection stays small.
pub(crate) fn handle<'a>(
    connection: &'a KafkaConnection,
    request: &'a KafkaRequest,
    ticket: Ticket,
) -> LocalBoxFuture<'a, HandlerResult> {
    Box::pin(dispatch(connection, request, ticket))
}

async fn dispatch(connection: &KafkaConnection, request: &KafkaRequest, mut ticket: Ticket) -> HandlerResult {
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
    let _one_of_few = wait_until_allowed(connection, request).await?;
    let bytes = cost::of_request(request.api, request.version, &request.body())?;
    match state.work.grant(bytes, growth(request.api)).await {
        Ok(work) => ticket.resources.work = work,
        Err(error) => return over_budget::refuse(connection, request, ticket, error).await,
    }
    if groups::is_about_groups(request.api) {
        return groups::handle(connection, request, ticket).await;
    }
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
        ApiKey::ListPartitionReassignments => reassignments::list(connection, request, ticket),
        ApiKey::AlterPartitionReassignments => reassignments::alter(connection, request, ticket).await,
        ApiKey::ElectLeaders => elect_leaders::handle(connection, request, ticket).await,
        ApiKey::UnregisterBroker => cluster::unregister(connection, request, ticket).await,
        _ => Err(ConnectionError::Protocol("an api without a handler")),
    }
}

/// Waits until a request may be handled. Only a few descriptions and changes are handled at once, and none while many
/// responses wait to be sent.
async fn wait_until_allowed(
    connection: &KafkaConnection,
    request: &KafkaRequest,
) -> Result<Option<Permit>, ConnectionError> {
    let state = &connection.state;
    let mut one_of_few = None;
    if !groups::is_about_groups(request.api) {
        let permits = if is_change(connection, request)? { &state.changing } else { &state.describing };
        one_of_few = Some(permits.acquire(1).await);
    }
    // A member expires if its requests wait too long.
    if !groups::is_of_member(request.api) {
        state.memory.responses_allowed().await;
    }
    Ok(one_of_few)
}

/// Returns whether the handler of an API may claim more memory than the rows of its request need.
fn growth(api: ApiKey) -> Growth {
    let may_wait_long = matches!(api, ApiKey::ListOffsets | ApiKey::DeleteGroups | ApiKey::OffsetDelete);
    let waits_for_others = is_always_change(api) || groups::is_of_member(api) || groups::waits_for_members(api);
    if may_wait_long || waits_for_others { Growth::Fixed } else { Growth::Growing }
}

/// Returns whether a request asks for a change that a majority of the nodes must commit.
fn is_change(connection: &KafkaConnection, request: &KafkaRequest) -> Result<bool, ConnectionError> {
    Ok(match request.api {
        ApiKey::Metadata => metadata::creates_topics(&connection.state, &request.message()?),
        api => is_always_change(api),
    })
}

fn is_always_change(api: ApiKey) -> bool {
    matches!(
        api,
        ApiKey::CreateTopics
            | ApiKey::DeleteTopics
            | ApiKey::CreatePartitions
            | ApiKey::AlterConfigs
            | ApiKey::IncrementalAlterConfigs
            | ApiKey::DeleteRecords
            | ApiKey::AlterPartitionReassignments
            | ApiKey::ElectLeaders
            | ApiKey::UnregisterBroker
    )
}
