//! The loops that put load on a broker. They own the pace (closed by responses, or open by a schedule), the requests in
//! flight, and the start time of each latency. They do not choose the content of a batch. Run on the generator's one
//! thread.
//!
//! Closed loop: a request is sent when a response frees a slot, and its latency starts when it is passed to the socket.
//! Open loop (`rate`): requests have intended times that do not depend on responses, and every latency starts at the
//! intended time, even if the request had to wait for a slot. So a broker that stalls is charged for each request that
//! it delayed (no coordinated omission).

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use bytes::Bytes;
use ouzel_protocol::native::{Api, ProducePartition, ProduceRequest, ProduceResponse};
use ouzel_protocol::producer::restamp;
use ouzel_protocol::{
    CorrelationId, ErrorCode, PartitionIndex, ProducerEpoch, ProducerId, ProducerStamp, Sequence, TopicId,
};
use ouzel_toolkit::wire::{FrameReader, FrameWriter, Wire, check_whole};
use tokio::sync::Notify;

use crate::latencies::Latencies;
use crate::progress::{Phase, Progress};
use crate::timer::Timer;

/// Requests that are combined into one write at most.
const GATHER_MAX: usize = 32;
/// A write takes no further request once it has this size, so that no request waits long for others to be built.
const GATHER_BYTES: usize = 1024 * 1024;
/// If no response arrives for this long, the run ends with an error.
const SILENCE_MAX: Duration = Duration::from_secs(60);
/// Time limit of the broker for one request.
const REQUEST_TIMEOUT_MS: u32 = 30_000;

/// The loop of one connection.
pub(crate) type WorkerTask = Pin<Box<dyn Future<Output = Result<()>>>>;

/// The share of a load that one connection carries: its address, partitions and limit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Worker {
    /// Address of the shard that owns the partitions.
    pub(crate) address: String,
    /// The partitions of this worker.
    pub(crate) partitions: Vec<PartitionIndex>,
    /// Requests in flight at most.
    pub(crate) in_flight: usize,
}

/// A worker that is ready to produce.
#[derive(Debug)]
pub(crate) struct Producer {
    pub(crate) worker: Worker,
    pub(crate) wire: Wire,
    /// The producer id, if the worker is idempotent.
    pub(crate) id: Option<ProducerId>,
}

/// Limits of a run. It ends at the first one that is reached.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Limits {
    /// Records to send or read.
    pub(crate) records: Option<u64>,
    /// Seconds to measure.
    pub(crate) seconds: Option<f64>,
    /// Seconds of load before the measurement starts.
    pub(crate) warmup: f64,
}

/// The state that all workers of a run share: the clock, the budget of records and the results.
#[derive(Debug)]
pub(crate) struct Run {
    /// Start of the load. The times in the records count from here.
    pub(crate) start: Instant,
    /// End of the warm-up.
    measure_from: Instant,
    deadline: Option<Instant>,
    remaining: Cell<u64>,
    progress: Arc<Progress>,
    latencies: RefCell<Latencies>,
    records: Cell<u64>,
    bytes: Cell<u64>,
    errors: Cell<u64>,
    first_error: RefCell<Option<String>>,
    last_done: Cell<Instant>,
    last_alive: Cell<Instant>,
    is_shown: bool,
}

/// The result of a run: the measured records with the bytes of their values, and all failures.
#[derive(Clone, Debug)]
pub(crate) struct RunResult {
    /// Latencies of the measured records.
    pub(crate) latencies: Latencies,
    /// Number of measured records.
    pub(crate) records: u64,
    /// Bytes of their values.
    pub(crate) bytes: u64,
    /// Duration of the measurement.
    pub(crate) seconds: f64,
    /// Number of failures, including those of the warm-up.
    pub(crate) errors: u64,
    /// Description of the first failure.
    pub(crate) first_error: Option<String>,
}

impl Run {
    /// Starts the clock of a run.
    pub(crate) fn start(limits: Limits, progress: Arc<Progress>) -> Run {
        let start = Instant::now();
        let measure_from = start + Duration::from_secs_f64(limits.warmup);
        Run {
            start,
            measure_from,
            deadline: limits.seconds.map(|seconds| measure_from + Duration::from_secs_f64(seconds)),
            remaining: Cell::new(limits.records.unwrap_or(u64::MAX)),
            progress,
            latencies: RefCell::new(Latencies::new()),
            records: Cell::new(0),
            bytes: Cell::new(0),
            errors: Cell::new(0),
            first_error: RefCell::new(None),
            last_done: Cell::new(start),
            last_alive: Cell::new(start),
            is_shown: true,
        }
    }

    /// Starts a run whose records are not shown on the progress line.
    pub(crate) fn start_hidden(limits: Limits, progress: Arc<Progress>) -> Run {
        Run { is_shown: false, ..Run::start(limits, progress) }
    }

    /// Starts a run without limits that uses the clock of another run.
    pub(crate) fn start_unlimited(other: &Run, progress: Arc<Progress>) -> Run {
        Run { start: other.start, measure_from: other.measure_from, ..Run::start(Limits::default(), progress) }
    }

    /// Returns whether nothing more may be sent: time or records are used up, or the operator has stopped the run.
    pub(crate) fn is_over(&self, now: Instant) -> bool {
        self.remaining.get() == 0
            || self.deadline.is_some_and(|deadline| now >= deadline)
            || self.progress.is_cancelled()
    }

    /// Takes up to `records` records from the budget. Returns fewer, or 0, if it runs out.
    pub(crate) fn take(&self, records: u64) -> u64 {
        let taken = records.min(self.remaining.get());
        self.remaining.set(self.remaining.get() - taken);
        taken
    }

    /// Counts records that were completed `latency` after their intended time.
    pub(crate) fn done(&self, now: Instant, latency: Duration, records: u64, bytes: u64) {
        self.last_done.set(now);
        self.last_alive.set(now);
        if self.is_shown {
            self.progress.add(records, bytes);
        }
        if now < self.measure_from {
            return;
        }
        self.latencies.borrow_mut().record(latency, records);
        self.records.set(self.records.get() + records);
        self.bytes.set(self.bytes.get() + bytes);
    }

    /// Notes that the broker has responded, even if without records.
    pub(crate) fn alive(&self, now: Instant) {
        self.last_alive.set(now);
    }

    /// Counts `count` failures and keeps the message of the first one.
    pub(crate) fn fail(&self, count: u64, message: impl FnOnce() -> String) {
        self.errors.set(self.errors.get() + count);
        self.progress.add_errors(count);
        let mut first = self.first_error.borrow_mut();
        if first.is_none() {
            *first = Some(message());
        }
    }

    /// Waits until the warm-up has ended.
    pub(crate) async fn warmed_up(&self) {
        if self.measure_from > Instant::now() {
            self.progress.enter(Phase::WarmingUp);
            tokio::time::sleep_until(self.measure_from.into()).await;
        }
        self.progress.enter(Phase::Measuring);
    }

    /// Watches the broker. Returns only with an error, when the broker has sent no response for 60 s.
    pub(crate) async fn watch(&self) -> Result<()> {
        loop {
            tokio::time::sleep(Duration::from_secs(1)).await;
            if self.last_alive.get().elapsed() > SILENCE_MAX {
                bail!("the broker has not responded for {} s", SILENCE_MAX.as_secs());
            }
        }
    }

    /// Returns the result of the run.
    pub(crate) fn finish(&self) -> RunResult {
        let end = if self.records.get() > 0 { self.last_done.get() } else { Instant::now() };
        RunResult {
            latencies: self.latencies.borrow().clone(),
            records: self.records.get(),
            bytes: self.bytes.get(),
            seconds: end.saturating_duration_since(self.measure_from).as_secs_f64().max(1e-9),
            errors: self.errors.get(),
            first_error: self.first_error.borrow().clone(),
        }
    }
}

pub(crate) trait BatchSource {
    /// Returns the number of records in a full batch.
    fn records_per_batch(&self) -> u64;
    /// Returns a batch of `records` records for a partition. `intended` is its intended time of sending.
    fn batch(&mut self, partition: PartitionIndex, records: u64, intended: Instant) -> Result<Bytes>;
}

/// The produce requests of a worker.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ProduceSettings {
    /// The topic to write.
    pub(crate) topic_id: TopicId,
    /// 0, 1, or -1 for all.
    pub(crate) acks: i8,
    /// Bytes of each record's value.
    pub(crate) record_bytes: usize,
    /// Time between two requests of this worker. `None` runs a closed loop.
    pub(crate) interval: Option<Duration>,
    /// Time of the worker's first request after the start. It differs, so that workers do not send at the same moments.
    pub(crate) phase: Duration,
    /// Batches in one request. Each is for the next partition of the order, so a request may contain several for the
    /// same one.
    pub(crate) batches_per_request: usize,
}

/// A request without a response.
#[derive(Clone, Copy, Debug)]
struct Slot {
    intended: Instant,
    records: u64,
    /// Records in each batch. The last batch may have fewer.
    records_per_batch: u64,
}

/// The requests in flight on one connection. The index of a slot is the request's correlation id.
#[derive(Debug)]
struct Slots {
    slots: RefCell<Vec<Option<Slot>>>,
    free: RefCell<Vec<usize>>,
    freed: Notify,
    outstanding: Cell<usize>,
    is_sender_done: Cell<bool>,
    sender_done: Notify,
}

/// Sends batches over one connection until the run is over, then waits for the remaining responses. Calls
/// `acknowledged` with the partition and the number of records of each acknowledged batch. A refused batch is a finding
/// of the run, not an error.
pub(crate) async fn produce_worker(
    run: Rc<Run>,
    Producer { worker, wire, id }: Producer,
    settings: ProduceSettings,
    mut source: impl BatchSource,
    acknowledged: impl Fn(PartitionIndex, u64),
) -> Result<()> {
    let stamps = id.map(Stamps::new);
    let slots = Slots {
        slots: RefCell::new(vec![None; worker.in_flight]),
        free: RefCell::new((0..worker.in_flight).rev().collect()),
        freed: Notify::new(),
        outstanding: Cell::new(0),
        is_sender_done: Cell::new(false),
        sender_done: Notify::new(),
    };
    let send = send_batches(&run, &worker, (settings, stamps.as_ref()), &mut source, &slots, wire.writer);
    let receive = receive_acks(&run, (settings, stamps.as_ref()), &slots, wire.reader, &acknowledged);
    tokio::try_join!(send, receive).with_context(|| format!("produce to {}", worker.address))?;
    Ok(())
}

async fn send_batches(
    run: &Run,
    worker: &Worker,
    (settings, stamps): (ProduceSettings, Option<&Stamps>),
    source: &mut impl BatchSource,
    slots: &Slots,
    mut writer: FrameWriter,
) -> Result<()> {
    let mut timer = Timer::new()?;
    let mut next_intended = run.start + settings.phase;
    let mut round_robin = worker.partitions.iter().copied().cycle();
    loop {
        if settings.interval.is_some() {
            timer.wait_until(next_intended).await?;
        }
        while slots.free.borrow().is_empty() {
            slots.freed.notified().await;
        }
        let now = Instant::now();
        if run.is_over(now) {
            break;
        }
        let mut parts = Vec::new();
        let mut pending = Vec::new();
        let mut gathered_bytes = 0;
        while pending.len() < GATHER_MAX && gathered_bytes < GATHER_BYTES {
            let intended = if settings.interval.is_some() { next_intended } else { now };
            if intended > now {
                break;
            }
            let Some(slot) = slots.free.borrow_mut().pop() else { break };
            let records_per_batch = source.records_per_batch();
            let records = run.take(records_per_batch * settings.batches_per_request as u64);
            if records == 0 {
                slots.free.borrow_mut().push(slot);
                break;
            }
            next_intended += settings.interval.unwrap_or_default();
            let mut partitions = Vec::with_capacity(settings.batches_per_request);
            let mut left = records;
            while left > 0 {
                let partition = round_robin.next().expect("a worker has at least one partition");
                let of_batch = left.min(records_per_batch);
                left -= of_batch;
                let mut batch = source.batch(partition, of_batch, intended)?;
                if let Some(stamps) = stamps {
                    batch = stamps.stamped(partition, of_batch, &batch);
                }
                gathered_bytes += batch.len();
                partitions.push(ProducePartition { topic_id: settings.topic_id, partition, batch });
            }
            let request =
                ProduceRequest { acks: settings.acks, timeout_ms: REQUEST_TIMEOUT_MS, timings: false, partitions };
            slots.slots.borrow_mut()[slot] = Some(Slot { intended, records, records_per_batch });
            slots.outstanding.set(slots.outstanding.get() + 1);
            parts.extend(request.encode_parts(CorrelationId(slot as u64)));
            pending.push(slot);
        }
        writer.send(parts).await?;
        if settings.acks == 0 {
            let now = Instant::now();
            for slot in pending {
                let sent = slots.complete(slot).expect("just taken");
                run.done(now, now - sent.intended, sent.records, sent.records * settings.record_bytes as u64);
            }
            // There is no response to wait for, so nothing else would let other tasks run.
            tokio::task::yield_now().await;
        }
    }
    slots.is_sender_done.set(true);
    slots.sender_done.notify_one();
    Ok(())
}

async fn receive_acks(
    run: &Run,
    (settings, stamps): (ProduceSettings, Option<&Stamps>),
    slots: &Slots,
    mut reader: FrameReader,
    acknowledged: &impl Fn(PartitionIndex, u64),
) -> Result<()> {
    while !(slots.is_sender_done.get() && slots.outstanding.get() == 0) {
        let frame = tokio::select! {
            biased;
            frame = reader.next() => frame?,
            () = slots.sender_done.notified() => continue,
        };
        let Some((header, body)) = frame else {
            bail!("the broker closed the connection with {} requests outstanding", slots.outstanding.get());
        };
        let now = Instant::now();
        if header.api != Api::Produce {
            bail!("the broker responded to a produce request with {:?}", header.api);
        }
        let slot = usize::try_from(header.correlation.0).ok().and_then(|slot| slots.complete(slot));
        let Some(sent) = slot else { bail!("the broker responded to request {} twice", header.correlation) };
        slots.freed.notify_one();
        if let Err(error) = check_whole(&header, &body) {
            run.fail(sent.records, || error.to_string());
            continue;
        }
        let response = ProduceResponse::decode(&body)?;
        let batches = sent.records.div_ceil(sent.records_per_batch);
        if response.partitions.len() as u64 != batches {
            bail!("the broker returned {} results for a request with {batches} batches", response.partitions.len());
        }
        let mut left = sent.records;
        let mut done = 0;
        for result in &response.partitions {
            let records = left.min(sent.records_per_batch);
            left -= records;
            if result.error == ErrorCode::None {
                acknowledged(result.partition, records);
                done += records;
            } else {
                if let Some(stamps) = stamps {
                    stamps.begin_again(result.partition);
                }
                run.fail(records, || format!("partition {}: {}", result.partition, result.error));
            }
        }
        if done > 0 {
            run.done(now, now - sent.intended, done, done * settings.record_bytes as u64);
        }
    }
    Ok(())
}

/// The producer id of one connection, with the epoch and next sequence of each partition.
#[derive(Debug)]
struct Stamps {
    id: ProducerId,
    next: RefCell<HashMap<PartitionIndex, (ProducerEpoch, Sequence)>>,
}

impl Stamps {
    fn new(id: ProducerId) -> Stamps {
        Stamps { id, next: RefCell::default() }
    }

    fn stamped(&self, partition: PartitionIndex, records: u64, batch: &[u8]) -> Bytes {
        let mut next = self.next.borrow_mut();
        let (epoch, sequence) = next.entry(partition).or_default();
        let stamp = ProducerStamp { id: self.id, epoch: *epoch, base_sequence: *sequence };
        *sequence = sequence.after(u32::try_from(records).unwrap_or(u32::MAX));
        let mut batch = batch.to_vec();
        restamp(&mut batch, stamp);
        Bytes::from(batch)
    }

    /// Starts a new epoch of a partition, because a batch was refused and is not sent again.
    fn begin_again(&self, partition: PartitionIndex) {
        let mut next = self.next.borrow_mut();
        let (epoch, sequence) = next.entry(partition).or_default();
        (*epoch, *sequence) = (epoch.next().unwrap_or(*epoch), Sequence::ZERO);
    }
}

impl Slots {
    /// Frees a slot and returns its request, or `None` if it was free.
    fn complete(&self, slot: usize) -> Option<Slot> {
        let sent = self.slots.borrow_mut().get_mut(slot)?.take()?;
        self.free.borrow_mut().push(slot);
        self.outstanding.set(self.outstanding.get() - 1);
        Some(sent)
    }
}

/// Returns the interval between two requests of a worker, if `workers` workers together offer `rate` records a second.
/// Also returns the start time of worker `index`.
pub(crate) fn pace(
    rate: Option<f64>,
    records_per_request: u64,
    workers: usize,
    index: usize,
) -> (Option<Duration>, Duration) {
    let Some(rate) = rate else { return (None, Duration::ZERO) };
    let between_requests = records_per_request as f64 / rate;
    let interval = Duration::from_secs_f64((between_requests * workers as f64).min(3600.0));
    (Some(interval), Duration::from_secs_f64((between_requests * index as f64).min(3600.0)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(records: Option<u64>, seconds: Option<f64>, warmup: f64) -> Run {
        Run::start(Limits { records, seconds, warmup }, Arc::new(Progress::default()))
    }

    #[test]
    fn a_budget_of_records_is_spent_exactly() {
        let run = run(Some(40), None, 0.0);
        assert_eq!((run.take(16), run.take(16), run.take(16), run.take(16)), (16, 16, 8, 0));
        assert!(run.is_over(Instant::now()));
    }

    #[test]
    fn responses_during_the_warm_up_are_not_counted() {
        let run = run(None, Some(1.0), 3600.0);
        run.done(Instant::now(), Duration::from_micros(5), 16, 16_384);
        assert_eq!(run.finish().records, 0);
        run.done(run.measure_from + Duration::from_secs(1), Duration::from_micros(5), 16, 16_384);
        let result = run.finish();
        assert_eq!((result.records, result.bytes, result.latencies.count()), (16, 16_384, 16));
        assert!((result.seconds - 1.0).abs() < 1e-6);
    }

    #[test]
    fn only_the_message_of_the_first_error_is_kept() {
        let run = run(None, None, 0.0);
        run.fail(2, || "first".to_string());
        run.fail(1, || "second".to_string());
        let result = run.finish();
        assert_eq!((result.errors, result.first_error.as_deref()), (3, Some("first")));
    }

    #[test]
    fn workers_share_the_rate_and_send_at_different_times() {
        let (interval, phase) = pace(Some(16_000.0), 16, 4, 3);
        assert_eq!((interval, phase), (Some(Duration::from_millis(4)), Duration::from_millis(3)));
        assert_eq!(pace(None, 16, 4, 3), (None, Duration::ZERO));
    }

    #[test]
    fn a_slot_is_completed_once() {
        let slots = Slots {
            slots: RefCell::new(vec![Some(Slot { intended: Instant::now(), records: 1, records_per_batch: 1 })]),
            free: RefCell::new(Vec::new()),
            freed: Notify::new(),
            outstanding: Cell::new(1),
            is_sender_done: Cell::new(false),
            sender_done: Notify::new(),
        };
        assert!(slots.complete(0).is_some());
        assert!(slots.complete(0).is_none() && slots.complete(7).is_none());
    }
}
