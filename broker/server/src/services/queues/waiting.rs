//! The wait of a fetch that has acquired nothing. The parked fetches of a share partition are woken one at a time, in
//! the order of their arrival, for as long as records are available. Lives on the partition's owner.

use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::{Either, select};
use futures_util::stream::FuturesUnordered;
use ouzel_groups::queue::SharePartition;
use ouzel_protocol::peer::Caller;
use ouzel_protocol::{IsolationLevel, Offset};
use ouzel_runtime::remote_oneshot::Receiver;
use ouzel_runtime::{pace, timeout_at};

use super::Queues;
use super::share_partitions::LedShare;
use super::worker::Worker;
use crate::partitions::log::PartitionLog;
use crate::peers::call::{Queue, ShardCall};
use crate::requests::paced::Paced;
use crate::requests::partition_requests::PartitionRef;
use crate::shard::state::ShardState;

/// Time after which the next fetch is woken, if a woken one has not come. It may have found records elsewhere.
const WOKEN_FETCH_TIME_MAX: Duration = Duration::from_millis(5);
/// Time after which a fetch tries again, if no event tells it to.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// The event for which a parked fetch waits in one partition.
#[derive(Clone, Copy, Debug)]
pub(super) enum Wait {
    /// Its turn for available records.
    Records,
    /// The end of the load that a read at this offset has started.
    Load(Offset),
    /// The end of a pause, because memory was short or a compaction has overtaken the read.
    Pause,
}

/// Asks an owner to wait for the first of some events.
pub(super) struct ParkFetch {
    pub(super) worker: Worker,
    pub(super) waits: Vec<(PartitionRef, Wait)>,
    /// Closes when the caller stops waiting. That ends the call, because a fetch that has left must not take the turn
    /// of another one.
    pub(super) left: Receiver<()>,
}

impl ShardCall for ParkFetch {
    type Output = ();
    const QUEUE: Queue = Queue::Parked;
}

impl Queues {
    pub(super) async fn park_here(self: Rc<Self>, call: ParkFetch, _: Caller) {
        let ParkFetch { worker, waits, left } = call;
        let mut events = FuturesUnordered::new();
        waits.into_iter().for_each_paced(|(at, wait)| events.push(self.until_event(&worker, at, wait))).await;
        select(left, events.next()).await;
    }

    async fn until_event(&self, worker: &Worker, at: PartitionRef, wait: Wait) {
        let state = &*self.state;
        pace().await;
        match (wait, self.shares.find(worker.group.as_str(), at)) {
            (Wait::Pause, _) => state.shard.sleep(RETRY_PAUSE).await,
            (_, None) => {}
            (Wait::Load(offset), Some(share)) => {
                let log = PartitionLog::new(state, share.partition.partition_id);
                Box::pin(log.until_loaded(worker.client, offset)).await;
            }
            (Wait::Records, Some(share)) => {
                if let Some(check) = share.ticket_check(worker.owner)
                    && share.confirms(check).await
                {
                    let _first = share.parked.acquire(1).await;
                    until_available(state, &share).await;
                    share.expects_fetch_until.set(Some(state.shard.now() + WOKEN_FETCH_TIME_MAX));
                }
            }
        }
    }
}

/// Returns the isolation level with which the group of a share partition reads.
pub(super) fn isolation_level(state: &ShardState, share: &LedShare) -> IsolationLevel {
    state.topics.image().group_rules(share.group.as_str()).share.isolation
}

/// Waits until the share partition has records that no woken fetch is about to take, or has ended.
async fn until_available(state: &ShardState, share: &LedShare) {
    let id = share.partition.partition_id;
    while let Some(next_read) = share.view(SharePartition::next_read) {
        let isolation = isolation_level(state, share);
        let is_visible = |offset| PartitionLog::new(state, id).offsets().is_ok_and(|log| offset < log.end(isolation));
        let changed = share.changed.notified();

        match (next_read, share.expects_fetch_until.get().filter(|until| *until > state.shard.now())) {
            (None, _) => changed.await,
            (Some(_), Some(until)) => timeout_at(&state.shard, until, changed).await.unwrap_or_default(),
            (Some(offset), None) if is_visible(offset) => return,
            (Some(offset), None) => {
                let appended = pin!(state.store.wait_visible(id, offset, isolation));
                // A log that is poisoned or closing ends each wait at once.
                if matches!(select(appended, changed).await, Either::Left(_)) && !is_visible(offset) {
                    state.shard.sleep(RETRY_PAUSE).await;
                }
            }
        }
    }
}
