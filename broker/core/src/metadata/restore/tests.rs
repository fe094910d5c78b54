use std::net::Ipv4Addr;

use ouzel_protocol::holders::Holder;
use ouzel_protocol::{Incarnation, NodeId};

use super::*;
use crate::access::{Resource, Subject};
use crate::metadata::OwnerId;
use crate::{Command, FinalOffset};

const ORIGINAL: TopicId = TopicId(1);
const RECREATED: TopicId = TopicId(2);
const RESTORED: TopicId = TopicId(3);
const KEPT: TopicId = TopicId(4);

/// Applies a command, and checks that its record and the new image survive their encodings.
fn change(image: &mut MetadataImage, command: Command) -> Result<(), MetadataError> {
    let record = Record::decode(&image.propose(command)?.encode()).unwrap();
    image.apply(&record).unwrap();
    image.assert_invariants();
    assert_eq!(MetadataImage::decode_snapshot(&image.encode_snapshot()).as_ref(), Ok(&*image));
    Ok(())
}

fn node_with_a_bucket() -> MetadataImage {
    let mut image = MetadataImage::new();
    change(&mut image, Command::NodeStarted { node: NodeId(0), incarnation: Incarnation(1), shards: 1 }).unwrap();
    change(&mut image, Command::SetBucketOwner { before: None, owner: OwnerId(1) }).unwrap();
    image
}

fn create(name: &str, topic_id: TopicId, partitions: u32) -> Command {
    let name = name.to_owned();
    Command::CreateTopic { name, topic_id, partitions, replication_factor: 1, configs: vec![], holder: Holder::UNKNOWN }
}

fn begin(source: &str, accepts_loss: bool, replaces: Option<(TopicId, &str)>) -> Command {
    let replaces = replaces.map(|(topic_id, name)| ReplacedTopic { topic_id, kept_name: name.to_owned() });
    Command::BeginRestore {
        name: "orders".to_owned(),
        topic_id: RESTORED,
        partitions: 2,
        replication_factor: 1,
        configs: Vec::new(),
        holder: Holder::UNKNOWN,
        start: RestoreStart { plan: RestorePlan { source: source.to_owned(), accepts_loss, replaces }, kept_id: KEPT },
    }
}

fn report(topic_id: TopicId, partition: u32, end: u64) -> Command {
    let offset = FinalOffset { topic_id, partition: PartitionIndex(partition), end: Offset(end) };
    Command::ReportFinalOffsets { offsets: vec![offset] }
}

fn gap(partition: u32, start: u64, end: u64) -> OffsetGap {
    OffsetGap { partition: PartitionIndex(partition), start: Offset(start), end: Offset(end) }
}

#[test]
fn only_finishing_a_restore_makes_its_topic_visible() {
    let mut image = node_with_a_bucket();
    change(&mut image, begin("7", false, None)).unwrap();
    let configs = vec![("retention.ms".to_owned(), None)];
    change(&mut image, Command::AlterTopic { name: "orders".to_owned(), partitions: None, configs }).unwrap();
    assert!(image.topic(RESTORED).unwrap().is_restoring());
    assert_eq!(image.topic(RESTORED).unwrap().state(), TopicState::Restoring);

    for gaps in [vec![gap(2, 0, 0)], vec![gap(0, 5, 4)], vec![gap(0, 1, 5), gap(0, 4, 6)]] {
        assert!(change(&mut image, Command::FinishRestore { topic_id: RESTORED, gaps }).is_err());
    }
    for gaps in [vec![gap(0, 1, 2), gap(0, 5, 9), gap(1, 3, 3)], Vec::new()] {
        change(&mut image, Command::FinishRestore { topic_id: RESTORED, gaps }).unwrap();
    }

    let topic = image.topic(RESTORED).unwrap();
    let first_epoch = topic.partitions[0].leader_epoch;
    let end = |partition, epoch| topic.end_of_earlier_epoch(PartitionIndex(partition), epoch);
    assert!(!topic.is_restoring());
    assert_eq!(topic.state(), TopicState::Active);
    assert_eq!([end(0, LeaderEpoch(0)), end(1, LeaderEpoch(0))], [Some(Offset(9)), Some(Offset(3))]);
    assert_eq!(end(0, first_epoch), None);
}

#[test]
fn a_restore_continues_only_from_the_same_backup_and_remembers_an_accepted_loss() {
    let mut image = node_with_a_bucket();
    for accepts_loss in [false, true, false] {
        change(&mut image, begin("7", accepts_loss, None)).unwrap();
    }
    assert!(image.topic(RESTORED).unwrap().restore.as_ref().unwrap().status.accepts_loss);
    assert!(change(&mut image, begin("8", false, None)).is_err());
}

#[test]
fn a_replaced_topic_keeps_its_partitions_under_another_name_and_id() {
    let mut image = node_with_a_bucket();
    change(&mut image, create("orders", RECREATED, 1)).unwrap();
    change(&mut image, create("taken", TopicId(9), 1)).unwrap();
    let partitions = image.topic(RECREATED).unwrap().partitions.clone();

    let refused = [None, Some((ORIGINAL, "old")), Some((RECREATED, "taken")), Some((RECREATED, "orders"))];
    for replaces in refused.into_iter().chain([Some((RECREATED, internal::OFFSETS_TOPIC)), Some((RECREATED, "a/b"))]) {
        assert!(change(&mut image, begin("7", false, replaces)).is_err(), "{replaces:?}");
    }

    change(&mut image, begin("7", false, Some((RECREATED, "old")))).unwrap();
    let kept = image.topic_named("old").unwrap();
    let restored = image.topic_named("orders").unwrap();
    assert_eq!((kept.topic_id, &kept.partitions, image.topic(RECREATED)), (KEPT, &partitions, None));
    assert_eq!(kept.config.rules().retention_ms, None);
    assert!(restored.is_restoring() && restored.partitions[0].leader_epoch > partitions[0].leader_epoch);
}

#[test]
fn the_new_name_of_a_replaced_topic_lets_nobody_in() {
    let mut image = node_with_a_bucket();
    change(&mut image, create("orders", RECREATED, 1)).unwrap();
    let acl = AclBinding::allow("User:eve", Operation::Read, ResourceType::Topic, "old");
    change(&mut image, Command::AlterAccess { change: AccessChange::AddAcl { acl } }).unwrap();

    change(&mut image, begin("7", false, Some((RECREATED, "old")))).unwrap();
    let eve = Subject { principal: "User:eve", host: Ipv4Addr::LOCALHOST.into() };
    assert!(!image.access.allows(eve, Operation::Read, Resource::topic("old")));
}

#[test]
fn the_end_of_a_partition_is_only_proven_once_every_later_namesake_has_reported_it() {
    let mut image = node_with_a_bucket();
    change(&mut image, create("orders", ORIGINAL, 2)).unwrap();
    change(&mut image, Command::DeleteTopicById { topic_id: ORIGINAL }).unwrap();
    change(&mut image, create("orders", RECREATED, 1)).unwrap();
    change(&mut image, begin("7", false, Some((RECREATED, "old")))).unwrap();
    let ends = |image: &MetadataImage, original| image.deleted_ends(image.topic(RESTORED).unwrap(), Some(original));

    change(&mut image, report(ORIGINAL, 0, 200)).unwrap();
    change(&mut image, report(ORIGINAL, 1, 50)).unwrap();
    assert_eq!(ends(&image, ORIGINAL), [None, Some(Offset(50))]);

    change(&mut image, report(RECREATED, 0, 300)).unwrap();
    assert_eq!(ends(&image, ORIGINAL), [Some(Offset(300)), Some(Offset(50))]);
    assert_eq!(ends(&image, TopicId(99)), [None, None], "nothing is known about a topic of another cluster");
}

#[test]
fn the_oldest_deleted_topics_are_forgotten() {
    let mut image = node_with_a_bucket();
    let topic_ids = [1, 2, 3, 4].map(TopicId);
    for topic_id in topic_ids {
        for command in [create("wide", topic_id, 10_000), Command::DeleteTopicById { topic_id }] {
            image.apply(&image.propose(command).unwrap()).unwrap();
        }
    }
    assert_eq!(topic_ids.map(|topic_id| image.remembers_deleted(topic_id)), [false, true, true, true]);
}

#[test]
fn a_user_who_deletes_many_topics_only_makes_the_cluster_forget_its_own() {
    let mut image = node_with_a_bucket();
    let mut create_and_delete = |name: &str, id, partitions, user| {
        let (name, topic_id, holder) = (name.to_owned(), TopicId(id), Holder::user(user));
        let create =
            Command::CreateTopic { name, topic_id, partitions, replication_factor: 1, configs: vec![], holder };
        for command in [create, Command::DeleteTopicById { topic_id }] {
            image.apply(&image.propose(command).unwrap()).unwrap();
        }
    };
    create_and_delete("orders", 1, 3, "shop");
    create_and_delete("payments", 2, 3, "shop");
    create_and_delete("payments", 3, 1, "eve");
    (4..8).for_each(|id| create_and_delete("wide", id, 10_000, "eve"));

    // Without the end of its later namesake, that of `payments` would prove nothing.
    assert_eq!([1, 2, 3, 7].map(|id| image.remembers_deleted(TopicId(id))), [true, false, false, true]);
}
