//! The public interface to consume as a member of a group. This module turns an assignment into partitions that are
//! read. It gives partitions back before it takes new ones, and commits their offsets first. The membership knows the
//! assignment, and the consumer below reads the records.

mod commits;
mod heartbeats;
mod listener;
mod membership;
mod transactions;

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use ouzel_protocol::{Offset, PartitionIndex, TopicId};
use tokio::sync::watch;
use tokio::task::JoinHandle;

use crate::cluster::Cluster;
use crate::config::{ConsumerConfig, OutOfRange, StartAt};
use crate::consumed::ConsumedRecord;
use crate::consumer::Consumer;
use crate::error::ClientError;
use crate::group_calls::TopicPartition;
use crate::group_config::{GroupConsumerConfig, Subscription};
use commits::CommitOrder;
pub use commits::OffsetCommitter;
use heartbeats::Shared;
pub use listener::{ListenerFuture, RebalanceListener};
pub(crate) use membership::{Assignment, GroupMember, Heartbeat, HeartbeatResponse, by_topic};
use membership::{Membership, MembershipId};
pub(crate) use transactions::ConsumedOffsets;

/// A consumer of the partitions that the group coordinator assigns to it.
///
/// Heartbeats continue in the background while the program processes records. Partitions are assigned and revoked only
/// within calls for records. A program that makes no such call for
/// [`poll_interval_max`](GroupConsumerConfig::poll_interval_max) leaves the group until its next call. Restarts of a
/// broker and moves of the group only cause a wait. A consumer that is dropped without [`close`](Self::close) leaves
/// the group without a commit.
pub struct GroupConsumer {
    config: GroupConsumerConfig,
    shared: Arc<Shared>,
    heartbeats: JoinHandle<()>,
    news: watch::Receiver<u64>,
    /// Set while the latest news is not handled completely.
    is_unsettled: bool,
    consumer: Consumer,
    listener: Option<Box<dyn RebalanceListener>>,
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
    /// Partitions that are no longer read. The listener must still be told that they are revoked.
    revoking: Assignment,
    /// The positions of revoked partitions, to be committed.
    revoking_offsets: Vec<(TopicPartition, Offset)>,
    /// New partitions. The listener must still be told that they are assigned.
    announcing: Vec<TopicPartition>,
    /// Partitions that are no longer read. The listener must still be told that they are lost.
    losing: Vec<TopicPartition>,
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

/// A guard that shows the background task that a call for records is waiting.
struct PollGuard<'a>(&'a Shared);

impl Drop for PollGuard<'_> {
    fn drop(&mut self) {
        self.0.is_waiting.store(false, Ordering::Relaxed);
    }
}

impl GroupConsumer {
    pub(crate) fn start(cluster: Arc<Cluster>, config: GroupConsumerConfig) -> GroupConsumer {
        let member_id = format!("{:032x}", rand::random::<u128>());
        let membership = Membership::new(config.clone(), member_id);
        let membership_id = membership.wanted().0;
        let shared = Arc::new(Shared::new(Arc::clone(&cluster), membership));
        let fetch = ConsumerConfig { out_of_range: config.offset_reset, ..config.fetch.clone() };
        GroupConsumer {
            news: shared.news(),
            is_unsettled: false,
            heartbeats: tokio::spawn(heartbeats::run(Arc::clone(&shared), config.clone())),
            shared,
            consumer: Consumer::start(cluster, fetch),
            listener: None,
            group: config.group.as_str().into(),
            order: Arc::default(),
            membership_id,
            owned: Assignment::new(),
            committed: HashMap::new(),
            starts: HashMap::new(),
            revocations_at_read: AtomicU64::new(u64::MAX),
            revoking: Assignment::new(),
            revoking_offsets: Vec::new(),
            announcing: Vec::new(),
            losing: Vec::new(),
            config,
        }
    }

    /// Sets the listener for changes of the assignment.
    pub fn set_listener(&mut self, listener: impl RebalanceListener) {
        self.listener = Some(Box::new(listener));
    }

    /// Returns the id of this member in its group.
    #[must_use]
    pub fn member_id(&self) -> String {
        self.shared.membership().member_id().to_owned()
    }

    /// Returns the partitions that are read now.
    pub fn assignment(&self) -> impl Iterator<Item = &TopicPartition> {
        self.owned.keys()
    }

    /// Returns the position of a partition. The next record has this offset or a higher one.
    #[must_use]
    pub fn position(&self, at: &TopicPartition) -> Option<Offset> {
        self.owned.contains_key(at).then(|| self.consumer.position(&at.topic, at.partition)).flatten()
    }

    /// Changes the subscription. The assignment changes later.
    ///
    /// # Errors
    /// If `subscription` has neither a topic nor a pattern, or a name is invalid.
    pub fn subscribe(&mut self, subscription: Subscription) -> Result<(), ClientError> {
        subscription.check()?;
        self.shared.membership().subscribe(subscription);
        self.shared.heartbeat.notify_one();
        Ok(())
    }

    /// Continues to read a partition from `to`. Drops prefetched records.
    ///
    /// # Errors
    /// If the member does not read the partition, or no owner responded within the operation timeout.
    pub async fn seek(&mut self, at: &TopicPartition, to: StartAt) -> Result<(), ClientError> {
        if !self.owned.contains_key(at) {
            return Err(ClientError::NothingAssigned);
        }
        self.consumer.seek(&at.topic, at.partition, to).await
    }

    /// Returns the next record. With this call, the earlier records count as processed. Cancel-safe: if the future is
    /// dropped, no record is lost, and an interrupted call of the listener is repeated.
    ///
    /// # Errors
    /// If the client can no longer be a member: its instance id was taken over, the group is full, or the pattern is
    /// invalid. Also for a permanent error of one partition: see [`Consumer::next`].
    pub async fn recv(&mut self) -> Result<ConsumedRecord, ClientError> {
        self.shared.calls.fetch_add(1, Ordering::Relaxed);
        if !self.is_unsettled()
            && let Some(record) = self.consumer.pop()
        {
            self.note_read();
            return Ok(record);
        }
        loop {
            self.wait_for_records().await?;
            if let Some(record) = self.consumer.pop() {
                self.note_read();
                return Ok(record);
            }
        }
    }

    /// Returns up to `records_max` records that have arrived, and at least one. Waits for the first. Otherwise like
    /// [`recv`](Self::recv).
    ///
    /// # Errors
    /// As for [`recv`](Self::recv).
    pub async fn poll(&mut self, records_max: usize) -> Result<Vec<ConsumedRecord>, ClientError> {
        let mut records = vec![self.recv().await?];
        while records.len() < records_max {
            match self.consumer.pop() {
                Some(record) => records.push(record),
                // The next call returns the error, after the records that were read before it.
                None => match self.consumer.read_chunk(false) {
                    Ok(true) => {}
                    Ok(false) | Err(_) => break,
                },
            }
        }
        Ok(records)
    }

    fn is_unsettled(&self) -> bool {
        // The channel returns an error only after its end, when there is no more news.
        self.is_unsettled || self.news.has_changed().unwrap_or(false)
    }

    /// Waits until a batch was read. The batch may contain no records.
    async fn wait_for_records(&mut self) -> Result<(), ClientError> {
        let shared = Arc::clone(&self.shared);
        shared.is_waiting.store(true, Ordering::Relaxed);
        let _waiting = PollGuard(&shared);
        if shared.membership().has_lapsed() {
            shared.membership().revive();
            shared.heartbeat.notify_one();
        }
        loop {
            if self.is_unsettled() || shared.commit_due.load(Ordering::Acquire) {
                self.settle().await?;
            }
            if self.consumer.has_decoded() {
                return Ok(());
            }
            if self.owned.is_empty() {
                // The channel stays open as long as the member exists.
                let _ = self.news.changed().await;
                self.is_unsettled = true;
                continue;
            }
            match self.consumer.read_chunk(true) {
                Ok(true) => return Ok(()),
                Ok(false) => {
                    let fetched = Arc::clone(&self.consumer.shared);
                    tokio::select! {
                        () = fetched.arrived.notified() => {}
                        _ = self.news.changed() => self.is_unsettled = true,
                    }
                }
                // The topic was deleted. The coordinator will soon revoke it.
                Err(ClientError::UnknownTopic { .. }) => {}
                Err(error) => return Err(error),
            }
        }
    }

    /// Handles news: offsets to be committed, and changes of the assignment. If the future is dropped, the next call
    /// continues.
    async fn settle(&mut self) -> Result<(), ClientError> {
        self.is_unsettled = true;
        self.news.mark_unchanged();
        self.settle_once().await?;
        self.is_unsettled = false;
        Ok(())
    }

    async fn settle_once(&mut self) -> Result<(), ClientError> {
        self.recall_failed_commits();
        if self.shared.commit_due.swap(false, Ordering::AcqRel) {
            drop(self.commit_in_background());
        }
        let mut failures = 0;
        loop {
            let (membership_id, target) = self.shared.membership().settle();
            if membership_id != self.membership_id {
                self.lose_all(membership_id);
            }
            if !self.losing.is_empty() {
                self.tell_lost().await;
                continue;
            }
            let failure = self.shared.membership().failure().cloned();
            if let Some(error) = failure {
                return Err(error);
            }
            if self.revoking.is_empty() {
                self.stop_reading(&target);
            }
            if !self.revoking.is_empty() {
                self.give_back().await;
                self.acknowledge();
                continue;
            }
            let added: Assignment = target
                .iter()
                .filter(|(at, _)| !self.owned.contains_key(*at))
                .map(|(at, id)| (at.clone(), *id))
                .collect();
            if !added.is_empty()
                && let Err(error) = self.take(&added).await
            {
                tracing::debug!(group = %self.group, %error, failures, "assigned partitions cannot be read yet");
                // A deleted topic will soon disappear from the assignment. Meanwhile the other partitions are read. The
                // next heartbeat leads to another attempt.
                let is_gone = matches!(error, ClientError::UnknownTopic { .. } | ClientError::UnknownPartition { .. });
                if !is_gone && !error.is_retriable() {
                    return Err(error);
                }
                if !is_gone {
                    failures += 1;
                    tokio::time::sleep(self.shared.cluster.config.backoff().random_delay(failures)).await;
                    continue;
                }
            }
            if !self.announcing.is_empty() {
                if let Some(listener) = &mut self.listener {
                    listener.assigned(&self.announcing).await;
                }
                self.announcing.clear();
            }
            self.acknowledge();
            return Ok(());
        }
    }

    /// Reports the partitions that are read to the coordinator, if they have changed.
    fn acknowledge(&self) {
        if self.shared.membership().acknowledge(self.membership_id, &self.owned) {
            self.shared.heartbeat.notify_one();
        }
    }

    /// Stops reading all partitions, because the member has lost them.
    fn lose_all(&mut self, membership_id: MembershipId) {
        self.membership_id = membership_id;
        self.order.count_revocation();
        self.starts.clear();
        for at in self.owned.keys() {
            self.consumer.release(&at.topic, at.partition);
        }
        self.losing.extend(std::mem::take(&mut self.owned).into_keys());
        self.losing.extend(std::mem::take(&mut self.revoking).into_keys());
        self.revoking_offsets.clear();
        self.announcing.clear();
        self.committed.clear();
    }

    async fn tell_lost(&mut self) {
        tracing::info!(group = %self.group, partitions = self.losing.len(), "partitions were lost");
        if let Some(listener) = &mut self.listener {
            listener.lost(&self.losing).await;
        }
        self.losing.clear();
    }

    /// Stops reading the partitions that are not in `target`, and remembers their positions.
    fn stop_reading(&mut self, target: &Assignment) {
        // A topic with the same name and another id is another topic.
        let gone: Vec<_> = self.owned.iter().filter(|(at, id)| target.get(*at) != Some(*id)).collect();
        self.revoking = gone.into_iter().map(|(at, id)| (at.clone(), *id)).collect();
        let revoking = &self.revoking;
        // Includes unchanged positions, because a commit in the background may now be too late.
        let position = |at: &TopicPartition| Some((at.clone(), self.consumer.position(&at.topic, at.partition)?));
        self.revoking_offsets = revoking.keys().filter_map(position).collect();
        for at in self.revoking.keys() {
            self.consumer.release(&at.topic, at.partition);
            self.owned.remove(at);
            self.committed.remove(at);
            self.starts.remove(at);
            self.order.count_revocation();
        }
        self.announcing.retain(|at| self.owned.contains_key(at));
    }

    /// Gives partitions back. Commits their positions first if auto-commit is on, then calls the listener.
    async fn give_back(&mut self) {
        let committer = self.committer();
        if self.config.auto_commit_interval.is_some() {
            if let Err(error) = committer.commit(&self.revoking_offsets).await {
                // The next owner starts at the last committed offset. Some records are read twice, but none is lost.
                tracing::warn!(group = %self.group, %error, "offsets of revoked partitions were not committed");
            }
            self.revoking_offsets.clear();
        }
        let partitions: Vec<TopicPartition> = self.revoking.keys().cloned().collect();
        tracing::debug!(group = %self.group, partitions = partitions.len(), "partitions are revoked");
        if let Some(listener) = &mut self.listener {
            listener.revoked(&partitions, &committer).await;
        }
        self.order.give_back(&partitions).await;
        self.revoking.clear();
    }

    /// Starts to read partitions at the group's committed offsets.
    async fn take(&mut self, added: &Assignment) -> Result<(), ClientError> {
        let cluster = Arc::clone(&self.shared.cluster);
        let known = cluster.fetch_offsets_of(&self.group, added).await?;
        let mut blank: HashMap<(Arc<str>, TopicId), Vec<PartitionIndex>> = HashMap::new();
        for (at, topic_id) in added {
            let mut topic = cluster.topic(&at.topic).await?;
            if topic.id != *topic_id || !topic.has(at.partition) {
                topic = cluster.fresh_topic(&at.topic).await?;
            }
            if topic.id != *topic_id {
                return Err(ClientError::UnknownTopic { topic: at.topic.to_string() });
            }
            match known.get(&(*topic_id, at.partition)) {
                Some(offset) => {
                    let start = StartAt::Offset(*offset);
                    self.consumer.start_at(&at.topic, Some(*topic_id), &[at.partition], start).await?;
                    self.committed.insert(at.clone(), *offset);
                    self.own(at.clone(), *topic_id);
                }
                None => blank.entry((Arc::clone(&at.topic), *topic_id)).or_default().push(at.partition),
            }
        }
        for ((topic, topic_id), partitions) in blank {
            let start = match self.config.offset_reset {
                OutOfRange::Earliest => StartAt::Earliest,
                OutOfRange::Latest => StartAt::Latest,
                OutOfRange::Error => {
                    let group = self.group.to_string();
                    let topic = topic.to_string();
                    return Err(ClientError::NoCommittedOffset { group, topic, partition: partitions[0] });
                }
            };
            self.consumer.start_at(&topic, Some(topic_id), &partitions, start).await?;
            for partition in partitions {
                self.own(TopicPartition { topic: Arc::clone(&topic), partition }, topic_id);
            }
        }
        Ok(())
    }

    fn own(&mut self, at: TopicPartition, topic_id: TopicId) {
        self.order.take(&at, topic_id);
        let start = self.consumer.position(&at.topic, at.partition).expect("the partition was just assigned");
        self.starts.insert(at.clone(), start);
        if self.owned.insert(at.clone(), topic_id).is_none() {
            self.announcing.push(at);
        }
    }

    /// Commits if auto-commit is on, gives all partitions back, and leaves the group. A static member leaves only for a
    /// while.
    ///
    /// # Errors
    /// If the last commit failed. The member has still left the group.
    pub async fn close(mut self) -> Result<(), ClientError> {
        let committed = match self.config.auto_commit_interval {
            Some(_) if !self.owned.is_empty() => self.commit().await,
            _ => Ok(()),
        };
        if !self.losing.is_empty() {
            self.tell_lost().await;
        }
        if self.revoking.is_empty() {
            self.stop_reading(&Assignment::new());
        }
        // The positions were committed above, or could not be.
        self.revoking_offsets.clear();
        if !self.revoking.is_empty() {
            self.give_back().await;
        }
        self.leave().await;
        committed
    }

    /// Leaves the group without a commit, for a caller that could not process its last records. Dropping the consumer
    /// does the same, but does not wait for the coordinator.
    pub async fn leave(mut self) {
        self.shared.close();
        // If the task panicked, the panic was already reported.
        let _ = (&mut self.heartbeats).await;
    }
}
