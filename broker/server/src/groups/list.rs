//! The list of groups: each shard is asked for the groups of its coordinators. Owns no state. Runs on the connection's
//! shard.

use std::rc::Rc;

use ouzel_groups::GroupListing;
use ouzel_protocol::ShardIndex;

use super::{CoordinatorError, at_shard, offsets_topic, serving_here};
use crate::groups::Groups;

/// Lists the groups in one of `states` and of one of `kinds`, in no order. An empty filter matches all groups. Also
/// returns an error if groups may be missing.
pub(crate) async fn list(
    groups: &Rc<Groups>,
    states: &[String],
    kinds: &[String],
) -> (Vec<GroupListing>, Option<CoordinatorError>) {
    let mut listed = Vec::new();
    let topics = &groups.state.topics;
    let topic = offsets_topic(&groups.state);
    let is_partial =
        topic.is_some_and(|topic| topic.partitions.iter().any(|partition| topics.resolve(partition).leader.is_none()));
    let mut failed = is_partial.then_some(CoordinatorError::Failed);
    for shard in 0..groups.state.links.len() {
        let shard = ShardIndex(u16::try_from(shard).unwrap_or(u16::MAX));
        let states = states.to_vec();
        let kinds = kinds.to_vec();
        let of_shard = at_shard(groups, shard, async move |groups| {
            let states: Vec<&str> = states.iter().map(String::as_str).collect();
            let kinds: Vec<&str> = kinds.iter().map(String::as_str).collect();
            let mut listed = Vec::new();
            for coordinator in serving_here(&groups).await? {
                listed.extend(coordinator.read(|groups| groups.list(&states, &kinds)).await?);
            }
            Ok(listed)
        });
        match of_shard.await.flatten() {
            Ok(of_shard) => listed.extend(of_shard),
            Err(error) => failed = Some(error),
        }
    }
    (listed, failed)
}
