//! Tests fetch sessions with scripted sequences of requests, and with random ones that are compared against a plain
//! list. A failing random test prints its seed.

use rand::rngs::SmallRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use ouzel_protocol::kafka::FetchTopic;

use super::*;

const ID: i32 = 77;
const PLENTY: usize = usize::MAX;
/// A result without records and errors. It is news only once.
const IDLE: PartitionResult = PartitionResult {
    preferred: None,
    error: KafkaError::NONE,
    high_watermark: 5,
    last_stable: 5,
    log_start: 0,
    aborted: None,
    records_bytes: 0,
};

fn asks<'a>(session_id: i32, session_epoch: i32, partitions: &[(&'a str, i32, i64)]) -> FetchRequest<'a> {
    let topic = |&(topic, partition, fetch_offset): &(&'a str, i32, i64)| FetchTopic {
        topic,
        partitions: [FetchPartition { partition, fetch_offset, partition_max_bytes: 100, ..Default::default() }].into(),
        ..FetchTopic::default()
    };
    FetchRequest {
        session_id,
        session_epoch,
        topics: partitions.iter().map(topic).collect(),
        ..FetchRequest::default()
    }
}

fn forgets<'a>(request: FetchRequest<'a>, partitions: &[(&'a str, i32)]) -> FetchRequest<'a> {
    let topic = |&(topic, partition): &(&'a str, i32)| ForgottenTopic {
        topic,
        partitions: [partition].into(),
        ..ForgottenTopic::default()
    };
    FetchRequest { forgotten_topics_data: partitions.iter().map(topic).collect(), ..request }
}

/// Calls [`FetchSession::take_up`] for a request that names topics by name.
fn take_up(
    kept: &mut Option<FetchSession>,
    fetch: &FetchRequest<'_>,
    new_id: i32,
    bytes_max: usize,
) -> Result<Option<FetchSession>, KafkaError> {
    FetchSession::take_up(kept, fetch, TopicNaming::Name, new_id, bytes_max)
}

/// Returns a session of these partitions, as its connection keeps it after the first response.
fn kept(partitions: &[(&str, i32, i64)]) -> Option<FetchSession> {
    let session = take_up(&mut None, &asks(0, 0, partitions), ID, PLENTY);
    Some(session.expect("a full fetch is never refused").expect("there is room"))
}

/// Returns the partitions to read, in order: topic, partition index and offset.
fn reads(session: &FetchSession) -> Vec<(&str, i32, u64)> {
    session.partitions().iter().map(|cached| (cached.topic().name, cached.partition, cached.read.offset.0)).collect()
}

fn code(result: Result<Option<FetchSession>, KafkaError>) -> Option<KafkaError> {
    result.err()
}

#[test]
fn a_request_continues_a_session_only_with_its_id_and_its_next_epoch() {
    let not_found = Some(KafkaError::FETCH_SESSION_ID_NOT_FOUND);
    let invalid = Some(KafkaError::INVALID_FETCH_SESSION_EPOCH);
    // Session id and epoch of the request. Then whether `kept` still has a session, the id of the session that the
    // request uses, and the error.
    let cases = [
        (0, -1, true, None, None),
        (ID, -1, false, None, None),
        (-1, -1, true, None, None),
        (0, 0, false, Some(ID + 1), None),
        (ID, 0, false, Some(ID + 1), None),
        (ID + 9, 0, false, Some(ID + 1), None),
        (ID, 1, false, Some(ID), None),
        (ID, 2, true, None, invalid),
        (ID, i32::MAX, true, None, invalid),
        (ID, -2, true, None, invalid),
        (ID + 9, 1, true, None, not_found),
        (0, 1, true, None, not_found),
    ];
    for (id, epoch, is_kept, within, error) in cases {
        let mut kept = kept(&[("orders", 0, 0)]);
        let taken = take_up(&mut kept, &asks(id, epoch, &[("orders", 0, 0)]), ID + 1, PLENTY);
        let found = taken.as_ref().ok().and_then(|session| session.as_ref().map(FetchSession::id));
        assert_eq!((kept.is_some(), found, code(taken)), (is_kept, within, error), "session {id}, epoch {epoch}");
    }
    for (epoch, expected) in [(-1, None), (1, not_found), (i32::MIN, not_found)] {
        assert_eq!(code(take_up(&mut None, &asks(ID, epoch, &[]), ID, PLENTY)), expected, "{epoch}");
    }
}

#[test]
fn the_epoch_rises_with_each_request_and_wraps_to_1() {
    let mut kept = kept(&[("orders", 0, 0)]);
    for epoch in [1, 2, 3] {
        kept = take_up(&mut kept, &asks(ID, epoch, &[]), 0, PLENTY).expect("the next epoch");
    }
    kept.as_mut().expect("a session").epoch = i32::MAX;
    for epoch in [i32::MAX, 1, 2] {
        kept = take_up(&mut kept, &asks(ID, epoch, &[]), 0, PLENTY).expect("the next epoch");
        assert!(kept.is_some(), "epoch {epoch}");
    }
    let refused = take_up(&mut kept, &asks(ID, 2, &[]), 0, PLENTY);
    assert_eq!(code(refused), Some(KafkaError::INVALID_FETCH_SESSION_EPOCH), "the same again");
}

#[test]
fn partitions_are_added_changed_and_forgotten() {
    let mut kept = kept(&[("orders", 0, 0), ("orders", 1, 0), ("lines", 0, 3)]);
    let request = asks(ID, 1, &[("orders", 1, 8), ("parts", -2, -1)]);
    let request = forgets(request, &[("orders", 0), ("orders", 7), ("nowhere", 0)]);
    let session = take_up(&mut kept, &request, 0, PLENTY).expect("legal").expect("a session");
    assert_eq!(reads(&session), [("orders", 1, 8), ("lines", 0, 3), ("parts", -2, u64::MAX)]);
    assert_eq!(session.names().collect::<Vec<_>>(), ["lines", "orders", "parts"]);
    let ids: Vec<u32> = session.partitions().iter().map(|cached| cached.at().partition.0).collect();
    assert_eq!(ids, [1, 0, (-2_i32).cast_unsigned()], "a negative number is no partition's");
    // A partition that a request both adds and forgets is forgotten. A session without partitions ends, and the request
    // reads the partitions that it names.
    let request = forgets(asks(ID, 2, &[("new", 0, 0)]), &[("orders", 1), ("lines", 0), ("parts", -2), ("new", 0)]);
    let mut kept = Some(session);
    assert!(take_up(&mut kept, &request, 0, PLENTY).expect("legal").is_none());
    assert!(kept.is_none());
}

#[test]
fn a_partition_is_news_with_records_an_error_or_a_new_offset_and_after_an_error() {
    let mut session = kept(&[("orders", 0, 0)]).expect("a session");
    let error = KafkaError::UNKNOWN_TOPIC_OR_PARTITION;
    let unknown = PartitionResult { error, high_watermark: -1, log_start: -1, ..IDLE };
    let cases = [
        (IDLE, true, "the first time"),
        (IDLE, false, "nothing changed"),
        (PartitionResult { records_bytes: 1, ..IDLE }, true, "records"),
        (IDLE, false, "nothing changed"),
        (PartitionResult { last_stable: 4, ..IDLE }, true, "another last stable offset"),
        (IDLE, true, "the transaction has ended"),
        (PartitionResult { high_watermark: 6, ..IDLE }, true, "another high watermark"),
        (PartitionResult { high_watermark: 6, log_start: 1, ..IDLE }, true, "another log start"),
        (PartitionResult { high_watermark: 6, log_start: 1, ..IDLE }, false, "nothing changed"),
        (unknown.clone(), true, "an error"),
        (unknown, true, "the same error"),
        (IDLE, true, "the error went away"),
        (PartitionResult { error: KafkaError::FENCED_LEADER_EPOCH, ..IDLE }, true, "an error with the same offsets"),
        (IDLE, true, "that one too"),
        (IDLE, false, "nothing changed"),
    ];
    for (partition_result, is_news, what) in cases {
        assert_eq!(session.note(0, &partition_result), is_news, "{what}");
    }
}

#[test]
fn partitions_that_had_records_are_read_last_in_the_next_fetch() {
    let mut session = kept(&[("a", 0, 0), ("a", 1, 1), ("b", 0, 2), ("b", 1, 3)]).expect("a session");
    let mut served = Vec::new();
    for _ in 0..8 {
        // As with a limit of bytes: only the first partition has records. The others have a new high watermark at most.
        for position in 0..4 {
            let records_bytes = usize::from(position == 0);
            session.note(position, &PartitionResult { records_bytes, high_watermark: 9, ..IDLE });
        }
        served.push(reads(&session)[0].2);
        session.take_turns();
    }
    assert_eq!(served, [0, 1, 2, 3, 0, 1, 2, 3]);
    // Partitions that move together keep their order.
    for position in 0..4 {
        session.note(position, &PartitionResult { records_bytes: usize::from(position % 2 == 0), ..IDLE });
    }
    session.take_turns();
    assert_eq!(reads(&session).iter().map(|entry| entry.2).collect::<Vec<_>>(), [1, 3, 0, 2]);
}

#[test]
fn a_response_lists_partitions_with_news_by_topic() {
    let session = kept(&[("a", 0, 0), ("a", 1, 0), ("b", 4, 0), ("a", 2, 0)]).expect("a session");
    let partition_results: Vec<_> = [0, 1, 2, 3].map(|position| (position, IDLE)).into();
    let reported = |partition_results: &[(usize, PartitionResult)]| -> Vec<(String, Vec<i32>)> {
        let numbers = |topic: &FetchTopicResponse<'_>| {
            topic.partitions.iter().map(|partition| partition.partition_index).collect()
        };
        let responses = session.partition_responses(partition_results);
        session
            .responses(partition_results, &responses)
            .iter()
            .map(|topic| (topic.topic.to_owned(), numbers(topic)))
            .collect()
    };
    let topic = |name: &str, numbers: &[i32]| (name.to_owned(), numbers.to_vec());
    assert_eq!(reported(&partition_results), [topic("a", &[0, 1]), topic("b", &[4]), topic("a", &[2])]);
    assert_eq!(reported(&partition_results[2..3]), [topic("b", &[4])]);
    assert_eq!(reported(&[]), []);
}

#[test]
fn topics_are_looked_up_again_after_new_metadata_an_unknown_name_or_a_new_partition() {
    let first = MetadataVersion(1);
    let second = MetadataVersion(2);
    let mut session = kept(&[("a", 0, 0), ("a", 1, 0), ("b", 0, 0)]).expect("a session");
    assert!(!session.is_found_at(first));
    session.find(first, |name| TopicId(u128::from(name == "a")));
    assert!(!session.is_found_at(first), "one is unknown");
    session.find(first, |name| TopicId(if name == "a" { 1 } else { 2 }));
    assert!(session.is_found_at(first) && !session.is_found_at(second));
    let ids: Vec<u128> = session.partitions().iter().map(|cached| cached.at().topic_id.0).collect();
    assert_eq!(ids, [1, 1, 2]);
    let mut kept = Some(session);
    let moved = asks(ID, 1, &[("b", 0, 5)]);
    let session = take_up(&mut kept, &moved, 0, PLENTY).expect("legal").expect("a session");
    assert!(session.is_found_at(first), "another offset asks for nothing");
    assert_eq!(session.partitions()[2].at().topic_id, TopicId(2));
    kept = Some(session);
    let added = asks(ID, 2, &[("b", 1, 0)]);
    let session = take_up(&mut kept, &added, 0, PLENTY).expect("legal").expect("a session");
    assert!(!session.is_found_at(first), "another partition does");
}

#[test]
fn a_session_that_outgrows_its_memory_ends() {
    let partitions: Vec<(&str, i32, i64)> = (0..100).map(|partition| ("orders", partition, 0)).collect();
    let whole = kept(&partitions).expect("a session").bytes();
    let fitting = take_up(&mut None, &asks(0, 0, &partitions), ID, whole).expect("never refused");
    assert_eq!(fitting.as_ref().map(FetchSession::bytes), Some(whole));
    let mut none = take_up(&mut None, &asks(0, 0, &partitions), ID, whole - 1).expect("never refused");
    assert!(none.is_none(), "a client without a session is served all the same");
    assert!(take_up(&mut none, &asks(0, 0, &partitions), ID, 0).expect("never refused").is_none());
    // A session that outgrows its memory ends, as after an eviction. A session whose partitions only change does not.
    let mut kept = fitting;
    kept = take_up(&mut kept, &asks(ID, 1, &partitions), 0, whole).expect("nothing was added");
    let grown = take_up(&mut kept, &asks(ID, 2, &[("orders", 100, 0)]), 0, whole);
    assert_eq!(code(grown), Some(KafkaError::FETCH_SESSION_ID_NOT_FOUND));
    assert!(kept.is_none());
}

#[test]
fn a_session_that_exceeds_the_limit_of_partitions_ends() {
    let most = i32::try_from(SESSION_PARTITION_COUNT_MAX).expect("a small limit");
    let partitions: Vec<(&str, i32, i64)> = (0..=most).map(|partition| ("orders", partition, 0)).collect();
    let (last, rest) = partitions.split_last().expect("partitions");
    let mut kept = take_up(&mut None, &asks(0, 0, rest), ID, PLENTY).expect("never refused");
    assert!(kept.is_some());
    let grown = take_up(&mut kept, &asks(ID, 1, &[*last]), 0, PLENTY);
    assert_eq!(code(grown), Some(KafkaError::FETCH_SESSION_ID_NOT_FOUND));
    assert!(take_up(&mut None, &asks(0, 0, &partitions), ID, PLENTY).expect("never refused").is_none());
}

#[test]
fn forgotten_partitions_free_their_memory() {
    let mut kept = kept(&[("orders", 0, 0)]);
    let mut bytes = Vec::new();
    for epoch in 1..200 {
        // Each request adds a topic, and the next request forgets it.
        let added = format!("topic-{:05}", epoch);
        let gone = format!("topic-{:05}", epoch - 1);
        let request = forgets(asks(ID, epoch, &[(&added, 0, 0)]), &[(&gone, 0)]);
        kept = take_up(&mut kept, &request, 0, PLENTY).expect("legal");
        bytes.push(kept.as_ref().map(FetchSession::bytes));
    }
    assert_eq!(bytes[2], bytes[198]);
    let session = kept.expect("a session");
    assert_eq!((session.partitions.len(), session.topics.len()), (2, 2));
    assert!(session.partitions.capacity() <= 2 + spare(2));
}

#[test]
fn a_session_with_topic_ids_refuses_names_and_the_reverse() {
    let topic = |id, fetch_offset| FetchTopic {
        topic_id: TopicId(id),
        partitions: [FetchPartition { fetch_offset, ..Default::default() }].into(),
        ..FetchTopic::default()
    };
    let request = |epoch, topics: &[(u128, i64)]| FetchRequest {
        session_id: ID,
        session_epoch: epoch,
        topics: topics.iter().map(|&(id, offset)| topic(id, offset)).collect(),
        ..FetchRequest::default()
    };
    let take = |kept: &mut Option<FetchSession>, request: &FetchRequest<'_>, topics_by| {
        FetchSession::take_up(kept, request, topics_by, ID, PLENTY)
    };
    let mut kept = take(&mut None, &request(0, &[(1, 0), (2, 0)]), TopicNaming::Id).expect("a new one");
    let refused = take(&mut kept, &asks(ID, 1, &[]), TopicNaming::Name);
    assert_eq!(code(refused), Some(KafkaError::FETCH_SESSION_TOPIC_ID_ERROR));
    let gone = ForgottenTopic { topic_id: TopicId(1), partitions: [0].into(), ..ForgottenTopic::default() };
    let changed = FetchRequest { forgotten_topics_data: [gone].into(), ..request(1, &[(2, 7), (3, 5)]) };
    let session = take(&mut kept, &changed, TopicNaming::Id).expect("it goes on").expect("a session");
    let reads: Vec<_> =
        session.partitions().iter().map(|cached| (cached.at().topic_id.0, cached.read.offset.0)).collect();
    assert_eq!(reads, [(2, 7), (3, 5)]);
    assert!(session.is_found_at(MetadataVersion(1)) && session.names().next().is_none());
    let partition_results = [(0, IDLE), (1, IDLE)];
    let responses = session.partition_responses(&partition_results);
    let reported: Vec<u128> =
        session.responses(&partition_results, &responses).iter().map(|topic| topic.topic_id.0).collect();
    assert_eq!(reported, [2, 3]);
    let mut kept = self::kept(&[("orders", 0, 0)]);
    let refused = take(&mut kept, &request(1, &[]), TopicNaming::Id);
    assert_eq!(code(refused), Some(KafkaError::FETCH_SESSION_TOPIC_ID_ERROR));
    assert!(kept.is_some());
}

/// The partitions of a session as a plain list.
type Model = Vec<(String, i32, i64)>;

fn step(rng: &mut SmallRng, model: &mut Model, kept: &mut Option<FetchSession>, epoch: i32) {
    let names = ["a", "b", "c", "d", "e"];
    let pick = |rng: &mut SmallRng| (*names.choose(rng).expect("names"), rng.random_range(0..6));
    let changed: Vec<_> = (0..rng.random_range(0..5)).map(|_| pick(rng)).collect();
    let changed: Vec<_> =
        changed.into_iter().map(|(topic, partition)| (topic, partition, rng.random_range(0..99))).collect();
    let forgotten: Vec<_> = (0..rng.random_range(0..4)).map(|_| pick(rng)).collect();
    for &(topic, partition, offset) in &changed {
        match model.iter_mut().find(|entry| (entry.0.as_str(), entry.1) == (topic, partition)) {
            Some(entry) => entry.2 = offset,
            None => model.push((topic.to_owned(), partition, offset)),
        }
    }
    model.retain(|entry| !forgotten.contains(&(entry.0.as_str(), entry.1)));
    let request = forgets(asks(ID, epoch, &changed), &forgotten);
    let Some(mut session) = take_up(kept, &request, 0, PLENTY).expect("the next epoch") else { return };
    let with_records: Vec<bool> = model.iter().map(|_| rng.random_bool(0.3)).collect();
    for (position, has_records) in with_records.iter().enumerate() {
        session.note(position, &PartitionResult { records_bytes: usize::from(*has_records), ..IDLE });
    }
    session.take_turns();
    let mut flags = with_records.iter();
    let moved: Model = model.extract_if(.., |_| *flags.next().expect("a flag a partition")).collect();
    model.extend(moved);
    *kept = Some(session);
}

#[test]
fn random_requests_leave_the_same_partitions_as_in_a_plain_list() {
    for seed in 0..200 {
        let mut rng = SmallRng::seed_from_u64(seed);
        let mut kept = kept(&[("a", 0, 0)]);
        let mut model: Model = vec![("a".to_owned(), 0, 0)];
        let mut epoch = 1;
        while let Some(session) = &kept
            && epoch < 60
        {
            let expected: Vec<_> = model.iter().map(|entry| (entry.0.as_str(), entry.1, entry.2 as u64)).collect();
            assert_eq!(reads(session), expected, "seed {seed}, epoch {epoch}");
            step(&mut rng, &mut model, &mut kept, epoch);
            epoch += 1;
        }
        assert_eq!(kept.is_none(), model.is_empty(), "seed {seed}, epoch {epoch}");
    }
}
