//! Reads as a member of a group. With `-e`, this module keeps the member from reading and committing beyond the ends
//! that the partitions had at the start of the command.

use std::collections::{HashMap, HashSet, VecDeque};

use anyhow::Result;
use ouzel_client::{
    Admin, Client, ClientError, ConsumedRecord, ConsumerConfig, ErrorCode, GroupConsumer, GroupConsumerConfig, Offset,
    OutOfRange, PartitionIndex, StartAt, TopicPartition,
};

use super::args::ConsumeArgs;
use crate::bounds::Bounds;
use crate::position::Position;
use crate::selection::{Selection, Topics};

/// Most records that a member takes at once. It prints all of them before it handles a signal.
const POLL_RECORDS_MAX: u64 = 256;

/// A consumer of the partitions that the group's coordinator assigns.
pub(super) struct Member<'a> {
    pub(super) consumer: GroupConsumer,
    /// The records of the last poll that are not printed yet.
    pub(super) polled: VecDeque<ConsumedRecord>,
    group: &'a str,
    admin: Admin,
    /// The offsets to stop at; `None` while following. A partition that was created later ends at 0.
    ends: Option<HashMap<TopicPartition, Offset>>,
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
        let config = config.wait_for_topics(true).fetch(ConsumerConfig::default().isolation(args.isolation));
        Ok(Member { consumer: client.group_consumer(config)?, polled: VecDeque::new(), group, admin, ends })
    }

    /// Polls at most `left` records, and returns the first; `None` if all are beyond the end. The member may commit
    /// all earlier records, so stdout must have them. Cancel-safe, because a seek to an offset never waits.
    pub(super) async fn poll(&mut self, left: u64) -> Result<Option<ConsumedRecord>, ClientError> {
        let mut paused = HashSet::new();
        for record in self.consumer.poll(left.min(POLL_RECORDS_MAX) as usize).await? {
            let at = || TopicPartition::new(&*record.topic, record.partition);
            if self.ends.is_none() || !self.is_at_end(&at(), record.offset) {
                self.polled.push_back(record);
            } else if paused.insert(at()) {
                self.consumer.seek(&at(), StartAt::Offset(record.offset)).await?;
                self.consumer.pause(&at())?;
            }
        }
        Ok(self.polled.pop_front())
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
