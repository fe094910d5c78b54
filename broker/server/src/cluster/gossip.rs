//! Tells every shard in the cluster who leads each replica set. The news travels from the leader's shard to its own
//! shard 0, from there to shard 0 of every other node, and then to all of their shards. It is never written to a log,
//! and it is only sent when something changes.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use ouzel_protocol::peer::{Gossip, Message};
use ouzel_protocol::{MetadataVersion, NodeId, SetId, ShardIndex};

use super::member::ShardPeers;
use crate::shard::queues::ShardLink;
use crate::shard::state::ShardState;

/// Time between two looks at the version of the metadata.
const LOOK_PAUSE: Duration = Duration::from_millis(250);
/// Looks without news after which a node is not fit to lead. Counts no time, because the process may have been frozen.
const UNINFORMED_LOOKS_MAX: u32 = 8;

/// Returns the news of this node. A node never says that another one leads.
pub(super) fn news(state: &ShardState) -> Gossip {
    let leaders = state.topics.leaders();
    let own = leaders.statuses.values().filter(|status| status.leader.is_none_or(|node| node == state.node));
    let linked = leaders.linked.iter().copied().collect();
    Gossip { version: state.topics.published.get(), sets: own.cloned().collect(), linked }
}

pub(super) fn hear(member: &ShardPeers, from: NodeId, news: Gossip) {
    member.versions.borrow_mut().insert(from, news.version);
    member.links_of_others.borrow_mut().insert(from, news.linked);
    member.version_heard.notify_all();
    let own = news.sets.into_iter().filter(|status| status.leader.is_none_or(|node| node == from));
    member.state.topics.hear_of(own);
}

/// Keeps [`Leaders::is_informed`](crate::shard::leaders::Leaders::is_informed) true to the facts. Runs on shard 0.
pub(super) async fn watch_metadata(member: Rc<ShardPeers>) {
    let state = &member.state;
    let mut uninformed_looks = 0;
    loop {
        let version = state.topics.published.get();
        state.shard.sleep(LOOK_PAUSE).await;
        let is_ahead = |node| member.versions.borrow().get(&node) > Some(&version);
        let is_current = state.topics.leaders().leader(SetId::METADATA).is_some_and(|leader| !is_ahead(leader));
        uninformed_looks = if is_current || state.topics.published.get() > version { 0 } else { uninformed_looks + 1 };
        let is_informed = uninformed_looks < UNINFORMED_LOOKS_MAX;
        if is_informed != state.topics.leaders().is_informed {
            state.topics.hear(|leaders| leaders.is_informed = is_informed);
        }
    }
}

pub(super) async fn spread(member: Rc<ShardPeers>) {
    let state = &member.state;
    let mut last_sent = None;
    loop {
        let leaders = state.topics.leaders();
        let own = news(state);
        let is_new = last_sent.replace(own.clone()).as_ref() != Some(&own);
        let tell = async |link: &ShardLink| {
            let known = Arc::clone(&leaders);
            let merge = async move |there: Rc<ShardState>| {
                there.topics.hear(|leaders| {
                    leaders.merge(&there.topics.image(), known.statuses.values().cloned());
                    if there.index != ShardIndex(0) {
                        leaders.is_informed = known.is_informed;
                        leaders.linked.clone_from(&known.linked);
                        leaders.relayed.clone_from(&known.relayed);
                        leaders.departed.clone_from(&known.departed);
                    }
                });
            };
            // A shard that has ended needs no news.
            let _ = link.requests.call(MetadataVersion(0), merge).await;
        };
        if state.index == ShardIndex(0) {
            for node in leaders.linked.iter().filter(|_| is_new) {
                state.peer_links.send(*node, Message::Gossip(own.clone()));
            }
            join_all(state.links[1..].iter().map(&tell)).await;
        } else if is_new {
            tell(state.metadata_link()).await;
        }
        state
            .topics
            .until(|| !Arc::ptr_eq(&state.topics.leaders(), &leaders) || state.topics.published.get() != own.version)
            .await;
    }
}
