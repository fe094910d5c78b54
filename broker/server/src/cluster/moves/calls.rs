//! The calls of a move, as the called node handles them. The driver calls shard 0, which passes each call on to the
//! shard of its partitions. Every call can be repeated.

use std::collections::BTreeMap;
use std::io;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use ouzel_broker_core::Partition;
use ouzel_protocol::native::{DecodeError, Field, Reader};
use ouzel_protocol::peer::{
    ArriveRequest, Call, Extent, MoveProgress, MoveRequest, SealedEnd, SizedExtent, write_fence,
};
use ouzel_protocol::{ErrorCode, LeaderEpoch, MetadataVersion, NodeId, Offset, PartitionId, SetId};
use ouzel_runtime::timeout_at;
use ouzel_storage::{StorageError, Store};

use crate::cluster::copy::pull::raise_log_starts;
use crate::cluster::copy::source::await_metadata;
use crate::data_dir::{group_snapshot, groups_dir};
use crate::peers::link::PeerResponse;
use crate::shard::state::ShardState;

/// Longest time for which partitions stay sealed.
pub(super) const SEAL_TIME_MAX: Duration = Duration::from_secs(2);
/// Longest wait for the progress of a node.
const PROGRESS_WAIT: Duration = Duration::from_millis(500);

type Outcome<T> = Result<T, (ErrorCode, String)>;

/// Handles a call about moves.
pub(crate) async fn handle(state: &ShardState, call: Call, body: &[u8]) -> PeerResponse {
    match call {
        Call::Extents => {
            let MoveRequest { version, partitions } = decoded(body)?;
            await_metadata(state, version).await?;
            let sized =
                |id| Some(SizedExtent { extent: extent(&state.store, id)?, bytes: state.store.stored_bytes(id).ok()? });
            Ok(encoded(&Vec::from_iter(partitions.into_iter().filter_map(sized))).into())
        }
        Call::End => {
            let MoveRequest { version, partitions } = decoded(body)?;
            let first = partitions.first().copied();
            let ends = at_holder(state, version, first, async move |there| end(&there, version, &partitions).await);
            Ok(encoded(&ends.await?).into())
        }
        Call::Arrive => {
            let ArriveRequest { seal, partitions } = decoded(body)?;
            let first = partitions.first().map(|extent| extent.partition);
            at_holder(state, seal, first, async move |there| arrive(&there, seal, &partitions).await).await?;
            Ok(Bytes::new())
        }
        _ => Ok(encoded(&own_progress(state).await).into()),
    }
}

/// Returns the progress of each new copy on the nodes that respond in time. Runs on shard 0.
pub(crate) async fn progress(state: &ShardState) -> BTreeMap<(PartitionId, NodeId), MoveProgress> {
    let image = state.topics.image();
    let mut nodes: Vec<NodeId> = image.begun_moves().flat_map(|(_, moving)| moving.nodes.iter().copied()).collect();
    nodes.sort_unstable();
    nodes.dedup();
    let ask = async |node| {
        let response =
            timeout_at(&state.shard, state.shard.now() + PROGRESS_WAIT, call(state, node, Call::Progress, Vec::new()));
        let all: Vec<MoveProgress> = decoded(&response.await.ok()?.ok()?).ok()?;
        Some(all.into_iter().map(move |progress| ((progress.partition, node), progress)))
    };
    join_all(nodes.into_iter().map(ask)).await.into_iter().flatten().flatten().collect()
}

/// Calls shard 0 of a node, which may be this one. Runs on shard 0. Cancel-safe.
pub(super) async fn call(state: &ShardState, node: NodeId, call: Call, body: Vec<u8>) -> PeerResponse {
    if node == state.node {
        return Box::pin(handle(state, call, &body)).await;
    }
    let link = state.replica(SetId::METADATA).and_then(|metadata| metadata.links.borrow().get(&node).cloned());
    link.unwrap_or_default().call(call, body).await
}

pub(super) fn encoded(body: &impl Field) -> Vec<u8> {
    let mut bytes = Vec::new();
    body.write(&mut bytes);
    bytes
}

pub(super) fn decoded<T: Field>(bytes: &[u8]) -> Outcome<T> {
    let malformed = |error: DecodeError| (ErrorCode::InvalidRequest, error.to_string());
    Reader::new("call about moves", bytes).read("body").map_err(malformed)
}

async fn own_progress(state: &ShardState) -> Vec<MoveProgress> {
    let of_shard = async |there: Rc<ShardState>| {
        let copied = |progress: &MoveProgress| there.store.stored_bytes(progress.partition).unwrap_or(0);
        Vec::from_iter(
            there.arrivals.borrow().values().map(|one| MoveProgress { copied_bytes: copied(one), ..one.clone() }),
        )
    };
    let calls = state.links.iter().map(|link| link.requests.call(MetadataVersion(0), of_shard));
    join_all(calls).await.into_iter().flatten().flatten().collect()
}

/// Runs `work` on the shard that holds a partition, once that shard knows the seal.
async fn at_holder<T: Send + 'static, F: Future<Output = Outcome<T>> + 'static>(
    state: &ShardState,
    seal: MetadataVersion,
    id: Option<PartitionId>,
    work: impl FnOnce(Rc<ShardState>) -> F + Send + 'static,
) -> Outcome<T> {
    await_metadata(state, seal).await?;
    let image = state.topics.image();
    let shards = state.links.len() as u16;
    let shard = id.and_then(|id| image.holding_shard(image.locate(id)?.2, state.node, shards)).ok_or_else(unsealed)?;
    let in_time = async move |there: Rc<ShardState>| {
        let shard = there.shard.clone();
        let outcome = timeout_at(&shard, shard.now() + SEAL_TIME_MAX, work(there)).await;
        outcome.unwrap_or_else(|_| Err((ErrorCode::RequestTimedOut, "the records have not come in time".to_owned())))
    };
    let stopped = |_| (ErrorCode::ShardUnavailable, ErrorCode::ShardUnavailable.to_string());
    state.link(shard).requests.call(seal, in_time).await.map_err(stopped)?
}

/// Returns the final ends of sealed partitions of one home that this shard leads (rule V2).
async fn end(state: &ShardState, seal: MetadataVersion, ids: &[PartitionId]) -> Outcome<Vec<SealedEnd>> {
    let not_leader = || (ErrorCode::NotLeader, format!("node {} does not lead the partitions", state.node));
    let first = sealed(state, seal, ids.iter().copied())?[0];
    let terms = if let Some(set) = first.set {
        let replica = state.replica(set).ok_or_else(not_leader)?;
        let fence = |body: &mut Vec<u8>| {
            write_fence(first.partition_id, seal, body);
            Ok(())
        };
        let (term, ((), proposed)) = ({ replica.state().term() }, replica.propose(0, fence).map_err(|_| not_leader())?);
        proposed.committed().await.map_err(|_| not_leader())?;
        // Followers that stay would learn of the commit only with the next heartbeat.
        replica.event(|replica| replica.ask_followers(state.shard.now().as_nanos() / 1_000_000));
        term.saturating_sub(ouzel_broker_core::replica::FIRST_TERM)
    } else if first.leader == Some(state.node) && state.topics.leaders().is_started {
        state.store.flush().await.map_err(failed)?;
        0
    } else {
        return Err(not_leader());
    };
    let end = |partition: Partition| {
        let epoch = LeaderEpoch(terms.saturating_add(partition.leader_epoch.0.into()).try_into().unwrap_or(u32::MAX));
        let is_of_home = (partition.set, partition.leader) == (first.set, first.leader);
        Some(SealedEnd { extent: extent(&state.store, partition.partition_id).filter(|_| is_of_home)?, epoch })
    };
    sealed(state, seal, ids.iter().copied())?.into_iter().map(end).collect::<Option<_>>().ok_or_else(not_leader)
}

/// Waits until this shard has sealed partitions on its disk, up to their ends (rule V3).
async fn arrive(state: &ShardState, seal: MetadataVersion, extents: &[Extent]) -> Outcome<()> {
    let store = &state.store;
    let ids = || extents.iter().map(|extent| extent.partition);
    let partitions = sealed(state, seal, ids())?;
    for &Extent { partition, end, .. } in extents.iter().filter(|extent| extent.end > Offset::ZERO) {
        store.wait_durable(partition, Offset(end.0 - 1)).await;
    }
    let log_starts = extents.iter().map(|extent| (extent.partition, extent.from)).collect();
    raise_log_starts(store, log_starts).await.map_err(failed)?;
    store.flush().await.map_err(failed)?;
    let image = state.topics.image();
    let is_new = |partition: &&Partition| {
        image.is_arriving(partition, state.node)
            && image.locate(partition.partition_id).is_some_and(|(topic, ..)| topic.is_internal())
    };
    remove_group_snapshots(state, partitions.iter().filter(is_new)).await.map_err(failed)?;
    let damaged = store.damaged_ranges();
    let is_whole = |extent: &Extent| {
        store.durable_end(extent.partition).is_ok_and(|end| end == extent.end)
            && !damaged.iter().any(|damage| damage.partition == extent.partition)
    };
    sealed(state, seal, ids())?;
    match extents.iter().find(|extent| !is_whole(extent)) {
        Some(extent) => Err(failed(format!("its copy of partition {} is damaged or short", extent.partition))),
        None => Ok(()),
    }
}

/// Removes the snapshots of groups from an earlier stay. The tombstones after them may be gone.
async fn remove_group_snapshots(state: &ShardState, partitions: impl Iterator<Item = &Partition>) -> io::Result<()> {
    let fs = state.shard.fs();
    let if_there = |error: io::Error| if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) };
    let mut has_removed = false;
    for partition in partitions {
        fs.remove_file(&group_snapshot(state.store.data_dir(), partition.partition_id)).await.or_else(if_there)?;
        has_removed = true;
    }
    if has_removed { fs.sync_dir(&groups_dir(state.store.data_dir())).await.or_else(if_there) } else { Ok(()) }
}

/// Returns the partitions, if all still have this seal.
fn sealed(
    state: &ShardState,
    seal: MetadataVersion,
    ids: impl Iterator<Item = PartitionId>,
) -> Outcome<Vec<Partition>> {
    let image = state.topics.image();
    let partition = |id| image.locate(id).filter(|_| image.seal(id) == Some(seal)).map(|(.., partition)| *partition);
    ids.map(partition).collect::<Option<_>>().ok_or_else(unsealed)
}

fn extent(store: &Store, partition: PartitionId) -> Option<Extent> {
    let read = || {
        Ok::<_, StorageError>(Extent {
            partition,
            from: store.log_start(partition)?,
            end: store.durable_end(partition)?,
        })
    };
    read().ok()
}

fn unsealed() -> (ErrorCode, String) {
    (ErrorCode::NotLeader, "the seal is lifted".to_owned())
}

fn failed(error: impl std::fmt::Display) -> (ErrorCode, String) {
    (ErrorCode::StorageError, error.to_string())
}
