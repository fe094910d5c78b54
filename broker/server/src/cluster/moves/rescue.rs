//! `ouzel cluster rescue`: finds the homes without a leader, and makes the longest copy of each of their partitions
//! its new home. `ouzel_broker_core` plans that. Runs on shard 0 of any node.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use ouzel_broker_core::rescue::Rescue;
use ouzel_broker_core::{Home, MetadataImage};
use ouzel_protocol::peer::{Call, Extent, MoveRequest};
use ouzel_protocol::{ErrorCode, NodeId, SetId};

use super::calls::{Outcome, ask, encoded};
use crate::change_log::Requester;
use crate::shard::metadata_changes::change_all;
use crate::shard::state::ShardState;

/// Time for which a home must have no leader. An election takes less.
const LEADERLESS_TIME: Duration = Duration::from_secs(3);

/// Plans a rescue, and carries it out if there is a `requester`. Returns the plan.
pub(crate) async fn run(state: &ShardState, requester: Option<Requester>) -> Outcome<Rescue> {
    let mut homes = leaderless(state)?;
    if homes.is_empty() {
        return Ok(Rescue::default());
    }
    state.shard.sleep(LEADERLESS_TIME).await;
    homes = &homes & &leaderless(state)?;
    let image = state.topics.image();
    let rescue = plan(state, &image, &homes).await?;
    if let Some(requester) = requester {
        let commands = rescue.commands(&image, state.topics.leaders().term_max());
        change_all(state, &requester, commands).await.into_iter().try_for_each(|outcome| outcome.map(drop))?;
    }
    Ok(rescue)
}

/// Returns the homes without a leader, also the empty sets.
fn leaderless(state: &ShardState) -> Outcome<BTreeSet<Home>> {
    let image = state.topics.image();
    let leaders = state.topics.leaders();
    if image.members().is_empty() {
        return Ok(BTreeSet::new());
    }
    if !leaders.is_started || !leaders.is_informed || leaders.leader(SetId::METADATA).is_none() {
        let remedy = "start a majority of the nodes; if that is lost, run `ouzel cluster recover` on a survivor";
        return Err((ErrorCode::NotController, format!("the metadata has no leader: {remedy}")));
    }
    let of_partitions = image.partitions().filter_map(|(.., partition)| image.home(partition));
    let homes = image.sets().skip(1).map(|(set, _)| Home::Set(set)).chain(of_partitions);
    Ok(homes.filter(|home| !leaders.has_leader(*home)).collect())
}

async fn plan(state: &ShardState, image: &MetadataImage, homes: &BTreeSet<Home>) -> Outcome<Rescue> {
    let stranded = image.partitions().filter(|(.., one)| image.home(one).is_some_and(|home| homes.contains(&home)));
    let partitions = stranded.map(|(.., partition)| partition.partition_id).collect();
    let request = encoded(&MoveRequest { version: image.version(), partitions });
    let is_live = |node: &NodeId| state.topics.leaders().is_live(*node) && image.node(*node).is_some();
    let live: Vec<NodeId> = image.members().keys().copied().filter(is_live).collect();
    let responses = join_all(live.iter().map(|node| ask::<Vec<Extent>>(state, *node, Call::Remains, request.clone())));
    let mut ends = BTreeMap::new();
    for (node, response) in live.iter().zip(responses.await) {
        // That node may have the longest copy.
        let silent = |(code, why)| (code, format!("node {node} runs, but has not listed its copies: {why}; try again"));
        ends.extend(response.map_err(silent)?.into_iter().map(|extent| ((extent.partition, *node), extent.end)));
    }
    let staying: Vec<_> = image.staying().filter(is_live).collect();
    Ok(Rescue::plan(image, homes, &ends, if staying.is_empty() { &live } else { &staying }))
}
