//! Reads without a group: turns `--from`, `--until` and `--last` into a range of offsets for each partition, and adds
//! the topics that begin to match a pattern.

use std::time::Duration;

use anyhow::{Result, bail};
use ouzel_client::{
    Admin, Client, ClientError, ConsumedRecord, Consumer, ConsumerConfig, IsolationLevel, Offset, OffsetSpec,
    PartitionIndex, Partitions, StartAt,
};
use tokio::time::{Instant, timeout};

use super::selection::{Selection, Topics};
use crate::position::{Position, now_ms};
use crate::record_args::ConsumeArgs;

/// Interval between two searches for new topics, and the longest time that a search may hold up the records.
const SEARCH_EVERY: Duration = Duration::from_secs(2);

/// A consumer of the partitions that the command line selects.
pub(super) struct Ranges<'a> {
    args: &'a ConsumeArgs,
    selection: &'a Selection,
    admin: Admin,
    consumer: Consumer,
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
        let consumer = client.consumer(ConsumerConfig { isolation: args.isolation, ..ConsumerConfig::default() })?;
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
            return self.consumer.next_before_stop().await;
        }
        loop {
            match self.consumer.next().await {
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
                    self.consumer.stop_at(&logs.topic, *partition, offset)?;
                }
            }
            self.is_bounded = true;
        }
        Ok(())
    }

    async fn assign(&mut self, logs: &Logs, stop: Option<Position>) -> Result<()> {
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
            self.consumer.stop_at(&logs.topic, partition, stop)?;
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
    async fn logs(&self) -> Result<Vec<Logs>> {
        if let Some((topic, &count)) = self.topics.iter().max_by_key(|(_, count)| **count)
            && let Some(&missing) = self.args.partitions.iter().find(|partition| **partition >= count)
        {
            bail!(ClientError::UnknownPartition { topic: topic.clone(), partition: PartitionIndex(missing), count });
        }
        let mut all = Vec::new();
        for (topic, count) in &self.topics {
            let partitions = self.wanted(0..*count);
            let mut logs =
                Logs { topic: topic.clone(), partitions, isolation: self.args.isolation, bounds: Vec::new() };
            let starts = logs.list(&self.admin, OffsetSpec::Earliest).await?;
            let ends = logs.list(&self.admin, OffsetSpec::Latest).await?;
            logs.bounds = starts.into_iter().zip(ends).map(|(start, end)| (start.0, end.0)).collect();
            all.push(logs);
        }
        Ok(all)
    }

    fn wanted(&self, partitions: std::ops::Range<u32>) -> Vec<PartitionIndex> {
        let only = &self.args.partitions;
        partitions.filter(|partition| only.is_empty() || only.contains(partition)).map(PartitionIndex).collect()
    }
}

/// The selected partitions of one topic.
struct Logs {
    topic: String,
    partitions: Vec<PartitionIndex>,
    isolation: IsolationLevel,
    /// The log start and the end of each partition. With `read_committed`, the end is the last stable offset.
    bounds: Vec<(u64, u64)>,
}

impl Logs {
    /// Returns the offset of a position in each partition, or the nearest one that the partition has.
    async fn offsets(&self, admin: &Admin, position: Position) -> Result<Vec<Offset>> {
        let bounds = self.bounds.iter();
        let offsets: Vec<u64> = match position {
            Position::AfterStart(count) => bounds.map(|(start, _)| start.saturating_add(count)).collect(),
            Position::BeforeEnd(count) => bounds.map(|(_, end)| end.saturating_sub(count)).collect(),
            Position::Offset(offset) => bounds.map(|_| offset).collect(),
            Position::Time(ms) => self.list(admin, OffsetSpec::Timestamp(ms)).await?.iter().map(|at| at.0).collect(),
        };
        Ok(offsets.into_iter().zip(&self.bounds).map(|(at, (start, end))| Offset(at.max(*start).min(*end))).collect())
    }

    async fn list(&self, admin: &Admin, spec: OffsetSpec) -> Result<Vec<Offset>> {
        let wanted: Vec<_> = self.partitions.iter().map(|partition| (*partition, spec)).collect();
        Ok(match (self.isolation, spec) {
            (IsolationLevel::ReadCommitted, OffsetSpec::Latest) => admin.stable_offsets(&self.topic, &wanted).await?,
            _ => admin.list_offsets(&self.topic, &wanted).await?,
        })
    }
}

fn is_ahead(position: Position) -> bool {
    matches!(position, Position::Time(ms) if ms > now_ms())
}

/// Refuses a start offset that no selected partition has.
async fn check_offset(admin: &Admin, offset: u64, all: &[Logs], isolation: IsolationLevel) -> Result<()> {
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
            "offset {offset} of topic {topic} partition {partition} is behind an open transaction, which starts at \
             {end}; see `ouzel transaction list`, or add --isolation read_uncommitted"
        );
    }
    bail!(
        "offset {offset} is outside topic {topic} partition {partition}, which starts at {start} and ends at {end}; \
         choose an offset between them, --from earliest or --last 10"
    )
}
