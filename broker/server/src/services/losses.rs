//! Reports acknowledged records that a crash has lost, which can happen at the durability levels `replicated` and
//! `written`.
//!
//! The only trace of such records is a gap in their producer's sequence. But any client can send a gap, by mistake or
//! on purpose, so we only believe one if a majority of the partition's replicas really has crashed. Even then it is
//! only a warning that expires, because the cluster is working and there is nothing to repair.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use ouzel_protocol::NodeId;
use ouzel_protocol::native::Finding;
use ouzel_protocol::peer::Caller;
use ouzel_protocol::units::counted;
use ouzel_runtime::Instant;

use crate::peers::call::CallResult;
use crate::peers::calls::HasCrashed;
use crate::requests::partition_requests::PartitionRef;
use crate::shard::leader_wait::LeaderWait;
use crate::shard::report::{ShardReport, WARNING_COUNT_MAX};
use crate::shard::sequence_gaps::SequenceGap;
use crate::shard::state::ShardState;
use crate::shard::tasks::Tasks;

/// How long a crash can explain a gap, and how long a loss stays in the status. A partition remembers an idle producer
/// for just as long.
const REMEMBERED_FOR: Duration = Duration::from_secs(24 * 60 * 60);
/// The pause between two checks, so that clients cannot flood the other nodes with calls.
const CHECK_PAUSE: Duration = Duration::from_secs(1);

/// The service that remembers which partitions have lost acknowledged records. It forgets them when the node restarts.
pub(crate) struct Losses {
    state: Rc<ShardState>,
    found: RefCell<BTreeMap<PartitionRef, Loss>>,
}

struct Loss {
    gap: SequenceGap,
    found_at: Instant,
}

impl Losses {
    pub(crate) fn start(state: &Rc<ShardState>, tasks: &mut Tasks) -> Rc<Self> {
        let losses = Rc::new(Self { state: Rc::clone(state), found: RefCell::default() });
        state.routes.add(&losses, Self::has_crashed);
        tasks.spawn(Rc::clone(&losses).check_gaps());
        losses
    }

    /// Returns the number of partitions in which this shard has recently found a loss.
    pub(crate) fn partition_count(&self) -> usize {
        self.forget_old();
        self.found.borrow().len()
    }

    /// Adds a warning that names those partitions.
    pub(crate) fn report(&self, report: &mut ShardReport) {
        let count = self.partition_count();
        if count == 0 {
            return;
        }

        let image = self.state.topics.image();
        let found = self.found.borrow();
        let named = found.iter().take(WARNING_COUNT_MAX).filter_map(|(at, loss)| {
            let records = counted(loss.gap.record_count(), "record");
            Some(format!("{} partition {} (a gap of {records})", image.topic(at.topic_id)?.name, at.partition))
        });
        let more = (count > WARNING_COUNT_MAX).then(|| counted(count - WARNING_COUNT_MAX, "more partition"));
        report.warnings.push(Finding {
            what: format!(
                "acknowledged records were lost in a crash: {}",
                Vec::from_iter(named.chain(more)).join(", ")
            ),
            advice: format!(
                "send them again if you can, and use ouzel.durability=disk to rule this out; the log of node {} has \
                 the details, and this warning expires after a day",
                self.state.node
            ),
        });
    }

    async fn has_crashed(self: Rc<Self>, _: HasCrashed, _: Caller) -> CallResult<bool> {
        let state = &self.state;
        Ok(state.has_crashed && state.shard.now() < state.serving_since + REMEMBERED_FOR)
    }

    async fn check_gaps(self: Rc<Self>) {
        let state = &*self.state;
        loop {
            let gaps = state.partitions.sequence_gaps.take().await;
            let responses = state.rpc().call_all_nodes(HasCrashed {}).await;
            // A node that does not respond may still be down from the crash.
            let has_crashed = |node: &NodeId| !matches!(responses.get(node), Some(Ok(false)));

            self.forget_old();
            let leader_wait = LeaderWait::begin(state);
            for (at, gap) in gaps {
                // A deposed leader sees gaps that its successor does not have.
                let Ok(partition) = leader_wait.confirmed(state, at).await else { continue };
                let image = state.topics.image();
                let replicas = image.replicas(&partition);
                let crashed_count = replicas.iter().filter(|node| has_crashed(node)).count();
                if partition.leader_epoch == gap.leader_epoch && crashed_count > replicas.len() / 2 {
                    self.note_loss(at, gap);
                }
            }
            state.shard.sleep(CHECK_PAUSE).await;
        }
    }

    /// Remembers and logs a loss, but only once for each partition and leader, because producers keep retrying.
    fn note_loss(&self, at: PartitionRef, gap: SequenceGap) {
        let image = self.state.topics.image();
        let Some(topic) = image.topic(at.topic_id) else { return };
        let mut found = self.found.borrow_mut();
        if found.get(&at).is_some_and(|known| known.gap.leader_epoch == gap.leader_epoch) {
            return;
        }

        found.insert(at, Loss { gap, found_at: self.state.shard.now() });
        tracing::warn!(
            shard = self.state.index.0,
            topic = %topic.name,
            partition = at.partition.0,
            producer = gap.producer.0,
            expected_sequence = gap.expected.0,
            sequence = gap.got.0,
            "acknowledged records were lost in a crash: a producer continues after records that the log does not have"
        );
    }

    /// Forgets the losses that have expired, and those of deleted topics.
    fn forget_old(&self) {
        let image = self.state.topics.image();
        let now = self.state.shard.now();
        let mut found = self.found.borrow_mut();
        found.retain(|at, loss| now < loss.found_at + REMEMBERED_FOR && image.topic(at.topic_id).is_some());
    }
}
