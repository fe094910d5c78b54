//! Reads the committed records of one partition out of a backup, so that they can be imported into a running cluster.
//!
//! The batches keep their offsets and records, but not their producers. A running cluster would abort a transaction
//! that none of its coordinators knows, and an old producer id could make a live producer's batches look like
//! duplicates. So aborted and unfinished transactions are left out, and committed ones become ordinary batches.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use futures_util::TryStreamExt;
use ouzel_protocol::batch::{BATCH_HEADER_BYTES, without_producer};
use ouzel_protocol::{AbortedRange, BatchFilter, LeaderEpoch, Marker, Offset, Outcome, PartitionId, batches};

use crate::backup::Backup;
use crate::backup::partition::PartitionBackup;
use crate::bucket::Bucket;
use crate::bucket_error::BucketError;
use crate::chunk::block::Block;
use crate::chunk::error::{ChunkError, ChunkFault};
use crate::chunk::reader::ChunkReader;
use crate::chunk::walk::ManifestWalk;
use crate::lineage::Lineage;
use crate::unpacking::{UnpackedPiece, unpack};

/// The size at which a run of batches ends, unless it has only one batch.
const RUN_BYTES_MAX: usize = 512 * 1024;

/// The receiver of a partition's records.
#[expect(async_fn_in_trait, reason = "nothing here needs to be Send")]
pub trait BatchSink {
    /// The reason why the receiver ends the read.
    type Error: From<BucketError>;

    /// Takes the next batches. Their offsets rise, but may have gaps.
    async fn write(&mut self, batches: Vec<u8>) -> Result<(), Self::Error>;

    /// Takes the description of records that cannot be restored. The read continues after them.
    fn lose(&mut self, description: String);
}

/// The read of one partition.
struct CommittedRead<'a, Sink> {
    bucket: &'a dyn Bucket,
    backup: &'a Backup,
    id: PartitionId,
    partition: &'a PartitionBackup,
    sink: &'a mut Sink,
    /// The end of what the sink has, including `run`.
    end: Offset,
    run: Vec<u8>,
}

/// Passes the committed batches of a partition that end after `offsets.start` to a sink. If they do not reach
/// `offsets.end`, a marker follows that does, so that new records will not reuse any offset.
///
/// # Errors
/// The bucket or the sink fails.
pub async fn read_committed<Sink: BatchSink>(
    bucket: &dyn Bucket,
    backup: &Backup,
    id: PartitionId,
    offsets: Range<Offset>,
    sink: &mut Sink,
) -> Result<(), Sink::Error> {
    let partition = &backup.partitions[&id];
    let mut read = CommittedRead { bucket, backup, id, partition, sink, end: offsets.start, run: Vec::new() };
    read.read_chunks().await?;
    read.read_pieces().await?;

    if read.end < offsets.end {
        read.sink.write(filler(offsets.end, backup.header.label.time_ms)).await?;
    }
    Ok(())
}

/// Returns a batch without records that ends at `end`, which must not be 0. Some clients cannot get past a gap at the
/// end of a log, but all of them skip this marker.
pub fn filler(end: Offset, timestamp: i64) -> Vec<u8> {
    let (mut header, batch) = Marker::FILLER.to_batch(LeaderEpoch(0), timestamp);
    header.base_offset = Offset(end.0 - 1);
    [&header.to_bytes(), &batch[BATCH_HEADER_BYTES..]].concat()
}

/// Describes the loss of a transaction that was open where an unreadable piece begins.
pub fn doubtful_transaction(first_offset: Offset) -> String {
    format!(
        "the transactional records of the producer at offset {first_offset}, up to its next commit after the gap, \
         because the gap may hide an abort"
    )
}

impl<Sink: BatchSink> CommittedRead<'_, Sink> {
    async fn read_chunks(&mut self) -> Result<(), Sink::Error> {
        let backup = self.backup;
        let Some(newest) = backup.image.tier_or_default(self.id).newest else { return Ok(()) };
        let lineage = Lineage::new(self.bucket, backup.image.predecessors());
        let reader = ChunkReader::new(&lineage, backup.header.cluster, self.id).bridging_gaps();

        let from = self.end.max(self.partition.start);
        let mut walk = ManifestWalk::new(newest, from);
        while let Some(next) = reader.next(&mut walk, |_| true).await.transpose() {
            let Some(chunk) = self.unless_lost(next)? else { continue };
            let Some(footer) = self.unless_lost(reader.footer(&chunk).await)? else { continue };
            for entry in footer.blocks().iter().filter(|entry| entry.offsets.end > from) {
                let block = reader.get(&chunk, entry.range()).await.and_then(|bytes| {
                    let offsets = entry.offsets.clone();
                    Block::new(entry.clone(), bytes)
                        .map_err(|fault| ChunkError { offsets, ..reader.error(&chunk, fault) })
                });
                let Some(block) = self.unless_lost(block)? else { continue };

                let (bytes, _) = block.read(entry.offsets.clone(), usize::MAX, true);
                self.add(&bytes, from, &mut BatchFilter::new(block.aborted(entry.offsets.clone()))).await?;
            }
        }
        Ok(())
    }

    /// Reads the pieces twice, because the outcome of a transaction comes after its records.
    async fn read_pieces(&mut self) -> Result<(), Sink::Error> {
        let (aborted, unreadable) = self.find_aborted().await?;
        let mut filter = BatchFilter::new(aborted);
        let from = self.end.max(self.partition.from);

        let own = [(self.id, &self.partition.pieces[..])].into_iter();
        let mut pieces = unpack(self.bucket, self.backup.header.cluster, own);
        while let Some(UnpackedPiece { piece, batches, .. }) = pieces.try_next().await? {
            // If a piece has only become readable since the first pass, we do not know its outcomes.
            match unreadable.get(&piece.from).cloned().map_or(batches.map_err(|error| vec![error]), Err) {
                Ok(bytes) => self.add(&bytes, from, &mut filter).await?,
                Err(_) if piece.end <= from => {}
                Err(descriptions) => descriptions.into_iter().for_each(|description| self.sink.lose(description)),
            }
        }
        Ok(())
    }

    /// Returns the transactions in the pieces that are not known to be committed, and the losses that each unreadable
    /// piece causes.
    async fn find_aborted(&self) -> Result<(Vec<AbortedRange>, BTreeMap<Offset, Vec<String>>), BucketError> {
        let mut aborted = Vec::new();
        let mut unreadable = BTreeMap::new();
        let mut open = BTreeMap::new();
        // The producers whose abort marker may have been lost, so that their next marker proves nothing.
        let mut doubtful = BTreeSet::new();

        let own = [(self.id, &self.partition.pieces[..])].into_iter();
        let mut pieces = unpack(self.bucket, self.backup.header.cluster, own);
        while let Some(UnpackedPiece { piece, batches: read, .. }) = pieces.try_next().await? {
            let bytes = match read {
                Ok(bytes) => bytes,
                Err(description) => {
                    let interrupted = open.iter().filter(|(producer, _)| doubtful.insert(**producer));
                    let transactions = interrupted.map(|(_, first_offset)| doubtful_transaction(*first_offset));
                    unreadable.insert(piece.from, [description].into_iter().chain(transactions).collect());
                    continue;
                }
            };
            for (header, _) in batches(&bytes).flatten() {
                if let Some(producer) = header.transaction() {
                    open.entry(producer.id).or_insert(header.base_offset);
                } else if let Some(Marker { producer, outcome, .. }) = header.marker()
                    && let Some(first_offset) = open.remove(&producer.id)
                    && (doubtful.remove(&producer.id) || outcome == Outcome::Abort)
                {
                    aborted.push(AbortedRange { producer: producer.id, first_offset });
                }
            }
        }
        aborted.extend(open.into_iter().map(|(producer, first_offset)| AbortedRange { producer, first_offset }));
        Ok((aborted, unreadable))
    }

    /// Sends the committed batches that end after `from` to the sink.
    async fn add(&mut self, bytes: &[u8], from: Offset, filter: &mut BatchFilter) -> Result<(), Sink::Error> {
        for (header, batch) in batches(bytes).flatten() {
            if !filter.admits(&header) || header.is_placeholder() || header.end_offset() <= from {
                continue;
            }
            if self.run.len() + batch.len() > RUN_BYTES_MAX {
                self.flush().await?;
            }
            self.run.extend_from_slice(&without_producer(&header, batch).to_bytes());
            self.run.extend_from_slice(&batch[BATCH_HEADER_BYTES..]);
            self.end = header.end_offset();
        }
        self.flush().await
    }

    async fn flush(&mut self) -> Result<(), Sink::Error> {
        if self.run.is_empty() {
            return Ok(());
        }
        self.sink.write(std::mem::take(&mut self.run)).await
    }

    /// Reports damage to the sink. Returns `None` if the read continues without that part.
    fn unless_lost<T>(&mut self, read: Result<T, ChunkError>) -> Result<Option<T>, Sink::Error> {
        match read {
            Ok(value) => Ok(Some(value)),
            Err(ChunkError { fault: ChunkFault::Bucket(error), .. }) => Err(error.into()),
            Err(damage) => {
                self.sink.lose(damage.to_string());
                Ok(None)
            }
        }
    }
}
