//! Tests that a rejected batch only holds back later batches from the same producer to the same partition (rule J17).

use ouzel_protocol::ErrorCode::{self, NotEnoughReplicas, OutOfOrderSequence};

use crate::nodes::{Nodes, until};
use crate::support::{batch, numbered, stamped};

const OK: ErrorCode = ErrorCode::None;

#[test]
fn a_refusal_holds_back_only_the_later_batches_of_its_producer() {
    let mut nodes = Nodes::new([1; 3]);
    let topic = nodes.create("strict", 1, &[("min.insync.replicas", "3")]);
    nodes.stop((nodes.leader(topic, 0) + 1) % 3);
    nodes.settle();
    let mut client = nodes.native(nodes.leader(topic, 0));
    let plain = batch(&["plain"]);
    until("a refusal", || (client.produce(-1, &[(topic, 0, &plain)])[0].error == NotEnoughReplicas).then_some(()));
    let start = client.read_all(topic, 0, 0).len() as u64;

    // Only a batch with acks -1 needs all replicas.
    let steps = [
        ("a new producer", 1, 0, -1, NotEnoughReplicas),
        ("the batch behind its first one", 1, 1, 1, NotEnoughReplicas),
        ("another producer", 2, 0, 1, OK),
        ("the refused batch again", 1, 0, -1, NotEnoughReplicas),
        ("a true gap of the other producer", 2, 2, 1, OutOfOrderSequence),
        ("the refused batch returns", 1, 0, 1, OK),
        ("a batch behind the second refused one", 1, 2, 1, NotEnoughReplicas),
        ("the second batch returns", 1, 1, 1, OK),
        ("the third batch returns", 1, 2, 1, OK),
        ("a true gap", 1, 4, 1, OutOfOrderSequence),
    ];
    for (name, producer, sequence, acks, expected) in steps {
        let batch = stamped(producer, 0, sequence, &[&format!("{producer}.{sequence}")]);
        assert_eq!(client.produce(acks, &[(topic, 0, &batch)])[0].error, expected, "{name}");
    }
    assert_eq!(client.read_all(topic, 0, start), numbered(start, &["2.0", "1.0", "1.1", "1.2"]));
}
