//! Handles the operator's requests about transactions: DescribeTransactions, ListTransactions, and WriteTxnMarkers,
//! which aborts a transaction by hand.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;

use ouzel_broker_core::access::Resource;
use ouzel_broker_core::heap_bytes;
use ouzel_groups::limits::{PATTERN_CACHE_BYTES, PATTERN_PROGRAM_BYTES_MAX};
use ouzel_groups::{GroupError, PatternMatcher, SubscriptionPattern};
use ouzel_protocol::access::{Operation, ResourceType};
use ouzel_protocol::kafka::{
    DescribeTransactionsRequest, DescribeTransactionsResponse, DescribedTransaction, KafkaError,
    ListTransactionsRequest, ListTransactionsResponse, ListedTransaction, TransactionTopic, WritableMarker,
    WritableMarkerResponse, WriteTxnMarkersRequest, WriteTxnMarkersResponse,
};
use ouzel_protocol::{ErrorCode, ProducerId, ShardIndex, TransactionPhase};
use ouzel_runtime::pace;
use ouzel_transactions::{IdCursor, TransactionCoordinator, TransactionState, TransactionalId};

use super::{check_id, code, identity, topic_responses};
use crate::api::kafka::connection::KafkaConnection;
use crate::api::kafka::refused_response::refuse;
use crate::api::kafka::request::{HandlerResult, KafkaRequest, ResponsePermit};
use crate::api::kafka::row_response::RowResponse;
use crate::connection::transactional_ids;
use crate::requests::error_map;
use crate::requests::paced::Paced;
use crate::requests::partition_requests::PartitionRef;
use crate::services::coordinators::{CoordinatorError, CoordinatorRef};
use crate::services::transactions;
use crate::services::transactions::Transactions;
use crate::shard::work_memory::OverBudget;

/// Work memory of a described participant, in bytes. It may be the only one of its topic.
const PARTICIPANT_BYTES: usize = 1024;
/// Work memory of a pattern, in bytes.
const PATTERN_BYTES: usize = PATTERN_CACHE_BYTES + 2 * PATTERN_PROGRAM_BYTES_MAX;
/// Phases that Kafka has, and no id here.
const FOREIGN_PHASES: [&str; 2] = ["Dead", "PrepareEpochFence"];

pub(in crate::api::kafka) async fn describe(
    connection: &KafkaConnection,
    request: &KafkaRequest,
    mut permit: ResponsePermit,
) -> HandlerResult {
    let body: DescribeTransactionsRequest<'_> = request.message_paced().await?;
    let mut states = Vec::with_capacity(body.transactional_ids.len());
    for id in &body.transactional_ids {
        let state = state_of(connection, &permit, id).await;
        let shown = state.iter().filter_map(|state| state.transactions().next());
        let bytes = shown.map(|transaction| transaction.participants.size() * PARTICIPANT_BYTES).sum();
        if let Err(error) = permit.claim(connection, bytes).await {
            return refuse(connection, request, permit, error).await;
        }
        states.push(state);
        pace().await;
    }
    let image = connection.state.topics.image();
    let rows = body.transactional_ids.iter().zip(&states).map(|(transactional_id, state)| {
        let Ok(state) = state else {
            return DescribedTransaction { error_code: code(state.clone()), transactional_id, ..Default::default() };
        };
        let shown = state.transactions().next();
        let mut topics: BTreeMap<&str, Vec<i32>> = BTreeMap::new();
        for (topic, index, _) in shown.iter().flat_map(|one| &one.participants).filter_map(|id| image.locate(*id)) {
            topics.entry(&topic.name).or_default().push(index.0.cast_signed());
        }
        topics.retain(|name, _| connection.gate.authorizer().sees_topic(name));
        let topic =
            |(name, indexes): (_, Vec<i32>)| TransactionTopic { name, partitions: indexes.into_iter().collect() };
        let (producer_id, producer_epoch) = state.producer.to_wire();
        DescribedTransaction {
            error_code: KafkaError::NONE,
            transactional_id,
            state: state.phase().into(),
            timeout_ms: state.timeout_ms.cast_signed(),
            start_time_ms: shown.map_or(-1, |one| one.started_at.0),
            producer_id,
            producer_epoch,
            topics: topics.into_iter().map(topic).collect(),
        }
    });
    permit
        .respond_paced(connection, rows, |transactions| DescribeTransactionsResponse {
            transactions,
            ..Default::default()
        })
        .await
}

async fn state_of(
    connection: &KafkaConnection,
    permit: &ResponsePermit,
    id: &str,
) -> Result<TransactionState, KafkaError> {
    check_id(connection, Operation::Describe, id)?;
    if id.is_empty() {
        return Err(KafkaError::INVALID_REQUEST);
    }
    if !transactions::topic_exists(&connection.state).await {
        return Err(KafkaError::TRANSACTIONAL_ID_NOT_FOUND);
    }
    let leader_wait = permit.leader_wait();
    let owned_id = id.to_owned();
    let read = async move |coordinator: CoordinatorRef<TransactionCoordinator>| {
        coordinator.confirm(leader_wait).await?;
        coordinator.read(|ids| ids.state(&owned_id)).await
    };
    let found = connection.transactions.at_coordinator(leader_wait, id, read).await.flatten();
    found.map_err(|error| error_map::kafka(error.into()))?.ok_or(KafkaError::TRANSACTIONAL_ID_NOT_FOUND)
}

/// The filters for listing transactions. A field that is `None` matches everything.
struct Filter {
    phases: Option<Vec<TransactionPhase>>,
    producers: Option<BTreeSet<i64>>,
    /// In milliseconds since 1970.
    started_before_ms: Option<i64>,
}

type Listed = (TransactionalId, ProducerId, TransactionPhase);

/// The reason why a list is not complete.
enum ListError {
    Coordinator(CoordinatorError),
    TooLarge(OverBudget),
    /// The pattern is invalid, or takes too much work.
    Pattern,
}

impl Filter {
    /// Returns the start of the shortest walk that finds all wanted ids.
    fn start(&self) -> IdCursor {
        use TransactionPhase::{Ongoing, PrepareAbort, PrepareCommit};
        let is_unfinished = |phase: &TransactionPhase| matches!(phase, Ongoing | PrepareAbort | PrepareCommit);
        let wants_unfinished = self.phases.as_ref().is_some_and(|phases| phases.iter().all(is_unfinished));
        if wants_unfinished || self.started_before_ms.is_some() {
            IdCursor::of_transactions()
        } else {
            IdCursor::default()
        }
    }

    fn admits(&self, state: &TransactionState) -> bool {
        self.phases.as_ref().is_none_or(|phases| phases.contains(&state.phase()))
            && self.producers.as_ref().is_none_or(|producers| producers.contains(&state.producer.to_wire().0))
            && self.started_before_ms.is_none_or(|ms| state.transactions().any(|one| one.started_at.0 < ms))
    }
}

pub(in crate::api::kafka) async fn list(
    connection: &KafkaConnection,
    request: &KafkaRequest,
    mut permit: ResponsePermit,
) -> HandlerResult {
    let body: ListTransactionsRequest<'_> = request.message_paced().await?;
    let state = &connection.state;
    let refused = |error_code| ListTransactionsResponse { error_code, ..ListTransactionsResponse::default() };
    let pattern = body.transactional_id_pattern.filter(|text| !text.is_empty());
    let mut phases: Vec<TransactionPhase> = Vec::new();
    let mut unknown_phases = Vec::new();
    let note_phase = |name| match str::parse(name) {
        Ok(phase) if !phases.contains(&phase) => phases.push(phase),
        Err(_) if !FOREIGN_PHASES.contains(&name) => unknown_phases.push(name),
        _ => {}
    };
    body.state_filters.iter().for_each_paced(note_phase).await;
    let mut producers = BTreeSet::new();
    body.producer_id_filters.iter().for_each_paced(|id| _ = producers.insert(id)).await;

    let filter = Arc::new(Filter {
        phases: (!body.state_filters.is_empty()).then_some(phases),
        producers: (!producers.is_empty()).then_some(producers),
        started_before_ms: (body.duration_filter >= 0)
            .then(|| state.shard.wall_ms().saturating_sub(body.duration_filter)),
    });
    let error_code = connection.list_code(connection.transactions.has_leaderless_partition().await);
    let slices = match collect(connection, &mut permit, &filter, pattern).await {
        Ok(slices) => slices,
        Err(ListError::Pattern) => return permit.respond(connection, &refused(KafkaError::INVALID_REGULAR_EXPRESSION)),
        Err(ListError::TooLarge(error)) => return refuse(connection, request, permit, error).await,
        Err(ListError::Coordinator(CoordinatorError::Loading)) => {
            return permit.respond(connection, &refused(KafkaError::COORDINATOR_LOAD_IN_PROGRESS));
        }
        Err(_) => return permit.respond(connection, &refused(KafkaError::COORDINATOR_NOT_AVAILABLE)),
    };

    let response = |transactions| ListTransactionsResponse {
        error_code,
        unknown_state_filters: unknown_phases.into(),
        transactions,
        ..ListTransactionsResponse::default()
    };
    let mut rows = RowResponse::begin(connection, request, permit, slices.iter().map(Vec::len).sum(), response)?;
    for slice in slices {
        for (id, producer, phase) in &slice {
            let producer_id = producer.0.cast_signed();
            rows.push(ListedTransaction { transactional_id: id, producer_id, state: (*phase).into() }).await?;
        }
    }
    rows.send().await
}

/// Returns the wanted ids of this node that the client may see. Each slice claims its memory before the next is read,
/// and other tasks run in between.
async fn collect(
    connection: &KafkaConnection,
    permit: &mut ResponsePermit,
    filter: &Arc<Filter>,
    pattern: Option<&str>,
) -> Result<Vec<Vec<Listed>>, ListError> {
    let here = &connection.state.shard;
    let mut matcher = None;
    if let Some(text) = pattern.map(str::to_owned) {
        permit.claim(connection, PATTERN_BYTES).await.map_err(ListError::TooLarge)?;
        let compile = async move { SubscriptionPattern::parse(&text).map(|pattern| pattern.matcher()) };
        matcher = Some(here.offload(compile).await.map_err(|_| ListError::Pattern)?);
    }

    let transactions = &connection.transactions;
    let mut walks = Vec::new();
    for shard in (0..).take(connection.state.links.len()).map(ShardIndex) {
        let led = transactions.at_shard(shard, async |here| partitions_here(&here).await).await;
        walks.extend(led.flatten().map_err(ListError::Coordinator)?.into_iter().map(|at| (shard, at, filter.start())));
    }

    let mut slices = Vec::new();
    while let Some((shard, at, cursor)) = walks.pop() {
        let filter = Arc::clone(filter);
        let found = transactions.at_shard(shard, async move |here| slice_here(&here, at, cursor, &filter)).await;
        let Some((mut slice, cursor)) = found.flatten().map_err(ListError::Coordinator)? else { continue };
        walks.push((shard, at, cursor));

        slice.retain(|(id, ..)| {
            connection.gate.authorizer().allows(Operation::Describe, Resource(ResourceType::TransactionalId, id))
        });
        if let Some(mut lent) = matcher.take_if(|_| !slice.is_empty()) {
            let work = async move { matching(&mut lent, slice).map(|wanted| (Some(lent), wanted)) };
            (matcher, slice) = here.offload(work).await.map_err(|_| ListError::Pattern)?;
        }
        slice.shrink_to_fit();
        let bytes = slice.iter().map(|(id, ..)| size_of::<Listed>() + heap_bytes(id.len())).sum();
        permit.claim(connection, bytes).await.map_err(ListError::TooLarge)?;
        slices.extend((!slice.is_empty()).then_some(slice));
        pace().await;
    }
    Ok(slices)
}

fn matching(matcher: &mut PatternMatcher, slice: Vec<Listed>) -> Result<Vec<Listed>, GroupError> {
    slice.into_iter().filter_map(|row| matcher.fits(&row.0).map(|fits| fits.then_some(row)).transpose()).collect()
}

/// Returns the partitions of this shard's coordinators, once these are loaded.
async fn partitions_here(transactions: &Rc<Transactions>) -> Result<Vec<PartitionRef>, CoordinatorError> {
    Ok(transactions.serving().await?.iter().map(CoordinatorRef::partition).collect())
}

/// Returns the matching ids in a coordinator's next slice, and the position after that slice, which is `None` if it was
/// the last one.
fn slice_here(
    transactions: &Rc<Transactions>,
    at: PartitionRef,
    mut cursor: IdCursor,
    filter: &Filter,
) -> Result<Option<(Vec<Listed>, IdCursor)>, CoordinatorError> {
    let coordinator = transactions.existing().into_iter().find(|one| one.partition() == at);
    let slice = coordinator.ok_or(CoordinatorError::NotHere)?.look(|ids| ids.slice(&mut cursor))?;
    Ok(slice.map(|slice| {
        let wanted = slice.iter().filter(|(_, state)| filter.admits(state));
        (wanted.map(|(id, state)| (Arc::clone(id), state.producer.id, state.phase())).collect(), cursor)
    }))
}

/// Handles WriteTxnMarkers. One marker alone would tear its transaction, so the coordinator aborts all of it.
pub(in crate::api::kafka) async fn abort(
    connection: &KafkaConnection,
    request: &KafkaRequest,
    permit: ResponsePermit,
) -> HandlerResult {
    let body: WriteTxnMarkersRequest<'_> = request.message_paced().await?;
    let mut markers = Vec::with_capacity(body.markers.len());
    for marker in &body.markers {
        let error = code(abort_one(connection, request, &marker).await);
        let topics = topic_responses(&marker.topics, std::iter::repeat(error)).collect_paced().await.into();
        markers.push(WritableMarkerResponse { producer_id: marker.producer_id, topics });
        pace().await;
    }
    permit.respond_paced(connection, markers.into_iter(), |markers| WriteTxnMarkersResponse { markers }).await
}

async fn abort_one(
    connection: &KafkaConnection,
    request: &KafkaRequest,
    marker: &WritableMarker<'_>,
) -> Result<(), KafkaError> {
    if !connection.gate.authorizer().allows(Operation::ClusterAction, Resource::CLUSTER) {
        let allowed = connection.gate.authorizer().check(Operation::Alter, Resource::CLUSTER);
        allowed.map_err(|denial| error_map::kafka(denial.code))?;
    }
    if marker.committed {
        return Err(KafkaError::INVALID_REQUEST);
    }
    let producer = identity(marker.producer_id, marker.producer_epoch)?;
    let state = &connection.state;
    let change = match transactional_ids::look_up(state, producer.id).await {
        Ok(id) => format!("abort the transaction of {}", id.escape_debug()),
        Err(_) => format!("abort the transaction of producer {}", producer.id),
    };
    let aborted = transactions::abort(state, producer).await;
    request.requester(connection).log_outcome(change, aborted.as_ref().err().copied());
    // Kafka's tools try again only at a few codes.
    let for_tool = |error: ErrorCode| if error.is_retriable() { ErrorCode::NotLeader } else { error };
    aborted.map_err(|error| error_map::kafka(for_tool(error)))
}
