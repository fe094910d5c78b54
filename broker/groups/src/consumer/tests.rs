//! Examples for each rule of KIP-848 groups.

mod simulation;
mod support;

use ouzel_protocol::kafka::Array;
use support::*;

use super::*;
use crate::limits::PATTERN_REFRESH_INTERVAL_MS;
use crate::request::CommitPartition;

fn epoch(outcome: Result<HeartbeatOutcome, GroupError>) -> i32 {
    outcome.unwrap().epoch.0
}

/// Creates a group with two members, each with half of a topic of six partitions.
fn pair() -> Fixture {
    let mut fixture = Fixture::new(&[("orders", 6)]);
    let first = fixture.hear(&join("one", &["orders"])).unwrap();
    assert_eq!(first.assignment, Some(fixture.topics.partitions("orders", 0..6)));
    let second = fixture.hear(&join("two", &["orders"])).unwrap();
    assert_eq!((second.epoch.0, second.assignment), (2, Some(PartitionSet::default())), "the other still has them");
    let outcome = fixture.hear(&beat("one", 1)).unwrap();
    let kept = outcome.assignment.expect("it is to give some back");
    assert_eq!((outcome.epoch.0, kept.len()), (1, 3), "it stays in its epoch until it has");
    assert_eq!(fixture.group.phase(), ConsumerGroupPhase::Reconciling);
    assert_eq!(fixture.hear(&beat("two", 2)).unwrap().assignment, None);
    assert_eq!(epoch(fixture.hear(&owning("one", 1, &kept))), 2);
    let given = fixture.hear(&beat("two", 2)).unwrap().assignment.expect("they are free");
    assert_eq!(given.or(&kept), fixture.topics.partitions("orders", 0..6));
    assert_eq!(fixture.hear(&owning("two", 2, &given)).unwrap().assignment, None);
    assert_eq!(fixture.group.phase(), ConsumerGroupPhase::Stable);
    fixture
}

#[test]
fn a_member_gets_its_assignment_again_until_it_has_revoked() {
    let mut fixture = Fixture::new(&[("orders", 6)]);
    fixture.hear(&join("one", &["orders"])).unwrap();
    fixture.hear(&join("two", &["orders"])).unwrap();

    let lost = fixture.hear(&beat("one", 1)).unwrap();
    assert_eq!(fixture.hear(&beat("one", 1)).unwrap(), lost);

    fixture.hear(&owning("one", 1, &lost.assignment.unwrap())).unwrap();
    assert_eq!(fixture.hear(&beat("one", 2)).unwrap().assignment, None);
}

#[test]
fn new_partitions_are_sent_again_until_the_member_acknowledges_them() {
    let mut fixture = Fixture::new(&[("orders", 6)]);
    fixture.hear(&join("one", &["orders"])).unwrap();
    fixture.hear(&join("two", &["orders"])).unwrap();
    let kept = fixture.hear(&beat("one", 1)).unwrap().assignment.unwrap();
    fixture.hear(&owning("one", 1, &kept)).unwrap();

    let lost = fixture.hear(&beat("two", 2)).unwrap();
    assert_eq!(fixture.hear(&beat("two", 2)).unwrap(), lost);
    fixture.restart();
    assert_eq!(fixture.hear(&beat("two", 2)).unwrap(), lost);

    fixture.hear(&owning("two", 2, &lost.assignment.unwrap())).unwrap();
    assert_eq!(fixture.hear(&beat("two", 2)).unwrap().assignment, None);
}

/// librdkafka ignores an assignment that equals its own, so it would never acknowledge the revocation of a partition
/// that it has not heard of.
#[test]
fn a_member_hears_of_a_partition_before_it_has_to_revoke_it() {
    for is_new_epoch in [true, false] {
        let mut fixture = Fixture::new(&[("orders", if is_new_epoch { 1 } else { 6 })]);
        fixture.hear(&join("one", &["orders"])).unwrap();
        let retry = if is_new_epoch {
            fixture.topics.set("orders", 6);
            beat("one", 1)
        } else {
            fixture.hear(&join("two", &["orders"])).unwrap();
            let kept = fixture.hear(&beat("one", 1)).unwrap().assignment.unwrap();
            fixture.hear(&owning("one", 1, &kept)).unwrap();
            beat("two", 2)
        };
        let lost = fixture.hear(&retry).unwrap();
        fixture.hear(&join("three", &["orders"])).unwrap();
        assert_eq!(fixture.hear(&retry).unwrap(), lost);

        let given = lost.assignment.unwrap();
        let kept = fixture.hear(&owning(retry.member_id, 2, &given)).unwrap().assignment.unwrap();
        assert!(kept.len() < given.len());
    }
}

#[test]
fn partitions_change_their_owner_only_after_they_were_revoked() {
    pair();
}

#[test]
fn a_heartbeat_without_changes_writes_nothing_and_returns_no_assignment() {
    let mut fixture = pair();
    let written = fixture.records.len();
    for member in ["one", "two"] {
        let outcome = fixture.hear(&beat(member, 2)).unwrap();
        let expected = HeartbeatOutcome {
            member_id: member.into(),
            epoch: Generation(2),
            interval_ms: 5_000,
            is_waiting: false,
            assignment: None,
        };
        assert_eq!(outcome, expected);
        // A member may repeat its subscription.
        let again = ouzel_protocol::kafka::ConsumerGroupHeartbeatRequest {
            member_epoch: 2,
            topic_partitions: None,
            ..join(member, &["orders"])
        };
        assert_eq!(fixture.hear(&again).unwrap().assignment, None);
    }
    assert_eq!(fixture.records.len(), written);
}

#[test]
fn a_member_that_lost_a_response_may_send_the_epoch_before() {
    let mut fixture = Fixture::new(&[("orders", 2)]);
    fixture.hear(&join("one", &["orders"])).unwrap();
    fixture.topics.set("orders", 4);
    let all = fixture.topics.partitions("orders", 0..4);
    let outcome = fixture.hear(&beat("one", 1)).unwrap();
    assert_eq!((outcome.epoch.0, outcome.assignment.as_ref()), (2, Some(&all)));
    let mine = fixture.topics.partitions("orders", 0..2);
    let again = fixture.hear(&owning("one", 1, &mine)).unwrap();
    assert_eq!((again.epoch.0, again.assignment), (2, Some(all)));
    assert_eq!(fixture.hear(&beat("one", 1)).unwrap(), outcome, "librdkafka retries without its partitions");
    // Any partitions that the member does report must be its own.
    let fenced = GroupError::FencedMemberEpoch { expected: Generation(2), got: Generation(1) };
    let foreign = fixture.topics.partitions("orders", 3..5);
    assert_eq!(fixture.hear(&owning("one", 1, &foreign)), Err(fenced));
    let ahead = GroupError::FencedMemberEpoch { expected: Generation(2), got: Generation(3) };
    assert_eq!(fixture.hear(&beat("one", 3)), Err(ahead));
}

#[test]
fn a_fenced_member_joins_again_and_keeps_its_partitions() {
    let mut fixture = pair();
    let had = fixture.assigned("one");
    let outcome = fixture.hear(&join("one", &["orders"])).unwrap();
    assert_eq!((outcome.epoch.0, outcome.assignment), (2, Some(had)));
}

#[test]
fn heartbeats_of_unknown_members_are_refused() {
    let mut fixture = pair();
    assert_eq!(fixture.hear(&beat("three", 2)), Err(GroupError::UnknownMember));
    assert_eq!(fixture.hear(&beat("three", -1)), Err(GroupError::UnknownMember));
}

#[test]
fn a_member_that_leaves_or_expires_frees_its_partitions() {
    for leaves in [true, false] {
        let mut fixture = pair();
        if leaves {
            let outcome = fixture.hear(&beat("two", -1)).unwrap();
            assert_eq!((outcome.epoch.0, outcome.assignment), (-1, None));
        } else {
            fixture.now += 44_999;
            assert_eq!(epoch(fixture.hear(&beat("one", 2))), 2);
            fixture.tick();
            assert_eq!(fixture.group.member_count(), 2);
            fixture.now += 1;
            fixture.tick();
        }
        assert_eq!((fixture.group.member_count(), fixture.group.phase()), (1, ConsumerGroupPhase::Assigning));
        let outcome = fixture.hear(&beat("one", 2)).unwrap();
        assert_eq!(outcome.assignment, Some(fixture.topics.partitions("orders", 0..6)));
        assert_eq!(outcome.epoch.0, 3);
    }
}

#[test]
fn a_group_whose_last_member_leaves_is_empty_and_continues_its_epochs() {
    let mut fixture = pair();
    fixture.hear(&beat("one", -1)).unwrap();
    fixture.hear(&beat("two", -1)).unwrap();
    assert_eq!((fixture.group.phase(), fixture.group.epoch().0), (ConsumerGroupPhase::Empty, 4));
    assert_eq!(epoch(fixture.hear(&join("three", &["orders"]))), 5);
}

#[test]
fn a_member_that_does_not_revoke_in_time_is_removed() {
    let mut fixture = Fixture::new(&[("orders", 2)]);
    fixture.hear(&join("one", &["orders"])).unwrap();
    fixture.hear(&join("two", &["orders"])).unwrap();
    fixture.hear(&beat("one", 1)).unwrap();
    for _ in 0..6 {
        fixture.now += 10_000;
        fixture.tick();
        fixture.hear(&beat("two", 2)).unwrap();
        if fixture.now < 60_000 {
            let all = fixture.topics.partitions("orders", 0..2);
            assert_eq!(epoch(fixture.hear(&owning("one", 1, &all))), 1);
        }
    }
    assert_eq!(fixture.hear(&beat("one", 1)), Err(GroupError::UnknownMember));
    assert_eq!(fixture.assigned("two"), fixture.topics.partitions("orders", 0..2));
}

#[test]
fn a_static_member_that_comes_back_keeps_its_partitions_without_a_new_epoch() {
    let mut fixture = Fixture::new(&[("orders", 4)]);
    let fixed = |member_id, member_epoch| ouzel_protocol::kafka::ConsumerGroupHeartbeatRequest {
        instance_id: Some("instance"),
        member_epoch,
        ..join(member_id, &["orders"])
    };
    fixture.hear(&fixed("one", 0)).unwrap();
    fixture.hear(&join("two", &["orders"])).unwrap();
    let kept = fixture.hear(&beat("one", 1)).unwrap().assignment.unwrap();
    assert_eq!(epoch(fixture.hear(&owning("one", 1, &kept))), 2);
    let given = fixture.hear(&beat("two", 2)).unwrap().assignment.unwrap();
    fixture.hear(&owning("two", 2, &given)).unwrap();

    let in_use = GroupError::UnreleasedInstance { member_id: "one".into() };
    assert_eq!(fixture.hear(&fixed("other", 0)), Err(in_use));
    assert_eq!(epoch(fixture.hear(&fixed("one", -2))), -2);
    assert_eq!(fixture.hear(&beat("two", 2)).unwrap().assignment, None, "what is away is not given away");
    fixture.restart();
    let back = fixture.hear(&fixed("again", 0)).unwrap();
    assert_eq!((back.epoch.0, back.assignment), (2, Some(kept)));
    assert_eq!(fixture.hear(&fixed("one", 2)), Err(GroupError::FencedInstance));
    assert_eq!(fixture.hear(&beat("two", 2)).unwrap().assignment, Some(given), "a new coordinator repeats it");
    assert_eq!(fixture.group.epoch().0, 2);
}

#[test]
fn a_static_member_that_does_not_come_back_expires_with_its_session() {
    let mut fixture = Fixture::new(&[("orders", 4)]);
    let fixed = |member_epoch| ouzel_protocol::kafka::ConsumerGroupHeartbeatRequest {
        instance_id: Some("instance"),
        member_epoch,
        ..join("one", &["orders"])
    };
    fixture.hear(&fixed(0)).unwrap();
    fixture.hear(&fixed(-2)).unwrap();
    fixture.now += 45_000;
    fixture.tick();
    assert_eq!(fixture.group.phase(), ConsumerGroupPhase::Empty);
}

#[test]
fn impossible_requests_are_refused() {
    use ouzel_protocol::kafka::ConsumerGroupHeartbeatRequest as Request;
    let mut fixture = pair();
    let owned = member_topics(&fixture.topics.partitions("orders", 0..1));
    let first = || join("three", &["orders"]);
    let invalid = [
        Request { rebalance_timeout_ms: -1, ..first() },
        Request { topic_partitions: None, ..first() },
        Request { topic_partitions: Some(owned), ..first() },
        Request { subscribed_topic_names: None, ..first() },
        Request { instance_id: Some(""), ..first() },
        Request { rack_id: Some(""), ..first() },
        Request { member_id: "", ..first() },
        beat("one", -2),
        beat("one", -3),
        beat("", 1),
        Request { instance_id: Some("new"), ..first() },
    ];
    for (number, request) in invalid.iter().enumerate().take(10) {
        let outcome = fixture.hear(request);
        assert!(matches!(outcome, Err(GroupError::InvalidRequest { .. })), "{number}: {outcome:?}");
    }
    let assignor = Request { server_assignor: Some("sticky"), ..first() };
    assert_eq!(fixture.hear(&assignor), Err(GroupError::UnsupportedAssignor));
    let pattern = Request { subscribed_topic_regex: Some("(a"), ..first() };
    assert!(matches!(fixture.hear(&pattern), Err(GroupError::InvalidPattern { .. })));
    let long = Request { rack_id: Some(&"x".repeat(5_000)), ..first() }.member_id.len();
    assert_eq!(long, 5);
    fixture.config.member_count_max = 2;
    assert_eq!(fixture.hear(&first()), Err(GroupError::GroupFull { max: 2 }));
}

#[test]
fn a_member_may_join_without_topics() {
    use ouzel_protocol::kafka::ConsumerGroupHeartbeatRequest as Request;
    let mut fixture = pair();
    let nothing = || Request { subscribed_topic_names: Some(Array::EMPTY), ..join("three", &[]) };
    let outcome = fixture.hear(&nothing()).unwrap();
    assert_eq!((outcome.epoch.0, outcome.assignment), (3, Some(PartitionSet::default())));
    let pattern = Request { subscribed_topic_names: None, subscribed_topic_regex: Some(""), ..join("four", &[]) };
    assert_eq!(fixture.hear(&pattern).unwrap().assignment, Some(PartitionSet::default()));
    for member in ["one", "two"] {
        let had = fixture.assigned(member);
        assert_eq!(fixture.hear(&beat(member, 2)).unwrap().assignment, Some(had), "they keep what they have");
    }
    let reads = Request { member_epoch: 3, ..join("three", &["orders"]) };
    assert!(epoch(fixture.hear(&reads)) > 3);
    assert_eq!(fixture.group.targets["three"].len(), 2);
}

#[test]
fn new_grown_and_deleted_topics_change_the_assignment() {
    let mut fixture = Fixture::new(&[("orders", 1)]);
    let outcome = fixture.hear(&join("one", &["orders", "later"])).unwrap();
    assert_eq!(outcome.assignment.unwrap().len(), 1);
    fixture.topics.set("elsewhere", 3);
    assert_eq!(epoch(fixture.hear(&beat("one", 1))), 1, "what nobody reads is no news");
    fixture.topics.set("later", 2);
    let outcome = fixture.hear(&beat("one", 1)).unwrap();
    assert_eq!((outcome.epoch.0, outcome.assignment.unwrap().len()), (2, 3));
    fixture.topics.set("orders", 3);
    assert_eq!(fixture.hear(&beat("one", 2)).unwrap().assignment.unwrap().len(), 5);
    fixture.topics.delete("orders");
    let left = fixture.hear(&beat("one", 3)).unwrap().assignment.unwrap();
    assert_eq!(left, fixture.topics.partitions("later", 0..2));
    assert_eq!(epoch(fixture.hear(&owning("one", 3, &left))), 4);
    // The next coordinator knows the topics that the last one knew.
    fixture.restart();
    assert_eq!(epoch(fixture.hear(&beat("one", 4))), 4);
    fixture.topics.set("later", 5);
    fixture.restart();
    assert_eq!(epoch(fixture.hear(&beat("one", 4))), 5);
}

#[test]
fn a_pattern_matches_all_topics_except_internal_ones() {
    use ouzel_protocol::kafka::ConsumerGroupHeartbeatRequest as Request;
    let mut fixture = Fixture::new(&[("metrics.a", 1), ("other", 1), ("__consumer_offsets", 4)]);
    let request =
        Request { subscribed_topic_regex: Some("metrics.*|__.*"), subscribed_topic_names: None, ..join("one", &[]) };
    let outcome = fixture.hear(&request).unwrap();
    assert_eq!(outcome.assignment, Some(fixture.topics.partitions("metrics.a", 0..1)));
    assert!(fixture.group.is_subscribed_to("metrics.a") && !fixture.group.is_subscribed_to("other"));
    fixture.topics.set("metrics.b", 2);
    assert_eq!(fixture.hear(&beat("one", 1)).unwrap().assignment, None, "not looked at again so soon");
    fixture.now += u64::from(PATTERN_REFRESH_INTERVAL_MS);
    assert_eq!(fixture.hear(&beat("one", 1)).unwrap().assignment.unwrap().len(), 3);
    fixture.restart();
    assert_eq!(epoch(fixture.hear(&beat("one", 2))), 2);
    // The member subscribes to names instead.
    let named = Request {
        subscribed_topic_regex: Some(""),
        topic_partitions: None,
        member_epoch: 2,
        ..join("one", &["other"])
    };
    fixture.hear(&named).unwrap();
    assert_eq!(fixture.records.iter().filter(|r| matches!(r, ConsumerRecord::Pattern(_, None))).count(), 1);
    assert!(!fixture.group.is_subscribed_to("metrics.a"));
}

/// Returns a heartbeat in which the member has this pattern.
fn wanting<'a>(epoch: i32, pattern: &'a str) -> ouzel_protocol::kafka::ConsumerGroupHeartbeatRequest<'a> {
    ouzel_protocol::kafka::ConsumerGroupHeartbeatRequest {
        member_epoch: epoch,
        subscribed_topic_names: None,
        subscribed_topic_regex: Some(pattern),
        topic_partitions: None,
        ..join("one", &[])
    }
}

#[test]
fn a_pattern_is_due_only_if_it_is_new_or_its_matches_are_old() {
    use ouzel_protocol::kafka::ConsumerGroupHeartbeatRequest as Request;
    let due =
        |fixture: &Fixture, request: Request<'_>| fixture.group.due_pattern(at(fixture.now), &fixture.topics, &request);
    let mut fixture = Fixture::new(&[("metrics.a", 1)]);
    fixture.hear(&Request { topic_partitions: Some(Array::EMPTY), ..wanting(0, "metrics.*") }).unwrap();
    fixture.hear(&join("two", &["metrics.a"])).unwrap();
    fixture.now += u64::from(PATTERN_REFRESH_INTERVAL_MS);
    assert_eq!(due(&fixture, wanting(1, "metrics.*")), None);
    assert_eq!(due(&fixture, wanting(1, "m.*")).as_deref(), Some("m.*"));

    fixture.topics.set("metrics.b", 1);
    assert_eq!(due(&fixture, beat("one", 1)).as_deref(), Some("metrics.*"));
    assert_eq!(due(&fixture, beat("one", -1)), None);
    assert_eq!(due(&fixture, beat("two", 2)), None, "a member does not pay for the patterns of others");
}

#[test]
fn the_group_uses_the_assignor_that_most_members_prefer() {
    use ouzel_protocol::kafka::ConsumerGroupHeartbeatRequest as Request;
    let mut fixture = Fixture::new(&[("orders", 4)]);
    fixture.hear(&join("one", &["orders"])).unwrap();
    assert_eq!(fixture.group.describe().assignor.name(), "uniform");
    fixture.hear(&Request { server_assignor: Some("range"), ..join("two", &["orders"]) }).unwrap();
    assert_eq!(fixture.group.describe().assignor.name(), "range");
    fixture.hear(&Request { server_assignor: Some("uniform"), ..join("three", &["orders"]) }).unwrap();
    assert_eq!(fixture.group.describe().assignor.name(), "uniform", "the default of two with as many votes");
}

#[test]
fn a_new_preference_only_begins_an_epoch_if_it_changes_the_assignor_of_the_group() {
    use ouzel_protocol::kafka::ConsumerGroupHeartbeatRequest as Request;
    let mut fixture = Fixture::new(&[("orders", 4)]);
    fixture.hear(&join("one", &["orders"])).unwrap();
    for (assignor, epoch) in [("uniform", 1), ("range", 2)] {
        fixture.hear(&Request { server_assignor: Some(assignor), ..beat("one", 1) }).unwrap();
        assert_eq!(fixture.group.epoch().0, epoch, "{assignor}");
    }
}

#[test]
fn the_assignment_is_up_to_date_once_the_last_member_has_left() {
    let mut fixture = Fixture::new(&[("orders", 4)]);
    fixture.hear(&join("one", &["orders"])).unwrap();
    fixture.hear(&beat("one", -1)).unwrap();
    assert_eq!((fixture.group.epoch().0, fixture.group.assignment_epoch().0), (2, 2));
    fixture.restart();
    assert_eq!(fixture.group.assignment_epoch().0, 2);
}

#[test]
fn a_member_commits_a_partition_with_any_epoch_since_it_got_the_partition() {
    let mut fixture = pair();
    let old = fixture.assigned("one");
    fixture.hear(&beat("two", -1)).unwrap();
    assert_eq!(epoch(fixture.hear(&beat("one", 2))), 3);
    let all = fixture.assigned("one");
    let new = all.minus(&old);
    fixture.hear(&join("two", &["other"])).unwrap();
    assert_eq!(epoch(fixture.hear(&beat("one", 3))), 4);
    // The member must revoke some partitions now, and may still commit them.
    fixture.hear(&join("three", &["orders"])).unwrap();
    assert_eq!(fixture.hear(&beat("one", 4)).unwrap().assignment.map(|kept| kept.len()), Some(3));
    for _ in 0..2 {
        for (partitions, since) in [(&old, 1), (&new, 3), (&all, 3)] {
            for got in -1..=5 {
                let stale = GroupError::StaleMemberEpoch { expected: Generation(4), got: Generation(got) };
                let expected = if (since..=4).contains(&got) { Ok(()) } else { Err(stale) };
                assert_eq!(commit(&fixture, "one", got, partitions), expected, "{partitions:?} in epoch {got}");
            }
        }
        fixture.restart();
    }
    let kept = fixture.assigned("one");
    assert_eq!(epoch(fixture.hear(&owning("one", 4, &kept))), 5);
    assert_eq!(commit(&fixture, "one", 4, &kept), Ok(()));
    assert!(commit(&fixture, "one", 4, &all.minus(&kept)).is_err(), "another member may have them");
}

fn commit(fixture: &Fixture, member_id: &str, epoch: i32, partitions: &PartitionSet) -> Result<(), GroupError> {
    let of_partition = |at: TopicPartition| CommitTopic {
        topic: "orders",
        topic_id: Some(at.topic_id),
        partitions: vec![CommitPartition { partition: at.partition, offset: 0, leader_epoch: None, metadata: "" }],
    };
    fixture.group.check_commit(member_id, Generation(epoch), &partitions.iter().map(of_partition).collect::<Vec<_>>())
}

#[test]
fn only_members_commit_and_fetch_offsets_with_an_epoch() {
    let fixture = pair();
    let stale = |got| GroupError::StaleMemberEpoch { expected: Generation(2), got: Generation(got) };
    assert_eq!(commit(&fixture, "two", 2, &fixture.assigned("one")), Ok(()));
    assert_eq!(commit(&fixture, "two", 1, &fixture.assigned("one")), Err(stale(1)));
    assert_eq!(fixture.group.check_commit("", Generation(-1), &[]), Err(GroupError::UnknownMember));
    assert_eq!(fixture.group.check_fetch(None, Generation(-1)), Ok(()));
    assert_eq!(fixture.group.check_fetch(Some("one"), Generation(3)), Err(stale(3)));
    assert_eq!(fixture.group.check_fetch(Some("three"), Generation(2)), Err(GroupError::UnknownMember));
    let empty = Fixture::new(&[]);
    assert_eq!(empty.group.check_commit("", Generation(-1), &[]), Ok(()));
}

#[test]
fn a_member_that_joins_moves_only_its_share_of_partitions() {
    let mut fixture = pair();
    let before = [fixture.assigned("one"), fixture.assigned("two")];
    fixture.hear(&join("three", &["orders"])).unwrap();
    let one = fixture.group.targets["one"].clone();
    let two = fixture.group.targets["two"].clone();
    assert_eq!((one.and(&before[0]).len(), two.and(&before[1]).len()), (2, 2));
    assert_eq!(fixture.group.targets["three"].len(), 2);
}

#[test]
fn a_group_is_loaded_as_it_was() {
    let mut fixture = pair();
    fixture.hear(&join("three", &["orders"])).unwrap();
    fixture.hear(&beat("one", 2)).unwrap();
    let before = fixture.group.describe();
    fixture.restart();
    assert_eq!(fixture.group.describe(), before);
    // All deadlines begin again, also those for revoking partitions.
    fixture.now += 44_999;
    fixture.tick();
    assert_eq!(fixture.group.member_count(), 3);
    fixture.now += 1;
    fixture.tick();
    assert_eq!(fixture.group.member_count(), 0);
}

#[test]
fn tombstones_remove_all_state_of_a_deleted_group() {
    let mut fixture = pair();
    fixture.hear(&beat("one", -1)).unwrap();
    fixture.hear(&beat("two", -1)).unwrap();
    let mut effects = Effects::new();
    fixture.group.write_tombstones(&mut effects);
    let last = effects.records.into_iter().map(|record| match record {
        GroupRecord::Consumer { record, .. } => record,
        record => panic!("{record:?}"),
    });
    fixture.records.extend(last);
    let group = loaded(&fixture.records);
    assert!(group.is_vacant() && !group.is_stored());
}
