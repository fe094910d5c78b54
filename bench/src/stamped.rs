//! The load of `bench e2e`: numbered records, and the check that each arrives once and in order. Runs on the
//! generator's thread.
//!
//! A record's value starts with two little-endian u64: its number in its partition, from 0, and the nanoseconds from
//! the start of the run to its intended send. The rest is payload.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use bytes::Bytes;
use ouzel_protocol::{BatchBuilder, DecodeLimits, DecodedBatch, ErrorCode, Offset, PartitionIndex, batches};

use crate::fetch::{FetchSettings, FetchSink, fetch_worker};
use crate::load::{BatchSource, ProduceSettings, Run, Worker, WorkerTask, produce_worker};
use crate::payload::{Payloads, Shape, now_ms};
use crate::wire::Wire;

/// Bytes of the number and the time.
pub(crate) const STAMP_BYTES: usize = 16;
/// Number of payloads that are used in turn, so that building a batch only copies bytes.
const PAYLOADS: usize = 64;
/// Acknowledged records count as lost if nothing has arrived in their partition for this long.
const MISSING_AFTER: Duration = Duration::from_secs(10);

/// The state that the producers and consumers of one run share.
#[derive(Debug, Default)]
pub(crate) struct Shared {
    acknowledged: RefCell<BTreeMap<PartitionIndex, u64>>,
    producers: Cell<usize>,
}

impl Shared {
    /// Returns the state of a run with this many producers.
    pub(crate) fn new(producers: usize) -> Self {
        Self { producers: Cell::new(producers), ..Self::default() }
    }
}

/// Returns the loop of one consumer. `starts` has the end offset of each partition before the run.
pub(crate) fn consume(
    run: Rc<Run>,
    worker: (Worker, Wire),
    settings: FetchSettings,
    starts: &BTreeMap<PartitionIndex, Offset>,
    shared: Rc<Shared>,
) -> WorkerTask {
    let checks = worker.0.partitions.iter().map(|partition| (*partition, Check::new(starts[partition]))).collect();
    Box::pin(fetch_worker(run.clone(), worker, settings, Checker { run, shared, checks }))
}

/// Returns the loop of one producer.
pub(crate) fn produce(
    run: Rc<Run>,
    worker: (Worker, Wire),
    settings: ProduceSettings,
    shape: Shape,
    shared: Rc<Shared>,
) -> WorkerTask {
    Box::pin(async move {
        let source = StampedSource::new(shape, run.start);
        let result = produce_worker(run, worker, settings, source, |partition, records| {
            *shared.acknowledged.borrow_mut().entry(partition).or_default() += records;
        });
        result.await?;
        shared.producers.set(shared.producers.get() - 1);
        Ok(())
    })
}

/// A source of batches with numbered, stamped records.
struct StampedSource {
    shape: Shape,
    start: Instant,
    numbers: BTreeMap<PartitionIndex, u64>,
    payloads: Vec<Vec<u8>>,
    value: Vec<u8>,
    builder: BatchBuilder,
}

impl StampedSource {
    fn new(shape: Shape, start: Instant) -> StampedSource {
        let mut payloads = Payloads::new(0);
        StampedSource {
            shape,
            start,
            numbers: BTreeMap::new(),
            payloads: (0..PAYLOADS).map(|_| payloads.make(shape.record_bytes - STAMP_BYTES)).collect(),
            value: Vec::with_capacity(shape.record_bytes),
            builder: BatchBuilder::new(shape.dialect, shape.compression, None),
        }
    }
}

impl BatchSource for StampedSource {
    fn records_per_batch(&self) -> u64 {
        self.shape.records
    }

    fn batch(&mut self, partition: PartitionIndex, records: u64, intended: Instant) -> Result<Bytes> {
        let number = self.numbers.entry(partition).or_default();
        let stamp = u64::try_from(intended.saturating_duration_since(self.start).as_nanos()).unwrap_or(u64::MAX);
        let timestamp = now_ms();
        for _ in 0..records {
            self.value.clear();
            self.value.extend_from_slice(&number.to_le_bytes());
            self.value.extend_from_slice(&stamp.to_le_bytes());
            self.value.extend_from_slice(&self.payloads[*number as usize % PAYLOADS]);
            self.builder.push(timestamp, None, Some(&self.value), &[]);
            *number += 1;
        }
        let mut out = Vec::new();
        self.builder.build_into(&mut out).context("cannot build a batch of this size")?;
        Ok(Bytes::from(out))
    }
}

/// The progress of the check of a partition.
#[derive(Clone, Copy, Debug)]
struct Check {
    /// The offset that the next record must have.
    offset: Offset,
    /// The number that the next record must have.
    number: u64,
    last_arrival: Instant,
    is_given_up: bool,
}

impl Check {
    fn new(start: Offset) -> Check {
        Check { offset: start, number: 0, last_arrival: Instant::now(), is_given_up: false }
    }
}

/// A sink that checks the number and the offset of every record.
struct Checker {
    run: Rc<Run>,
    shared: Rc<Shared>,
    checks: BTreeMap<PartitionIndex, Check>,
}

impl FetchSink for Checker {
    fn position(&mut self, partition: PartitionIndex) -> Option<Offset> {
        let check = self.checks.get_mut(&partition)?;
        if check.is_given_up {
            return None;
        }
        if self.shared.producers.get() == 0 {
            let sent = self.shared.acknowledged.borrow().get(&partition).copied().unwrap_or(0);
            if check.number >= sent {
                return None;
            }
            if check.last_arrival.elapsed() > MISSING_AFTER {
                let got = check.number;
                check.is_given_up = true;
                self.run.fail(sent - got, || {
                    format!("partition {partition}: {sent} records were acknowledged, {got} arrived")
                });
                return None;
            }
        }
        Some(check.offset)
    }

    fn receive(&mut self, partition: PartitionIndex, records: &[u8], _sent: Instant, now: Instant) -> Result<()> {
        let Some(check) = self.checks.get_mut(&partition) else { bail!("partition {partition} was not asked for") };
        check.last_arrival = now;
        for batch in batches(records) {
            let (_, bytes) = batch?;
            let decoded = DecodedBatch::decode(bytes, &DecodeLimits::default())?;
            let mut stamped = StampGroup::default();
            for record in decoded.records() {
                let record = record?;
                if record.offset < check.offset {
                    // A fetch may start inside a batch. The records before the position were checked when they first
                    // arrived.
                    continue;
                }
                let value = record.value.unwrap_or_default();
                let Some((number, stamp)) = parse_stamp(value) else {
                    bail!("partition {partition} offset {}: a record that this run did not send", record.offset);
                };
                if record.offset != check.offset || number != check.number {
                    let offset = check.offset;
                    let expected = check.number;
                    self.run.fail(number.abs_diff(expected).max(1), || {
                        format!(
                            "partition {partition}: record {expected} should be at offset {offset}, but record \
                             {number} came at offset {}",
                            record.offset
                        )
                    });
                }
                check.offset = record.offset.next();
                check.number = number.max(check.number) + u64::from(number >= check.number);
                stamped.add(&self.run, now, stamp, value.len() as u64);
            }
            stamped.flush(&self.run, now);
        }
        Ok(())
    }

    fn refused(&mut self, partition: PartitionIndex, error: ErrorCode) {
        self.run.fail(1, || format!("partition {partition}: {error}"));
        if let Some(check) = self.checks.get_mut(&partition) {
            check.is_given_up = true;
        }
    }
}

/// Consecutive records with the same stamp, which are counted together.
#[derive(Debug, Default)]
struct StampGroup {
    stamp: u64,
    records: u64,
    bytes: u64,
}

impl StampGroup {
    fn add(&mut self, run: &Run, now: Instant, stamp: u64, bytes: u64) {
        if stamp != self.stamp {
            self.flush(run, now);
            self.stamp = stamp;
        }
        self.records += 1;
        self.bytes += bytes;
    }

    fn flush(&mut self, run: &Run, now: Instant) {
        if self.records > 0 {
            let intended = run.start + Duration::from_nanos(self.stamp);
            run.done(now, now.saturating_duration_since(intended), self.records, self.bytes);
        }
        (self.records, self.bytes) = (0, 0);
    }
}

fn parse_stamp(value: &[u8]) -> Option<(u64, u64)> {
    let (number, rest) = value.split_first_chunk()?;
    let (stamp, _) = rest.split_first_chunk()?;
    Some((u64::from_le_bytes(*number), u64::from_le_bytes(*stamp)))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use ouzel_protocol::{LeaderEpoch, parse_header, patched_prefix};

    use super::*;
    use crate::load::Limits;

    const PARTITION: PartitionIndex = PartitionIndex(3);

    fn limits() -> Limits {
        Limits::default()
    }

    fn checker(start: u64) -> Checker {
        Checker {
            run: Rc::new(Run::start(limits(), Arc::default())),
            shared: Rc::new(Shared::default()),
            checks: BTreeMap::from([(PARTITION, Check::new(Offset(start)))]),
        }
    }

    /// Returns batches of two records each, at consecutive offsets.
    fn batches_from(start: u64, count: u64) -> Vec<Vec<u8>> {
        let mut source = StampedSource::new(Shape::for_tests(64, 2), Instant::now());
        (0..count)
            .map(|index| {
                let mut bytes = source.batch(PARTITION, 2, Instant::now()).expect("batch").to_vec();
                let header = parse_header(&bytes).expect("header");
                let base = Offset(start + index * 2);
                bytes[..16].copy_from_slice(&patched_prefix(&header, base, LeaderEpoch(0)));
                bytes
            })
            .collect()
    }

    fn errors_of(start: u64, batches: &[Vec<u8>]) -> (u64, u64) {
        let mut checker = checker(start);
        let now = Instant::now();
        checker.receive(PARTITION, &batches.concat(), now, now).expect("received");
        let result = checker.run.finish();
        (result.records, result.errors)
    }

    #[test]
    fn records_in_order_pass_at_any_log_start() {
        assert_eq!(errors_of(0, &batches_from(0, 3)), (6, 0));
        assert_eq!(errors_of(1000, &batches_from(1000, 3)), (6, 0));
    }

    #[test]
    fn a_lost_batch_is_an_error_for_each_of_its_records() {
        let mut batches = batches_from(0, 3);
        batches.remove(1);
        assert_eq!(errors_of(0, &batches), (4, 2));
    }

    #[test]
    fn a_doubled_batch_at_new_offsets_is_an_error() {
        let batches = batches_from(0, 1);
        let header = parse_header(&batches[0]).expect("header");
        let mut again = batches[0].clone();
        again[..16].copy_from_slice(&patched_prefix(&header, Offset(2), LeaderEpoch(0)));
        let (_, errors) = errors_of(0, &[batches[0].clone(), again]);
        assert!(errors > 0);
    }

    #[test]
    fn a_batch_fetched_twice_at_its_offsets_counts_once() {
        let batches = batches_from(0, 2);
        assert_eq!(errors_of(0, &[batches[0].clone(), batches[0].clone(), batches[1].clone()]), (4, 0));
    }

    #[test]
    fn a_consumer_ends_when_all_acknowledged_records_have_arrived() {
        let mut checker = checker(0);
        checker.shared.producers.set(1);
        assert_eq!(checker.position(PARTITION), Some(Offset(0)));
        checker.shared.acknowledged.borrow_mut().insert(PARTITION, 4);
        checker.shared.producers.set(0);
        let now = Instant::now();
        let batches = batches_from(0, 2);
        checker.receive(PARTITION, &batches[0], now, now).expect("received");
        assert_eq!(checker.position(PARTITION), Some(Offset(2)));
        checker.receive(PARTITION, &batches[1], now, now).expect("received");
        assert_eq!(checker.position(PARTITION), None);
    }
}
