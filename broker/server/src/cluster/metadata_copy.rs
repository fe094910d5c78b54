//! Restores the metadata of a member whose own metadata log is damaged, missing or too old. Such a node may not know
//! the address of any peer, but all other members keep dialing its shard 0, so it answers their hellos with a request
//! for their metadata.

use std::io;
use std::rc::Rc;
use std::time::Duration;

use ouzel_broker_core::MetadataImage;
use ouzel_protocol::peer::Caller;
use ouzel_protocol::{ClusterId, ErrorCode, MetadataVersion};
use ouzel_runtime::timeout_at;

use crate::peers::call::{CallError, CallResult, PeerCall, Raw};
use crate::peers::callers::{Callers, PeerPort};
use crate::peers::calls::GetMetadata;
use crate::peers::link::call_once;
use crate::peers::wire::Wire;
use crate::shard::state::ShardState;

/// Time between two log lines, and longest time for one connection.
const PATIENCE: Duration = GetMetadata::TIME_LIMIT;

/// Waits until a member of the cluster connects whose metadata has at least `version_min`, and returns that metadata.
pub(crate) async fn receive(port: PeerPort<'_>, cluster_id: ClusterId, version_min: MetadataVersion) -> MetadataImage {
    let shard = port.shard;
    let mut callers = Callers::new(port);
    let mut reason = "no other node has connected".to_owned();
    let mut log_at = shard.now() + PATIENCE;
    loop {
        if let Ok((wire, hello)) = timeout_at(shard, log_at, callers.next()).await
            && hello.cluster_id == cluster_id.0
            && hello.replica.is_some()
        {
            match timeout_at(shard, shard.now() + PATIENCE, ask(wire, cluster_id, version_min)).await {
                Ok(Ok(Ok(image))) => return image,
                Ok(Ok(Err(refusal))) => reason = refusal,
                // The peer calls again.
                Ok(Err(_)) | Err(_) => {}
            }
        }
        if shard.now() >= log_at {
            log_at = shard.now() + PATIENCE;
            tracing::warn!(
                version_min = version_min.0,
                reason,
                "waiting to copy the metadata from another node: start the other nodes; if none has an intact metadata \
                 log, restore the `metadata` directory"
            );
        }
    }
}

/// Asks the node at the other end. Returns its metadata, or the reason why it has none to give.
pub(super) async fn ask(
    mut wire: Wire,
    cluster_id: ClusterId,
    version_min: MetadataVersion,
) -> io::Result<Result<MetadataImage, String>> {
    let response = call_once(&mut wire, GetMetadata { version_min }).await?;
    Ok(response.map_err(|error| error.message).and_then(|Raw(snapshot)| {
        let image = MetadataImage::decode_snapshot(&snapshot).map_err(|error| error.to_string())?;
        let fits = image.cluster_id() == Some(cluster_id) && image.version() >= version_min;
        if fits { Ok(image) } else { Err("a node sent metadata that does not match the request".to_owned()) }
    }))
}

/// Handles a request for the metadata that arrives on a link.
pub(super) async fn handle(state: Rc<ShardState>, call: GetMetadata, _: Caller) -> CallResult<Raw> {
    snapshot(&state.topics.image(), call)
}

/// Returns a snapshot of the metadata, if it is recent enough for the caller.
pub(super) fn snapshot(image: &MetadataImage, call: GetMetadata) -> CallResult<Raw> {
    if image.version() < call.version_min {
        let message = format!("the other node only has version {}", image.version());
        return Err(CallError::new(ErrorCode::NotController, message));
    }
    Ok(Raw(image.encode_snapshot().into()))
}
