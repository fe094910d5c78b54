//! Reads as a member of a group. With `-e`, this module keeps the member from reading and committing beyond the ends
//! that the partitions had at the start of the command.

use std::collections::{HashMap, HashSet, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::Result;
use ouzel_client::{
    Admin, Client, ClientError, ConsumedRecord, ConsumerConfig, ErrorCode, GroupConsumer, GroupConsumerConfig,
    ListenerFuture, Offset, OffsetCommitter, OutOfRange, PartitionIndex, RebalanceListener, StartAt, TopicPartition,
};
use tokio::time::timeout;

use super::args::ConsumeArgs;
use crate::bounds::Bounds;
use crate::position::Position;
use crate::selection::{Selection, Topics};

/// Most records that a member takes at once. It prints all of them before it handles a signal.
const POLL_RECORDS_MAX: u64 = 256;
/// How long a command of `--exec` may take, with its retries, before the member loses its partitions. This is the most
/// that the client allows.
const BATCH_TIME_MAX: Duration = Duration::from_secs(24 * 3600);

/// A consumer of the partitions that the group's coordinator assigns.
pub(super) struct Member<'a> {
    pub(super) consumer: GroupConsumer,
    /// The records of the last poll that are not handed out yet.
    pub(super) polled: VecDeque<ConsumedRecord>,
    group: &'a str,
    admin: Admin,
    /// The offsets to stop at; `None` while following. A partition that was created later ends at 0.
    ends: Option<HashMap<TopicPartition, Offset>>,
    moved: MovedPartitions,
    /// The offsets at which new partitions begin, until they are committed. `None` if they begin at the oldest record.
    starts: Option<HashMap<TopicPartition, Offset>>,
}

impl<'a> Member<'a> {
    pub(super) async fn join(
        client: &Client,
        group: &'a str,
        args: &ConsumeArgs,
        selection: &Selection,
        topics: Topics,
    ) -> Result<Member<'a>> {
        let admin = client.admin();
        let mut ends = args.stop().map(|_| HashMap::new());
        if let Some(ends) = &mut ends {
            for (topic, count) in topics {
                let log = Bounds::look_up(&admin, &topic, (0..count).map(PartitionIndex).collect(), args.isolation);
                let Bounds { partitions, bounds, .. } = log.await?;
                let at = partitions.into_iter().map(|partition| TopicPartition::new(&*topic, partition));
                ends.extend(at.zip(bounds.into_iter().map(|(_, end)| Offset(end))));
            }
        }
        let reset = if args.start() == Position::EARLIEST { OutOfRange::Earliest } else { OutOfRange::Latest };
        let config = GroupConsumerConfig::new(group, selection.subscription()).offset_reset(reset);
        let mut config = config.wait_for_topics(true).fetch(ConsumerConfig::default().isolation(args.isolation));
        if args.exec.is_some() {
            config = config.auto_commit_interval(None::<Duration>);
            config = config.poll_interval_max(BATCH_TIME_MAX).rebalance_timeout(BATCH_TIME_MAX);
        }

        let mut consumer = client.group_consumer(config)?;
        let moved = MovedPartitions::default();
        consumer.set_listener(moved.clone());
        let starts = (reset == OutOfRange::Latest).then(HashMap::new);
        Ok(Member { consumer, polled: VecDeque::new(), group, admin, ends, moved, starts })
    }

    /// Adds at most `left` records to `polled` if they arrive within `wait`, and returns the partitions that a
    /// rebalance has moved since the last call. Without `--exec`, the member may commit all earlier records, so the
    /// reader of stdout must have them. Cancel-safe, because a seek to an offset never waits.
    pub(super) async fn poll(&mut self, left: u64, wait: Duration) -> Result<HashSet<TopicPartition>, ClientError> {
        let records = timeout(wait, self.consumer.poll(left.min(POLL_RECORDS_MAX) as usize)).await;
        let mut paused = HashSet::new();
        for record in records.unwrap_or(Ok(Vec::new()))? {
            let at = || TopicPartition::new(&*record.topic, record.partition);
            if self.ends.is_none() || !self.is_at_end(&at(), record.offset) {
                self.polled.push_back(record);
            } else if paused.insert(at()) {
                self.consumer.seek(&at(), StartAt::Offset(record.offset)).await?;
                self.consumer.pause(&at())?;
            }
        }

        let moved = std::mem::take(&mut *self.moved.lock());
        let positions = self.positions(moved.iter().cloned());
        if let Some(starts) = &mut self.starts {
            starts.retain(|at, _| !moved.contains(at));
            starts.extend(positions);
        }
        Ok(moved)
    }

    /// Commits where the new partitions begin, before any of their records is handed out. If the group has no offsets
    /// yet and this run fails, the next one would otherwise start at the new end, and skip everything in between.
    pub(super) async fn commit_starts(&mut self) {
        let Some(starts) = self.starts.as_mut().filter(|starts| !starts.is_empty()) else { return };
        let starts: Vec<_> = starts.drain().collect();
        if let Err(error) = self.consumer.committer().commit(&starts).await {
            tracing::warn!(group = self.group, %error, "could not commit the start of new partitions");
        }
    }

    /// Commits all records except for those that are still in `polled`.
    pub(super) async fn commit(&mut self) -> Result<(), ClientError> {
        if self.polled.is_empty() {
            return self.consumer.commit().await;
        }
        self.consumer.committer().commit(&self.positions(self.consumer.assignment())).await
    }

    /// Returns the offset of the next record to hand out, for each of these partitions that is assigned.
    fn positions(&self, partitions: impl IntoIterator<Item = TopicPartition>) -> Vec<(TopicPartition, Offset)> {
        let positions = partitions.into_iter().filter_map(|at| {
            let position = self.consumer.position(&at)?;
            let first = self.polled.iter().find(|record| record.partition == at.partition && record.topic == at.topic);
            Some((at, first.map_or(position, |record| record.offset)))
        });
        positions.collect()
    }

    /// Returns whether the member has an end, and has reached it in all partitions that the coordinator means it to
    /// have. Cancel-safe.
    pub(super) async fn is_done(&self) -> Result<bool, ClientError> {
        let is_read = |at: &TopicPartition| self.consumer.position(at).is_some_and(|next| self.is_at_end(at, next));
        if self.ends.is_none() || !self.consumer.assignment().iter().all(is_read) {
            return Ok(false);
        }
        let group = match self.admin.describe_group(self.group).await {
            Ok(group) => group,
            // The first heartbeat creates the group.
            Err(error) if error.is_retriable() || error.code() == Some(ErrorCode::GroupIdNotFound) => {
                return Ok(false);
            }
            Err(error) => return Err(error),
        };
        let id = self.consumer.member_id();
        let Some(member) = group.members.iter().find(|member| member.member_id == id) else { return Ok(false) };
        let mut target = member
            .target
            .iter()
            .flat_map(|topic| topic.partitions.iter().map(|partition| TopicPartition::new(&*topic.name, *partition)));
        // A classic group has no epochs, and shows the previous assignments during a rebalance.
        let is_assigned = group.epoch.map_or(group.state == "Stable", |epoch| group.assignment_epoch == Some(epoch));
        Ok(is_assigned && target.all(|at| is_read(&at)))
    }

    fn is_at_end(&self, at: &TopicPartition, offset: Offset) -> bool {
        self.ends.as_ref().is_some_and(|ends| ends.get(at).is_none_or(|end| offset >= *end))
    }
}

/// The partitions that were assigned, revoked or lost. Whoever owns them next reads them from the last commit.
#[derive(Clone, Default)]
struct MovedPartitions(Arc<Mutex<HashSet<TopicPartition>>>);

impl MovedPartitions {
    fn add(&self, partitions: &[TopicPartition]) -> ListenerFuture<'static> {
        self.lock().extend(partitions.iter().cloned());
        Box::pin(std::future::ready(()))
    }

    fn lock(&self) -> MutexGuard<'_, HashSet<TopicPartition>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl RebalanceListener for MovedPartitions {
    fn assigned<'a>(&'a mut self, partitions: &'a [TopicPartition]) -> ListenerFuture<'a> {
        self.add(partitions)
    }

    fn revoked<'a>(&'a mut self, partitions: &'a [TopicPartition], _: &'a OffsetCommitter) -> ListenerFuture<'a> {
        self.add(partitions)
    }

    fn lost<'a>(&'a mut self, partitions: &'a [TopicPartition]) -> ListenerFuture<'a> {
        self.add(partitions)
    }
}
