//! The load of `bench e2e`: the loops that send and check the records of [`stamps`](crate::stamps). Runs on the
//! generator's thread.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use bytes::Bytes;
use ouzel_protocol::{ErrorCode, Offset, PartitionIndex};
use ouzel_toolkit::wire::Wire;

use crate::fetch::{FetchSettings, FetchSink, fetch_worker};
use crate::load::{BatchSource, ProduceSettings, Producer, Run, Worker, WorkerTask, produce_worker};
use crate::stamps::{Finding, Position, Stamper};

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
    worker: Producer,
    settings: ProduceSettings,
    stamper: Stamper,
    shared: Rc<Shared>,
) -> WorkerTask {
    Box::pin(async move {
        let source = StampedSource::new(stamper, run.start);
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
    stamper: Stamper,
    start: Instant,
    numbers: BTreeMap<PartitionIndex, u64>,
}

impl StampedSource {
    fn new(stamper: Stamper, start: Instant) -> StampedSource {
        StampedSource { stamper, start, numbers: BTreeMap::new() }
    }
}

impl BatchSource for StampedSource {
    fn records_per_batch(&self) -> u64 {
        self.stamper.records_per_batch
    }

    fn batch(&mut self, partition: PartitionIndex, records: u64, intended: Instant) -> Result<Bytes> {
        let next = self.numbers.entry(partition).or_default();
        let numbers = *next..*next + records;
        *next = numbers.end;
        let intended = intended.saturating_duration_since(self.start);
        self.stamper.batch(numbers, None, |_| intended)
    }
}

/// The progress of the check of a partition.
#[derive(Clone, Copy, Debug)]
struct Check {
    position: Position,
    last_arrival: Instant,
    is_given_up: bool,
}

impl Check {
    fn new(start: Offset) -> Check {
        Check { position: Position { offset: start, number: 0 }, last_arrival: Instant::now(), is_given_up: false }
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
            if check.position.number >= sent {
                return None;
            }
            if check.last_arrival.elapsed() > MISSING_AFTER {
                let got = check.position.number;
                check.is_given_up = true;
                self.run.fail(sent - got, || {
                    format!("partition {partition}: {sent} records were acknowledged, {got} arrived")
                });
                return None;
            }
        }
        Some(check.position.offset)
    }

    fn receive(&mut self, partition: PartitionIndex, records: &[u8], _sent: Instant, now: Instant) -> Result<()> {
        let Some(check) = self.checks.get_mut(&partition) else {
            bail!("received partition {partition}, which was not requested")
        };
        check.last_arrival = now;
        let run = &self.run;
        check.position.read(partition, records, |finding| match finding {
            Finding::Arrived { intended, records, bytes } => {
                run.done(now, now.saturating_duration_since(run.start + intended), records, bytes);
            }
            Finding::Missing { records, message } => run.fail(records, || message),
            Finding::Misplaced { message } => run.fail(1, || message),
        })
    }

    fn refused(&mut self, partition: PartitionIndex, error: ErrorCode) {
        self.run.fail(1, || format!("partition {partition}: {error}"));
        if let Some(check) = self.checks.get_mut(&partition) {
            check.is_given_up = true;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use ouzel_protocol::{LeaderEpoch, parse_header, patched_prefix};

    use super::*;
    use crate::load::Limits;
    use crate::payload::Shape;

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
        let mut source = StampedSource::new(Stamper::new(Shape::for_tests(64, 2)), Instant::now());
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
