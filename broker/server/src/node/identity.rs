//! The identity of a node: checks that node state, metadata log and settings belong together, and notices a copied data
//! directory. `ouzel_storage` owns the file. Runs on shard 0 before the broker serves.

use ouzel_broker_core::{MetadataImage, Registration};
use ouzel_protocol::{DirectoryId, Incarnation};
use ouzel_runtime::Shard;
use ouzel_storage::NodeStateFile;
use ouzel_storage::format::node_state::{Fingerprint, NodeState};

use crate::addresses::Addresses;
use crate::cluster::founding::{self, Claim};
use crate::cluster::join::{Applicant, JoinError};
use crate::error::{MetadataMismatch, StartError};
use crate::join_list::JoinList;
use crate::loopback;
use crate::peers::callers::PeerPort;
use crate::setup::ShardSetup;
use crate::shard::controller::Controller;

/// Refuses a start as another node, or with a metadata log that the last start did not leave.
fn check(state: &NodeState, setup: &ShardSetup, image: &MetadataImage) -> Result<(), StartError> {
    let path = setup.data_dir.clone();
    if state.node != setup.node {
        return Err(StartError::OtherNode { path, expected: setup.node, got: state.node });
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

/// The identity of the data directory in this start.
#[derive(Debug)]
pub(crate) struct Identity {
    pub(crate) registration: Registration,
    /// Set if the directory has just joined a cluster. Votes and logs in it are then those of another member.
    pub(crate) is_new_member: bool,
    fingerprint: Fingerprint,
}

/// Finds the id of the data directory, and joins the cluster if that does not know the id. A copy may lack records that
/// its original has acknowledged, so it gets an id of its own (rule G2).
pub(crate) async fn establish(
    shard: &Shard,
    setup: &ShardSetup,
    addresses: &Addresses,
    peer: Option<PeerPort<'_>>,
    file: &NodeStateFile,
    controller: &mut Controller,
) -> Result<Identity, StartError> {
    let path = setup.data_dir.clone();
    let members = controller.image().members();
    file.state().map_or(Ok(()), |state| check(&state, setup, controller.image()))?;
    if !members.contains_key(&setup.node) && controller.image().removed(setup.node).is_some() {
        return Err(StartError::Removed { node: setup.node });
    }
    if !members.is_empty() && setup.cluster.peer.is_none() {
        return Err(StartError::PeerMissing { path });
    }
    // The device number is left out, because it can change at every boot.
    let (inode, birth_ns) =
        shard.fs().birth(file.path()).await.map_err(|source| StartError::DataDir { path, source })?;
    let fingerprint = Fingerprint { inode, birth_ns };
    let drawn = DirectoryId(shard.random());
    let known = members.get(&setup.node).map(|member| member.registration.directory_id);
    let directory_id = match (file.state(), known) {
        // No other node relies on the only member.
        (_, Some(known)) if members.len() == 1 => known,
        (Some(old), _) if old.fingerprint == fingerprint || setup.cluster.is_moved => old.directory_id,
        (Some(old), _) => {
            tracing::info!(original = %old.directory_id, directory_id = %drawn, "the data directory is a copy and gets a new id");
            drawn
        }
        (None, _) => drawn,
    };
    let registration = addresses.registration(directory_id, setup.cluster.rack.clone());
    let list = JoinList::new(&setup.cluster.join, addresses);
    let is_new_member = known != Some(directory_id) && !(members.is_empty() && list.others.is_empty());
    let Some(port) = peer else { return Ok(Identity { registration, is_new_member, fingerprint }) };
    if !is_new_member {
        if let Some(flaw) = loopback::flaw_of_restart(setup.node, &registration, controller.image()) {
            return Err(StartError::Join(flaw));
        }
        founding::listen(port, controller.image(), founding::LISTENING).await?;
        return Ok(Identity { registration, is_new_member, fingerprint });
    }
    let registration = Registration { directory_id: drawn, ..registration };
    // A copy brings the partitions without replicas along.
    let may_lose = setup.accept_loss || file.state().is_some();
    let known = controller.image();
    let limits = setup.size_limits.batch_limits();
    let applicant = Applicant {
        node: setup.node,
        port,
        addresses,
        list: &list,
        known,
        registration: &registration,
        may_lose,
        limits,
    };
    let Some(image) = applicant.join().await? else {
        founding::listen(port, known, founding::LISTENING_AFTER_LIST).await?;
        return Ok(Identity { registration, is_new_member: false, fingerprint });
    };
    if file.state().is_none() && setup.accept_loss {
        for topic in image.topics_only_on(setup.node) {
            tracing::error!(
                topic,
                "this node had the only copy: if the data directory is new, offsets begin at 0 again, so reset the groups"
            );
        }
    }
    controller.install(image, &[]).await.map_err(StartError::MetadataLog)?;
    Ok(Identity { registration, is_new_member, fingerprint })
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
            JoinError::Metadata(error) => Self::Metadata(error),
        }
    }
}

impl From<Claim> for StartError {
    fn from(claim: Claim) -> Self {
        Self::Claimed(claim.to_string())
    }
}
