//! Commands that change the metadata. Owns their fields, and their bytes on the way to the leader of the metadata.
//! Their rules are in `propose.rs`.

use ouzel_protocol::holders::Holder;
use ouzel_protocol::native::{MIRROR_TOPIC_COUNT_MAX, MirrorChange, OffsetGap};
use ouzel_protocol::{
    ClusterId, FeatureLevel, Incarnation, LeaderEpoch, MetadataVersion, NodeId, PartitionId, ReplicaId, SetId, TopicId,
    choices,
};

use super::batch_limits::BatchLimits;
use super::cluster::Registration;
use super::owner_id::OwnerId;
use super::{
    Cause, Decommission, FinalOffset, MetadataImage, ReplicaAssignment, RestoreStart, TierChange, internal,
    mirror_problems, setting_levels,
};
use crate::ClusterKey;
use crate::access::AccessChange;
use crate::limits::{
    ENTRY_RECORD_COUNT_MAX, MIRROR_PROBLEM_COUNT_MAX, MOVE_COUNT_MAX, NODE_COUNT_MAX, TOPIC_PARTITION_COUNT_MAX,
};

/// A request to change the metadata. The caller supplies newly drawn ids and facts about its host. In `configs`, `None`
/// returns a setting to its default. A `holder` is the client that is charged for what the command adds to a shared
/// table. Callers pass [`Holder::UNKNOWN`], and [`Command::charged_to`] fills it in.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names of the fields suffice")]
pub enum Command {
    /// Creates a topic. 0 partitions or replicas stand for the default. `configs` differ from the defaults.
    CreateTopic {
        name: String,
        topic_id: TopicId,
        partitions: u32,
        replication_factor: u16,
        configs: Vec<(String, String)>,
        holder: Holder,
    },
    /// Creates a topic as [`Command::CreateTopic`] does, but hides it from clients until its restore is finished. If
    /// the topic is being restored from the same source already, that restore continues.
    BeginRestore {
        name: String,
        topic_id: TopicId,
        partitions: u32,
        replication_factor: u16,
        configs: Vec<(String, String)>,
        holder: Holder,
        start: RestoreStart,
    },
    /// Makes a restored topic visible.
    FinishRestore { topic_id: TopicId, gaps: Vec<OffsetGap> },
    /// Reports where the partitions of deleted topics have ended. The caller has checked rule K18.
    ReportFinalOffsets { offsets: Vec<FinalOffset> },
    /// Deletes a topic and its partitions.
    DeleteTopic { name: String },
    /// Deletes the topic with this id and its partitions. The name of the topic does not matter.
    DeleteTopicById { topic_id: TopicId },
    /// Adds partitions to a topic or changes its settings. `partitions` is the new number in all, above the present
    /// one; `None` adds none.
    AlterTopic { name: String, partitions: Option<u32>, configs: Vec<(String, Option<String>)> },
    /// Changes settings of the cluster, by the names that Kafka's brokers have for them.
    AlterCluster { configs: Vec<(String, Option<String>)> },
    /// Offers the configuration of a member as that of the cluster, by the same names.
    FoundSettings { node: NodeId, configs: Vec<(String, String)> },
    /// Reports that a node has recovered its storage and is about to serve. The incarnation is above every earlier one.
    NodeStarted { node: NodeId, incarnation: Incarnation, shards: u16 },
    /// Gives an id to a cluster that has none. The id never changes.
    NameCluster { cluster_id: ClusterId },
    /// Takes a block of producer ids. Only tests send it, because shards draw their ids at random.
    AllocateProducerIds { count: u32 },
    /// Adds a node to the cluster, or updates its addresses. A new directory of a known node must name the present
    /// member in `replaces`, so that a late command cannot displace a newer member. Unless it `may_lose`
    /// records, it cannot replace a member that has the only replica of a partition.
    RegisterNode { node: NodeId, registration: Registration, replaces: Option<ReplicaId>, may_lose: bool },
    /// Reports the largest batches that the settings of a member allow.
    SetBatchLimits { node: NodeId, limits: BatchLimits },
    /// Raises the feature level. The caller has checked that all nodes support it.
    RaiseLevel { level: FeatureLevel },
    /// Creates a topic with one partition for each list of nodes.
    CreateAssigned {
        name: String,
        topic_id: TopicId,
        replicas: Vec<Vec<NodeId>>,
        configs: Vec<(String, String)>,
        holder: Holder,
    },
    /// Adds one partition for each list of nodes, so that the topic has `partitions` in all.
    AddAssigned { name: String, partitions: u32, replicas: Vec<Vec<NodeId>> },
    /// Names the replication factor of a topic. Its partitions then move to as many nodes.
    SetFactor { name: String, factor: u16 },
    /// Begins the decommission of a node, or ends it with `None`.
    SetDecommission { node: NodeId, departure: Option<Decommission> },
    /// Begins or ends the maintenance of a node.
    SetMaintenance { node: NodeId, is_on: bool },
    /// Reports the size of a member's disk.
    SetDiskSize { node: NodeId, bytes: u64 },
    /// Changes the broker settings of one node, such as its throttles.
    AlterNode { node: NodeId, configs: Vec<(String, Option<String>)> },
    /// Removes a node that is drained for that.
    RemoveNode { node: NodeId },
    /// Gives partitions targets. Only a reassignment replaces an earlier move.
    QueueMoves { cause: Cause, targets: Vec<(PartitionId, Vec<NodeId>)> },
    /// Cancels the moves that have not changed since the version `seen`.
    CancelMoves { seen: MetadataVersion, partitions: Vec<PartitionId> },
    /// Begins such moves. The caller has checked rule V7.
    BeginMoves { seen: MetadataVersion, partitions: Vec<PartitionId> },
    /// Freezes such moves.
    FreezeMoves { seen: MetadataVersion, partitions: Vec<PartitionId> },
    /// Lifts a freeze.
    ReopenMoves { freeze: MetadataVersion, partitions: Vec<PartitionId> },
    /// Switches the partitions of a freeze, each with its last epoch. The caller has checked rule V3.
    EndMoves { freeze: MetadataVersion, epochs: Vec<(PartitionId, LeaderEpoch)> },
    /// Ends those of the sets that are empty. None has a term above `term_max`.
    RetireSets { sets: Vec<SetId>, term_max: u64 },
    /// Makes one node the assignment of each partition that still has the assignment `from`. The caller has checked
    /// that this assignment has no leader. No set has a term above `term_max`.
    UncleanElection { from: ReplicaAssignment, assignments: Vec<(PartitionId, NodeId)>, term_max: u64 },
    /// Changes users, ACLs or quotas.
    AlterAccess { change: AccessChange },
    /// Changes tiers. A change that does not fit any more has no effect, and is no error.
    ChangeTiers { changes: Vec<TierChange> },
    /// Notes that all chunks of the tiers are under the cluster's own id.
    ForgetPredecessors,
    /// Sets the owner of the bucket, unless the metadata has another one than `before`.
    SetBucketOwner { before: Option<OwnerId>, owner: OwnerId },
    /// Changes settings of a group, which need not exist.
    AlterGroupSettings { group: String, changes: Vec<(String, Option<String>)>, holder: Holder },
    /// Creates or changes mirrors. `drawn` is a random number, which becomes the id of a new topic or of a promotion.
    AlterMirrors { change: MirrorChange, drawn: u128, holder: Holder },
}

impl Command {
    /// Returns the command for a client's change to mirrors. Reports get the time `now_ms`, and lose the problems that
    /// would not be stored anyway, so that the command stays small.
    pub fn alter_mirrors(mut change: MirrorChange, drawn: u128, now_ms: i64) -> Self {
        if let MirrorChange::Report { reports } = &mut change {
            for (_, report) in reports {
                report.reported_ms = now_ms;
                mirror_problems::trim(&mut report.problems, MIRROR_PROBLEM_COUNT_MAX);
            }
        }
        Self::AlterMirrors { change, drawn, holder: Holder::UNKNOWN }
    }

    /// Returns the name and the replication factor of the topic that the command creates, unless the caller has chosen
    /// its nodes. The factor 0 stands for the default.
    pub fn new_topic(&self) -> Option<(&str, u16)> {
        match self {
            Self::CreateTopic { name, replication_factor, .. }
            | Self::BeginRestore { name, replication_factor, .. } => Some((name, *replication_factor)),
            Self::AlterMirrors { change: MirrorChange::Create { name, .. }, .. } => Some((name, 0)),
            _ => None,
        }
    }

    /// Returns whether the command only stores the reports of mirrors, which copiers repeat every few seconds.
    pub fn is_mirror_report(&self) -> bool {
        matches!(self, Self::AlterMirrors { change: MirrorChange::Report { .. }, .. })
    }

    /// Charges the command to a client, if it may fill a shared table.
    #[must_use]
    pub fn charged_to(mut self, client: &Holder) -> Self {
        match &mut self {
            Self::CreateTopic { name, .. } | Self::CreateAssigned { name, .. } if internal::is_internal(name) => {}
            Self::CreateTopic { holder, .. }
            | Self::BeginRestore { holder, .. }
            | Self::CreateAssigned { holder, .. }
            | Self::AlterMirrors { holder, .. }
            | Self::AlterGroupSettings { holder, .. } => holder.clone_from(client),
            _ => {}
        }
        self
    }

    /// Returns whether the command adds partitions.
    pub fn adds_partitions(&self) -> bool {
        matches!(
            self,
            Self::CreateTopic { .. }
                | Self::BeginRestore { .. }
                | Self::AlterTopic { partitions: Some(_), .. }
                | Self::CreateAssigned { .. }
                | Self::AddAssigned { .. }
                | Self::AlterMirrors { change: MirrorChange::Create { .. }, .. }
        )
    }

    /// Returns the number of partitions that the command creates, changes or deletes. Its time grows with them.
    pub fn partition_count(&self, image: &MetadataImage) -> usize {
        let count = match self {
            Self::CreateTopic { partitions: 0, .. }
            | Self::AlterMirrors { change: MirrorChange::Create { partitions: 0, .. }, .. } => {
                image.setting(ClusterKey::Partitions) as usize
            }
            Self::CreateTopic { partitions, .. }
            | Self::BeginRestore { partitions, .. }
            | Self::AlterTopic { partitions: Some(partitions), .. }
            | Self::AlterMirrors { change: MirrorChange::Create { partitions, .. }, .. }
            | Self::AddAssigned { partitions, .. } => *partitions as usize,
            Self::AlterMirrors { change: MirrorChange::Report { reports }, .. } => {
                // The record repeats the lasting problems that are already stored.
                let stored_count = |topic_id| image.mirror_reports.get(topic_id).map_or(0, |old| old.problems.len());
                reports.iter().map(|(topic_id, report)| 1 + report.problems.len() + stored_count(topic_id)).sum()
            }
            Self::AlterMirrors { change, .. } => change.topic_count(),
            Self::CreateAssigned { replicas, .. } => replicas.len(),
            Self::ChangeTiers { changes } => changes.len(),
            Self::FinishRestore { gaps, .. } => gaps.len(),
            Self::ReportFinalOffsets { offsets } => offsets.len(),
            Self::AlterTopic { name, .. } | Self::DeleteTopic { name } | Self::SetFactor { name, .. } => {
                image.topic_named(name).map_or(0, |topic| topic.partitions.len())
            }
            Self::DeleteTopicById { topic_id } => image.topic(*topic_id).map_or(0, |topic| topic.partitions.len()),
            _ => 0,
        };
        count.min(TOPIC_PARTITION_COUNT_MAX as usize)
    }

    /// Returns the lowest feature level whose binaries can read the record of the command.
    pub(super) fn level(&self) -> FeatureLevel {
        match self {
            Self::CreateTopic { name, .. } | Self::CreateAssigned { name, .. } if name == internal::SCHEMAS_TOPIC => {
                FeatureLevel::V0_2
            }
            Self::CreateTopic { configs, .. }
            | Self::BeginRestore { configs, .. }
            | Self::CreateAssigned { configs, .. } => level_of_values(configs, setting_levels::of_topic),
            Self::AlterTopic { configs, .. } => level_of_changes(configs, setting_levels::of_topic),
            Self::FoundSettings { configs, .. } => level_of_values(configs, setting_levels::of_broker),
            Self::AlterCluster { configs } | Self::AlterNode { configs, .. } => {
                level_of_changes(configs, setting_levels::of_broker)
            }
            Self::AlterGroupSettings { changes, .. } => level_of_changes(changes, setting_levels::of_group),
            Self::AlterAccess { change: AccessChange::SetQuotas { rates, stored, .. } } => {
                setting_levels::of_quotas(rates, stored)
            }
            Self::AlterMirrors { .. } => FeatureLevel::V0_2,
            _ => FeatureLevel::OLDEST,
        }
    }

    /// Returns the number of moves or sets that the command names.
    pub(super) fn move_count(&self) -> usize {
        match self {
            Self::QueueMoves { targets, .. } => targets.len(),
            Self::CancelMoves { partitions, .. }
            | Self::BeginMoves { partitions, .. }
            | Self::FreezeMoves { partitions, .. }
            | Self::ReopenMoves { partitions, .. } => partitions.len(),
            Self::EndMoves { epochs, .. } => epochs.len(),
            Self::RetireSets { sets, .. } => sets.len(),
            Self::UncleanElection { assignments, .. } => assignments.len(),
            _ => 0,
        }
    }

    /// Returns whether the command can be encoded.
    pub fn is_encodable(&self) -> bool {
        let fits = |text: &String| text.len() <= ouzel_protocol::native::limits::STRING_BYTES_MAX;
        let few = |count| count <= crate::limits::CONFIG_ENTRY_COUNT_MAX;
        let all_fit = |configs: &[(String, Option<String>)]| {
            few(configs.len()) && configs.iter().all(|(key, value)| fits(key) && value.iter().all(fits))
        };
        let pairs_fit = |configs: &[(String, String)]| {
            few(configs.len()) && configs.iter().all(|(key, value)| fits(key) && fits(value))
        };
        let lists_fit = |replicas: &[Vec<NodeId>]| {
            replicas.len() <= TOPIC_PARTITION_COUNT_MAX as usize
                && replicas.iter().all(|nodes| nodes.len() <= NODE_COUNT_MAX)
        };
        match self {
            Self::CreateTopic { name, configs, .. } | Self::BeginRestore { name, configs, .. } => {
                fits(name) && pairs_fit(configs)
            }
            Self::FinishRestore { gaps, .. } => gaps.len() <= crate::limits::GAP_COUNT_MAX,
            Self::CreateAssigned { name, replicas, configs, .. } => {
                fits(name) && lists_fit(replicas) && pairs_fit(configs)
            }
            Self::AddAssigned { name, replicas, .. } => fits(name) && lists_fit(replicas),
            Self::DeleteTopic { name } | Self::SetFactor { name, .. } => fits(name),
            Self::AlterTopic { name, configs, .. } => fits(name) && all_fit(configs),
            Self::AlterGroupSettings { group, changes, .. } => fits(group) && all_fit(changes),
            Self::AlterCluster { configs } | Self::AlterNode { configs, .. } => all_fit(configs),
            Self::AlterAccess { change } => change.check_form().is_ok(),
            Self::AlterMirrors { change, .. } => change.topic_count() <= MIRROR_TOPIC_COUNT_MAX,
            _ => self.move_count() <= MOVE_COUNT_MAX,
        }
    }
}

/// Returns the level that is needed to store all of these settings.
fn level_of_values(values: &[(String, String)], level_of: fn(&str, &str) -> FeatureLevel) -> FeatureLevel {
    setting_levels::highest(values.iter().map(|(name, text)| level_of(name, text)))
}

/// Returns the level that these changes need. A removal needs none, because the record only has the remaining values.
fn level_of_changes(changes: &[(String, Option<String>)], level_of: fn(&str, &str) -> FeatureLevel) -> FeatureLevel {
    setting_levels::highest(changes.iter().filter_map(|(name, text)| Some(level_of(name, text.as_deref()?))))
}

choices! {
    impl Command, list ENTRY_RECORD_COUNT_MAX {
        1: CreateTopic { name, topic_id, partitions, replication_factor, configs, holder };
        2: DeleteTopic { name };
        3: DeleteTopicById { topic_id };
        4: AlterTopic { name, partitions, configs };
        5: AlterCluster { configs };
        6: NodeStarted { node, incarnation, shards };
        7: NameCluster { cluster_id };
        8: AllocateProducerIds { count };
        10: RegisterNode { node, registration, replaces, may_lose };
        11: SetBatchLimits { node, limits };
        12: FoundSettings { node, configs };
        13: RaiseLevel { level };
        14: CreateAssigned { name, topic_id, replicas, configs, holder };
        15: AddAssigned { name, partitions, replicas };
        16: SetFactor { name, factor };
        17: SetDecommission { node, departure };
        18: SetDiskSize { node, bytes };
        19: AlterNode { node, configs };
        20: RemoveNode { node };
        21: QueueMoves { cause, targets };
        22: CancelMoves { seen, partitions };
        23: BeginMoves { seen, partitions };
        24: FreezeMoves { seen, partitions };
        25: ReopenMoves { freeze, partitions };
        26: EndMoves { freeze, epochs };
        27: RetireSets { sets, term_max };
        28: UncleanElection { from, assignments, term_max };
        29: AlterAccess { change };
        30: SetMaintenance { node, is_on };
        31: ChangeTiers { changes };
        32: ForgetPredecessors;
        33: SetBucketOwner { before, owner };
        34: AlterGroupSettings { group, changes, holder };
        35: BeginRestore { name, topic_id, partitions, replication_factor, configs, holder, start };
        36: FinishRestore { topic_id, gaps };
        37: ReportFinalOffsets { offsets };
        38: AlterMirrors { change, drawn, holder };
    }
}

#[cfg(test)]
mod tests {
    use ouzel_protocol::native::{Field, Reader};

    use super::*;

    #[test]
    fn only_a_command_that_fills_a_shared_table_is_charged_and_its_holder_survives_the_encoding() {
        let shop = Holder::user("shop");
        for (command, expected) in commands_of(&Holder::UNKNOWN).into_iter().zip(commands_of(&shop)) {
            let mut bytes = Vec::new();
            command.charged_to(&shop).write(&mut bytes);
            assert_eq!(Reader::new("proposal", &bytes).read::<Command>("command"), Ok(expected));
        }
    }

    /// Returns three commands with this holder, and two that are charged to nobody.
    fn commands_of(holder: &Holder) -> [Command; 5] {
        let topic_id = TopicId(1);
        [
            Command::CreateTopic {
                name: "orders".to_owned(),
                topic_id,
                partitions: 1,
                replication_factor: 1,
                configs: Vec::new(),
                holder: holder.clone(),
            },
            Command::CreateAssigned {
                name: "orders".to_owned(),
                topic_id,
                replicas: Vec::new(),
                configs: Vec::new(),
                holder: holder.clone(),
            },
            Command::AlterGroupSettings { group: "mail".to_owned(), changes: Vec::new(), holder: holder.clone() },
            Command::create_internal_topic(internal::OFFSETS_TOPIC, topic_id),
            Command::AlterAccess { change: AccessChange::Enforce },
        ]
    }
}
