//! Lets a shard with a full disk find out that records have been deleted (see `docs/design/replication.md`). Its
//! replicas may be unable to accept entries, and the entry with the new log start comes after entries with records, so
//! the shard asks the other replicas directly.
//!
//! Any replica can answer, because a log start is only raised after it has been committed, and never goes down again.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use ouzel_protocol::peer::{Caller, LogStartsRequest, Operation, operations, write_log_start};
use ouzel_protocol::{Offset, PartitionId, SetId};

use super::copy::pull::{await_barriers, raise_log_starts};
use super::member::ShardPeers;
use crate::peers::call::{CallResult, Raw};
use crate::peers::calls::GetLogStarts;
use crate::peers::links::Peer;
use crate::replication::machine::ApplyError;
use crate::shard::rpc::Target;
use crate::shard::state::ShardState;

/// Time between two rounds of requests.
const PAUSE: Duration = Duration::from_secs(1);

/// Takes over the log starts of the other replicas while the disk is full. Runs until the stop.
pub(super) async fn follow(member: Rc<ShardPeers>) {
    let state = &member.state;
    loop {
        state.shard.sleep(PAUSE).await;
        if !state.store.refuses_appends() {
            continue;
        }
        for (set, known) in log_starts_by_set(state) {
            for peer in other_replicas(state, set) {
                if let Err(error) = ask(state, peer, known.clone()).await {
                    tracing::debug!(set = set.0, %error, "a replica has not told its log starts");
                }
            }
        }
    }
}

/// Returns the log starts of the replicated partitions that have records on this shard.
fn log_starts_by_set(state: &ShardState) -> BTreeMap<SetId, Vec<(PartitionId, Offset)>> {
    let mut by_set = BTreeMap::<_, Vec<_>>::new();
    for (_, _, partition) in state.topics.image().partitions() {
        let id = partition.partition_id;
        if let Some(set) = partition.set
            && let Ok(log_start) = state.store.log_start(id)
            && state.store.end_offset(id).is_ok_and(|end| log_start < end)
        {
            by_set.entry(set).or_default().push((id, log_start));
        }
    }
    by_set
}

fn other_replicas(state: &ShardState, set: SetId) -> Vec<Peer> {
    let image = state.topics.image();
    let nodes = image.set(set).into_iter().flat_map(|set| &set.nodes);
    nodes.filter(|node| **node != state.node).filter_map(|node| state.rpc().replica(set, *node)).collect()
}

async fn ask(state: &ShardState, peer: Peer, known: Vec<(PartitionId, Offset)>) -> Result<(), ApplyError> {
    let store = &state.store;
    let call = GetLogStarts { request: LogStartsRequest { known } };
    let Raw(response) = state.rpc().call(Target::Shard(peer), call).await.map_err(ApplyError::leader)?;
    await_barriers(state, &response).await?;

    let mut raised = Vec::new();
    for operation in operations(&response) {
        if let (id, Operation::LogStart(offset)) = operation?
            && let Ok(end) = store.end_offset(id)
        {
            raised.push((id, offset.min(end)));
        }
    }
    raise_log_starts(store, raised).await
}

/// Handles a request for log starts.
pub(super) async fn handle(state: Rc<ShardState>, call: GetLogStarts, _: Caller) -> CallResult<Raw> {
    let mut response = Vec::new();
    for (id, theirs) in call.request.known {
        if let Some(own) = state.store.log_start(id).ok().filter(|own| *own > theirs) {
            state.topics.write_tier_barrier(id, &mut response);
            write_log_start(id, own, &mut response);
        }
    }
    Ok(Raw(response.into()))
}
