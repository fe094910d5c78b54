//! The batches of one idempotent producer: the time of the next request, its batches, and the retries. Records that
//! wait take no memory, because the schedule knows them. All times count from the start of the turn. Pure.
//!
//! A partition has batches in flight at one node only. After a retriable error it waits for all of their responses, and
//! then sends all of them again, in order. The broker recognizes those that it has stored by their sequences.

use std::collections::VecDeque;
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use ouzel_protocol::{NodeId, PartitionIndex};
use ouzel_toolkit::kafka::BACKOFF;

use super::load::Load;
use super::schedule::Schedule;

/// Requests in flight on a connection at most. A broker remembers this many batches of a producer in a partition.
pub(crate) const IN_FLIGHT_MAX: usize = 5;
/// A request takes no further batch once it has this size, as with `max.request.size` of Kafka's producer.
const REQUEST_BYTES: usize = 1024 * 1024;
/// Time after the end of the schedule in which records that are overdue are still sent.
const OVERTIME: Duration = Duration::from_secs(2);

/// A batch that was sent at least once.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Batch {
    /// The numbers of its records in their partition.
    pub(crate) numbers: Range<u64>,
    pub(crate) built_at: Duration,
    pub(crate) bytes: Bytes,
}

/// The state of one partition.
#[derive(Debug)]
pub(crate) struct Queue {
    pub(crate) partition: PartitionIndex,
    pub(crate) leader: Option<NodeId>,
    /// Records that were put into batches.
    pub(crate) built: u64,
    /// Records that were acknowledged.
    pub(crate) acknowledged: u64,
    /// The batches without an acknowledgement. The first `in_flight` of them are in flight, unless `is_retrying`.
    batches: VecDeque<Batch>,
    in_flight: usize,
    sent_to: Option<NodeId>,
    is_retrying: bool,
    retry_at: Duration,
    /// Whether the partition has given up, after an error that no retry mends.
    is_closed: bool,
}

/// The broker's verdict on a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Stored,
    /// The batch may or may not be stored.
    Retriable,
    Refused,
}

/// The partitions of one producer. A *slot* is an index into them.
#[derive(Debug)]
pub(crate) struct Accumulator {
    pub(crate) queues: Vec<Queue>,
    pace: Pace,
}

/// The rules for new batches.
#[derive(Debug)]
struct Pace {
    /// `None` if every partition always has a full batch.
    schedule: Option<Schedule>,
    records_per_batch: u64,
    linger: Duration,
    /// No batch is built from this time on.
    end: Duration,
}

impl Accumulator {
    pub(crate) fn new(load: &Load, schedule: Option<Schedule>, partitions: &[PartitionIndex]) -> Accumulator {
        let queue = |partition: &PartitionIndex| Queue {
            partition: *partition,
            leader: None,
            built: 0,
            acknowledged: 0,
            batches: VecDeque::new(),
            in_flight: 0,
            sent_to: None,
            is_retrying: false,
            retry_at: Duration::ZERO,
            is_closed: false,
        };
        let pace = Pace {
            schedule,
            records_per_batch: load.shape().records,
            linger: Duration::from_millis(load.linger_ms),
            end: load.end() + if schedule.is_some() { OVERTIME } else { Duration::ZERO },
        };
        Accumulator { queues: partitions.iter().map(queue).collect(), pace }
    }

    /// Returns the time of the next request to a node, or `None` if that depends on a response or on a new leader.
    pub(crate) fn ready_at(&self, node: NodeId, now: Duration) -> Option<Duration> {
        let ready_at = |queue: &Queue| match queue.batches.get(queue.in_flight) {
            Some(_) => Some(queue.retry_at),
            None => self.pace.ready_at(queue, now),
        };
        self.queues.iter().filter(|queue| queue.can_send(node)).filter_map(ready_at).min()
    }

    /// Returns the batches of the next request to a node with their slots: one of each partition that has records.
    /// `cursor` is the first slot to consider, so that all partitions get their turn when requests are full.
    pub(crate) fn drain(
        &mut self,
        node: NodeId,
        now: Duration,
        cursor: &mut usize,
        mut build: impl FnMut(PartitionIndex, Range<u64>) -> Bytes,
    ) -> Vec<(usize, Bytes)> {
        let mut request = Vec::new();
        let mut request_bytes = 0;
        for slot in (*cursor..self.queues.len()).chain(0..*cursor) {
            let queue = &mut self.queues[slot];
            if !queue.can_send(node) || now < queue.retry_at {
                continue;
            }
            if queue.in_flight == queue.batches.len() {
                let numbers = queue.built..self.pace.batch_end(queue, now);
                if numbers.is_empty() {
                    continue;
                }
                queue.built = numbers.end;
                queue.batches.push_back(Batch {
                    bytes: build(queue.partition, numbers.clone()),
                    numbers,
                    built_at: now,
                });
            }
            let bytes = queue.batches[queue.in_flight].bytes.clone();
            queue.in_flight += 1;
            queue.sent_to = Some(node);
            request_bytes += bytes.len();
            request.push((slot, bytes));
            if request_bytes >= REQUEST_BYTES {
                *cursor = slot + 1;
                break;
            }
        }
        request
    }

    /// Takes the verdict on the oldest batch in flight of a partition. Returns the batch if it counts as acknowledged.
    pub(crate) fn settle(&mut self, slot: usize, verdict: Verdict, now: Duration) -> Option<Batch> {
        let queue = &mut self.queues[slot];
        queue.in_flight -= 1;
        // The batches behind a failed one are out of order, so their verdicts mean nothing.
        if !queue.is_retrying && !queue.is_closed {
            match verdict {
                Verdict::Stored => {
                    let batch = queue.batches.pop_front().expect("a batch is in flight");
                    queue.acknowledged = batch.numbers.end;
                    return Some(batch);
                }
                Verdict::Retriable => (queue.is_retrying, queue.retry_at) = (true, now + BACKOFF),
                Verdict::Refused => queue.is_closed = true,
            }
        }
        queue.is_retrying &= queue.in_flight > 0;
        None
    }

    /// Returns whether no batch waits for an acknowledgement, and none will be built.
    pub(crate) fn is_done(&self, now: Duration) -> bool {
        let is_done = |queue: &Queue| queue.batches.is_empty() && self.pace.ready_at(queue, now).is_none();
        self.queues.iter().all(|queue| queue.is_closed || is_done(queue))
    }
}

impl Queue {
    /// Returns whether the next verdict decides about its batch.
    pub(crate) fn awaits_verdict(&self) -> bool {
        !self.is_retrying && !self.is_closed
    }

    fn can_send(&self, node: NodeId) -> bool {
        // Kafka accepts any first sequence of a producer. If it refused the first batch and stored the second, the
        // first could never be stored.
        let in_flight_max = if self.acknowledged == 0 { 1 } else { IN_FLIGHT_MAX };
        self.leader == Some(node)
            && self.awaits_verdict()
            && self.in_flight < in_flight_max
            && (self.in_flight == 0 || self.sent_to == Some(node))
    }
}

impl Pace {
    /// Returns the time at which the next batch is full or has lingered, or `None` if there is no next batch.
    fn ready_at(&self, queue: &Queue, now: Duration) -> Option<Duration> {
        if now >= self.end {
            return None;
        }
        let Some(schedule) = self.schedule else { return Some(Duration::ZERO) };
        let first = Some(schedule.intended(queue.partition, queue.built)).filter(|first| *first < schedule.end)?;
        Some((first + self.linger).min(schedule.intended(queue.partition, queue.built + self.records_per_batch - 1)))
    }

    /// Returns the number after the last record of a batch that is built now.
    fn batch_end(&self, queue: &Queue, now: Duration) -> u64 {
        let full = queue.built + if now < self.end { self.records_per_batch } else { 0 };
        self.schedule.map_or(full, |schedule| full.min(schedule.due(queue.partition, now)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OLD: NodeId = NodeId(0);
    const NEW: NodeId = NodeId(1);

    const fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    /// Returns an accumulator whose partitions are all led by `OLD`.
    fn accumulator(flags: &str) -> Accumulator {
        let load = Load::of(&format!("{flags} --warmup 0 --seconds 1"));
        let schedule = load.rate.map(|rate| Schedule { rate, partitions: load.partitions, end: load.end() });
        let partitions: Vec<_> = (0..load.partitions).map(PartitionIndex).collect();
        let mut accumulator = Accumulator::new(&load, schedule, &partitions);
        accumulator.queues.iter_mut().for_each(|queue| queue.leader = Some(OLD));
        accumulator
    }

    /// Returns the batches of the next request as text, such as `0..2`.
    fn request(accumulator: &mut Accumulator, node: NodeId, now: u64) -> String {
        let batches = accumulator.drain(node, ms(now), &mut 0, |_, numbers| format!("{numbers:?}").into());
        batches.iter().map(|(_, bytes)| String::from_utf8_lossy(bytes)).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn a_request_leaves_when_a_record_has_lingered_or_a_batch_is_full() {
        for (flags, ready_ms, batches) in [
            ("--linger 0", 0, "0..1"),
            ("--linger 5", 5, "0..3 0..3"),
            ("--linger 50 --batch-bytes 2KiB", 2, "0..2 0..1"),
        ] {
            let mut accumulator = accumulator(&format!("fixed-rate --rate 1000 --partitions 2 {flags}"));
            assert_eq!(
                (accumulator.ready_at(OLD, ms(0)), accumulator.ready_at(NEW, ms(0))),
                (Some(ms(ready_ms)), None)
            );
            assert_eq!(request(&mut accumulator, OLD, ready_ms), batches);
        }
    }

    #[test]
    fn a_new_leader_gets_all_batches_again_in_order_after_the_old_one_has_responded() {
        let mut accumulator = accumulator("fixed-rate --rate 1000 --partitions 1");
        assert_eq!([0, 1].map(|now| request(&mut accumulator, OLD, now)), ["0..1", ""], "the first batch goes alone");
        assert_eq!(accumulator.settle(0, Verdict::Stored, ms(1)).map(|batch| batch.numbers), Some(0..1));
        assert_eq!([2, 3].map(|now| request(&mut accumulator, OLD, now)), ["1..3", "3..4"]);
        accumulator.queues[0].leader = Some(NEW);
        assert_eq!(request(&mut accumulator, NEW, 4), "");
        assert_eq!(accumulator.settle(0, Verdict::Retriable, ms(5)), None);
        assert_eq!(request(&mut accumulator, NEW, 60), "");
        assert_eq!(accumulator.settle(0, Verdict::Refused, ms(60)), None);
        assert_eq!([60, 60, 60].map(|now| request(&mut accumulator, NEW, now)), ["1..3", "3..4", "4..61"]);
        assert_eq!(accumulator.settle(0, Verdict::Stored, ms(61)).map(|batch| batch.numbers), Some(1..3));
    }

    #[test]
    fn a_refused_batch_ends_its_partition() {
        let mut accumulator = accumulator("throughput --partitions 1");
        assert_eq!(request(&mut accumulator, OLD, 0), "0..128");
        assert!(!accumulator.is_done(ms(0)));
        accumulator.settle(0, Verdict::Refused, ms(1));
        assert!(accumulator.is_done(ms(1)) && accumulator.ready_at(OLD, ms(1)).is_none());
    }

    #[test]
    fn overdue_records_are_sent_for_two_more_seconds() {
        let mut accumulator = accumulator("fixed-rate --rate 1000 --partitions 1");
        assert_eq!(request(&mut accumulator, OLD, 2_999), "0..128");
        assert_eq!(accumulator.settle(0, Verdict::Stored, ms(2_999)).map(|batch| batch.built_at), Some(ms(2_999)));
        assert!(!accumulator.is_done(ms(2_999)) && accumulator.is_done(ms(3_000)));
        assert_eq!(request(&mut accumulator, OLD, 3_000), "");
    }

    #[test]
    fn full_requests_take_the_partitions_in_turn() {
        let mut accumulator = accumulator("throughput --partitions 3");
        let mut cursor = 0;
        let mut slots = Vec::new();
        for _ in 0..3 {
            for (slot, _) in accumulator.drain(OLD, ms(0), &mut cursor, |_, _| vec![0; REQUEST_BYTES / 2].into()) {
                accumulator.settle(slot, Verdict::Stored, ms(0));
                slots.push(slot);
            }
        }
        assert_eq!(slots, [0, 1, 2, 0, 1, 2]);
    }
}
