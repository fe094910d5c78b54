//! Repairs the damaged segments of this shard from other replicas, one at a time. `storage/src/repair.rs` rewrites
//! them. Does nothing while no damage is known. Lives on every shard of a cluster.
//!
//! Records are given up only if every other replica says that it lacks them too, and if the operator has accepted their
//! loss (rule G20). Otherwise the repair is tried again for ever.

pub(crate) mod others;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::select;
use ouzel_broker_core::{Partition, Topic};
use ouzel_protocol::mutation::Mutation;
use ouzel_protocol::peer::{Extent, RepairRequest};
use ouzel_protocol::{Offset, PartitionId, PartitionIndex};
use ouzel_storage::{DamagedRange, ProvenRange, RepairOutcome, StorageError};

use crate::cluster::member::Member;
use crate::cluster::moves::copier;
use crate::shard::remains::remove_group_snapshots;
use crate::shard::state::ShardState;

use others::Found;

/// The pause after a round that has left damage. It doubles while no round repairs anything.
const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(5);
/// Time after which the log repeats that a repair cannot end.
const REPORT_EVERY: Duration = Duration::from_secs(60);
/// Longest wait for the response of another replica. The largest batch must pass a slow link in that time.
const COPY_WAIT: Duration = Duration::from_secs(60);
const COPY_BYTES: usize = 1024 * 1024;

/// A partition with damage that has copies on other nodes.
struct Patient {
    topic: Arc<Topic>,
    index: PartitionIndex,
    partition: Partition,
}

/// The reasons why a repair has not ended.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Obstacle {
    NoResponse,
    NoCopy,
    Disk,
}

/// The obstacles that were logged recently.
type Reported = BTreeSet<(PartitionId, Obstacle)>;

/// Repairs segments until the broker stops.
pub(super) async fn run(member: Rc<Member>) {
    let state = &member.state;
    let mut pause = PAUSE_MIN;
    let mut reported = Reported::new();
    let mut reported_since = state.shard.now();
    while !state.stopping.is_set() {
        let damaged = state.store.damaged_ranges();
        let patients = patients(state, &damaged);
        if patients.is_empty() {
            select(pin!(state.store.damage_changed()), pin!(state.stopping.wait())).await;
            pause = PAUSE_MIN;
            continue;
        }
        if state.shard.now() > reported_since + REPORT_EVERY {
            (reported, reported_since) = (Reported::new(), state.shard.now());
        }
        for damage in &damaged {
            // A repair needs space before it frees any. Consumers get the records of other replicas meanwhile.
            if let Some(patient) = patients.get(&damage.partition).filter(|_| !state.store.refuses_appends())
                && repair(&member, patient, damage, &mut reported).await
            {
                pause = PAUSE_MIN;
            }
        }
        state.stops_within(pause).await;
        pause = (2 * pause).min(PAUSE_MAX);
    }
}

/// Returns the damaged partitions that have other replicas.
fn patients(state: &ShardState, damaged: &[DamagedRange]) -> BTreeMap<PartitionId, Patient> {
    let ids: BTreeSet<_> = damaged.iter().map(|damage| damage.partition).collect();
    if ids.is_empty() {
        return BTreeMap::new();
    }
    let image = state.topics.image();
    let concerned = image.partitions().filter(|(_, _, partition)| ids.contains(&partition.partition_id));
    concerned
        .filter(|(_, _, partition)| partition.set.is_some() || image.is_arriving(partition, state.node))
        .map(|(topic, index, partition)| {
            (partition.partition_id, Patient { topic: Arc::clone(topic), index, partition: *partition })
        })
        .collect()
}

/// Asks the other replicas. The new copy of a move has none yet, so it asks its sources, and gives no records up.
async fn ask(member: &Rc<Member>, partition: &Partition, request: RepairRequest) -> Found {
    let state = &member.state;
    let image = state.topics.image();
    if let Some(set) = partition.set.filter(|_| !image.is_arriving(partition, state.node)) {
        return others::ask(state, set, request, COPY_WAIT).await;
    }
    let links = Vec::from_iter(copier::sources(member, &image, partition).into_iter().map(|source| source.link));
    others::ask_in_turn(state, &links, request, COPY_WAIT).await.map_or(Found::NotYet, Found::Proven)
}

/// Tries to repair one segment, and logs the outcome. Returns whether it has succeeded.
async fn repair(member: &Rc<Member>, patient: &Patient, damage: &DamagedRange, reported: &mut Reported) -> bool {
    let state = &member.state;
    let id = damage.partition;
    // The ends of the ranges that all replicas lack, by their first offsets.
    let lost = RefCell::new(BTreeMap::new());
    let copy = async |Range { start: from, end }: Range<Offset>| {
        let request = RepairRequest { bytes_max: COPY_BYTES, extent: Extent { partition: id, from, end } };
        match ask(member, &patient.partition, request).await {
            Found::Proven(proven) => {
                // The other replica may have removed tombstones that a snapshot of this node needs.
                let image = state.topics.image();
                let removed =
                    remove_group_snapshots(&state.shard.fs(), &state.store, &image, std::iter::once(id)).await;
                removed.inspect_err(|error| tracing::warn!(%error, "a snapshot was not removed")).ok().map(|()| proven)
            }
            Found::Nowhere { end } => {
                lost.borrow_mut().insert(from, end);
                patient.topic.config.rules().accepts_loss.then(|| ProvenRange { batches: Bytes::new(), end })
            }
            Found::NotYet => {
                Mutation::RepairWithoutCopy.is_active().then(|| ProvenRange { batches: Bytes::new(), end })
            }
        }
    };
    let outcome = state.store.repair(damage, copy).await;
    let lost = lost.take();
    let shard = state.index.0;
    let topic = &patient.topic.name;
    let partition = patient.index.0;
    match outcome {
        Ok(RepairOutcome::Repaired { copied_bytes }) => {
            for (Offset(from), Offset(end)) in lost {
                tracing::error!(shard, %topic, partition, from, end, "records are given up: no replica had a sound copy");
            }
            let from = damage.offsets.start.0;
            let end = damage.offsets.end.0;
            tracing::info!(shard, %topic, partition, from, end, copied_bytes, "a damaged segment was repaired");
            return true;
        }
        Ok(RepairOutcome::Lacking(Range { start: Offset(from), end: Offset(end) })) => match lost.get(&Offset(from)) {
            Some(Offset(end)) if reported.insert((id, Obstacle::NoCopy)) => {
                let remedy = format!("ouzel topic alter {topic} --config ouzel.accept.loss=true");
                tracing::error!(shard, %topic, partition, from, end, %remedy,
                    "no replica has a sound copy of these records: the repair keeps trying until they are given up");
            }
            None if reported.insert((id, Obstacle::NoResponse)) => {
                tracing::warn!(shard, %topic, partition, from, end, "a repair waits for a replica with a sound copy");
            }
            _ => {}
        },
        Ok(RepairOutcome::Overtaken) | Err(StorageError::UnknownPartition { .. } | StorageError::Closing) => {}
        Err(error) if reported.insert((id, Obstacle::Disk)) => {
            tracing::error!(shard, %topic, partition, %error, "a repair has failed, and will be tried again");
        }
        Err(_) => {}
    }
    false
}
