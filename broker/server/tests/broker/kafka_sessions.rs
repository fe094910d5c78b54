//! Tests Kafka's incremental fetch sessions (KIP-227). The broker remembers the partitions of a session, so requests
//! and responses only need to list the ones that have changed.

use std::collections::BTreeSet;
use std::io::Write;
use std::time::Duration;

use ouzel_broker::RunningBroker;
use ouzel_protocol::kafka::{
    ApiKey, Array, DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsResponse, DeleteRecordsTopic,
    FetchPartition, FetchRequest, FetchResponse, FetchTopic, KafkaError, Message, append_request,
};
use ouzel_protocol::{Codec, TopicId};

use crate::support::http::Node;
use crate::support::kafka::{
    FetchResult, KafkaClient, as_sent, batch, fetch_request, fetch_result, fetched, produce_request, produce_result,
    session_request, start,
};
use crate::support::{Client, directory};

/// The last version without topic ids.
const VERSION: i16 = 12;
/// The first version that names topics only by id.
const FIRST_WITH_IDS: i16 = 13;
const NEW: i32 = 0;
const FINAL: i32 = -1;
/// The longest wait of a fetch that the broker allows.
const LONG_MS: i32 = 60_000;
/// Time limit for a response. Shorter than [`LONG_MS`], so a poll that was not woken fails the test.
const PATIENCE: Duration = Duration::from_secs(30);

/// Starts a broker and creates topics with these numbers of partitions.
fn broker_with(dir: &tempfile::TempDir, shards: u16, topics: &[(&str, u32)]) -> RunningBroker {
    let broker = start(dir.path(), shards);
    let mut native = Client::connect(broker.addresses().native);
    for (topic, partitions) in topics {
        native.created(topic, *partitions, &[]);
    }
    broker
}

fn ask(client: &mut KafkaClient, request: &FetchRequest<'_>) -> FetchResult {
    fetched(&client.ask(VERSION, request))
}

/// Opens a session with these partitions. Returns its id.
fn opened(client: &mut KafkaClient, partitions: &[(&str, i32, i64)]) -> i32 {
    let response = ask(client, &session_request((0, NEW), partitions, &[]));
    assert_eq!((response.error, response.partitions.len()), (KafkaError::NONE, partitions.len()));
    assert!(response.session_id > 0);
    response.session_id
}

fn refusal(error: KafkaError) -> FetchResult {
    FetchResult { error, session_id: 0, partitions: Vec::new() }
}

#[test]
fn a_session_returns_only_the_changes_of_its_partitions() {
    let dir = directory();
    let broker = broker_with(&dir, 2, &[("orders", 3), ("lines", 1)]);
    let mut client = KafkaClient::connect(&broker);
    let sent = batch(Codec::None, &["one", "two"]);
    for version in 7..=VERSION {
        let start = i64::from(version - 7) * 2;
        let ask = |client: &mut KafkaClient, request: FetchRequest<'_>| fetched(&client.ask(version, &request));
        let partitions = [("orders", 0, 0), ("orders", 1, start), ("orders", 2, 0), ("lines", 0, 0)];
        let first = ask(&mut client, session_request((0, NEW), &partitions, &[]));
        assert!(first.error.is_none() && first.session_id > 0, "{first:?}");
        assert_eq!(first.partitions.len(), 4, "all of it the first time");
        let id = first.session_id;
        let nothing = FetchResult { error: KafkaError::NONE, session_id: id, partitions: Vec::new() };
        assert_eq!(ask(&mut client, session_request((id, 1), &[], &[])), nothing);
        client.produce("orders", 1, &sent);
        let news = ask(&mut client, session_request((id, 2), &[], &[]));
        assert_eq!((news.session_id, news.partitions.len()), (id, 1));
        let result = &news.partitions[0];
        assert_eq!((result.topic.as_str(), result.partition, result.high_watermark), ("orders", 1, start + 2));
        assert_eq!(as_sent(&result.records), as_sent(&sent));
        // The session's fetch offset has not changed, so the same records come again.
        assert_eq!(ask(&mut client, session_request((id, 3), &[], &[])).with_records(), [("orders", 1)]);
        assert_eq!(ask(&mut client, session_request((id, 4), &[("orders", 1, start + 2)], &[])), nothing);
    }
    broker.stop().expect("a clean stop");
}

#[test]
fn before_version_7_there_are_no_sessions() {
    let dir = directory();
    let broker = broker_with(&dir, 1, &[("orders", 1)]);
    let mut client = KafkaClient::connect(&broker);
    let id = opened(&mut client, &[("orders", 0, 0)]);
    for version in 4..7 {
        let response = fetched(&client.ask(version, &fetch_request("orders", 0, 0, 0)));
        assert_eq!((response.error, response.session_id, response.partitions.len()), (KafkaError::NONE, 0, 1));
    }
    assert_eq!(ask(&mut client, &session_request((id, 1), &[], &[])).session_id, id, "it is not touched by them");
}

#[test]
fn partitions_are_added_to_a_session_and_removed() {
    let dir = directory();
    let broker = broker_with(&dir, 2, &[("orders", 2), ("lines", 1)]);
    let mut client = KafkaClient::connect(&broker);
    let id = opened(&mut client, &[("orders", 0, 0), ("orders", 1, 0)]);
    let added = ask(&mut client, &session_request((id, 1), &[("lines", 0, 0)], &[("orders", 0)]));
    assert_eq!(added.errors(), [(0, KafkaError::NONE)]);
    assert_eq!(added.partitions[0].topic, "lines", "what is added is told");
    for (topic, partition) in [("orders", 0), ("orders", 1), ("lines", 0)] {
        client.produce(topic, partition, &batch(Codec::None, &["news"]));
    }
    let news = ask(&mut client, &session_request((id, 2), &[], &[]));
    assert_eq!(news.with_records(), [("orders", 1), ("lines", 0)], "not what was forgotten");
    let nothing = ask(&mut client, &session_request((id, 3), &[], &[("orders", 1), ("lines", 0)]));
    assert_eq!(
        nothing,
        FetchResult { error: KafkaError::NONE, session_id: 0, partitions: Vec::new() },
        "nothing is left of it"
    );
    let gone = ask(&mut client, &session_request((id, 4), &[], &[]));
    assert_eq!(gone, refusal(KafkaError::FETCH_SESSION_ID_NOT_FOUND));
}

#[test]
fn a_request_that_does_not_fit_the_session_is_refused_as_a_whole() {
    let dir = directory();
    let broker = broker_with(&dir, 1, &[("orders", 1)]);
    let mut client = KafkaClient::connect(&broker);
    let mut other = KafkaClient::connect(&broker);
    client.produce("orders", 0, &batch(Codec::None, &["one"]));
    let partitions = [("orders", 0, 0)];
    let id = opened(&mut client, &partitions);
    let fetch_in = |session, client: &mut KafkaClient| ask(client, &session_request(session, &partitions, &[]));
    let invalid = refusal(KafkaError::INVALID_FETCH_SESSION_EPOCH);
    let not_found = refusal(KafkaError::FETCH_SESSION_ID_NOT_FOUND);
    for (session, expected) in [((id, 2), &invalid), ((id, -2), &invalid), ((id ^ 1, 1), &not_found)] {
        assert_eq!(fetch_in(session, &mut client), *expected, "{session:?}");
    }
    assert_eq!(fetch_in((id, 1), &mut other), not_found, "a session is its connection's");
    assert_eq!(fetch_in((id, 1), &mut client).session_id, id, "none of that moved it on");
    assert_eq!(fetch_in((id, 1), &mut client), invalid, "the same again");
    // A request with the final epoch is served without a session. It closes the session that it names.
    for (named, next) in [(0, (id, 2)), (-1, (id, 3)), (id, (id, 4))] {
        let outside = fetch_in((named, FINAL), &mut client);
        assert_eq!((outside.error, outside.session_id), (KafkaError::NONE, 0));
        assert_eq!(outside.with_records(), [("orders", 0)]);
        let expected = if named == id { KafkaError::FETCH_SESSION_ID_NOT_FOUND } else { KafkaError::NONE };
        assert_eq!(fetch_in(next, &mut client).error, expected, "after {named} was named");
    }
    // A new session replaces the session of the connection, even if the request does not name it.
    let mut ids = BTreeSet::from([id]);
    let mut last = id;
    for named in [0, last] {
        let made = fetch_in((named, NEW), &mut client);
        assert!(made.error.is_none() && ids.insert(made.session_id), "{made:?}");
        assert_eq!(fetch_in((last, 1), &mut client), not_found);
        assert_eq!(fetch_in((made.session_id, 1), &mut client).session_id, made.session_id);
        last = made.session_id;
    }
}

#[test]
fn pipelined_requests_of_a_session_are_handled_in_their_order() {
    let dir = directory();
    let broker = broker_with(&dir, 2, &[("orders", 2)]);
    let mut client = KafkaClient::connect(&broker);
    let id = opened(&mut client, &[("orders", 0, 0), ("orders", 1, 0)]);
    let poll = FetchRequest { max_wait_ms: LONG_MS, ..session_request((id, 1), &[], &[]) };
    client.send(VERSION, &poll);
    client.send(8, &produce_request("orders", 1, &batch(Codec::None, &["wakes it"]), -1));
    client.send(VERSION, &session_request((id, 2), &[("orders", 1, 1)], &[]));
    client.send(VERSION, &session_request((id, 2), &[], &[]));
    client.send(VERSION, &session_request((id, 3), &[], &[]));
    assert_eq!(fetched(&client.receive(ApiKey::Fetch, VERSION)).with_records(), [("orders", 1)]);
    assert!(produce_result(&client.receive(ApiKey::Produce, 8)).error_code.is_none());
    let [second, again, third] = [(); 3].map(|()| fetched(&client.receive(ApiKey::Fetch, VERSION)));
    let nothing = FetchResult { error: KafkaError::NONE, session_id: id, partitions: Vec::new() };
    assert_eq!(second, nothing, "it had passed over what the first one read");
    assert_eq!(again, refusal(KafkaError::INVALID_FETCH_SESSION_EPOCH));
    assert_eq!(third, nothing);
}

#[test]
fn one_record_wakes_a_long_poll_over_thousands_of_partitions() {
    let dir = directory();
    let broker = broker_with(&dir, 2, &[("many", 2000)]);
    let mut client = KafkaClient::connect(&broker);
    client.stream.set_read_timeout(Some(PATIENCE)).expect("a timeout can be set");
    let partitions: Vec<_> = (0..2000).map(|partition| ("many", partition, 0)).collect();
    let id = opened(&mut client, &partitions);
    let mut passed = Vec::new();
    for (epoch, partition) in (1..).zip([1234, 7, 1999]) {
        client.send(VERSION, &FetchRequest { max_wait_ms: LONG_MS, ..session_request((id, epoch), &passed, &[]) });
        KafkaClient::connect(&broker).produce("many", partition, &batch(Codec::None, &["wakes it"]));
        let woken = fetched(&client.receive(ApiKey::Fetch, VERSION));
        assert_eq!((woken.with_records(), woken.partitions.len()), (vec![("many", partition)], 1));
        passed = vec![("many", partition, 1)];
    }
    broker.stop().expect("a clean stop");
}

#[test]
fn partitions_take_turns_if_the_response_has_a_small_limit() {
    let dir = directory();
    let broker = broker_with(&dir, 2, &[("orders", 4)]);
    let mut client = KafkaClient::connect(&broker);
    for partition in 0..4 {
        client.produce("orders", partition, &batch(Codec::None, &["one", "two"]));
    }
    let partitions: Vec<_> = (0..4).map(|partition| ("orders", partition, 0)).collect();
    let narrow = |request| FetchRequest { max_bytes: 1, ..request };
    let first = ask(&mut client, &narrow(session_request((0, NEW), &partitions, &[])));
    let mut served = Vec::from_iter(first.with_records().iter().map(|partition| partition.1));
    for epoch in 1..8 {
        let next = ask(&mut client, &narrow(session_request((first.session_id, epoch), &[], &[])));
        served.extend(next.with_records().iter().map(|partition| partition.1));
    }
    assert_eq!(served, [0, 1, 2, 3, 0, 1, 2, 3]);
}

#[test]
fn a_new_log_start_is_reported_without_records() {
    let dir = directory();
    let broker = broker_with(&dir, 2, &[("orders", 2)]);
    let mut client = KafkaClient::connect(&broker);
    client.produce("orders", 1, &batch(Codec::None, &["one", "two"]));
    let id = opened(&mut client, &[("orders", 0, 0), ("orders", 1, 2)]);
    let partitions = [DeleteRecordsPartition { partition_index: 1, offset: 1 }].into();
    let topics = [DeleteRecordsTopic { name: "orders", partitions }].into();
    let response = client.ask(2, &DeleteRecordsRequest { topics, timeout_ms: 1000 });
    assert_eq!(response.decode::<DeleteRecordsResponse<'_>>().topics.len(), 1);
    let news = ask(&mut client, &session_request((id, 1), &[], &[]));
    let partitions: Vec<_> =
        news.partitions.iter().map(|result| (result.partition, result.log_start, result.records.len())).collect();
    assert_eq!(partitions, [(1, 1, 0)]);
    assert_eq!(ask(&mut client, &session_request((id, 2), &[], &[])).partitions, []);
}

#[test]
fn an_error_is_part_of_every_response_until_it_is_resolved() {
    let dir = directory();
    let broker = broker_with(&dir, 2, &[("orders", 2)]);
    let mut native = Client::connect(broker.addresses().native);
    let mut client = KafkaClient::connect(&broker);
    let unknown = KafkaError::UNKNOWN_TOPIC_OR_PARTITION;
    let partitions = [("orders", 0, 0), ("orders", 2, 0), ("later", 0, 0), ("orders", 1, 7)];
    let first = ask(&mut client, &session_request((0, NEW), &partitions, &[]));
    let out_of_range = (1, KafkaError::OFFSET_OUT_OF_RANGE);
    assert_eq!(first.errors(), [(0, KafkaError::NONE), (2, unknown), (0, unknown), out_of_range]);
    let next = |client: &mut KafkaClient, epoch, partitions: &[(&'static str, i32, i64)]| {
        // The fetch responds at once if it has an error to report.
        ask(
            client,
            &FetchRequest { max_wait_ms: LONG_MS, ..session_request((first.session_id, epoch), partitions, &[]) },
        )
    };
    client.stream.set_read_timeout(Some(PATIENCE)).expect("a timeout can be set");
    assert_eq!(next(&mut client, 1, &[]).errors(), [(2, unknown), (0, unknown), out_of_range]);
    native.created("later", 1, &[]);
    let found = next(&mut client, 2, &[("orders", 1, 0)]);
    assert_eq!(found.errors(), [(2, unknown), (0, KafkaError::NONE), (1, KafkaError::NONE)], "both went away");
    // After the deletion of a topic the session reports it as unknown. If a topic with the same name is created, the
    // session reads that one.
    client.produce("orders", 0, &batch(Codec::None, &["of the first"]));
    assert_eq!(next(&mut client, 3, &[("orders", 0, 1)]).errors(), [(0, KafkaError::NONE), (2, unknown)]);
    assert!(native.delete("orders").error.is_none());
    assert_eq!(next(&mut client, 4, &[]).errors(), [(0, unknown), (2, unknown), (1, unknown)]);
    native.created("orders", 3, &[]);
    client.produce("orders", 2, &batch(Codec::None, &["of the second"]));
    let again = next(&mut client, 5, &[]);
    assert_eq!(again.errors(), [(0, KafkaError::OFFSET_OUT_OF_RANGE), (2, KafkaError::NONE), (1, KafkaError::NONE)]);
    assert_eq!(again.with_records(), [("orders", 2)]);
}

/// Returns a fetch by topic id for partition 0, from offset 0.
fn by_id(session: (i32, i32), topic_id: TopicId) -> FetchRequest<'static> {
    let topic = FetchTopic { topic_id, ..fetch_request("", 0, 0, 0).topics.iter().next().expect("one topic") };
    let (session_id, session_epoch) = session;
    FetchRequest { session_id, session_epoch, topics: [topic].into(), ..fetch_request("", 0, 0, 0) }
}

#[test]
fn a_fetch_by_id_never_reads_another_topic_of_the_same_name() {
    let dir = directory();
    let broker = start(dir.path(), 2);
    let mut native = Client::connect(broker.addresses().native);
    let mut client = KafkaClient::connect(&broker);
    let old = native.created("orders", 1, &[]);
    client.produce("orders", 0, &batch(Codec::None, &["of the first"]));
    let ask = |client: &mut KafkaClient, version, request: &FetchRequest<'_>| {
        let response = client.ask(version, request);
        let fetched = fetched(&response);
        let ids: Vec<TopicId> =
            response.decode::<FetchResponse<'_>>().responses.iter().map(|topic| topic.topic_id).collect();
        (fetched, ids)
    };
    let versions = FIRST_WITH_IDS..=*ApiKey::Fetch.api().offered.as_ref().expect("offered").end();
    for version in versions.clone() {
        let (found, ids) = ask(&mut client, version, &by_id((0, FINAL), old));
        assert_eq!((found.errors(), ids), (vec![(0, KafkaError::NONE)], vec![old]), "version {version}");
        assert_eq!(as_sent(&found.partitions[0].records), as_sent(&batch(Codec::None, &["of the first"])));
    }
    let (opened, _) = ask(&mut client, FIRST_WITH_IDS, &by_id((0, NEW), old));
    assert!(native.delete("orders").error.is_none());
    let new = native.created("orders", 1, &[]);
    client.produce("orders", 0, &batch(Codec::None, &["of the second"]));
    for version in versions {
        let (found, _) = ask(&mut client, version, &by_id((0, FINAL), old));
        assert_eq!(found.errors(), [(0, KafkaError::UNKNOWN_TOPIC_ID)], "version {version}");
        assert!(found.partitions[0].records.is_empty());
    }
    let rest = FetchRequest { topics: Array::EMPTY, ..by_id((opened.session_id, 1), old) };
    let (found, ids) = ask(&mut client, FIRST_WITH_IDS, &rest);
    assert_eq!((found.errors(), ids), (vec![(0, KafkaError::UNKNOWN_TOPIC_ID)], vec![old]), "in a session too");
    let by_name = FetchRequest { topics: Array::EMPTY, ..by_id((opened.session_id, 2), old) };
    assert_eq!(ask(&mut client, VERSION, &by_name).0, refusal(KafkaError::FETCH_SESSION_TOPIC_ID_ERROR));
    let (found, _) = ask(&mut client, FIRST_WITH_IDS, &by_id((opened.session_id, 2), new));
    assert_eq!(found.errors().len(), 2, "the session goes on, with both topics");
    assert_eq!(as_sent(&found.partitions[1].records), as_sent(&batch(Codec::None, &["of the second"])));
}

#[test]
fn a_topic_that_is_deleted_ends_a_long_poll_for_it() {
    let dir = directory();
    let broker = broker_with(&dir, 2, &[("orders", 1), ("lines", 1)]);
    let mut native = Client::connect(broker.addresses().native);
    let mut client = KafkaClient::connect(&broker);
    client.stream.set_read_timeout(Some(PATIENCE)).expect("a timeout can be set");
    let id = opened(&mut client, &[("orders", 0, 0), ("lines", 0, 0)]);
    client.send(VERSION, &FetchRequest { max_wait_ms: LONG_MS, ..session_request((id, 1), &[], &[]) });
    assert!(native.delete("lines").error.is_none());
    let woken = fetched(&client.receive(ApiKey::Fetch, VERSION));
    assert_eq!(woken.errors(), [(0, KafkaError::UNKNOWN_TOPIC_OR_PARTITION)]);
    assert_eq!(woken.partitions[0].topic, "lines");
}

#[test]
fn a_session_that_needs_too_much_memory_is_not_opened_or_is_closed() {
    let dir = directory();
    let broker = broker_with(&dir, 1, &[("orders", 1)]);
    let mut client = KafkaClient::connect(&broker);
    // Names of unknown topics take memory as well.
    let names: Vec<String> = (0..10_000).map(|number| format!("{number:0>200}")).collect();
    let to_partition = || [FetchPartition::default()].into();
    let topic = |name| FetchTopic { topic: name, partitions: to_partition(), ..FetchTopic::default() };
    let all = |session_id, session_epoch| FetchRequest {
        session_id,
        session_epoch,
        topics: names.iter().map(|name| topic(name)).collect(),
        ..fetch_request("", 0, 0, 0)
    };
    let response = ask(&mut client, &all(0, NEW));
    assert_eq!((response.error, response.session_id, response.partitions.len()), (KafkaError::NONE, 0, 10_000));
    let id = opened(&mut client, &[("orders", 0, 0)]);
    assert_eq!(ask(&mut client, &all(id, 1)), refusal(KafkaError::FETCH_SESSION_ID_NOT_FOUND));
    assert_eq!(ask(&mut client, &session_request((id, 2), &[], &[])).error, KafkaError::FETCH_SESSION_ID_NOT_FOUND);
    // The memory of a session is released at its end. The test checks this with repeated sessions on one connection,
    // and with one connection after the other.
    for _ in 0..10 {
        let mut client = KafkaClient::connect(&broker);
        let some = FetchRequest { topics: names[..2000].iter().map(|name| topic(name)).collect(), ..all(0, NEW) };
        assert!((0..1000).any(|_| ask(&mut client, &some).session_id > 0), "the one before has ended");
        assert!(ask(&mut client, &some).session_id > 0, "the next one takes its place");
    }
}

/// Returns a request whose frame is nearly as large as the memory that one shard has for large bodies.
fn large_frame<'a>(version: i16, request: &impl Message<'a>) -> Vec<u8> {
    let mut frame = Vec::new();
    append_request(&mut frame, version, 1, Some("test"), request).expect("the version carries it");
    // Bytes after the end of a message are ignored.
    frame.resize(33 << 19, 0);
    let length = i32::try_from(frame.len() - 4).expect("a frame");
    frame[..4].copy_from_slice(&length.to_be_bytes());
    frame
}

/// Sends a fetch with a large frame, which waits for records. Then sends a batch on another connection, for which there
/// is no memory beside the large frame.
fn beside_a_large_frame(broker: &RunningBroker, poller: &mut KafkaClient, request: FetchRequest<'_>) -> KafkaClient {
    let fetches = || Node::of(broker).shard_total("requests.fetch");
    let before = fetches();
    poller
        .stream
        .write_all(&large_frame(VERSION, &FetchRequest { max_wait_ms: LONG_MS, ..request }))
        .expect("the broker reads");
    while fetches() == before {}
    let producer = KafkaClient::connect(broker);
    producer.stream.set_read_timeout(Some(PATIENCE)).expect("a timeout can be set");
    let value = "x".repeat(1_000_000);
    let frame = large_frame(8, &produce_request("lines", 0, &batch(Codec::None, &[&value]), -1));
    producer.stream.set_write_timeout(Some(PATIENCE)).expect("a timeout can be set");
    let mut stream = producer.stream.try_clone().expect("a handle");
    // The broker reads the batch only once there is memory for it.
    std::thread::spawn(move || stream.write_all(&frame));
    producer
}

#[test]
fn a_long_poll_holds_the_memory_of_its_frame_outside_of_a_session_only() {
    let dir = directory();
    let broker = broker_with(&dir, 1, &[("orders", 1), ("lines", 1)]);
    let mut poller = KafkaClient::connect(&broker);
    let mut other = KafkaClient::connect(&broker);
    let outside = fetch_request("orders", 0, 0, 0);
    let mut producer = beside_a_large_frame(&broker, &mut poller, outside);
    for _ in 0..20 {
        assert!(other.produce("lines", 0, &batch(Codec::None, &["small"])).error_code.is_none());
    }
    producer.stream.set_nonblocking(true).expect("it can be set");
    let early = producer.stream.peek(&mut [0]).expect_err("the batch waits for the memory of the frame");
    assert_eq!(early.kind(), std::io::ErrorKind::WouldBlock);
    producer.stream.set_nonblocking(false).expect("it can be set");
    other.produce("orders", 0, &batch(Codec::None, &["wakes it"]));
    assert!(!fetch_result(&poller.receive(ApiKey::Fetch, VERSION)).1.is_empty());
    assert!(produce_result(&producer.receive(ApiKey::Produce, 8)).error_code.is_none());

    let within = session_request((0, NEW), &[("orders", 0, 1)], &[]);
    let mut producer = beside_a_large_frame(&broker, &mut poller, within);
    assert!(produce_result(&producer.receive(ApiKey::Produce, 8)).error_code.is_none(), "it waits for nobody");
    other.produce("orders", 0, &batch(Codec::None, &["wakes it"]));
    let woken = fetched(&poller.receive(ApiKey::Fetch, VERSION));
    assert!(woken.session_id > 0 && woken.with_records() == [("orders", 0)]);
    broker.stop().expect("a clean stop");
}
