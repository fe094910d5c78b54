//! The public interface to consume as a member of a group. The membership knows the assignment, the rebalance turns
//! it into partitions that are read, and the consumer below reads the records.

mod commits;
mod heartbeats;
mod listener;
mod membership;
mod rebalance;
mod starts;
mod transactions;

use std::collections::HashMap;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, ready};

use futures_util::Stream;
use ouzel_protocol::Offset;
use tokio::sync::{Mutex, watch};
use tokio::task::JoinHandle;

use crate::cluster::Cluster;
use crate::config::{ConsumerConfig, StartAt};
use crate::consumed::ConsumedRecord;
use crate::consumer::Consumer;
use crate::error::ClientError;
use crate::group_config::{Done, GroupConsumerConfig, Subscription};
use crate::statistics::ConsumerStatistics;
use crate::topic_partition::TopicPartition;
use commits::CommitOrder;
pub use commits::OffsetCommitter;
use heartbeats::Shared;
pub use listener::{ListenerFuture, RebalanceListener};
pub(crate) use membership::{Assignment, GroupMember, Heartbeat, HeartbeatResponse, by_topic};
use membership::{Membership, MembershipId};
use rebalance::Rebalance;
pub(crate) use transactions::ConsumedOffsets;

/// A consumer of the partitions that the group coordinator assigns to it.
///
/// Heartbeats continue in the background while the program processes records. Partitions are assigned and revoked only
/// within polls. A program that makes no such call for
/// [`poll_interval_max`](GroupConsumerConfig#structfield.poll_interval_max) leaves the group until its next call.
/// Restarts of a broker and moves of the group only cause a delay.
///
/// # Dropping
/// Call [`close`](Self::close) to commit before you leave. A dropped consumer leaves its group in the background
/// without committing, so the records since the last commit are delivered again. If the runtime shuts down first, for
/// example because `main` returned, the shutdown waits up to 2 seconds for the consumer to leave. Either way, a static
/// member keeps its partitions until its session times out.
///
/// # As a `Stream`
/// The items are the results of [`recv`](Self::recv), and `next` is cancel-safe too. Each poll is a poll. If an adapter
/// takes records ahead, as `for_each_concurrent` and `ready_chunks` do, choose [`Done::WhenMarked`]. The stream ends
/// after the error that ends the membership, and continues after all others.
pub struct GroupConsumer {
    config: GroupConsumerConfig,
    shared: Arc<Shared>,
    heartbeats: JoinHandle<()>,
    news: watch::Receiver<u64>,
    /// Set while the latest news is not handled completely.
    is_unsettled: bool,
    consumer: Consumer,
    listener: Option<Arc<Mutex<dyn RebalanceListener>>>,
    group: Arc<str>,
    order: Arc<CommitOrder>,
    membership_id: MembershipId,
    /// The partitions that are read.
    owned: Assignment,
    /// The last committed offset of each partition that is read.
    committed: HashMap<TopicPartition, Offset>,
    /// The position at which the member began to read each of those partitions.
    starts: HashMap<TopicPartition, Offset>,
    /// The count of revocations at the first record that no transaction covers yet. `u64::MAX` without such a record.
    revocations_at_read: AtomicU64,
    rebalance: Rebalance,
    /// Set once the stream has reported the end of the membership.
    has_ended: bool,
}

impl std::fmt::Debug for GroupConsumer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("GroupConsumer").field("group", &self.group).finish_non_exhaustive()
    }
}

impl Drop for GroupConsumer {
    fn drop(&mut self) {
        self.shared.close();
    }
}

impl GroupConsumer {
    pub(crate) fn start(cluster: Arc<Cluster>, config: GroupConsumerConfig) -> GroupConsumer {
        let member_id = format!("{:032x}", rand::random::<u128>());
        let membership = Membership::new(config.clone(), member_id);
        let membership_id = membership.wanted().0;
        let shared = Arc::new(Shared::new(Arc::clone(&cluster), membership));
        let fetch = ConsumerConfig { out_of_range: config.offset_reset, ..config.fetch.clone() };
        let mut consumer = Consumer::start(cluster, fetch);
        consumer.unmarked = (config.done == Done::WhenMarked).then(HashMap::new);
        GroupConsumer {
            news: shared.news(),
            is_unsettled: true,
            heartbeats: heartbeats::spawn(&shared, config.clone()),
            shared,
            consumer,
            listener: None,
            group: config.group.as_str().into(),
            order: Arc::default(),
            membership_id,
            owned: Assignment::new(),
            committed: HashMap::new(),
            starts: HashMap::new(),
            revocations_at_read: AtomicU64::new(u64::MAX),
            rebalance: Rebalance::new(&config),
            has_ended: false,
            config,
        }
    }

    /// Sets the listener for changes of the assignment.
    pub fn set_listener(&mut self, listener: impl RebalanceListener) {
        self.listener = Some(Arc::new(Mutex::new(listener)));
    }

    /// Returns the id of this member in its group.
    #[must_use]
    pub fn member_id(&self) -> String {
        self.shared.membership().member_id().to_owned()
    }

    /// Returns the partitions that are read now, paused ones included.
    #[must_use]
    pub fn assignment(&self) -> Vec<TopicPartition> {
        self.owned.keys().cloned().collect()
    }

    /// Returns the position of a partition. The next record has this offset or a higher one.
    #[must_use]
    pub fn position(&self, topic_partition: &TopicPartition) -> Option<Offset> {
        self.owned.contains_key(topic_partition).then(|| self.consumer.position(topic_partition)).flatten()
    }

    /// Changes the subscription. The assignment changes later.
    ///
    /// # Errors
    /// Fails if `subscription` has neither a topic nor a pattern, or a name is invalid.
    pub fn subscribe(&mut self, subscription: Subscription) -> Result<(), ClientError> {
        subscription.check()?;
        self.config.subscription = subscription.clone();
        self.rebalance.check_topics_of(&self.config);
        self.is_unsettled = true;
        self.shared.membership().subscribe(subscription);
        self.shared.heartbeat.notify_one();
        Ok(())
    }

    /// Continues to read a partition from `to`. Drops prefetched records.
    ///
    /// # Errors
    /// Fails if the member does not read the partition, or no leader responded within the operation timeout.
    pub async fn seek(&mut self, topic_partition: &TopicPartition, to: StartAt) -> Result<(), ClientError> {
        self.check_owned(topic_partition)?;
        self.consumer.seek(topic_partition, to).await
    }

    /// Seeks in all partitions of a topic that the member reads now, like [`seek`](Self::seek). A new member has none
    /// before [`until_assigned`](Self::until_assigned) or its first record.
    ///
    /// # Errors
    /// Fails if the member reads no partition of the topic, or no leader responded within the operation timeout.
    pub async fn seek_all(&mut self, topic: &str, to: StartAt) -> Result<(), ClientError> {
        let partitions: Vec<_> = self.owned.keys().filter(|at| &*at.topic == topic).map(|at| at.partition).collect();
        if partitions.is_empty() {
            return Err(ClientError::NothingAssigned);
        }
        self.consumer.start_at(&topic.into(), None, &partitions, to).await
    }

    /// Pauses a partition until you call [`resume`](Self::resume), or until it is revoked. Keep polling in the
    /// meantime, or the member leaves its group.
    ///
    /// # Errors
    /// Fails if the member does not read the partition.
    pub fn pause(&mut self, topic_partition: &TopicPartition) -> Result<(), ClientError> {
        self.check_owned(topic_partition)?;
        self.consumer.pause(topic_partition)
    }

    /// Resumes a paused partition at its position.
    ///
    /// # Errors
    /// Fails if the member does not read the partition.
    pub fn resume(&mut self, topic_partition: &TopicPartition) -> Result<(), ClientError> {
        self.check_owned(topic_partition)?;
        self.consumer.resume(topic_partition)
    }

    /// Returns the counts of records and bytes, the lag of each partition, and the error that is being retried, if any.
    #[must_use]
    pub fn statistics(&self) -> ConsumerStatistics {
        let mut statistics = self.consumer.statistics();
        statistics.last_error = statistics.last_error.or_else(|| self.shared.last_error.lock().clone());
        statistics
    }

    /// Waits until the member reads a partition, without taking a record. A member that the group does not need waits
    /// forever. Counts as a poll, and is cancel-safe too.
    ///
    /// # Errors
    /// Same as [`recv`](Self::recv).
    pub async fn until_assigned(&mut self) -> Result<(), ClientError> {
        poll_fn(|context| self.poll_assigned(context)).await
    }

    /// Waits for the next record. By default, the earlier records count as [done](crate::Done) with this call.
    /// Cancel-safe: if the future is dropped, no record is lost, and a rebalance in progress is not repeated.
    ///
    /// # Errors
    /// Fails if the client can no longer be a member: its instance id was taken over, the group is full, or the pattern
    /// is invalid. Once for each named topic that does not exist. Also for a permanent error of one partition: see
    /// [`Consumer::recv`].
    pub async fn recv(&mut self) -> Result<ConsumedRecord, ClientError> {
        poll_fn(|context| self.poll_recv(context)).await
    }

    /// Returns up to `records_max` records that have arrived, and at least one. Waits for the first. Otherwise like
    /// [`recv`](Self::recv).
    ///
    /// # Errors
    /// Same as [`recv`](Self::recv).
    pub async fn poll(&mut self, records_max: usize) -> Result<Vec<ConsumedRecord>, ClientError> {
        let first = self.recv().await?;
        Ok(self.consumer.with_arrived(first, records_max))
    }

    /// Commits if auto-commit is on, gives all partitions back, and leaves the group. A static member leaves only for a
    /// while.
    ///
    /// # Errors
    /// Fails if the last commit failed. The member has still left the group.
    pub async fn close(mut self) -> Result<(), ClientError> {
        self.end_step().await;
        let committed = match self.config.auto_commit_interval {
            Some(_) if !self.owned.is_empty() => self.commit().await,
            _ => Ok(()),
        };
        self.give_back_all().await;
        self.leave().await;
        committed
    }

    /// Leaves the group without a commit, for a caller that could not process its last records. Dropping the consumer
    /// does the same, but does not wait for the coordinator.
    pub async fn leave(mut self) {
        self.rebalance.abort();
        self.shared.close();
        // If the task panicked, the panic was already reported.
        let _ = (&mut self.heartbeats).await;
    }

    fn check_owned(&self, at: &TopicPartition) -> Result<(), ClientError> {
        if self.owned.contains_key(at) { Ok(()) } else { Err(at.not_assigned()) }
    }

    fn poll_recv(&mut self, context: &mut Context<'_>) -> Poll<Result<ConsumedRecord, ClientError>> {
        self.shared.calls.fetch_add(1, Ordering::Relaxed);
        loop {
            if !self.is_unsettled()
                && let Some(record) = self.consumer.pop()
            {
                self.note_read();
                return Poll::Ready(Ok(record));
            }
            ready!(self.poll_assigned(context))?;
            if self.consumer.has_decoded() {
                continue;
            }
            match ready!(self.consumer.poll_chunk(context)) {
                // The topic was deleted. The coordinator will soon revoke it.
                Ok(()) | Err(ClientError::UnknownTopic { .. }) => {}
                Err(error) => return Poll::Ready(Err(error)),
            }
        }
    }

    /// Handles all news, and waits until the member reads a partition.
    fn poll_assigned(&mut self, context: &mut Context<'_>) -> Poll<Result<(), ClientError>> {
        self.shared.calls.fetch_add(1, Ordering::Relaxed);
        self.shared.reader.register(context.waker());
        if self.shared.membership().has_lapsed() {
            self.shared.membership().revive();
            self.shared.heartbeat.notify_one();
        }
        while self.is_unsettled() {
            self.is_unsettled = true;
            ready!(self.poll_rebalance(context))?;
            self.is_unsettled = false;
        }
        if self.owned.is_empty() { Poll::Pending } else { Poll::Ready(Ok(())) }
    }

    fn is_unsettled(&self) -> bool {
        // The channel returns an error only after its end, when there is no more news.
        self.is_unsettled || self.news.has_changed().unwrap_or(false)
    }
}

impl Stream for GroupConsumer {
    type Item = Result<ConsumedRecord, ClientError>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if self.has_ended {
            return Poll::Ready(None);
        }
        let result = ready!(self.poll_recv(context));
        self.has_ended = result.is_err() && self.rebalance.has_reported_failure;
        Poll::Ready(Some(result))
    }
}
