//! Tests of the settings of groups in the metadata.

use ouzel_protocol::native::{Field, Reader};
use ouzel_protocol::{Incarnation, NodeId, TopicId};

use super::*;
use crate::Command;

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
