//! Creates the topics in the `topics` setting that do not exist yet. Shard 0 does this once after each start, and the
//! node does not report ready until it has finished. Existing topics are never changed, even if they differ from their
//! declaration.

use std::rc::Rc;
use std::time::Duration;

use futures_util::future::join_all;
use ouzel_protocol::{ErrorCode, TopicId};

use crate::config::declared_topics::DeclaredTopic;
use crate::shard::metadata_changes::{propose, refresh};
use crate::shard::state::ShardState;

const RETRY: Duration = Duration::from_millis(200);
/// Topics that are proposed concurrently, so that they can share a commit.
const AT_ONCE_COUNT_MAX: usize = 16;

/// Creates the topics as soon as the cluster can, and then marks them as done. A rejected topic keeps the node from
/// becoming ready. It is retried when the number of nodes changes, because there may have been too few.
pub(super) async fn create_all(state: Rc<ShardState>) {
    state.topics.until(|| state.topics.leaders().is_started).await;
    let node_count = || state.topics.image().members().len();
    let exists = |topic: &DeclaredTopic| state.topics.image().topic_named(&topic.name).is_some();
    let mut missing: Vec<&DeclaredTopic> = state.declared_topics.list.iter().collect();
    while !missing.is_empty() && !state.stopping.is_set() {
        let tried_with = node_count();
        let mut refused = Vec::new();
        for some in missing.chunks(AT_ONCE_COUNT_MAX) {
            let outcomes = join_all(some.iter().map(|topic| create(&state, topic))).await;
            refused.extend(some.iter().zip(outcomes).filter(|(_, is_there)| !is_there).map(|(topic, _)| *topic));
        }
        refresh(&state).await;
        state.topics.until(|| refused.iter().all(|topic| exists(topic)) || node_count() != tried_with).await;
        missing = refused;
    }
    state.declared_topics.done.set();
}

/// Returns whether the topic exists.
async fn create(state: &ShardState, declared: &DeclaredTopic) -> bool {
    let topic = &declared.name;
    if let Some(found) = state.topics.image().topic_named(topic).map(|topic| topic.partitions.len()) {
        if declared.partitions != 0 && found != declared.partitions as usize {
            let declared = declared.partitions;
            tracing::warn!(
                topic,
                found,
                declared,
                "a declared topic already exists with a different partition count; leaving it unchanged"
            );
        }
        return true;
    }
    while !state.stopping.is_set() {
        match propose(state, declared.command(TopicId(state.shard.random().max(1)))).await {
            Ok(_) => {
                tracing::info!(topic, "created a declared topic");
                return true;
            }
            Err((ErrorCode::TopicAlreadyExists, _)) => return true,
            Err((code, _)) if code.is_retriable() => state.shard.sleep(RETRY).await,
            Err((_, reason)) => {
                tracing::error!(topic, reason, "cannot create a declared topic, so the node is not ready");
                break;
            }
        }
    }
    false
}
