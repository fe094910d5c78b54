//! Tests hundreds of clients that all stall in the middle of a large request. Other clients must be served as usual,
//! and when memory runs short, the broker must disconnect all stalled clients together rather than a few at a time.

mod support;

use std::io::Write;
use std::net::TcpStream;
use std::time::{Duration, Instant};

use ouzel_broker::ClientLimits;
use ouzel_protocol::kafka::{ApiVersionsRequest, ApiVersionsResponse, KafkaError};
use ouzel_protocol::native::{Api, request_frame};
use ouzel_protocol::{Codec, CorrelationId, counters};
use support::Client;
use support::fixture::{Fixture, OWN_COUNT, TOPIC, patient};
use support::http::Node;
use support::kafka::batch;
use support::log;

const STALLED_COUNT: usize = 300;
/// Size of the request that each client announces. Two of them fit the memory of the broker.
const FRAME_BYTES: usize = 8 << 20;
/// A timeout that no test reaches.
const NEVER_MS: u64 = 3_600_000;
/// A timeout that a test waits for.
const SOON_MS: u64 = 100;

#[derive(Clone, Copy, Debug)]
enum Port {
    Kafka,
    Native,
}

/// Opens connections that have announced a large request and sent `body_bytes` of it.
fn stalled(fixture: &Fixture, port: Port, body_bytes: usize) -> Vec<TcpStream> {
    let announced = u32::try_from(FRAME_BYTES).expect("8 MiB").to_be_bytes();
    let of_kafka = [&announced[..], &vec![0; body_bytes]].concat();
    let mut of_native = request_frame(Api::Produce, CorrelationId(9), |out| out.resize(out.len() + FRAME_BYTES, 0));
    of_native.truncate(of_native.len() - FRAME_BYTES + body_bytes);
    let connect = |_| match port {
        Port::Kafka => {
            let mut stream = fixture.stranger();
            stream.write_all(&of_kafka).expect("the kernel takes this much");
            stream
        }
        Port::Native => {
            let mut client = Client::connect(fixture.broker.addresses().native);
            client.stream().write_all(&of_native).expect("the kernel takes this much");
            client.stream().try_clone().expect("a second handle")
        }
    };
    (0..STALLED_COUNT).map(connect).collect()
}

#[test]
fn other_clients_are_served_beside_stalled_requests_although_none_of_those_is_closed() {
    for port in [Port::Kafka, Port::Native] {
        for body_bytes in [1, 3_000, 100 * 1024] {
            let mut fixture = Fixture::start(ClientLimits { shortage_ms: NEVER_MS, hello_ms: NEVER_MS, ..patient() });
            let stalled = stalled(&fixture, port, body_bytes);
            let open = |fixture: &Fixture| Node::of(&fixture.broker).shard_total(counters::CONNECTIONS);
            let began = Instant::now();
            while open(&fixture) < STALLED_COUNT as u64 + OWN_COUNT {
                assert!(began.elapsed() < Duration::from_secs(60), "the broker accepts all of them");
            }
            for _ in 0..3 {
                fixture.serves();
            }
            let large = "x".repeat(900_000);
            let result = fixture.honest.produce(TOPIC, 0, &batch(Codec::None, &[&large]));
            assert_eq!(result.error_code, KafkaError::NONE, "a record of 900 kB beside {body_bytes} bytes on {port:?}");
            fixture.records += 1;
            let response = fixture.honest.ask(0, &ApiVersionsRequest::default());
            assert_eq!(response.decode::<ApiVersionsResponse<'_>>().error_code, KafkaError::NONE);
            assert_eq!(open(&fixture), STALLED_COUNT as u64 + OWN_COUNT, "all of them are still there");
            drop(stalled);
            fixture.ends();
        }
    }
}

/// The broker must be faster than one that closes the clients in pairs.
mod timed {
    use super::*;

    #[test]
    #[ignore = "timed: needs a quiet machine"]
    fn when_memory_is_short_stalled_requests_are_closed_together_and_the_log_says_so_in_a_few_lines() {
        let mut fixture = Fixture::start(ClientLimits { shortage_ms: SOON_MS, ..patient() });
        let began = Instant::now();
        let stalled = stalled(&fixture, Port::Kafka, 40 * 1024);
        // Some connections may stay open: once no other client waits for memory, the broker closes no more.
        while Node::of(&fixture.broker).shard_total(counters::CONNECTIONS) > OWN_COUNT + 20 {}
        // The time that the broker would need if it closed the clients in pairs, one pair after the other.
        let in_turn = Duration::from_millis(SOON_MS) * u32::try_from(STALLED_COUNT / 2).expect("a few");
        assert!(began.elapsed() < in_turn, "{:?}", began.elapsed());
        let warned =
            log::lines_with("sending a request too slowly").iter().filter(|line| line.contains("WARN")).count();
        assert!((1..=20).contains(&warned), "{warned} warnings about {STALLED_COUNT} connections");
        drop(stalled);
        fixture.serves();
        fixture.ends();
    }
}
