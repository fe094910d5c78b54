//! Repairs the damaged segments of this shard from other replicas, one at a time. `storage/src/repair.rs` rewrites
//! them. Does nothing while no damage is known. Lives on every shard, also of a single node.
//!
//! Records are given up only if every other replica lacks them too, and if the operator has accepted their loss
//! (rule G20). Otherwise the repair is tried again for ever, and the status names its obstacle.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::mem::discriminant;
use std::ops::Range;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::select;
use ouzel_broker_core::Topic;
use ouzel_broker_core::metadata::internal::TRANSACTIONS_TOPIC;
use ouzel_protocol::mutation::Mutation;
use ouzel_protocol::native::Finding;
use ouzel_protocol::peer::{Extent, RepairRequest};
use ouzel_protocol::{NodeId, Offset, PartitionId, PartitionIndex};
use ouzel_storage::{DamagedRange, ProvenRange, RepairOutcome, StorageError};

use crate::cluster::member::ShardPeers;
use crate::peers::call::PeerCall;
use crate::peers::calls::GetIntactBatches;
use crate::services::moves::copier;
use crate::shard::loss_batch::loss_batch;
use crate::shard::remains::remove_group_snapshots;
use crate::shard::state::ShardState;

use crate::partitions::replica_reads::{self, Found};

/// The pause after a round that has left damage. It doubles while no round repairs anything.
const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(5);
/// Time after which the log repeats that a repair cannot end.
const REPORT_EVERY: Duration = Duration::from_secs(60);
const COPY_BYTES: usize = 1024 * 1024;

/// A partition with damage.
#[derive(Clone, Copy)]
struct DamagedPartition<'a> {
    topic: &'a Topic,
    index: PartitionIndex,
}

/// The reason why a repair has not ended.
enum StopReason {
    NoResponse(Range<Offset>),
    NoCopy(Range<Offset>),
    /// No other node has a replica to ask for, so nothing was tried.
    OnlyReplica(Range<Offset>),
    DiskFull,
    Disk(StorageError),
}

/// Repairs segments until the broker stops. A single node is no `member` of a cluster.
pub(crate) async fn run(state: Rc<ShardState>, member: Option<Rc<ShardPeers>>) {
    let mut pause = PAUSE_MIN;
    let mut logged = BTreeMap::new();
    let mut logged_since = state.shard.now();
    while !state.stopping.is_set() {
        let damaged = state.store.damaged_ranges();
        if damaged.is_empty() {
            state.repair_waits.take();
            select(pin!(state.store.damage_changed()), pin!(state.stopping.wait())).await;
            pause = PAUSE_MIN;
            continue;
        }
        if state.shard.now() > logged_since + REPORT_EVERY {
            (logged, logged_since) = (BTreeMap::new(), state.shard.now());
        }

        let mut waits = BTreeMap::new();
        for damage in &damaged {
            let id = damage.partition;
            let image = state.topics.image();
            let Some((topic, index, _)) = image.locate(id) else { continue };
            let partition = DamagedPartition { topic, index };
            match repair(&state, member.as_ref(), partition, damage).await {
                Ok(true) => pause = PAUSE_MIN,
                Err(obstacle) if !waits.contains_key(&id) => {
                    if logged.insert(id, discriminant(&obstacle)) != Some(discriminant(&obstacle)) {
                        obstacle.log(&state, partition);
                    }
                    waits.insert(id, obstacle.finding(state.node, partition));
                }
                Ok(false) | Err(_) => {}
            }
        }
        state.repair_waits.replace(waits);
        state.stops_within(pause).await;
        pause = (2 * pause).min(PAUSE_MAX);
    }
}

/// Tries to repair one segment. Returns `false` if the log has changed meanwhile.
async fn repair(
    state: &ShardState,
    member: Option<&Rc<ShardPeers>>,
    DamagedPartition { topic, index }: DamagedPartition<'_>,
    damage: &DamagedRange,
) -> Result<bool, StopReason> {
    let id = damage.partition;
    let accepts_loss = topic.config.rules().accepts_loss;
    if !accepts_loss && has_one_replica(state, id) {
        return Err(StopReason::OnlyReplica(damage.offsets.clone()));
    }
    // A repair needs space before it frees any. Consumers get the records of other replicas meanwhile.
    if state.store.refuses_appends() {
        return Err(StopReason::DiskFull);
    }

    // The ends of the ranges that all replicas lack, by their first offsets.
    let lost = RefCell::new(BTreeMap::new());
    let copy = async |Range { start: from, end }: Range<Offset>| {
        let found = match member {
            Some(member) => ask(member, Extent { partition: id, from, end }).await,
            None => Found::Nowhere { end },
        };
        match found {
            Found::Proven(proven) => {
                // The other replica may have removed tombstones that a snapshot of this node needs.
                let image = state.topics.image();
                let removed =
                    remove_group_snapshots(&state.shard.fs(), &state.store, &image, std::iter::once(id)).await;
                removed.inspect_err(|error| tracing::warn!(%error, "could not remove a snapshot")).ok().map(|()| proven)
            }
            Found::Nowhere { end } => {
                lost.borrow_mut().insert(from, end);
                if !accepts_loss {
                    return None;
                }
                Some(ProvenRange { batches: in_place_of_lost(state, topic, id, from).await, end })
            }
            Found::NotYet => {
                Mutation::RepairWithoutCopy.is_active().then(|| ProvenRange { batches: Bytes::new(), end })
            }
        }
    };
    let outcome = state.store.repair(damage, copy).await;

    let lost = lost.take();
    match outcome {
        Ok(RepairOutcome::Repaired { copied_bytes }) => {
            let shard = state.index.0;
            let topic = &topic.name;
            let partition = index.0;
            for (Offset(from), Offset(end)) in lost {
                tracing::error!(shard, %topic, partition, from, end, "giving up on records: no intact replica exists");
            }
            let from = damage.offsets.start.0;
            let end = damage.offsets.end.0;
            tracing::info!(shard, %topic, partition, from, end, copied_bytes, "a damaged segment was repaired");
            Ok(true)
        }
        Ok(RepairOutcome::Lacking(offsets)) => Err(match lost.get(&offsets.start) {
            Some(end) => StopReason::NoCopy(offsets.start..*end),
            None => StopReason::NoResponse(offsets),
        }),
        Ok(RepairOutcome::Overtaken) | Err(StorageError::UnknownPartition { .. } | StorageError::Closing) => Ok(false),
        Err(error) => Err(StopReason::Disk(error)),
    }
}

/// Returns the batches that replace records which are given up. Only transactional ids need one (rule X13).
async fn in_place_of_lost(state: &ShardState, topic: &Topic, id: PartitionId, from: Offset) -> Bytes {
    let Some(before) = from.0.checked_sub(1).filter(|_| topic.name == TRANSACTIONS_TOPIC) else { return Bytes::new() };
    let epoch = state.store.epoch_at(id, Offset(before)).await.ok().flatten();
    loss_batch(from, epoch.unwrap_or_default()).1.into()
}

fn has_one_replica(state: &ShardState, id: PartitionId) -> bool {
    let image = state.topics.image();
    image.begun_move(id).is_none() && image.locate(id).is_some_and(|(.., partition)| partition.set.is_none())
}

/// Asks the other replicas, and then the new nodes of a move, which may have copied the records before their damage.
/// A new node itself asks its sources, and gives no records up.
async fn ask(member: &Rc<ShardPeers>, extent: Extent) -> Found {
    let state = &member.state;
    let image = state.topics.image();
    let request = |end| RepairRequest { bytes_max: COPY_BYTES, extent: Extent { end, ..extent } };
    let Some((.., partition)) = image.locate(extent.partition) else { return Found::NotYet };
    if !image.replicas(partition).contains(&state.node) {
        let sources = copier::sources(member, &image, partition);
        let copied =
            replica_reads::ask_in_turn(state, &sources, request(extent.end), GetIntactBatches::TIME_LIMIT).await;
        return copied.map_or(Found::NotYet, Found::Proven);
    }

    let found = match partition.set {
        Some(set) => replica_reads::ask(state, set, request(extent.end), GetIntactBatches::TIME_LIMIT).await,
        None if state.topics.leaders().is_started => Found::Nowhere { end: extent.end },
        // Newer metadata may have further replicas.
        None => Found::NotYet,
    };
    let Found::Nowhere { end } = found else { return found };
    let arriving = image.assigned(partition).filter(|node| image.is_arriving(partition, *node));
    let peers: Option<Vec<_>> = arriving.map(|node| copier::holder(member, &image, partition, node)).collect();
    let Some(peers) = peers else { return Found::NotYet };
    replica_reads::ask_all(state, &peers, request(end), GetIntactBatches::TIME_LIMIT).await
}

impl StopReason {
    fn log(&self, state: &ShardState, damaged: DamagedPartition<'_>) {
        let shard = state.index.0;
        let topic = &damaged.topic.name;
        let partition = damaged.index.0;
        match self {
            Self::NoResponse(Range { start: Offset(from), end: Offset(end) }) => {
                tracing::warn!(shard, %topic, partition, from, end, "repair is waiting for an intact replica");
            }
            Self::NoCopy(Range { start: Offset(from), end: Offset(end) }) => {
                tracing::error!(shard, %topic, partition, from, end, remedy = %remedy(topic),
                    "no node has an intact replica of these records: the repair will keep retrying until you accept \
                     the loss");
            }
            Self::Disk(error) => {
                tracing::error!(shard, %topic, partition, %error, "repair failed; will retry");
            }
            // The store has logged these.
            Self::OnlyReplica(_) | Self::DiskFull => {}
        }
    }

    /// Returns the warning for the status.
    fn finding(&self, node: NodeId, DamagedPartition { topic, index }: DamagedPartition<'_>) -> Finding {
        let (reason, advice) = match self {
            Self::NoResponse(offsets) => (
                format!("a node that may have offset {} is not sending it", offsets.start),
                "start the nodes that are down, or run `ouzel cluster remove` for those that are lost".to_owned(),
            ),
            Self::NoCopy(offsets) | Self::OnlyReplica(offsets) => (
                format!("no node has an intact replica of offset {}", offsets.start),
                format!("to discard the damaged batches, run `{}`", remedy(&topic.name)),
            ),
            Self::DiskFull => {
                ("its disk is full".to_owned(), "a repair needs enough free space for one segment".to_owned())
            }
            Self::Disk(error) => (error.to_string(), "check the disk; the repair will be retried".to_owned()),
        };
        Finding { what: format!("node {node} cannot repair partition {index} of {}: {reason}", topic.name), advice }
    }
}

fn remedy(topic: &str) -> String {
    format!("ouzel topic alter {topic} --config ouzel.accept.loss=true")
}
