//! Tests the limit on the memory of a single request. Every API must reject a request that exceeds it, while large
//! requests that stay below it must still succeed.

use std::io::Write;
use std::net::SocketAddr;

use ouzel_broker::{BrokerConfig, RunningBroker};
use ouzel_protocol::kafka::sample::{Flood, Sampler};
use ouzel_protocol::kafka::*;
use ouzel_protocol::native::{self, Api};
use ouzel_protocol::{ErrorCode, TopicId};
use tempfile::TempDir;

use crate::support::kafka::{KafkaClient, address, read_frame};
use crate::support::{Client, config, directory, fetch_one, try_start};

/// More bytes of strings than a request may have on a shard with the least memory.
const TEXT_BYTES: u32 = 1800 * 1024;

/// Starts a broker whose shards have the least memory.
fn start(shards: u16) -> (RunningBroker, TempDir) {
    let directory = directory();
    let config = BrokerConfig {
        kafka: Some(SocketAddr::from(([127, 0, 0, 1], 0))),
        memory_bytes_max: u64::from(shards) * BrokerConfig::MEMORY_BYTES_MIN,
        ..config(directory.path(), shards)
    };
    (try_start(config).expect("the broker starts"), directory)
}

/// Returns the body of a request that needs too much memory, or `None` if this version has no rows.
fn too_heavy(api: ApiKey, version: i16, letters: &'static str) -> Option<Vec<u8>> {
    let with_long_names = [16, 22, 32, 44, 64, 96].map(|count| ([count, 1, 1], letters.len()));
    let plans = with_long_names.into_iter().chain([([1, 30_000, 0], 1), ([4000, 0, 0], 1)]);
    plans.flat_map(|plan| (0..3).map(move |seed| (plan, seed))).find_map(|((counts, text_bytes), seed)| {
        let mut sampler = Sampler::flooding(seed, Flood { counts, letters, text_bytes, integer: 1 });
        let mut body = Vec::new();
        Request::sample(api, version, &mut sampler).encode(version, &mut body).expect("drawn for this version");
        let weight = weigh_request(api, version, &body).ok()?;
        (weight.text_bytes > TEXT_BYTES || weight.inner_rows >= 30_000 || weight.outer_rows >= 4000).then_some(body)
    })
}

#[test]
fn every_version_of_every_api_refuses_a_request_that_needs_too_much_memory() {
    let (broker, _directory) = start(1);
    let mut client = KafkaClient::connect(&broker);
    let letters = "x".repeat(32_000).leak();
    let mut refused_count = 0;
    for (api, version) in ApiKey::offered().flat_map(|(api, versions)| versions.map(move |version| (api, version))) {
        let Some(body) = too_heavy(api, version, letters) else { continue };
        let mut header = Vec::new();
        RequestHeader { api, version, correlation_id: 1, client_id: None }.encode(&mut header).expect("a header");
        let length = u32::try_from(header.len() + body.len()).expect("a few megabytes").to_be_bytes();
        client.stream.write_all(&[&length[..], &header, &body].concat()).expect("the broker reads");
        let frame = read_frame(&mut client.stream);
        let (_, body) = decode_response_header(api, version, &frame).expect("a header");
        let response = format!("{:?}", Response::decode(api, version, body).expect("a response"));
        assert!(response.contains(&format!("{:?}", KafkaError::POLICY_VIOLATION)), "{api:?} {version}");
        refused_count += 1;
    }
    assert!(refused_count > 140, "{refused_count} versions have rows");
    broker.stop().expect("a clean stop");
}

#[test]
fn native_requests_that_need_too_much_memory_are_refused() {
    let (broker, _directory) = start(1);
    let mut client = Client::connect(broker.addresses().native);
    let one = fetch_one(TopicId(1), 0, 0, 0, 0);
    client.send_fetch(&native::FetchRequest { partitions: vec![one.partitions[0]; 20_000], ..one });
    client.send_produce(1, &vec![(TopicId(1), 0, &[][..]); 20_000]);
    let names = native::MetadataRequest { topics: Some(vec![String::new(); 100_000]) };
    client.send(Api::Metadata, |out| names.encode(out));
    for _ in 0..3 {
        let (header, body) = client.receive();
        assert_eq!(header.error, ErrorCode::PolicyViolation, "{:?}", header.api);
        assert!(String::from_utf8_lossy(&body).contains("memory.bytes.max"));
    }
    broker.stop().expect("a clean stop");
}

#[test]
fn the_limit_of_a_request_follows_from_the_memory_of_the_node_and_not_from_that_of_a_shard() {
    let (broker, _directory) = start(4);
    KafkaClient::connect(&broker).create("orders");
    // Each request needs twice the work memory of a shard, so they are handled one after the other.
    let partitions = vec![ListOffsetsPartition { timestamp: -1, ..Default::default() }; 26_000];
    let topic = ListOffsetsTopic { name: "orders", partitions: partitions.into() };
    let request = ListOffsetsRequest { topics: [topic].into(), ..Default::default() };
    let address = address(&broker);
    std::thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| {
                let response = KafkaClient::connect_to(address).ask(5, &request);
                let topic = response.decode::<ListOffsetsResponse<'_>>().topics.iter().next().expect("one topic");
                assert_eq!(topic.partitions.iter().filter(|found| found.error_code.is_none()).count(), 26_000);
            });
        }
    });
    broker.stop().expect("a clean stop");
}

#[test]
fn a_long_poll_gives_its_memory_to_a_request_that_waits() {
    let (broker, _directory) = start(1);
    let mut clients = [(); 2].map(|()| KafkaClient::connect(&broker));
    clients[0].create("orders");
    let partitions = vec![FetchPartition { partition_max_bytes: 1024, ..Default::default() }; 8000];
    let topic = FetchTopic { topic: "orders", partitions: partitions.into(), ..Default::default() };
    let request = FetchRequest { max_wait_ms: 60_000, min_bytes: 1, topics: [topic].into(), ..Default::default() };
    // Only one fetch fits. Whichever it is, its response arrives long before its time is over.
    let (sender, responded) = std::sync::mpsc::channel();
    for mut client in clients {
        client.send(4, &request);
        let sender = sender.clone();
        std::thread::spawn(move || sender.send(client.stream.peek(&mut [0]).is_ok_and(|count| count > 0)));
    }
    assert_eq!(responded.recv_timeout(std::time::Duration::from_secs(30)), Ok(true));
    broker.stop().expect("a clean stop");
}
