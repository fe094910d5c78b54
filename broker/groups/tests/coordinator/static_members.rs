//! Tests of the rules of static members (KIP-345, KIP-814), one example each.

use ouzel_groups::{Generation, GroupConfig, GroupError, GroupRecord};

use crate::support::{Fixture, JoinFields, again, caller, fixed, hasty, instance};

#[test]
fn a_static_member_that_restarts_causes_no_rebalance_and_fences_its_old_member_id() {
    let mut fixture = Fixture::new(hasty());
    let ids = fixture.stable(&[fixed("a"), fixed("b")]);
    let waiter = fixture.ask_join(&fixed("b"));
    let outcome = fixture.joined(waiter).expect("it takes its own place");
    let new_id = outcome.member_id.to_string();
    assert_eq!((fixture.state(), outcome.generation), ("Stable", Generation(2)));
    assert!(outcome.leader.as_str() == ids[0] && new_id != ids[1] && new_id.starts_with("b-"));
    assert_eq!(fixture.heartbeat(instance(&ids[0], "a", 2)), Ok(()), "nobody else notices");

    assert_eq!(fixture.heartbeat(instance(&ids[1], "b", 2)), Err(GroupError::FencedInstance));
    assert_eq!(fixture.heartbeat(caller(&ids[1], 2)), Err(GroupError::UnknownMember));
    assert_eq!(fixture.commit(instance(&ids[1], "b", 2), "orders", 0, 1), Err(GroupError::FencedInstance));
    let waiter = fixture.ask_sync(instance(&ids[1], "b", 2), &[]);
    assert_eq!(fixture.synced(waiter), Err(GroupError::FencedInstance));
    let waiter = fixture.ask_join(&again(&ids[1], &fixed("b")));
    assert_eq!(fixture.refused(waiter), GroupError::FencedInstance);

    let waiter = fixture.ask_sync(instance(&new_id, "b", 2), &[]);
    assert_eq!(fixture.synced(waiter).expect("what it had").assignment[..], [1]);
    let Some(GroupRecord::ClassicGroup { state, .. }) = fixture.log.last() else { panic!("the new id is written") };
    assert!(state.members.iter().any(|member| member.member_id.as_str() == new_id));
    fixture.restart();
    assert_eq!(fixture.heartbeat(instance(&new_id, "b", 2)), Ok(()));
    assert_eq!(fixture.heartbeat(instance(&ids[1], "b", 2)), Err(GroupError::FencedInstance));
}

#[test]
fn a_static_leader_that_restarts_does_not_assign_again() {
    for version in [8, 9] {
        let mut fixture = Fixture::new(hasty());
        let ids = fixture.stable(&[fixed("a"), fixed("b")]);
        let waiter = fixture.ask_join(&JoinFields { version, ..fixed("a") });
        let outcome = fixture.joined(waiter).expect("it takes its own place");
        assert_eq!(outcome.skip_assignment, version == 9);
        if version == 9 {
            assert_eq!((&outcome.leader, outcome.members.len()), (&outcome.member_id, 2));
        } else {
            assert_eq!(
                (outcome.leader.as_str(), outcome.members.len()),
                (ids[0].as_str(), 0),
                "it takes itself for none"
            );
        }
        let waiter =
            fixture.ask_sync(instance(outcome.member_id.as_str(), "a", 2), &[(outcome.member_id.as_str(), b"x")]);
        assert_eq!(fixture.synced(waiter).expect("what it had").assignment[..], [0]);
        // The member is still the leader, so its next join begins a rebalance.
        let waiter = fixture.ask_join(&again(outcome.member_id.as_str(), &fixed("a")));
        assert!(fixture.is_parked(waiter));
    }
}

#[test]
fn a_static_member_that_changes_the_protocol_causes_a_rebalance() {
    let both = |first: &'static str, second: &'static str| JoinFields {
        protocols: vec![(first, Vec::new()), (second, Vec::new())],
        ..fixed("a")
    };
    let mut fixture = Fixture::new(hasty());
    fixture.stable(&[both("range", "sticky")]);
    let waiter = fixture.ask_join(&both("sticky", "range"));
    let outcome = fixture.joined(waiter).expect("alone, it is all of the group");
    assert_eq!((outcome.generation, &*outcome.protocol), (Generation(2), "sticky"));
}

#[test]
fn a_static_member_that_restarts_while_the_leader_assigns_causes_a_rebalance() {
    let mut fixture = Fixture::new(GroupConfig::default());
    let waiters = ["a", "b"].map(|name| fixture.ask_join(&fixed(name)));
    fixture.pass(6_000);
    let ids = waiters.map(|waiter| fixture.joined(waiter).expect("both join").member_id.to_string());
    let old_sync = fixture.ask_sync(instance(&ids[1], "b", 1), &[]);
    let waiter = fixture.ask_join(&fixed("b"));
    assert_eq!(fixture.synced(old_sync), Err(GroupError::FencedInstance), "the leader would assign to the old id");
    assert!(fixture.is_parked(waiter));
    let second = fixture.ask_join(&fixed("b"));
    assert_eq!(fixture.refused(waiter), GroupError::FencedInstance, "a third one of that instance");
    let leader = fixture.ask_join(&again(&ids[0], &fixed("a")));
    assert_eq!(fixture.joined(leader).expect("all are in").members.len(), 2);
    assert!(fixture.joined(second).is_ok());
}

#[test]
fn a_static_member_may_miss_a_rebalance_but_not_its_session() {
    let joining = |name| JoinFields { rebalance_ms: 5_000, session_ms: 20_000, ..fixed(name) };
    let mut fixture = Fixture::new(hasty());
    let ids = fixture.stable(&[joining("a"), joining("b")]);
    let leader = fixture.ask_join(&again(&ids[0], &joining("a")));
    fixture.pass(5_000);
    let outcome = fixture.joined(leader).expect("the wait is over");
    assert_eq!(outcome.members.len(), 2, "it may be restarting");
    let waiter = fixture.ask_sync(instance(&ids[0], "a", 3), &[(&ids[1], b"kept")]);
    assert!(fixture.synced(waiter).is_ok());
    let mut back = fixture.clone();
    let waiter = back.ask_join(&joining("b"));
    let new_id = back.joined(waiter).expect("it is back").member_id.to_string();
    let waiter = back.ask_sync(instance(&new_id, "b", 3), &[]);
    assert_eq!(back.synced(waiter).expect("its part").assignment[..], *b"kept");
    fixture.pass(5_000);
    assert_eq!(fixture.heartbeat(instance(&ids[1], "b", 3)), Err(GroupError::UnknownMember), "it never synced");
}

#[test]
fn a_group_of_static_members_that_are_all_away_waits_for_their_sessions() {
    let joining = JoinFields { rebalance_ms: 2_000, session_ms: 20_000, ..fixed("a") };
    let mut fixture = Fixture::new(hasty());
    fixture.stable(&[joining]);
    let waiter = fixture.ask_join(&JoinFields { version: 3, rebalance_ms: 2_000, ..JoinFields::default() });
    assert!(fixture.is_parked(waiter));
    fixture.pass(2_000);
    assert!(fixture.joined(waiter).is_ok());

    let both = |name| JoinFields { rebalance_ms: 2_000, session_ms: 20_000, ..fixed(name) };
    let mut fixture = Fixture::new(hasty());
    let ids = fixture.stable(&[both("a"), both("b")]);
    assert_eq!(fixture.leave(&[(&ids[0], Some("a"))])[0].outcome, Ok(()));
    fixture.pass(19_999);
    assert_eq!(fixture.state(), "PreparingRebalance", "nobody has joined, and nobody is gone yet");
    fixture.pass(1);
    assert_eq!(fixture.state(), "Empty");
}
