//! Tests of the accumulator. The tests supply the time and the broker's responses.

use std::time::Duration;

use ouzel_protocol::{
    Durability, ErrorCode, LeaderEpoch, Offset, ProducerEpoch, ProducerId, ProducerIdentity, ProducerStamp, Sequence,
    TopicId,
};
use proptest::prelude::*;

use super::*;
use crate::delivery::BatchAck;

const SECOND: Duration = Duration::from_secs(1);

fn config() -> ProducerConfig {
    ProducerConfig { batch_bytes: 1000, linger: SECOND, requests_in_flight: 2, ..ProducerConfig::default() }
}

fn accumulator(config: ProducerConfig, partitions: usize) -> Accumulator {
    let backoff = Backoff { min: SECOND, max: SECOND };
    let mut accumulator = Accumulator::new(config, backoff, 1);
    accumulator.identified(ProducerIdentity { id: ProducerId(7), epoch: ProducerEpoch(0) });
    // Even partitions belong to one shard, odd ones to another.
    let owner = |index: usize| Some(Address::new("b", 9193 + (index % 2) as u16));
    accumulator.add_topic(&Arc::new(Topic {
        epochs: Vec::new(),
        name: "t".into(),
        id: TopicId(1),
        owners: (0..partitions).map(owner).collect(),
    }));
    accumulator
}

fn push(accumulator: &mut Accumulator, partition: u32, value: &[u8], now: Instant) -> Delivery {
    let record = Record::to("t").partition(PartitionIndex(partition)).value(value);
    match accumulator.push(&record, record.bytes(), 0, now).unwrap() {
        PushOutcome::Accepted { delivery, .. } => delivery,
        PushOutcome::UnknownTopic => panic!("the topic was added"),
    }
}

fn ack(base_offset: u64) -> Result<BatchAck, ClientError> {
    let durability = Some(Durability::Disk);
    Ok(BatchAck { base_offset: Offset(base_offset), leader_epoch: LeaderEpoch(1), durability })
}

fn overloaded() -> Result<BatchAck, ClientError> {
    let topic = "t".to_owned();
    let partition = PartitionIndex(0);
    Err(ClientError::Partition { topic, partition, code: ErrorCode::Overloaded })
}

fn first_value(batch: &mut Batch) -> Vec<u8> {
    let bytes = batch.build().unwrap();
    let decoded = ouzel_protocol::DecodedBatch::decode(&bytes, &Default::default()).unwrap();
    decoded.records().next().unwrap().unwrap().value.unwrap().to_vec()
}

#[test]
fn a_batch_is_sent_after_its_linger() {
    let start = Instant::now();
    let mut accumulator = accumulator(config(), 1);
    push(&mut accumulator, 0, b"a", start);
    push(&mut accumulator, 0, b"b", start + SECOND / 2);
    accumulator.advance(start + SECOND / 2);
    assert!(accumulator.take_ready(start).is_empty());
    assert_eq!(accumulator.next_deadline(), Some(start + SECOND));
    accumulator.advance(start + SECOND);
    let ready = accumulator.take_ready(start + SECOND);
    assert_eq!((ready.len(), ready[0].batches.len()), (1, 1));
    assert_eq!(accumulator.next_deadline(), None);
}

#[test]
fn a_failed_batch_fails_the_rest_of_its_transaction_and_the_next_epoch_starts_at_sequence_zero() {
    let now = Instant::now();
    let mut accumulator = accumulator(config(), 1);
    let identity = |epoch| ProducerIdentity { id: ProducerId(9), epoch: ProducerEpoch(epoch) };
    for (epoch, code) in [(3, ErrorCode::OutOfOrderSequence), (4, ErrorCode::InvalidProducerEpoch)] {
        accumulator.begin_epoch(identity(epoch));
        push(&mut accumulator, 0, &[0; 1000], now);
        push(&mut accumulator, 0, &[1; 1000], now);
        let Dispatch { owner, mut batches, .. } = accumulator.take_ready(now).remove(0);
        let header = ouzel_protocol::parse_header(&batches[0].batch.build().unwrap()).unwrap();
        assert_eq!((header.transaction(), header.base_sequence), (Some(identity(epoch)), 0));
        let error = ClientError::Partition { topic: "t".to_owned(), partition: PartitionIndex(0), code };
        accumulator.returned(batches.remove(0), Err(error), now, 0.5);
        accumulator.request_done(&owner);
        assert!(accumulator.take_ready(now).is_empty() && accumulator.outstanding().is_empty());
        assert_eq!(accumulator.push(&Record::to("t"), 0, 0, now).unwrap_err().code(), Some(code));
        assert_eq!(accumulator.identities.current, Some(identity(epoch)), "only the coordinator changes it");
    }
}

#[test]
fn a_full_batch_is_sent_at_once() {
    let start = Instant::now();
    let mut accumulator = accumulator(config(), 1);
    push(&mut accumulator, 0, &[0; 600], start);
    assert!(accumulator.take_ready(start).is_empty());
    push(&mut accumulator, 0, &[0; 600], start);
    assert_eq!(accumulator.take_ready(start).len(), 1);
}

#[test]
fn records_without_a_key_get_the_same_partitions_however_slowly_they_arrive() {
    let partitions = |pause: Duration, flush: bool| {
        let mut now = Instant::now();
        let mut accumulator = accumulator(config(), 6);
        let record = Record::to("t").value(&[0; 60][..]);
        let mut counts = [0; 6];
        for _ in 0..25 {
            accumulator.push(&record, record.bytes(), 0, now).unwrap();
            now += pause;
            accumulator.advance(now);
            if flush {
                accumulator.close_all();
            }
        }

        accumulator.close_all();
        for (count, queue) in counts.iter_mut().zip(&accumulator.topics[0].queues) {
            *count = queue.closed.iter().map(|batch| batch.records).sum();
        }
        counts
    };

    let in_a_burst = partitions(Duration::ZERO, false);
    assert!(in_a_burst.iter().filter(|count| **count > 0).count() > 1, "{in_a_burst:?}");
    assert_eq!(partitions(2 * SECOND, false), in_a_burst, "each record outlasts its linger");
    assert_eq!(partitions(Duration::ZERO, true), in_a_burst, "each record is flushed");
}

#[test]
fn partitions_of_one_owner_share_a_request() {
    let start = Instant::now();
    let mut accumulator = accumulator(config(), 6);
    for partition in 0..6 {
        push(&mut accumulator, partition, b"a", start);
    }
    accumulator.close_all();
    let mut ready = accumulator.take_ready(start);
    ready.sort_by_key(|dispatch| dispatch.owner.clone());
    let partitions =
        |dispatch: &Dispatch| -> Vec<u32> { dispatch.batches.iter().map(|sending| sending.partition.0).collect() };
    assert_eq!(ready.iter().map(partitions).collect::<Vec<_>>(), [[0, 2, 4], [1, 3, 5]]);
}

#[test]
fn a_partition_has_one_batch_in_flight_and_a_retry_is_not_overtaken() {
    let start = Instant::now();
    let mut accumulator = accumulator(config(), 1);
    for value in [b"1", b"2", b"3"] {
        push(&mut accumulator, 0, value, start);
        accumulator.close_all();
    }
    let mut now = start;
    let mut sent = Vec::new();
    for attempt in 0..6 {
        let mut ready = accumulator.take_ready(now);
        assert_eq!((ready.len(), ready[0].batches.len()), (1, 1));
        assert!(accumulator.take_ready(now).is_empty());
        let dispatch = ready.remove(0);
        let mut sending = dispatch.batches.into_iter().next().unwrap();
        sent.push(first_value(&mut sending.batch));
        let result = if attempt % 2 == 0 { overloaded() } else { ack(attempt / 2) };
        accumulator.returned(sending, result, now, 1.0);
        accumulator.request_done(&dispatch.owner);
        if attempt % 2 == 0 {
            assert!(accumulator.take_ready(now).is_empty(), "waits its backoff");
            now = accumulator.next_deadline().unwrap();
            accumulator.advance(now);
        }
    }
    assert_eq!(sent, [b"1", b"1", b"2", b"2", b"3", b"3"]);
    accumulator.close();
    assert!(accumulator.is_done());
    assert!(accumulator.take_error().is_none());
}

#[test]
fn a_busy_owner_does_not_delay_other_owners() {
    let start = Instant::now();
    let mut accumulator = accumulator(config(), 4);
    let mut away = Vec::new();
    for partition in [0, 2] {
        push(&mut accumulator, partition, b"a", start);
        accumulator.close_all();
        away.extend(accumulator.take_ready(start));
    }
    assert_eq!(away.len(), 2, "requests_in_flight of the even owner");
    push(&mut accumulator, 1, b"a", start);
    push(&mut accumulator, 0, b"b", start);
    accumulator.close_all();
    assert_eq!(accumulator.take_ready(start)[0].batches[0].partition, PartitionIndex(1));
    let done = away.pop().unwrap();
    for sending in done.batches {
        accumulator.returned(sending, ack(0), start, 0.5);
    }
    accumulator.request_done(&done.owner);
    assert!(accumulator.take_ready(start).is_empty(), "its earlier batch is still away");
}

#[test]
fn a_batch_grows_after_its_linger_while_an_earlier_one_is_in_flight() {
    let start = Instant::now();
    let mut accumulator = accumulator(config(), 1);
    push(&mut accumulator, 0, b"1", start);
    accumulator.close_all();
    let dispatch = accumulator.take_ready(start).remove(0);
    push(&mut accumulator, 0, b"2", start);
    let later = start + 2 * SECOND;
    accumulator.advance(later);
    push(&mut accumulator, 0, b"3", later);
    assert!(accumulator.take_ready(later).is_empty());
    for sending in dispatch.batches {
        accumulator.returned(sending, ack(0), later, 0.5);
    }
    accumulator.request_done(&dispatch.owner);
    let mut ready = accumulator.take_ready(later);
    let bytes = ready[0].batches[0].batch.build().unwrap();
    assert_eq!(ouzel_protocol::parse_header(&bytes).unwrap().record_count, 2);
}

#[test]
fn a_batch_fails_after_its_delivery_timeout_and_the_next_one_is_sent() {
    let start = Instant::now();
    let timeout = Duration::from_secs(10);
    let mut accumulator = accumulator(ProducerConfig { delivery_timeout: timeout, ..config() }, 1);
    push(&mut accumulator, 0, b"1", start);
    accumulator.close_all();
    push(&mut accumulator, 0, b"2", start + timeout / 2);
    accumulator.close_all();
    let dispatch = accumulator.take_ready(start).remove(0);
    let late = start + timeout;
    for sending in dispatch.batches {
        accumulator.returned(sending, overloaded(), late, 1.0);
    }
    accumulator.request_done(&dispatch.owner);
    let error = accumulator.take_error().unwrap();
    assert!(matches!(error, ClientError::DeliveryTimeout { .. }), "{error}");
    assert!(error.to_string().contains("is overloaded"), "says what the last attempt said: {error}");
    assert_eq!(first_value(&mut accumulator.take_ready(late)[0].batches[0].batch), b"2");
}

#[test]
fn a_fatal_error_fails_its_batch_and_frees_its_bytes() {
    let start = Instant::now();
    let mut accumulator = accumulator(config(), 1);
    push(&mut accumulator, 0, b"1", start);
    accumulator.close_all();
    let dispatch = accumulator.take_ready(start).remove(0);
    let fatal = ClientError::UnknownTopic { topic: "t".into() };
    for sending in dispatch.batches {
        accumulator.returned(sending, Err(fatal.clone()), start, 0.5);
    }
    assert_eq!(accumulator.take_freed(), Record::to("t").value(b"1").bytes());
    assert!(matches!(accumulator.take_error(), Some(ClientError::UnknownTopic { .. })));
}

#[test]
fn oversized_records_and_unknown_partitions_are_refused() {
    let now = Instant::now();
    let mut accumulator = accumulator(ProducerConfig { buffer_bytes: 2000, ..config() }, 1);
    let large = vec![0; 3000];
    let record = Record::to("t").value(&large);
    let error = accumulator.push(&record, 0, 0, now).unwrap_err();
    assert!(matches!(error, ClientError::RecordTooLarge { bytes_max: 2000, .. }));
    let error = accumulator.push(&Record::to("t").partition(PartitionIndex(1)), 0, 0, now);
    assert!(matches!(error, Err(ClientError::UnknownPartition { count: 1, .. })));
    assert!(matches!(accumulator.push(&Record::to("u"), 0, 0, now), Ok(PushOutcome::UnknownTopic)));
    accumulator.close();
    let record = Record::to("t");
    assert!(matches!(accumulator.push(&record, 0, 0, now), Err(ClientError::Closed)));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(200))]

    /// Under any order of results, every record is settled once, and the acknowledged records of a partition are in
    /// order.
    #[test]
    fn order_holds_under_any_schedule(steps in prop::collection::vec((0_u8..6, any::<u8>()), 1..200)) {
        let start = Instant::now();
        let mut now = start;
        let mut accumulator = accumulator(ProducerConfig { batch_bytes: 200, ..config() }, 3);
        let mut away: Vec<Dispatch> = Vec::new();
        let mut pushed = [0_u32; 3];
        let mut appended: [Vec<u32>; 3] = Default::default();
        let mut finish = |accumulator: &mut Accumulator, dispatch: Dispatch, good: bool, now| {
            for mut sending in dispatch.batches {
                let end = appended[sending.partition.0 as usize].len() as u64;
                if good {
                    let bytes = sending.batch.build().unwrap();
                    let decoded = ouzel_protocol::DecodedBatch::decode(&bytes, &Default::default()).unwrap();
                    let numbers = decoded.records().map(|record| {
                        u32::from_le_bytes(record.unwrap().value.unwrap().try_into().unwrap())
                    });
                    appended[sending.partition.0 as usize].extend(numbers);
                }
                accumulator.returned(sending, if good { ack(end) } else { overloaded() }, now, 1.0);
            }
            accumulator.request_done(&dispatch.owner);
        };
        for (step, argument) in steps {
            match step {
                0 | 1 => {
                    let partition = u32::from(argument) % 3;
                    let number = &mut pushed[partition as usize];
                    push(&mut accumulator, partition, &number.to_le_bytes(), now);
                    *number += 1;
                }
                2 => now += Duration::from_millis(u64::from(argument) * 10),
                3 => away.extend(accumulator.take_ready(now)),
                4 | 5 if !away.is_empty() => {
                    let dispatch = away.swap_remove(usize::from(argument) % away.len());
                    finish(&mut accumulator, dispatch, step == 4, now);
                }
                _ => accumulator.close_all(),
            }
            accumulator.advance(now);
        }
        accumulator.close();
        while !accumulator.is_done() {
            now += SECOND;
            accumulator.advance(now);
            away.extend(accumulator.take_ready(now));
            for dispatch in away.drain(..) {
                finish(&mut accumulator, dispatch, true, now);
            }
        }
        prop_assert!(accumulator.take_error().is_none());
        for (partition, numbers) in appended.iter().enumerate() {
            prop_assert_eq!(numbers, &(0..pushed[partition]).collect::<Vec<_>>());
        }
    }
}

fn stamp_of(batch: &mut Batch) -> Option<ProducerStamp> {
    let bytes = batch.build().unwrap();
    ouzel_protocol::check_produced(&bytes).unwrap().producer()
}

fn refused(code: ErrorCode) -> Result<BatchAck, ClientError> {
    Err(ClientError::Partition { topic: "t".to_owned(), partition: PartitionIndex(0), code })
}

#[test]
fn retries_keep_their_stamp_and_a_lost_sequence_restarts_in_a_higher_epoch() {
    let start = Instant::now();
    let mut accumulator = accumulator(ProducerConfig { retries: 3, ..config() }, 1);
    for value in [b"1", b"2", b"3", b"4", b"5"] {
        push(&mut accumulator, 0, value, start);
        accumulator.close_all();
    }
    let mut now = start;
    let results = [
        (overloaded(), 0, 0),
        (ack(0), 0, 0),
        (refused(ErrorCode::OutOfOrderSequence), 0, 1),
        (ack(1), 1, 0),
        (refused(ErrorCode::MessageTooLarge), 1, 1),
        (refused(ErrorCode::DuplicateSequence), 2, 0),
        (ack(3), 2, 1),
    ];
    for (at, (result, epoch, sequence)) in results.into_iter().enumerate() {
        accumulator.advance(now);
        let dispatch = accumulator.take_ready(now).remove(0);
        for mut sending in dispatch.batches {
            let expected =
                ProducerStamp { id: ProducerId(7), epoch: ProducerEpoch(epoch), base_sequence: Sequence(sequence) };
            assert_eq!(stamp_of(&mut sending.batch), Some(expected), "attempt {at}");
            accumulator.returned(sending, result.clone(), now, 1.0);
        }
        accumulator.request_done(&dispatch.owner);
        now = accumulator.next_deadline().unwrap_or(now);
    }
    accumulator.close();
    assert!(accumulator.is_done());
    assert_eq!(accumulator.statistics().failed, 1, "only the batch that was too large has failed");
}

#[test]
fn only_a_gap_or_a_reused_offset_in_the_same_topic_is_reported_as_a_loss() {
    let gap = || refused(ErrorCode::OutOfOrderSequence);
    for (case, topic_id, results, lost_end) in [
        ("a gap", 1, vec![gap(), ack(3)], Some(6)),
        ("a reused offset", 1, vec![ack(5)], Some(6)),
        ("the next offset", 1, vec![ack(6)], None),
        ("a failover", 1, vec![refused(ErrorCode::NotLeader), refused(ErrorCode::NotEnoughReplicas), ack(9)], None),
        ("a forgotten producer", 1, vec![refused(ErrorCode::UnknownProducerId), ack(6)], None),
        ("a recreated topic", 2, vec![ack(0)], None),
        ("a restored topic", 2, vec![gap(), ack(3)], None),
    ] {
        let mut now = Instant::now();
        let mut accumulator = accumulator(config(), 1);
        for value in [b"1", b"2"] {
            push(&mut accumulator, 0, value, now);
            accumulator.close_all();
        }
        for (topic_id, result) in [(1, ack(5))].into_iter().chain(results.into_iter().map(|one| (topic_id, one))) {
            accumulator.advance(now);
            let Dispatch { owner, mut batches, .. } = accumulator.take_ready(now).remove(0);
            accumulator.returned(InFlightBatch { topic_id: TopicId(topic_id), ..batches.remove(0) }, result, now, 1.0);
            accumulator.request_done(&owner);
            now = accumulator.next_deadline().unwrap_or(now);
        }

        let reported = accumulator.take_error().map(|error| match error {
            ClientError::RecordsLost { end, .. } => end.0,
            error => panic!("{case}: {error}"),
        });
        assert_eq!((reported, accumulator.statistics().acknowledged), (lost_end, 2), "{case}");
    }
}

#[test]
fn batches_wait_for_a_producer_id_until_their_delivery_timeout() {
    let start = Instant::now();
    let timeout = Duration::from_secs(10);
    let mut accumulator = accumulator(ProducerConfig { delivery_timeout: timeout, ..config() }, 1);
    accumulator.identities.current = None;
    push(&mut accumulator, 0, b"1", start);
    assert!(!accumulator.asks_for_identity(), "nothing needs one yet");
    accumulator.close_all();
    assert!(accumulator.take_ready(start).is_empty());
    assert!(accumulator.asks_for_identity() && !accumulator.asks_for_identity(), "asked once");
    accumulator.obstructed(overloaded().unwrap_err());
    assert!(accumulator.take_ready(start + timeout).is_empty());
    assert_eq!(timeout_reason(&mut accumulator), format!("cannot get a producer id: {}", overloaded().unwrap_err()));
    assert!(!accumulator.wants_identity());
    accumulator.not_identified();
    push(&mut accumulator, 0, b"2", start);
    accumulator.close_all();
    assert!(accumulator.asks_for_identity());
    accumulator.identity_refused(&ClientError::Closed);
    assert!(matches!(accumulator.take_error(), Some(ClientError::Closed)));
    push(&mut accumulator, 0, b"3", start);
    accumulator.close_all();
    accumulator.identified(ProducerIdentity { id: ProducerId(8), epoch: ProducerEpoch(0) });
    assert_eq!(accumulator.take_ready(start).len(), 1);
}

#[test]
fn the_status_names_the_reason_for_retries_until_a_record_is_acknowledged() {
    let start = Instant::now();
    let mut accumulator = accumulator(config(), 1);
    push(&mut accumulator, 0, b"a", start);
    push(&mut accumulator, 0, b"b", start);
    accumulator.close_all();
    let sending = accumulator.take_ready(start).remove(0).batches.remove(0);
    accumulator.returned(sending, overloaded(), start, 0.0);
    let statistics = accumulator.statistics();
    assert_eq!(statistics.last_error.and_then(|last_error| last_error.code()), Some(ErrorCode::Overloaded));
    assert_eq!((statistics.acknowledged, statistics.failed), (0, 0));
    accumulator.request_done(&Some(Address::new("b", 9193)));
    accumulator.advance(start + 2 * SECOND);
    let sending = accumulator.take_ready(start + 2 * SECOND).remove(0).batches.remove(0);
    accumulator.returned(sending, ack(0), start + 2 * SECOND, 0.0);
    let statistics = accumulator.statistics();
    assert!(statistics.last_error.is_none());
    assert_eq!((statistics.acknowledged, statistics.failed), (2, 0));
}

/// Sends the next batch at `sent`, and fails it at `failed`.
fn fail_attempt(accumulator: &mut Accumulator, sent: Instant, failed: Instant, error: &ClientError) {
    accumulator.advance(sent);
    let mut dispatch = accumulator.take_ready(sent).remove(0);
    accumulator.returned(dispatch.batches.remove(0), Err(error.clone()), failed, 1.0);
    accumulator.request_done(&dispatch.owner);
}

fn timeout_reason(accumulator: &mut Accumulator) -> String {
    match accumulator.take_error() {
        Some(ClientError::DeliveryTimeout { last_error, .. }) => last_error,
        other => panic!("expected a delivery timeout, got {other:?}"),
    }
}

#[test]
fn an_attempt_that_is_cut_short_does_not_hide_the_brokers_error() {
    let start = Instant::now();
    let at = |seconds: u32| start + seconds * SECOND;
    let refused = overloaded().unwrap_err();
    let expected = format!("{refused} (a later attempt got no response)");
    let timed_out = ClientError::Timeout { what: "produce", address: Address::new("b", 9193), after: Duration::ZERO };
    let lost = ClientError::ConnectionLost { address: Address::new("b", 9193), reason: "another timeout".to_owned() };

    for (cut_short, retries) in [(&timed_out, 100), (&timed_out, 1), (&lost, 100)] {
        let mut accumulator = accumulator(ProducerConfig { delivery_timeout: 10 * SECOND, retries, ..config() }, 1);
        for opened in [0, 1] {
            push(&mut accumulator, 0, b"a", at(opened));
            accumulator.close_all();
        }
        fail_attempt(&mut accumulator, at(1), at(2), &refused);
        fail_attempt(&mut accumulator, at(9), at(10), cut_short);
        assert_eq!(timeout_reason(&mut accumulator), expected);
        assert_eq!(accumulator.statistics().last_error.unwrap().code(), Some(ErrorCode::Overloaded));

        fail_attempt(&mut accumulator, at(10), at(11), cut_short);
        assert_eq!(timeout_reason(&mut accumulator), expected, "the second batch waited behind the first");

        push(&mut accumulator, 0, b"a", at(20));
        fail_attempt(&mut accumulator, at(21), at(30), cut_short);
        assert_eq!(timeout_reason(&mut accumulator), cut_short.to_string(), "the refusal is older than this batch");
    }
}
