//! Repairs a metadata log that is damaged, missing or too old by copying the metadata from another node (rule G18).
//! Shard 0 does this during startup. A node without peers has nobody to copy from, so it refuses to start instead.

use ouzel_broker_core::MetadataError;
use ouzel_protocol::MetadataVersion;
use ouzel_runtime::Shard;
use ouzel_storage::format::node_state::NodeState;
use ouzel_storage::{Proof, delete_replica};

use crate::cluster::metadata_copy;
use crate::config::setup::ShardSetup;
use crate::peers::callers::PeerPort;
use crate::shard::controller::{Controller, OpenError};
use crate::shard::set_aside::SetAside;
use crate::startup::data_dir::metadata_dir;
use crate::startup::error::{MetadataMismatch, StartError};

/// A node that can get the metadata from its peers, if it has a listener for them and has started before.
pub(super) struct MetadataRepair<'a> {
    pub(super) shard: &'a Shard,
    pub(super) setup: &'a ShardSetup,
    pub(super) member: Option<(PeerPort<'a>, NodeState)>,
}

impl MetadataRepair<'_> {
    /// Opens the metadata log. A damaged one is set aside, but only when its replacement is here.
    pub(super) async fn open(&self) -> Result<Controller, StartError> {
        let Self { shard, setup, member } = *self;
        let open = async || Controller::open(shard, &setup.data_dir, setup.settings.clone()).await;
        let (error, (port, state)) = match (open().await, member) {
            (Err(error), Some(member)) if is_damage(&error) => (error, member),
            (opened, _) => return Ok(opened?),
        };
        tracing::error!(%error, "the metadata log is damaged: copying the metadata from another node");
        let image = metadata_copy::receive(port, state.cluster_id, state.metadata_version).await;
        let path = metadata_dir(&setup.data_dir);
        let fs = shard.fs();
        let set_aside = SetAside::until_copied(state.incarnation)
            .take(&fs, std::slice::from_ref(&path))
            .await
            .map_err(|source| StartError::DataDir { path, source })?;
        let replace = async || {
            let mut controller = open().await?;
            controller.install(image.clone(), &[]).await?;
            Ok::<_, OpenError>(controller)
        };
        match replace().await {
            // The other node has all that the damaged log had.
            Err(OpenError::Log(error)) if error.needs_space() => {
                for path in set_aside {
                    delete_replica(&fs, &path, Proof::Duplicate).await?;
                }
                Ok(replace().await?)
            }
            replaced => Ok(replaced?),
        }
    }

    /// Installs newer metadata if `error` says that the log is too old. Otherwise returns the error.
    pub(super) async fn catch_up(&self, controller: &mut Controller, error: StartError) -> Result<(), StartError> {
        let image = controller.image();
        let is_alone = image.cluster_id().is_some() && image.members().len() <= 1 && self.setup.cluster.join.is_empty();
        let (StartError::MetadataMismatch { mismatch, .. }, Some((port, state)), false) =
            (&error, self.member, is_alone)
        else {
            return Err(error);
        };
        let version_min = match *mismatch {
            MetadataMismatch::OtherCluster { .. } => return Err(error),
            MetadataMismatch::Missing => state.metadata_version,
            MetadataMismatch::Older { expected, .. } => expected,
            MetadataMismatch::UnknownPartition { .. } => MetadataVersion(image.version().0 + 1),
        };
        tracing::error!(%mismatch, "the metadata log has lost changes: copying the metadata from another node");
        let image = metadata_copy::receive(port, state.cluster_id, version_min).await;
        controller.install(image, &[]).await.map_err(StartError::MetadataLog)
    }
}

fn is_damage(error: &OpenError) -> bool {
    match error {
        OpenError::Log(error) => error.is_damage(),
        OpenError::Records(error) => {
            !matches!(error, MetadataError::LevelTooOld { .. } | MetadataError::LevelTooHigh { .. })
        }
    }
}
