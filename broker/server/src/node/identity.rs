//! Establishes who this node is before it starts serving. Shard 0 checks that the node state file, the metadata log and
//! the settings belong together, and then either resumes as the same cluster member or joins as a new one.
//!
//! The hard part is detecting a data directory that is a copy or an old disk snapshot. It may be missing records that
//! the original acknowledged, so it must not take the original's place (rules G2 and G27). The files themselves are
//! read and written by `ouzel_storage`.

use futures_util::future::{Either, select};
use ouzel_broker_core::history::History;
use ouzel_broker_core::{MetadataImage, Registration};
use ouzel_protocol::mutation::Mutation;
use ouzel_protocol::peer::HistoryStatus;
use ouzel_protocol::{ClusterId, DirectoryId, Incarnation, ReplicaId};
use ouzel_runtime::Shard;
use ouzel_storage::format::node_state::{Fingerprint, NodeState};
use ouzel_storage::{HistoryFile, NodeStateFile};

use crate::cluster::bootstrap::{self, Claim};
use crate::cluster::join::{JoinError, JoiningNode};
use crate::cluster::startup_check::{Resumption, StartupCheck};
use crate::config::setup::ShardSetup;
use crate::net::addresses::Addresses;
use crate::net::join_list::JoinList;
use crate::net::loopback;
use crate::peers::callers::PeerPort;
use crate::shard::controller::Controller;
use crate::startup::error::{MetadataMismatch, StartError};

/// The cluster id in the node state while `ouzel cluster recover` is not complete. No cluster draws it.
pub(super) const IN_RECOVERY: ClusterId = ClusterId(u128::MAX);
/// The placeholder cluster id of a data directory whose restore from a bucket has not finished. All files of such a
/// directory may be removed.
pub const IN_RESTORE: ClusterId = ClusterId(u128::MAX - 1);

/// Refuses a start as another node, or with a metadata log that the last start did not leave.
fn check(state: &NodeState, setup: &ShardSetup, image: &MetadataImage) -> Result<(), StartError> {
    let path = setup.data_dir.clone();
    if state.node != setup.node {
        return Err(StartError::OtherNode { path, expected: setup.node, got: state.node });
    }
    if [IN_RECOVERY, IN_RESTORE].contains(&state.cluster_id) {
        return Err(StartError::InRecovery { path });
    }
    let mismatch = match image.cluster_id() {
        None => MetadataMismatch::Missing,
        Some(got) if got != state.cluster_id => MetadataMismatch::OtherCluster { expected: state.cluster_id, got },
        Some(_) if image.version() < state.metadata_version => {
            MetadataMismatch::Older { expected: state.metadata_version, got: image.version() }
        }
        Some(_) => return Ok(()),
    };
    Err(StartError::MetadataMismatch { path, mismatch })
}

/// The way in which the data directory comes to its place in this start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Origin {
    /// The directory goes on where it has ended.
    Own,
    /// The directory has just joined a cluster. Its votes, logs and replicas are those of another member.
    NewMember,
    /// All nodes run on copies, which may be from different times. A single node on a copy is the simplest case.
    Restored,
}

/// The identity of the data directory in this start.
#[derive(Debug)]
pub(crate) struct Identity {
    pub(crate) registration: Registration,
    pub(crate) origin: Origin,
    fingerprint: Fingerprint,
}

/// Opens the history of a node with a peer port. A history from another directory or cluster is ignored.
pub(super) async fn open_history(
    shard: &Shard,
    setup: &ShardSetup,
    state: Option<NodeState>,
) -> Result<HistoryFile, StartError> {
    let (file, content) = HistoryFile::open(shard, &setup.data_dir).await?;
    let owner = state.map(|state| (state.cluster_id, state.directory_id));
    let stored = content.and_then(|content| History::decode(&content).ok());
    *setup.history.lock() = stored.filter(|stored| stored.owner == owner).unwrap_or_else(|| History::new(owner));
    Ok(file)
}

/// Stores the history durably.
pub(super) async fn store_history(setup: &ShardSetup, file: &mut HistoryFile) -> Result<(), StartError> {
    let content = setup.history.lock().encode();
    Ok(file.write(&content).await?)
}

/// Finds the id of the data directory, and joins the cluster if the cluster does not know that id. A copy or an old
/// disk snapshot may be missing records that its original acknowledged, so it gets a new id (rules G2 and G27).
///
/// Returns `None` after it has installed newer metadata. Call it again then.
pub(crate) async fn establish(
    shard: &Shard,
    setup: &ShardSetup,
    addresses: &Addresses,
    peer: Option<(PeerPort<'_>, &mut HistoryFile)>,
    file: &NodeStateFile,
    controller: &mut Controller,
) -> Result<Option<Identity>, StartError> {
    let known = controller.image();
    file.state().map_or(Ok(()), |state| check(&state, setup, known))?;
    check_membership(setup, known)?;

    // The device number is left out, because it can change at every boot.
    let birth = shard.fs().birth(file.path()).await;
    let (inode, birth_ns) = birth.map_err(|source| StartError::DataDir { path: setup.data_dir.clone(), source })?;
    let fingerprint = Fingerprint { inode, birth_ns };
    let is_copy = setup.cluster.is_restored
        || (file.state().is_some_and(|old| old.fingerprint != fingerprint) && !setup.cluster.is_moved);
    let register = |directory_id| addresses.registration(directory_id, setup.cluster.rack.clone());
    let identity = |directory_id, origin| Identity { registration: register(directory_id), origin, fingerprint };
    // Without peers, nobody has the records that a copy may be missing, so starting on one is a restore.
    let origin_alone =
        if is_copy && !Mutation::SingleNodeRestoreIgnored.is_active() { Origin::Restored } else { Origin::Own };
    let drawn = DirectoryId(shard.random());
    let stored = file.state().map(|old| old.directory_id);
    let alone = identity(stored.filter(|_| !is_copy).unwrap_or(drawn), origin_alone);
    let Some((port, history_file)) = peer else { return Ok(Some(alone)) };

    let list = &JoinList::new(&setup.cluster.join, addresses);
    let registration = &register(drawn);
    let limits = setup.size_limits.batch_limits();
    let may_lose = setup.accept_loss;
    let joining_node = JoiningNode { node: setup.node, port, addresses, list, known, registration, may_lose, limits };
    // No other node relies on the only member, unless its backup is from before the growth of the cluster.
    let is_only = known.members().len() == 1;
    let may_have_peers = !is_only || (setup.cluster.is_restored && !list.others.is_empty());
    let member = known.members().get(&setup.node);
    let image = match member.filter(|member| is_only || Some(member.registration.directory_id) == stored) {
        Some(member) => match resume(setup, &joining_node, member.id, is_copy && may_have_peers, history_file).await? {
            Resumption::AsBefore => {
                bootstrap::listen(port, known, bootstrap::LISTENING).await?;
                let is_restored = setup.history.lock().standing == HistoryStatus::Restored;
                let origin = if is_restored { Origin::Restored } else { origin_alone };
                return Ok(Some(identity(member.registration.directory_id, origin)));
            }
            Resumption::AsNewMember(image) => {
                tracing::info!(directory_id = %drawn, "the data directory is a copy; assigning it a new id");
                image
            }
            Resumption::AfterInstall(image) => {
                controller.install(image, &[]).await.map_err(StartError::MetadataLog)?;
                return Ok(None);
            }
        },
        None if known.members().is_empty() && list.others.is_empty() => {
            bootstrap::listen(port, known, bootstrap::LISTENING).await?;
            return Ok(Some(alone));
        }
        None => {
            let Some(image) = joining_node.join().await? else {
                bootstrap::listen(port, known, bootstrap::LISTENING_AFTER_LIST).await?;
                return Ok(Some(identity(drawn, origin_alone)));
            };
            image
        }
    };

    install(setup, controller, image).await?;
    Ok(Some(identity(drawn, Origin::NewMember)))
}

/// Takes the metadata of the cluster that has admitted this node.
async fn install(setup: &ShardSetup, controller: &mut Controller, image: MetadataImage) -> Result<(), StartError> {
    let own = controller.image();
    let shares_an_id = own.partitions().any(|(topic, _, partition)| {
        image.locate(partition.partition_id).is_some_and(|(other, ..)| other.topic_id != topic.topic_id)
    });
    if image.version() <= own.version() || shares_an_id {
        let reason = "the data directory is ahead of the cluster, which must have been restored from a backup; keep the \
                      directory, and start this node with an empty one";
        return Err(StartError::Join(reason.to_owned()));
    }
    for topic in image.topics_only_on(setup.node).into_iter().filter(|_| setup.accept_loss) {
        tracing::error!(
            topic,
            "this node had the only replica: offsets that are missing from its data directory will be reused, so reset \
             the consumer groups' offsets"
        );
    }
    controller.install(image, &[]).await.map_err(StartError::MetadataLog)
}

fn check_membership(setup: &ShardSetup, image: &MetadataImage) -> Result<(), StartError> {
    if !image.members().contains_key(&setup.node) && image.removed(setup.node).is_some() {
        return Err(StartError::Removed { node: setup.node });
    }
    if !image.members().is_empty() && setup.cluster.peer.is_none() {
        return Err(StartError::PeerMissing { path: setup.data_dir.clone() });
    }
    Ok(())
}

/// Lets the peers decide whether the directory goes on as the member `id`.
async fn resume(
    setup: &ShardSetup,
    joining_node: &JoiningNode<'_>,
    id: ReplicaId,
    is_copy: bool,
    file: &mut HistoryFile,
) -> Result<Resumption, StartError> {
    let JoiningNode { port, list, known, registration, .. } = *joining_node;
    let history = &setup.history;
    let standing = || history.lock().standing;
    let startup_check = StartupCheck { id, port, list, known, registration, history };
    if standing() == HistoryStatus::Member && is_copy {
        // This is not stored, so a later start can still have `--moved`.
        history.lock().disqualify(false);
    } else if standing() == HistoryStatus::Member {
        if let Some(flaw) = loopback::flaw_of_restart(setup.node, registration, known) {
            return Err(StartError::Join(flaw));
        }
        startup_check.responding(startup_check.check()).await?;
        if standing() != HistoryStatus::Member {
            store_history(setup, file).await?;
        }
    }
    match standing() {
        HistoryStatus::Member | HistoryStatus::Restored => return Ok(Resumption::AsBefore),
        HistoryStatus::Forked if !setup.accept_loss => return Err(StartError::Forked { path: setup.data_dir.clone() }),
        _ if known.members().len() == 1 && list.others.is_empty() => {
            let reason =
                "the data directory is an old disk snapshot from before the other nodes joined; list them with --join";
            return Err(StartError::Join(reason.to_owned()));
        }
        HistoryStatus::Forked | HistoryStatus::Outdated => {}
    }

    let join_or_restore = async {
        startup_check.check_membership().await?;
        match select(Box::pin(startup_check.await_restore()), Box::pin(joining_node.join())).await {
            Either::Left((restored, _)) => restored,
            Either::Right((joined, _)) => Ok(Resumption::AsNewMember(joined?.expect("a member founds no cluster"))),
        }
    };
    let resumption = startup_check.responding(join_or_restore).await?;
    if matches!(resumption, Resumption::AsBefore) {
        store_history(setup, file).await?;
        tracing::warn!(
            "all members are running on copied data directories: restoring the cluster; records written after the \
             copies were taken are lost"
        );
    }
    Ok(resumption)
}

/// Writes the node state of this start, which puts the new journals in force.
pub(crate) async fn record(
    file: NodeStateFile,
    identity: &Identity,
    setup: &ShardSetup,
    image: &MetadataImage,
    incarnation: Incarnation,
) -> Result<NodeStateFile, StartError> {
    let state = NodeState {
        cluster_id: image.cluster_id().expect("a start names the cluster before it creates journals"),
        node: setup.node,
        directory_id: identity.registration.directory_id,
        fingerprint: identity.fingerprint,
        incarnation,
        shards: setup.shards,
        metadata_version: image.version(),
    };
    Ok(file.write(&state).await?)
}

impl From<JoinError> for StartError {
    fn from(error: JoinError) -> Self {
        match error {
            JoinError::Refused(reason) => Self::Join(reason),
            JoinError::Removed(node) => Self::Removed { node },
            JoinError::Metadata(error) => Self::Metadata(error),
        }
    }
}

impl From<Claim> for StartError {
    fn from(claim: Claim) -> Self {
        Self::Claimed(claim.to_string())
    }
}
