//! Serves share groups (queues) at the leaders of their partitions. The decisions are made by `ouzel_groups::queue`,
//! while this service reads the log, calls the group coordinator and waits.
//!
//! A ShareFetch first applies its acknowledgements (`acknowledge.rs`) and then long-polls for records (`fetch.rs`).
//! Both start on the connection's shard and call the shards that own the partitions. An owner locks records for the
//! fetch (`acquire.rs`), or parks it until there are some (`waiting.rs`). Each share partition also has a task that
//! loads and stores its state (`keeper.rs`). Before a worker gets a record that may have crashed others, all nodes make
//! sure that it has no other job (`isolation.rs`).

pub(crate) mod acknowledge;
pub(crate) mod acquire;
pub(crate) mod batches;
mod dead_letters;
mod excerpting;
mod excerpts;
pub(crate) mod fetch;
pub(crate) mod isolation;
mod keeper;
pub(crate) mod share_partitions;
mod waiting;
pub(crate) mod worker;

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use ouzel_protocol::native::Finding;
use ouzel_protocol::peer::Caller;
use ouzel_protocol::{MetadataVersion, ShardIndex};
use ouzel_runtime::Instant;
use ouzel_runtime::sync::Event;

use self::excerpts::Excerpts;
use self::isolation::Holds;
use self::share_partitions::{LedShare, SharePartitions};
use crate::log_limit::LogLimit;
use crate::memory::fair_semaphore::FairSemaphore;
use crate::peers::call::{Queue, ShardCall};
use crate::shard::calls::ShardGone;
use crate::shard::report::{ShardReport, WARNING_COUNT_MAX};
use crate::shard::state::ShardState;

/// The number of state loads that one principal may have in flight on a shard. Loads are limited because they travel
/// through the same queues as stores.
const LOAD_COUNT_MAX: usize = 64;
/// The number of dead-letter batches that one principal may have in flight on a shard.
const DEAD_LETTER_BATCH_COUNT_MAX: usize = 4;
/// How long a shard that is stopping waits for the handovers of its node. This outlasts a handover's own time limits.
const STOP_WAIT_MAX: Duration = Duration::from_secs(7);

/// The queue service of one shard.
pub(crate) struct Queues {
    state: Rc<ShardState>,
    shares: SharePartitions,
    excerpts: Excerpts,
    holds: Holds,
    /// The metadata version that the last acknowledgement with order by key saw, and when it was first seen.
    metadata_seen: Cell<(MetadataVersion, Instant)>,
    /// Set when the node begins to stop, while its coordinators still work.
    stopping: Event,
    dropped_job_lines: LogLimit,
    /// Limits the state loads in flight.
    loads: FairSemaphore,
    /// Limits the memory that dead letters use.
    dead_letter_batches: FairSemaphore,
}

/// Asks a shard to end its share partitions, and waits until it has.
#[derive(Clone)]
struct StopQueues;

impl ShardCall for StopQueues {
    type Output = ();
    const QUEUE: Queue = Queue::Parked;
}

impl Queues {
    /// Registers the handlers. The service has no tasks until a session uses a partition.
    pub(crate) fn start(state: &Rc<ShardState>) -> Rc<Self> {
        let queues = Rc::new(Self {
            state: Rc::clone(state),
            shares: SharePartitions::default(),
            excerpts: Excerpts::new(state.memory.budget.part_bytes / 2),
            holds: Holds::default(),
            metadata_seen: Cell::new((state.topics.version(), state.shard.now())),
            stopping: Event::new(),
            dropped_job_lines: LogLimit::default(),
            loads: FairSemaphore::new(LOAD_COUNT_MAX, LOAD_COUNT_MAX / 2),
            dead_letter_batches: FairSemaphore::new(DEAD_LETTER_BATCH_COUNT_MAX, DEAD_LETTER_BATCH_COUNT_MAX / 2),
        });

        state.routes.add(&queues, Self::acquire_here);
        state.routes.add(&queues, Self::park_here);
        state.routes.add(&queues, Self::acknowledge_here);
        state.routes.add(&queues, Self::list_handovers);
        state.routes.add(&queues, Self::withdraw_here);
        state.routes.add(&queues, Self::release_here);
        state.routes.add(&queues, Self::append_dead_letters);
        state.routes.add(&queues, Self::resume_dead_letters);
        state.routes.add(&queues, Self::isolate_on_node);
        state.routes.add(&queues, Self::isolate_here);
        state.routes.add(&queues, Self::release_on_node);
        state.routes.add(&queues, Self::end_hold_here);
        state.routes.add(&queues, Self::stop_here);
        queues
    }

    /// Ends all share partitions because the node is stopping, and waits until those with order by key have stored
    /// their locks (rule S16). It waits for all shards, because this one may have their coordinators or the connections
    /// of their workers.
    pub(crate) async fn stop(&self) {
        self.stopping.set();
        self.state.rpc().call_all_shards_within(StopQueues, STOP_WAIT_MAX).await;
    }

    async fn stop_here(self: Rc<Self>, _: StopQueues, _: Caller) {
        self.stopping.set();
        for share in self.shares.all().into_iter().chain(self.shares.leaving()) {
            share.until_ended().await;
        }
    }

    /// Adds warnings about the groups that are stalled on this shard.
    pub(crate) fn report(&self, report: &mut ShardReport) {
        for (group, reason) in self.shares.stalled(WARNING_COUNT_MAX) {
            let group = group.as_str().escape_debug();
            report.warnings.push(Finding {
                what: format!("group {group} is stalled on node {}: {reason}", self.state.node),
                advice: "its jobs are on hold while the node retries; see docs/guides/queues.md".to_owned(),
            });
        }
    }

    /// Returns the share partitions that this shard leads.
    pub(crate) fn share_partitions(&self) -> Vec<Rc<LedShare>> {
        self.shares.all()
    }

    /// Calls the shard that owns some partitions, which may be this one. Dropping the future cancels the handler only
    /// if it runs on this shard.
    async fn call_owner<C: ShardCall>(&self, shard: ShardIndex, call: C) -> Result<C::Output, ShardGone> {
        if shard != self.state.index {
            self.state.metrics.hopped();
        }
        self.state.rpc().call_shard(shard, call).await
    }
}
