//! Tests of KIP-848 groups at their coordinator: how long their offsets are kept, and what happens to members whose
//! requests the broker had to refuse.

use std::sync::Arc;

use ouzel_broker_core::{Command, MetadataImage};
use ouzel_groups::{Generation, GroupConfig, GroupError};
use ouzel_protocol::TopicId;
use ouzel_protocol::holders::Holder;

use crate::support::consumer::{beat, first, hear};
use crate::support::orders::{ORDERS, Orders};
use crate::support::{self, Fixture, GROUP, JoinFields, again, caller, hasty};

fn fixture(config: GroupConfig) -> Fixture {
    let mut fixture = Fixture::new(config);
    fixture.coordinator.set_topics(Arc::new(Orders(6)));
    fixture
}

/// Returns settings with an offset retention of one hour, checked every minute.
fn brief() -> GroupConfig {
    GroupConfig { offsets_retention_ms: 3_600_000, offsets_retention_check_interval_ms: 60_000, ..hasty() }
}

/// Lets `hours` pass. The member sends heartbeats and commits nothing.
fn stay(fixture: &mut Fixture, member_id: &str, epoch: i32, hours: u64) {
    for _ in 0..hours * 120 {
        fixture.pass(30_000);
        hear(fixture, &beat(member_id, epoch)).expect("it is a member");
    }
}

#[test]
fn the_times_of_a_group_replace_those_of_the_cluster_also_after_a_restart() {
    let times = [("consumer.session.timeout.ms", "90s"), ("consumer.heartbeat.interval.ms", "60s")];
    let changes = times.map(|(name, text)| (name.to_owned(), Some(text.to_owned()))).into();
    let alter = Command::AlterGroupSettings { group: GROUP.to_owned(), changes, holder: Holder::UNKNOWN };
    let mut image = MetadataImage::new();
    image.apply(&image.propose(alter).unwrap()).unwrap();
    let mut fixture = fixture(hasty());
    fixture.coordinator.set_topics(Arc::new(image));

    assert_eq!(hear(&mut fixture, &first("one")).unwrap().interval_ms, 60_000);
    fixture.pass(89_000);
    hear(&mut fixture, &beat("one", 1)).expect("its session lasts");

    let effects = fixture.coordinator.start(fixture.now);
    fixture.take(effects);
    fixture.pass(89_000);
    hear(&mut fixture, &beat("one", 1)).expect("a start gives it a whole session");
    fixture.pass(91_000);
    assert!(hear(&mut fixture, &beat("one", 1)).is_err());
}

#[test]
fn the_retention_of_old_offsets_begins_when_the_last_member_leaves() {
    let mut fixture = fixture(brief());
    hear(&mut fixture, &first("one")).unwrap();
    fixture.commit(caller("one", 1), "orders", 0, 7).unwrap();
    fixture.commit(caller("one", 1), "elsewhere", 0, 7).unwrap();
    stay(&mut fixture, "one", 1, 3);
    assert_eq!(fixture.offset("orders", 0), Some(7), "it is in use");
    assert_eq!(fixture.offset("elsewhere", 0), None, "no member reads that");
    hear(&mut fixture, &beat("one", -1)).unwrap();
    fixture.pass(3_590_000);
    assert_eq!(fixture.offset("orders", 0), Some(7));
    // An offset that was committed without a member has a retention of its own.
    fixture.commit(caller("", -1), "orders", 1, 8).unwrap();
    fixture.pass(120_000);
    assert_eq!((fixture.offset("orders", 0), fixture.offset("orders", 1)), (None, Some(8)));
    fixture.pass(3_600_000);
    assert_eq!(fixture.coordinator.group_count(), 0, "the group goes with its last offset");
}

#[test]
fn offsets_expire_on_time_although_the_coordinator_restarts_more_often_than_it_checks() {
    let mut fixture = fixture(brief());
    hear(&mut fixture, &first("one")).unwrap();
    fixture.commit(caller("one", 1), "orders", 0, 7).unwrap();
    stay(&mut fixture, "one", 1, 3);
    hear(&mut fixture, &beat("one", -1)).unwrap();
    for seconds in (0..3_700).step_by(50) {
        fixture.restart();
        fixture.coordinator.set_topics(Arc::new(Orders(6)));
        fixture.pass(50_000);
        assert_eq!(fixture.offset("orders", 0), (seconds < 3_600).then_some(7), "a restart after {seconds} s");
    }
}

#[test]
fn after_a_restart_the_retention_counts_from_the_last_leave_or_from_the_expiry_of_the_last_member() {
    let mut fixture = fixture(brief());
    hear(&mut fixture, &first("one")).unwrap();
    fixture.commit(caller("one", 1), "orders", 0, 7).unwrap();
    stay(&mut fixture, "one", 1, 3);
    for leaves in [true, false] {
        let mut fixture = fixture.clone();
        if leaves {
            hear(&mut fixture, &beat("one", -1)).unwrap();
        }
        fixture.pass(10_000);
        fixture.restart();
        fixture.coordinator.set_topics(Arc::new(Orders(6)));
        fixture.pass(3_580_000);
        assert_eq!(fixture.offset("orders", 0), Some(7), "leaves: {leaves}");
        fixture.pass(200_000);
        assert_eq!(fixture.offset("orders", 0), None, "leaves: {leaves}");
    }
}

#[test]
fn members_whose_requests_were_refused_by_the_broker_do_not_expire() {
    let mut fixture = fixture(hasty());
    hear(&mut fixture, &first("one")).unwrap();
    hear(&mut fixture, &first("two")).unwrap();
    assert_eq!(hear(&mut fixture, &beat("one", 1)).unwrap().assignment.expect("it is to give back").len(), 3);
    // The log accepts no records for 120 s, longer than the session timeout and the rebalance timeout. No member
    // expires in that time.
    let later = support::at(fixture.now.monotonic.0 + 120_000);
    fixture.coordinator.turned_away();
    fixture.now = later;
    let effects = fixture.coordinator.tick(fixture.now);
    fixture.take(effects);
    let members = |fixture: &Fixture| fixture.coordinator.describe_consumer(GROUP).unwrap().members.len();
    assert_eq!(members(&fixture), 2);
    fixture.pass(44_999);
    assert_eq!(members(&fixture), 2);
    assert_eq!(hear(&mut fixture, &beat("one", 1)).unwrap().epoch, Generation(1), "it has its time to give back");
    fixture.pass(1);
    assert_eq!(members(&fixture), 1, "the other is silent still");
    assert_eq!(hear(&mut fixture, &beat("two", 2)), Err(GroupError::UnknownMember));
}

#[test]
fn a_classic_rebalance_waits_for_members_whose_requests_were_refused() {
    let mut fixture = fixture(hasty());
    let ids = fixture.stable(&[JoinFields::default(), JoinFields::default()]);
    let waiter = fixture.ask_join(&again(&ids[0], &JoinFields::default()));
    assert!(fixture.is_parked(waiter));
    fixture.coordinator.turned_away();
    fixture.now = support::at(fixture.now.monotonic.0 + 120_000);
    let effects = fixture.coordinator.tick(fixture.now);
    fixture.take(effects);
    assert!(fixture.is_parked(waiter), "the other could not join");
    let other = fixture.ask_join(&again(&ids[1], &JoinFields::default()));
    for waiter in [waiter, other] {
        assert_eq!(fixture.joined(waiter).expect("both are in").generation, Generation(3));
    }
}

#[test]
fn offsets_of_a_topic_that_was_deleted_before_a_crash_are_forgotten_after_it() {
    let mut fixture = fixture(hasty());
    for (topic, topic_id) in [("orders", Some(ORDERS.0)), ("gone", Some(99)), ("unknown", None)] {
        let waiter = fixture.ask_commit(caller("", -1), &[(topic, topic_id, &[(0, 7, ""), (1, 7, "")])]);
        assert!(fixture.committed(waiter).is_ok());
    }
    // The topic id 98 belongs to an earlier topic with the name `orders`.
    let waiter = fixture.ask_commit(caller("", -1), &[("orders", Some(98), &[(2, 7, "")])]);
    assert!(fixture.committed(waiter).is_ok());
    let waiter = fixture.ask_commit(caller("", -1), &[("orders", Some(ORDERS.0), &[(3, 7, "")])]);
    assert!(fixture.committed(waiter).is_ok());
    fixture.coordinator.drop_topic("gone", Some(TopicId(99)));
    fixture.restart();
    fixture.coordinator.set_topics(Arc::new(Orders(6)));
    assert_eq!(fixture.offset("gone", 0), Some(7), "the search was not written anywhere");
    fixture.coordinator.drop_unknown_topics();
    fixture.pass(0);
    let left = |fixture: &Fixture| {
        [("orders", 0), ("orders", 1), ("orders", 2), ("orders", 3), ("gone", 0), ("gone", 1), ("unknown", 0)]
            .map(|(topic, partition)| fixture.offset(topic, partition).is_some())
    };
    let expected = [true, true, false, true, false, false, true];
    assert_eq!(left(&fixture), expected);
    fixture.restart();
    assert_eq!(left(&fixture), expected, "and that is written");
}
