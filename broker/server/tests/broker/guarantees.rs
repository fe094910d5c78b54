//! Tests the promises in `docs/reference/guarantees.md` that are not already covered by the tests of some feature.

use ouzel_broker_core::coordination::partition_for;
use ouzel_broker_core::metadata::internal::OFFSETS_TOPIC;
use ouzel_protocol::Durability;
use ouzel_protocol::kafka::{
    ApiKey, FindCoordinatorRequest, KafkaError, OffsetCommitPartition, OffsetCommitRequest, OffsetCommitResponse,
    OffsetCommitTopic,
};

use crate::support::kafka::{KafkaClient, fetch_request, fetch_result, start};
use crate::support::{Client, batch, directory, files};

#[test]
fn a_changed_durability_level_holds_for_the_next_batch_on_every_shard() {
    let dir = directory();
    let broker = start(dir.path(), 2);
    let mut client = Client::connect(broker.addresses().native);
    let topic = client.created("orders", 2, &[]);
    for (level, expected) in [(Some("written"), Durability::Written), (None, Durability::Disk)] {
        assert!(client.alter("orders", &[("ouzel.durability", level)]).error.is_none());
        for partition in 0..2 {
            let result = client.produce(-1, &[(topic, partition, &batch(&["x"]))]).remove(0);
            assert!(result.error.is_none());
            assert_eq!(result.durability, expected);
        }
    }
}

/// A consumer sees only synced records. The fetch waits in the connection, so it reads at once after the response.
#[test]
fn an_acknowledged_commit_is_synced_and_readable_in_the_offsets_topic() {
    let dir = directory();
    let broker = start(dir.path(), 1);
    let mut client = KafkaClient::connect(&broker);
    client.create("orders");
    client.ask(2, &FindCoordinatorRequest { key: "g", ..Default::default() });
    for number in 0..20 {
        let note = format!("note {number}.");
        let partitions = [OffsetCommitPartition { committed_metadata: Some(&note), ..Default::default() }].into();
        let topics = [OffsetCommitTopic { name: "orders", partitions, ..Default::default() }].into();
        client.send(8, &OffsetCommitRequest { group_id: "g", topics, ..Default::default() });
        client.send(12, &fetch_request(OFFSETS_TOPIC, partition_for("g", 50).0.cast_signed(), 0, 0));

        let response = client.receive(ApiKey::OffsetCommit, 8);
        let topic = response.decode::<OffsetCommitResponse<'_>>().topics.iter().next().expect("one topic");
        assert_eq!(topic.partitions.iter().next().expect("one partition").error_code, KafkaError::NONE);
        let (_, records) = fetch_result(&client.receive(ApiKey::Fetch, 12));
        assert!(String::from_utf8_lossy(&records).contains(&note), "{note}");
    }
}

#[test]
fn the_records_of_a_deleted_topic_leave_the_journal_at_the_next_start() {
    let dir = directory();
    let broker = start(dir.path(), 1);
    let mut client = Client::connect(broker.addresses().native);
    let topic = client.created("people", 1, &[]);
    client.produced(topic, 0, &["the secret"]);
    assert!(!files::containing(dir.path(), "the secret").is_empty());
    assert!(client.delete("people").error.is_none());
    broker.stop().expect("a clean stop");

    start(dir.path(), 1).stop().expect("a clean stop");
    let found = files::containing(dir.path(), "the secret");
    assert!(found.is_empty(), "{found:?}");
}
