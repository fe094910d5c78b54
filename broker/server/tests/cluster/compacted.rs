//! Tests compaction on three nodes. Old values must be erased from the replicas without waiting for a node that is
//! down, and a node with a new disk must be able to copy the compacted log.

use ouzel_protocol::kafka::KafkaError;
use ouzel_protocol::producer::restamp;
use ouzel_protocol::{ProducerEpoch, ProducerId, ProducerStamp, Sequence, batches};

use crate::nodes::{Nodes, until};
use crate::support::kafka::{fetch_request, fetch_result};
use crate::support::{files, keyed};

const BATCH_COUNT: u32 = 10;

#[test]
fn replaced_values_leave_all_replicas_and_a_new_disk_shows_no_empty_batches() {
    let mut nodes = Nodes::new([1, 1, 1]);
    let topic = nodes.create("people", 1, &[("cleanup.policy", "compact"), ("max.compaction.lag.ms", "300")]);
    let assignment = nodes.leader(topic, 0);
    for number in 0..BATCH_COUNT {
        let value = if (1..BATCH_COUNT - 1).contains(&number) { "the secret" } else { "public" };
        let mut batch = keyed(-1, if number == 0 { "first" } else { "person" }, Some(value));
        restamp(
            &mut batch,
            ProducerStamp { id: ProducerId(0), epoch: ProducerEpoch(0), base_sequence: Sequence(number) },
        );
        until("an append", || {
            let response = nodes.kafka(nodes.leader(topic, 0)).produce("people", 0, &batch);
            (response.error_code == KafkaError::NONE).then_some(())
        });
    }
    for config in &nodes.configs {
        until("no file has the value", || files::containing(&config.data_dir, "the secret").is_empty().then_some(()));
    }
    // The new disk must keep its placeholder batches.
    nodes.native(assignment).alter("people", &[("max.compaction.lag.ms", None)]);
    nodes.stop(assignment);
    nodes.configs[assignment].data_dir.set_file_name("emptied");
    nodes.start(assignment);
    nodes.make_leader(assignment, topic, 0);
    let last = u64::from(BATCH_COUNT - 1);
    for (offset, bytes_max, expected) in
        [(0, 1 << 20, &[0, last][..]), (1, 1 << 20, &[last]), (1, 1, &[last]), (6, 1, &[last])]
    {
        let mut request = fetch_request("people", 0, offset, 0);
        request.max_bytes = bytes_max;
        let (_, records) = fetch_result(&nodes.kafka(assignment).ask(12, &request));
        let bases: Vec<u64> = batches(&records).map(|batch| batch.expect("whole").0.base_offset.0).collect();
        assert_eq!(bases, expected, "{bytes_max} bytes from offset {offset}");
    }
}

#[test]
fn replaced_and_deleted_values_do_not_wait_for_a_node_that_is_down() {
    let mut nodes = Nodes::new([1, 1, 1]);
    let topic = nodes.create("people", 1, &[("cleanup.policy", "compact"), ("max.compaction.lag.ms", "300")]);
    let absent = (nodes.leader(topic, 0) + 1) % 3;
    nodes.stop(absent);
    for (key, value) in [("a", Some("the secret")), ("b", Some("the secret")), ("a", None), ("b", Some("public"))] {
        until("an append", || {
            let response = nodes.kafka(nodes.leader(topic, 0)).produce("people", 0, &keyed(-1, key, value));
            (response.error_code == KafkaError::NONE).then_some(())
        });
    }
    for config in &nodes.configs {
        until("no file has the value", || files::containing(&config.data_dir, "the secret").is_empty().then_some(()));
    }
}
