//! Guards the cost of steady-state produce and fetch in both protocols. It measures allocations and system calls per
//! request, allocations per record, and how often each payload byte is copied in user space.
//!
//! Everything but the client's thread is counted, so the figures include the broker's background work. The tests always
//! use our own executor, because glommio makes allocations of its own.

mod support;

use std::alloc::System;
use std::io::Write;
use std::net::SocketAddr;
use std::sync::Mutex;

use bytes::Bytes;
use ouzel_broker::{BrokerConfig, SecurityConfig, TokenSource};
use ouzel_protocol::kafka::{ApiKey, CreatableTopic, CreateTopicsRequest, KafkaError, append_request};
use ouzel_protocol::native::{Api, FetchPartition, FetchRequest, ProducePartition, ProduceRequest, request_frame};
use ouzel_protocol::{BatchBuilder, Codec, CorrelationId, Dialect, IsolationLevel, Offset, PartitionIndex, TopicId};
use ouzel_runtime::ExecutorKind;
use ouzel_runtime::counting::{CountingAllocator, Counts, counts, exempt_this_thread};
use ouzel_security::Keyring;
use support::kafka::{self, KafkaClient, session_request};
use support::tls::TlsClient;
use support::{Client, config, directory, try_start};

#[global_allocator]
static ALLOCATOR: CountingAllocator<System> = CountingAllocator(System);
/// The counters belong to the process, so one test runs at a time.
static TURN: Mutex<()> = Mutex::new(());

/// Number of requests before the measurement. In this time buffers grow to their sizes and the journal wraps.
const WARM_COUNT: u64 = 600;
const COUNT: u64 = 400;

/// Average cost of a request.
#[derive(Clone, Copy, Debug)]
struct Cost {
    allocations: f64,
    system_calls: f64,
    copies: f64,
}

fn per_request(before: Counts, after: Counts, payload_bytes: u64) -> Cost {
    Cost {
        allocations: (after.allocations - before.allocations) as f64 / COUNT as f64,
        system_calls: (after.system_calls - before.system_calls) as f64 / COUNT as f64,
        copies: (after.copied_bytes - before.copied_bytes) as f64 / payload_bytes as f64,
    }
}

fn batch(record_count: usize, record_bytes: usize) -> Vec<u8> {
    let value = vec![b'v'; record_bytes];
    let mut builder = BatchBuilder::new(Dialect::Native, Codec::None, None);
    for timestamp in 0..record_count {
        builder.push(timestamp as i64, None, Some(&value), &[]);
    }
    builder.build().expect("a legal batch")
}

/// Sends one produce request after the other. Each one has a commit of its own, which is the most expensive case.
fn produce(client: &mut Client, topic: TopicId, record_count: usize, record_bytes: usize) -> Cost {
    let batch = Bytes::from(batch(record_count, record_bytes));
    let partition = ProducePartition { topic_id: topic, partition: PartitionIndex(0), batch: batch.clone() };
    let request = ProduceRequest { acks: -1, timeout_ms: 1000, timings: false, partitions: vec![partition] };
    let frame = request_frame(Api::Produce, CorrelationId(7), |out| request.encode(out));
    exchange(client, &frame, batch.len() as u64, |body| {
        assert_eq!(body.get(5 + 16 + 4..5 + 16 + 4 + 2), Some(&[0, 0][..]), "the batch was appended");
    })
}

/// Fetches the same offset again and again, from the tail in memory.
fn fetch(client: &mut Client, topic: TopicId, partition: u32, bytes: usize) -> Cost {
    let partition = FetchPartition {
        topic_id: topic,
        partition: PartitionIndex(partition),
        offset: Offset(0),
        max_bytes: bytes as u32,
    };
    let request = FetchRequest {
        max_wait_ms: 1000,
        min_bytes: 1,
        max_bytes: bytes as u32,
        partitions: vec![partition],
        isolation: IsolationLevel::ReadUncommitted,
    };
    let frame = request_frame(Api::Fetch, CorrelationId(7), |out| request.encode(out));
    exchange(client, &frame, bytes as u64, |body| assert!(body.len() >= bytes / 2, "records came"))
}

/// Does the same through the Kafka protocol: `request` sends one request and checks the response. `payload_bytes` are
/// the records of one request.
fn by_kafka(payload_bytes: usize, mut request: impl FnMut()) -> Cost {
    let mut before = counts();
    for round in 0..WARM_COUNT + COUNT {
        if round == WARM_COUNT {
            before = counts();
        }
        request();
    }
    per_request(before, counts(), COUNT * payload_bytes as u64)
}

fn exchange(client: &mut Client, frame: &[u8], payload_bytes: u64, check: impl Fn(&[u8])) -> Cost {
    let mut before = counts();
    for round in 0..WARM_COUNT + COUNT {
        if round == WARM_COUNT {
            before = counts();
        }
        client.send_frame(frame);
        let (_, body) = client.receive();
        check(&body);
    }
    per_request(before, counts(), COUNT * payload_bytes)
}

#[test]
fn a_request_in_several_tls_records_is_copied_out_of_rustls_once() {
    exempt_this_thread();
    let _turn = TURN.lock();
    let dir = directory();
    let config = BrokerConfig {
        executor: ExecutorKind::Own,
        journal_bytes_max: 64 * 1024 * 1024,
        kafka: Some(SocketAddr::from(([127, 0, 0, 1], 0))),
        security: SecurityConfig { token: Some(TokenSource::Generated), ..SecurityConfig::default() },
        ..config(dir.path(), 1)
    };
    let broker = try_start(config).expect("the broker starts");
    let keyring = Keyring::read(&dir.path().join("token.link")).expect("the node links its token");
    let mut client = TlsClient::connect(&broker, &keyring).logged_in("admin", &keyring.oldest().admin_password());
    client.0.sock.set_nodelay(true).expect("an open socket");
    let topic = CreatableTopic { name: "costs", num_partitions: 1, replication_factor: 1, ..Default::default() };
    client.ask(7, &CreateTopicsRequest { topics: [topic].into(), ..Default::default() });

    let batch = kafka::batch(Codec::None, &["v".repeat(15 * 1024).as_str()]);
    let mut frame = Vec::new();
    append_request(&mut frame, 8, 1, None, &kafka::produce_request("costs", 0, &batch, -1)).expect("a legal request");
    let (head, records) = frame.split_at(frame.len() - batch.len());
    let cost = by_kafka(batch.len(), || {
        for part in [head, records] {
            client.0.write_all(part).expect("the broker reads");
        }
        let response = client.receive(ApiKey::Produce, 8).expect("a response");
        assert_eq!(kafka::produce_result(&response).error_code, KafkaError::NONE);
    });
    broker.stop().expect("a clean stop");

    // Storage makes two of the copies. The copies inside rustls are not counted.
    println!("over TLS {cost:?}");
    assert!(cost.copies <= 3.05, "{cost:?}");
}

/// Background tasks allocate with every tick of their timers. If the requests are starved of CPU or disk, those
/// allocations outnumber their own, so this test needs a quiet machine.
mod timed {
    use super::*;

    #[test]
    #[ignore = "timed: needs a quiet machine"]
    fn the_steady_paths_neither_allocate_for_records_nor_copy_more_than_they_must() {
        exempt_this_thread();
        let _turn = TURN.lock();
        let dir = directory();
        // The journal is large enough that its files are recycled only a few times during the test. In a tiny journal they
        // are recycled after every few requests, and carried records would be a large share of all copies.
        let journal_bytes_max = 2 * 64 * 1024 * 1024;
        let kafka = Some(SocketAddr::from(([127, 0, 0, 1], 0)));
        let on_own = BrokerConfig { executor: ExecutorKind::Own, journal_bytes_max, kafka, ..config(dir.path(), 2) };
        let broker = try_start(on_own).expect("the broker starts");
        let ports = broker.addresses().shards.clone();
        let mut owner = Client::connect(ports[0]);
        let mut other = Client::connect(ports[1]);
        let topic = owner.created("costs", 2, &[]);
        let small = produce(&mut owner, topic, 8, 100);
        let few = produce(&mut owner, topic, 1, 60 * 1024);
        let many = produce(&mut owner, topic, 60, 1024);
        // Background work differs a little between two runs. Divided by this many records, that difference vanishes.
        let tiny = produce(&mut owner, topic, 2_001, 18);
        let read = owner.created("read", 1, &[]);
        let whole = batch(60, 1024);
        let partitions = [(read, 0, whole.as_slice())];
        owner.produce(-1, &partitions);
        let fetch_bytes = whole.len();
        let fetched = fetch(&mut owner, read, 0, fetch_bytes);
        let across = fetch(&mut other, read, 0, fetch_bytes);
        // Either shard may accept a connection of Kafka's protocol, so the client uses one partition of each. The owner
        // reads a batch where it was received, and sends from its own memory.
        let wire = kafka::batch(Codec::None, &["v".repeat(15 * 1024).as_str()]);
        let mut client = KafkaClient::connect(&broker);
        owner.created("wire", 2, &[]);
        owner.created("once", 2, &[]);
        let mut of_partitions: Vec<(Cost, Cost, Cost)> = Vec::new();
        for partition in 0..2 {
            client.produce("once", partition, &wire);
            let produced = by_kafka(wire.len(), || {
                assert_eq!(client.produce("wire", partition, &wire).error_code, KafkaError::NONE);
            });
            let mut session = (0, 0);
            let fetched = by_kafka(wire.len(), || {
                let response =
                    kafka::fetched(&client.ask(11, &session_request(session, &[("once", partition, 0)], &[])));
                assert_eq!(response.partitions[0].records.len(), wire.len());
                session = (response.session_id, session.1 + 1);
            });
            let without_session = by_kafka(wire.len(), || {
                let response =
                    kafka::fetched(&client.ask(11, &session_request((0, -1), &[("once", partition, 0)], &[])));
                assert_eq!(response.partitions[0].records.len(), wire.len());
            });
            of_partitions.push((produced, fetched, without_session));
        }
        let cheapest = |cost: fn(&(Cost, Cost, Cost)) -> Cost| {
            let costs = of_partitions.iter().map(cost);
            costs.min_by(|one, other| one.allocations.total_cmp(&other.allocations)).expect("there are two")
        };
        let produced_by_kafka = cheapest(|costs| costs.0);
        let fetched_by_kafka = cheapest(|costs| costs.1);
        let dearest = |cost: fn(&(Cost, Cost, Cost)) -> Cost| {
            let costs = of_partitions.iter().map(cost);
            costs.max_by(|one, other| one.allocations.total_cmp(&other.allocations)).expect("there are two")
        };
        let produced_across = dearest(|costs| costs.0);
        let fetched_across = dearest(|costs| costs.1);
        let by_kafka = of_partitions.iter().map(|costs| costs.1.copies.max(costs.2.copies)).fold(0.0, f64::max);
        println!("by kafka {of_partitions:?}; native {small:?} {many:?} {fetched:?}");
        let per_record = (tiny.allocations - few.allocations).max(0.0) / 2_000.0;
        broker.stop().expect("a clean stop");
        assert!(
            small.allocations <= 2.0 && many.allocations <= 2.0 && few.allocations <= 2.0,
            "{small:?} {few:?} {many:?}"
        );
        assert!(per_record < 0.0005, "{per_record} allocations a record");
        assert!(fetched.allocations <= 2.0, "{fetched:?}");
        assert!(small.copies <= 2.02 && few.copies <= 2.02 && many.copies <= 2.02, "{small:?} {few:?} {many:?}");
        assert!(by_kafka <= 1.0, "{by_kafka} copies of each byte that Kafka's clients are sent");
        assert!(produced_by_kafka.allocations <= 2.0 && produced_by_kafka.copies <= 2.02, "{produced_by_kafka:?}");
        assert!(fetched_by_kafka.allocations <= 2.0, "{fetched_by_kafka:?}");
        // A batch for another shard leaves the receive buffer, which is a third copy.
        assert!(produced_across.allocations <= 12.0 && produced_across.copies <= 3.02, "{produced_across:?}");
        assert!(fetched_across.allocations <= 22.0, "{fetched_across:?}");
        let without_session = cheapest(|costs| costs.2);
        assert!(without_session.allocations <= 2.0 && without_session.system_calls <= 4.0, "{without_session:?}");
        // One to receive and one to send. A produce request also waits for its commit.
        let system_calls = [small, produced_by_kafka, fetched, fetched_by_kafka].map(|cost| cost.system_calls);
        assert!(system_calls.iter().zip([6.0, 6.0, 4.0, 4.0]).all(|(got, most)| *got <= most), "{system_calls:?}");
        assert!(fetched.copies <= 0.0 && across.copies <= 1.0, "{fetched:?} {across:?}");
    }
}
