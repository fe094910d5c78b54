//! The part of startup that brings back a node's partitions, which shard 0 runs once the metadata is loaded.
//!
//! `ouzel_storage` replays the journals. This module checks the result against the metadata, hands each partition to
//! its shard, and summarizes what was found for the operator. Once the shards have their new journals, it commits the
//! start and removes the files of earlier runs. On a first start, it also checks that there is enough disk space.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::time::Duration;

use ouzel_broker_core::access::AccessChange;
use ouzel_broker_core::limits::RESTORE_INCARNATION_COUNT;
use ouzel_broker_core::{Command, MetadataImage, Partition, Topic};
use ouzel_protocol::mutation::Mutation;
use ouzel_protocol::{ClusterId, Durability, FeatureLevel, Incarnation, NodeId, PartitionId, SetId};
use ouzel_runtime::Shard;
use ouzel_storage::{
    AssignedIds, AssignmentEpoch, CommittedStart, NodeStateFile, PartitionConfig, RecoveredPartition, RecoveredShard,
    RecoveryProgress, RecoveryResult, Store, later_journals, recover_with_policy,
};

use crate::config::setup::ShardSetup;
use crate::node::identity::{Identity, Origin};
use crate::node::unused_replicas::UnusedReplicas;
use crate::node::{damage, identity};
use crate::security::node_security::{Security, SecurityMode};
use crate::shard::controller::Controller;
use crate::shard::controller_messages::ProposeError;
use crate::shard::set_aside::SetAside;
use crate::shard::topic_table::{next_assignment_epoch, partition_config};
use crate::startup::data_dir::{groups_dir, incarnation_of, journals_dir, partitions_dir};
use crate::startup::error::{MetadataMismatch, StartError};

/// The way in which the start before this one ended.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum PreviousShutdown {
    /// There was no start before this one.
    #[default]
    Nothing,
    /// The broker stopped cleanly.
    CleanStop,
    /// The process or the machine ended without a clean stop.
    Crash,
    /// No journal has an intact witness.
    Unknown,
}

/// The results of recovery, for operators and scripts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RecoverySummary {
    /// How the start before this one ended. Recovery checks the same bytes in each case.
    pub after: PreviousShutdown,
    /// Journals replayed: one for each shard of the start before.
    pub journals: usize,
    /// Commits accepted.
    pub commits: u64,
    /// Bytes of these commits.
    pub bytes: u64,
    /// Entries applied.
    pub entries: u64,
    /// Torn tails that were cut. Their commits were never acknowledged.
    pub torn_tails: usize,
    /// Journals that ended with a commit in flight.
    pub unproven: usize,
    /// How often the journals had reused all their files.
    pub wraps: u64,
    /// Live partitions, empty ones included.
    pub partitions: usize,
    /// Topics with the durability level `replicated` that have a replicated partition on this node.
    pub early_ack_topics: usize,
    /// Duration of the recovery.
    pub elapsed: Duration,
}

impl RecoverySummary {
    /// Returns whether the previous run ended without a clean stop, as far as we know.
    pub(crate) fn has_crashed(&self) -> bool {
        matches!(self.after, PreviousShutdown::Crash | PreviousShutdown::Unknown)
    }

    /// Logs how the previous run ended. `ouzel bench verify` reads the details that follow a crash.
    pub(crate) fn log(&self, incarnation: Incarnation) {
        tracing::debug!(incarnation = incarnation.0, summary = ?self, "recovery finished");
        let partitions = self.partitions;
        let elapsed_ms = self.elapsed.as_millis() as u64;
        match self.after {
            PreviousShutdown::Nothing => tracing::info!("starting this node for the first time"),
            PreviousShutdown::CleanStop => tracing::info!(partitions, elapsed_ms, "recovered after a clean shutdown"),
            PreviousShutdown::Crash | PreviousShutdown::Unknown => tracing::info!(
                partitions,
                elapsed_ms,
                replayed_commits = self.commits,
                replayed_bytes = self.bytes,
                interrupted_writes = self.unproven,
                torn_tails = self.torn_tails,
                journal_wraps = self.wraps,
                "recovered after an unclean shutdown"
            ),
        }
        if self.has_crashed() && self.early_ack_topics > 0 {
            tracing::warn!(
                topics = self.early_ack_topics,
                "this node crashed while it had topics with ouzel.durability=replicated: nothing is lost if another \
                 replica kept running and can be reached, but otherwise the last acknowledged records may be lost"
            );
        }
    }
}

/// The outcome of recovery, from shard 0 to the thread that starts the broker.
#[derive(Debug)]
pub(crate) struct NodeRecovery {
    pub(crate) summary: RecoverySummary,
    /// The incarnation that this start takes.
    pub(crate) incarnation: Incarnation,
    /// The partitions of each shard, by index, as they will be placed once the start is committed.
    pub(crate) shards: Vec<RecoveredShard>,
    /// Set if the new journals may need the reserves.
    pub(crate) is_space_short: bool,
}

/// The directories that a start will not use. Recovery only lists them, because its caller may just show a plan.
pub(crate) struct OldFiles {
    /// The replicas whose partitions begin again, empty.
    orphans: Vec<PathBuf>,
    /// The damaged or outdated journals of a member of a cluster.
    journals: Vec<PathBuf>,
    set_aside: SetAside,
    unused_replicas: UnusedReplicas,
}

impl OldFiles {
    /// Frees the names that the new stores need. Call it before they are created.
    pub(crate) async fn make_way(&self, shard: &Shard, setup: &ShardSetup) -> Result<(), StartError> {
        let moved = self.set_aside.take(&shard.fs(), &self.orphans).await;
        moved.map(drop).map_err(|source| StartError::DataDir { path: setup.data_dir.clone(), source })
    }
}

/// Refuses a data directory over which an older copy of itself was copied (rule J19). A start would go back to the old
/// journals, and delete the newer ones.
pub(crate) async fn check_not_mixed(
    shard: &Shard,
    setup: &ShardSetup,
    node_state: &NodeStateFile,
    image: &MetadataImage,
) -> Result<(), StartError> {
    if node_state.state().is_none() || Mutation::LaterJournalIgnored.is_active() {
        return Ok(());
    }
    let Some(last) = committed_start(shard, setup, node_state, image).await? else { return Ok(()) };
    match later_journals(shard, &setup.data_dir, last.incarnation).await?.pop() {
        Some(journal) => Err(StartError::MixedDirectory { path: setup.data_dir.clone(), journal }),
        None => Ok(()),
    }
}

/// Recovers every partition of this node.
pub(crate) async fn recover(
    shard: &Shard,
    setup: &ShardSetup,
    node_state: &NodeStateFile,
    image: &MetadataImage,
    origin: Origin,
    progress: &RecoveryProgress,
) -> Result<(NodeRecovery, OldFiles), StartError> {
    let committed = committed_start(shard, setup, node_state, image).await?;
    match &committed {
        None => check_space(shard, setup).await?,
        Some(last) => expect(shard, setup, last, progress).await?,
    }
    let live = live_partitions(setup, image, origin);
    let assigned = AssignedIds { next: image.next_partition_id() };
    let losses = damage::policy(setup, image);
    let store = &setup.store;
    let mut recovered =
        recover_with_policy(shard, &setup.data_dir, store, committed, &live, assigned, losses, progress).await?;
    check_metadata(image, &recovered)
        .map_err(|mismatch| StartError::MetadataMismatch { path: setup.data_dir.clone(), mismatch })?;
    check_metadata_end(setup, image, &recovered)?;
    let unused_replicas = UnusedReplicas::find(shard, setup, image, origin, &mut recovered).await?;
    damage::skip_tiered_offsets(setup.node, image, origin, &mut recovered);
    let has_given_up = damage::give_up_lost_records(setup, image, &mut recovered)?;
    committed
        .iter()
        .for_each(|last| damage::mark_replicas_recovering(setup.node, image, *last, origin, &mut recovered));
    damage::advance_counters(setup.node, image, origin, &mut recovered);
    let outdated = match committed {
        Some(last) if origin == Origin::NewMember => {
            give_up_replicas(shard, setup, image, last, &mut recovered).await?
        }
        Some(_) => Vec::new(),
        // Without its node state, a directory starts empty, but its journals may still have records.
        None => later_journals(shard, &setup.data_dir, Incarnation(0)).await?,
    };
    let report = &recovered.report;
    let after = match &committed {
        None => PreviousShutdown::Nothing,
        Some(last) if report.closed == usize::from(last.shards) => PreviousShutdown::CleanStop,
        Some(_) if report.witnessed == 0 => PreviousShutdown::Unknown,
        Some(_) => PreviousShutdown::Crash,
    };
    if after == PreviousShutdown::CleanStop && report.torn_tails() > 0 {
        tracing::warn!("the broker shut down cleanly, but its journals do not end as expected");
    }
    let summary = RecoverySummary {
        after,
        journals: report.journals,
        commits: report.commits,
        bytes: report.bytes,
        entries: report.entries,
        torn_tails: report.torn_tails(),
        unproven: report.unproven,
        wraps: report.wraps,
        partitions: recovered.partitions.len(),
        early_ack_topics: image.topics().filter(|topic| acknowledges_early(image, topic, setup.node)).count(),
        elapsed: report.elapsed,
    };
    let incarnation = next_incarnation(shard, setup, image, origin).await?;
    let is_kept = has_given_up || origin != Origin::Own;
    let set_aside = if is_kept { SetAside::kept(incarnation) } else { SetAside::until_copied(incarnation) };
    let orphans = report.orphans.clone();
    let journals = report.damaged.values().filter(|_| !image.members().is_empty());
    let journals = journals.map(|journal| journal.directory.clone()).chain(outdated).collect();
    // The start is proposed twice: here to place the partitions, and again when it is committed. The partitions do not
    // change in between. In a cluster they keep their slots.
    let start = image.propose(start_command(setup, incarnation))?;
    let mut started = image.clone();
    if image.members().is_empty() {
        started.apply(&start)?;
    }
    let free_bytes = shard.fs().free_bytes(&setup.data_dir).await.unwrap_or(0);
    let is_space_short = free_bytes < u64::from(setup.shards) * setup.store.journal_bytes_max;
    let mut shards = by_shard(setup, &started, recovered);
    unused_replicas.lend(&mut shards[0]);
    Ok((
        NodeRecovery { summary, incarnation, shards, is_space_short },
        OldFiles { orphans, journals, set_aside, unused_replicas },
    ))
}

/// Empties the replicas of a directory that has joined as a new member, and lists their files as orphans. The cluster
/// may have removed the markers and tombstones that their records wait for. Returns the journals, which have their
/// ends.
async fn give_up_replicas(
    shard: &Shard,
    setup: &ShardSetup,
    image: &MetadataImage,
    last: CommittedStart,
    recovered: &mut RecoveryResult,
) -> Result<Vec<PathBuf>, StartError> {
    recovered.sets.clear();
    let held = image.partitions().filter(|(.., one)| image.holding_shard(one, setup.node, setup.shards).is_some());
    for (.., partition) in held.filter(|(.., one)| image.replicas(one) != [setup.node]) {
        let id = partition.partition_id;
        let old = recovered.partitions.insert(id, RecoveredPartition::empty(id));
        recovered.report.orphans.extend(old.map(|old| old.directory(&setup.data_dir)));
    }
    recovered.report.orphans.push(groups_dir(&setup.data_dir));

    let names = journal_dirs(shard, setup).await?.into_iter();
    let names = names.filter(|name| incarnation_of(name) == Some(last.incarnation.0));
    Ok(names.map(|name| journals_dir(&setup.data_dir).join(name)).collect())
}

/// Checks that the metadata log has all changes that the journals rely on (rule G18).
fn check_metadata(image: &MetadataImage, recovered: &RecoveryResult) -> Result<(), MetadataMismatch> {
    // The metadata log has a partition before any record of it is stored.
    if let Some((&partition, _)) = recovered.partitions.range(image.next_partition_id()..).next() {
        return Err(MetadataMismatch::UnknownPartition { partition });
    }
    match recovered.sets.get(&SetId::METADATA).and_then(|stored| stored.state.as_ref()) {
        Some(state) if image.version() < state.metadata_version && !Mutation::OldMetadataLogTrusted.is_active() => {
            Err(MetadataMismatch::Older { expected: state.metadata_version, got: image.version() })
        }
        _ => Ok(()),
    }
}

/// Checks that the metadata log of a single node has all changes that the witnesses have seen (rule J4). Without them,
/// a deleted user or a shorter retention would return.
fn check_metadata_end(setup: &ShardSetup, image: &MetadataImage, recovered: &RecoveryResult) -> Result<(), StartError> {
    let expected = recovered.report.metadata_version;
    let got = image.version();
    if got >= expected || !image.members().is_empty() {
        return Ok(());
    }
    if !setup.accept_loss {
        return Err(StartError::MetadataEndLost { path: setup.data_dir.clone(), expected, got });
    }
    tracing::error!(
        %expected, %got,
        "discarding the latest changes in the metadata log: check topics, settings, users and ACLs"
    );
    Ok(())
}

/// Gives each partition and each replica set to its shard.
fn by_shard(setup: &ShardSetup, image: &MetadataImage, mut recovered: RecoveryResult) -> Vec<RecoveredShard> {
    let mut shards: Vec<_> = (0..setup.shards).map(|_| RecoveredShard::default()).collect();
    for (topic, _, partition) in image.partitions() {
        let Some(shard) = image.holding_shard(partition, setup.node, setup.shards) else { continue };
        let mut state =
            recovered.partitions.remove(&partition.partition_id).expect("every live partition is recovered");
        if Mutation::RestartDropsArrival.is_active() && image.is_arriving(partition, setup.node) {
            state = RecoveredPartition::empty(state.id);
        }
        // The node may have crashed before it began the assignment epoch.
        if state.assignment_epoch == AssignmentEpoch::FIRST
            && state.segments.is_empty()
            && image.is_arriving(partition, setup.node)
        {
            state.assignment_epoch = next_assignment_epoch(image);
        }
        shards[usize::from(shard.0)].partitions.push((state, partition_config(image, topic, partition, setup.node)));
    }
    for (id, set) in image.sets() {
        shards[usize::from(set.shard(setup.shards).0)].sets.extend(recovered.sets.remove_entry(&id));
    }
    shards
}

/// Returns the start whose journals are in force; `None` if the data directory was never used.
async fn committed_start(
    shard: &Shard,
    setup: &ShardSetup,
    node_state: &NodeStateFile,
    image: &MetadataImage,
) -> Result<Option<CommittedStart>, StartError> {
    let announced =
        image.node(setup.node).map(|state| CommittedStart { incarnation: state.incarnation, shards: state.shards });
    // The cluster also knows the starts of the node's earlier data directories.
    let journals = journal_dirs(shard, setup).await?;
    let is_here =
        |start: &CommittedStart| journals.iter().any(|name| incarnation_of(name) == Some(start.incarnation.0));
    let committed = node_state.committed(
        announced.filter(|start| image.members().is_empty() || (node_state.state().is_none() && is_here(start))),
    );
    let was_used = async |path| directories(shard, path).await.map(|names| !names.is_empty());
    if committed.is_none()
        && image.cluster_id().is_none()
        && (was_used(journals_dir(&setup.data_dir)).await? || was_used(partitions_dir(&setup.data_dir)).await?)
    {
        return Err(StartError::MetadataMismatch { path: setup.data_dir.clone(), mismatch: MetadataMismatch::Missing });
    }
    Ok(committed)
}

/// Names the cluster if it has no name yet. Call it before journals are created: journals beside a metadata log without
/// a name then prove that the real log is missing.
pub(crate) async fn name_cluster(
    shard: &Shard,
    security: &Security,
    controller: &mut Controller,
) -> Result<(), StartError> {
    if controller.image().cluster_id().is_some() {
        return Ok(());
    }
    // The level is the first record, so that a binary that does not support it reads nothing else.
    commit(controller, Command::RaiseLevel { level: FeatureLevel::newest() }).await?;
    if security.mode() == SecurityMode::Enforcing {
        commit(controller, Command::AlterAccess { change: AccessChange::Enforce }).await?;
    }
    commit(controller, Command::NameCluster { cluster_id: ClusterId::from_random(shard.random()) }).await
}

/// Records whether a node that is still alone has a token. In a cluster, the leader does that (`plain_links.rs`).
pub(crate) async fn note_token(security: &Security, controller: &mut Controller) -> Result<(), StartError> {
    let image = controller.image();
    let is_required = security.mode() != SecurityMode::Open;
    let is_changed = !image.access().is_enforced() && image.access().is_token_required() != is_required;
    if is_changed && image.members().is_empty() {
        commit(controller, Command::AlterAccess { change: AccessChange::RequireToken { is_required } }).await?;
    }
    Ok(())
}

/// Switches to the new journals, and commits `NodeStarted`. That record raises every leader epoch (rule J10: never a
/// second byte at an offset).
pub(crate) async fn commit_start(
    controller: &mut Controller,
    (node_state, identity): (NodeStateFile, Identity),
    setup: &ShardSetup,
    incarnation: Incarnation,
) -> Result<(), StartError> {
    let node_state = identity::record(node_state, &identity, setup, controller.image(), incarnation).await?;
    if !controller.image().members().is_empty() {
        // A majority must commit the record, and the start does not wait for one (`cluster::join`).
        return Ok(());
    }
    commit(controller, start_command(setup, incarnation)).await?;
    if setup.cluster.peer.is_some() {
        commit(
            controller,
            Command::RegisterNode {
                node: setup.node,
                registration: identity.registration.clone(),
                replaces: None,
                may_lose: false,
            },
        )
        .await?;
    }
    // Once the node has served, a metadata log without this record is too old.
    identity::record(node_state, &identity, setup, controller.image(), incarnation).await.map(drop)
}

async fn commit(controller: &mut Controller, command: Command) -> Result<(), StartError> {
    match controller.commit(command).await {
        Ok(_) => Ok(()),
        Err(ProposeError::Refused(error)) => Err(StartError::Metadata(error)),
        Err(ProposeError::Log(error)) => Err(StartError::MetadataLog(error)),
        Err(ProposeError::Cluster(_, reason)) => Err(StartError::Join(reason)),
    }
}

/// Removes the files of earlier starts. Runs before the broker serves, so that no new partition is mistaken for an old
/// one. A failure costs only disk space.
pub(crate) async fn retire(
    shard: &Shard,
    store: &Store,
    incarnation: Incarnation,
    OldFiles { journals, set_aside, unused_replicas, .. }: OldFiles,
) {
    if let Err(error) = set_aside.take(&shard.fs(), &journals).await {
        tracing::warn!(%error, "could not set damaged journals aside; they will be removed at the next startup");
    } else if let Err(error) = ouzel_storage::remove_old_journals(shard, store.data_dir(), incarnation).await {
        tracing::warn!(%error, "could not remove files from earlier runs; will retry at the next startup");
    }
    if let Err(error) = unused_replicas.clear(shard, store, incarnation).await {
        tracing::warn!(%error, "could not set unused replicas aside; will retry at the next startup");
    }
}

fn start_command(setup: &ShardSetup, incarnation: Incarnation) -> Command {
    Command::NodeStarted { node: setup.node, incarnation, shards: setup.shards }
}

fn live_partitions(
    setup: &ShardSetup,
    image: &MetadataImage,
    origin: Origin,
) -> BTreeMap<PartitionId, PartitionConfig> {
    image
        .partitions()
        .filter(|(_, _, partition)| image.holding_shard(partition, setup.node, setup.shards).is_some())
        .map(|(topic, _, partition)| (partition.partition_id, partition_config(image, topic, partition, setup.node)))
        .chain(UnusedReplicas::suspected(image, setup.node, origin))
        .collect()
}

/// Returns an incarnation above the committed one, and above every start that ended before it was committed. The
/// journals of such a start belong to nobody.
async fn next_incarnation(
    shard: &Shard,
    setup: &ShardSetup,
    image: &MetadataImage,
    origin: Origin,
) -> Result<Incarnation, StartError> {
    let entries = journal_dirs(shard, setup).await?;
    let latest = entries.iter().filter_map(|name| incarnation_of(name)).max().unwrap_or(0);
    let skipped = if origin == Origin::Restored { RESTORE_INCARNATION_COUNT } else { 0 };
    Ok(Incarnation(image.next_incarnation(setup.node).0.max(latest + 1) + skipped))
}

async fn journal_dirs(shard: &Shard, setup: &ShardSetup) -> Result<Vec<String>, StartError> {
    directories(shard, journals_dir(&setup.data_dir)).await
}

async fn directories(shard: &Shard, path: PathBuf) -> Result<Vec<String>, StartError> {
    match shard.fs().read_dir(&path).await {
        Ok(entries) => Ok(entries.into_iter().filter(|entry| entry.is_dir).map(|entry| entry.name).collect()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        Err(source) => Err(StartError::DataDir { path, source }),
    }
}

/// Tells `progress` how much there is to read: the journals of the committed start.
async fn expect(
    shard: &Shard,
    setup: &ShardSetup,
    last: &CommittedStart,
    progress: &RecoveryProgress,
) -> Result<(), StartError> {
    let path = journals_dir(&setup.data_dir);
    let mut file_bytes = 0;
    for name in journal_dirs(shard, setup).await? {
        if incarnation_of(&name) == Some(last.incarnation.0) {
            let files = shard.fs().read_dir(&path.join(name)).await;
            let files = files.map_err(|source| StartError::DataDir { path: path.clone(), source })?;
            file_bytes +=
                files.iter().filter(|file| file.name.ends_with(".journal")).map(|file| file.bytes).sum::<u64>();
        }
    }
    progress.expect(last.shards.into(), file_bytes);
    Ok(())
}

/// Returns whether a node has a replica in which the topic's batches may be acknowledged before they are synced.
fn acknowledges_early(image: &MetadataImage, topic: &Topic, node: NodeId) -> bool {
    let is_replicated_here =
        |partition: &Partition| partition.set.is_some() && image.replicas(partition).contains(&node);
    topic.config.rules().durability == Durability::Replicated && topic.partitions.iter().any(is_replicated_here)
}

/// Logs how far recovery is.
pub(crate) fn log_progress(progress: &RecoveryProgress) {
    let journals = progress.journals();
    let journals_total = progress.journals_total();
    let bytes = progress.bytes();
    let bytes_max = progress.bytes_max();
    tracing::info!(journals, journals_total, bytes, bytes_max, "recovering");
}

/// Checks at a first start that the journals can grow to their limit. Later starts skip this check: with a full disk,
/// the broker can still read and delete records, and a reserve holds the space that a start needs.
async fn check_space(shard: &Shard, setup: &ShardSetup) -> Result<(), StartError> {
    let path = setup.data_dir.clone();
    let fs = shard.fs();
    let unusable = |source| StartError::DataDir { path: path.clone(), source };
    let free = fs.free_bytes(&path).await.map_err(unusable)?;
    let mut journal_bytes = 0;
    for name in journal_dirs(shard, setup).await? {
        let files = fs.read_dir(&journals_dir(&path).join(name)).await.map_err(unusable)?;
        journal_bytes += files.iter().map(|file| file.bytes).sum::<u64>();
    }
    // The new journals start with one file each, while the old ones still exist.
    let first_files = u64::from(setup.shards) * setup.store.journal_file_bytes;
    let needed = setup.journal_bytes_max.saturating_sub(journal_bytes).max(first_files);
    match needed.saturating_sub(free) {
        0 => Ok(()),
        missing => Err(StartError::NoSpace { path, needed, missing }),
    }
}
