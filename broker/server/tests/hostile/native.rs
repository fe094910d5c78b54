//! Tests the native port with clients that are idle, slow or too numerous, or that never read their responses. They
//! must use few resources and not delay other clients, and the broker must eventually disconnect them.

use std::io::Write;
use std::net::{SocketAddr, TcpStream};

use ouzel_broker::{BrokerConfig, ClientLimits, RunningBroker};
use ouzel_protocol::native::{Api, FRAME_HEADER_BYTES, FetchRequest, request_frame};
use ouzel_protocol::{CorrelationId, ErrorCode, TopicId, counters};

use crate::support::http::Node;
use crate::support::{Client, batch, config, directory, ends, fetch_one, raw, values};

const MIB: usize = 1024 * 1024;
/// A timeout that no test reaches.
const NEVER_MS: u64 = 3_600_000;
/// A timeout that a test waits for.
const SOON_MS: u64 = 100;

fn patient() -> ClientLimits {
    ClientLimits { hello_ms: NEVER_MS, idle_ms: NEVER_MS, wait_ms: NEVER_MS, ..ClientLimits::default() }
}

/// Starts a broker with these limits, one shard and 64 MiB of memory.
fn start(dir: &std::path::Path, clients: ClientLimits) -> RunningBroker {
    crate::support::try_start(BrokerConfig { clients, ..config(dir, 1) }).expect("the broker starts")
}

/// Returns the first `sent` bytes of a produce request with a body of `bytes` bytes.
fn part_of_a_frame(bytes: usize, sent: usize) -> Vec<u8> {
    let mut frame = request_frame(Api::Produce, CorrelationId(9), |out| out.resize(out.len() + bytes, 0));
    frame.truncate(sent);
    frame
}

/// Opens connections that have sent a hello and a part of a large frame.
fn stalled(address: SocketAddr, count: usize, sent: usize) -> Vec<Client> {
    let part = part_of_a_frame(8 * MIB, sent);
    let connect = |_| {
        let mut client = Client::connect(address);
        // The broker may close the connection before everything is written.
        let _ = client.stream().write_all(&part);
        client
    };
    (0..count).map(connect).collect()
}

/// Creates a topic with `count` batches of about 100 KiB.
fn filled(client: &mut Client, count: usize) -> TopicId {
    let topic = client.created("orders", 1, &[]);
    let value = "x".repeat(100 * 1024);
    for _ in 0..count {
        client.produced(topic, 0, &[&value]);
    }
    topic
}

/// Connects and sends fetch requests for the whole topic, but reads no responses.
fn reads_nothing(address: SocketAddr, topic: TopicId, requests: usize) -> Client {
    let mut client = Client::connect(address);
    for _ in 0..requests {
        client.send_fetch(&fetch_one(topic, 0, 0, 0, 1));
    }
    client
}

#[test]
fn frames_that_stop_after_their_header_hold_up_no_honest_producer() {
    let dir = directory();
    let broker = start(dir.path(), patient());
    let address = broker.addresses().native;
    let mut honest = Client::connect(address);
    let topic = honest.created("orders", 1, &[]);
    // No timeout closes these connections. They must hold no memory at all.
    let _stalled = stalled(address, 100, FRAME_HEADER_BYTES);
    let large = "x".repeat(500 * 1024);
    assert_eq!(honest.produced(topic, 0, &["small"]), 0);
    assert_eq!(honest.produced(topic, 0, &[&large]), 1);
    broker.stop().expect("a clean stop");
}

#[test]
fn frames_that_stop_within_their_body_are_closed_when_others_need_the_memory() {
    let dir = directory();
    let broker = start(dir.path(), ClientLimits { shortage_ms: SOON_MS, ..patient() });
    let address = broker.addresses().native;
    let mut honest = Client::connect(address);
    let topic = honest.created("orders", 1, &[]);
    let mut stalled = stalled(address, 100, FRAME_HEADER_BYTES + 100 * 1024);
    assert_eq!(honest.produced(topic, 0, &["small"]), 0);
    assert!(ends(stalled[0].stream()), "the first holds memory that the others wait for");

    // A large request takes several writes. If this thread paused between them during the shortage, the broker would
    // rightly close the honest client too.
    drop(stalled);
    while connections(&broker) > 1 {}
    let large = "x".repeat(500 * 1024);
    assert_eq!(honest.produced(topic, 0, &[&large]), 1);
    broker.stop().expect("a clean stop");
}

/// Returns the number of open connections.
fn connections(broker: &RunningBroker) -> u64 {
    Node::of(broker).shard_total(counters::CONNECTIONS)
}

#[test]
fn connections_beyond_the_limit_are_closed_until_others_have_ended() {
    for (node, source) in [(2, usize::MAX), (100, 2)] {
        let dir = directory();
        let limits = ClientLimits { count_max: node, count_per_source_max: source, ..patient() };
        let broker = start(dir.path(), limits);
        let address = broker.addresses().native;
        let _first = Client::connect(address);
        let second = Client::connect(address);
        assert!(ends(&mut raw(address)), "a third is one too many");
        assert_eq!(connections(&broker), 2);
        drop(second);
        while connections(&broker) > 1 {}
        let _third = Client::connect(address);
        assert_eq!(connections(&broker), 2);
        broker.stop().expect("a clean stop");
    }
}

#[test]
fn a_frame_that_arrives_byte_by_byte_is_handled() {
    let dir = directory();
    let broker = start(dir.path(), patient());
    let mut client = Client::connect(broker.addresses().native);
    let topic = client.created("orders", 1, &[]);
    let stream: &TcpStream = client.stream();
    let mut stream = stream.try_clone().expect("a second handle");
    let batch = batch(&["slow"]);
    let request = ouzel_protocol::native::ProduceRequest {
        acks: -1,
        timeout_ms: 1000,
        timings: false,
        partitions: vec![ouzel_protocol::native::ProducePartition {
            topic_id: topic,
            partition: ouzel_protocol::PartitionIndex(0),
            batch: batch.into(),
        }],
    };
    for byte in request_frame(Api::Produce, CorrelationId(7), |out| request.encode(out)) {
        stream.write_all(&[byte]).expect("the broker reads");
    }
    assert_eq!(client.try_receive_produced(), Some(ErrorCode::None));
    broker.stop().expect("a clean stop");
}

/// An honest client must not pause for `SOON_MS`.
mod timed {
    use super::*;

    #[test]
    #[ignore = "timed: needs a quiet machine"]
    fn clients_that_read_no_responses_are_closed_and_delay_no_other_reader() {
        let dir = directory();
        let broker = start(dir.path(), ClientLimits { shortage_ms: SOON_MS, ..patient() });
        let address = broker.addresses().native;
        let mut honest = Client::connect(address);
        let topic = filled(&mut honest, 200);
        let _greedy: Vec<Client> = (0..20).map(|_| reads_nothing(address, topic, 60)).collect();
        assert_eq!(honest.read_all(topic, 0, 0).len(), 200);
        // Together the greedy clients ask for more memory than there is. Some of them hold memory that others wait for,
        // so they are closed.
        while connections(&broker) > 20 {}
        broker.stop().expect("a clean stop");
    }

    #[test]
    #[ignore = "timed: needs a quiet machine"]
    fn an_idle_connection_is_closed_and_a_long_poll_is_not() {
        let dir = directory();
        let broker = start(dir.path(), ClientLimits { idle_ms: SOON_MS, ..patient() });
        let address = broker.addresses().native;
        let topic = Client::connect(address).created("orders", 1, &[]);
        let mut poller = Client::connect(address);
        poller.send_fetch(&FetchRequest { max_wait_ms: 60_000, ..fetch_one(topic, 0, 0, 0, 1) });
        let mut idle = Client::connect(address);
        assert!(ends(idle.stream()));
        assert_eq!(Client::connect(address).produced(topic, 0, &["late"]), 0);
        assert_eq!(values(&poller.receive_fetch().partitions[0].records, 0), [(0, "late".to_owned())]);
        broker.stop().expect("a clean stop");
    }

    #[test]
    #[ignore = "timed: needs a quiet machine"]
    fn a_client_that_stops_before_the_hello_or_within_a_frame_is_closed() {
        let dir = directory();
        let broker = start(dir.path(), ClientLimits { hello_ms: SOON_MS, wait_ms: SOON_MS, ..patient() });
        let address = broker.addresses().native;
        assert!(ends(&mut raw(address)), "a client that says nothing");
        for (what, sent) in [
            ("within a header", 3),
            ("after a header", FRAME_HEADER_BYTES),
            ("within the beginning of a body", FRAME_HEADER_BYTES + 1),
            ("within the rest of a body", FRAME_HEADER_BYTES + 100 * 1024),
        ] {
            for mut client in stalled(address, 1, sent) {
                assert!(ends(client.stream()), "a client that stops {what}");
            }
        }
        broker.stop().expect("a clean stop");
    }

    #[test]
    #[ignore = "timed: needs a quiet machine"]
    fn a_client_that_reads_no_responses_is_closed_after_the_timeout() {
        let dir = directory();
        let broker = start(dir.path(), ClientLimits { wait_ms: SOON_MS, ..patient() });
        let address = broker.addresses().native;
        let topic = filled(&mut Client::connect(address), 100);
        let mut greedy = reads_nothing(address, topic, 60);
        while connections(&broker) > 0 {}
        assert!(ends(greedy.stream()));
        assert_eq!(Client::connect(address).read_all(topic, 0, 0).len(), 100);
        broker.stop().expect("a clean stop");
    }
}
