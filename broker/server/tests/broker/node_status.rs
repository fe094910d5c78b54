//! Tests that the per-shard counters in the status report reflect the writes and requests that each shard has handled.

use ouzel_protocol::counters;

use crate::support::http::Node;
use crate::support::{Client, directory, start};

#[test]
fn the_counters_of_each_shard_have_its_writes_and_requests() {
    let dir = directory();
    let broker = start(dir.path(), 2);
    let mut clients = broker.addresses().shards.iter().map(|address| Client::connect(*address)).collect::<Vec<_>>();
    let topic = clients[0].created("orders", 2, &[]);
    let before = Node::of(&broker);
    assert_eq!(before.shards().len(), 2);
    assert!(before.counter(counters::RSS_BYTES) > 0);
    for partition in 0..2 {
        clients[0].produced(topic, partition, &["a record"]);
    }
    let after = Node::of(&broker);
    let grown = |name: &str| after.shard_total(name) - before.shard_total(name);
    assert_eq!(grown("requests.produce"), 2);
    assert_eq!(after.shard_total(counters::CONNECTIONS), 2);
    assert_eq!(after.shard_total(counters::PARTITIONS), 2);
    assert!(grown(counters::PAYLOAD_BYTES) >= 2 * "a record".len() as u64);
    assert!(grown(counters::JOURNAL_BYTES) >= grown(counters::PAYLOAD_BYTES));
    assert_eq!(grown(counters::DIRTY_BYTES), grown(counters::PAYLOAD_BYTES), "nothing is in a segment yet");
    for (index, (shard, before)) in after.shards().iter().zip(before.shards()).enumerate() {
        assert_eq!((&shard["shard"], &shard["state"], &shard["reason"]), (&index.into(), &"online".into(), &"".into()));
        let counter = |name: &str| shard["counters"][name].as_u64().expect("a counter");
        assert!(
            counter(counters::JOURNAL_COMMITS) > before["counters"][counters::JOURNAL_COMMITS].as_u64().expect("one")
        );
        assert!(counter(counters::JOURNAL_SYNCS) > 0);
        assert!(counter(counters::JOURNAL_FILES_TAKEN) >= 1);
        assert!(counter(counters::JOURNAL_USED_BYTES) <= counter(counters::JOURNAL_BYTES_MAX));
    }
    broker.stop().expect("a clean stop");
}
