//! The list of groups: each shard is asked for the groups of its coordinators. Owns no state. Runs on the connection's
//! shard.

use std::rc::Rc;
use std::sync::Arc;

use ouzel_groups::GroupListing;
use ouzel_protocol::ShardIndex;
use ouzel_runtime::pace;

use super::Groups;
use crate::limits::RESPONSE_COPY_COUNT;
use crate::services::coordinators::CoordinatorError;
use crate::shard::work_memory::{Fitted, fitted};

/// Work memory of one listed group without its names, in bytes.
const LISTING_BYTES: usize = 288;

/// Lists the groups in one of `states` and of one of `kinds`, in no order. An empty filter matches all groups. Also
/// returns an error if groups of this node may be missing. The list and its response may take `room` bytes.
pub(crate) async fn list(
    groups: &Rc<Groups>,
    states: &Arc<[String]>,
    kinds: &Arc<[String]>,
    room: usize,
) -> Fitted<(Vec<GroupListing>, Option<CoordinatorError>)> {
    let mut listed = Vec::new();
    let mut bytes = 0;
    let mut failed = None;
    for shard in 0..groups.state.links.len() {
        let shard = ShardIndex(u16::try_from(shard).unwrap_or(u16::MAX));
        let states = Arc::clone(states);
        let kinds = Arc::clone(kinds);
        let of_shard = groups.at_shard(shard, async move |groups| {
            let states: Vec<&str> = states.iter().map(String::as_str).collect();
            let kinds: Vec<&str> = kinds.iter().map(String::as_str).collect();
            let mut listed = Vec::new();
            let mut bytes = bytes;
            for coordinator in groups.serving().await? {
                let read = coordinator.read(|groups| {
                    let of_coordinator = groups.list(&states, &kinds);
                    bytes += of_coordinator.iter().map(work_bytes).sum::<usize>();
                    if bytes <= room {
                        listed.extend(of_coordinator);
                    }
                });
                read.await?;
                pace().await;
            }
            Ok((listed, bytes))
        });
        match of_shard.await.flatten() {
            Ok((of_shard, bytes_so_far)) => {
                listed.extend(of_shard);
                bytes = bytes_so_far;
            }
            Err(error) => failed = Some(error),
        }
    }
    fitted((listed, failed), bytes, room)
}

/// Returns the work memory of one group. The list shares the group's names, which only the response copies.
fn work_bytes(group: &GroupListing) -> usize {
    LISTING_BYTES + RESPONSE_COPY_COUNT * (group.group_id.as_str().len() + group.protocol_type.len())
}
