//! Decides what to do at startup when recovery has found damaged journals. If a partition has other replicas, the local
//! one is marked as recovering and gets its records back from them (rule G17). If this was the only replica, the
//! records are gone, so the node refuses to start until the operator accepts the loss.
//!
//! These functions only adjust the result of recovery in memory, and do not touch the disk.

use std::collections::{BTreeMap, BTreeSet};

use ouzel_broker_core::limits::RESTORE_TERM_COUNT;
use ouzel_broker_core::metadata::internal::SCHEMAS_TOPIC;
use ouzel_broker_core::replica::{Loss, first_state, state_after_loss, state_of_sole_voter_after_loss};
use ouzel_broker_core::{Cause, MetadataImage, Partition, Phase, ReplicaSet};
use ouzel_protocol::mutation::Mutation;
use ouzel_protocol::{NodeId, Offset, ReplicaId, SetId};
use ouzel_storage::{CommittedStart, LossPolicy, RecoveryResult, StoredSet};

use crate::config::setup::ShardSetup;
use crate::node::identity::Origin;
use crate::shard::loss_batch::{TOPICS_WITH_COUNTERS, loss_batch};
use crate::startup::error::StartError;

/// Topics that an error names.
const NAMED_COUNT_MAX: usize = 10;
/// Offsets to skip before writing a loss record. A snapshot may include lost records, and the loss record must come
/// after the snapshot for a load to find it.
const LOST_RECORD_COUNT_MAX: u64 = 1 << 24;

/// Returns how recovery treats damage. In a cluster, [`give_up_lost_records`] decides afterwards.
pub(super) fn policy(setup: &ShardSetup, image: &MetadataImage) -> LossPolicy {
    match (image.members().is_empty(), setup.accept_loss) {
        (false, _) => LossPolicy::SetAside,
        (true, true) => LossPolicy::Accept,
        (true, false) => LossPolicy::Refuse,
    }
}

/// Logs every range that a partition without other replicas has lost, and skips these offsets so that no new record
/// reuses them (rule J10). A replicated partition stays short instead, and copies the records after its end. Returns
/// whether the operator has given up any records.
pub(super) fn give_up_lost_records(
    setup: &ShardSetup,
    image: &MetadataImage,
    recovered: &mut RecoveryResult,
) -> Result<bool, StartError> {
    let losses: BTreeMap<_, _> = recovered.report.lost.iter().map(|lost| (lost.partition, lost)).collect();
    // A frozen move may have made this replica the only one.
    let is_alone = |partition: &Partition| match image.move_of(partition.partition_id) {
        Some(moving) if moving.phase == Phase::Frozen && moving.nodes == [setup.node] => true,
        _ => partition.leader == Some(setup.node),
    };
    let alone = image.partitions().filter(|(.., partition)| is_alone(partition));
    let alone: Vec<_> = alone
        .filter_map(|(topic, index, partition)| {
            Some((topic.name.as_str(), index.0, *losses.get(&partition.partition_id)?))
        })
        .collect();
    if !alone.is_empty() && !setup.accept_loss {
        let topics = in_words(alone.iter().map(|(topic, ..)| *topic).collect());
        return Err(StartError::OnlyReplicaDamaged { path: setup.data_dir.clone(), topics });
    }
    for &(topic, partition, lost) in &alone {
        recovered.partitions.get_mut(&lost.partition).expect("a partition with a loss is recovered").skip_to(lost.end);
        let from = lost.from.0;
        let end = lost.end.0;
        if from < end {
            tracing::error!(
                topic,
                partition,
                from,
                end,
                "acknowledged records are being discarded: their offsets will not be reused"
            );
        }
        if !lost.is_end_known {
            tracing::error!(
                topic,
                partition,
                from = end,
                "records may be lost: if the damaged commits contained any from this offset on, their offsets will be \
                 reused"
            );
        }
    }
    Ok(!alone.is_empty())
}

/// Lets a log begin at the end of its tier if it ends before, and no other replica is sure to have the records in
/// between (rule B7).
pub(super) fn skip_tiered_offsets(node: NodeId, image: &MetadataImage, origin: Origin, recovered: &mut RecoveryResult) {
    let is_alone = |id| image.locate(id).is_some_and(|(.., partition)| partition.leader == Some(node));
    for (id, tier) in image.tiers().filter(|_| !Mutation::LogEndsBelowTier.is_active()) {
        if let Some(copy) = recovered.partitions.get_mut(&id).filter(|copy| copy.end_offset < tier.end)
            && (is_alone(id) || origin == Origin::Restored)
        {
            copy.skip_to(tier.end);
            copy.log_start = tier.end;
        }
    }
}

/// Keeps counters from returning that lost records may have had. After a restore, the replicas skip terms. An only
/// replica of a topic with counters gets the loss record if it may have lost its end (rules X13 and R3).
pub(super) fn advance_counters(node: NodeId, image: &MetadataImage, origin: Origin, recovered: &mut RecoveryResult) {
    let restored = recovered.sets.values_mut().filter(|_| origin == Origin::Restored);
    for state in restored.filter_map(|stored| stored.state.as_mut()) {
        // An interrupted restore must not skip twice, or the other replicas would refuse the term (rule G26).
        state.term = state.term.max(state.recovery.unwrap_or_default().term + RESTORE_TERM_COUNT);
    }

    for topic in TOPICS_WITH_COUNTERS.into_iter().filter_map(|name| image.topic_named(name)) {
        for id in topic.partitions.iter().filter(|one| one.leader == Some(node)).map(|one| one.partition_id) {
            let has_lost = origin != Origin::Own || recovered.report.lost.iter().any(|lost| lost.partition == id);
            if let Some(copy) = recovered.partitions.get_mut(&id)
                && has_lost
                && (copy.end_offset > Offset::ZERO || topic.name == SCHEMAS_TOPIC)
            {
                copy.skip_to(Offset(copy.end_offset.0 + LOST_RECORD_COUNT_MAX));
                let (header, batch) = loss_batch(&topic.name, copy.end_offset, copy.leader_epoch);
                copy.push(&header, &batch);
            }
        }
    }
}

fn in_words(topics: BTreeSet<&str>) -> String {
    let named = topics.iter().copied().take(NAMED_COUNT_MAX).collect::<Vec<_>>().join(", ");
    match topics.len().saturating_sub(NAMED_COUNT_MAX) {
        0 => named,
        more => format!("{named} and {more} more"),
    }
}

/// Marks as recovering every replica of `node` that may have lost writes since the start `last`. The first checkpoints
/// of this start store these marks, before the evidence goes with the old journals.
pub(super) fn mark_replicas_recovering(
    node: NodeId,
    image: &MetadataImage,
    last: CommittedStart,
    origin: Origin,
    recovered: &mut RecoveryResult,
) {
    let Some(id) = image.members().get(&node).map(|member| member.id) else { return };
    if origin == Origin::Restored && image.plan(SetId::METADATA).learners.contains(&id) {
        // The voters' backups may be missing this learner's last entries. All nodes have already installed their
        // effects.
        recovered.sets.remove(&SetId::METADATA);
    }
    let short = sets_with_lost_records(image, recovered);
    let is_old_image =
        origin == Origin::Restored || image.node(node).is_some_and(|known| known.incarnation > last.incarnation);
    for (set_id, set) in image.sets().filter(|(_, set)| set.nodes.contains(&node)) {
        let damage = recovered.report.damaged.get(&set.shard(last.shards).0);
        let has_hole = short.contains(&set_id)
            || damage.is_some_and(|damage| !damage.is_end_of(set_id))
            || recovered.sets.get(&set_id).is_some_and(|stored| !stored.is_complete());
        let is_old_journal = is_outgrown(id, image, (set_id, set), recovered.sets.get(&set_id));
        let loss = match has_hole {
            false if damage.is_none() && !is_old_image && !is_old_journal => continue,
            false => Loss::LastWrites,
            // The metadata log has the effects of this set, and is checked apart from the journal.
            true if set_id == SetId::METADATA => Loss::Entries,
            true => Loss::Effects,
        };
        let stored = recovered.sets.entry(set_id).or_default();
        let last_entry = stored.last_entry();
        let state = stored.state.take().unwrap_or_else(|| first_state(id, &set.bootstrap_nodes));
        if image.plan(set_id).voters == [id] {
            *stored = StoredSet { state: Some(state_of_sole_voter_after_loss(id, state)), ..StoredSet::default() };
            continue;
        }
        stored.state = Some(state_after_loss(loss, state, last_entry));
        stored.entries.retain(|_, _| loss == Loss::LastWrites);
    }
}

/// Returns whether a bootstrap node is the only voter by its journal, although the other voters have started. Zeroes
/// may have replaced the end of that journal, and the bootstrap node would then lead without them.
fn is_outgrown(
    id: ReplicaId,
    image: &MetadataImage,
    (set_id, set): (SetId, &ReplicaSet),
    stored: Option<&StoredSet>,
) -> bool {
    let state = stored.and_then(|stored| stored.state.as_ref());
    let planned = image.plan(set_id).voters;
    *state.map_or(&set.bootstrap_nodes, |state| &state.members.voters) == [id]
        && planned.len() > 1
        && planned.iter().all(|voter| image.node(voter.node()).is_some())
}

fn sets_with_lost_records(image: &MetadataImage, recovered: &RecoveryResult) -> BTreeSet<SetId> {
    // Around a shard transfer, the records are in the journal of another shard than that of their set.
    let changes_shard = |id| {
        image.locate(id).is_some_and(|(.., partition)| partition.ownership_epoch > 0)
            || image.begun_move(id).is_some_and(|moving| matches!(moving.cause, Cause::Cores { .. }))
    };
    let lost = recovered.report.lost.iter();
    let lost = lost.filter(|lost| lost.from < lost.end || (!lost.is_end_known && changes_shard(lost.partition)));
    let lost: BTreeSet<_> = lost.map(|lost| lost.partition).collect();
    let short = image.partitions().filter(|(.., partition)| lost.contains(&partition.partition_id));
    let target = |partition: &Partition| image.move_of(partition.partition_id)?.set;
    short.flat_map(|(.., partition)| partition.set.into_iter().chain(target(partition))).collect()
}
