//! Finds the tiers that are missing a chunk, and has them uploaded again if the replicas still have all their records
//! (rule B16). Only the metadata leader lists the chunks, because listings cost money. It sends the gaps to all nodes,
//! which pass them to the partition leaders.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use futures_util::future::join_all;
use ouzel_broker_core::ClusterKey;
use ouzel_protocol::peer::Caller;
use ouzel_protocol::{NodeId, Offset, PartitionId, ShardIndex};
use ouzel_remote::find_gaps;
use ouzel_runtime::pace;

use super::discard::{Cause, Discards};
use crate::partitions::log::PartitionLog;
use crate::peers::call::{CallResult, Queue, ShardCall};
use crate::peers::calls::ReportMissingChunks;
use crate::shard::bucket::ShardBucket;
use crate::shard::rpc::Target;
use crate::shard::state::ShardState;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The longest pause before a failed listing is retried.
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(60);

/// For each tier, an offset that may be missing from the bucket.
type Gaps = BTreeMap<PartitionId, Offset>;

/// Asks a shard to check the gaps in the partitions that it leads. The output is the gaps that are still open.
pub(super) struct CheckGaps(Gaps);

impl ShardCall for CheckGaps {
    type Output = Gaps;
    const QUEUE: Queue = Queue::Requests;
}

/// One shard's part in the search for missing chunks.
pub(super) struct Auditor {
    state: Rc<ShardState>,
    discards: Rc<Discards>,
    /// Whether the chunks should be listed once this node is the metadata leader and may write.
    is_requested: Cell<bool>,
    /// The result of the last listing, and the nodes that have not received it yet.
    found: RefCell<(Gaps, BTreeSet<NodeId>)>,
    /// The gaps that this node has not resolved yet.
    open: RefCell<Gaps>,
}

impl Auditor {
    pub(super) fn new(state: &Rc<ShardState>, discards: &Rc<Discards>) -> Rc<Self> {
        Rc::new(Self {
            state: Rc::clone(state),
            discards: Rc::clone(discards),
            is_requested: Cell::new(true),
            found: RefCell::default(),
            open: RefCell::default(),
        })
    }

    pub(super) fn request(&self) {
        self.is_requested.set(true);
    }

    /// Takes the result of a listing, and sends it to all nodes soon.
    pub(super) fn announce(&self, gaps: Gaps) {
        let mut nodes = BTreeSet::from([self.state.node]);
        nodes.extend(self.state.topics.image().members().keys());
        self.found.replace((gaps, nodes));
    }

    pub(super) async fn receive_gaps(self: Rc<Self>, call: ReportMissingChunks, _: Caller) -> CallResult<()> {
        self.open.replace(call.gaps.into_iter().collect());
        Ok(())
    }

    /// Lists the chunks when this node becomes the metadata leader, and on request. The regular listings are those of
    /// the search for unused objects, which [announces](Self::announce) what it finds.
    pub(super) async fn run(self: Rc<Self>, bucket: Rc<ShardBucket>) {
        let state = &*self.state;
        let mut retry_at = state.shard.now();
        while !state.stops_within(POLL_INTERVAL).await {
            if !bucket.may_write() || state.rpc().metadata_leader() != Some(state.node) {
                self.request();
                self.found.take();
            } else if state.shard.now() >= retry_at && self.is_requested.take() {
                // The bucket logs its own failures.
                if let Ok(gaps) = find_gaps(&*bucket, &state.topics.image()).await {
                    self.announce(gaps);
                } else {
                    let interval = Duration::from_millis(state.topics.setting(ClusterKey::DeleteIntervalMs));
                    retry_at = state.shard.now() + interval.min(RETRY_PAUSE_MAX);
                    self.request();
                }
            }

            self.send_found().await;
            if bucket.may_write() {
                self.check_open().await;
            }
        }
    }

    async fn send_found(&self) {
        let (gaps, nodes) = self.found.borrow().clone();
        let call = ReportMissingChunks { gaps: gaps.into_iter().collect() };
        let calls = nodes.into_iter().map(async |node| {
            let is_sent = self.state.rpc().call(Target::Node(node), call.clone()).await.is_ok();
            if is_sent || call.gaps.is_empty() {
                self.found.borrow_mut().1.remove(&node);
            }
        });
        join_all(calls).await;
    }

    async fn check_open(&self) {
        let state = &*self.state;
        let checked = self.open.borrow().clone();
        let mut gaps = checked.clone();
        for shard in (0..).map(ShardIndex).take(state.links.len()) {
            if !gaps.is_empty() {
                gaps = state.rpc().call_shard(shard, CheckGaps(gaps)).await.unwrap_or_default();
            }
        }

        // Newer gaps may have arrived meanwhile.
        self.open.borrow_mut().retain(|id, offset| checked.get(id) != Some(offset) || gaps.contains_key(id));
    }

    /// Returns the gaps in partitions that this shard does not lead, and those that need another attempt.
    pub(super) async fn check_gaps(self: Rc<Self>, call: CheckGaps, _: Caller) -> Gaps {
        let mut open = Gaps::new();
        for (id, offset) in call.0 {
            pace().await;
            if !self.resolve(id, offset).await {
                open.insert(id, offset);
            }
        }
        open
    }

    /// Returns true if the chunk with this offset turns out to exist, or if its tier is now being discarded.
    async fn resolve(&self, id: PartitionId, offset: Offset) -> bool {
        let state = &*self.state;
        let leads = state.topics.image().locate(id).is_some_and(|(.., partition)| state.topics.leads(partition));
        if !leads || state.stopping.is_set() {
            return false;
        }

        PartitionLog::new(state, id).probe_chunk(offset).await || self.discards.begin(id, Cause::LostChunk(offset))
    }
}
