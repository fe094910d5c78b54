//! Verifications: comparisons of many partitions that an operator has asked for. Each is a task on shard 0, which ends
//! when nobody asks for its report any more.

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

use super::replicas::{Outcome, Replicas, StopReason};
use crate::partitions::log::PartitionLog;
use crate::requests::partition_requests::PartitionRef;
use crate::shard::state::ShardState;

/// Verifications that run at once.
const RUNNING_COUNT_MAX: usize = 4;
/// Verifications whose reports are kept.
const KEPT_COUNT_MAX: usize = 16;
/// Partitions that all verifications compare at once.
const PARTITION_COUNT_MAX: usize = 8;
/// A compacted partition counts as this many, because its keys take memory.
const COMPACTED_WEIGHT: usize = 4;
/// Time without a request for the report after which a verification ends.
const ABANDONED_AFTER: Duration = Duration::from_secs(10);
/// Partitions in a row that a node or the bucket may hold up. Its further partitions are not tried.
const OBSTACLE_COUNT_MAX: u32 = 16;
/// Partitions that a report names.
const FINDING_COUNT_MAX: usize = 1_000;
/// Comparisons after the order for a repair, and the pause before each.
const REPAIR_WAIT: (u32, Duration) = (20, Duration::from_millis(500));

/// The work of a verification beyond the comparison.
#[derive(Clone, Copy, Debug)]
pub struct VerificationOptions {
    /// Whether replicas that differ are rewritten.
    pub repairs: bool,
    /// Whether all chunks in the bucket are read and checked.
    pub reads_chunks: bool,
}

/// The progress of a verification, and its result.
#[derive(Clone, Debug, Default)]
#[expect(missing_docs, reason = "the names of the fields suffice")]
pub struct VerificationReport {
    pub id: u64,
    pub is_done: bool,
    /// Set if the verification is done, and has compared all replicas and found no difference.
    pub is_agreed: bool,
    pub partitions: u64,
    pub agreeing: u64,
    /// The part of `agreeing` that has differed before a repair.
    pub repaired: u64,
    pub differing: u64,
    pub not_compared: u64,
    /// Partitions without a second replica, or that were deleted meanwhile.
    pub single_copy: u64,
    pub read_bytes: u64,
    pub findings: Vec<Finding>,
    pub left_out: u64,
    pub intact_chunks: u64,
    /// Chunks that are missing or damaged, and partitions whose chunks were not read.
    pub chunk_failures: u64,
    /// The first of those failures, each as a sentence.
    pub chunk_findings: Vec<String>,
}

/// A partition that differs, has differed, or was not compared.
#[derive(Clone, Debug)]
pub struct Finding {
    pub topic: String,
    pub partition: u32,
    pub differences: Vec<NodeDifference>,
    /// The oldest records that a replica has dropped, although another one has them and the bucket does not.
    pub late_starts: Vec<NodeDifference>,
    /// The reason why the comparison has not reached its end.
    pub not_compared: Option<String>,
    pub can_repair: bool,
    pub is_repaired: bool,
}

/// The offsets in which the replica of one node differs.
#[derive(Clone, Debug)]
#[expect(missing_docs, reason = "the names of the fields suffice")]
pub struct NodeDifference {
    pub node: u32,
    pub first_offset: u64,
    pub last_offset: u64,
    pub records: u64,
}

impl From<&Difference> for NodeDifference {
    fn from(Difference { node, from, end, record_count }: &Difference) -> Self {
        Self { node: node.0, first_offset: from.0, last_offset: end.0 - 1, records: *record_count }
    }
}

/// The verifications of a node, the oldest first.
pub(crate) struct Verifications {
    all: RefCell<Vec<Rc<Verification>>>,
    partitions: Semaphore,
}

struct Verification {
    state: Rc<ShardState>,
    options: VerificationOptions,
    /// Partitions in a row for which the bucket has failed.
    bucket_failure_count: Cell<u32>,
    report: RefCell<VerificationReport>,
    read_bytes: Cell<u64>,
    asked_at: Cell<Instant>,
    /// The last obstacle of each node, and the number of partitions in a row that had one.
    obstacles: RefCell<BTreeMap<NodeId, (StopReason, u32)>>,
}

impl Default for Verifications {
    fn default() -> Self {
        Self { all: RefCell::default(), partitions: Semaphore::new(PARTITION_COUNT_MAX) }
    }
}

impl Verifications {
    /// Begins to compare the partitions of one topic, or of all.
    pub(crate) fn begin(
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
        let mut all = self.all.borrow_mut();
        if all.iter().filter(|other| !other.report.borrow().is_done).count() >= RUNNING_COUNT_MAX {
            return Err(ErrorCode::Overloaded);
        }
        if let Some(oldest) = all.iter().position(|other| other.report.borrow().is_done && all.len() >= KEPT_COUNT_MAX)
        {
            all.remove(oldest);
        }
        let partitions = topics.iter().map(|topic| topic.partitions.len() as u64).sum();
        let report =
            VerificationReport { id: u64::from(state.shard.random() as u32), partitions, ..Default::default() };
        let verification = Rc::new(Verification {
            state: Rc::clone(state),
            options,
            bucket_failure_count: Cell::new(0),
            report: RefCell::new(report.clone()),
            read_bytes: Cell::new(0),
            asked_at: Cell::new(state.shard.now()),
            obstacles: RefCell::default(),
        });
        all.push(Rc::clone(&verification));
        let verifications = Rc::clone(self);
        state.shard.spawn(async move {
            select(pin!(verification.run(&topics, &verifications.partitions)), pin!(verification.abandoned())).await;
            verifications
                .all
                .borrow_mut()
                .retain(|other| !Rc::ptr_eq(other, &verification) || other.report.borrow().is_done);
        });
        Ok(report)
    }

    /// Returns the report of a verification, and keeps that running.
    pub(crate) fn report(&self, id: u64) -> Option<VerificationReport> {
        let all = self.all.borrow();
        let verification = all.iter().find(|verification| verification.report.borrow().id == id)?;
        verification.asked_at.set(verification.state.shard.now());
        Some(VerificationReport { read_bytes: verification.read_bytes.get(), ..verification.report.borrow().clone() })
    }
}

impl Verification {
    async fn abandoned(&self) {
        let state = &self.state;
        while state.shard.now() < self.asked_at.get() + ABANDONED_AFTER && !state.stops_within(ABANDONED_AFTER).await {}
    }

    async fn run(&self, topics: &[Arc<Topic>], permits: &Semaphore) {
        let all = topics.iter().flat_map(|topic| topic.indexed().map(move |(index, _)| (topic, index)));
        let all = RefCell::new(all);
        let next = || all.borrow_mut().next();
        let work = async || {
            while let Some((topic, partition)) = next() {
                if self.options.reads_chunks {
                    let _permit = permits.acquire(1).await;
                    Box::pin(self.verify_chunks(topic, partition)).await;
                }
                self.verify(topic, PartitionRef { topic_id: topic.topic_id, partition }, permits).await;
                self.state.shard.yield_now().await;
            }
        };
        join_all((0..PARTITION_COUNT_MAX).map(|_| work())).await;
        let mut report = self.report.borrow_mut();
        report.findings.sort_by(|one, other| (&one.topic, one.partition).cmp(&(&other.topic, other.partition)));
        report.is_done = true;
        report.is_agreed = report.agreeing + report.single_copy == report.partitions;
    }

    async fn verify(&self, topic: &Topic, at: PartitionRef, permits: &Semaphore) {
        let Some(replicas) = Replicas::of_any_count(&self.state, at) else { return self.note_single_replica() };
        let _permit = permits.acquire(if replicas.is_compacted { COMPACTED_WEIGHT } else { 1 }).await;
        let mut outcome = self.compare(&replicas).await;
        let mut late_starts = Vec::new();
        if outcome.obstacle.is_none() && replicas.nodes.len() > 1 {
            match replicas.late_starts().await {
                Ok(late) => late_starts = late,
                Err(reason) => outcome.obstacle = Some(reason),
            }
        }
        let is_deleted = outcome.obstacle.is_some() && Replicas::of_any_count(&self.state, at).is_none();
        if is_deleted || (replicas.nodes.len() == 1 && outcome.is_agreed()) {
            return self.note_single_replica();
        }
        let can_repair = replicas.can_repair(&outcome);
        let is_repaired = self.options.repairs && can_repair && self.repair(&replicas, &outcome.differences).await;
        self.note(Finding {
            topic: topic.name.clone(),
            partition: at.partition.0,
            differences: outcome.differences.iter().map(NodeDifference::from).collect(),
            late_starts: late_starts.iter().map(NodeDifference::from).collect(),
            not_compared: outcome.obstacle.map(|obstacle| obstacle.to_string()),
            can_repair,
            is_repaired,
        });
    }

    /// Reads and checks the chunks of a partition.
    async fn verify_chunks(&self, topic: &Topic, index: PartitionIndex) {
        let id = topic.partition(index).expect("the caller walks the topic").partition_id;
        let log = PartitionLog::new(&self.state, id);
        let note = |reason: &dyn Display| {
            let mut report = self.report.borrow_mut();
            report.chunk_failures += 1;
            if report.chunk_findings.len() < FINDING_COUNT_MAX {
                report.chunk_findings.push(format!("topic {}, partition {index}: {reason}", topic.name));
            }
        };

        if !log.has_chunks() {
            return;
        }
        if self.state.bucket.is_none() {
            return note(&"not read, because this node has no remote.storage.url");
        }
        if self.bucket_failure_count.get() >= OBSTACLE_COUNT_MAX {
            return note(&"not read, because requests to the bucket are failing");
        }

        let verified = log.verify_chunks(|result| match result {
            Ok(bytes) => {
                self.report.borrow_mut().intact_chunks += 1;
                self.read_bytes.update(|read| read + u64::from(bytes));
                self.bucket_failure_count.set(0);
            }
            Err(error) if !error.is_damage() => {
                self.bucket_failure_count.update(|count| count + 1);
                note(&error);
            }
            Err(error) => note(&error),
        });
        verified.await;
    }

    /// Compares a partition, unless one of its nodes has held up too many others.
    async fn compare(&self, replicas: &Replicas) -> Outcome {
        let hopeless = replicas.nodes.iter().find_map(|node| {
            let (obstacle, count) = self.obstacles.borrow().get(node).cloned()?;
            (count >= OBSTACLE_COUNT_MAX).then_some(obstacle)
        });
        if hopeless.is_some() {
            return Outcome { differences: Vec::new(), obstacle: hopeless };
        }
        let outcome = replicas.compare(&self.read_bytes).await;
        let mut obstacles = self.obstacles.borrow_mut();
        match outcome.obstacle.as_ref().and_then(|obstacle| Some((obstacle.node()?, obstacle))) {
            Some((node, obstacle)) => obstacles.entry(node).or_insert((obstacle.clone(), 0)).1 += 1,
            None => obstacles.retain(|node, _| !replicas.nodes.contains(node)),
        }
        outcome
    }

    /// Orders a repair. Returns whether the replicas agree soon afterwards.
    async fn repair(&self, replicas: &Replicas, differences: &[Difference]) -> bool {
        if replicas.repair(differences).await.is_err() {
            return false;
        }
        let (count, pause) = REPAIR_WAIT;
        for _ in 0..count {
            self.state.shard.sleep(pause).await;
            if replicas.compare(&self.read_bytes).await.is_agreed() {
                return true;
            }
        }
        false
    }

    /// Notes a partition with nothing to compare.
    fn note_single_replica(&self) {
        self.report.borrow_mut().single_copy += 1;
    }

    fn note(&self, finding: Finding) {
        let report = &mut *self.report.borrow_mut();
        let differs = !finding.differences.is_empty() || !finding.late_starts.is_empty();
        match (differs, &finding.not_compared) {
            (false, None) => return report.agreeing += 1,
            (false, Some(_)) => report.not_compared += 1,
            (true, _) if finding.is_repaired && finding.late_starts.is_empty() => {
                report.agreeing += 1;
                report.repaired += 1;
            }
            (true, _) => report.differing += 1,
        }

        // The partitions of a node that is down must not crowd out the differences.
        let count_max = if differs { FINDING_COUNT_MAX } else { FINDING_COUNT_MAX / 2 };
        if report.findings.len() >= count_max {
            return report.left_out += 1;
        }
        report.findings.push(finding);
    }
}
