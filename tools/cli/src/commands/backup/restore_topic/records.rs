//! Imports the records of a topic at their original offsets (rule K16).
//!
//! An import only succeeds if the log ends where we expect. Otherwise we learn its real end and continue from there,
//! which covers an interrupted run, a lost response, and a second run at the same time. All of them import the same
//! backup, so the batches below that end are the ones that we would have sent.

use std::cell::{Cell, RefCell};

use anyhow::{Error, Result, anyhow, bail};
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use ouzel_broker_core::Topic;
use ouzel_client::Admin;
use ouzel_protocol::native::{ImportRequest, ImportResponse, OffsetGap};
use ouzel_protocol::units::{counted, human_bytes};
use ouzel_protocol::{Offset, PartitionId, TopicId, batches};
use ouzel_remote::{Backup, BatchSink, BucketError, Faults, filler, read_committed};

use crate::commands::backup::source::Source;
use crate::progress::Progress;

/// The number of partitions that are imported concurrently.
const PARTITION_COUNT_MAX: usize = 8;

/// The import of all partitions of a topic.
pub(super) struct TopicImport<'a> {
    pub(super) source: &'a Source,
    pub(super) admin: &'a Admin,
    pub(super) backup: &'a Backup,
    pub(super) name: &'a str,
    pub(super) topic_id: TopicId,
    pub(super) accept_loss: bool,
    pub(super) record_count: Cell<u64>,
    pub(super) bytes: Cell<u64>,
    pub(super) oldest_ms: Cell<i64>,
    pub(super) losses: RefCell<Faults>,
    pub(super) progress: RefCell<Progress>,
}

/// The import of one partition.
struct PartitionImport<'a> {
    topic: &'a TopicImport<'a>,
    /// The partition's id in the backup, or `None` if it was added later.
    id: Option<PartitionId>,
    gap: &'a mut OffsetGap,
    /// The end of the log, as we last saw it.
    end: Offset,
}

/// The reason why a partition was not imported to its end.
#[derive(Debug)]
enum Stop {
    Bucket(BucketError),
    Cluster(Error),
    /// Records cannot be read, and the operator has not accepted their loss.
    Loss,
}

impl TopicImport<'_> {
    /// Imports each partition up to the end of its gap, and widens any gap that an earlier run has made larger. Returns
    /// the accepted losses.
    pub(super) async fn run(&self, original: &Topic, gaps: &mut [OffsetGap]) -> Result<Vec<String>> {
        // One partition that fails does not stop the others.
        let imports = gaps.iter_mut().map(|gap| {
            let id = original.partition(gap.partition).map(|partition| partition.partition_id);
            PartitionImport { topic: self, id, gap, end: Offset::ZERO }.run()
        });
        let results: Vec<_> = stream::iter(imports).buffer_unordered(PARTITION_COUNT_MAX).collect().await;

        let losses = Vec::from_iter(self.losses.take().describe(self.backup).iter().map(ToString::to_string));
        match results.into_iter().filter_map(Result::err).min_by_key(|stop| matches!(stop, Stop::Loss)) {
            None => Ok(losses),
            Some(Stop::Bucket(error)) => Err(self.source.failure(&error)),
            Some(Stop::Cluster(error)) => Err(error),
            Some(Stop::Loss) => bail!(
                "some records cannot be read: {}; put the objects back first, or add --accept-loss to finish without \
                 these records",
                losses.join("; ")
            ),
        }
    }
}

impl PartitionImport<'_> {
    async fn run(mut self) -> Result<(), Stop> {
        self.import(Bytes::new(), Offset::ZERO).await?;
        match self.id {
            Some(id) => self.import_records(id).await?,
            None if self.end < self.gap.end => {
                self.write(filler(self.gap.end, self.topic.backup.header.label.time_ms)).await?;
            }
            None => {}
        }
        self.gap.end = self.end;
        Ok(())
    }

    async fn import_records(&mut self, id: PartitionId) -> Result<(), Stop> {
        let TopicImport { source, backup, .. } = *self.topic;
        read_committed(&source.bucket, backup, id, self.end..self.gap.end, self).await?;
        if self.is_stopped() {
            return Err(Stop::Loss);
        }

        let start = backup.partitions[&id].start;
        while start > Offset::ZERO && !self.import(Bytes::new(), start).await? {}
        Ok(())
    }

    /// Returns whether records are missing that the operator may still put back, so that the log must not go past them.
    /// The read goes on all the same, to list every loss.
    fn is_stopped(&self) -> bool {
        !self.topic.accept_loss && self.id.is_some_and(|id| self.topic.losses.borrow().contains(id))
    }

    /// Sends one request, and notes where the log ends. Returns false if it did not end where we thought.
    async fn import(&mut self, batches: Bytes, log_start: Offset) -> Result<bool, Stop> {
        let TopicImport { admin, name, topic_id, .. } = *self.topic;
        let partition = self.gap.partition;
        let request = ImportRequest { topic_id, partition, previous_end: self.end, log_start, batches };
        let ImportResponse { is_appended, log_end } =
            admin.import(name, &request).await.map_err(|error| Stop::Cluster(error.into()))?;

        if log_end < self.end {
            return Err(Stop::Cluster(anyhow!("partition {partition} has lost the records from offset {log_end} on")));
        }
        self.end = log_end;
        Ok(is_appended)
    }

    /// Removes the batches that the log already has from the front of a run.
    fn skip_imported(&self, run: &mut Bytes) {
        let imported = batches(run).flatten().take_while(|(header, _)| header.end_offset() <= self.end);
        let imported_bytes: usize = imported.map(|(_, batch)| batch.len()).sum();
        *run = run.slice(imported_bytes..);
    }
}

impl BatchSink for PartitionImport<'_> {
    type Error = Stop;

    async fn write(&mut self, run: Vec<u8>) -> Result<(), Stop> {
        if self.is_stopped() {
            return Ok(());
        }

        let run = Bytes::from(run);
        let mut rest = run.clone();
        self.skip_imported(&mut rest);
        while !rest.is_empty() {
            self.import(rest.clone(), Offset::ZERO).await?;
            self.skip_imported(&mut rest);
        }

        let topic = self.topic;
        for (header, batch) in batches(&run).flatten().filter(|(header, _)| !header.is_control()) {
            topic.record_count.update(|count| count + u64::from(header.record_count));
            topic.bytes.update(|bytes| bytes + batch.len() as u64);
            // A negative timestamp means that the producer has set none.
            if header.max_timestamp >= 0 {
                topic.oldest_ms.update(|oldest_ms| oldest_ms.min(header.max_timestamp));
            }
        }
        let records = counted(topic.record_count.get(), "record");
        topic.progress.borrow_mut().show(format!("restored {records} ({})", human_bytes(topic.bytes.get())));
        Ok(())
    }

    fn lose(&mut self, description: String) {
        let id = self.id.expect("only the partitions of the backup are read");
        self.topic.losses.borrow_mut().add(id, description);
    }
}

impl From<BucketError> for Stop {
    fn from(error: BucketError) -> Self {
        Self::Bucket(error)
    }
}
