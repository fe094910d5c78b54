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

/// A consumer that reads the partitions that its group coordinator assigns to it.
///
/// Heartbeats continue in the background while you process records, but partitions are only assigned and revoked while
/// you poll, with [`recv`](Self::recv), [`poll`](Self::poll) or the stream. If you don't poll for
/// [`poll_interval_max`](GroupConsumerConfig#structfield.poll_interval_max), the consumer leaves the group until you
/// poll again. Broker restarts and coordinator failovers only cause a delay.
///
/// # Dropping
/// Call [`close`](Self::close) to commit before you leave. A dropped consumer leaves its group in the background
/// without committing, so the records since the last commit are delivered again. If the runtime shuts down first, for
/// example because `main` returned, the shutdown waits up to 2 seconds for the consumer to leave. Either way, a static
/// member keeps its partitions until its session times out.
///
/// # As a `Stream`
/// The stream yields the results of [`recv`](Self::recv), and `next` is cancel-safe too. Asking for an item counts as a
/// poll, so choose [`Done::WhenMarked`] if an adapter reads ahead, as `for_each_concurrent` and `ready_chunks` do. The
/// stream only ends after an error that ends the membership.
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

    /// Sets a listener that is called when partitions are assigned, revoked or lost.
    pub fn set_listener(&mut self, listener: impl RebalanceListener) {
        self.listener = Some(Arc::new(Mutex::new(listener)));
    }

    /// Returns this consumer's member id.
    #[must_use]
    pub fn member_id(&self) -> String {
        self.shared.membership().member_id().to_owned()
    }

    /// Returns the assigned partitions, including paused ones.
    #[must_use]
    pub fn assignment(&self) -> Vec<TopicPartition> {
        self.owned.keys().cloned().collect()
    }

    /// Returns the position of a partition. The next record has this offset or a higher one.
    #[must_use]
    pub fn position(&self, topic_partition: &TopicPartition) -> Option<Offset> {
        self.owned.contains_key(topic_partition).then(|| self.consumer.position(topic_partition)).flatten()
    }

    /// Replaces the subscription. The assignment follows in a later poll, once the group has rebalanced.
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

    /// Moves an assigned partition to `to`, and discards its prefetched records.
    ///
    /// # Errors
    /// Fails if the partition is not assigned to this member, or no leader responds within the operation timeout.
    ///
    /// # Cancel safety
    /// Cancel-safe: if you drop the future, the position does not change.
    pub async fn seek(&mut self, topic_partition: &TopicPartition, to: StartAt) -> Result<(), ClientError> {
        self.check_owned(topic_partition)?;
        self.consumer.seek(topic_partition, to).await
    }

    /// Moves all assigned partitions of a topic, like [`seek`](Self::seek). A new member has no partitions yet, so wait
    /// for [`until_assigned`](Self::until_assigned) or the first record.
    ///
    /// # Errors
    /// Fails if no partition of the topic is assigned to this member, or no leader responds within the operation
    /// timeout.
    ///
    /// # Cancel safety
    /// Cancel-safe: if you drop the future, none of the positions changes.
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
    /// Fails if the partition is not assigned to this member.
    pub fn pause(&mut self, topic_partition: &TopicPartition) -> Result<(), ClientError> {
        self.check_owned(topic_partition)?;
        self.consumer.pause(topic_partition)
    }

    /// Resumes a paused partition at its position.
    ///
    /// # Errors
    /// Fails if the partition is not assigned to this member.
    pub fn resume(&mut self, topic_partition: &TopicPartition) -> Result<(), ClientError> {
        self.check_owned(topic_partition)?;
        self.consumer.resume(topic_partition)
    }

    /// Returns the record and byte counts, each partition's lag, and the error that is being retried, if any.
    #[must_use]
    pub fn statistics(&self) -> ConsumerStatistics {
        let mut statistics = self.consumer.statistics();
        statistics.last_error = statistics.last_error.or_else(|| self.shared.last_error.lock().clone());
        statistics
    }

    /// Waits until at least one partition is assigned, without taking a record. This counts as a poll. If the group has
    /// more members than partitions, it may wait forever.
    ///
    /// # Errors
    /// Same as [`recv`](Self::recv).
    ///
    /// # Cancel safety
    /// Cancel-safe: a rebalance in progress resumes on the next poll.
    pub async fn until_assigned(&mut self) -> Result<(), ClientError> {
        poll_fn(|context| self.poll_assigned(context)).await
    }

    /// Waits for the next record. By default, calling this marks all earlier records as [done](crate::Done).
    ///
    /// # Errors
    /// Fails if the consumer can no longer be a member, for example because its instance id was taken over, the group
    /// is full or the pattern is invalid. Fails once for each subscribed topic that does not exist, unless you set
    /// `wait_for_topics`. Also reports a partition's permanent errors, like [`Consumer::recv`].
    ///
    /// # Cancel safety
    /// Cancel-safe: dropping the future never loses a record, and a rebalance in progress resumes on the next poll.
    pub async fn recv(&mut self) -> Result<ConsumedRecord, ClientError> {
        poll_fn(|context| self.poll_recv(context)).await
    }

    /// Waits for at least one record like [`recv`](Self::recv), and returns up to `records_max` of those that have
    /// arrived.
    ///
    /// # Errors
    /// Same as [`recv`](Self::recv).
    ///
    /// # Cancel safety
    /// Cancel-safe, like [`recv`](Self::recv).
    pub async fn poll(&mut self, records_max: usize) -> Result<Vec<ConsumedRecord>, ClientError> {
        let first = self.recv().await?;
        Ok(self.consumer.with_arrived(first, records_max))
    }

    /// Commits if auto-commit is on, gives up all partitions, and leaves the group. The coordinator reserves a static
    /// member's partitions until its session times out.
    ///
    /// # Errors
    /// Fails if the final commit fails, in which case the member has still left the group.
    ///
    /// # Cancel safety
    /// If you drop the future, the final commit may or may not happen, and the member leaves the group in the
    /// background.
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

    /// Leaves the group without committing, which is useful if you could not process the last records. Dropping the
    /// consumer does the same, but does not wait for the coordinator. This never returns an error, because a member
    /// that cannot reach the coordinator is removed when its session times out.
    ///
    /// # Cancel safety
    /// If you drop the future, the member leaves the group in the background.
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
