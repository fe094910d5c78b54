//! The load of `bench consume`: counts records by the headers of their batches, and never decodes one. Runs on the
//! generator's thread.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Instant;

use anyhow::{Result, bail};
use ouzel_protocol::{ErrorCode, Offset, PartitionIndex, batches, check_batch};
use ouzel_toolkit::wire::Wire;

use crate::fetch::{FetchSettings, FetchSink, fetch_worker};
use crate::load::{Run, Worker, WorkerTask};

/// The offsets to read of a partition, and the position.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Range {
    start: Offset,
    end: Offset,
    next: Offset,
    is_given_up: bool,
}

impl Range {
    /// Returns the range from `start` up to `end`, positioned at its start.
    pub(crate) fn new(start: Offset, end: Offset) -> Self {
        Self { start, end, next: start, is_given_up: false }
    }

    /// Returns whether there is nothing to read.
    pub(crate) fn is_empty(&self) -> bool {
        self.start >= self.end
    }
}

/// A sink that counts records by the headers of their batches.
pub(crate) struct Counter {
    /// The run that gets the counts.
    pub(crate) run: Rc<Run>,
    /// The offsets to read.
    pub(crate) ranges: BTreeMap<PartitionIndex, Range>,
    /// Whether a partition is read again after its end.
    pub(crate) is_repeated: bool,
    /// Whether the checksum of each batch is checked.
    pub(crate) check: bool,
    /// Bytes that each record counts as.
    pub(crate) record_bytes: u64,
}

impl Counter {
    /// Returns the loop of one connection.
    pub(crate) fn consume(self, worker: (Worker, Wire), settings: FetchSettings) -> WorkerTask {
        Box::pin(fetch_worker(self.run.clone(), worker, settings, self))
    }
}

impl FetchSink for Counter {
    fn position(&mut self, partition: PartitionIndex) -> Option<Offset> {
        let range = self.ranges.get_mut(&partition)?;
        if range.is_given_up || range.is_empty() || self.run.is_over(Instant::now()) {
            return None;
        }
        if range.next >= range.end {
            if !self.is_repeated {
                return None;
            }
            range.next = range.start;
        }
        Some(range.next)
    }

    fn receive(&mut self, partition: PartitionIndex, records: &[u8], sent: Instant, now: Instant) -> Result<()> {
        let Some(range) = self.ranges.get_mut(&partition) else {
            bail!("received partition {partition}, which was not requested")
        };
        let mut count = 0;
        for batch in batches(records) {
            let (header, bytes) = batch?;
            if self.check
                && let Err(error) = check_batch(bytes)
            {
                self.run.fail(1, || format!("partition {partition} offset {}: {error}", header.base_offset));
            }
            if header.base_offset > range.next {
                let expected = range.next;
                let got = header.base_offset;
                self.run.fail(got.0 - expected.0, || format!("partition {partition}: offset {got} follows {expected}"));
            }
            let first = header.base_offset.max(range.next);
            let end = header.end_offset().min(range.end);
            count += end.0.saturating_sub(first.0);
            range.next = range.next.max(header.end_offset());
        }
        let count = self.run.take(count);
        if count > 0 {
            self.run.done(now, now - sent, count, count * self.record_bytes);
        }
        Ok(())
    }

    fn refused(&mut self, partition: PartitionIndex, error: ErrorCode) {
        self.run.fail(1, || format!("partition {partition}: {error}"));
        if let Some(range) = self.ranges.get_mut(&partition) {
            range.is_given_up = true;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use ouzel_protocol::{BatchBuilder, Codec, Dialect, LeaderEpoch, parse_header, patched_prefix};

    use super::*;
    use crate::load::Limits;

    fn batch(base: u64, records: u64) -> Vec<u8> {
        let mut builder = BatchBuilder::new(Dialect::Kafka2, Codec::None, None);
        for _ in 0..records {
            builder.push(0, None, Some(b"value"), &[]);
        }
        let mut bytes = builder.build().expect("batch");
        let header = parse_header(&bytes).expect("header");
        bytes[..16].copy_from_slice(&patched_prefix(&header, Offset(base), LeaderEpoch(0)));
        bytes
    }

    fn counter(end: u64, is_repeated: bool) -> Counter {
        let limits = Limits::default();
        let range = Range { start: Offset(0), end: Offset(end), next: Offset(0), is_given_up: false };
        Counter {
            run: Rc::new(Run::start(limits, Arc::default())),
            ranges: BTreeMap::from([(PartitionIndex(0), range)]),
            is_repeated,
            check: true,
            record_bytes: 5,
        }
    }

    #[test]
    fn records_are_counted_once_and_a_pass_ends_at_the_end() {
        let mut counter = counter(6, false);
        let now = Instant::now();
        assert_eq!(counter.position(PartitionIndex(0)), Some(Offset(0)));
        counter.receive(PartitionIndex(0), &[batch(0, 2), batch(2, 2)].concat(), now, now).expect("received");
        // The first batch starts before the position, and the last one ends after the end. Only the records between
        // count.
        counter.receive(PartitionIndex(0), &[batch(2, 3), batch(5, 9)].concat(), now, now).expect("received");
        assert_eq!(counter.position(PartitionIndex(0)), None);
        let result = counter.run.finish();
        assert_eq!((result.records, result.bytes, result.errors), (6, 30, 0));
    }

    #[test]
    fn a_gap_and_a_damaged_batch_are_errors() {
        let mut counter = counter(100, true);
        let now = Instant::now();
        let mut damaged = batch(7, 1);
        *damaged.last_mut().expect("byte") ^= 1;
        counter.receive(PartitionIndex(0), &[batch(3, 4), damaged].concat(), now, now).expect("received");
        let result = counter.run.finish();
        assert_eq!(result.errors, 4);
        assert!(result.first_error.expect("error").contains("follows 0"));
    }
}
