//! Routes requests to the shards that own their partitions, and collects the results in request order. It keeps no
//! state and can be called from any shard.

use std::pin::{Pin, pin};
use std::rc::Rc;
use std::sync::{Arc, Weak};
use std::time::Duration;

use ouzel_protocol::{ErrorCode, IsolationLevel};
use ouzel_runtime::{Shard, cancel_safe, interruptible, pace, timeout_at};

use crate::limits::{ABANDONED_CHECK_PAUSE, ADMIN_SLICE_COUNT};
use crate::partitions::owner;
use crate::requests::paced::Paced;
use crate::requests::partition_requests::{LogPoint, OffsetOutcome, PartitionRef, PartitionStatus};
use crate::shard::leader_wait::LeaderWait;
use crate::shard::metadata_changes::refresh;
use crate::shard::state::ShardState;
use crate::shard::topic_table::Route;

/// Longest wait of a request for the end of a freeze.
const FREEZE_WAIT: Duration = Duration::from_millis(250);

/// Returns the owners of partitions. If this shard does not know a partition, it asks shard 0 once for the newest
/// metadata (rule Q1). Waits a while for frozen partitions, because a refusal would make their clients back off.
pub(crate) async fn routes(
    state: &ShardState,
    partitions: impl Iterator<Item = PartitionRef> + Clone,
) -> Vec<Result<Route, ErrorCode>> {
    let is_open = || !partitions.clone().any(|at| state.topics.is_frozen(at));
    if partitions.clone().any_paced(|at| state.topics.is_frozen(at)).await {
        // After the time-out, the frozen partitions have no leader.
        let _ = timeout_at(&state.shard, state.shard.now() + FREEZE_WAIT, state.topics.until(is_open)).await;
    }
    let routes: Vec<_> = partitions.clone().map(|at| state.topics.route_for_client(at)).collect_paced().await;
    let is_unknown =
        |error: &ErrorCode| matches!(error, ErrorCode::UnknownTopicId | ErrorCode::UnknownTopicOrPartition);
    if !routes.iter().any(|route| route.as_ref().err().is_some_and(is_unknown)) {
        return routes;
    }
    refresh(state).await;
    partitions.map(|at| state.topics.route_for_client(at)).collect_paced().await
}

/// Runs `work` on the owner of each partition. Returns the results in the order of the partition requests.
pub(crate) async fn of_owners<Argument, Outcome, Work>(
    state: &ShardState,
    requests: &[(PartitionRef, Argument)],
    refused: impl Fn(ErrorCode) -> Outcome,
    work: Work,
) -> Vec<Outcome>
where
    Argument: Copy + Send + 'static,
    Outcome: Clone + Send + 'static,
    Work: AsyncFn(&ShardState, &[(PartitionRef, Argument)]) -> Vec<Outcome> + Clone + Send + 'static,
{
    let routes = routes(state, requests.iter().map(|(at, _)| *at)).await;
    along(state, &routes, requests, refused, work).await
}

/// Runs `work` on the shard that stores each partition on this node, as its leader or as a follower. Returns the
/// results in the order of the partition requests.
pub(crate) async fn of_replicas<Outcome, Work>(
    state: &ShardState,
    requests: &[(PartitionRef, ())],
    refused: impl Fn(ErrorCode) -> Outcome,
    work: Work,
) -> Vec<Outcome>
where
    Outcome: Clone + Send + 'static,
    Work: AsyncFn(&ShardState, &[(PartitionRef, ())]) -> Vec<Outcome> + Copy + Send + 'static,
{
    let image = state.topics.image();
    let shards = u16::try_from(state.links.len()).unwrap_or(u16::MAX);
    let route = |(at, ()): &(PartitionRef, ())| {
        let topic = image.topic(at.topic_id).ok_or(at.unknown_topic())?;
        let partition = topic.partition(at.partition).ok_or(ErrorCode::UnknownTopicOrPartition)?;
        let shard = image.shard_on(partition, state.node, shards).ok_or(ErrorCode::NotLeader)?;
        Ok(Route { shard, topic: Arc::clone(topic) })
    };
    let routes: Vec<_> = requests.iter().map(route).collect_paced().await;
    along(state, &routes, requests, refused, work).await
}

/// Runs `work` for each partition request on the shard that its route names.
async fn along<Argument, Outcome, Work>(
    state: &ShardState,
    routes: &[Result<Route, ErrorCode>],
    requested: &[(PartitionRef, Argument)],
    refused: impl Fn(ErrorCode) -> Outcome,
    work: Work,
) -> Vec<Outcome>
where
    Argument: Copy + Send + 'static,
    Outcome: Clone + Send + 'static,
    Work: AsyncFn(&ShardState, &[(PartitionRef, Argument)]) -> Vec<Outcome> + Clone + Send + 'static,
{
    let mut responses: Vec<Outcome> = routes
        .iter()
        .map(|route| refused(route.as_ref().err().copied().unwrap_or(ErrorCode::Unknown)))
        .collect_paced()
        .await;
    for (shard, indices) in by_shard(routes) {
        let requests: Vec<_> = indices.iter().filter_map(|index| requested.get(*index)).copied().collect();
        let of_shard = if shard == state.index {
            work(state, &requests).await
        } else {
            let count = requests.len();
            let work = work.clone();
            let caller = Arc::new(());
            let waiting = Arc::downgrade(&caller);
            let call = async move |there: Rc<ShardState>| {
                while_awaited(&there.shard, waiting, pin!(work(&there, &requests))).await.unwrap_or_default()
            };
            let response = cancel_safe(pin!(state.link(shard).requests.call(state.topics.version(), call))).await;
            response.unwrap_or_else(|_| vec![refused(ErrorCode::ShardUnavailable); count])
        };
        for (index, response) in indices.into_iter().zip(of_shard) {
            if let Some(slot) = responses.get_mut(index) {
                *slot = response;
            }
        }
    }
    responses
}

/// Runs the work of a call, and interrupts it once the caller is gone. The caller has returned its credit and its
/// memory by then, so nothing else would bound such work.
async fn while_awaited<F: Future>(shard: &Shard, caller: Weak<()>, work: Pin<&mut F>) -> Option<F::Output> {
    let abandoned = async {
        while caller.strong_count() > 0 {
            shard.sleep(ABANDONED_CHECK_PAUSE).await;
        }
    };
    interruptible(work, pin!(abandoned)).await.ok()
}

/// Groups the indices of `routes` by owner, in the order in which the owners first appear. Leaves out the errors.
pub(crate) fn by_shard(routes: &[Result<Route, ErrorCode>]) -> Vec<(ouzel_protocol::ShardIndex, Vec<usize>)> {
    let mut groups: Vec<(ouzel_protocol::ShardIndex, Vec<usize>)> = Vec::new();
    for (index, route) in routes.iter().enumerate() {
        let Ok(route) = route else { continue };
        match groups.iter_mut().find(|(shard, _)| *shard == route.shard) {
            Some((_, indices)) => indices.push(index),
            None => groups.push((route.shard, vec![index])),
        }
    }
    groups
}

/// Returns the status of this node's replicas, leaders or followers, in the order of the partitions.
pub(crate) async fn statuses(state: &ShardState, partitions: &[PartitionRef]) -> Vec<PartitionStatus> {
    let requests: Vec<(PartitionRef, ())> = partitions.iter().map(|at| (*at, ())).collect();
    let status = async |state: &ShardState, requests: &[(PartitionRef, ())]| {
        let mut statuses = Vec::with_capacity(requests.len());
        for some in requests.chunks(ADMIN_SLICE_COUNT) {
            let partitions: Vec<PartitionRef> = some.iter().map(|(at, ())| *at).collect();
            statuses.extend(owner::status(state, &partitions));
            pace().await;
        }
        statuses
    };
    of_replicas(state, &requests, |_| PartitionStatus::OFFLINE, status).await
}

/// Looks up offsets at the owners, in the order of the partition requests. A search by time may take long, so an owner
/// gives up when the returned future is dropped.
pub(crate) async fn offsets(
    state: &ShardState,
    requests: &[(PartitionRef, LogPoint)],
    isolation: IsolationLevel,
) -> Vec<OffsetOutcome> {
    let leader_wait = LeaderWait::begin(state);
    let look_up = async move |state: &ShardState, requests: &[(PartitionRef, LogPoint)]| {
        owner::offsets(state, (leader_wait, isolation), requests).await
    };
    of_owners(state, requests, OffsetOutcome::refused, look_up).await
}

#[cfg(test)]
mod tests {
    use ouzel_runtime::{RunConfig, run};

    use super::*;

    #[test]
    fn the_work_of_a_call_ends_with_its_caller() {
        let ended = run(RunConfig::default(), |shard| async move {
            let caller = Arc::new(());
            for (waiting, is_finished) in [(Arc::downgrade(&caller), true), (Weak::new(), false)] {
                let wait = pin!(shard.sleep(ABANDONED_CHECK_PAUSE));
                assert_eq!(while_awaited(&shard, waiting, pin!(cancel_safe(wait))).await.is_some(), is_finished);
            }
        });
        ended.expect("a clean end");
    }
}
