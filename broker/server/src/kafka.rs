//! Serves the Kafka protocol, with one file for each API or small family, the order of a connection, and the conversion
//! of native batches. Owns the differences from the native protocol. Both use the same partition owners, lanes and
//! metadata plane.
//!
//! Only Produce overlaps Produce, and Fetch overlaps Fetch or Produce. Every other API waits until all earlier requests
//! of its connection are finished (rule Q2). Responses leave in the order of the requests.

mod acls;
mod alter_configs;
mod api_versions;
mod cluster;
mod config_keys;
mod config_resources;
pub(crate) mod connection;
mod convert;
mod create_partitions;
mod create_topics;
mod delete_records;
mod delete_topics;
mod describe_configs;
mod describe_producers;
mod features;
mod fetch;
mod fetch_session;
mod groups;
mod in_order;
mod init_producer_id;
mod leader_epoch;
mod leader_hint;
mod list_offsets;
mod log_dirs;
mod metadata;
mod names;
mod produce;
mod quorum;
mod refusal;
mod replicas;
pub(crate) mod request;
mod topic_partitions;

use std::rc::Rc;

use ouzel_protocol::kafka::{ApiKey, FRAME_LENGTH_BYTES, HeaderError};

use crate::connection::frame_reader::FrameReader;
use crate::connection::read_request;
use crate::connection::request::{Arrived, RequestResources};
use crate::connection::told_nodes::await_elections;
use crate::fault::Fault;
use crate::kafka::connection::KafkaConnection;
use crate::wire_protocol::{RequestKind, WireProtocol};
use fetch::Waiting;
use request::{Handled, Header, KafkaRequest, Ticket};

/// Handles requests until the client ends the connection.
pub(crate) async fn read_requests(connection: &Rc<KafkaConnection>, frames: &mut FrameReader) -> Result<(), Fault> {
    let state = &connection.state;
    connection.close_at_end();
    loop {
        let place = connection.place().await?;
        let Some(bytes) = frames.kafka_frame(&state.shard, connection.watch()).await? else { return Ok(()) };
        if bytes > state.budget.frame_bytes_max {
            return Err(Fault::TooLarge { got: bytes, max: state.budget.frame_bytes_max });
        }
        state.meter.received(WireProtocol::Kafka, FRAME_LENGTH_BYTES + bytes);
        let started = state.shard.now();
        let arrived = Arrived { header: None, received: started, held: RequestResources::new(place, state, started) };
        let at_once = |arrived: Arrived<Option<Header>>, frame: &[u8]| handle_at_once(connection, arrived, frame);
        let Some((arrived, frame)) = read_request(connection, frames, arrived, bytes, at_once).await? else { continue };
        let Arrived { header, received, mut held } = arrived;
        let header = match header.map_or_else(|| Header::parse(connection, &frame), Ok) {
            Ok(header) => header,
            Err(HeaderError::UnknownVersion { api: ApiKey::ApiVersions, correlation_id, .. }) => {
                held.asks(RequestKind::Kafka(ApiKey::ApiVersions));
                // At any unknown version, the response lists the versions that this broker supports (KIP-511).
                api_versions::handle_unknown(connection, correlation_id, held);
                continue;
            }
            Err(error) => return Err(error.into()),
        };
        let request = KafkaRequest { header, frame, received };
        if header.api == ApiKey::Produce {
            // Awaited, so that the order of produce requests is fixed before the next frame is read.
            produce::dispatch(connection, request, held).await?;
            continue;
        }
        let ticket = Ticket::new(header, held);
        if header.api == ApiKey::Fetch {
            fetch::queue(connection, Waiting::Request(request, ticket));
            continue;
        }
        connection.in_order.turn_of(request.place).await;
        handle(connection, &request, ticket).await?;
    }
}

/// Handles or dispatches a request if that takes no waiting. Otherwise returns the request, and nothing has happened.
fn handle_at_once(
    connection: &Rc<KafkaConnection>,
    arrived: Arrived<Option<Header>>,
    frame: &[u8],
) -> Result<Option<Arrived<Option<Header>>>, Fault> {
    // The loop reports an invalid header.
    let Ok(header) = Header::parse(connection, frame) else { return Ok(Some(arrived)) };
    let mut arrived = Arrived { header: Some(header), ..arrived };
    arrived.held.asks(RequestKind::Kafka(header.api));
    match header.api {
        ApiKey::Produce => produce::dispatch_at_once(connection, header, arrived, frame),
        ApiKey::Fetch => fetch::handle_at_once(connection, header, arrived, frame),
        _ => Ok(Some(arrived)),
    }
}

/// Handles every request except Produce and Fetch, of a connection of either protocol.
pub(crate) async fn handle(connection: &Rc<KafkaConnection>, request: &KafkaRequest, ticket: Ticket) -> Handled {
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
        _ => Err(Fault::Protocol("an api without a handler")),
    }
}

/// Returns whether a request asks for a change that a majority of the nodes must commit.
fn is_change(connection: &KafkaConnection, request: &KafkaRequest) -> Result<bool, Fault> {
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
