//! Tests of the fetch state. The tests supply the time and the broker's responses.

use std::time::Duration;

use bytes::Bytes;
use ouzel_protocol::native::{MetadataResponse, NodeInfo, PartitionInfo, TopicInfo};
use ouzel_protocol::{
    AbortedRange, BatchBuilder, Codec, Dialect, LeaderEpoch, Marker, MetadataVersion, NodeId, Outcome, ProducerEpoch,
    ProducerId, ProducerIdentity, ShardIndex, patched_prefix,
};

use super::*;

const SECOND: Duration = Duration::from_secs(1);

fn image(partitions: u32) -> MetadataImage {
    let partition = |index| PartitionInfo {
        index: PartitionIndex(index),
        leader: Some(NodeId(1)),
        shard: ShardIndex((index % 2) as u16),
        leader_epoch: LeaderEpoch(1),
    };
    let node = NodeInfo { node: NodeId(1), host: "b".into(), port: 1, shard_ports: vec![2, 3] };
    let topic = TopicInfo {
        error: ErrorCode::None,
        name: "t".into(),
        topic_id: TopicId(1),
        partitions: (0..partitions).map(partition).collect(),
    };
    let response = MetadataResponse { version: MetadataVersion(1), nodes: vec![node], topics: vec![topic] };
    MetadataImage::default().merged(response, &Address::new("b", 1))
}

fn state(config: ConsumerConfig, partitions: u32) -> FetchState {
    let mut state = FetchState::new(config, Backoff { min: SECOND, max: SECOND });
    for partition in 0..partitions {
        state.assign(&"t".into(), None, PartitionIndex(partition), Offset(0));
    }
    state
}

fn batch(base: u64, count: u32) -> Bytes {
    let mut builder = BatchBuilder::new(Dialect::Kafka2, Codec::None, None);
    for _ in 0..count {
        builder.push(0, None, Some(b"value"), &[]);
    }
    placed(builder.build().unwrap(), base)
}

fn placed(mut bytes: Vec<u8>, base: u64) -> Bytes {
    let header = ouzel_protocol::parse_header(&bytes).unwrap();
    bytes[..16].copy_from_slice(&patched_prefix(&header, Offset(base), LeaderEpoch(1)));
    bytes.into()
}

fn fetch_result(requested: &PartitionRequest, error: ErrorCode, records: Vec<Bytes>) -> FetchResult {
    FetchResult {
        topic_id: requested.topic_id,
        partition: requested.partition,
        error,
        high_watermark: Offset(1000),
        log_start: Offset(0),
        last_stable: Offset(1000),
        aborted: Vec::new(),
        records,
    }
}

fn only(mut plans: Vec<FetchPlan>) -> FetchPlan {
    assert_eq!(plans.len(), 1);
    plans.remove(0)
}

#[test]
fn every_owner_gets_one_request_for_its_partitions() {
    let mut state = state(ConsumerConfig::default(), 6);
    let mut plans = state.plan(&image(6), Instant::now());
    plans.sort_by_key(|plan| plan.owner.clone());
    let counts: Vec<_> = plans.iter().map(|plan| (plan.requested.len(), plan.request.partitions.len())).collect();
    assert_eq!(counts, [(3, 3), (3, 3)]);
    assert!(state.plan(&image(6), Instant::now()).is_empty(), "all are in flight");
}

#[test]
fn the_position_follows_fetched_batches_and_older_records_are_skipped() {
    let now = Instant::now();
    let mut state = state(ConsumerConfig::default(), 1);
    let slot = state.assign(&"t".into(), None, PartitionIndex(0), Offset(5));
    let plan = only(state.plan(&image(1), now));
    assert_eq!(plan.request.partitions[0].offset, Offset(5));
    let whole = [batch(0, 10), batch(10, 3)].concat();
    let result = fetch_result(&plan.requested[0], ErrorCode::None, vec![whole.into()]);
    assert!(state.apply(&plan.requested[0], Ok(&result), now, 0.5).wake_reader);
    let (chunk, _) = state.take_chunk().unwrap();
    assert_eq!((chunk.slot, chunk.from, chunk.end), (slot, Offset(5), Offset(10)));
    let (chunk, _) = state.take_chunk().unwrap();
    assert_eq!((chunk.from, chunk.end), (Offset(10), Offset(13)));
    assert!(state.take_chunk().is_none());
    assert_eq!(only(state.plan(&image(1), now)).request.partitions[0].offset, Offset(13));
}

#[test]
fn markers_and_aborted_batches_only_move_the_position() {
    let producer = ProducerIdentity { id: ProducerId(7), epoch: ProducerEpoch(0) };
    let written = |base| {
        let mut builder = BatchBuilder::new(Dialect::Native, Codec::None, None);
        builder.push(0, None, Some(b"value"), &[]);
        builder.set_producer(7, 0, 0);
        builder.set_transactional();
        placed(builder.build().unwrap(), base)
    };
    let marker = |base, outcome| placed(Marker { producer, outcome, number: None }.to_batch(LeaderEpoch(1), 0).1, base);
    let now = Instant::now();
    let mut state = state(ConsumerConfig::default(), 1);
    let plan = only(state.plan(&image(1), now));
    let records = vec![written(0), marker(1, Outcome::Abort), written(2), marker(3, Outcome::Commit)];
    let mut result = fetch_result(&plan.requested[0], ErrorCode::None, records);
    result.aborted.push(AbortedRange { producer: producer.id, first_offset: Offset(0) });
    assert!(state.apply(&plan.requested[0], Ok(&result), now, 0.5).wake_reader);
    let chunks = std::iter::from_fn(|| state.take_chunk()).map(|(chunk, _)| (chunk.batch, chunk.end));
    assert_eq!(chunks.collect::<Vec<_>>(), [(Bytes::new(), Offset(2)), (written(2), Offset(4))]);
    assert_eq!(state.buffered_bytes, 0);
}

#[test]
fn a_result_from_before_a_seek_is_dropped() {
    let now = Instant::now();
    let mut state = state(ConsumerConfig::default(), 1);
    state.assign(&"t".into(), None, PartitionIndex(0), Offset(100));
    let old = only(state.plan(&image(1), now));
    state.assign(&"t".into(), None, PartitionIndex(0), Offset(5));
    let result = fetch_result(&old.requested[0], ErrorCode::None, vec![batch(100, 10)]);
    state.apply(&old.requested[0], Ok(&result), now, 0.5);
    assert!(state.take_chunk().is_none());
    assert_eq!(only(state.plan(&image(1), now)).request.partitions[0].offset, Offset(5));
}

#[test]
fn after_a_retriable_error_the_fetch_is_repeated_at_the_same_offset() {
    let now = Instant::now();
    let mut state = state(ConsumerConfig::default(), 1);
    let plan = only(state.plan(&image(1), now));
    let result = fetch_result(&plan.requested[0], ErrorCode::NotLeader, vec![]);
    let outcome = state.apply(&plan.requested[0], Ok(&result), now, 1.0);
    assert!(outcome.wants_metadata && !outcome.wake_reader);
    state.fetch_done(&plan.owner);
    assert!(state.plan(&image(1), now).is_empty());
    let retry = state.next_retry().unwrap();
    assert_eq!(retry, now + SECOND);
    assert_eq!(only(state.plan(&image(1), retry)).request.partitions[0].offset, Offset(0));
}

#[test]
fn a_permanent_error_stops_only_its_partition() {
    let now = Instant::now();
    let mut state = state(ConsumerConfig::default(), 4);
    for plan in state.plan(&image(4), now) {
        for requested in &plan.requested {
            let code = if requested.partition.0 == 0 { ErrorCode::InvalidRequest } else { ErrorCode::None };
            let records = if code.is_none() { vec![batch(0, 1)] } else { vec![] };
            state.apply(requested, Ok(&fetch_result(requested, code, records)), now, 0.5);
        }
    }
    assert!(matches!(state.take_error(), Some(ClientError::Partition { .. })));
    let requested: usize = state.plan(&image(4), now).iter().map(|plan| plan.requested.len()).sum();
    assert_eq!(requested, 3);
}

#[test]
fn a_storage_error_remains_the_last_error_until_records_arrive() {
    let mut now = Instant::now();
    let mut state = state(ConsumerConfig::default(), 1);
    let outage = ErrorCode::BucketUnavailable;
    for (error, records, expected) in [
        (outage, vec![], Some(outage)),
        (ErrorCode::None, vec![], Some(outage)),
        (ErrorCode::None, vec![batch(0, 1)], None),
    ] {
        let requested = only(state.plan(&image(1), now)).requested[0];
        state.apply(&requested, Ok(&fetch_result(&requested, error, records)), now, 0.5);
        assert_eq!(state.statistics(0, &[Offset(0)]).last_error.and_then(|last_error| last_error.code()), expected);
        now += 2 * SECOND;
    }
}

#[test]
fn the_statistics_have_the_new_position_after_a_reset() {
    let now = Instant::now();
    let mut state = state(ConsumerConfig::default().out_of_range(OutOfRange::Latest), 1);
    let requested = only(state.plan(&image(1), now)).requested[0];
    let outcome = state.apply(&requested, Ok(&fetch_result(&requested, ErrorCode::OffsetOutOfRange, vec![])), now, 0.5);
    state.reset_done(&outcome.reset.unwrap(), Ok(Offset(1000)));
    assert_eq!(state.statistics(0, &[Offset(0)]).partitions[0].position, Offset(1000));
}

#[test]
fn damaged_records_stop_their_partition_and_the_error_names_the_offset_to_seek_from() {
    let now = Instant::now();
    let mut state = state(ConsumerConfig::default(), 1);
    let slot = state.assign(&"t".into(), None, PartitionIndex(0), Offset(5));
    let plan = only(state.plan(&image(1), now));
    state.apply(&plan.requested[0], Ok(&fetch_result(&plan.requested[0], ErrorCode::CorruptMessage, vec![])), now, 0.5);
    assert!(matches!(state.take_error(), Some(ClientError::Damaged { offset: Offset(5), .. })));
    assert!(state.plan(&image(1), now + SECOND).is_empty(), "asking again would find the same");
    assert_eq!(state.assign(&"t".into(), None, PartitionIndex(0), Offset(6)), slot);
    assert_eq!(only(state.plan(&image(1), now)).request.partitions[0].offset, Offset(6));
}

#[test]
fn out_of_range_follows_the_policy() {
    let now = Instant::now();
    for (policy, spec) in [
        (OutOfRange::Error, None),
        (OutOfRange::Earliest, Some(OffsetSpec::Earliest)),
        (OutOfRange::Latest, Some(OffsetSpec::Latest)),
    ] {
        let mut state = state(ConsumerConfig { out_of_range: policy, ..ConsumerConfig::default() }, 1);
        let plan = only(state.plan(&image(1), now));
        let result = fetch_result(&plan.requested[0], ErrorCode::OffsetOutOfRange, vec![]);
        let outcome = state.apply(&plan.requested[0], Ok(&result), now, 0.5);
        assert_eq!(outcome.reset.as_ref().map(|reset| reset.spec), spec);
        assert!(state.plan(&image(1), now).is_empty());
        match outcome.reset {
            Some(reset) => {
                state.reset_done(&reset, Ok(Offset(77)));
                assert_eq!(only(state.plan(&image(1), now)).request.partitions[0].offset, Offset(77));
            }
            None => assert!(matches!(state.take_error(), Some(ClientError::OffsetOutOfRange { .. }))),
        }
    }
}

#[test]
fn no_fetch_starts_while_the_prefetch_budget_is_used_up() {
    let now = Instant::now();
    let size = batch(0, 10).len();
    let config = ConsumerConfig { prefetch_bytes: size * 3, ..ConsumerConfig::default() };
    let mut state = state(config, 2);
    for plan in state.plan(&image(2), now) {
        let requested = plan.requested[0];
        let records = vec![batch(0, 10), batch(10, 10)];
        state.apply(&requested, Ok(&fetch_result(&requested, ErrorCode::None, records)), now, 0.5);
        state.fetch_done(&plan.owner);
    }
    assert!(state.plan(&image(2), now).is_empty(), "four batches are more than three");
    assert!(!state.take_chunk().unwrap().1);
    let (_, has_capacity) = state.take_chunk().unwrap();
    assert!(has_capacity);
    assert_eq!(state.plan(&image(2), now).len(), 2);
}

#[test]
fn partitions_take_turns() {
    let now = Instant::now();
    let mut state = state(ConsumerConfig::default(), 2);
    for plan in state.plan(&image(2), now) {
        let requested = plan.requested[0];
        let records = vec![batch(0, 1), batch(1, 1), batch(2, 1)];
        state.apply(&requested, Ok(&fetch_result(&requested, ErrorCode::None, records)), now, 0.5);
    }
    let order: Vec<u32> = std::iter::from_fn(|| state.take_chunk()).map(|(chunk, _)| chunk.partition.0).collect();
    for pair in order.windows(2) {
        assert_ne!(pair[0], pair[1]);
    }
    assert_eq!(order.len(), 6);
}

#[test]
fn a_partition_without_capacity_shortens_the_long_poll_of_its_owner() {
    let now = Instant::now();
    let config = ConsumerConfig { partition_bytes_max: 1, ..ConsumerConfig::default() };
    let mut state = state(config, 3);
    let plans = state.plan(&image(3), now);
    let plan = plans.iter().find(|plan| plan.requested.len() == 2).unwrap();
    assert_eq!(plan.request.max_wait_ms, 500);
    for requested in &plan.requested {
        let records = if requested.partition.0 == 0 { vec![batch(0, 1)] } else { vec![] };
        state.apply(requested, Ok(&fetch_result(requested, ErrorCode::None, records)), now, 0.5);
    }
    state.fetch_done(&plan.owner);
    let next = only(state.plan(&image(3), now));
    assert_eq!((next.requested.len(), next.request.max_wait_ms), (1, SHORT_WAIT_MS));
}

#[test]
fn a_deleted_topic_is_an_error_for_the_reader() {
    let mut state = state(ConsumerConfig::default(), 1);
    let gone = MetadataResponse {
        version: MetadataVersion(2),
        nodes: vec![],
        topics: vec![TopicInfo {
            error: ErrorCode::UnknownTopicOrPartition,
            name: "t".into(),
            topic_id: TopicId(0),
            partitions: vec![],
        }],
    };
    let image = image(1).merged(gone, &Address::new("b", 1));
    assert!(state.plan(&image, Instant::now()).is_empty());
    assert!(matches!(state.take_error(), Some(ClientError::UnknownTopic { .. })));
}

#[test]
fn a_topic_that_no_acl_allows_any_more_is_an_error_for_the_reader() {
    let mut state = state(ConsumerConfig::default(), 1);
    let error = ErrorCode::TopicAuthorizationFailed;
    let topics = vec![TopicInfo { error, name: "t".into(), topic_id: TopicId(0), partitions: vec![] }];
    let denied = MetadataResponse { version: MetadataVersion(2), nodes: vec![], topics };
    assert!(state.plan(&image(1).merged(denied, &Address::new("b", 1)), Instant::now()).is_empty());
    assert_eq!(state.take_error().unwrap().code(), Some(error));
}

#[test]
fn a_partition_assigned_by_topic_id_is_not_read_from_another_topic_of_that_name() {
    let mut state = state(ConsumerConfig::default(), 0);
    let meant = |state: &mut FetchState, id| state.assign(&"t".into(), Some(TopicId(id)), PartitionIndex(0), Offset(5));
    let slot = meant(&mut state, 7);
    assert!(state.plan(&image(1), Instant::now()).is_empty());
    assert!(matches!(state.take_error(), Some(ClientError::UnknownTopic { .. })));
    // A seek does not change the topic id.
    assert_eq!(state.assign(&"t".into(), None, PartitionIndex(0), Offset(6)), slot);
    assert!(state.plan(&image(1), Instant::now()).is_empty());
    meant(&mut state, 1);
    assert_eq!(only(state.plan(&image(1), Instant::now())).requested[0].topic_id, TopicId(1));
    state.release("t", PartitionIndex(0));
    assert_eq!(state.assign(&"t".into(), None, PartitionIndex(0), Offset(5)), slot);
    assert_eq!(only(state.plan(&image(1), Instant::now())).requested[0].slot, slot);
}
