//! Handles FindCoordinator. A key's coordinator is the leader of its partition of `__consumer_offsets` or
//! `__transaction_state`. As in Kafka, these topics are created on first use.

use ouzel_broker_core::access::Resource;
use ouzel_broker_core::metadata::internal::{OFFSETS_TOPIC, TRANSACTIONS_TOPIC};
use ouzel_protocol::access::{Operation, ResourceType};
use ouzel_protocol::kafka::{
    Coordinator, FindCoordinatorRequest, FindCoordinatorResponse, KafkaError, coordinator_type,
};

use crate::api::kafka::connection::KafkaConnection;
use crate::api::kafka::metadata;
use crate::api::kafka::request::{HandlerResult, KafkaRequest, ResponsePermit};
use crate::connection::advertised_nodes::{AdvertisedNode, advertised_nodes};
use crate::requests::error_map;
use crate::requests::paced::Paced;
use crate::services::coordinators::partition_of;
use crate::services::groups::ensure_offsets_topic;
use crate::services::transactions;
use crate::shard::state::ShardState;

/// First version that can ask for several coordinators (KIP-699).
const SEVERAL_FROM: i16 = 4;

/// The outcome for one key, or for all keys that the client may ask for.
struct LookupOutcome {
    error: KafkaError,
    message: Option<String>,
}

pub(in crate::api::kafka) async fn handle(
    connection: &KafkaConnection,
    request: &KafkaRequest,
    permit: ResponsePermit,
) -> HandlerResult {
    let body: FindCoordinatorRequest<'_> = request.message_paced().await?;
    let state = &connection.state;
    let keys: Vec<&str> =
        if request.version >= SEVERAL_FROM { body.coordinator_keys.iter().collect() } else { vec![body.key] };
    let denials: Vec<_> = keys.iter().map(|key| denial(connection, body.key_type, key)).collect_paced().await;
    let found = if denials.iter().any(Option::is_none) {
        find(state, body.key_type).await
    } else {
        LookupOutcome { error: KafkaError::NONE, message: None }
    };
    let nodes = advertised_nodes(connection);
    let outcomes = keys.iter().zip(&denials).map(|(key, denial)| (key, denial.as_ref().unwrap_or(&found)));
    let mut coordinators =
        outcomes.map(|(key, outcome)| coordinator_response(state, &nodes, outcome, (body.key_type, key)));
    if request.version >= SEVERAL_FROM {
        let head = |coordinators| FindCoordinatorResponse { coordinators, ..FindCoordinatorResponse::default() };
        return permit.respond_paced(connection, coordinators, head).await;
    }
    let Coordinator { error_code, error_message, node_id, host, port, .. } =
        coordinators.next().expect("there is one key");
    let response = FindCoordinatorResponse { error_code, error_message, node_id, host, port, ..Default::default() };
    permit.respond(connection, &response)
}

fn denial(connection: &KafkaConnection, kind: i8, key: &str) -> Option<LookupOutcome> {
    let kind = if kind == coordinator_type::TRANSACTION { ResourceType::TransactionalId } else { ResourceType::Group };
    let denial = connection.gate.authorizer().check(Operation::Describe, Resource(kind, key)).err()?;
    Some(LookupOutcome { error: error_map::kafka(denial.code), message: None })
}

fn coordinator_response<'a>(
    state: &ShardState,
    nodes: &'a [AdvertisedNode],
    found: &'a LookupOutcome,
    (kind, key): (i8, &'a str),
) -> Coordinator<'a> {
    let error_code = found.error;
    let error_message = found.message.as_deref();
    let nobody = Coordinator { key, node_id: -1, host: "", port: -1, error_code, error_message };
    if !error_code.is_none() {
        return nobody;
    }
    let leader = state
        .topics
        .image()
        .topic_named(topic_of(kind))
        .and_then(|topic| state.topics.resolve(topic.partition(partition_of(topic, key).partition)?).leader);
    match nodes.iter().find(|advertised| Some(advertised.id) == leader) {
        Some(advertised) => Coordinator {
            node_id: metadata::node(advertised.id),
            host: &advertised.host,
            port: advertised.port.into(),
            ..nobody
        },
        None => Coordinator { error_code: KafkaError::COORDINATOR_NOT_AVAILABLE, ..nobody },
    }
}

async fn find(state: &ShardState, kind: i8) -> LookupOutcome {
    let refused = |error, message: String| LookupOutcome { error, message: Some(message) };
    let ensured = match kind {
        coordinator_type::GROUP => ensure_offsets_topic(state).await,
        coordinator_type::TRANSACTION => transactions::ensure_topic(state).await,
        coordinator_type::SHARE => {
            return refused(KafkaError::INVALID_REQUEST, "Use the coordinator of the share group.".to_owned());
        }
        _ => return refused(KafkaError::INVALID_REQUEST, format!("Unknown coordinator type {kind}.")),
    };
    let topic = topic_of(kind);
    match ensured {
        Ok(()) => LookupOutcome { error: KafkaError::NONE, message: None },
        Err(error) => {
            tracing::warn!(shard = state.index.0, ?error, "the topic {topic} could not be created");
            refused(
                error_map::without_coordinator(error),
                format!("The topic {topic} could not be created: {}", error_map::kafka(error)),
            )
        }
    }
}

fn topic_of(kind: i8) -> &'static str {
    if kind == coordinator_type::TRANSACTION { TRANSACTIONS_TOPIC } else { OFFSETS_TOPIC }
}
