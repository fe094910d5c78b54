//! The controller, which owns the node's metadata log and is the only writer of its metadata. It is a single task on
//! shard 0, so changes happen one at a time. Each command is validated by the state machine in `broker/core`, made
//! durable, and published to all shards. In a cluster, `cluster/proposing.rs` takes over validating and committing. The
//! caller only gets its response once every live shard has applied the change (rule Q1).
//!
//! Commands are batched: all those that are waiting are applied in order to a copy of the image, and then share one
//! append and one publication. Copying the image is cheap, and the shards are told which topics changed, so the cost of
//! a change does not grow with the number of topics.

use std::collections::BTreeSet;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;

use futures_util::future::join_all;
use ouzel_broker_core::{
    ClusterSettings, Command, MetadataError, MetadataImage, MoveRecord, Record, StateKind, decode_entry, encode_entry,
    limits as core_limits,
};
use ouzel_protocol::mutation::Mutation;
use ouzel_protocol::units::counted;
use ouzel_protocol::{NodeId, TopicId};
use ouzel_runtime::{Inbox, Shard, pace};
use ouzel_storage::metadata_log::{LoadedLog, METADATA_PAYLOAD_BYTES_MAX, METADATA_STEP_BYTES, MetadataLog};
use ouzel_storage::{StorageError, open_metadata_log};

use crate::limits;
use crate::shard::controller_messages::{AppliedChange, ControllerMessage, ProposalSize, ProposeError, Shortfall};
use crate::shard::queues::ShardLink;
use crate::shard::state::ShardState;
use crate::shard::{config_warnings, shard_transfers};
use crate::startup::data_dir::metadata_dir;

/// Room in the log that only changes that can free space may use on a full disk: enough for 64 of them.
const ROOM_FOR_FREEING_BYTES: u64 = METADATA_STEP_BYTES / 4;

// A turn takes messages until it has enough commands. The last message may contain as many again.
const _: () = assert!(2 * limits::CHANGE_COUNT_MAX <= core_limits::ENTRY_RECORD_COUNT_MAX);
const _: () = assert!(2 * limits::CHANGE_COUNT_MAX * Record::TOPIC_BYTES_MAX <= METADATA_PAYLOAD_BYTES_MAX);

/// Changes that are decided but not durable yet.
pub(crate) struct PendingChanges {
    pub(crate) image: MetadataImage,
    /// The records of these changes. Changes without an effect have none.
    pub(crate) records: Vec<Record>,
}

impl PendingChanges {
    pub(crate) fn of(image: &MetadataImage) -> Self {
        Self { image: image.clone(), records: Vec::new() }
    }

    /// Decides commands one after the other, within this node's memory for topics. No replica set has a term above
    /// `term_max`. Large topics are placed off the shard. A cancelled call leaves a draft that must be dropped.
    pub(crate) async fn decide_all(
        &mut self,
        state: &ShardState,
        commands: Vec<Command>,
        term_max: u64,
    ) -> Vec<Result<Record, MetadataError>> {
        let topic_bytes_max = state.memory.node_state.usage(StateKind::Topics).bytes_max;
        let down = state.topics.nodes_down();
        let mut decided = Vec::with_capacity(commands.len());
        for command in commands {
            if command.partition_count(&self.image) > limits::INLINE_PLACEMENT_COUNT_MAX {
                let mut draft = std::mem::replace(self, Self::of(&self.image));
                let down = down.clone();
                let work = async move { (draft.decide(command, &down, term_max, topic_bytes_max), draft) };
                let (outcome, draft) = Box::pin(state.shard.offload(work)).await;
                *self = draft;
                decided.push(outcome);
            } else {
                decided.push(self.decide(command, &down, term_max, topic_bytes_max));
                pace().await;
            }
        }

        for _ in decided.iter().filter(|decided| matches!(decided, Err(MetadataError::MemoryFull { .. }))) {
            state.memory.node_state.refused(StateKind::Topics, state.shard.now());
        }
        decided
    }

    fn decide(
        &mut self,
        command: Command,
        down: &BTreeSet<NodeId>,
        term_max: u64,
        topic_bytes_max: usize,
    ) -> Result<Record, MetadataError> {
        let prerequisite = self.image.prerequisite(&command, down);
        let mut record = self.image.propose_without(command, down)?;
        self.image.check_memory(&record, topic_bytes_max)?;
        // The epochs of a deleted topic of this name included the terms of its sets (rule G10).
        if let Record::TopicCreated { leader_epoch, .. }
        | Record::MirrorCreated { leader_epoch, .. }
        | Record::TopicAltered { leader_epoch, .. } = &mut record
            && leader_epoch.0 > 0
            && !Mutation::EpochWithoutTerms.is_active()
        {
            leader_epoch.0 =
                term_max.saturating_add(leader_epoch.0.into()).min(core_limits::FIRST_LEADER_EPOCH_MAX.0.into()) as u32;
        }
        for record in prerequisite.iter().chain([&record]) {
            if self.image.is_changed_by(record) {
                self.image.apply(record).expect("a record applies to the version it was proposed against");
                self.records.push(record.clone());
            }
        }
        Ok(record)
    }
}

/// Reason why the metadata cannot be loaded.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The log cannot be read.
    #[error(transparent)]
    Log(#[from] StorageError),
    /// The log holds records that contradict each other.
    #[error(transparent)]
    Records(#[from] MetadataError),
}

/// The metadata log and the image that follows from it.
pub(crate) struct Controller {
    log: MetadataLog,
    image: MetadataImage,
}

impl Controller {
    /// Opens the log of a data directory and replays it.
    pub(crate) async fn open(
        shard: &Shard,
        data_dir: &Path,
        node_settings: ClusterSettings,
    ) -> Result<Self, OpenError> {
        let (log, loaded) = open_metadata_log(shard, data_dir, &metadata_dir(data_dir)).await?;
        for cut in loaded.cut.iter().chain(&loaded.discarded) {
            tracing::warn!(path = %cut.path.display(), position = cut.position, index = cut.index, detail = %cut.detail,
                "torn tail of the metadata log discarded: this change was never acknowledged");
        }
        if let Some(damage) = &loaded.repaired {
            tracing::error!(path = %damage.path.display(), position = damage.position, index = damage.index, detail = %damage.detail,
                "metadata log repaired from its copy: nothing is lost; unless the machine has just crashed, check the \
                 disk");
        }
        let mut image = replay(&loaded)?;
        image.set_node_settings(node_settings);
        image.assert_invariants();
        Ok(Self { log, image })
    }

    /// Returns the metadata with all changes that the controller has applied.
    pub(crate) fn image(&self) -> &MetadataImage {
        &self.image
    }

    /// Proposes a command, makes it durable and applies it. Does not publish the new image.
    pub(crate) async fn commit(&mut self, command: Command) -> Result<(), ProposeError> {
        let mut draft = PendingChanges::of(&self.image);
        draft.decide(command, &BTreeSet::new(), 0, usize::MAX)?;
        if draft.records.is_empty() {
            return Ok(());
        }
        self.store(&draft.records).await?;
        self.adopt(draft.image).await;
        Ok(())
    }

    /// Makes records durable by one append. If the log is full, compacts it first.
    async fn store(&mut self, records: &[Record]) -> Result<(), StorageError> {
        let bytes = encode_entry(records);
        match self.log.append(&bytes).await {
            Err(StorageError::Full { .. }) => {
                self.log.compact(&self.image.encode_snapshot()).await?;
                self.log.append(&bytes).await?;
            }
            appended => {
                appended?;
            }
        }
        Ok(())
    }

    /// Replaces the image. The log already contains its changes.
    async fn adopt(&mut self, image: MetadataImage) {
        self.image = image;
        self.compact_if_worth().await;
    }

    async fn compact_if_worth(&mut self) {
        if !self.log.wants_compaction() {
            return;
        }
        if let Err(error) = self.log.compact(&self.image.encode_snapshot()).await {
            // The change stays committed. If the log is poisoned, the next proposal fails with that error.
            tracing::error!(%error, "failed to compact the metadata log");
        }
    }

    /// Handles messages until every sender is gone.
    pub(crate) async fn run(mut self, mut inbox: Inbox<ControllerMessage>, state: Rc<ShardState>) {
        while let Some(first) = inbox.recv().await {
            let mut commands = Vec::new();
            let mut waiting = Vec::new();
            let mut size = ProposalSize::default();
            let mut next = Some(first);
            while let Some(message) = next {
                match message {
                    // Every change whose response was sent before this request is committed.
                    ControllerMessage::Newest { response } => drop(response.send(self.image.version())),
                    ControllerMessage::Propose { commands: more, response } => {
                        assert!(more.len() <= limits::CHANGE_COUNT_MAX, "{} commands in one proposal", more.len());
                        waiting.push((more.len(), response));
                        more.iter().for_each(|command| size.add(command, &self.image));
                        commands.extend(more);
                    }
                }
                next = if size.is_full() { None } else { inbox.try_recv() };
            }
            let mut outcomes = self.change(commands, &state).await.into_iter();
            for (count, response) in waiting {
                // The caller may have stopped waiting.
                drop(response.send(outcomes.by_ref().take(count).collect()));
            }
        }
    }

    /// Stores and publishes decided changes. Returns the steps that shards could not do.
    pub(crate) async fn carry_out(
        &mut self,
        PendingChanges { image, records }: PendingChanges,
        links: &[ShardLink],
    ) -> Result<Vec<Shortfall>, StorageError> {
        if records.is_empty() {
            return Ok(Vec::new());
        }
        self.store(&records).await?;
        let old = self.image.clone();
        self.adopt(image).await;
        // Tiers and the reports of mirrors change every few seconds.
        if !records.iter().all(|record| matches!(record, Record::TiersChanged { .. } | Record::MirrorsReported { .. }))
        {
            tracing::info!(version = self.image.version().0, change = %in_words(&records), "metadata changed");
        }
        config_warnings::log_changes(&records, &self.image);
        publish(&old, &Arc::new(self.image.clone()), &changed_topics(&records, &self.image), links).await
    }

    /// Stores and publishes the image of another node, if it is newer.
    pub(crate) async fn install(&mut self, mut image: MetadataImage, links: &[ShardLink]) -> Result<(), StorageError> {
        if image.version() > self.image.version() {
            self.log.compact(&image.encode_snapshot()).await?;
            image.set_node_settings(self.image.node_settings().clone());
            if image.differing_settings() != self.image.differing_settings() {
                config_warnings::log_differences(&image);
            }
            let changed = self.image.topics().chain(image.topics()).map(|topic| topic.topic_id).collect();
            let old = std::mem::replace(&mut self.image, image.clone());
            publish(&old, &Arc::new(image), &changed, links).await?;
        }
        Ok(())
    }

    /// Makes several changes together. Each is accepted or refused by itself.
    async fn change(&mut self, commands: Vec<Command>, state: &ShardState) -> Vec<Result<AppliedChange, ProposeError>> {
        let mut draft = PendingChanges::of(&self.image);
        let room = self.log.make_room(ROOM_FOR_FREEING_BYTES).await;
        let mut decided = Vec::new();
        for command in commands {
            match &room {
                Err(error) if command.new_topic().is_some() || command.is_mirror_report() => {
                    decided.push(Err(ProposeError::Log(error.clone())));
                }
                _ => decided
                    .extend(draft.decide_all(state, vec![command], 0).await.into_iter().map(|record| Ok(record?))),
            }
        }
        let stored = self.carry_out(draft, &state.links).await;
        if let Err(error) = &stored {
            tracing::error!(%error, changes = decided.len(), "failed to commit a metadata change");
        }
        let outcome = |decided: Result<Record, ProposeError>| {
            let record = decided?;
            let shortfall = shortfall_of(&record, stored.as_ref().map_err(Clone::clone)?);
            Ok(AppliedChange { shortfall })
        };
        decided.into_iter().map(outcome).collect()
    }
}

/// Sends the image after `old` to every shard. Returns the steps that shards could not do.
async fn publish(
    old: &MetadataImage,
    image: &Arc<MetadataImage>,
    changed: &Arc<[TopicId]>,
    links: &[ShardLink],
) -> Result<Vec<Shortfall>, StorageError> {
    shard_transfers::run(old, image, links).await?;
    let publishing = links.iter().map(|link| link.publish(Arc::clone(image), Arc::clone(changed)));
    let mut shortfalls = Vec::new();
    for outcome in join_all(publishing).await {
        match outcome {
            Ok(of_shard) => shortfalls.extend(of_shard),
            // A shard that has ended opens no partitions. The process is about to end.
            Err(_) => shortfalls.push(Shortfall { topic_id: None, detail: "a shard is not running".to_owned() }),
        }
    }
    Ok(shortfalls)
}

/// Returns the topics on which the shards have to act.
fn changed_topics(records: &[Record], image: &MetadataImage) -> Arc<[TopicId]> {
    let concerns_all = records.iter().any(Record::changes_settings);
    let of_all = concerns_all.then(|| image.topics().map(|topic| topic.topic_id));
    let rescued = records.iter().flat_map(|record| match record {
        Record::Moved(MoveRecord::UncleanlyElected { assignments, .. }) => &assignments[..],
        _ => &[],
    });
    let of_elected = rescued.filter_map(|(id, _)| Some(image.locate(*id)?.0.topic_id));
    // The image does not contain deleted topics, only the records do.
    let named = records.iter().flat_map(|record| record.replaced_ids().into_iter().flatten().chain(record.topic_id()));
    let mirrors = records.iter().flat_map(Record::mirror_states).map(|(topic_id, _)| *topic_id);
    named.chain(mirrors).chain(of_elected).chain(of_all.into_iter().flatten()).collect()
}

fn shortfall_of(record: &Record, shortfalls: &[Shortfall]) -> String {
    let concerns = |shortfall: &&Shortfall| shortfall.topic_id.is_none() || shortfall.topic_id == record.topic_id();
    let details: Vec<&str> = shortfalls.iter().filter(concerns).map(|shortfall| &*shortfall.detail).collect();
    details.join("; ")
}

fn replay(loaded: &LoadedLog) -> Result<MetadataImage, MetadataError> {
    let mut image = match &loaded.snapshot {
        Some(snapshot) => MetadataImage::decode_snapshot(snapshot)?,
        None => MetadataImage::new(),
    };
    for entry in &loaded.entries {
        for record in decode_entry(entry)? {
            image.apply(&record)?;
        }
    }
    Ok(image)
}

/// Describes the changes in one short phrase for the log.
fn in_words(records: &[Record]) -> String {
    match records {
        [] => "none".to_owned(),
        [record] => record_in_words(record),
        [first, rest @ ..] => format!("{}, and {}", record_in_words(first), counted(rest.len(), "more change")),
    }
}

fn record_in_words(record: &Record) -> String {
    match record {
        Record::NodeStarted { node, incarnation, shards, moves } => {
            format!(
                "node {node} started (incarnation {incarnation}) with {}, {} moved",
                counted(shards, "shard"),
                counted(moves.len(), "partition")
            )
        }
        Record::TopicCreated { name, topic_id, partitions, .. } => {
            format!("topic {name} ({topic_id}) created with {}", counted(partitions.len(), "partition"))
        }
        Record::RestoreChanged { topic_id, restore } if restore.status.is_finished => {
            format!("topic {topic_id} restored")
        }
        Record::RestoreChanged { topic_id, .. } => format!("the restore of topic {topic_id} may skip records"),
        Record::MirrorCreated { name, topic_id, partitions, .. } => {
            format!("mirror {name} ({topic_id}) created with {}", counted(partitions.len(), "partition"))
        }
        Record::MirrorsChanged { states } => Record::mirror_states_in_words(states),
        Record::MirrorsReported { reports } => format!("{} reported", counted(reports.len(), "mirror")),
        Record::FinalOffsetsReported { offsets } => format!("{} ended", counted(offsets.len(), "deleted partition")),
        Record::TopicDeleted { topic_id } => format!("topic {topic_id} deleted"),
        Record::ProducerIdBlock { first, count } => format!("{count} producer ids allocated, starting at {first}"),
        Record::NodeRegistered { member } => {
            format!("node {} registered with directory {}", member.id.node(), member.registration.directory_id)
        }
        Record::BatchLimitsSet { node, limits } => format!("node {node} has room for {limits}"),
        Record::SetsCreated { sets } => format!("{} replica sets created", sets.len()),
        Record::ClusterNamed { cluster_id } => format!("the cluster id is {cluster_id}"),
        Record::ClusterConfigured { settings, overrides } => {
            format!("settings of the cluster changed; all changes: {settings}{overrides}")
        }
        Record::SettingsBootstrapped { settings } => format!("settings of the bootstrap node recorded: {settings}"),
        Record::TopicAltered { topic_id, added, .. } => {
            format!("topic {topic_id} altered, {} added", counted(added.len(), "partition"))
        }
        Record::LevelRaised { level } => format!("the feature level is {level}"),
        Record::FactorSet { topic_id, factor } => format!("topic {topic_id} has the replication factor {factor}"),
        Record::NodeAltered { node, traits } => format!("node {node} altered: {traits}"),
        Record::NodeRemoved { node } => format!("node {node} removed"),
        Record::Moved(step) => step.to_string(),
        Record::PredecessorsForgotten => "the chunks of earlier clusters were taken over".to_owned(),
        Record::BucketOwnerSet { owner } => format!("the owner id for the bucket is {owner}"),
        Record::GroupConfigured { group } => format!("settings of group {:?}: {}", group.id, group.settings),
        Record::TiersChanged { tiers } => format!("{} changed", counted(tiers.len(), "tier")),
        Record::AccessAltered { change } => change.to_string(),
    }
}
