//! Runs `ouzel cluster verify`, which compares the replicas of many partitions at the operator's request.
//!
//! Each verification is a task on shard 0. The operator polls its report, and the task ends early if the polling stops.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::fmt::Display;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join_all, select};
use ouzel_broker_core::Topic;
use ouzel_protocol::peer::Difference;
use ouzel_protocol::{ErrorCode, NodeId, PartitionIndex};
use ouzel_runtime::Instant;
use ouzel_runtime::sync::Semaphore;

use super::replicas::{Outcome, Replicas, StopReason, is_compacted};
use super::verification_report::{Finding, NodeDifference, VerificationReport};
use crate::partitions::log::PartitionLog;
use crate::requests::partition_requests::PartitionRef;
use crate::shard::state::ShardState;

/// The most verifications that run concurrently.
const RUNNING_COUNT_MAX: usize = 4;
/// The most verifications whose reports are kept.
const KEPT_COUNT_MAX: usize = 16;
/// The most partitions that are compared concurrently, by all verifications together.
const PARTITION_COUNT_MAX: usize = 8;
/// A compacted partition counts as this many, because its keys take memory.
const COMPACTED_WEIGHT: usize = 4;
/// A verification ends if nobody asks for its report for this long.
const ABANDONED_AFTER: Duration = Duration::from_secs(10);
/// Once a node or the bucket has failed this many times in a row, its remaining partitions are skipped.
const FAILURE_COUNT_MAX: u32 = 16;
/// How often the replicas are compared again while their repair runs, and the pause before each time.
const REPAIR_CHECK_COUNT: u32 = 20;
const REPAIR_CHECK_PAUSE: Duration = Duration::from_millis(500);

/// The work that a verification does besides comparing.
#[derive(Clone, Copy, Debug)]
pub struct VerificationOptions {
    /// Whether replicas that differ are rewritten.
    pub repairs: bool,
    /// Whether all chunks in the bucket are read and checked.
    pub reads_chunks: bool,
}

/// The verifications of a node, oldest first.
pub(super) struct Verifications {
    all: RefCell<Vec<Rc<Verification>>>,
    partitions: Semaphore,
}

/// The result of comparing one partition.
struct Compared {
    replicas: Replicas,
    outcome: Outcome,
    /// The replicas whose logs start too late.
    late_starts: Vec<Difference>,
}

struct Verification {
    state: Rc<ShardState>,
    options: VerificationOptions,
    report: RefCell<VerificationReport>,
    read_bytes: Cell<u64>,
    asked_at: Cell<Instant>,
    /// The number of reads from the bucket that have failed in a row.
    bucket_failure_count: Cell<u32>,
    failing_nodes: RefCell<BTreeMap<NodeId, FailureStreak>>,
}

/// The comparisons that one node has stopped in a row.
struct FailureStreak {
    first_reason: StopReason,
    count: u32,
}

impl Default for Verifications {
    fn default() -> Self {
        Self { all: RefCell::default(), partitions: Semaphore::new(PARTITION_COUNT_MAX) }
    }
}

impl Verifications {
    /// Starts to compare the partitions of one topic, or of all topics.
    pub(super) fn begin(
        self: &Rc<Self>,
        state: &Rc<ShardState>,
        topic: Option<&str>,
        options: VerificationOptions,
    ) -> Result<VerificationReport, ErrorCode> {
        let image = state.topics.image();
        let topics: Vec<Arc<Topic>> = match topic {
            Some(name) => vec![Arc::clone(image.topic_named(name).ok_or(ErrorCode::UnknownTopicOrPartition)?)],
            None => image.topics().cloned().collect(),
        };
        self.make_room()?;

        let partitions = topics.iter().map(|topic| topic.partitions.len() as u64).sum();
        let report =
            VerificationReport { id: u64::from(state.shard.random() as u32), partitions, ..Default::default() };
        let verification = Rc::new(Verification {
            state: Rc::clone(state),
            options,
            report: RefCell::new(report.clone()),
            read_bytes: Cell::new(0),
            asked_at: Cell::new(state.shard.now()),
            bucket_failure_count: Cell::new(0),
            failing_nodes: RefCell::default(),
        });

        self.all.borrow_mut().push(Rc::clone(&verification));
        state.shard.spawn(Rc::clone(self).run(verification, topics));
        Ok(report)
    }

    /// Returns the report of a verification, and keeps the verification running.
    pub(super) fn report(&self, id: u64) -> Option<VerificationReport> {
        let all = self.all.borrow();
        let verification = all.iter().find(|verification| verification.report.borrow().id == id)?;
        verification.asked_at.set(verification.state.shard.now());
        Some(VerificationReport { read_bytes: verification.read_bytes.get(), ..verification.report.borrow().clone() })
    }

    /// Checks that another verification may start, and drops the oldest finished one if too many are kept.
    fn make_room(&self) -> Result<(), ErrorCode> {
        let mut all = self.all.borrow_mut();
        if all.iter().filter(|other| !other.is_done()).count() >= RUNNING_COUNT_MAX {
            return Err(ErrorCode::Overloaded);
        }

        if all.len() >= KEPT_COUNT_MAX
            && let Some(oldest) = all.iter().position(|other| other.is_done())
        {
            all.remove(oldest);
        }
        Ok(())
    }

    /// Runs a verification, and forgets it if it is abandoned before it is done.
    async fn run(self: Rc<Self>, verification: Rc<Verification>, topics: Vec<Arc<Topic>>) {
        select(pin!(verification.run(&topics, &self.partitions)), pin!(verification.until_abandoned())).await;
        if !verification.is_done() {
            self.all.borrow_mut().retain(|other| !Rc::ptr_eq(other, &verification));
        }
    }
}

impl Verification {
    fn is_done(&self) -> bool {
        self.report.borrow().is_done
    }

    async fn until_abandoned(&self) {
        while self.state.shard.now() < self.asked_at.get() + ABANDONED_AFTER {
            if self.state.stops_within(ABANDONED_AFTER).await {
                return;
            }
        }
    }

    async fn run(&self, topics: &[Arc<Topic>], permits: &Semaphore) {
        let partitions = topics.iter().flat_map(|topic| topic.indexed().map(move |(index, _)| (&**topic, index)));
        let queue = RefCell::new(partitions);
        join_all((0..PARTITION_COUNT_MAX).map(|_| self.work_through(&queue, permits))).await;
        self.report.borrow_mut().finish();
    }

    /// Verifies partitions from a queue that several workers share, until it is empty.
    async fn work_through<'a>(
        &self,
        queue: &RefCell<impl Iterator<Item = (&'a Topic, PartitionIndex)>>,
        permits: &Semaphore,
    ) {
        loop {
            let Some((topic, partition)) = queue.borrow_mut().next() else { return };
            if self.options.reads_chunks {
                let _permit = permits.acquire(1).await;
                Box::pin(self.verify_chunks(topic, partition)).await;
            }
            self.verify_replicas(topic, PartitionRef { topic_id: topic.topic_id, partition }, permits).await;
            self.state.shard.yield_now().await;
        }
    }

    async fn verify_replicas(&self, topic: &Topic, at: PartitionRef, permits: &Semaphore) {
        let _permit = permits.acquire(if is_compacted(topic) { COMPACTED_WEIGHT } else { 1 }).await;
        let compared = self.compare_current(at).await;
        let Some(Compared { replicas, outcome, late_starts }) =
            compared.filter(|compared| compared.replicas.nodes.len() > 1 || !compared.outcome.is_agreed())
        else {
            self.report.borrow_mut().single_copy += 1;
            return;
        };

        let can_repair = replicas.can_repair(&outcome);
        let is_repaired = self.options.repairs && can_repair && self.repair(&replicas, &outcome.differences).await;
        self.report.borrow_mut().add_partition(Finding {
            topic: topic.name.clone(),
            partition: at.partition.0,
            differences: outcome.differences.iter().map(NodeDifference::from).collect(),
            late_starts: late_starts.iter().map(NodeDifference::from).collect(),
            not_compared: outcome.stop_reason.map(|reason| reason.to_string()),
            can_repair,
            is_repaired,
        });
    }

    /// Compares the replicas of a partition, and starts over if a move has replaced one of them meanwhile. Returns
    /// `None` if the partition has been deleted.
    async fn compare_current(&self, at: PartitionRef) -> Option<Compared> {
        let mut replicas = Replicas::of_any_count(&self.state, at)?;
        loop {
            let mut outcome = self.compare(&replicas).await;
            let mut late_starts = Vec::new();
            if outcome.stop_reason.is_none() && replicas.nodes.len() > 1 {
                match replicas.late_starts().await {
                    Ok(late) => late_starts = late,
                    Err(reason) => outcome.stop_reason = Some(reason),
                }
            }

            if outcome.stop_reason.is_some() {
                let current = Replicas::of_any_count(&self.state, at)?;
                if current.nodes != replicas.nodes {
                    replicas = current;
                    continue;
                }
            }
            return Some(Compared { replicas, outcome, late_starts });
        }
    }

    /// Reads and checks a partition's chunks in the bucket.
    async fn verify_chunks(&self, topic: &Topic, index: PartitionIndex) {
        let id = topic.partition(index).expect("the caller walks the topic").partition_id;
        let log = PartitionLog::new(&self.state, id);
        if !log.has_chunks() {
            return;
        }
        if self.state.bucket.is_none() {
            return self.record_chunk_failure(topic, index, "not read, because this node has no remote.storage.url");
        }
        if self.bucket_failure_count.get() >= FAILURE_COUNT_MAX {
            return self.record_chunk_failure(topic, index, "not read, because requests to the bucket are failing");
        }

        let verified = log.verify_chunks(|result| match result {
            Ok(bytes) => {
                self.report.borrow_mut().intact_chunks += 1;
                self.read_bytes.update(|read| read + u64::from(bytes));
                self.bucket_failure_count.set(0);
            }
            Err(error) => {
                if !error.is_damage() {
                    self.bucket_failure_count.update(|count| count + 1);
                }
                self.record_chunk_failure(topic, index, error);
            }
        });
        verified.await;
    }

    fn record_chunk_failure(&self, topic: &Topic, index: PartitionIndex, reason: impl Display) {
        self.report.borrow_mut().add_chunk_failure(format!("topic {}, partition {index}: {reason}", topic.name));
    }

    /// Compares a partition, unless one of its nodes has failed for too many others.
    async fn compare(&self, replicas: &Replicas) -> Outcome {
        if let Some(reason) = self.reason_to_skip(replicas) {
            return Outcome { differences: Vec::new(), stop_reason: Some(reason) };
        }

        let outcome = replicas.compare(&self.read_bytes).await;
        let mut failing_nodes = self.failing_nodes.borrow_mut();
        if let Some(reason) = &outcome.stop_reason
            && let Some(node) = reason.node()
        {
            failing_nodes.entry(node).or_insert(FailureStreak { first_reason: reason.clone(), count: 0 }).count += 1;
        } else {
            failing_nodes.retain(|node, _| !replicas.nodes.contains(node));
        }
        outcome
    }

    fn reason_to_skip(&self, replicas: &Replicas) -> Option<StopReason> {
        let failing_nodes = self.failing_nodes.borrow();
        let mut streaks = replicas.nodes.iter().filter_map(|node| failing_nodes.get(node));
        streaks.find(|streak| streak.count >= FAILURE_COUNT_MAX).map(|streak| streak.first_reason.clone())
    }

    /// Starts a repair. Returns whether the replicas agree soon afterwards.
    async fn repair(&self, replicas: &Replicas, differences: &[Difference]) -> bool {
        if replicas.repair(differences).await.is_err() {
            return false;
        }

        for _ in 0..REPAIR_CHECK_COUNT {
            self.state.shard.sleep(REPAIR_CHECK_PAUSE).await;
            if replicas.compare(&self.read_bytes).await.is_agreed() {
                return true;
            }
        }
        false
    }
}
