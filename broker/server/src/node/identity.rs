//! The identity of a node: checks that node state, metadata log and settings belong together, and notices a copied data
//! directory. `ouzel_storage` owns the file. Runs on shard 0 before the broker serves.

use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::UNIX_EPOCH;

use ouzel_broker_core::MetadataImage;
use ouzel_protocol::{DirectoryId, Incarnation};
use ouzel_storage::NodeStateFile;
use ouzel_storage::format::node_state::{Fingerprint, NodeState};

use crate::error::{MetadataMismatch, StartError};
use crate::setup::ShardSetup;

/// Refuses a start as another node, or with a metadata log that the last start did not leave.
pub(crate) fn check(state: &NodeState, setup: &ShardSetup, image: &MetadataImage) -> Result<(), StartError> {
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

/// Writes the node state of this start, which puts the new journals in force. A copy may lack records that its original
/// has acknowledged, so it gets a directory id of its own (rule G2).
pub(crate) async fn record(
    file: NodeStateFile,
    setup: &ShardSetup,
    image: &MetadataImage,
    incarnation: Incarnation,
) -> Result<NodeStateFile, StartError> {
    let fingerprint =
        fingerprint(file.path()).map_err(|source| StartError::DataDir { path: setup.data_dir.clone(), source })?;
    let drawn = DirectoryId(rand::random());
    let directory_id = match file.state() {
        Some(old) if old.fingerprint == fingerprint => old.directory_id,
        Some(old) => {
            tracing::info!(original = %old.directory_id, directory_id = %drawn, "the data directory is a copy and gets a new id");
            drawn
        }
        None => drawn,
    };
    let state = NodeState {
        cluster_id: image.cluster_id().expect("a start names the cluster before it creates journals"),
        node: setup.node,
        directory_id,
        fingerprint,
        incarnation,
        shards: setup.shards,
        metadata_version: image.version(),
    };
    Ok(file.write(&state).await?)
}

/// Leaves out the device number, which can change at every boot.
fn fingerprint(path: &Path) -> io::Result<Fingerprint> {
    let metadata = std::fs::metadata(path)?;
    let birth = metadata.created().ok().and_then(|time| time.duration_since(UNIX_EPOCH).ok());
    Ok(Fingerprint { inode: metadata.ino(), birth_ns: birth.map_or(0, |birth| birth.as_nanos() as u64) })
}
