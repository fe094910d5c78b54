//! Lists the groups of this node, by asking one shard after another for the groups that it coordinates.

use std::rc::Rc;
use std::sync::Arc;

use ouzel_groups::GroupListing;
use ouzel_protocol::ShardIndex;
use ouzel_runtime::pace;

use super::Groups;
use crate::limits::RESPONSE_COPY_COUNT;
use crate::services::coordinators::CoordinatorError;
use crate::shard::work_memory::{Fitted, fitted};

/// The work memory of one listed group, not counting its names.
const LISTING_BYTES: usize = 288;

impl Groups {
    /// Lists the groups whose state is in `states` and whose kind is in `kinds`, in no particular order. An empty
    /// filter matches all groups. Also returns an error if some of this node's groups may be missing. The list and the
    /// response that is built from it may use `room` bytes.
    pub(crate) async fn list(
        self: &Rc<Self>,
        states: &Arc<[String]>,
        kinds: &Arc<[String]>,
        room: usize,
    ) -> Fitted<(Vec<GroupListing>, Option<CoordinatorError>)> {
        let mut listed = Vec::new();
        let mut bytes = 0;
        let mut failed = None;
        for shard in (0..).map(ShardIndex).take(self.state.links.len()) {
            let states = Arc::clone(states);
            let kinds = Arc::clone(kinds);
            let work = async move |there: Rc<Self>| there.list_here(&states, &kinds, bytes, room).await;
            match self.at_shard(shard, work).await.flatten() {
                Ok((found, bytes_so_far)) => {
                    listed.extend(found);
                    bytes = bytes_so_far;
                }
                Err(error) => failed = Some(error),
            }
        }
        fitted((listed, failed), bytes, room)
    }

    /// Lists the matching groups of this shard, and adds their memory to `bytes`. Once that exceeds `room`, further
    /// groups are only counted.
    async fn list_here(
        self: &Rc<Self>,
        states: &[String],
        kinds: &[String],
        mut bytes: usize,
        room: usize,
    ) -> Result<(Vec<GroupListing>, usize), CoordinatorError> {
        let states: Vec<&str> = states.iter().map(String::as_str).collect();
        let kinds: Vec<&str> = kinds.iter().map(String::as_str).collect();

        let mut listed = Vec::new();
        for coordinator in self.serving().await? {
            let read = coordinator.read(|groups| {
                let found = groups.list(&states, &kinds);
                bytes += found.iter().map(work_bytes).sum::<usize>();
                if bytes <= room {
                    listed.extend(found);
                }
            });
            read.await?;
            pace().await;
        }
        Ok((listed, bytes))
    }
}

/// Returns the work memory of one group. The list shares the group's names, which only the response copies.
fn work_bytes(group: &GroupListing) -> usize {
    LISTING_BYTES + RESPONSE_COPY_COUNT * (group.group_id.as_str().len() + group.protocol_type.len())
}
