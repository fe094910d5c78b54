//! The settings of a cluster: their sources, and their bytes.

use super::*;
use crate::{ClusterKey, ClusterSettings};

fn found(node: u32, pairs: &[(&str, &str)]) -> Command {
    let configs = pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
    Command::FoundSettings { node: NodeId(node), configs }
}

fn alter(key: &str, value: Option<&str>) -> Command {
    Command::AlterCluster { configs: vec![(key.to_owned(), value.map(str::to_owned))] }
}

/// Returns the image of a node with this configuration.
fn on_node(image: &MetadataImage, pairs: &[(&str, &str)]) -> MetadataImage {
    let mut settings = ClusterSettings::default();
    pairs.iter().for_each(|(key, value)| settings.set(key, Some(value)).unwrap());
    let mut image = image.clone();
    image.set_node_settings(settings);
    image
}

fn differences(image: &MetadataImage) -> Vec<String> {
    let all = image.differing_settings().into_iter();
    all.map(|one| format!("{} {} {}", one.key, one.of_node, one.of_cluster)).collect()
}

#[test]
fn a_change_hides_the_bootstrap_node_and_the_bootstrap_node_hides_every_other_node() {
    let mut image = cluster(3);
    run(&mut image, create(0, 1, 3));
    let values = |image: &MetadataImage| {
        let retention_ms = image.topic_named("t0").unwrap().config.rules().retention_ms;
        (image.setting(ClusterKey::GroupSizeMax), image.setting(ClusterKey::Partitions), retention_ms)
    };
    let own = [("num.partitions", "9"), ("log.retention.ms", "1s")];
    assert_eq!(values(&on_node(&image, &own)), (1_000, 9, Some(1_000)), "before the founder's settings");

    run(&mut image, found(0, &[("group.max.size", "5"), ("log.retention.ms", "-1")]));
    assert!(!image.is_changed_by(&image.propose(found(1, &own)).unwrap()));
    assert_eq!(values(&on_node(&image, &own)), (5, 1, None));
    let expected = ["group.max.size 1000 5", "num.partitions 9 1", "log.retention.ms 1000 -1"];
    assert_eq!(differences(&on_node(&image, &own)), expected);

    for (key, value) in [("group.max.size", "6"), ("num.partitions", "9"), ("log.retention.ms", "2s")] {
        run(&mut image, alter(key, Some(value)));
    }
    assert_eq!(values(&on_node(&image, &own)), (6, 9, Some(2_000)));
    assert_eq!(differences(&on_node(&image, &own)), ["log.retention.ms 1000 2000"]);
    run(&mut image, alter("log.retention.ms", None));
    assert_eq!(values(&on_node(&image, &own)), (6, 9, None));
}

#[test]
fn a_node_that_is_alone_obeys_its_configuration() {
    let single = on_node(&MetadataImage::new(), &[("group.max.size", "5")]);
    assert_eq!(single.setting(ClusterKey::GroupSizeMax), 5);
    assert!(matches!(single.propose(alter("group.max.size", Some("6"))), Err(MetadataError::FixedSetting { .. })));
    let mut image = cluster(1);
    for size in [5, 6] {
        run(&mut image, found(0, &[("group.max.size", &size.to_string())]));
        assert_eq!(image.setting(ClusterKey::GroupSizeMax), size);
    }
}

#[test]
fn a_change_that_cannot_work_is_refused() {
    let mut image = cluster(3);
    run(&mut image, found(0, &[("group.max.session.timeout.ms", "7000")]));
    for (key, value, words) in [
        ("group.min.session.timeout.ms", "8s", "at most 7000"),
        ("group.consumer.session.timeout.ms", "5000", "at most 4999"),
        ("group.share.session.timeout.ms", "5000", "at most 4999"),
        ("default.replication.factor", "0", "from 1 to 5"),
        ("auto.create.topics.enable", "1", "true or false"),
    ] {
        let refusal = image.propose(alter(key, Some(value))).unwrap_err().to_string();
        assert!(refusal.contains(words), "{refusal}");
    }
}

fn alter_node(node: u32, key: &str, value: Option<&str>) -> Command {
    Command::AlterNode { node: NodeId(node), configs: vec![(key.to_owned(), value.map(str::to_owned))] }
}

#[test]
fn one_node_can_lengthen_the_retention_but_it_takes_all_of_them_to_shorten_it() {
    const WEEK_MS: Option<u64> = Some(604_800_000);
    let mut image = cluster(3);
    for (node, value, expected) in [
        (0, Some("-1"), None),
        (0, Some("1000"), WEEK_MS),
        (1, Some("3000"), WEEK_MS),
        (2, Some("2000"), Some(3_000)),
        (1, None, WEEK_MS),
    ] {
        run(&mut image, alter_node(node, "log.retention.ms", value));
        assert_eq!(image.topic_defaults().rules().retention_ms, expected, "{value:?} on node {node}");
    }
    assert!(image.broker_warnings(NodeId(0))["log.retention.ms"].ends_with("they all use 604800000"));
    assert_eq!(image.changed_settings(), &ClusterSettings::default());
}

#[test]
fn one_node_cannot_lower_the_minimum_isr_for_the_others() {
    let mut image = cluster(3);
    run(&mut image, alter_node(1, "min.insync.replicas", Some("1")));
    run(&mut image, alter("min.insync.replicas", Some("3")));
    assert!(image.broker_warnings(NodeId(1))["min.insync.replicas"].ends_with("they all use 3"));
}

#[test]
fn a_throttle_applies_to_its_node_and_falls_back_to_the_cluster_default() {
    let mut image = cluster(3);
    run(&mut image, alter("leader.replication.throttled.rate", Some("500")));
    run(&mut image, alter_node(1, "leader.replication.throttled.rate", Some("0")));
    assert_eq!([0, 1].map(|node| image.sending_rate(NodeId(node))), [Some(500), Some(1)]);
    assert_eq!(image.receiving_rate(NodeId(1)), None);
}

#[test]
fn either_the_cluster_or_the_node_itself_can_disable_topic_deletion() {
    let mut image = cluster(3);
    run(&mut image, found(0, &[]));
    run(&mut image, create(0, 1, 3));
    let protected_node = on_node(&image, &[("delete.topic.enable", "false")]);
    let warning = protected_node.differing_settings()[0].to_string();
    assert!(warning.contains("does not stop other nodes"), "{warning}");
    run(&mut image, alter("delete.topic.enable", Some("false")));
    run(&mut image, alter_node(1, "delete.topic.enable", Some("true")));

    let topic_id = image.topic_named("t0").unwrap().topic_id;
    for image in [&image, &protected_node] {
        for command in [Command::DeleteTopic { name: "t0".to_owned() }, Command::DeleteTopicById { topic_id }] {
            assert_eq!(image.propose(command), Err(MetadataError::DeletionDisabled));
        }
    }
}

#[test]
fn the_bytes_of_settings_are_the_golden_ones() {
    let mut image = cluster(1);
    let command = found(0, &[("num.partitions", "6")]);
    let pairs = "01000000 0e00 6e756d2e706172746974696f6e73 0100 36";
    assert_golden(&encode(&command), &format!("0c 00000000 {pairs}"));
    assert_golden(&image.propose(command.clone()).unwrap().encode(), &format!("0200 0c 00000000 {pairs}"));
    let changed = image.propose(alter("num.partitions", Some("6"))).unwrap();
    assert_golden(&changed.encode(), &format!("0200 0d 00000000 {pairs} 00000000 00000000 00000000"));
    run(&mut image, command);
    let snapshot = image.encode_snapshot();
    assert_golden(&snapshot[33..69], &format!("00000000 00000000 01 00000000 {pairs}"));
}
