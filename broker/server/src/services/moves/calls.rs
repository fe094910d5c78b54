//! The calls of a move, as the called node handles them. The driver calls shard 0, which passes each call on to the
//! shard of its partitions. Every call can be repeated.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;

use futures_util::future::{join_all, try_join_all};
use ouzel_broker_core::estimate::CopyProgress;
use ouzel_broker_core::planner::Usage;
use ouzel_broker_core::unclean_election::SurvivingReplica;
use ouzel_broker_core::{Cause, Partition};
use ouzel_protocol::mutation::Mutation;
use ouzel_protocol::peer::{
    ArriveRequest, DiskUse, Extent, FrozenEnd, MoveProgress, MoveRequest, NodeReport, ReportRequest, SizedExtent,
    write_barrier,
};
use ouzel_protocol::{ErrorCode, LeaderEpoch, MetadataVersion, NodeId, Offset, PartitionId};
use ouzel_runtime::timeout_at;
use ouzel_storage::Store;

use crate::cluster::copy::pull::raise_log_starts;
use crate::cluster::copy::source::await_metadata;
use crate::peers::call::{CallError, CallResult};
use crate::peers::calls::{
    AwaitRecords, FREEZE_TIME_MAX, GetDiskUse, GetExtents, GetFinalOffsets, GetMoveEstimate, GetMoveProgress,
    GetReport, GetSurvivingOffsets, MOVE_REPORT_WAIT,
};
use crate::shard::remains;
use crate::shard::rpc::Target;
use crate::shard::state::ShardState;

/// Partitions whose sizes a node reports.
const LARGEST_COUNT_MAX: usize = 1_024;

pub(crate) fn add_routes(state: &Rc<ShardState>) {
    let routes = &state.routes;
    routes.add(state, async |state, GetExtents { request }, _| {
        await_metadata(&state, request.version).await?;
        let sized =
            |id| Some(SizedExtent { extent: extent(&state.store, id)?, bytes: state.store.stored_bytes(id).ok()? });
        Ok(request.partitions.into_iter().filter_map(sized).collect())
    });
    routes.add(state, async |state, GetFinalOffsets { request }, _| {
        let MoveRequest { version, partitions } = request;
        let first = partitions.first().copied();
        at_holder(&state, version, first, async move |there| end(&there, version, &partitions).await).await
    });
    routes.add(state, async |state, AwaitRecords { request }, _| {
        let ArriveRequest { freeze, partitions } = request;
        let first = partitions.first().map(|extent| extent.partition);
        at_holder(&state, freeze, first, async move |there| arrive(&there, freeze, &partitions).await).await
    });
    routes.add(state, async |state, GetSurvivingOffsets { request }, _| {
        await_metadata(&state, request.version).await?;
        own_remains(&state, &request.partitions).await
    });
    routes.add(state, async |state, GetMoveEstimate {}, _| Ok(state.estimate.borrow().clone()));
    routes.add(state, async |state, GetDiskUse {}, _| {
        let sizes = own_sizes(&state).await?;
        Ok((sizes, state.traffic_report.borrow().clone()))
    });
    routes.add(state, async |state, GetMoveProgress {}, _| Ok(own_progress(&state).await));
}

/// Returns the progress of the moves on all nodes that get a replica or give one up. Runs on shard 0.
pub(crate) async fn progress(state: &ShardState) -> CopyProgress {
    let image = state.topics.image();
    let mut nodes = BTreeSet::new();
    for (id, moving) in image.begun_moves() {
        nodes.extend(moving.nodes.iter().copied().chain(image.leaving(id)));
    }
    let responses = join_all(nodes.iter().map(|node| state.rpc().call(Target::Node(*node), GetMoveProgress {}))).await;

    let mut copies = CopyProgress::new();
    for (node, response) in nodes.into_iter().zip(responses) {
        match response {
            Ok(all) => copies.extend(all.into_iter().map(|progress| ((progress.partition, node), progress))),
            // A node that is merely slow to respond may still be verifying.
            Err(_) if state.topics.leaders().reached().any(|reached| *reached == node) => {
                for (partition, _) in image.begun_moves().filter(|(id, _)| image.leaving(*id).any(|one| one == node)) {
                    copies.insert((partition, node), MoveProgress { partition, ..MoveProgress::default() });
                }
            }
            Err(_) => {}
        }
    }
    copies
}

/// Returns the measurements of the members that respond in time. A drained node still has the history of its former
/// partitions. Runs on shard 0.
pub(crate) async fn usage(state: &ShardState) -> Usage {
    let image = state.topics.image();
    let of_node = async |node| Some((node, state.rpc().call(Target::Node(node), GetDiskUse {}).await.ok()?));
    let responses = join_all(image.members().keys().copied().map(of_node)).await;

    let mut usage = Usage { reports: reports(state).await, ..Usage::default() };
    for (node, (sizes, traffic)) in responses.into_iter().flatten() {
        usage.disks.insert(node, sizes);
        usage.traffic.extend(traffic.map(|traffic| (node, traffic)));
    }
    usage
}

/// Returns the reports of the members that stay, and respond in time. Runs on shard 0.
pub(super) async fn reports(state: &ShardState) -> BTreeMap<NodeId, NodeReport> {
    let image = state.topics.image();
    let request = ReportRequest { version: MetadataVersion(0), probe_age_ms_max: u64::MAX };
    let responses = join_all(image.staying().map(async |node| {
        let response = state.rpc().call_within(Target::Node(node), GetReport { request }, MOVE_REPORT_WAIT).await;
        Some((node, response.ok()?.report))
    }));
    responses.await.into_iter().flatten().collect()
}

async fn own_progress(state: &ShardState) -> Vec<MoveProgress> {
    let of_shard = |there: &ShardState| {
        let copied = |progress: &MoveProgress| there.store.stored_bytes(progress.partition).unwrap_or(0);
        let arrivals = there.arrivals.borrow();
        let arriving = arrivals.values().map(|one| MoveProgress { copied_bytes: copied(one), ..one.clone() });
        arriving.chain(super::leaving::progress(there)).collect()
    };
    of_all_shards(state, of_shard).await.unwrap_or_default()
}

async fn own_sizes(state: &ShardState) -> CallResult<DiskUse> {
    let of_shard = |there: &ShardState| {
        let image = there.topics.image();
        let ids = image.partitions().map(|(.., partition)| partition.partition_id);
        Vec::from_iter(ids.filter_map(|id| Some((id, there.store.stored_bytes(id).ok()?))))
    };
    let mut largest = of_all_shards(state, of_shard).await?;
    let stored_bytes = largest.iter().map(|(_, bytes)| bytes).sum();
    largest.sort_unstable_by_key(|(id, bytes)| (Reverse(*bytes), *id));
    largest.truncate(LARGEST_COUNT_MAX);
    Ok(DiskUse { stored_bytes, largest })
}

async fn own_remains(state: &ShardState, ids: &[PartitionId]) -> CallResult<Vec<(PartitionId, SurvivingReplica)>> {
    let ids: Arc<[_]> = ids.into();
    let of_shard = move |there: &ShardState| {
        let store = &there.store;
        let damaged = store.damaged_ranges();
        let copy = |id| {
            Some(SurvivingReplica {
                epoch: store.last_epoch(id).ok()?,
                end: store.end_offset(id).ok()?,
                is_sound: !damaged.iter().any(|damage| damage.partition == id),
                log_start: store.log_start(id).ok()?,
            })
        };
        let mut copies = ids.iter().filter_map(|id| Some((*id, copy(*id)?))).collect();
        remains::add_stored(&mut copies, &store.stored_sets(), &there.topics.image());
        Vec::from_iter(copies)
    };
    of_all_shards(state, of_shard).await
}

/// Joins the lists of all shards.
pub(super) async fn of_all_shards<T: Send + 'static>(
    state: &ShardState,
    list: impl Fn(&ShardState) -> Vec<T> + Clone + Send + 'static,
) -> CallResult<Vec<T>> {
    let calls = state.links.iter().map(|link| {
        let list = list.clone();
        link.requests.call(MetadataVersion(0), async move |there: Rc<ShardState>| list(&there))
    });
    Ok(try_join_all(calls).await?.into_iter().flatten().collect())
}

/// Runs `work` on the shard that holds a partition, once that shard knows the freeze.
async fn at_holder<T: Send + 'static, F: Future<Output = CallResult<T>> + 'static>(
    state: &ShardState,
    freeze: MetadataVersion,
    id: Option<PartitionId>,
    work: impl FnOnce(Rc<ShardState>) -> F + Send + 'static,
) -> CallResult<T> {
    await_metadata(state, freeze).await?;
    let image = state.topics.image();
    let shards = state.links.len() as u16;
    let shard = id.and_then(|id| image.holding_shard(image.locate(id)?.2, state.node, shards)).ok_or_else(unfrozen)?;
    let in_time = async move |there: Rc<ShardState>| {
        let shard = there.shard.clone();
        let outcome = timeout_at(&shard, shard.now() + FREEZE_TIME_MAX, work(there)).await;
        outcome.unwrap_or_else(|_| Err(CallError::new(ErrorCode::RequestTimedOut, "timed out waiting for the records")))
    };
    state.link(shard).requests.call(freeze, in_time).await?
}

/// Returns the final ends of frozen partitions of one assignment that this shard leads (rule V2).
async fn end(state: &ShardState, freeze: MetadataVersion, ids: &[PartitionId]) -> CallResult<Vec<FrozenEnd>> {
    let not_leader =
        || CallError::new(ErrorCode::NotLeader, format!("node {} does not lead the partitions", state.node));
    let first = frozen(state, freeze, ids.iter().copied())?[0];
    if ids.iter().any(|id| state.topics.short_logs.contains(*id)) {
        return Err(not_leader());
    }
    let terms = if let Some(set) = first.set {
        let replica = state.replica(set).ok_or_else(not_leader)?;
        let barrier = |body: &mut Vec<u8>| {
            if !Mutation::NoFence.is_active() {
                write_barrier(first.partition_id, freeze, body);
            }
            Ok(())
        };
        let (term, ((), proposed)) =
            ({ replica.state().term() }, replica.propose(0, barrier).map_err(|_| not_leader())?);
        proposed.committed().await.map_err(|_| not_leader())?;
        // Followers that stay would learn of the commit only with the next heartbeat.
        replica.event(|replica| replica.ask_followers(state.shard.now().as_nanos() / 1_000_000));
        term.saturating_sub(ouzel_broker_core::replica::FIRST_TERM)
    } else if first.leader == Some(state.node) && state.topics.leaders().is_started {
        if !Mutation::DirectEndNotDurable.is_active() {
            state.store.flush().await.map_err(failed)?;
        }
        0
    } else {
        return Err(not_leader());
    };
    let end = |partition: Partition| {
        let epoch = LeaderEpoch(terms.saturating_add(partition.leader_epoch.0.into()).try_into().unwrap_or(u32::MAX));
        let is_of_assignment = (partition.set, partition.leader) == (first.set, first.leader);
        Some(FrozenEnd { extent: extent(&state.store, partition.partition_id).filter(|_| is_of_assignment)?, epoch })
    };
    frozen(state, freeze, ids.iter().copied())?.into_iter().map(end).collect::<Option<_>>().ok_or_else(not_leader)
}

/// Waits until this shard has frozen partitions on its disk, up to their ends (rule V3).
async fn arrive(state: &ShardState, freeze: MetadataVersion, extents: &[Extent]) -> CallResult<()> {
    let store = &state.store;
    let ids = || extents.iter().map(|extent| extent.partition);
    let partitions = frozen(state, freeze, ids())?;
    for &Extent { partition, end, .. } in extents.iter().filter(|extent| extent.end > Offset::ZERO) {
        store.wait_durable(partition, Offset(end.0 - 1)).await;
    }
    if !Mutation::LogStartStaysBehind.is_active() {
        let log_starts = extents.iter().map(|extent| (extent.partition, extent.from)).collect();
        raise_log_starts(store, log_starts).await.map_err(failed)?;
    }
    if !Mutation::ArrivalNotDurable.is_active() {
        store.flush().await.map_err(failed)?;
    }
    let image = state.topics.image();
    let id = |partition: &Partition| partition.partition_id;
    let is_new = |one: &&Partition| image.is_arriving(one, state.node) && !Mutation::OldGroupSnapshot.is_active();
    let new = partitions.iter().filter(is_new).map(id);
    remains::remove_group_snapshots(&state.shard.fs(), store, &image, new).await.map_err(failed)?;
    // A failure of this work after the cutover would stop the node.
    let target_slot = |one: &Partition| Some(image.target_slot(one, image.begun_move(one.partition_id)?.cause));
    let leaves_shard =
        |one: &&Partition| target_slot(one).is_some_and(|slot| slot % state.links.len() as u16 != state.index.0);
    store
        .prepare_shard_transfer(&Vec::from_iter(partitions.iter().filter(leaves_shard).map(id)))
        .await
        .map_err(failed)?;
    // A move to another slot keeps all copies, so their damage does not matter.
    let keeps_replicas = |id| image.begun_move(id).is_some_and(|moving| matches!(moving.cause, Cause::Cores { .. }));
    let damaged = store.damaged_ranges();
    let is_whole = |&Extent { partition, end, .. }: &Extent| {
        store.offsets(partition).is_ok_and(|own| own.high_watermark == end)
            && (keeps_replicas(partition) || !damaged.iter().any(|damage| damage.partition == partition))
    };
    frozen(state, freeze, ids())?;
    match extents.iter().find(|extent| !is_whole(extent)) {
        Some(extent) => Err(failed(format!("its replica of partition {} is damaged or incomplete", extent.partition))),
        None => Ok(()),
    }
}

/// Returns the partitions, if all still have this freeze.
fn frozen(
    state: &ShardState,
    freeze: MetadataVersion,
    ids: impl Iterator<Item = PartitionId>,
) -> CallResult<Vec<Partition>> {
    let image = state.topics.image();
    let partition =
        |id| image.locate(id).filter(|_| image.freeze(id) == Some(freeze)).map(|(.., partition)| *partition);
    ids.map(partition).collect::<Option<_>>().ok_or_else(unfrozen)
}

fn extent(store: &Store, partition: PartitionId) -> Option<Extent> {
    let offsets = store.offsets(partition).ok()?;
    Some(Extent { partition, from: offsets.log_start, end: offsets.high_watermark })
}

fn unfrozen() -> CallError {
    CallError::new(ErrorCode::NotLeader, "the partitions are no longer paused for the cutover")
}

fn failed(error: impl std::fmt::Display) -> CallError {
    CallError::new(ErrorCode::StorageError, error)
}
