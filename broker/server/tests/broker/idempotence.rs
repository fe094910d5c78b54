//! Tests idempotent producers against a real broker. A retried batch is stored only once and is acknowledged with its
//! original offset, batches are never appended out of sequence, and no producer id is handed out twice.

use std::collections::BTreeSet;

use ouzel_protocol::kafka::{InitProducerIdRequest, InitProducerIdResponse, KafkaError};
use ouzel_protocol::native::{Api, BeginRestoreRequest, BeginRestoreResponse, FinishRestoreRequest, RestorePlan};
use ouzel_protocol::{ErrorCode, TopicId};

use crate::support::kafka::{self, KafkaClient, produce_request, produce_result};
use crate::support::{Client, directory, fetch_one, numbered, stamped, start};

fn producer_id(client: &mut Client) -> u64 {
    let request = InitProducerIdRequest { transactional_id: None, ..InitProducerIdRequest::default() };
    let response: InitProducerIdResponse = client.control(4, &request).decode();
    assert_eq!((response.error_code, response.producer_epoch), (KafkaError::NONE, 0));
    response.producer_id.cast_unsigned()
}

/// Sends one batch to partition 0. Returns the error code and the base offset.
fn sent(client: &mut Client, topic: TopicId, batch: &[u8]) -> (ErrorCode, u64) {
    let result = client.produce(-1, &[(topic, 0, batch)]).remove(0);
    (result.error, result.base_offset.0)
}

#[test]
fn a_repeated_batch_gets_its_first_offset_before_and_after_restarts() {
    let dir = directory();
    let mut broker = start(dir.path(), 2);
    let mut client = Client::connect(broker.addresses().native);
    let topic = client.created("orders", 1, &[]);
    let id = producer_id(&mut client);
    for at in 0..7u32 {
        let values = [format!("{at}a"), format!("{at}b")];
        let batch = stamped(id, 0, 2 * at, &[&values[0], &values[1]]);
        assert_eq!(sent(&mut client, topic, &batch), (ErrorCode::None, u64::from(2 * at)));
    }
    for shards in [2, 1, 3] {
        for at in 2..7u32 {
            let batch = stamped(id, 0, 2 * at, &["again", "again"]);
            assert_eq!(sent(&mut client, topic, &batch), (ErrorCode::None, u64::from(2 * at)), "batch {at}");
        }
        let refused = [
            (stamped(id, 0, 0, &["", ""]), ErrorCode::OutOfOrderSequence),
            (stamped(id, 0, 15, &[""]), ErrorCode::OutOfOrderSequence),
            (stamped(id, 0, 12, &[""]), ErrorCode::OutOfOrderSequence),
            (stamped(id, 1, 1, &[""]), ErrorCode::OutOfOrderSequence),
        ];
        for (batch, code) in &refused {
            assert_eq!(sent(&mut client, topic, batch).0, *code);
        }
        assert_eq!(client.read_all(topic, 0, 0).len(), 14, "the log has not changed");
        broker.stop().expect("a clean stop");
        broker = start(dir.path(), shards);
        client = Client::connect(broker.addresses().native);
    }
    assert_eq!(sent(&mut client, topic, &stamped(id, 0, 14, &["o"])), (ErrorCode::None, 14));
    assert_eq!(sent(&mut client, topic, &stamped(id, 1, 0, &["p"])), (ErrorCode::None, 15), "a higher epoch");
    assert_eq!(sent(&mut client, topic, &stamped(id, 0, 15, &["x"])).0, ErrorCode::InvalidProducerEpoch);
    assert_eq!(client.read_all(topic, 0, 14), numbered(14, &["o", "p"]));
    broker.stop().expect("a clean stop");
}

#[test]
fn repeated_batches_in_flight_are_appended_once_and_wait_for_the_first() {
    let dir = directory();
    let broker = start(dir.path(), 2);
    let mut client = Client::connect(broker.addresses().native);
    for durability in ["disk", "written"] {
        let topic = client.created(durability, 2, &[("ouzel.durability", durability)]);
        let id = producer_id(&mut client);
        let first = stamped(id, 0, 0, &["a"]);
        let second = stamped(id, 0, 1, &["b"]);
        // The test uses both partitions, so that requests reach one of them through another shard.
        for partition in 0..2 {
            let to_partition = |batch| [(topic, partition, batch)];
            for batch in [&first, &second, &first, &second, &first] {
                client.send_produce(-1, &to_partition(batch.as_slice()));
            }
            let mut offsets = Vec::new();
            for _ in 0..5 {
                let (_, body) = client.receive();
                let result =
                    ouzel_protocol::native::ProduceResponse::decode(&body).expect("a response").partitions.remove(0);
                assert_eq!(result.error, ErrorCode::None);
                offsets.push(result.base_offset.0);
            }
            offsets.sort_unstable();
            assert_eq!(offsets, [0, 0, 0, 1, 1]);
            // With `ouzel.durability=written` a producer gets its response a little before readers see the batch.
            let mut visible = 0;
            while visible < 2 {
                let shown = client.fetch(&fetch_one(topic, partition, visible, 60_000, 1)).partitions.remove(0);
                visible = shown.high_watermark.0;
            }
            assert_eq!(client.read_all(topic, partition, 0), numbered(0, &["a", "b"]));
        }
    }
    broker.stop().expect("a clean stop");
}

#[test]
fn a_true_gap_holds_no_other_batch_of_its_request_back() {
    let dir = directory();
    let broker = start(dir.path(), 1);
    let mut client = Client::connect(broker.addresses().native);
    let topic = client.created("orders", 1, &[]);
    let first = producer_id(&mut client);
    let other = producer_id(&mut client);
    assert_eq!(sent(&mut client, topic, &stamped(first, 0, 0, &["a"])).0, ErrorCode::None);
    let partitions = [stamped(first, 0, 5, &["gap"]), stamped(first, 0, 1, &["next"]), stamped(other, 0, 0, &["b"])];
    let partitions: Vec<_> = partitions.iter().map(|batch| (topic, 0, batch.as_slice())).collect();
    let codes: Vec<ErrorCode> = client.produce(-1, &partitions).iter().map(|result| result.error).collect();
    assert_eq!(codes, [ErrorCode::OutOfOrderSequence, ErrorCode::None, ErrorCode::None]);
    assert_eq!(client.read_all(topic, 0, 0), numbered(0, &["a", "next", "b"]));
    broker.stop().expect("a clean stop");
}

#[test]
fn no_batch_overtakes_one_that_came_before_its_topic_on_any_shard() {
    let dir = directory();
    let broker = kafka::start(dir.path(), 2);
    let mut client = Client::connect(broker.addresses().native);
    let mut kafka = KafkaClient::connect(&broker);
    let id = producer_id(&mut client);
    let mut send = |partition, sequence: u32| {
        let batch = stamped(id, 0, sequence, &[&sequence.to_string()]);
        produce_result(&kafka.ask(8, &produce_request("late", partition, &batch, -1))).error_code
    };
    assert_eq!([send(0, 0), send(1, 0)], [KafkaError::UNKNOWN_TOPIC_OR_PARTITION; 2]);

    let topic = client.created("late", 2, &[]);
    let (ok, wait) = (KafkaError::NONE, KafkaError::NOT_ENOUGH_REPLICAS);
    for partition in 0..2 {
        let errors = [1, 2, 0, 2, 1, 2, 4].map(|sequence| send(partition, sequence));
        assert_eq!(errors, [wait, wait, ok, wait, ok, ok, KafkaError::OUT_OF_ORDER_SEQUENCE_NUMBER]);
        assert_eq!(client.read_all(topic, partition.cast_unsigned(), 0), numbered(0, &["0", "1", "2"]));
    }
    broker.stop().expect("a clean stop");
}

/// The topic exists here, so unlike in the previous test, these small requests are refused on the fast path.
#[test]
fn no_batch_overtakes_one_that_came_during_a_restore_on_any_shard() {
    let dir = directory();
    let broker = start(dir.path(), 2);
    let mut client = Client::connect(broker.addresses().shards[0]);
    let id = producer_id(&mut client);
    let request = BeginRestoreRequest {
        name: "restored".to_owned(),
        partitions: 2,
        replication_factor: 1,
        configs: Vec::new(),
        plan: RestorePlan { source: "backup".to_owned(), accepts_loss: false, replaces: None },
        original_id: None,
    };
    let response = client.call(Api::BeginRestore, |out| request.encode(out));
    let topic_id = BeginRestoreResponse::decode(&response).expect("a response").topic_id;
    let send = |client: &mut Client, partition, sequence: u32| {
        client.produce(-1, &[(topic_id, partition, &stamped(id, 0, sequence, &[&sequence.to_string()]))])[0].error
    };
    assert_eq!([send(&mut client, 0, 0), send(&mut client, 1, 0)], [ErrorCode::TopicRestoring; 2]);

    client.call(Api::FinishRestore, |out| FinishRestoreRequest { topic_id, gaps: Vec::new() }.encode(out));
    for partition in 0..2 {
        let errors = [1, 0, 1].map(|sequence| send(&mut client, partition, sequence));
        assert_eq!(errors, [ErrorCode::NotEnoughReplicas, ErrorCode::None, ErrorCode::None]);
        assert_eq!(client.read_all(topic_id, partition, 0), numbered(0, &["0", "1"]));
    }
    broker.stop().expect("a clean stop");
}

#[test]
fn two_clusters_hand_out_producer_ids_that_are_far_apart() {
    let [one, other] = [directory(), directory()].map(|dir| {
        let broker = start(dir.path(), 1);
        let id = producer_id(&mut Client::connect(broker.addresses().native));
        broker.stop().expect("a clean stop");
        id
    });
    assert!(one.abs_diff(other) > 1 << 16 && one.min(other) > 1 << 40, "{one} and {other}");
}

#[test]
fn no_producer_id_is_given_twice_on_any_shard_or_after_a_restart() {
    let dir = directory();
    let mut ids = BTreeSet::new();
    for shards in [3, 2] {
        let broker = start(dir.path(), shards);
        let addresses = broker.addresses().shards.clone();
        for _ in 0..40 {
            for address in &addresses {
                assert!(ids.insert(producer_id(&mut Client::connect(*address))), "given before");
            }
        }
        broker.stop().expect("a clean stop");
    }
    let broker = start(dir.path(), 1);
    let mut client = Client::connect(broker.addresses().native);
    for _ in 0..1100 {
        assert!(ids.insert(producer_id(&mut client)), "given before");
    }
    broker.stop().expect("a clean stop");
}
