//! Tests the Kafka port with clients that speak another protocol, send malformed requests, stall, or never read their
//! responses. The broker either waits for them or closes the connection and logs why. In both cases, other clients must
//! not be delayed, and the memory must be released.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};
use std::time::{Duration, Instant};

use ouzel_broker::ClientLimits;
use ouzel_protocol::Codec;
use ouzel_protocol::CorrelationId;
use ouzel_protocol::kafka::sample::Sampler;
use ouzel_protocol::kafka::{
    ApiKey, ApiVersionsResponse, FetchRequest, KafkaError, Message, MetadataRequest, MetadataRequestTopic,
    MetadataResponse, Request, RequestHeader, append_request, decode_response_header,
};
use ouzel_protocol::native::{Api, FRAME_HEADER_BYTES, FrameHeader, HelloRequest, PROTOCOL_VERSION, request_frame};

use crate::support::fixture::{Fixture, TOPIC, patient};
use crate::support::kafka::{
    KafkaClient, batch, fetch_request, fetch_result, produce_request, produce_result, read_frame,
};
use crate::support::{ends, log};

const MIB: usize = 1024 * 1024;
/// A timeout that a test waits for.
const SOON_MS: u64 = 100;
/// Time limit for a step of a test. Only a failed test reaches it.
const PATIENCE: Duration = Duration::from_secs(60);

/// Sends bytes and, with `and_ends`, closes the sending side. Checks that the broker ends the connection without a
/// response and logs `why`.
fn is_refused(fixture: &Fixture, what: &str, sent: &[u8], and_ends: bool, why: &str) {
    let mut stream = fixture.stranger();
    let peer = log::name(&stream);
    // The broker may close the connection before it has read everything.
    let _ = stream.write_all(sent);
    if and_ends {
        let _ = stream.shutdown(Shutdown::Write);
    }
    let mut outcome = Vec::new();
    let read = stream.read_to_end(&mut outcome);
    assert!(read.is_ok() || read.is_err_and(|error| error.kind() == std::io::ErrorKind::ConnectionReset), "{what}");
    assert!(outcome.is_empty(), "{what}: got the response {outcome:?}");
    let lines = log::lines_about(peer);
    let says_why = |line: &str| line.contains("connection closed") && line.contains(why);
    assert!(lines.lines().any(says_why), "{what}: {lines:?} does not say {why:?}");
}

fn framed(bytes: &[u8]) -> Vec<u8> {
    [&u32::try_from(bytes.len()).expect("small").to_be_bytes()[..], bytes].concat()
}

/// Returns a frame with a random request of this API and version, and the position of the request's body.
fn sampled(api: ApiKey, version: i16, seed: u64) -> (Vec<u8>, usize) {
    let mut frame = vec![0; 4];
    RequestHeader { api, version, correlation_id: 7, client_id: Some("x") }.encode(&mut frame).expect("short");
    let body_at = frame.len();
    Request::sample(api, version, &mut Sampler::new(seed)).encode(version, &mut frame).expect("of this version");
    let length = u32::try_from(frame.len() - 4).expect("small");
    frame[..4].copy_from_slice(&length.to_be_bytes());
    (frame, body_at)
}

#[test]
fn wrong_lengths_end_their_connection() {
    let mut fixture = Fixture::start(patient());
    for (what, sent, and_ends, why) in [
        ("-1", &[0xff; 4][..], false, "negative length"),
        ("the least", &[0x80, 0, 0, 0, 0], false, "negative length"),
        ("0", &[0; 4], false, "expected 2 bytes, got 0"),
        ("2 GiB", &[0x7f, 0xff, 0xff, 0xff], false, "exceeds"),
        ("a byte more than any frame may have", &[0x06, 0x40, 0, 1], false, "exceeds"),
        ("a length that is cut", &[0, 0], true, "expected 4 bytes, got 2"),
        ("a body that does not come", &[0, 0, 0, 99], true, "expected 99 bytes, got 0"),
        ("a body that is cut", &[0, 0, 0, 99, 0, 18], true, "expected 99 bytes, got 2"),
        ("a large body that is cut", &[&[0, 16, 0, 0][..], &[0; 70_000]].concat(), true, "in the middle of a frame"),
        ("a header that is cut", &framed(&[0, 18, 0]), false, "malformed request header"),
        ("a client id that is not there", &framed(&[0, 18, 0, 0, 0, 0, 0, 1, 0x7f, 0xff]), false, "client_id"),
        ("a client id of -2", &framed(&[0, 18, 0, 0, 0, 0, 0, 1, 0xff, 0xfe]), false, "cannot be -2"),
        ("a client id that is no text", &framed(&[0, 18, 0, 0, 0, 0, 0, 1, 0, 1, 0xff]), false, "UTF-8"),
    ] {
        is_refused(&fixture, what, sent, and_ends, why);
        fixture.serves();
    }
    fixture.ends();
}

#[test]
fn unknown_apis_and_versions_end_their_connection() {
    let fixture = Fixture::start(patient());
    let request = |key: i16, version: i16| {
        framed(&[&key.to_be_bytes()[..], &version.to_be_bytes(), &[0, 0, 0, 1, 255, 255], &[0; 32]].concat())
    };
    for key in [-1, 4, 5, 6, 7, 52, 56, 9999, i16::MAX, i16::MIN] {
        is_refused(&fixture, &format!("api {key}"), &request(key, 0), false, &format!("unknown api key {key}"));
    }
    for &api in ApiKey::ALL.iter().filter(|api| **api != ApiKey::ApiVersions) {
        let versions =
            api.api().offered.clone().map_or(vec![0], |offered| vec![offered.start() - 1, offered.end() + 1]);
        for version in versions.into_iter().chain([-2, i16::MAX, i16::MIN]) {
            let why = format!("{api:?} version {version} is not supported");
            is_refused(&fixture, &why, &request(api.to_wire(), version), false, &why);
        }
    }
    fixture.ends();
}

#[test]
fn an_unknown_version_of_api_versions_gets_the_list_of_versions() {
    let fixture = Fixture::start(patient());
    let mut stream = fixture.stranger();
    for version in [6_i16, 99, i16::MAX, -1, i16::MIN] {
        let body = [&[0, 18][..], &version.to_be_bytes(), &[0, 0, 0, 9, 255, 255], &[0xaa; 9]].concat();
        stream.write_all(&framed(&body)).expect("the broker reads");
        let frame = read_frame(&mut stream);
        let (correlation_id, body) = decode_response_header(ApiKey::ApiVersions, 0, &frame).expect("a header");
        let response = ApiVersionsResponse::decode(body, 0).expect("a response of version 0");
        assert_eq!((correlation_id, response.error_code), (9, KafkaError::UNSUPPORTED_VERSION));
        assert!(response.api_keys.iter().any(|api| api.api_key == 18 && api.max_version == 5));
    }
    drop(stream);
    fixture.ends();
}

#[test]
#[ignore = "slow: a long search"]
fn a_truncated_request_ends_its_connection_and_changes_nothing() {
    let mut fixture = Fixture::start(patient());
    for (api, offered) in ApiKey::offered() {
        for version in offered {
            let (frame, body_at) = sampled(api, version, 40 + u64::from(version.unsigned_abs()));
            let body_bytes = frame.len() - body_at;
            // Long requests are cut at about 300 places.
            for cut in (0..body_bytes).step_by(1 + body_bytes / 300) {
                let mut short = frame[..body_at + cut].to_vec();
                let length = u32::try_from(short.len() - 4).expect("small");
                short[..4].copy_from_slice(&length.to_be_bytes());
                is_refused(&fixture, &format!("{api:?} {version} cut at {cut}"), &short, false, "malformed");
            }
        }
    }
    fixture.recovers();
    // No part of a request has created, changed or deleted anything.
    let everything = MetadataRequest { topics: None, ..MetadataRequest::default() };
    let response = fixture.honest.ask(9, &everything);
    let names: Vec<_> = response.decode::<MetadataResponse<'_>>().topics.iter().map(|topic| topic.name).collect();
    assert_eq!(names, [Some(TOPIC)]);
    fixture.ends();
}

#[test]
fn wrong_counts_end_their_connection_before_memory_is_allocated() {
    let fixture = Fixture::start(patient());
    let with = |api: ApiKey, version: i16, body: &[u8]| {
        let mut frame = Vec::new();
        RequestHeader { api, version, correlation_id: 7, client_id: None }.encode(&mut frame).expect("short");
        frame.extend_from_slice(body);
        framed(&frame)
    };
    let fixed = 0x7fff_ffff_u32.to_be_bytes();
    let varint = [0xff, 0xff, 0xff, 0xff, 0x0f];
    let acks = [0xff, 0xff, 0, 0, 0, 1];
    let cases = [
        ("topics", with(ApiKey::Metadata, 1, &fixed)),
        ("topics, flexible", with(ApiKey::Metadata, 9, &varint)),
        ("a count that fits its cap", with(ApiKey::Metadata, 1, &200_000_u32.to_be_bytes())),
        ("topics of a produce", with(ApiKey::Produce, 8, &[&[0xff, 0xff][..], &acks, &fixed].concat())),
        ("topics of a produce, flexible", with(ApiKey::Produce, 9, &[&[0][..], &acks, &varint].concat())),
        ("a varint of more than 32 bits", with(ApiKey::Metadata, 9, &[0xff, 0xff, 0xff, 0xff, 0x1f])),
        ("a varint without an end", with(ApiKey::Metadata, 9, &[0xff; 64])),
        ("topics to create", with(ApiKey::CreateTopics, 5, &varint)),
        ("resources", with(ApiKey::DescribeConfigs, 1, &fixed)),
        ("tagged fields", with(ApiKey::Metadata, 9, &[&[1, 0, 0, 0][..], &varint].concat())),
        ("a tagged field", with(ApiKey::Metadata, 9, &[&[1, 0, 0, 0, 1, 7][..], &varint].concat())),
        ("tagged fields of the header", framed(&[&[0, 3, 0, 9, 0, 0, 0, 1, 255, 255][..], &varint].concat())),
    ];
    for (what, sent) in cases {
        is_refused(&fixture, what, &sent, false, "malformed");
    }
    fixture.ends();
}

#[test]
fn unknown_tagged_fields_are_ignored_up_to_the_limit_of_rows() {
    let mut fixture = Fixture::start(patient());
    let with = |tags: &[u8]| {
        let mut frame = Vec::new();
        let header = RequestHeader { api: ApiKey::Metadata, version: 9, correlation_id: 7, client_id: None };
        header.encode(&mut frame).expect("short");
        // No topics, and three flags.
        frame.extend_from_slice(&[1, 0, 0, 0]);
        frame.extend_from_slice(tags);
        framed(&frame)
    };
    let large = [&[1, 9, 0x80, 0x80, 0x40][..], &vec![0xee; MIB]].concat();
    let many = [&[0x80, 0x80, 0x18][..], &[7, 0].repeat(384 * 1024)].concat();
    for tags in [large, many] {
        let mut stream = fixture.stranger();
        stream.write_all(&with(&tags)).expect("the broker reads");
        assert_eq!(read_frame(&mut stream)[..4], [0, 0, 0, 7]);
        drop(stream);
        fixture.recovers();
    }

    let too_many = [&[0x81, 0x80, 0x18][..], &[7, 0].repeat(384 * 1024 + 1)].concat();
    let mut stream = fixture.stranger();
    stream.write_all(&with(&too_many)).expect("the broker reads");
    assert!(ends(&mut stream));
    fixture.ends();
}

#[test]
fn a_topic_that_is_listed_a_hundred_thousand_times_is_described_once() {
    let mut fixture = Fixture::start(patient());
    // The description of two thousand partitions takes some 40 kB, so a hundred thousand of them would take 4 GB.
    fixture.witness.created("wide", 2_000, &[]);
    for version in [0, 9] {
        let wide = MetadataRequestTopic { name: Some("wide"), ..MetadataRequestTopic::default() };
        let topics = Some((0..100_000).map(|_| wide.clone()).collect());
        let response = fixture.honest.ask(version, &MetadataRequest { topics, ..MetadataRequest::default() });
        let topics: Vec<usize> =
            response.decode::<MetadataResponse<'_>>().topics.iter().map(|topic| topic.partitions.len()).collect();
        assert_eq!(topics, [2_000]);
    }
    assert_eq!(fixture.witness.metadata(Some(&vec!["wide"; 100_000])).topics.len(), 1);
    fixture.ends();
}

#[test]
fn a_native_hello_is_recognised_wherever_it_is_split() {
    let fixture = Fixture::start(patient());
    let hello =
        HelloRequest { version_min: PROTOCOL_VERSION, version_max: PROTOCOL_VERSION, features: 0, client: "x".into() };
    let frame = request_frame(Api::Hello, CorrelationId(1), |body| hello.encode(body));
    for at in 1..FRAME_HEADER_BYTES {
        let mut stream = fixture.stranger();
        stream.set_nodelay(true).expect("a socket");
        stream.write_all(&frame[..at]).expect("open");
        // After a round trip of another client, the broker has probably received the first part alone.
        KafkaClient::connect(&fixture.broker).ask(1, &MetadataRequest::default());
        stream.write_all(&frame[at..]).expect("open");
        let mut header = [0; FRAME_HEADER_BYTES];
        stream.read_exact(&mut header).unwrap_or_else(|error| panic!("split at {at}: {error}"));
        assert!(FrameHeader::parse(&header).is_ok_and(|header| header.error.is_none()), "split at {at}");
    }
}

#[test]
fn other_protocols_end_their_connection() {
    let mut fixture = Fixture::start(patient());
    let hello = [0x16, 0x03, 0x01, 0x02, 0x00, 0x01, 0x00, 0x01, 0xfc, 0x03, 0x03];
    is_refused(&fixture, "HTTP", b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n", false, "exceeds");
    is_refused(&fixture, "TLS", &[&hello[..], &[0x5a; 600]].concat(), false, "the client is using TLS");
    is_refused(&fixture, "SSH", b"SSH-2.0-OpenSSH_9.6\r\n", false, "exceeds");
    is_refused(&fixture, "a native fetch", &[28, 0, 0, 0, 4, 0, 1, 0, 0, 0, 0, 0, 0, 0, 0, 0], false, "exceeds");
    let mut noise = Sampler::new(1);
    for round in 0..200 {
        let bytes: Vec<u8> = (0..noise.below(400)).map(|_| noise.draw() as u8).collect();
        let mut stream = fixture.stranger();
        let _ = stream.write_all(&bytes);
        let _ = stream.shutdown(Shutdown::Write);
        assert!(ends(&mut stream), "noise {round}");
    }
    fixture.serves();
    fixture.ends();
}

#[test]
fn a_frame_that_arrives_byte_by_byte_is_handled_and_delays_no_other_client() {
    let mut fixture = Fixture::start(patient());
    let batch = batch(Codec::None, &["slow"]);
    let mut frame = Vec::new();
    append_request(&mut frame, 8, 7, None, &produce_request("slow", 0, &batch, -1)).expect("it fits");
    fixture.honest.create("slow");
    let mut slow: Vec<KafkaClient> = (0..50).map(|_| KafkaClient::connect(&fixture.broker)).collect();
    for byte in &frame {
        for client in &mut slow {
            client.stream.write_all(&[*byte]).expect("the broker reads");
        }
        fixture.serves();
    }
    let mut offsets: Vec<i64> =
        slow.iter_mut().map(|client| produce_result(&client.receive(ApiKey::Produce, 8)).base_offset).collect();
    offsets.sort_unstable();
    assert_eq!(offsets, (0..50).collect::<Vec<_>>());
    drop(slow);
    fixture.ends();
}

#[test]
fn a_client_that_stops_within_a_frame_is_closed_after_the_timeout() {
    let mut fixture = Fixture::start(ClientLimits { wait_ms: SOON_MS, ..patient() });
    for (what, sent) in [
        ("within a length", &[0, 0][..]),
        ("after a length", &[0, 0, 1, 0]),
        ("within a header", &[0, 0, 1, 0, 0, 3]),
        ("within a large body", &[&[0, 16, 0, 0][..], &[0; 100_000]].concat()),
    ] {
        let mut stream = fixture.stranger();
        let peer = log::name(&stream);
        stream.write_all(sent).expect("the broker reads this much");
        assert!(ends(&mut stream), "a peer that stops {what}");
        let line = log::lines_about(peer);
        assert!(line.contains("sent only part of a request"), "{what}: {line:?}");
    }
    fixture.serves();
    fixture.ends();
}

#[test]
fn frames_that_stop_within_their_body_are_closed_when_others_need_the_memory() {
    if log::ran_in_own_process("kafka::frames_that_stop_within_their_body_are_closed_when_others_need_the_memory") {
        return;
    }
    let mut fixture = Fixture::start(ClientLimits { shortage_ms: SOON_MS, hello_ms: 3_600_000, ..patient() });
    let part = [&[0, 0x40, 0, 0][..], &[0; 100 * 1024]].concat();
    let stalled: Vec<TcpStream> = (0..100)
        .map(|_| {
            let mut stream = fixture.stranger();
            let _ = stream.write_all(&part);
            stream
        })
        .collect();
    let limit = Instant::now() + PATIENCE;
    while log::lines_with("sending a request too slowly").is_empty() {
        assert!(Instant::now() < limit, "they keep memory that others wait for");
        fixture.serves();
    }

    // A large request takes several writes. If this thread paused between them during the shortage, the broker would
    // rightly close the honest client too.
    drop(stalled);
    fixture.recovers();
    let large = "x".repeat(500 * 1024);
    let result = fixture.honest.produce(TOPIC, 0, &batch(Codec::None, &[&large]));
    assert_eq!(result.error_code, KafkaError::NONE);
    fixture.records += 1;
    fixture.ends();
}

/// An honest client must not pause for `SOON_MS`.
mod timed {
    use super::*;

    #[test]
    #[ignore = "timed: needs a quiet machine"]
    fn clients_that_send_ten_thousand_requests_and_read_nothing_delay_no_other_client() {
        let mut fixture = Fixture::start(ClientLimits { shortage_ms: SOON_MS, ..patient() });
        let value = "x".repeat(100 * 1024);
        fixture.honest.create("large");
        for offset in 0..100 {
            assert_eq!(fixture.honest.produce("large", 0, &batch(Codec::None, &[&value])).base_offset, offset);
        }
        let mut request = Vec::new();
        append_request(&mut request, 11, 7, None, &fetch_request("large", 0, 0, 0)).expect("it fits");
        let mut everything = Vec::new();
        append_request(&mut everything, 9, 8, None, &MetadataRequest { topics: None, ..MetadataRequest::default() })
            .expect("it fits");
        for request in [request, everything] {
            let mut greedy: Vec<TcpStream> = (0..20).map(|_| fixture.stranger()).collect();
            std::thread::scope(|scope| {
                for mut stream in &greedy {
                    let request = &request;
                    scope.spawn(move || {
                        // Writing fails once the broker has closed the connection, or the test has. Before that it may
                        // block.
                        for _ in 0..10_000 {
                            if stream.write_all(request).is_err() {
                                break;
                            }
                        }
                    });
                }
                for _ in 0..20 {
                    fixture.serves();
                    let (result, records) = fixture.honest.fetch("large", 0, 50);
                    assert_eq!(result.error_code, KafkaError::NONE);
                    assert!(records.len() > value.len());
                }
                greedy.iter().for_each(|stream| drop(stream.shutdown(Shutdown::Both)));
            });
            greedy.clear();
            fixture.recovers();
        }
        fixture.ends();
    }

    #[test]
    #[ignore = "timed: needs a quiet machine"]
    fn a_client_that_reads_no_responses_is_closed_after_the_timeout_and_a_long_poll_is_not() {
        let mut fixture = Fixture::start(ClientLimits { wait_ms: SOON_MS, ..patient() });
        let value = "x".repeat(500 * 1024);
        fixture.honest.create("large");
        for offset in 0..20 {
            assert_eq!(fixture.honest.produce("large", 0, &batch(Codec::None, &[&value])).base_offset, offset);
        }
        let mut poller = KafkaClient::connect(&fixture.broker);
        poller.send(11, &fetch_request("large", 0, 20, 60_000));
        let mut greedy = KafkaClient::connect(&fixture.broker);
        let peer = log::name(&greedy.stream);
        for _ in 0..60 {
            greedy.send(11, &FetchRequest { max_bytes: 8 << 20, ..fetch_request("large", 0, 0, 0) });
        }
        let limit = Instant::now() + PATIENCE;
        // The broker closes the client when its own timeout ends. If memory is short, it may do so earlier, because
        // others wait for the memory.
        while !["is not reading its responses", "reading responses too slowly"]
            .iter()
            .any(|why| log::lines_about(peer).contains(why))
        {
            assert!(Instant::now() < limit, "it keeps its responses waiting: {:?}", log::lines_about(peer));
            fixture.serves();
        }
        assert!(ends(&mut greedy.stream));
        assert_eq!(fixture.honest.produce("large", 0, &batch(Codec::None, &["late"])).base_offset, 20);
        assert!(!fetch_result(&poller.receive(ApiKey::Fetch, 11)).1.is_empty());
        drop((poller, greedy));
        fixture.ends();
    }
}
