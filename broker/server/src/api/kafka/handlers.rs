//! Dispatches Kafka's requests about topics, settings, groups and offsets, whether they arrive on a Kafka or a native
//! connection. It checks the client's permission and waits for memory and a permit before calling the handler. Each
//! API, or small family of APIs, has its own file.

use std::pin::pin;

use futures_util::future::LocalBoxFuture;
use ouzel_broker_core::access::Resource;
use ouzel_protocol::ErrorCode;
use ouzel_protocol::access::Operation;
use ouzel_protocol::kafka::{ApiKey, KafkaError};

use crate::api::kafka::connection::KafkaConnection;
use crate::api::kafka::groups::{
    admin, commits, consumer, find, members, offset_fetch, pending, share_members, share_progress, share_resets,
};
use crate::api::kafka::refusal::ApiError;
use crate::api::kafka::request::{HandlerResult, KafkaRequest, ResponsePermit};
use crate::api::kafka::{
    acls, alter_configs, api_versions, cluster, config_resources, cost, create_partitions, create_topics,
    delete_records, delete_topics, describe_configs, describe_producers, elect_leaders, features, groups,
    init_producer_id, leader_epoch, list_offsets, log_dirs, metadata, quorum, quotas, reassignments, refused_response,
    sasl, share_fetch, topic_partitions, transactions, users,
};
use crate::connection::advertised_nodes::await_elections;
use crate::memory::fair_semaphore::FairPermit;
use crate::net::connection_error::ConnectionError;
use crate::requests::api_table::{self, Class, RequiredPermission};
use crate::security::node_security::SecurityMode;
use crate::shard::metadata_changes::catch_up;
use crate::shard::work_memory::Growth;

/// Handles a request that came on a connection of either protocol, and responds through `permit`. The future is large,
/// so it is boxed: the task of an idle connection stays small.
pub(crate) fn handle<'a>(
    connection: &'a KafkaConnection,
    request: &'a KafkaRequest,
    permit: ResponsePermit,
) -> LocalBoxFuture<'a, HandlerResult> {
    // Without the `dyn`, every handler would be compiled a second time for `while_open`.
    let work: LocalBoxFuture<'a, HandlerResult> = Box::pin(dispatch(connection, request, permit));
    if !is_interruptible(request.api) {
        return work;
    }
    Box::pin(async move { connection.while_open(pin!(work)).await? })
}

/// Returns whether a request ends with its connection. A change runs to its end, so that it is whole and audited.
fn is_interruptible(api: ApiKey) -> bool {
    // Metadata may create topics.
    let may_change = matches!(
        api,
        ApiKey::Metadata
            | ApiKey::DeleteGroups
            | ApiKey::OffsetDelete
            | ApiKey::AlterShareGroupOffsets
            | ApiKey::DeleteShareGroupOffsets
    );
    matches!(api_table::of_kafka(api).1, Class::Description | Class::Groups) && !may_change
}

async fn dispatch(connection: &KafkaConnection, request: &KafkaRequest, mut permit: ResponsePermit) -> HandlerResult {
    let state = &connection.state;
    let (need, class) = api_table::of_kafka(request.api);
    if class == Class::Immediate {
        return call_handler(connection, request, permit).await;
    }
    if matches!(request.api, ApiKey::Metadata | ApiKey::FindCoordinator) {
        await_elections(state).await;
    }
    let _one_of_few = wait_until_allowed(connection, request, class).await?;
    let bytes = cost::of_request(request.api, request.version, &request.body()).await?;
    match state.memory.work.grant(bytes, growth(request.api, class)).await {
        // The other members need memory for their requests. The rows of this one exist only while the coordinator reads
        // them.
        Ok(_) if class == Class::Rebalance => {}
        Ok(work) => permit.resources.work = work,
        Err(error) => return refused_response::refuse(connection, request, permit, error).await,
    }
    if let Err(ApiError { error, message }) = authorize(connection, request, need, class).await? {
        return refused_response::refuse_with(connection, request, permit, error, &message).await;
    }
    call_handler(connection, request, permit).await
}

async fn call_handler(connection: &KafkaConnection, request: &KafkaRequest, permit: ResponsePermit) -> HandlerResult {
    match request.api {
        ApiKey::Produce | ApiKey::Fetch => unreachable!("handled where frames are read"),
        ApiKey::ApiVersions => api_versions::handle(connection, request, permit),
        ApiKey::SaslHandshake => sasl::handshake(connection, request, permit),
        ApiKey::SaslAuthenticate => sasl::authenticate(connection, request, permit).await,
        ApiKey::InitProducerId => init_producer_id::handle(connection, request, permit).await,
        ApiKey::Metadata => metadata::handle(connection, request, permit).await,
        ApiKey::ListOffsets => list_offsets::handle(connection, request, permit).await,
        ApiKey::DescribeQuorum => quorum::handle(connection, request, permit).await,
        ApiKey::CreateTopics => create_topics::handle(connection, request, permit).await,
        ApiKey::DeleteTopics => delete_topics::handle(connection, request, permit).await,
        ApiKey::CreatePartitions => create_partitions::handle(connection, request, permit).await,
        ApiKey::DescribeConfigs => describe_configs::handle(connection, request, permit).await,
        ApiKey::AlterConfigs => alter_configs::handle(connection, request, permit).await,
        ApiKey::IncrementalAlterConfigs => alter_configs::incremental(connection, request, permit).await,
        ApiKey::DeleteRecords => delete_records::handle(connection, request, permit).await,
        ApiKey::OffsetForLeaderEpoch => leader_epoch::handle(connection, request, permit).await,
        ApiKey::DescribeProducers => describe_producers::handle(connection, request, permit).await,
        ApiKey::ListConfigResources => config_resources::handle(connection, request, permit).await,
        ApiKey::DescribeTopicPartitions => topic_partitions::handle(connection, request, permit).await,
        ApiKey::DescribeAcls => acls::describe(connection, request, permit).await,
        ApiKey::CreateAcls => acls::create(connection, request, permit).await,
        ApiKey::DeleteAcls => acls::delete(connection, request, permit).await,
        ApiKey::DescribeUserScramCredentials => users::describe(connection, request, permit).await,
        ApiKey::AlterUserScramCredentials => users::alter(connection, request, permit).await,
        ApiKey::DescribeClientQuotas => quotas::describe(connection, request, permit).await,
        ApiKey::AlterClientQuotas => quotas::alter(connection, request, permit).await,
        ApiKey::UpdateFeatures => features::update(connection, request, permit),
        ApiKey::DescribeCluster => cluster::describe(connection, request, permit),
        ApiKey::AlterReplicaLogDirs => log_dirs::alter(connection, request, permit).await,
        // Kafka offers these even when tokens are turned off, and tools that guess its version rely on that.
        ApiKey::CreateDelegationToken
        | ApiKey::RenewDelegationToken
        | ApiKey::ExpireDelegationToken
        | ApiKey::DescribeDelegationToken => {
            let error = KafkaError::DELEGATION_TOKEN_AUTH_DISABLED;
            refused_response::refuse_with(connection, request, permit, error, "").await
        }
        ApiKey::DescribeLogDirs => log_dirs::handle(connection, request, permit).await,
        ApiKey::ListPartitionReassignments => reassignments::list(connection, request, permit).await,
        ApiKey::AlterPartitionReassignments => reassignments::alter(connection, request, permit).await,
        ApiKey::ElectLeaders => elect_leaders::handle(connection, request, permit).await,
        ApiKey::UnregisterBroker => cluster::unregister(connection, request, permit).await,
        ApiKey::FindCoordinator => find::handle(connection, request, permit).await,
        ApiKey::JoinGroup => members::join(connection, request, permit).await,
        ApiKey::SyncGroup => members::sync(connection, request, permit).await,
        ApiKey::Heartbeat => members::heartbeat(connection, request, permit).await,
        ApiKey::LeaveGroup => members::leave(connection, request, permit).await,
        ApiKey::OffsetCommit => commits::commit(connection, request, permit).await,
        ApiKey::OffsetFetch => offset_fetch::handle(connection, request, permit).await,
        ApiKey::OffsetDelete => commits::delete(connection, request, permit).await,
        ApiKey::AddPartitionsToTxn => transactions::add_partitions(connection, request, permit).await,
        ApiKey::AddOffsetsToTxn => transactions::add_offsets(connection, request, permit).await,
        ApiKey::TxnOffsetCommit => pending::commit(connection, request, permit).await,
        ApiKey::EndTxn => transactions::end(connection, request, permit).await,
        ApiKey::WriteTxnMarkers => transactions::admin::abort(connection, request, permit).await,
        ApiKey::DescribeTransactions => transactions::admin::describe(connection, request, permit).await,
        ApiKey::ListTransactions => transactions::admin::list(connection, request, permit).await,
        ApiKey::DescribeGroups => admin::describe(connection, request, permit).await,
        ApiKey::ListGroups => admin::list(connection, request, permit).await,
        ApiKey::DeleteGroups => admin::delete(connection, request, permit).await,
        ApiKey::ShareFetch => share_fetch::fetch(connection, request, permit).await,
        ApiKey::ShareAcknowledge => share_fetch::acknowledge(connection, request, permit).await,
        ApiKey::ConsumerGroupHeartbeat => consumer::heartbeat(connection, request, permit).await,
        ApiKey::ConsumerGroupDescribe => consumer::describe(connection, request, permit).await,
        ApiKey::ShareGroupHeartbeat => Box::pin(share_members::heartbeat(connection, request, permit)).await,
        ApiKey::ShareGroupDescribe => Box::pin(share_members::describe(connection, request, permit)).await,
        ApiKey::DescribeShareGroupOffsets => Box::pin(share_progress::handle(connection, request, permit)).await,
        ApiKey::AlterShareGroupOffsets => Box::pin(share_resets::alter(connection, request, permit)).await,
        ApiKey::DeleteShareGroupOffsets => Box::pin(share_resets::delete(connection, request, permit)).await,
    }
}

/// Checks the permission that the table names. The handler checks those of the rows.
async fn authorize(
    connection: &KafkaConnection,
    request: &KafkaRequest,
    need: RequiredPermission,
    class: Class,
) -> Result<Result<(), ApiError>, ConnectionError> {
    let mode = connection.state.security.mode();
    if mode == SecurityMode::Open {
        let disabled = || ApiError::from(ErrorCode::SecurityDisabled);
        // MirrorMaker copies ACLs by default. After this error it still copies the rest.
        return Ok(if matches!(need, RequiredPermission::Grants(_)) { Err(disabled()) } else { Ok(()) });
    }
    // A node that has lost touch could still forward a change, on the strength of a permission that is revoked.
    if class == Class::Change && !catch_up(&connection.state).await {
        return Ok(Err(ErrorCode::NotController.into()));
    }
    connection.gate.check_login()?;
    let checked = match need {
        RequiredPermission::Nothing | RequiredPermission::Login | RequiredPermission::Rows => Ok(()),
        RequiredPermission::Grants(Operation::Alter) => connection.gate.authorizer().check_grant(),
        RequiredPermission::Cluster(operation) | RequiredPermission::Grants(operation) => {
            connection.gate.authorizer().check(operation, Resource::CLUSTER)
        }
        RequiredPermission::Group(operation) => {
            connection.gate.authorizer().check(operation, Resource::group(groups::group_id(request)?))
        }
    };
    Ok(checked.map_err(ApiError::from))
}

/// Waits until a request may be handled. Only a few descriptions and changes are handled concurrently, and none while
/// many responses are waiting to be sent. A group request may wait for other members, so it does not take one of these
/// permits.
async fn wait_until_allowed(
    connection: &KafkaConnection,
    request: &KafkaRequest,
    class: Class,
) -> Result<Option<FairPermit>, ConnectionError> {
    let state = &connection.state;
    let creates_topics =
        request.api == ApiKey::Metadata && metadata::creates_topics(state, &request.message_paced().await?).await;
    let is_lookup = matches!(request.api, ApiKey::ListOffsets | ApiKey::OffsetForLeaderEpoch);
    let one_of_few = match class {
        Class::Description if is_lookup && let Some(bucket) = &state.bucket => {
            Some(bucket.reads.lookup_requests.acquire(1).await)
        }
        Class::Description if !creates_topics => Some(connection.permits.describing.acquire(1).await),
        Class::Description | Class::Change => Some(connection.permits.changing.acquire(1).await),
        _ => None,
    };
    if class != Class::Member {
        state.memory.connections.responses_allowed().await;
    }
    Ok(one_of_few)
}

/// Returns whether the handler of an API may claim more memory than the rows of its request need.
fn growth(api: ApiKey, class: Class) -> Growth {
    let may_wait_long = matches!(
        api,
        ApiKey::ListOffsets
            | ApiKey::DeleteGroups
            | ApiKey::OffsetDelete
            | ApiKey::AlterShareGroupOffsets
            | ApiKey::DeleteShareGroupOffsets
    );
    let waits_for_others = matches!(class, Class::Change | Class::Member | Class::Rebalance);
    if may_wait_long || waits_for_others { Growth::Fixed } else { Growth::Growing }
}
