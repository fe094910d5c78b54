//! Repairs the damaged segments of a shard, one at a time, with records from other replicas. This file finds the
//! records, and `storage/src/repair.rs` rewrites the segment. The service also runs on a single node.
//!
//! Records are only given up if no other replica has them either and the operator has accepted their loss (rule G20).
//! Otherwise the repair is retried forever, and the status explains what it is waiting for.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::mem::{Discriminant, discriminant};
use std::ops::Range;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::select;
use ouzel_broker_core::Topic;
use ouzel_broker_core::metadata::internal::{SCHEMAS_TOPIC, TRANSACTIONS_TOPIC};
use ouzel_protocol::mutation::Mutation;
use ouzel_protocol::native::Finding;
use ouzel_protocol::peer::{Extent, RepairRequest};
use ouzel_protocol::{NodeId, Offset, PartitionId, PartitionIndex};
use ouzel_storage::{DamagedRange, ProvenRange, RepairOutcome, StorageError};

use crate::cluster::member::ShardPeers;
use crate::partitions::replica_reads::{self, Found};
use crate::peers::call::PeerCall;
use crate::peers::calls::GetIntactBatches;
use crate::services::moves::copier;
use crate::shard::loss_batch::loss_batch;
use crate::shard::remains::remove_group_snapshots;
use crate::shard::report::{ShardReport, WARNING_COUNT_MAX};
use crate::shard::state::ShardState;

/// The pause between two rounds. It doubles for as long as no round repairs anything.
const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(5);
/// How often the log repeats that a repair is stuck.
const LOG_INTERVAL: Duration = Duration::from_secs(60);
/// The most bytes that one request asks another replica for.
const COPY_BYTES: usize = 1024 * 1024;

/// The service that repairs damaged segments.
pub(crate) struct Repair {
    state: Rc<ShardState>,
    /// `None` on a single node, which has nobody to copy from.
    member: Option<Rc<ShardPeers>>,
    /// A warning for each partition that the last round could not repair.
    warnings: RefCell<BTreeMap<PartitionId, Finding>>,
}

#[derive(Clone, Copy)]
struct DamagedPartition<'a> {
    id: PartitionId,
    topic: &'a Topic,
    index: PartitionIndex,
}

/// The reason why a repair is stuck.
enum StopReason {
    NoResponse(Range<Offset>),
    NoCopy(Range<Offset>),
    /// There is no other replica to ask, so nothing was tried.
    OnlyReplica(Range<Offset>),
    DiskFull,
    Disk(StorageError),
}

/// The kind of reason that was last logged for each partition.
type LoggedReasons = BTreeMap<PartitionId, Discriminant<StopReason>>;
/// The ranges that no replica has, as a map from the first offset to the end.
type LostRanges = BTreeMap<Offset, Offset>;

impl Repair {
    /// Starts the task that repairs segments. It is never cancelled, but ends by itself when the broker stops.
    pub(crate) fn start(state: &Rc<ShardState>, member: Option<&Rc<ShardPeers>>) -> Rc<Self> {
        let repair = Rc::new(Self { state: Rc::clone(state), member: member.cloned(), warnings: RefCell::default() });
        state.shard.spawn(Rc::clone(&repair).run());
        repair
    }

    /// Adds warnings about the partitions that are still damaged because their repair is stuck.
    pub(crate) fn report(&self, report: &mut ShardReport) {
        let damaged: BTreeSet<_> = self.state.store.damaged_ranges().iter().map(|damage| damage.partition).collect();
        let warnings = self.warnings.borrow();
        report.warnings.extend(damaged.iter().filter_map(|id| warnings.get(id)).take(WARNING_COUNT_MAX).cloned());
    }

    async fn run(self: Rc<Self>) {
        let state = &self.state;
        let mut pause = PAUSE_MIN;
        let mut logged = LoggedReasons::new();
        let mut logged_since = state.shard.now();
        while !state.stopping.is_set() {
            let damaged = state.store.damaged_ranges();
            if damaged.is_empty() {
                self.warnings.take();
                select(pin!(state.store.damage_changed()), pin!(state.stopping.wait())).await;
                pause = PAUSE_MIN;
                continue;
            }

            if state.shard.now() > logged_since + LOG_INTERVAL {
                logged.clear();
                logged_since = state.shard.now();
            }
            if self.run_round(&damaged, &mut logged).await {
                pause = PAUSE_MIN;
            }

            state.stops_within(pause).await;
            pause = (2 * pause).min(PAUSE_MAX);
        }
    }

    /// Tries to repair each damaged segment once. Returns whether any of them was repaired.
    async fn run_round(&self, damaged: &[DamagedRange], logged: &mut LoggedReasons) -> bool {
        let state = &self.state;
        let mut has_repaired = false;
        let mut warnings = BTreeMap::new();
        for damage in damaged {
            let id = damage.partition;
            let image = state.topics.image();
            let Some((topic, index, _)) = image.locate(id) else { continue };
            let partition = DamagedPartition { id, topic, index };

            match self.repair_segment(partition, damage).await {
                Ok(is_repaired) => has_repaired |= is_repaired,
                Err(reason) if !warnings.contains_key(&id) => {
                    if logged.insert(id, discriminant(&reason)) != Some(discriminant(&reason)) {
                        reason.log(state, partition);
                    }
                    warnings.insert(id, reason.finding(state.node, partition));
                }
                Err(_) => {}
            }
        }

        self.warnings.replace(warnings);
        has_repaired
    }

    /// Tries to repair one segment. Returns `false` if the log has changed in the meantime.
    async fn repair_segment(&self, damaged: DamagedPartition<'_>, damage: &DamagedRange) -> Result<bool, StopReason> {
        let state = &self.state;
        if !damaged.accepts_loss() && self.has_one_replica(damaged.id) {
            return Err(StopReason::OnlyReplica(damage.offsets.clone()));
        }
        // A repair needs space before it frees any. Until then, consumers get the records from other replicas.
        if state.store.refuses_appends() {
            return Err(StopReason::DiskFull);
        }

        let lost = RefCell::new(LostRanges::new());
        let outcome = state.store.repair(damage, async |offsets| self.replacement(damaged, offsets, &lost).await).await;
        let lost = lost.take();

        match outcome {
            Ok(RepairOutcome::Repaired { copied_bytes }) => {
                let shard = state.index.0;
                let topic = &damaged.topic.name;
                let partition = damaged.index.0;
                for (Offset(from), Offset(end)) in lost {
                    tracing::error!(
                        shard, %topic, partition, from, end,
                        "giving up on records: no intact replica exists"
                    );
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
            Ok(RepairOutcome::Overtaken) | Err(StorageError::UnknownPartition { .. } | StorageError::Closing) => {
                Ok(false)
            }
            Err(error) => Err(StopReason::Disk(error)),
        }
    }

    /// Returns the batches that replace damaged offsets, or `None` if the repair has to wait. Offsets that no replica
    /// has are added to `lost`.
    async fn replacement(
        &self,
        damaged: DamagedPartition<'_>,
        offsets: Range<Offset>,
        lost: &RefCell<LostRanges>,
    ) -> Option<ProvenRange> {
        let state = &self.state;
        let Range { start: from, end } = offsets;

        match self.ask_other_nodes(Extent { partition: damaged.id, from, end }).await {
            Found::Proven(proven) => {
                // The other replica may have removed tombstones that a snapshot on this node relies on.
                let image = state.topics.image();
                let ids = std::iter::once(damaged.id);
                if let Err(error) = remove_group_snapshots(&state.shard.fs(), &state.store, &image, ids).await {
                    tracing::warn!(%error, "could not remove a snapshot");
                    return None;
                }
                Some(proven)
            }
            Found::Nowhere { end } => {
                lost.borrow_mut().insert(from, end);
                if !damaged.accepts_loss() {
                    return None;
                }
                Some(ProvenRange { batches: self.loss_marker(damaged, from).await, end })
            }
            Found::NotYet => {
                Mutation::RepairWithoutCopy.is_active().then(|| ProvenRange { batches: Bytes::new(), end })
            }
        }
    }

    /// Returns the batch that stands in for records which are given up. It is empty except in the logs of
    /// transactions and schemas, whose readers have to know about the loss (rules X13 and R3).
    async fn loss_marker(&self, damaged: DamagedPartition<'_>, from: Offset) -> Bytes {
        let topic = damaged.topic.name.as_str();
        let epoch = match (topic, from.0.checked_sub(1)) {
            (TRANSACTIONS_TOPIC | SCHEMAS_TOPIC, Some(previous)) => {
                self.state.store.epoch_at(damaged.id, Offset(previous)).await.ok().flatten()
            }
            (SCHEMAS_TOPIC, None) => None,
            _ => return Bytes::new(),
        };
        let (_, batch) = loss_batch(topic, from, epoch.unwrap_or_default());
        batch.into()
    }

    fn has_one_replica(&self, id: PartitionId) -> bool {
        let image = self.state.topics.image();
        image.begun_move(id).is_none() && image.locate(id).is_some_and(|(.., partition)| partition.set.is_none())
    }

    /// Asks the other replicas for records, and then the targets of a running move, which may have copied the records
    /// before they were damaged.
    async fn ask_other_nodes(&self, extent: Extent) -> Found {
        let state = &self.state;
        let Some(member) = &self.member else { return Found::Nowhere { end: extent.end } };
        let image = state.topics.image();
        let Some((.., partition)) = image.locate(extent.partition) else { return Found::NotYet };
        let request = RepairRequest { bytes_max: COPY_BYTES, extent };
        let wait = GetIntactBatches::TIME_LIMIT;

        // If this node is itself the target of a move, it asks its sources and never gives records up.
        if !image.replicas(partition).contains(&state.node) {
            let sources = copier::sources(member, &image, partition);
            let copied = replica_reads::ask_in_turn(state, &sources, request, wait).await;
            return copied.map_or(Found::NotYet, Found::Proven);
        }

        let found = match partition.set {
            Some(set) => replica_reads::ask(state, set, request, wait).await,
            None if state.topics.leaders().is_started => Found::Nowhere { end: extent.end },
            // Newer metadata may list more replicas.
            None => Found::NotYet,
        };
        let Found::Nowhere { end } = found else { return found };

        let mut targets = Vec::new();
        for node in image.assigned(partition).filter(|node| image.is_arriving(partition, *node)) {
            let Some(peer) = copier::connect_to_holder(member, &image, partition, node) else { return Found::NotYet };
            targets.push(peer);
        }
        let request = RepairRequest { bytes_max: COPY_BYTES, extent: Extent { end, ..extent } };
        replica_reads::ask_all(state, &targets, request, wait).await
    }
}

impl DamagedPartition<'_> {
    fn accepts_loss(self) -> bool {
        self.topic.config.rules().accepts_loss
    }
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
            // The store has already logged these.
            Self::OnlyReplica(_) | Self::DiskFull => {}
        }
    }

    /// Returns the warning for the status.
    fn finding(&self, node: NodeId, damaged: DamagedPartition<'_>) -> Finding {
        let DamagedPartition { topic, index, .. } = damaged;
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
