//! The requests of an idempotent producer with acks=all. The accumulator decides on their batches. Runs on the thread
//! of its client.

use std::cell::{Cell, RefCell};
use std::collections::{HashMap, VecDeque};
use std::convert::Infallible;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use ouzel_protocol::kafka::{
    ApiKey, KafkaError, ProducePartition, ProduceRequest, ProduceResponse, ProduceTopic, Records,
};
use ouzel_protocol::{NodeId, PartitionIndex, ProducerStamp, Sequence};
use ouzel_toolkit::kafka::{
    Connection, Layout, PATIENCE, REQUEST_TIMEOUT_MS, Requests, Response, Responses, RunError, SentRequest,
};
use tokio::sync::Notify;

use super::accumulator::{Accumulator, Batch, IN_FLIGHT_MAX, Verdict};
use super::client::{Client, Role, TICK};
use super::load::Load;
use super::schedule::Schedule;
use crate::stamps::Stamper;
use crate::timer::Timer;

/// Bytes of a request beside its batches at most.
const REQUEST_OVERHEAD_BYTES: usize = 128;
/// Bytes beside each batch at most.
const BATCH_OVERHEAD_BYTES: usize = 16;
/// If one request takes longer to build and send, the responses that came meanwhile are read before the next one.
const YIELD_AFTER: Duration = Duration::from_micros(100);
/// Groups in which the waits of a partition's incomplete records are counted.
const WAIT_GROUPS: u64 = 100;

/// A producer of some partitions.
#[derive(Debug)]
pub(crate) struct Producer {
    first_stamp: ProducerStamp,
    schedule: Option<Schedule>,
    accumulator: RefCell<Accumulator>,
    stamper: RefCell<Stamper>,
    last_acknowledged_at: Cell<Duration>,
}

/// The requests in flight on one connection, each with the slots of its batches.
#[derive(Debug, Default)]
struct InFlight {
    requests: RefCell<VecDeque<(SentRequest, Vec<usize>)>>,
    added: Notify,
    removed: Notify,
}

impl Role for Producer {
    async fn serve(&self, client: &Client<'_>, node: NodeId, connection: Connection) -> Result<Infallible, RunError> {
        let in_flight = InFlight::default();
        // Responses come first, so that the time to build a request does not count as their latency.
        let ended = tokio::select! {
            biased;
            ended = self.receive(client, connection.responses, &in_flight) => ended,
            ended = self.send(client, node, connection.requests, &in_flight) => ended,
        };
        for slot in in_flight.requests.into_inner().into_iter().flat_map(|(_, slots)| slots) {
            self.accumulator.borrow_mut().settle(slot, Verdict::Retriable, client.now());
        }
        ended
    }

    fn follow(&self, layout: &Layout) {
        for queue in &mut self.accumulator.borrow_mut().queues {
            queue.leader = layout.leaders.get(&queue.partition).copied();
        }
    }

    fn is_done(&self, client: &Client<'_>) -> bool {
        let now = client.now();
        let patient_until = self.last_acknowledged_at.get().max(client.stage.load.end()) + PATIENCE;
        self.accumulator.borrow().is_done(now) || now > patient_until
    }

    fn is_measured(&self, client: &Client<'_>, since: Duration) -> bool {
        client.stage.window.measured.contains(&since)
    }

    fn finish(&self, client: &Client<'_>) {
        let now = client.now();
        let tally = &mut *client.tally.borrow_mut();
        for queue in &self.accumulator.borrow().queues {
            client.stage.acknowledged[queue.partition.0 as usize].store(queue.acknowledged, Ordering::SeqCst);
            if queue.built > queue.acknowledged {
                tally.counts.failed += queue.built - queue.acknowledged;
                tally
                    .counts
                    .explain(format!("partition {}: timed out waiting for an acknowledgement", queue.partition));
            }
            let Some(schedule) = self.schedule else { continue };
            let total = schedule.total(queue.partition);
            tally.counts.unsent += total - queue.built;
            // Without their waits, a target would look better for the records that it never took.
            let due = schedule.due(queue.partition, now);
            let step = (due - queue.acknowledged).div_ceil(WAIT_GROUPS).max(1);
            for number in (queue.acknowledged..due).step_by(step as usize) {
                let (intended, records) = (schedule.intended(queue.partition, number), step.min(due - number));
                tally.produced.charge(intended, now, records);
                tally.consumed.charge(intended, now, records * u64::from(client.stage.load.subscriptions));
            }
        }
        client.stage.running_producers.fetch_sub(1, Ordering::SeqCst);
    }
}

impl Producer {
    pub(crate) fn new(load: &Load, partitions: &[PartitionIndex], first_stamp: ProducerStamp) -> Producer {
        let schedule = load.rate.map(|rate| Schedule { rate, partitions: load.partitions, end: load.end() });
        Producer {
            first_stamp,
            schedule,
            accumulator: RefCell::new(Accumulator::new(load, schedule, partitions)),
            stamper: RefCell::new(Stamper::new(load.shape())),
            last_acknowledged_at: Cell::default(),
        }
    }

    async fn send(
        &self,
        client: &Client<'_>,
        node: NodeId,
        mut requests: Requests,
        in_flight: &InFlight,
    ) -> Result<Infallible, RunError> {
        // A failure to encode must not come between the drain and the entry of the request in flight.
        encode(client, &mut requests, &[])?;
        let mut timer = Timer::new()?;
        let mut cursor = 0;
        loop {
            while in_flight.requests.borrow().len() == IN_FLIGHT_MAX {
                in_flight.removed.notified().await;
            }
            let now = client.now();
            let wake_at = self.accumulator.borrow().ready_at(node, now).unwrap_or(Duration::MAX).min(now + TICK);
            if wake_at > now {
                tokio::select! {
                    biased;
                    waited = timer.wait_until(client.start() + wake_at) => waited?,
                    () = in_flight.removed.notified() => {}
                }
                let delay = client.now().checked_sub(wake_at);
                if let Some(delay) = delay.filter(|_| client.stage.window.measured.contains(&wake_at)) {
                    // One long stall delays as many records as many short ones, so each wait counts by its length.
                    let waited_us = (wake_at + delay - now).as_micros() as u64;
                    client.tally.borrow_mut().wake_delays.record(delay, waited_us.max(1));
                }
                continue;
            }
            let batches = self.drain(node, now, &mut cursor);
            let (ticket, frame) = encode(client, &mut requests, &batches).expect("the version was checked");
            in_flight.requests.borrow_mut().push_back((ticket, batches.into_iter().map(|(slot, _)| slot).collect()));
            in_flight.added.notify_one();
            requests.send(frame).await?;
            if client.now() - now > YIELD_AFTER {
                tokio::task::yield_now().await;
            }
        }
    }

    fn drain(&self, node: NodeId, now: Duration, cursor: &mut usize) -> Vec<(usize, Bytes)> {
        let batches = self.accumulator.borrow_mut().drain(node, now, cursor, |partition, numbers| {
            let base_sequence = Sequence((numbers.start % (u64::from(Sequence::MAX.0) + 1)) as u32);
            let stamp = ProducerStamp { base_sequence, ..self.first_stamp };
            let intended = |number| self.schedule.map_or(now, |schedule| schedule.intended(partition, number));
            self.stamper
                .borrow_mut()
                .batch(numbers, Some(stamp), intended)
                .expect("the load limits the size of a batch")
        });
        assert!(!batches.is_empty(), "a request was ready at {now:?}");
        batches
    }

    async fn receive(
        &self,
        client: &Client<'_>,
        mut responses: Responses,
        in_flight: &InFlight,
    ) -> Result<Infallible, RunError> {
        loop {
            let oldest = in_flight.requests.borrow().front().map(|(ticket, _)| *ticket);
            let Some(ticket) = oldest else {
                in_flight.added.notified().await;
                continue;
            };
            let response = responses.receive(ticket).await?;
            let now = client.now();
            let mut refusals = refusals(client, &response)?;
            let mut requests = in_flight.requests.borrow_mut();
            let index = |slot: &usize| client.partitions[*slot].0.cast_signed();
            if !requests[0].1.iter().all(|slot| refusals.contains_key(&index(slot))) {
                return Err(response.bad("the response is missing a partition"));
            }
            for slot in requests.pop_front().expect("a request is in flight").1 {
                self.settle(client, slot, refusals.remove(&index(&slot)).flatten(), now);
            }
            in_flight.removed.notify_one();
        }
    }

    fn settle(&self, client: &Client<'_>, slot: usize, refusal: Option<RunError>, now: Duration) {
        let mut accumulator = self.accumulator.borrow_mut();
        let verdict = match refusal {
            None => Verdict::Stored,
            Some(_) if !accumulator.queues[slot].awaits_verdict() => Verdict::Retriable,
            Some(error) if error.is_retriable() => {
                client.retry(&error);
                Verdict::Retriable
            }
            Some(error) => {
                client.stage.progress.add_errors(1);
                client.tally.borrow_mut().counts.explain(format!("partition {}: {error}", client.partitions[slot]));
                Verdict::Refused
            }
        };
        let Some(Batch { numbers, built_at, .. }) = accumulator.settle(slot, verdict, now) else { return };
        let records = numbers.end - numbers.start;
        self.last_acknowledged_at.set(now);
        client.stage.progress.add(records, records * client.stage.load.record_bytes as u64);
        let mut tally = client.tally.borrow_mut();
        tally.counts.acknowledged += records;
        let Some(schedule) = self.schedule else { return tally.produced.complete(built_at, now, records) };
        for number in numbers {
            tally.produced.complete(schedule.intended(client.partitions[slot], number), now, 1);
        }
    }
}

fn encode(
    client: &Client<'_>,
    requests: &mut Requests,
    batches: &[(usize, Bytes)],
) -> Result<(SentRequest, Bytes), RunError> {
    let partition_data = batches.iter().map(|(slot, bytes)| ProducePartition {
        index: client.partitions[*slot].0.cast_signed(),
        records: Records::Here(bytes),
    });
    let topic =
        ProduceTopic { name: client.stage.topic, partition_data: partition_data.collect(), ..Default::default() };
    let request =
        ProduceRequest { transactional_id: None, acks: -1, timeout_ms: REQUEST_TIMEOUT_MS, topic_data: [topic].into() };
    let bytes =
        REQUEST_OVERHEAD_BYTES + batches.iter().map(|(_, bytes)| bytes.len() + BATCH_OVERHEAD_BYTES).sum::<usize>();
    requests.encode(&request, bytes)
}

/// Returns the refusal of each partition in a response, or `None` for a batch that is stored. Kafka does not keep the
/// order of the request.
fn refusals(client: &Client<'_>, response: &Response) -> Result<HashMap<i32, Option<RunError>>, RunError> {
    let produced: ProduceResponse<'_> = response.decode()?;
    client.tally.borrow_mut().counts.throttled += u64::from(produced.throttle_time_ms > 0);
    let mut refusals = HashMap::new();
    for topic in &produced.responses {
        refusals.extend(topic.partition_responses.iter().map(|result| {
            let refusal = RunError::check(ApiKey::Produce, result.error_code, result.error_message).err();
            (result.index, refusal.filter(|_| result.error_code != KafkaError::DUPLICATE_SEQUENCE_NUMBER))
        }));
    }
    Ok(refusals)
}
