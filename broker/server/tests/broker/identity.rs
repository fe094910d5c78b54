//! Tests that a node recognizes its own data directory. A renamed directory keeps its id while a copy gets a new one,
//! and a node whose files do not belong together refuses to start, without deleting any records.

use std::fs;
use std::path::Path;
use std::process::Command;

use ouzel_broker::{BrokerConfig, MetadataMismatch, StartError};
use ouzel_protocol::{NodeId, TopicId};
use ouzel_storage::format::node_state::{FILE_NAME, NodeState, decode};

use crate::support::{Client, config, directory, start, try_start};

/// Runs a broker during `work`.
fn serving<T>(dir: &Path, work: impl FnOnce(&mut Client) -> T) -> T {
    let broker = start(dir, 2);
    let result = work(&mut Client::connect(broker.addresses().native));
    broker.stop().expect("a clean stop");
    result
}

/// Creates a topic with two records, which are so small that only the journal holds them.
fn fill(client: &mut Client) -> TopicId {
    let topic = client.created("orders", 1, &[]);
    client.produced(topic, 0, &["a", "b"]);
    topic
}

fn assert_filled(dir: &Path, topic: TopicId) {
    assert_eq!(serving(dir, |client| client.read_all(topic, 0, 0).len()), 2);
}

fn state(dir: &Path) -> NodeState {
    NodeState::newest(&decode(&fs::read(dir.join(FILE_NAME)).expect("a node state"))).expect("a valid slot")
}

fn copy(from: &Path, to: &Path) {
    assert!(Command::new("cp").arg("-a").args([from, to]).status().expect("cp runs").success());
}

/// Tries two starts with another metadata log, or with none. Then puts the right one back.
fn refusal(dir: &Path, other: Option<&Path>) -> MetadataMismatch {
    let metadata = dir.join("metadata");
    let aside = dir.with_extension("aside");
    fs::rename(&metadata, &aside).expect("a metadata log");
    other.inspect(|other| copy(other, &metadata));
    let [first, second] = [(); 2].map(|()| match try_start(config(dir, 2)).err() {
        Some(StartError::MetadataMismatch { mismatch, .. }) => mismatch,
        other => panic!("expected a mismatch, got {other:?}"),
    });
    assert_eq!(first, second);
    fs::remove_dir_all(&metadata).expect("the other log");
    fs::rename(&aside, &metadata).expect("the right log");
    first
}

#[test]
fn a_renamed_directory_keeps_its_id_and_a_copied_or_emptied_one_gets_a_new_id() {
    let parent = directory();
    let [original, renamed, copied] = ["original", "renamed", "copied"].map(|name| parent.path().join(name));
    let topic = serving(&original, fill);
    let before = state(&original);
    copy(&original, &copied);
    fs::rename(&original, &renamed).expect("a data directory");
    assert_filled(&renamed, topic);
    assert_filled(&copied, topic);
    serving(&original, |_| ());
    assert_eq!(state(&renamed).directory_id, before.directory_id);
    assert_eq!(state(&copied).cluster_id, before.cluster_id);
    assert_ne!(state(&copied).directory_id, before.directory_id);
    assert_ne!(state(&original).directory_id, before.directory_id);
}

#[test]
fn a_copy_keeps_its_id_if_the_operator_has_moved_the_directory() {
    let parent = directory();
    let [original, moved] = ["original", "moved"].map(|name| parent.path().join(name));
    let topic = serving(&original, fill);
    copy(&original, &moved);
    let mut settings = config(&moved, 2);
    settings.cluster.is_moved = true;
    try_start(settings).expect("a start").stop().expect("a clean stop");
    assert_filled(&moved, topic);
    assert_eq!(state(&moved).directory_id, state(&original).directory_id);
}

#[test]
fn a_missing_foreign_or_old_metadata_log_stops_the_start_and_deletes_no_record() {
    let parent = directory();
    let [dir, foreign, old, before_topic] = ["data", "foreign", "old", "before"].map(|name| parent.path().join(name));
    serving(&foreign, |_| ());
    serving(&dir, |_| ());
    copy(&dir.join("metadata"), &old);
    let topic = serving(&dir, |client| {
        copy(&dir.join("metadata"), &before_topic);
        fill(client)
    });
    assert!(matches!(refusal(&dir, Some(&before_topic)), MetadataMismatch::UnknownPartition { .. }));
    assert!(matches!(refusal(&dir, Some(&old)), MetadataMismatch::Older { .. }));
    assert!(matches!(refusal(&dir, Some(&foreign.join("metadata"))), MetadataMismatch::OtherCluster { .. }));
    assert_eq!(refusal(&dir, None), MetadataMismatch::Missing);
    fs::remove_file(dir.join(FILE_NAME)).expect("a node state");
    assert_eq!(refusal(&dir, None), MetadataMismatch::Missing);
    assert_filled(&dir, topic);
}

#[test]
fn a_metadata_log_without_its_last_change_stops_the_start_until_the_loss_is_accepted() {
    let parent = directory();
    let [dir, before] = ["data", "before"].map(|name| parent.path().join(name));
    let topic = serving(&dir, |client| {
        let topic = fill(client);
        copy(&dir.join("metadata"), &before);
        client.alter("orders", &[("retention.ms", Some("-1"))]);
        topic
    });
    fs::remove_dir_all(dir.join("metadata")).expect("a metadata log");
    copy(&before, &dir.join("metadata"));

    for _ in 0..2 {
        assert!(matches!(try_start(config(&dir, 2)).err(), Some(StartError::MetadataEndLost { .. })));
    }
    try_start(BrokerConfig { accept_loss: true, ..config(&dir, 2) }).expect("a start").stop().expect("a clean stop");
    assert_filled(&dir, topic);
}

#[test]
fn a_start_that_ends_after_its_switch_keeps_every_record() {
    let parent = directory();
    let [dir, before] = ["data", "before"].map(|name| parent.path().join(name));
    let topic = serving(&dir, fill);
    copy(&dir.join("metadata"), &before);
    start(&dir, 3).stop().expect("a clean stop");
    // Takes back `NodeStarted` and the second write of the state. The metadata names a start whose journals are gone.
    let mut switched = state(&dir);
    switched.metadata_version.0 -= 1;
    fs::write(dir.join(FILE_NAME), switched.encode().repeat(2)).expect("the file is ours");
    fs::remove_dir_all(dir.join("metadata")).expect("a metadata log");
    copy(&before, &dir.join("metadata"));
    // The witness of shard 0 only learns of `NodeStarted` once that is durable.
    let witness = dir.join(format!("journals/{:016x}-0000/witness", switched.incarnation.0));
    fs::remove_file(witness).expect("the start has written a witness");
    assert_filled(&dir, topic);
}

#[test]
fn an_old_or_destroyed_node_state_costs_no_record() {
    let dir = directory();
    let path = dir.path().join(FILE_NAME);
    serving(dir.path(), |_| ());
    let old = fs::read(&path).expect("a node state");
    let topic = serving(dir.path(), fill);
    for content in [old, vec![7; 5000], Vec::new()] {
        fs::write(&path, content).expect("the file is ours");
        assert_filled(dir.path(), topic);
    }
}

#[test]
fn the_directory_of_another_node_is_refused() {
    let dir = directory();
    let topic = serving(dir.path(), fill);
    let error = try_start(BrokerConfig { node: NodeId(7), ..config(dir.path(), 2) }).err();
    assert!(matches!(error, Some(StartError::OtherNode { expected: NodeId(7), .. })), "{error:?}");
    assert_filled(dir.path(), topic);
}
