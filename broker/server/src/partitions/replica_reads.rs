//! Reads records from another replica when they are damaged on this disk, and serves such reads for other nodes.
//!
//! A repair uses this to replace the damaged records. A fetch that runs into the damage uses it too, so consumers do
//! not have to wait for the repair.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use ouzel_broker_core::Decommission;
use ouzel_protocol::peer::{Caller, Extent, RepairRequest, RepairResponse};
use ouzel_protocol::{Offset, PartitionId, SetId};
use ouzel_runtime::timeout_at;
use ouzel_storage::{ProvenRange, StorageError};

use crate::peers::call::{CallResult, Raw};
use crate::peers::calls::GetIntactBatches;
use crate::peers::links::Peer;
use crate::shard::large_reads::LargeReadPermit;
use crate::shard::rpc::Target;
use crate::shard::state::ShardState;

/// Time without a response after which the next replica is asked too.
const NEXT_AFTER: Duration = Duration::from_millis(500);
/// Longest wait of a reader. It then gets an error that clients retry.
const READ_WAIT: Duration = Duration::from_secs(3);
/// Largest response, unless one batch is larger.
const RESPONSE_BYTES_MAX: usize = 1024 * 1024;

/// The responses of all other replicas together.
pub(crate) enum Found {
    Proven(ProvenRange),
    /// None of them has the offsets up to `end`.
    Nowhere {
        end: Offset,
    },
    /// A replica that has not responded may have the records.
    NotYet,
}

/// A read of whole batches, as the store takes it.
#[derive(Clone, Copy)]
pub(crate) struct FailedRead {
    pub(crate) id: PartitionId,
    /// `None` if the partition has no other replicas.
    pub(crate) set: Option<SetId>,
    pub(crate) from: Offset,
    pub(crate) bytes_max: usize,
    pub(crate) at_least_one: bool,
}

/// Returns the records from another replica, if the `error` of a read was caused by the disk. Fails with
/// [`StorageError::AwaitsRepair`] unless we know that no replica has the records.
pub(crate) async fn read_instead(
    state: &ShardState,
    read: FailedRead,
    error: StorageError,
) -> Result<Vec<Bytes>, StorageError> {
    let FailedRead { id, set, from, bytes_max, at_least_one } = read;
    let is_of_disk = error.is_damage() || matches!(error, StorageError::Io { .. });
    let Some(set) = set.filter(|_| is_of_disk) else { return Err(error) };
    let extent = Extent { partition: id, from, end: state.store.offsets(id)?.high_watermark };
    // Boxed, so that the futures of ordinary reads stay small.
    match Box::pin(ask(state, set, RepairRequest { bytes_max, extent }, READ_WAIT)).await {
        Found::Proven(proven) if proven.batches.len() > bytes_max && !at_least_one => Ok(Vec::new()),
        Found::Proven(proven) if !proven.batches.is_empty() => Ok(vec![proven.batches]),
        Found::Nowhere { .. } => Err(error),
        Found::Proven(_) | Found::NotYet => Err(StorageError::AwaitsRepair { partition: id, offset: from }),
    }
}

/// Asks the other replicas of a set one after the other, until one has the records or `wait` has passed. Cancel-safe.
pub(crate) async fn ask(state: &ShardState, set: SetId, request: RepairRequest, wait: Duration) -> Found {
    let image = state.topics.image();
    let (Some(_), Some(replicas)) = (state.replica(set), image.set(set)) else { return Found::NotYet };

    let mut others = BTreeSet::new();
    for &node in replicas.nodes.iter().filter(|node| **node != state.node) {
        // The removal of a dead node waits for this repair, so the repair must not wait for that node.
        let is_being_removed = image.traits(node).departure == Some(Decommission::Removal);
        if is_being_removed && !state.topics.leaders().is_live(node) {
            continue;
        }
        let Some(peer) = state.rpc().replica(set, node) else { return Found::NotYet };
        others.insert(peer);
    }
    ask_all(state, &Vec::from_iter(others), request, wait).await
}

/// Asks nodes one after the other. The records are nowhere only if each of them says so. Cancel-safe.
pub(crate) async fn ask_all(state: &ShardState, peers: &[Peer], request: RepairRequest, wait: Duration) -> Found {
    match ask_in_turn(state, peers, request, wait).await {
        Ok(proven) => Found::Proven(proven),
        Err(lacking_ends) if lacking_ends.len() == peers.len() => {
            Found::Nowhere { end: lacking_ends.into_iter().fold(request.extent.end, Offset::min) }
        }
        Err(_) => Found::NotYet,
    }
}

/// Returns the records from the first node that has them. On failure, returns where the gap ends on each node that is
/// missing them. Cancel-safe.
pub(crate) async fn ask_in_turn(
    state: &ShardState,
    peers: &[Peer],
    request: RepairRequest,
    wait: Duration,
) -> Result<ProvenRange, Vec<Offset>> {
    let deadline = state.shard.now() + wait;
    let mut unasked = peers.iter();
    let mut calls = FuturesUnordered::new();
    let mut lacking_ends = Vec::new();
    while state.shard.now() < deadline {
        calls.extend(unasked.next().map(|peer| call(state, *peer, request)));
        let until = if unasked.len() > 0 { deadline.min(state.shard.now() + NEXT_AFTER) } else { deadline };
        match timeout_at(&state.shard, until, calls.next()).await {
            Ok(Some(Some(RepairResponse::Proven { batches, end }))) => return Ok(ProvenRange { batches, end }),
            Ok(Some(Some(RepairResponse::Lacking { end }))) => lacking_ends.push(end),
            Ok(Some(None)) | Err(_) => {}
            Ok(None) => break,
        }
    }
    Err(lacking_ends)
}

/// Returns the response of one replica, if it says something about the first offset.
async fn call(state: &ShardState, peer: Peer, request: RepairRequest) -> Option<RepairResponse> {
    let Raw(body) = state.rpc().call(Target::Shard(peer), GetIntactBatches { request }).await.ok()?;
    let response = RepairResponse::decode(&body).ok()?;
    let (RepairResponse::Proven { end, .. } | RepairResponse::Lacking { end }) = response;
    (end > request.extent.from).then_some(response)
}

/// Handles the request of another replica. Offsets below the log start get an error: the asker will delete them too.
pub(crate) async fn handle(state: Rc<ShardState>, call: GetIntactBatches, _: Caller) -> CallResult<Raw> {
    let mut body = Vec::new();
    read_intact(&state, call.request).await?.encode(&mut body);
    Ok(Raw(body.into()))
}

async fn read_intact(state: &ShardState, request: RepairRequest) -> Result<RepairResponse, StorageError> {
    let Extent { partition, from, end } = request.extent;
    if from >= state.store.offsets(partition)?.high_watermark {
        return Ok(RepairResponse::Lacking { end });
    }

    // A replica must not depend on slow clients, so it reads without a loan if the wait takes too long.
    let _loan = LargeReadPermit::take(state, partition, from).await;
    match state.store.read_proven(partition, from..end, request.bytes_max.min(RESPONSE_BYTES_MAX), true).await {
        Ok(ProvenRange { batches, end }) => Ok(RepairResponse::Proven { batches, end }),
        Err(StorageError::DamagedRecords { end, .. }) => Ok(RepairResponse::Lacking { end }),
        Err(error) => Err(error),
    }
}
