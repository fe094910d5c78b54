//! Reads without a group: turns `--from`, `--until` and `--last` into a range of offsets for each partition, and adds
//! the topics that begin to match a pattern.

use std::time::Duration;

use anyhow::{Result, bail};
use ouzel_client::{
    Admin, Client, ClientError, ConsumedRecord, Consumer, ConsumerConfig, IsolationLevel, Offset, OffsetSpec,
    PartitionIndex, Partitions, StartAt, TopicPartition,
};
use ouzel_toolkit::host::now_ms;
use tokio::time::{Instant, timeout};

use super::args::ConsumeArgs;
use crate::bounds::{Bounds, check_partitions};
use crate::position::Position;
use crate::selection::{Selection, Topics};

/// Interval between two searches for new topics, and the longest time that a search may hold up the records.
const SEARCH_EVERY: Duration = Duration::from_secs(2);

/// A consumer of the partitions that the command line selects.
pub(super) struct Ranges<'a> {
    args: &'a ConsumeArgs,
    selection: &'a Selection,
    admin: Admin,
    pub(super) consumer: Consumer,
    topics: Topics,
    /// Whether each partition has its last offset. A time in the future has no offsets yet.
    is_bounded: bool,
    searched: Instant,
}

impl<'a> Ranges<'a> {
    pub(super) async fn start(
        client: &Client,
        args: &'a ConsumeArgs,
        selection: &'a Selection,
        topics: Topics,
    ) -> Result<Ranges<'a>> {
        let admin = client.admin();
        let consumer = client.consumer(ConsumerConfig::default().isolation(args.isolation))?;
        let stop = args.stop().filter(|stop| args.last.is_some() || !is_ahead(*stop));
        let is_bounded = stop.is_some();
        let searched = Instant::now();
        let mut ranges = Ranges { args, selection, admin, consumer, topics, is_bounded, searched };
        let logs = ranges.logs().await?;
        if let Position::Offset(offset) = args.start() {
            check_offset(&ranges.admin, offset, &logs, args.isolation).await?;
        }
        for logs in &logs {
            ranges.assign(logs, stop).await?;
        }
        Ok(ranges)
    }

    /// Returns the next record; `None` after the last one. Cancel-safe.
    pub(super) async fn next(&mut self) -> Result<Option<ConsumedRecord>, ClientError> {
        if self.is_bounded {
            return self.consumer.recv_before_stop().await;
        }
        loop {
            match self.consumer.recv().await {
                Ok(record) if matches!(self.args.until, Some(Position::Time(ms)) if record.timestamp >= ms) => {}
                Err(ClientError::UnknownTopic { topic }) if !self.selection.names.contains(&topic) => {
                    self.consumer.unassign(&topic);
                    self.topics.remove(&topic);
                }
                // All matching topics were deleted. `update` may find new ones.
                Err(ClientError::NothingAssigned) => std::future::pending().await,
                result => return result.map(Some),
            }
        }
    }

    /// Adds new topics if a search is due, and sets the last offsets once the time of `--until` has come.
    pub(super) async fn update(&mut self) -> Result<()> {
        if self.is_bounded {
            return Ok(());
        }
        let stop = self.args.stop().filter(|stop| !is_ahead(*stop));
        if stop.is_some() || self.searched.elapsed() >= SEARCH_EVERY {
            // The next search repeats one that has failed.
            let _ = timeout(SEARCH_EVERY, self.add_new_topics()).await;
            self.searched = Instant::now();
        }
        if let Some(stop) = stop {
            for logs in self.logs().await? {
                for (partition, offset) in logs.partitions.iter().zip(logs.offsets(&self.admin, stop).await?) {
                    self.consumer.stop_at(&TopicPartition::new(&*logs.topic, *partition), offset)?;
                }
            }
            self.is_bounded = true;
        }
        Ok(())
    }

    async fn assign(&mut self, logs: &Bounds, stop: Option<Position>) -> Result<()> {
        let starts = logs.offsets(&self.admin, self.args.start()).await?;
        let starts = logs.partitions.iter().copied().zip(starts);
        let Some(stop) = stop else {
            return Ok(self.consumer.assign_offsets(&logs.topic, &starts.collect::<Vec<_>>()).await?);
        };
        let last = self.args.last.unwrap_or(u64::MAX);
        let (starts, stops): (Vec<_>, Vec<_>) = starts
            .zip(logs.offsets(&self.admin, stop).await?)
            .map(|((partition, start), stop)| ((partition, start.max(Offset(stop.0.saturating_sub(last)))), stop))
            .filter(|((_, start), stop)| start < stop)
            .unzip();
        self.consumer.assign_offsets(&logs.topic, &starts).await?;
        for ((partition, _), stop) in starts.into_iter().zip(stops) {
            self.consumer.stop_at(&TopicPartition::new(&*logs.topic, partition), stop)?;
        }
        Ok(())
    }

    /// Reads the new partitions of matching topics from their first records. Cancel-safe.
    async fn add_new_topics(&mut self) -> Result<()> {
        for (topic, count) in self.selection.matching(&self.admin).await? {
            let known = self.topics.get(&topic).copied().unwrap_or(0);
            if count > known {
                self.consumer.assign(&topic, Partitions::Only(self.wanted(known..count)), StartAt::Earliest).await?;
                self.topics.insert(topic, count);
            }
        }
        Ok(())
    }

    /// Looks up the selected partitions. Fails if no topic has one of the partitions of `--partition`.
    async fn logs(&self) -> Result<Vec<Bounds>> {
        if let Some((topic, count)) = self.topics.iter().max_by_key(|(_, count)| **count) {
            check_partitions(topic, *count, &self.args.partitions)?;
        }
        let mut all = Vec::new();
        for (topic, count) in &self.topics {
            all.push(Bounds::look_up(&self.admin, topic, self.wanted(0..*count), self.args.isolation).await?);
        }
        Ok(all)
    }

    fn wanted(&self, partitions: std::ops::Range<u32>) -> Vec<PartitionIndex> {
        let only = &self.args.partitions;
        partitions.filter(|partition| only.is_empty() || only.contains(partition)).map(PartitionIndex).collect()
    }
}

fn is_ahead(position: Position) -> bool {
    matches!(position, Position::Time(ms) if ms > now_ms())
}

/// Refuses a start offset that no selected partition has.
async fn check_offset(admin: &Admin, offset: u64, all: &[Bounds], isolation: IsolationLevel) -> Result<()> {
    let partitions =
        all.iter().flat_map(|logs| logs.partitions.iter().zip(&logs.bounds).map(|partition| (&logs.topic, partition)));
    let distance = |(start, end): &(u64, u64)| start.saturating_sub(offset).max(offset.saturating_sub(*end));
    let nearest = partitions.min_by_key(|(_, (_, bounds))| distance(bounds));
    let Some((topic, (partition, (start, end)))) = nearest.filter(|(_, (_, bounds))| distance(bounds) > 0) else {
        return Ok(());
    };
    let high_watermarks = admin.list_offsets(topic, &[(*partition, OffsetSpec::Latest)]).await?;
    let is_past_stable = isolation == IsolationLevel::ReadCommitted && offset > *end;
    if is_past_stable && high_watermarks.iter().any(|high_watermark| offset <= high_watermark.0) {
        bail!(
            "offset {offset} of topic {topic} partition {partition} is blocked by an open transaction, which starts \
             at {end}; see `ouzel transaction list`, or add --isolation read_uncommitted"
        );
    }
    bail!(
        "offset {offset} is outside topic {topic} partition {partition}, which starts at {start} and ends at {end}; \
         choose an offset between them, --from earliest or --last 10"
    )
}
