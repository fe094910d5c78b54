//! Tests of the settings of groups in the metadata.

use ouzel_protocol::native::{Field, Reader};
use ouzel_protocol::{ClusterId, Incarnation, NodeId, TopicId};

use super::*;
use crate::{ClusterSettings, Command};

const LOCK: &str = "share.record.lock.duration.ms";

/// Sends a command and its record through their encodings, and applies the record.
fn run(image: &mut MetadataImage, command: &Command) -> Result<(), MetadataError> {
    let mut bytes = Vec::new();
    command.write(&mut bytes);
    let record = image.propose(Reader::new("command", &bytes).read("command")?)?;
    image.apply(&Record::decode(&record.encode())?)
}

fn started() -> MetadataImage {
    let mut image = MetadataImage::new();
    run(&mut image, &Command::NodeStarted { node: NodeId(0), incarnation: Incarnation(1), shards: 1 }).unwrap();
    image
}

fn alter(user: &str, group: &str, name: &str, text: Option<&str>) -> Command {
    let changes = vec![(name.to_owned(), text.map(str::to_owned))];
    Command::AlterGroupSettings { group: group.to_owned(), changes, holder: Holder::UNKNOWN }
        .charged_to(&Holder::user(user))
}

fn alter_default(name: &str, text: Option<&str>) -> Command {
    Command::AlterCluster { configs: vec![(format!("group.{name}"), text.map(str::to_owned))] }
}

#[test]
fn a_group_prefers_its_own_value_then_a_runtime_change_then_the_configuration() {
    let locks = |image: &MetadataImage| {
        ["own", "ordered", "unconfigured"].map(|group| image.group_rules(group).share.lock_duration_ms)
    };
    let mut image = started();
    // A group's own value wins even if it equals the built-in default.
    run(&mut image, &alter("shop", "own", LOCK, Some("30s"))).unwrap();
    run(&mut image, &alter("shop", "ordered", "ouzel.share.order", Some("key"))).unwrap();

    let mut configuration = ClusterSettings::default();
    configuration.set("group.share.record.lock.duration.ms", Some("60s")).unwrap();
    image.set_node_settings(configuration);
    assert_eq!(locks(&image), [30_000, 60_000, 60_000]);

    run(&mut image, &alter_default(LOCK, Some("90s"))).unwrap();
    assert_eq!(locks(&image), [30_000, 90_000, 90_000]);

    run(&mut image, &alter_default(LOCK, None)).unwrap();
    run(&mut image, &alter("shop", "own", LOCK, None)).unwrap();
    assert_eq!(locks(&image), [60_000; 3]);
}

#[test]
fn the_defaults_reach_new_entries_and_survive_a_snapshot_and_a_restore() {
    let mut image = started();
    run(&mut image, &alter_default("share.delivery.count.limit", Some("10"))).unwrap();
    run(&mut image, &alter_default("share.partition.max.record.locks", Some("300"))).unwrap();
    let own_lock = alter("shop", "mail", LOCK, Some("1s"));
    run(&mut image, &own_lock).unwrap();
    assert!(!image.is_changed_by(&image.propose(own_lock).unwrap()));

    let decoded = MetadataImage::decode_snapshot(&image.encode_snapshot()).unwrap();
    assert_eq!(decoded, image);
    for image in [image.restored(ClusterId(2), NodeId(0), []), decoded] {
        for group in ["mail", "other"] {
            let rules = image.group_rules(group).share;
            assert_eq!((rules.delivery_count_max, rules.lock_count_max), (10, 300), "{group}");
        }
    }
}

#[test]
fn a_session_is_checked_against_the_default_heartbeat_of_its_own_kind() {
    let mut image = started();
    run(&mut image, &alter_default("share.heartbeat.interval.ms", Some("1s"))).unwrap();
    assert!(run(&mut image, &alter("shop", "mail", "share.session.timeout.ms", Some("2s"))).is_ok());
    assert!(run(&mut image, &alter("shop", "mail", "consumer.session.timeout.ms", Some("2s"))).is_err());
}

#[test]
fn an_entry_keeps_its_first_holder_survives_a_snapshot_and_ends_with_its_last_value() {
    let mut image = started();
    run(&mut image, &alter("shop", "mail", LOCK, Some("1s"))).unwrap();
    run(&mut image, &alter("admin", "mail", LOCK, Some("2s"))).unwrap();
    assert_eq!(["mail", "other"].map(|group| image.group_rules(group).share.lock_duration_ms), [2_000, 30_000]);
    assert_eq!(image.shares.holdings(|share| share.group_count).shown(), [(Holder::user("shop"), 1)]);
    assert!(!image.is_changed_by(&image.propose(alter("admin", "mail", LOCK, Some("2000"))).unwrap()));
    assert_eq!(MetadataImage::decode_snapshot(&image.encode_snapshot()).as_ref(), Ok(&image));
    image.assert_invariants();

    run(&mut image, &alter("admin", "mail", LOCK, None)).unwrap();
    assert_eq!((image.configured_groups().count(), image.memory_bytes(NodeId(0))), (0, 0));
    image.assert_invariants();
}

#[test]
fn a_full_table_refuses_only_new_groups_of_its_largest_holder() {
    let mut image = started();
    let mut set = |user, group: usize| run(&mut image, &alter(user, &group.to_string(), LOCK, Some("1s"))).is_ok();
    assert!((0..CONFIGURED_GROUP_COUNT_MAX).all(|group| set("tenant", group)));
    assert!(!set("tenant", usize::MAX) && set("tenant", 0) && set("shop", usize::MAX));
}

#[test]
fn full_memory_refuses_a_new_group_and_allows_changes() {
    let mut image = started();
    run(&mut image, &alter("shop", "mail", LOCK, Some("1s"))).unwrap();
    let fits = |group| {
        let record = image.propose(alter("shop", group, "ouzel.share.order", Some("key"))).unwrap();
        image.check_memory(&record, image.memory_bytes(NodeId(0))).is_ok()
    };
    assert_eq!(["mail", "other"].map(fits), [true, false]);
}

#[test]
fn a_session_must_be_longer_than_the_heartbeat_interval() {
    let mut image = started();
    for kind in ["consumer", "share"] {
        let mut set = |name, text| run(&mut image, &alter("shop", "mail", &format!("{kind}.{name}"), text)).is_ok();
        assert!(!set("session.timeout.ms", Some("5s")));
        assert!(set("heartbeat.interval.ms", Some("1s")) && set("session.timeout.ms", Some("5s")));
        assert!(!set("heartbeat.interval.ms", None));
    }
}

#[test]
fn a_group_has_a_warning_until_its_topic_takes_dead_letters() {
    let mut image = started();
    let name = || "dlq.mail".to_owned();
    let topic_id = TopicId(1);
    let configs = vec![("errors.deadletterqueue.group.enable".to_owned(), Some("true".to_owned()))];
    for (command, warning_count) in [
        (alter("shop", "mail", GroupSetting::DEAD_LETTER_TOPIC.name, Some("dlq.mail")), 1),
        (
            Command::CreateTopic {
                name: name(),
                topic_id,
                partitions: 1,
                replication_factor: 1,
                configs: vec![],
                holder: Holder::UNKNOWN,
            },
            1,
        ),
        (Command::AlterTopic { name: name(), partitions: None, configs }, 0),
    ] {
        run(&mut image, &command).unwrap();
        assert_eq!(image.group_warnings("mail").len(), warning_count, "{command:?}");
    }
}
