//! Records with a number and a time, and the check that each arrives once and in order. Any thread of the generator.
//!
//! A record's value starts with two little-endian u64: its number in its partition, from 0, and the nanoseconds from
//! the start of the run to its intended send. The rest is payload.

use std::ops::Range;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use bytes::Bytes;
use ouzel_protocol::{BatchBuilder, DecodeLimits, DecodedBatch, Offset, PartitionIndex, ProducerStamp, batches};
use ouzel_toolkit::host::now_ms;

use crate::payload::{Payloads, Shape};

/// Bytes of the number and the time.
pub(crate) const STAMP_BYTES: usize = 16;
/// Number of values that are used in turn, so that building a batch only copies bytes.
const VALUES: usize = 64;
/// Large records get fewer values, so that they take about this much memory.
const VALUES_BYTES: usize = 1024 * 1024;

/// A builder of batches with such records.
#[derive(Debug)]
pub(crate) struct Stamper {
    /// Records in a full batch.
    pub(crate) records_per_batch: u64,
    /// Payloads with room for a stamp at their start.
    values: Vec<Vec<u8>>,
    builder: BatchBuilder,
}

impl Stamper {
    /// Creates a builder for records of at least [`STAMP_BYTES`].
    pub(crate) fn new(shape: Shape) -> Stamper {
        let mut payloads = Payloads::new(0);
        let count = (VALUES_BYTES / shape.record_bytes).clamp(1, VALUES);
        // JSON is there to be compressed, which would be too easy if a batch held the same value twice.
        let count = if shape.is_json { count.max(shape.records as usize) } else { count };
        Stamper {
            records_per_batch: shape.records,
            values: (0..count).map(|_| payloads.value(shape)).collect(),
            builder: BatchBuilder::new(shape.dialect, shape.compression, None),
        }
    }

    /// Builds a batch of the records with these numbers. `intended` returns the intended send of a number.
    pub(crate) fn batch(
        &mut self,
        numbers: Range<u64>,
        producer: Option<ProducerStamp>,
        intended: impl Fn(u64) -> Duration,
    ) -> Result<Bytes> {
        let timestamp = now_ms();
        for number in numbers {
            let nanos = u64::try_from(intended(number).as_nanos()).unwrap_or(u64::MAX);
            let index = number as usize % self.values.len();
            let value = &mut self.values[index];
            value[..8].copy_from_slice(&number.to_le_bytes());
            value[8..STAMP_BYTES].copy_from_slice(&nanos.to_le_bytes());
            self.builder.push(timestamp, None, Some(value), &[]);
        }
        if let Some((id, epoch, sequence)) = producer.map(ProducerStamp::to_wire) {
            self.builder.set_producer(id, epoch, sequence);
        }
        let mut out = Vec::with_capacity(self.builder.bytes_estimate());
        self.builder.build_into(&mut out).context("cannot build a batch of this size")?;
        Ok(Bytes::from(out))
    }
}

/// The offset and the number that the next record of a partition must have.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Position {
    pub(crate) offset: Offset,
    pub(crate) number: u64,
}

/// A result of the check.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Finding {
    /// Consecutive records with the same intended send, and the bytes of their values.
    Arrived { intended: Duration, records: u64, bytes: u64 },
    /// Records that the partition has skipped.
    Missing { records: u64, message: String },
    /// A record that came twice, too late, or at another offset than its predecessor implies.
    Misplaced { message: String },
}

impl Position {
    /// Checks fetched batches, and moves behind them. Fails at a damaged batch, and at a record without a stamp.
    pub(crate) fn read(
        &mut self,
        partition: PartitionIndex,
        fetched: &[u8],
        mut found: impl FnMut(Finding),
    ) -> Result<()> {
        for batch in batches(fetched) {
            let decoded = DecodedBatch::decode(batch?.1, &DecodeLimits::default())?;
            let mut group = StampGroup::default();
            for record in decoded.records() {
                let record = record?;
                // A fetch may start inside a batch. The records before the position were checked when they arrived.
                if record.offset < self.offset {
                    continue;
                }
                let value = record.value.unwrap_or_default();
                let Some((number, nanos)) = parse_stamp(value) else {
                    bail!("partition {partition} offset {}: a record that this run did not send", record.offset);
                };
                if let Some(fault) = self.advance(partition, Position { offset: record.offset, number }) {
                    found(fault);
                }
                if nanos != group.nanos {
                    std::mem::replace(&mut group, StampGroup { nanos, records: 0, bytes: 0 }).report(&mut found);
                }
                group.records += 1;
                group.bytes += value.len() as u64;
            }
            group.report(&mut found);
        }
        Ok(())
    }

    /// Moves behind a record. Returns a finding unless the record is the expected one.
    fn advance(&mut self, partition: PartitionIndex, got: Position) -> Option<Finding> {
        let Position { offset, number } = *self;
        *self = Position { offset: got.offset.next(), number: number.max(got.number.saturating_add(1)) };
        if got.offset == offset && got.number == number {
            return None;
        }
        let message = format!(
            "partition {partition}: record {number} should be at offset {offset}, but record {} came at offset {}",
            got.number, got.offset
        );
        Some(match got.number.saturating_sub(number) {
            0 => Finding::Misplaced { message },
            records => Finding::Missing { records, message },
        })
    }
}

/// Consecutive records with the same intended send, which are reported together.
#[derive(Debug, Default)]
struct StampGroup {
    nanos: u64,
    records: u64,
    bytes: u64,
}

impl StampGroup {
    fn report(self, found: &mut impl FnMut(Finding)) {
        let StampGroup { nanos, records, bytes } = self;
        if records > 0 {
            found(Finding::Arrived { intended: Duration::from_nanos(nanos), records, bytes });
        }
    }
}

/// Returns the number and the time at the start of a value.
pub(crate) fn parse_stamp(value: &[u8]) -> Option<(u64, u64)> {
    let (number, rest) = value.split_first_chunk()?;
    let (nanos, _) = rest.split_first_chunk()?;
    Some((u64::from_le_bytes(*number), u64::from_le_bytes(*nanos)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_record_keeps_its_own_intended_send() {
        let batch = Stamper::new(Shape::for_tests(16, 3)).batch(0..3, None, |number| Duration::from_secs(number / 2));
        let mut findings = Vec::new();
        let mut position = Position { offset: Offset::ZERO, number: 0 };
        position.read(PartitionIndex(0), &batch.expect("built"), |finding| findings.push(finding)).expect("read");
        let arrived = |seconds, records| Finding::Arrived {
            intended: Duration::from_secs(seconds),
            records,
            bytes: 16 * records,
        };
        assert_eq!(findings, [arrived(0, 2), arrived(1, 1)]);
    }
}
