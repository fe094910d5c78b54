//! The first and the last offsets of partitions, and the offsets that a position stands for between them.

use anyhow::{Result, bail};
use ouzel_client::{Admin, IsolationLevel, Offset, OffsetSpec, PartitionIndex};
use ouzel_protocol::units::counted;

use crate::position::Position;

/// The selected partitions of one topic.
pub(crate) struct Bounds {
    pub(crate) topic: String,
    pub(crate) partitions: Vec<PartitionIndex>,
    isolation: IsolationLevel,
    /// The log start and the end of each partition. With `read_committed`, the end is the last stable offset.
    pub(crate) bounds: Vec<(u64, u64)>,
}

impl Bounds {
    pub(crate) async fn look_up(
        admin: &Admin,
        topic: &str,
        partitions: Vec<PartitionIndex>,
        isolation: IsolationLevel,
    ) -> Result<Bounds> {
        let mut log = Bounds { topic: topic.to_owned(), partitions, isolation, bounds: Vec::new() };
        let starts = log.list(admin, OffsetSpec::Earliest).await?;
        let ends = log.list(admin, OffsetSpec::Latest).await?;
        log.bounds = starts.into_iter().zip(ends).map(|(start, end)| (start.0, end.0)).collect();
        Ok(log)
    }

    /// Returns the offset of a position in each partition, or the nearest one that the partition has.
    pub(crate) async fn offsets(&self, admin: &Admin, position: Position) -> Result<Vec<Offset>> {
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

/// Refuses a partition that a topic with `count` partitions does not have.
pub(crate) fn check_partitions(topic: &str, count: u32, partitions: &[u32]) -> Result<()> {
    if let Some(missing) = partitions.iter().find(|partition| **partition >= count) {
        let count = counted(count, "partition");
        bail!("topic {topic} has no partition {missing}; it has {count}, numbered from 0");
    }
    Ok(())
}
