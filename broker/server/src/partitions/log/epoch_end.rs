//! Finds the offset at which a leader epoch ends. We keep no table of epochs, because every batch records the epoch in
//! which it was appended, and epochs only rise along a log. The search first goes backwards from the newest batch in
//! growing steps, since most clients have read nearly everything and their last records are still in memory. Then it
//! bisects the remaining range, and finally continues in the tier if there is one.

use ouzel_protocol::batch::BatchHeader;
use ouzel_protocol::{ErrorCode, LeaderEpoch, Offset};
use ouzel_storage::{LogOffsets, StorageError};

use super::PartitionLog;
use crate::partitions::tiered::lookups;
use crate::requests::error_map;

impl PartitionLog<'_> {
    /// Returns the last epoch up to `epoch` that has a batch, and the offset at which it ends. Calls `check_role` after
    /// each wait, because the answer is only right while this shard leads the partition.
    pub(crate) async fn epoch_end(
        self,
        epoch: LeaderEpoch,
        check_role: impl Fn() -> Result<(), ErrorCode>,
    ) -> Result<(LeaderEpoch, Offset), ErrorCode> {
        let Self { state, id } = self;
        let LogOffsets { log_start, high_watermark, .. } =
            self.local_offsets().map_err(|error| error_map::of_storage(&error))?;

        let mut search = Search::new(epoch, log_start, high_watermark);
        while let Some(offset) = search.next() {
            let header = self.next_header(offset, search.to).await;
            check_role()?;
            match header {
                Ok(Some(header)) => search.saw(offset, &header),
                Ok(None) => {
                    tracing::error!(
                        shard = state.index.0,
                        partition = id.0,
                        offset = offset.0,
                        "no batch found for an offset within the log"
                    );
                    return Err(ErrorCode::StorageError);
                }
                Err(StorageError::OffsetOutOfRange { log_start, .. }) if log_start > offset => search.begins(log_start),
                Err(error @ StorageError::AwaitsRepair { .. }) => return Err(error_map::of_storage(&error)),
                Err(error) => {
                    tracing::error!(shard = state.index.0, partition = id.0, offset = offset.0, %error,
                        "failed to find the end offset of a leader epoch");
                    return Err(error_map::of_storage(&error));
                }
            }
        }
        if state.topics.tier(id).is_none() {
            return Ok(search.end());
        }

        let end = Box::pin(lookups::epoch_end(state, id, epoch, search.end())).await;
        check_role()?;
        end
    }

    /// Returns the first batch with records from `offset` on, or the last placeholder batch below `end`. The epoch of a
    /// placeholder batch is only a guess, and differs among replicas.
    async fn next_header(self, mut offset: Offset, end: Offset) -> Result<Option<BatchHeader>, StorageError> {
        loop {
            match self.state.store.header_at(self.id, offset).await? {
                Some(header) if header.is_placeholder() && header.end_offset() < end => offset = header.end_offset(),
                header => return Ok(header),
            }
            self.state.shard.yield_now().await;
        }
    }
}

/// The search for the first batch of a later epoch.
#[derive(Debug)]
struct Search {
    epoch: LeaderEpoch,
    /// No batch of a later epoch is below this offset.
    from: Offset,
    /// All batches from this offset on are of later epochs.
    to: Offset,
    /// Start of the next epoch, as far as it is known. In a compacted log there may be a gap before it.
    end: Offset,
    /// Size of the next step backwards, until a batch is found that is not of a later epoch.
    step: u64,
    /// Epoch of the last batch below `from`.
    last: Option<LeaderEpoch>,
}

impl Search {
    fn new(epoch: LeaderEpoch, log_start: Offset, log_end: Offset) -> Self {
        Self { epoch, from: log_start, to: log_end, end: log_end, step: 1, last: None }
    }

    /// Returns the offset whose batch has to be checked next; `None` once the end is found.
    fn next(&self) -> Option<Offset> {
        let from = self.from.0;
        let to = self.to.0;
        if from >= to {
            return None;
        }
        let half = from + (to - from) / 2;
        let back = to.saturating_sub(self.step).max(from);
        Some(Offset(if self.last.is_some() { half } else { back }))
    }

    /// Narrows the search by the batch at `offset`, or the next one if compaction has removed that. A placeholder batch
    /// says that the rest of the range has no records.
    fn saw(&mut self, offset: Offset, batch: &BatchHeader) {
        if batch.is_placeholder() {
            self.to = offset;
            self.step = self.step.saturating_mul(2);
        } else if batch.leader_epoch > self.epoch {
            self.end = batch.base_offset.max(self.from);
            self.to = self.end.min(offset);
            self.step = self.step.saturating_mul(2);
        } else {
            self.from = batch.end_offset().min(self.to);
            self.last = Some(batch.leader_epoch);
        }
    }

    /// Continues with a later start of the log, because records were deleted meanwhile.
    fn begins(&mut self, log_start: Offset) {
        self.from = self.from.max(log_start);
        self.to = self.to.max(self.from);
        self.end = self.end.max(self.from);
    }

    /// Returns the last epoch up to the requested one that has a batch, and its end. If there is no such batch, returns
    /// the requested epoch.
    fn end(&self) -> (LeaderEpoch, Offset) {
        (self.last.unwrap_or(self.epoch), self.end)
    }
}

#[cfg(test)]
mod tests {
    use ouzel_protocol::{BatchBuilder, Codec, Dialect, parse_header};
    use rand::rngs::SmallRng;
    use rand::{RngExt, SeedableRng};

    use super::*;

    fn header(base: u64, records: u64, epoch: u32) -> BatchHeader {
        let mut builder = BatchBuilder::new(Dialect::Kafka2, Codec::None, None);
        (0..records).for_each(|_| builder.push(0, None, Some(b"v"), &[]));
        let batch = builder.build().expect("a legal batch");
        let header = parse_header(&batch).expect("a header");
        BatchHeader { base_offset: Offset(base), leader_epoch: LeaderEpoch(epoch), ..header }
    }

    fn random_log(rng: &mut SmallRng) -> Vec<BatchHeader> {
        let mut base = 0;
        let mut epoch = 0;
        let mut log = Vec::new();
        for _ in 0..rng.random_range(0..40) {
            epoch += u32::from(rng.random_ratio(1, 4)) * rng.random_range(1..4);
            let records = rng.random_range(1..6);
            log.push(header(base, records, epoch));
            base += records;
        }
        // Compaction never removes the last batch.
        let is_compacted = rng.random_bool(0.5);
        let count = log.len();
        let is_left = |index: usize, rng: &mut SmallRng| !is_compacted || index + 1 == count || rng.random_bool(0.4);
        (0..).zip(log).filter(|(index, _)| is_left(*index, rng)).map(|(_, batch)| batch).collect()
    }

    /// Runs a search over a log. Returns the result and the number of batches that were checked.
    fn run(log: &[BatchHeader], log_start: u64, epoch: u32) -> ((LeaderEpoch, Offset), usize) {
        let log_end = log.last().map_or(Offset(0), BatchHeader::end_offset);
        let mut search = Search::new(LeaderEpoch(epoch), Offset(log_start), log_end);
        let mut looks = 0;
        while let Some(offset) = search.next() {
            looks += 1;
            let is_next = |batch: &&BatchHeader| offset < batch.end_offset();
            search.saw(offset, log.iter().find(is_next).expect("inside the log"));
        }
        (search.end(), looks)
    }

    #[test]
    fn any_epoch_of_any_log_ends_where_the_next_begins() {
        for seed in 0..300 {
            let mut rng = SmallRng::seed_from_u64(seed);
            let log = random_log(&mut rng);
            let log_end = log.last().map_or(0, |batch| batch.end_offset().0);
            let log_start = rng.random_range(0..=log_end);
            for requested in 0..30 {
                let requested = LeaderEpoch(requested);
                let kept = || log.iter().filter(|batch| batch.end_offset().0 > log_start);
                let end =
                    kept().find(|batch| batch.leader_epoch > requested).map_or(log_end, |batch| batch.base_offset.0);
                let last =
                    kept().rfind(|batch| batch.leader_epoch <= requested).map_or(requested, |batch| batch.leader_epoch);
                let (found, looks) = run(&log, log_start, requested.0);
                assert_eq!(found, (last, Offset(end.max(log_start))), "seed {seed} epoch {requested}");
                assert!(looks <= 20, "seed {seed}: {looks} looks at a log of {log_end}");
            }
        }
    }

    #[test]
    fn the_epoch_of_a_placeholder_ends_no_other_one() {
        let log = [header(0, 2, 1), BatchHeader::placeholder(Offset(2), Offset(9), LeaderEpoch(5))];
        assert_eq!(run(&log, 0, 1).0, (LeaderEpoch(1), Offset(9)));
    }

    #[test]
    fn a_search_continues_at_a_log_start_that_has_risen_meanwhile() {
        let mut search = Search::new(LeaderEpoch(0), Offset(0), Offset(8));
        search.saw(Offset(7), &header(6, 2, 1));
        search.begins(Offset(7));
        assert_eq!((search.next(), search.end()), (None, (LeaderEpoch(0), Offset(7))));
    }
}
