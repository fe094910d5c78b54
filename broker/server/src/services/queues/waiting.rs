//! Parks a fetch that has found no records, on the shards that own its partitions. The parked fetches of a share
//! partition are woken one at a time and in arrival order, for as long as records are available.

use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::{Either, select};
use futures_util::stream::FuturesUnordered;
use ouzel_groups::queue::Company;
use ouzel_protocol::peer::Caller;
use ouzel_protocol::{IsolationLevel, Offset, PartitionId};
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

/// How long to wait for a woken fetch before waking the next one. The first may have found records elsewhere.
const WOKEN_FETCH_TIME_MAX: Duration = Duration::from_millis(5);
/// The pause after which a fetch tries again when there is no event to wait for.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// The event for which a parked fetch waits in one partition.
#[derive(Clone, Copy, Debug)]
pub(super) enum Wait {
    /// Records are available, and it is the turn of this fetch.
    Records,
    /// The records at this offset have been loaded from the bucket.
    Load(Offset),
    /// A short pause has passed. This is used when memory is short, when compaction has overtaken the read, and while
    /// the worker is being isolated.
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
    while let Some(next_read) = share.view(|machine| machine.next_read(Company::Unknown, Offset::ZERO))
        && !share.is_leaving()
    {
        let isolation = isolation_level(state, share);
        let changed = share.changed.notified();

        match (next_read, share.expects_fetch_until.get().filter(|until| *until > state.shard.now())) {
            (None, _) => changed.await,
            (Some(_), Some(until)) => timeout_at(&state.shard, until, changed).await.unwrap_or_default(),
            (Some(offset), None) if is_visible(state, id, offset, isolation) => return,
            (Some(offset), None) => {
                let appended = pin!(state.store.wait_visible(id, offset, isolation));
                // A poisoned or closing log ends every wait immediately, so pause rather than spin.
                if matches!(select(appended, changed).await, Either::Left(_))
                    && !is_visible(state, id, offset, isolation)
                {
                    state.shard.sleep(RETRY_PAUSE).await;
                }
            }
        }
    }
}

fn is_visible(state: &ShardState, id: PartitionId, offset: Offset, isolation: IsolationLevel) -> bool {
    PartitionLog::new(state, id).offsets().is_ok_and(|log| offset < log.end(isolation))
}
