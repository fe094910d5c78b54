//! Tests of the rules of committed offsets, one example each: who may commit, which offsets are returned, and when they
//! expire.

use ouzel_groups::{GroupConfig, GroupError, GroupRecord, WallMs};
use ouzel_protocol::{LeaderEpoch, PartitionIndex, TopicId};

use crate::support::{Fixture, GROUP, JoinFields, WALL_START, again, caller, hasty, subscription};

const NOBODY: i32 = -1;

#[test]
fn a_consumer_that_is_no_member_commits_to_an_empty_group_only() {
    let mut fixture = Fixture::new(hasty());
    assert_eq!(fixture.commit(caller("", NOBODY), "orders", 0, 7), Ok(()), "that makes the group");
    assert_eq!((fixture.state(), fixture.offset("orders", 0)), ("Empty", Some(7)));
    let illegal = fixture.commit(caller("a", 1), "orders", 0, 8);
    assert_eq!(illegal, Err(GroupError::UnknownMember), "who claims a generation has to be in it");
    let ids = fixture.stable(&[JoinFields::default()]);
    assert_eq!(fixture.commit(caller("", NOBODY), "orders", 0, 8), Err(GroupError::UnknownMember));
    assert_eq!(fixture.offset("orders", 0), Some(7), "a refusal changes nothing");
    fixture.leave(&[(&ids[0], None)]);
    assert_eq!(fixture.commit(caller("", NOBODY), "orders", 0, 8), Ok(()));
}

#[test]
fn a_commit_needs_the_current_generation_and_counts_as_a_heartbeat() {
    let mut fixture = Fixture::new(hasty());
    let unknown = fixture.commit(caller("a", 3), "orders", 0, 1);
    assert_eq!(unknown, Err(GroupError::UnknownGroup), "no such group, and none is made");
    assert_eq!(fixture.coordinator.group_count(), 0);
    let ids = fixture.stable(&[JoinFields::default(), JoinFields::default()]);
    assert_eq!(fixture.commit(caller(&ids[0], 2), "orders", 0, 5), Ok(()));
    for generation in [NOBODY, 1, 3] {
        let refused = fixture.commit(caller(&ids[0], generation), "orders", 0, 6);
        assert!(matches!(refused, Err(GroupError::IllegalGeneration { .. })), "{generation}");
    }
    assert_eq!(fixture.commit(caller("a", 2), "orders", 0, 6), Err(GroupError::UnknownMember));
    for _ in 0..3 {
        fixture.pass(9_000);
        assert_eq!(fixture.heartbeat(caller(&ids[1], 2)), Ok(()));
        assert_eq!(fixture.commit(caller(&ids[0], 2), "orders", 0, 6), Ok(()));
    }
    let waiter = fixture.ask_join(&again(&ids[0], &JoinFields::default()));
    assert_eq!(
        fixture.commit(caller(&ids[1], 2), "orders", 1, 9),
        Ok(()),
        "before it joins again it says how far it is"
    );
    let other = fixture.ask_join(&again(&ids[1], &JoinFields::default()));
    assert!(fixture.joined(waiter).is_ok() && fixture.joined(other).is_ok());
    assert_eq!(fixture.commit(caller(&ids[1], 3), "orders", 1, 9), Err(GroupError::RebalanceInProgress));
}

#[test]
fn each_partition_of_a_commit_has_its_own_outcome_and_keeps_all_fields() {
    let mut fixture = Fixture::new(hasty());
    let long = "x".repeat(4_097);
    let fits = "€".repeat(4_096);
    let partitions: &[(u32, u64, &str)] = &[(0, 1, ""), (1, 2, &long), (2, 3, &fits)];
    let waiter = fixture.ask_commit_for(
        caller("", NOBODY),
        Some(500),
        &[("orders", Some(9), partitions), ("bills", None, partitions)],
    );
    let outcomes = fixture.committed(waiter).expect("it may commit");
    assert_eq!(outcomes.iter().map(|result| result.topic.as_str()).collect::<Vec<_>>(), ["orders", "bills"]);
    let too_large = Err(GroupError::OffsetMetadataTooLarge { got: 4_097, max: 4_096 });
    for result in &outcomes {
        let outcomes: Vec<_> =
            result.partitions.iter().map(|result| (result.partition.0, result.outcome.clone())).collect();
        assert_eq!(outcomes, [(0, Ok(())), (1, too_large.clone()), (2, Ok(()))]);
    }
    assert_eq!(fixture.log.len(), 4, "what is refused is not written");
    for restarted in [false, true] {
        if restarted {
            fixture.restart();
        }
        let offsets = fixture.coordinator.group(GROUP).expect("it is there").offsets();
        let kept = offsets.get("orders", PartitionIndex(2)).expect("it was committed");
        assert_eq!((kept.offset, kept.leader_epoch, &*kept.metadata), (3, None, fits.as_str()));
        assert_eq!((kept.committed_at, kept.topic_id), (WallMs(WALL_START), Some(TopicId(9))));
        assert_eq!(kept.expires_at, Some(WallMs(WALL_START + 500)));
        assert_eq!(offsets.get("orders", PartitionIndex(1)), None);
        assert_eq!((offsets.count(), fixture.coordinator.offset_count()), (4, 4));
        assert_eq!(offsets.fetch("orders", Some(TopicId(8)), PartitionIndex(2)), None, "that was another topic");
        assert!(offsets.fetch("orders", Some(TopicId(9)), PartitionIndex(2)).is_some());
    }
}

#[test]
fn a_leader_epoch_is_kept_through_the_log() {
    let mut fixture = Fixture::new(hasty());
    fixture.commit(caller("", NOBODY), "orders", 0, 7).expect("anybody may");
    let mut log = fixture.log.clone();
    let [GroupRecord::OffsetCommit { commit, .. }] = &mut log[..] else { panic!("one record: {log:?}") };
    commit.leader_epoch = Some(LeaderEpoch(4));
    fixture.restart_with(log);
    let kept = fixture.coordinator.group(GROUP).and_then(|group| group.offsets().get("orders", PartitionIndex(0)));
    assert_eq!(kept.and_then(|commit| commit.leader_epoch), Some(LeaderEpoch(4)));
}

#[test]
fn offsets_in_use_are_not_deleted() {
    let mut fixture = Fixture::new(hasty());
    assert_eq!(fixture.delete_offsets("orders", &[0]), Err(GroupError::UnknownGroup));
    for topic in ["orders", "bills"] {
        fixture.commit(caller("", NOBODY), topic, 0, 7).expect("anybody may");
    }
    let ids = fixture.stable(&[JoinFields::default()]);
    let results = fixture.delete_offsets("orders", &[0, 1]).expect("a group of consumers says what it uses");
    assert!(results[0].partitions.iter().all(|partition| partition.outcome == Err(GroupError::SubscribedToTopic)));
    let written = fixture.log.len();
    let results = fixture.delete_offsets("bills", &[0, 1]).expect("a group of consumers says what it uses");
    assert!(
        results[0].partitions.iter().all(|partition| partition.outcome == Ok(())),
        "what is not there is forgotten already"
    );
    assert!(matches!(&fixture.log[written..], [GroupRecord::OffsetTombstone { .. }]));
    assert_eq!((fixture.offset("orders", 0), fixture.offset("bills", 0)), (Some(7), None));
    fixture.restart();
    assert_eq!((fixture.offset("orders", 0), fixture.offset("bills", 0)), (Some(7), None));
    assert!(
        fixture.delete_offsets("orders", &[0]).is_ok_and(|results| results[0].partitions[0].outcome.is_err()),
        "loaded too"
    );
    fixture.leave(&[(&ids[0], None)]);
    assert!(fixture.delete_offsets("orders", &[0]).is_ok_and(|results| results[0].partitions[0].outcome.is_ok()));

    let of_type = |protocol_type, metadata: &[u8]| JoinFields {
        protocol_type,
        protocols: vec![("range", metadata.to_vec())],
        ..JoinFields::default()
    };
    let mut fixture = Fixture::new(hasty());
    fixture.stable(&[of_type("connect", b"")]);
    assert_eq!(fixture.delete_offsets("orders", &[0]), Err(GroupError::NonEmptyGroup), "nobody can tell what it uses");
    let mut fixture = Fixture::new(hasty());
    fixture.stable(&[of_type("consumer", b"gibberish")]);
    let results = fixture.delete_offsets("orders", &[0]).expect("it is a group of consumers");
    assert_eq!(results[0].partitions[0].outcome, Err(GroupError::SubscribedToTopic), "it might use anything");
}

/// Returns settings with an offset retention of one hour, checked every minute.
fn brief() -> GroupConfig {
    GroupConfig { offsets_retention_ms: 3_600_000, offsets_retention_check_interval_ms: 60_000, ..hasty() }
}

#[test]
fn offsets_of_a_consumer_that_is_no_member_expire_by_their_commits_and_the_group_with_them() {
    let mut fixture = Fixture::new(brief());
    fixture.commit(caller("", NOBODY), "orders", 0, 1).expect("anybody may");
    fixture.pass(1_800_000);
    fixture.commit(caller("", NOBODY), "orders", 1, 1).expect("anybody may");
    fixture.pass(1_799_999);
    assert_eq!((fixture.offset("orders", 0), fixture.offset("orders", 1)), (Some(1), Some(1)));
    fixture.pass(60_000);
    assert_eq!((fixture.offset("orders", 0), fixture.offset("orders", 1)), (None, Some(1)));
    fixture.pass(1_800_000);
    assert_eq!((fixture.coordinator.group_count(), fixture.coordinator.offset_count()), (0, 0));
    let tombstones = fixture.log.iter().filter(|record| matches!(record, GroupRecord::OffsetTombstone { .. })).count();
    assert_eq!((tombstones, fixture.log.len()), (2, 4), "no tombstone for a group that was never written");
    fixture.restart();
    assert_eq!(fixture.coordinator.group_count(), 0);
}

#[test]
fn the_retention_of_offsets_begins_when_the_group_is_empty() {
    let mut fixture = Fixture::new(brief());
    let ids = fixture.stable(&[JoinFields { session_ms: 1_800_000, ..JoinFields::default() }]);
    fixture.commit(caller(&ids[0], 1), "orders", 0, 1).expect("a member commits");
    for _ in 0..5 {
        fixture.pass(1_700_000);
        assert_eq!(fixture.heartbeat(caller(&ids[0], 1)), Ok(()));
    }
    assert_eq!(fixture.offset("orders", 0), Some(1), "it is in use");
    fixture.leave(&[(&ids[0], None)]);
    fixture.pass(3_599_000);
    assert_eq!(fixture.offset("orders", 0), Some(1));
    fixture.restart();
    fixture.pass(120_000);
    assert_eq!(fixture.coordinator.group_count(), 0, "the record says since when it is empty");
    let last = &fixture.log[fixture.log.len() - 2..];
    assert!(matches!(last, [GroupRecord::OffsetTombstone { .. }, GroupRecord::ClassicGroupTombstone { .. }]));
}

#[test]
fn offsets_of_topics_that_nobody_subscribes_to_expire_under_a_live_group() {
    let mut fixture = Fixture::new(brief());
    let joining = JoinFields { session_ms: 1_800_000, ..JoinFields::default() };
    let ids = fixture.stable(std::slice::from_ref(&joining));
    let mut opaque = fixture.clone();
    for topic in ["orders", "bills"] {
        fixture.commit(caller(&ids[0], 1), topic, 0, 1).expect("a member commits");
    }
    for _ in 0..3 {
        fixture.pass(1_700_000);
        assert_eq!(fixture.heartbeat(caller(&ids[0], 1)), Ok(()));
    }
    assert_eq!((fixture.offset("orders", 0), fixture.offset("bills", 0)), (Some(1), None));

    // A member commits an offset of `bills` and then subscribes to that topic. Its earlier subscription does not
    // matter, so the offset is kept.
    opaque.commit(caller(&ids[0], 1), "bills", 0, 1).expect("a member commits");
    let protocols = vec![("range", subscription(&["bills"]))];
    let waiter = opaque.ask_join(&JoinFields { protocols, ..again(&ids[0], &joining) });
    assert!(opaque.joined(waiter).is_ok());
    let waiter = opaque.ask_sync(caller(&ids[0], 2), &[]);
    assert!(opaque.synced(waiter).is_ok());
    for _ in 0..3 {
        opaque.pass(1_700_000);
        assert_eq!(opaque.heartbeat(caller(&ids[0], 2)), Ok(()));
    }
    assert_eq!(opaque.offset("bills", 0), Some(1));
}

#[test]
fn a_group_outlives_its_last_deleted_offset_until_it_is_deleted_or_swept() {
    let mut fixture = Fixture::new(hasty());
    for is_deleted in [true, false] {
        fixture.commit(caller("", NOBODY), "orders", 0, 7).expect("the group has no members");
        fixture.delete_offsets("orders", &[0]).expect("the group exists");
        assert_eq!(fixture.state(), "Empty");

        if is_deleted {
            assert_eq!(fixture.delete_group(), Ok(()));
        } else {
            fixture.pass(hasty().offsets_retention_check_interval_ms.into());
        }
        assert_eq!(fixture.coordinator.group_count(), 0);
    }
}

#[test]
fn deleting_a_topic_deletes_its_offsets() {
    let mut fixture = Fixture::new(hasty());
    for (topic_id, partition) in [(1, 0), (1, 1), (2, 2)] {
        let waiter = fixture.ask_commit(caller("", NOBODY), &[("orders", Some(topic_id), &[(partition, 7, "")])]);
        assert!(fixture.committed(waiter).is_ok());
    }
    fixture.commit(caller("", NOBODY), "bills", 0, 7).expect("anybody may");
    fixture.coordinator.drop_topic("orders", Some(TopicId(1)));
    fixture.pass(0);
    let left = [("orders", 0), ("orders", 1), ("orders", 2), ("bills", 0)].map(|(topic, at)| fixture.offset(topic, at));
    assert_eq!(left, [None, None, Some(7), Some(7)], "the topic that has the name now keeps its own");
    fixture.coordinator.drop_topic("orders", Some(TopicId(2)));
    fixture.coordinator.drop_topic("bills", None);
    fixture.pass(0);
    assert_eq!(fixture.coordinator.group_count(), 0, "a group that was offsets only is gone with the last");
    fixture.restart();
    assert_eq!(fixture.coordinator.group_count(), 0);
}

#[test]
fn many_offsets_are_forgotten_in_slices() {
    let mut fixture = Fixture::new(brief());
    let partitions: Vec<(u32, u64, &str)> = (0..20_000).map(|partition| (partition, 1, "")).collect();
    for topic in ["orders", "bills"] {
        let waiter = fixture.ask_commit(caller("", NOBODY), &[(topic, None, &partitions)]);
        assert!(fixture.committed(waiter).is_ok());
    }
    let written = fixture.log.len();
    fixture.coordinator.drop_topic("orders", None);
    let effects = fixture.coordinator.tick(fixture.now);
    assert_eq!(effects.records.len(), 8_192, "other work has its turn");
    fixture.take(effects);
    assert_eq!(fixture.coordinator.next_deadline().0, 0, "there is more to do");
    fixture.pass(0);
    assert_eq!((fixture.log.len() - written, fixture.coordinator.offset_count()), (20_000, 20_000));
    fixture.pass(3_660_000);
    assert_eq!((fixture.log.len() - written, fixture.coordinator.group_count()), (40_000, 0));
}
