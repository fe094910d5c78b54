//! Tests of groups that change between the classic and the KIP-848 protocol. An empty group changes when a member with
//! the other protocol joins. A live group changes while its members go on reading (the online migration of KIP-848),
//! and back.

use std::sync::Arc;

use ouzel_groups::{Generation, GroupConfig, GroupError, HeartbeatOutcome, InstanceId, JoinOutcome, Migration};
use ouzel_protocol::kafka::{
    Array, ConsumerGroupHeartbeatRequest, ConsumerProtocolAssignment, ConsumerProtocolTopic, MemberTopic,
};

use crate::support::consumer::{beat, first, hear};
use crate::support::orders::{ORDERS, Orders};
use crate::support::{Fixture, GROUP, JoinFields, again, caller, fixed, hasty, subscription};

fn fixture(config: GroupConfig) -> Fixture {
    let mut fixture = Fixture::new(config);
    fixture.coordinator.set_topics(Arc::new(Orders(6)));
    fixture
}

fn restart(fixture: &mut Fixture) {
    fixture.restart();
    fixture.coordinator.set_topics(Arc::new(Orders(6)));
}

/// Returns the partition numbers of an assignment.
fn numbers(outcome: &HeartbeatOutcome) -> Vec<u32> {
    outcome.assignment.as_ref().expect("it is told").iter().map(|partition| partition.partition.0).collect()
}

fn bytes(partitions: &[i32]) -> Vec<u8> {
    let topic = ConsumerProtocolTopic { topic: "orders", partitions: partitions.into() };
    let assigned_partitions = if partitions.is_empty() { Array::EMPTY } else { [topic].into() };
    let mut bytes = Vec::new();
    ConsumerProtocolAssignment { assigned_partitions, user_data: None }.encode(1, &mut bytes).unwrap();
    bytes
}

fn read(assignment: &[u8]) -> Vec<i32> {
    let (_, assignment) = ConsumerProtocolAssignment::decode(assignment).unwrap();
    assignment.assigned_partitions.iter().flat_map(|topic| topic.partitions.iter().collect::<Vec<_>>()).collect()
}

/// Returns the subscription of a cooperative consumer that owns `partitions`.
fn having(partitions: &[i32]) -> Vec<(&'static str, Vec<u8>)> {
    let mut metadata = subscription(&["orders"]);
    // A list of owned partitions has the same format as the list in an assignment.
    let encoded = bytes(partitions);
    metadata.extend_from_slice(&encoded[2..encoded.len() - 4]);
    vec![("range", metadata)]
}

/// Creates a classic group with one member, which has all partitions. Returns the id of the member.
fn classic_group(fixture: &mut Fixture) -> String {
    let joining = JoinFields { protocols: having(&[]), ..JoinFields::default() };
    let waiter = fixture.join_twice(&joining);
    fixture.pass(0);
    let member_id = fixture.joined(waiter).expect("it joins").member_id.to_string();
    let waiter = fixture.ask_sync(caller(&member_id, 1), &[(&member_id, &bytes(&[0, 1, 2, 3, 4, 5]))]);
    fixture.synced(waiter).expect("it assigns");
    assert_eq!(fixture.state(), "Stable");
    member_id
}

fn rejoin(fixture: &mut Fixture, member_id: &str, owned: &[i32]) -> JoinOutcome {
    let waiter = fixture.ask_join(&again(member_id, &JoinFields { protocols: having(owned), ..JoinFields::default() }));
    fixture.joined(waiter).expect("it joins")
}

fn sync(fixture: &mut Fixture, member_id: &str, generation: Generation) -> Result<Vec<i32>, GroupError> {
    let waiter = fixture.ask_sync(caller(member_id, generation.0), &[]);
    fixture.synced(waiter).map(|outcome| read(&outcome.assignment))
}

#[test]
fn an_empty_group_takes_the_protocol_of_its_next_member_and_keeps_its_epochs_rising() {
    let mut fixture = fixture(hasty());
    let member_id = classic_group(&mut fixture);
    fixture.commit(caller(&member_id, 1), "orders", 3, 77).unwrap();
    fixture.leave(&[(&member_id, None)]);
    let outcome = hear(&mut fixture, &first("new")).unwrap();
    assert!(outcome.epoch.0 > 1);
    assert_eq!(numbers(&outcome), [0, 1, 2, 3, 4, 5]);
    assert_eq!((fixture.state(), fixture.offset("orders", 3)), ("Dead", Some(77)));
    assert_eq!(fixture.coordinator.list(&[], &["consumer"]).len(), 1);
    restart(&mut fixture);
    assert_eq!(fixture.coordinator.describe_consumer(GROUP).unwrap().members.len(), 1);

    hear(&mut fixture, &beat("new", -1)).unwrap();
    let waiter = fixture.join_twice(&JoinFields::default());
    fixture.pass(0);
    assert!(fixture.joined(waiter).unwrap().generation > outcome.epoch);
    assert_eq!((fixture.coordinator.describe_consumer(GROUP), fixture.offset("orders", 3)), (None, Some(77)));
    restart(&mut fixture);
    assert_eq!(fixture.coordinator.list(&[], &["classic"]).len(), 1);
}

#[test]
fn a_live_group_is_upgraded_and_its_members_read_on() {
    let mut fixture = fixture(hasty());
    let old = classic_group(&mut fixture);
    let outcome = hear(&mut fixture, &first("new")).unwrap();
    assert_eq!((outcome.epoch.0, numbers(&outcome)), (2, vec![]), "the other still has them");
    // The old member keeps its partitions until it gives them back, even if the coordinator restarts.
    restart(&mut fixture);
    let members = fixture.coordinator.describe_consumer(GROUP).unwrap().members;
    let counts: Vec<_> = members.iter().map(|member| member.current.assigned.len()).collect();
    assert_eq!(counts.iter().sum::<usize>(), 6);
    assert_eq!(fixture.heartbeat(caller(&old, 1)), Err(GroupError::RebalanceInProgress));
    assert_eq!(sync(&mut fixture, &old, Generation(1)), Err(GroupError::RebalanceInProgress));

    let joined = rejoin(&mut fixture, &old, &[0, 1, 2, 3, 4, 5]);
    assert_eq!((joined.generation.0, joined.leader.as_str(), &*joined.protocol), (1, "", "range"));
    let kept = sync(&mut fixture, &old, joined.generation).unwrap();
    assert_eq!(kept.len(), 3);
    assert!(numbers(&hear(&mut fixture, &beat("new", 2)).unwrap()).is_empty(), "not given back yet");
    assert_eq!(fixture.heartbeat(caller(&old, 1)), Err(GroupError::RebalanceInProgress));
    let joined = rejoin(&mut fixture, &old, &kept);
    assert_eq!(joined.generation.0, 2);
    assert_eq!(sync(&mut fixture, &old, joined.generation).unwrap(), kept);
    assert_eq!(fixture.heartbeat(caller(&old, 2)), Ok(()));
    let given = numbers(&hear(&mut fixture, &beat("new", 2)).unwrap());
    let mut all: Vec<u32> = given.into_iter().chain(kept.iter().map(|number| *number as u32)).collect();
    all.sort_unstable();
    assert_eq!(all, [0, 1, 2, 3, 4, 5]);
    assert_eq!(fixture.commit(caller(&old, 2), "orders", 1, 5), Ok(()));
    let stale = GroupError::IllegalGeneration { expected: Generation(2), got: Generation(1) };
    assert_eq!(fixture.commit(caller(&old, 1), "orders", 1, 5), Err(stale));
    let stale = GroupError::StaleMemberEpoch { expected: Generation(2), got: Generation(1) };
    assert_eq!(fixture.commit(caller("new", 1), "orders", 1, 5), Err(stale));
}

#[test]
fn a_group_is_downgraded_when_its_last_consumer_protocol_member_leaves_or_expires() {
    for leaves in [true, false] {
        let mut fixture = fixture(hasty());
        let old = classic_group(&mut fixture);
        hear(&mut fixture, &first("new")).unwrap();
        let joined = rejoin(&mut fixture, &old, &[]);
        let kept = sync(&mut fixture, &old, joined.generation).unwrap();
        assert_eq!((joined.generation.0, kept.len()), (2, 3), "an eager one has given up everything before");
        if leaves {
            hear(&mut fixture, &beat("new", -1)).unwrap();
        } else {
            for _ in 0..9 {
                fixture.pass(5_000);
                let _ = fixture.heartbeat(caller(&old, 2));
            }
        }
        assert_eq!(fixture.state(), "PreparingRebalance");
        assert_eq!(fixture.heartbeat(caller(&old, 2)), Err(GroupError::RebalanceInProgress), "in its own generation");
        assert_eq!(
            fixture.commit(caller(&old, 2), "orders", 0, 7),
            Ok(()),
            "before it joins again it says how far it is"
        );
        let joined = rejoin(&mut fixture, &old, &kept);
        assert_eq!((joined.leader.as_str(), joined.generation.0), (old.as_str(), 3));
        let waiter = fixture.ask_sync(caller(&old, 3), &[(&old, &bytes(&[0, 1, 2, 3, 4, 5]))]);
        assert_eq!(read(&fixture.synced(waiter).unwrap().assignment).len(), 6);
        restart(&mut fixture);
        assert_eq!((fixture.state(), fixture.coordinator.describe_consumer(GROUP)), ("Stable", None));
    }
}

#[test]
fn a_group_is_downgraded_when_a_classic_member_replaces_its_last_consumer_protocol_member() {
    let mut fixture = fixture(hasty());
    let old = classic_group(&mut fixture);
    hear(&mut fixture, &ConsumerGroupHeartbeatRequest { instance_id: Some("instance"), ..first("new") }).unwrap();
    let waiter = fixture.join_twice(&JoinFields { protocols: having(&[]), ..JoinFields::default() });
    let third = fixture.joined(waiter).expect("it joins").member_id.to_string();
    let joined = rejoin(&mut fixture, &old, &[]);
    assert_eq!((joined.generation.0, sync(&mut fixture, &old, joined.generation).unwrap().len()), (3, 2));
    // A new epoch has begun, and no member has reached it yet.
    fixture.leave(&[(&third, None)]);
    let waiter = fixture.ask_join(&JoinFields { protocols: having(&[]), ..fixed("instance") });
    assert!(fixture.is_parked(waiter), "it waits for the others");
    assert_eq!(fixture.heartbeat(caller(&old, 3)), Err(GroupError::RebalanceInProgress));
    assert_eq!(fixture.commit(caller(&old, 3), "orders", 0, 7), Ok(()));
    let again = fixture.ask_join(&again(&old, &JoinFields { protocols: having(&[]), ..JoinFields::default() }));
    for waiter in [waiter, again] {
        assert_eq!(fixture.joined(waiter).expect("all are in").generation, Generation(4));
    }
    assert_eq!(fixture.coordinator.describe_consumer(GROUP), None);
}

#[test]
fn members_that_wait_when_a_group_is_upgraded_join_again() {
    let mut fixture = fixture(GroupConfig::default());
    let waiting = fixture.join_twice(&JoinFields { protocols: having(&[]), ..JoinFields::default() });
    assert!(fixture.is_parked(waiting));
    let outcome = hear(&mut fixture, &first("new")).unwrap();
    assert_eq!(numbers(&outcome).len(), 3, "nobody had anything");
    let refusal = fixture.joined(waiting).expect_err("it is to join again");
    assert_eq!(refusal.error, GroupError::RebalanceInProgress);
    let member_id = refusal.member_id.unwrap().to_string();
    let joined = rejoin(&mut fixture, &member_id, &[]);
    assert_eq!(sync(&mut fixture, &member_id, joined.generation).unwrap().len(), 3);
}

#[test]
fn a_group_that_cannot_be_upgraded_stays_classic() {
    let disabled = |migration| {
        let mut config = hasty();
        config.consumer.migration = migration;
        config
    };
    for migration in [Migration::Disabled, Migration::Downgrade] {
        let mut fixture = fixture(disabled(migration));
        classic_group(&mut fixture);
        assert_eq!(hear(&mut fixture, &first("new")), Err(GroupError::UnknownGroup));
        assert_eq!(fixture.state(), "Stable");
    }
    // The leader's assignment bytes cannot be decoded, so the group cannot be upgraded.
    let mut fixture = fixture(hasty());
    fixture.stable(&[JoinFields { protocols: having(&[]), ..JoinFields::default() }]);
    assert_eq!(hear(&mut fixture, &first("new")), Err(GroupError::UnknownGroup));
    assert_eq!(fixture.state(), "Stable");
    let written = fixture.log.len();
    let refused = ConsumerGroupHeartbeatRequest { rebalance_timeout_ms: -1, ..first("new") };
    assert!(matches!(hear(&mut fixture, &refused), Err(GroupError::InvalidRequest { .. } | GroupError::UnknownGroup)));
    assert_eq!(fixture.log.len(), written);
}

#[test]
fn a_group_whose_custom_assignor_sends_user_data_is_not_upgraded() {
    for (assignor, user_data, is_upgraded) in
        [("stream", &b"tasks"[..], false), ("stream", b"", true), ("cooperative-sticky", b"owned", true)]
    {
        let mut fixture = fixture(hasty());
        let protocols = vec![(assignor, having(&[])[0].1.clone())];
        let waiter = fixture.join_twice(&JoinFields { protocols, ..JoinFields::default() });
        fixture.pass(0);
        let member_id = fixture.joined(waiter).expect("it joins").member_id.to_string();
        let mut given = Vec::new();
        let assignment = ConsumerProtocolAssignment { assigned_partitions: Array::EMPTY, user_data: Some(user_data) };
        assignment.encode(1, &mut given).unwrap();
        let waiter = fixture.ask_sync(caller(&member_id, 1), &[(&member_id, &given)]);
        fixture.synced(waiter).expect("it assigns");

        assert_eq!(hear(&mut fixture, &first("new")).is_ok(), is_upgraded, "{assignor} with {user_data:?}");
    }
}

#[test]
fn members_of_the_classic_protocol_follow_its_rules() {
    let mut fixture = fixture(hasty());
    hear(&mut fixture, &first("new")).unwrap();
    let waiter = fixture.ask_join(&JoinFields { protocol_type: "connect", version: 3, ..JoinFields::default() });
    assert_eq!(fixture.refused(waiter), GroupError::InconsistentProtocol);
    let waiter = fixture.ask_join(&JoinFields { protocols: having(&[]), ..JoinFields::default() });
    let refusal = fixture.joined(waiter).expect_err("it gets an id first");
    assert_eq!(refusal.error, GroupError::MemberIdRequired);
    let member_id = refusal.member_id.unwrap().to_string();
    let joined = rejoin(&mut fixture, &member_id, &[]);
    assert!(sync(&mut fixture, &member_id, joined.generation).unwrap().is_empty());
    assert_eq!(fixture.heartbeat(caller("new", 2)), Err(GroupError::UnknownMember), "it speaks the other protocol");
    // A new member must have a protocol in common with the classic member.
    let waiter = fixture.ask_join(&JoinFields {
        protocols: vec![("sticky", having(&[])[0].1.clone())],
        version: 3,
        ..JoinFields::default()
    });
    assert_eq!(fixture.refused(waiter), GroupError::InconsistentProtocol);

    // Once `new` gives back partitions, the classic member learns from its heartbeat that it must rejoin to get them.
    assert_eq!(fixture.heartbeat(caller(&member_id, 2)), Ok(()));
    let kept = hear(&mut fixture, &beat("new", 1)).unwrap();
    let numbers: Vec<i32> = numbers(&kept).into_iter().map(|number| number as i32).collect();
    let owned = [MemberTopic { topic_id: ORDERS, partitions: numbers.into() }];
    hear(&mut fixture, &ConsumerGroupHeartbeatRequest { topic_partitions: Some(owned.into()), ..beat("new", 1) })
        .unwrap();
    assert_eq!(fixture.heartbeat(caller(&member_id, 2)), Err(GroupError::RebalanceInProgress));
    let joined = rejoin(&mut fixture, &member_id, &[]);
    assert_eq!(sync(&mut fixture, &member_id, joined.generation).unwrap().len(), 3);
    let left = fixture.leave(&[(&member_id, None), ("new", None), ("nobody", None)]);
    let outcomes: Vec<_> = left.into_iter().map(|member| member.outcome).collect();
    assert_eq!(outcomes, [Ok(()), Ok(()), Err(GroupError::UnknownMember)]);
    assert_eq!(hear(&mut fixture, &beat("new", 2)).err(), Some(GroupError::UnknownMember), "it must join again");
}

#[test]
fn a_member_that_ignores_a_request_to_rejoin_is_removed() {
    let mut fixture = fixture(hasty());
    let old = classic_group(&mut fixture);
    hear(&mut fixture, &first("new")).unwrap();
    for _ in 0..13 {
        let _ = fixture.heartbeat(caller(&old, 1));
        fixture.pass(5_000);
        let _ = hear(&mut fixture, &beat("new", 2));
    }
    assert_eq!(fixture.heartbeat(caller(&old, 1)), Err(GroupError::UnknownMember));
    assert_eq!(fixture.coordinator.describe_consumer(GROUP).unwrap().members.len(), 1);
}

#[test]
fn a_consumer_protocol_member_replaces_a_static_classic_member() {
    let mut fixture = fixture(hasty());
    hear(&mut fixture, &first("new")).unwrap();
    let waiter = fixture.ask_join(&JoinFields { protocols: having(&[]), ..fixed("instance") });
    let old = fixture.joined(waiter).unwrap().member_id.to_string();
    let upgraded = ConsumerGroupHeartbeatRequest { instance_id: Some("instance"), ..first("upgraded") };
    hear(&mut fixture, &upgraded).unwrap();
    let members = fixture.coordinator.describe_consumer(GROUP).unwrap().members;
    assert!(members.iter().all(|member| member.subscription.classic.is_none() && member.member_id.as_str() != old));
    assert_eq!(fixture.heartbeat(caller(&old, 2)), Err(GroupError::UnknownMember));
}

#[test]
fn a_static_member_of_the_classic_protocol_that_joins_again_without_its_instance_keeps_it() {
    let mut fixture = fixture(hasty());
    hear(&mut fixture, &first("new")).unwrap();
    let waiter = fixture.ask_join(&JoinFields { protocols: having(&[]), ..fixed("instance") });
    let old = fixture.joined(waiter).unwrap().member_id.to_string();
    rejoin(&mut fixture, &old, &[]);
    let instances = |fixture: &Fixture| {
        let members = fixture.coordinator.describe_consumer(GROUP).unwrap().members;
        let instance = |id: &InstanceId| id.as_str().to_owned();
        let of_old = members.iter().filter(|member| member.member_id.as_str() == old);
        of_old.map(|member| member.subscription.instance_id.as_ref().map(instance)).collect::<Vec<_>>()
    };
    assert_eq!(instances(&fixture), [Some("instance".to_owned())]);
    restart(&mut fixture);
    assert_eq!(instances(&fixture), [Some("instance".to_owned())]);
    // The next assignment counts the static member once and assigns all partitions.
    hear(&mut fixture, &first("other")).unwrap();
    let members = fixture.coordinator.describe_consumer(GROUP).unwrap().members;
    assert_eq!(members.iter().map(|member| member.target.len()).sum::<usize>(), 6);
    assert!(fixture.leave(&[(&old, None)]).iter().all(|member| member.outcome.is_ok()));
    let outcome = hear(&mut fixture, &first("other")).unwrap();
    assert!(outcome.epoch > Generation(3), "without it");
    // The instance id is free again, so another member can join with it.
    let waiter = fixture.ask_join(&JoinFields { protocols: having(&[]), ..fixed("instance") });
    assert!(fixture.joined(waiter).is_ok());
}

#[test]
fn an_upgrade_reassigns_no_partition_before_its_owner_is_asked_to_revoke_it() {
    let mut fixture = fixture(hasty());
    let old = classic_group(&mut fixture);
    // The member is its own leader and assigns itself only three partitions, so three have no owner in the new
    // generation. The response is lost.
    let joining = JoinFields { protocols: having(&[0, 1, 2, 3, 4, 5]), ..JoinFields::default() };
    let waiter = fixture.ask_join(&again(&old, &joining));
    let generation = fixture.joined(waiter).expect("it joins").generation;
    let _ = fixture.ask_sync(caller(&old, generation.0), &[(&old, &bytes(&[0, 1, 2]))]);
    let outcome = hear(&mut fixture, &first("new")).unwrap();
    assert_eq!(numbers(&outcome), [0_u32; 0], "it reads them still");
    let joined = rejoin(&mut fixture, &old, &[0, 1, 2, 3, 4, 5]);
    let kept = sync(&mut fixture, &old, joined.generation).unwrap();
    assert_eq!(kept, [0, 1, 2]);
    rejoin(&mut fixture, &old, &kept);
    assert_eq!(numbers(&hear(&mut fixture, &beat("new", outcome.epoch.0)).unwrap()), [3, 4, 5]);
}
