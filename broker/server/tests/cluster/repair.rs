//! Tests repair by corrupting segment files on a real disk. A cluster restores the damaged records from other replicas,
//! and records that have no intact copy are only discarded once the operator accepts the loss.

use std::fs;
use std::path::{Path, PathBuf};

use ouzel_protocol::kafka::*;

use crate::first;
use crate::nodes::{Nodes, until};
use crate::support::{self, Client, batch, files, http};

/// Enough batches of 4 KB that a stop writes them into their segment.
const COUNT: i32 = 40;

fn marked(kind: &str, number: i32) -> String {
    format!("{kind} {number:02} {}", "x".repeat(4_000))
}

/// Returns the segment that has a text.
fn segment_with(data_dir: &Path, text: &str) -> PathBuf {
    files::containing(&data_dir.join("partitions"), text).pop().expect("a segment has the text")
}

/// Flips a bit in the batch that has a text.
fn flip(data_dir: &Path, text: &str) {
    // A stop may leave two generations of a segment.
    for path in files::containing(&data_dir.join("partitions"), text) {
        let mut bytes = fs::read(&path).expect("read");
        let at = bytes.windows(text.len()).position(|window| window == text.as_bytes()).expect("the text is there");
        bytes[at] ^= 1;
        fs::write(&path, bytes).expect("written");
    }
}

/// Commits the offset of each partition of `t` in a batch of its own.
fn commit_all(nodes: &Nodes) {
    for partition_index in 0..COUNT {
        let metadata = marked("commit", partition_index);
        let committed_metadata = Some(&*metadata);
        let partition =
            OffsetCommitPartition { partition_index, committed_offset: 7, committed_metadata, ..Default::default() };
        let topics = [OffsetCommitTopic { name: "t", partitions: [partition].into(), ..Default::default() }].into();
        let request =
            OffsetCommitRequest { group_id: "g", generation_id_or_member_epoch: -1, topics, ..Default::default() };
        until("a commit", || {
            let response = nodes.kafka(coordinator(nodes)?).ask(8, &request);
            let topic = first(&response.decode::<OffsetCommitResponse<'_>>().topics);
            first(&topic.partitions).error_code.is_none().then_some(())
        });
    }
}

fn coordinator(nodes: &Nodes) -> Option<usize> {
    let found = nodes.kafka(0).ask(3, &FindCoordinatorRequest { key: "g", ..Default::default() });
    usize::try_from(found.decode::<FindCoordinatorResponse<'_>>().node_id).ok()
}

/// Returns the number of committed offsets, once the group is loaded.
fn committed_count(nodes: &Nodes) -> Option<i32> {
    let groups = [OffsetFetchGroup { group_id: "g", topics: None, ..Default::default() }].into();
    let response = nodes.kafka(coordinator(nodes)?).ask(8, &OffsetFetchRequest { groups, ..Default::default() });
    let group = first(&response.decode::<OffsetFetchResponse<'_>>().groups);
    group.error_code.is_none().then(|| group.topics.iter().map(|topic| topic.partitions.len() as i32).sum())
}

fn metric(nodes: &Nodes, node: usize, name: &str) -> f64 {
    let admin = nodes.broker(node).addresses().admin.expect("an admin port");
    http::Metrics::scrape(admin).sum(name, &[]).unwrap_or(0.0)
}

fn restart_all(nodes: &mut Nodes, damage: impl Fn(usize, &Path)) {
    (0..3).for_each(|node| nodes.stop(node));
    (0..3).for_each(|node| damage(node, &nodes.configs[node].data_dir));
    (0..3).for_each(|node| nodes.start(node));
    nodes.settle();
}

fn await_repairs(nodes: &Nodes, count: f64) {
    for node in 0..3 {
        until("all repairs", || (metric(nodes, node, "ouzel_repaired_segments_total") == count).then_some(()));
        assert_eq!(metric(nodes, node, "ouzel_damaged_segments"), 0.0);
    }
}

#[test]
fn records_and_commits_survive_damage_on_all_nodes_and_only_an_operator_gives_a_commit_up() {
    let mut nodes = Nodes::new([1, 2, 1]);
    // The timestamps of the records are from 1970, and must end no segment.
    let topic = nodes.create("t", COUNT as u32, &[("segment.ms", "100000d")]);
    let values: Vec<_> = (0..).zip((0..COUNT).map(|number| marked("record", number))).collect();
    for (_, value) in &values {
        until("an append", || {
            let response = nodes.kafka(nodes.leader(topic, 0)).produce("t", 0, &batch(&[value]));
            response.error_code.is_none().then_some(())
        });
    }
    commit_all(&nodes);
    for node in 0..3 {
        until("a replica has all commits", || {
            let admin = nodes.broker(node).addresses().admin.expect("an admin port");
            let partitions = http::json(admin, "/api/v1/topics/__consumer_offsets?replica=local")["partitions"].take();
            let ends = partitions.as_array()?.iter().filter_map(|partition| partition["end_offset"].as_i64());
            (ends.sum::<i64>() >= i64::from(COUNT)).then_some(())
        });
    }

    restart_all(&mut nodes, |node, data_dir| {
        flip(data_dir, &format!("commit 1{node}"));
        let segment = segment_with(data_dir, "record 00");
        match node {
            0 => fs::remove_dir_all(segment.parent().expect("a directory")).expect("removed"),
            1 => fs::File::options().write(true).open(segment).and_then(|file| file.set_len(50_000)).expect("cut"),
            _ => flip(data_dir, "record 05"),
        }
    });
    assert_eq!(until("the group is loaded", || committed_count(&nodes)), COUNT);
    assert!(nodes.native(nodes.leader(topic, 0)).read_all(topic, 0, 0) == values);
    await_repairs(&nodes, 2.0);

    restart_all(&mut nodes, |_, data_dir| flip(data_dir, "commit 20"));
    until("all copies are known to be damaged", || {
        assert_eq!(committed_count(&nodes), None, "the group does not fall back");
        (0..3).all(|node| metric(&nodes, node, "ouzel_damaged_segments") == 1.0).then_some(())
    });
    nodes.native(0).alter("__consumer_offsets", &[("ouzel.accept.loss", Some("true"))]);
    assert_eq!(until("the group is loaded", || committed_count(&nodes)), COUNT - 1);
    await_repairs(&nodes, 1.0);
}

#[test]
fn a_single_node_gives_a_damaged_batch_or_a_missing_file_up_once_the_loss_is_accepted() {
    for is_missing in [false, true] {
        let dir = support::directory();
        let broker = support::start(dir.path(), 1);
        let configs = [("segment.ms", "100000d"), ("retention.ms", "-1"), ("segment.bytes", "1048576")];
        let mut client = Client::connect(broker.addresses().native);
        let topic = client.created("t", 1, &configs);
        for number in 0..COUNT {
            client.produced(topic, 0, &[&marked("record", number).repeat(10)]);
        }
        broker.stop().expect("a clean stop");
        match is_missing {
            true => fs::remove_file(segment_with(dir.path(), "record 05")).expect("removed"),
            false => flip(dir.path(), "record 05"),
        }

        let broker = support::start(dir.path(), 1);
        let mut client = Client::connect(broker.addresses().native);
        let error = |client: &mut Client| client.fetch(&support::fetch_one(topic, 0, 5, 0, 0)).partitions[0].error;
        assert_ne!(error(&mut client), ouzel_protocol::ErrorCode::None);
        client.alter("t", &[("ouzel.accept.loss", Some("true"))]);
        until("the repair", || (error(&mut client) == ouzel_protocol::ErrorCode::None).then_some(()));
        let first_kept = if is_missing { 30 } else { 6 };
        assert_eq!(client.read_all(topic, 0, first_kept).len() as u64, COUNT as u64 - first_kept);
        broker.stop().expect("a clean stop");
    }
}
