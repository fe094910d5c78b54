//! Tests of the rules of classic groups, one example each. `static_members.rs` tests static members, and
//! `group_schedules.rs` runs random schedules.

use std::collections::BTreeSet;

use ouzel_groups::{Generation, GroupConfig, GroupError, GroupRecord, JoinRefusal};

use crate::support::{Fixture, GROUP, JoinFields, again, caller, fixed, hasty, subscription};

#[test]
fn a_new_member_is_given_its_id_before_it_joins() {
    let mut fixture = Fixture::new(hasty());
    let waiter = fixture.ask_join(&JoinFields::default());
    let JoinRefusal { member_id, error } = fixture.joined(waiter).expect_err("it has no id");
    assert_eq!(error, GroupError::MemberIdRequired);
    let given = member_id.expect("an id is given").to_string();
    assert_eq!(given, "client-00000000-0000-0000-0000-000000000001");
    assert_eq!(fixture.state(), "Empty");
    let waiter = fixture.ask_join(&again(&given, &JoinFields::default()));
    assert_eq!(fixture.joined(waiter).expect("it has an id").member_id.as_str(), given);

    // Old clients (here version 3) and static members join at once. They are not given an id first.
    for joining in
        [JoinFields { version: 3, group: "old", ..JoinFields::default() }, JoinFields { group: "fixed", ..fixed("i") }]
    {
        let waiter = fixture.ask_join(&joining);
        assert_eq!(fixture.joined(waiter).expect("it joins at once").generation, Generation(1));
    }
}

#[test]
fn an_unused_member_id_expires_together_with_its_group() {
    let mut fixture = Fixture::new(hasty());
    let waiter = fixture.ask_join(&JoinFields::default());
    let given = fixture.joined(waiter).expect_err("it has no id").member_id.expect("an id is given").to_string();
    fixture.pass(9_999);
    assert_eq!(fixture.state(), "Empty");
    fixture.pass(1);
    assert_eq!(fixture.state(), "Dead");
    let waiter = fixture.ask_join(&again(&given, &JoinFields::default()));
    assert_eq!(fixture.refused(waiter), GroupError::UnknownMember);
    assert_eq!((fixture.state(), fixture.log.len()), ("Dead", 0), "nothing is left, and nothing was written");
}

#[test]
fn each_new_member_extends_the_initial_rebalance_delay() {
    let mut fixture = Fixture::new(GroupConfig::default());
    let joining = JoinFields { rebalance_ms: 8_000, version: 3, ..JoinFields::default() };
    let first = fixture.ask_join(&joining);
    fixture.pass(2_999);
    assert!(fixture.is_parked(first));
    let second = fixture.ask_join(&joining);
    fixture.pass(1);
    assert!(fixture.is_parked(first), "somebody came: it waits again");
    fixture.pass(2_900);
    let third = fixture.ask_join(&joining);
    fixture.pass(2_099);
    assert!(fixture.is_parked(first));
    fixture.pass(1);
    let leader = fixture.joined(first).expect("the wait ends with the rebalance timeout");
    assert_eq!(leader.members.len(), 3);
    for waiter in [second, third] {
        let follower = fixture.joined(waiter).expect("it joins too");
        assert_eq!((follower.generation, &follower.leader), (leader.generation, &leader.member_id));
        assert!(follower.members.is_empty(), "only the leader is told of everybody");
    }

    let mut fixture = Fixture::new(GroupConfig::default());
    let alone = fixture.ask_join(&joining);
    fixture.pass(3_000);
    assert!(fixture.joined(alone).is_ok(), "nobody came");
}

#[test]
fn members_get_their_assignments_once_the_leader_has_assigned_and_the_record_is_written() {
    let mut fixture = Fixture::new(GroupConfig::default());
    let waiters = [0, 1].map(|_| fixture.join_twice(&JoinFields::default()));
    fixture.pass(6_000);
    let [leader, follower] = waiters.map(|waiter| fixture.joined(waiter).expect("both join"));
    let leader = leader.member_id.to_string();
    let follower = follower.member_id.to_string();
    assert_eq!(fixture.state(), "CompletingRebalance");
    assert_eq!(fixture.heartbeat(caller(&follower, 1)), Ok(()), "it waits and lives");
    let of_follower = fixture.ask_sync(caller(&follower, 1), &[]);
    assert!(fixture.is_parked(of_follower));
    assert_eq!(fixture.log.len(), 0);
    let of_leader = fixture.ask_sync(caller(&leader, 1), &[(&leader, b"1"), ("gone", b"2")]);
    let [GroupRecord::ClassicGroup { state, .. }] = &fixture.log[..] else { panic!("one record: {:?}", fixture.log) };
    assert_eq!((state.generation, state.members.len()), (Generation(1), 2));
    assert_eq!(state.protocol.as_deref(), Some("range"));
    assert_eq!(fixture.synced(of_leader).expect("its part").assignment[..], *b"1");
    assert_eq!(fixture.synced(of_follower).expect("nothing").assignment[..], *b"", "the leader did not name it");
    assert_eq!(fixture.state(), "Stable");
    let late = fixture.ask_sync(caller(&leader, 1), &[]);
    assert_eq!(fixture.synced(late).expect("its part").assignment[..], *b"1", "who asks again gets the same");
}

#[test]
fn requests_need_a_known_member_id_and_the_current_generation() {
    let mut fixture = Fixture::new(hasty());
    assert_eq!(fixture.heartbeat(caller("a", 1)), Err(GroupError::UnknownMember), "no such group");
    let ids = fixture.stable(&[JoinFields::default()]);
    assert_eq!(fixture.heartbeat(caller(&ids[0], 1)), Ok(()));
    assert_eq!(fixture.heartbeat(caller("a", 1)), Err(GroupError::UnknownMember));
    let illegal = |got| GroupError::IllegalGeneration { expected: Generation(1), got: Generation(got) };
    for generation in [-1, 0, 2] {
        assert_eq!(fixture.heartbeat(caller(&ids[0], generation)), Err(illegal(generation)));
        let waiter = fixture.ask_sync(caller(&ids[0], generation), &[]);
        assert_eq!(fixture.synced(waiter), Err(illegal(generation)));
    }
    let waiter = fixture.ask_join(&again("a", &JoinFields::default()));
    assert_eq!(fixture.refused(waiter), GroupError::UnknownMember);
    let waiter = fixture.ask_sync_as(caller(&ids[0], 1), Some("connect"), None, &[]);
    assert_eq!(fixture.synced(waiter), Err(GroupError::InconsistentProtocol));
    let waiter = fixture.ask_sync_as(caller(&ids[0], 1), Some("consumer"), Some("sticky"), &[]);
    assert_eq!(fixture.synced(waiter), Err(GroupError::InconsistentProtocol));
    let waiter = fixture.ask_sync_as(caller(&ids[0], 1), Some("consumer"), Some("range"), &[]);
    assert!(fixture.synced(waiter).is_ok());
}

#[test]
fn a_stable_group_rebalances_for_its_leader_and_for_changes_only() {
    let start = |fixture: &mut Fixture| fixture.stable(&[JoinFields::default(), JoinFields::default()]);
    let mut fixture = Fixture::new(hasty());
    let ids = start(&mut fixture);
    let waiter = fixture.ask_join(&again(&ids[1], &JoinFields::default()));
    let outcome = fixture.joined(waiter).expect("a follower that has not changed goes on");
    assert_eq!((outcome.generation, outcome.members.len(), fixture.state()), (Generation(2), 0, "Stable"));

    let waiter = fixture.ask_join(&again(&ids[0], &JoinFields::default()));
    assert!(fixture.is_parked(waiter), "the leader has news");
    assert_eq!(fixture.state(), "PreparingRebalance");
    assert_eq!(fixture.heartbeat(caller(&ids[1], 2)), Err(GroupError::RebalanceInProgress));
    let sync = fixture.ask_sync(caller(&ids[1], 2), &[]);
    assert_eq!(fixture.synced(sync), Err(GroupError::RebalanceInProgress));
    let other = fixture.ask_join(&again(&ids[1], &JoinFields::default()));
    assert_eq!(fixture.joined(waiter).expect("all are in").generation, Generation(3));
    assert_eq!(fixture.joined(other).expect("all are in").generation, Generation(3));

    let mut fixture = Fixture::new(hasty());
    let ids = start(&mut fixture);
    let protocols = vec![("range", subscription(&["orders", "bills"]))];
    let waiter = fixture.ask_join(&JoinFields { protocols, ..again(&ids[1], &JoinFields::default()) });
    assert!(fixture.is_parked(waiter), "a follower has changed");
}

#[test]
fn a_rejoin_during_assignment_starts_a_rebalance_only_if_the_member_changed() {
    let mut fixture = Fixture::new(GroupConfig::default());
    let waiters = [0, 1].map(|_| fixture.join_twice(&JoinFields::default()));
    fixture.pass(6_000);
    let ids = waiters.map(|waiter| fixture.joined(waiter).expect("both join").member_id.to_string());
    for (at, id) in ids.iter().enumerate() {
        let waiter = fixture.ask_join(&again(id, &JoinFields::default()));
        let outcome = fixture.joined(waiter).expect("its response got lost");
        assert_eq!((outcome.generation, outcome.members.len()), (Generation(1), [2, 0][at]));
    }
    let waits = fixture.ask_sync(caller(&ids[1], 1), &[]);
    let protocols = vec![("range", subscription(&["bills"]))];
    let waiter = fixture.ask_join(&JoinFields { protocols, ..again(&ids[0], &JoinFields::default()) });
    assert!(fixture.is_parked(waiter));
    assert_eq!(fixture.synced(waits), Err(GroupError::RebalanceInProgress), "this generation gets no assignment");
}

#[test]
fn the_group_picks_the_common_protocol_with_the_most_votes() {
    let offers = |names: &[&'static str]| JoinFields {
        protocols: names.iter().map(|name| (*name, name.as_bytes().to_vec())).collect(),
        version: 3,
        ..JoinFields::default()
    };
    let mut fixture = Fixture::new(GroupConfig::default());
    let mut waiters = Vec::new();
    for names in [&["mine", "range", "sticky"][..], &["sticky", "range"], &["sticky", "range", "range", "other"]] {
        waiters.push(fixture.ask_join(&offers(names)));
    }
    for (joining, why) in [
        (offers(&["mine", "other"]), "no protocol that all have"),
        (offers(&[]), "no protocol"),
        (JoinFields { protocol_type: "connect", ..offers(&["range"]) }, "another type"),
        (JoinFields { protocol_type: "", ..offers(&["range"]) }, "no type"),
    ] {
        let waiter = fixture.ask_join(&joining);
        assert_eq!(fixture.refused(waiter), GroupError::InconsistentProtocol, "{why}");
    }
    fixture.pass(6_000);
    let outcomes: Vec<_> = waiters.into_iter().map(|waiter| fixture.joined(waiter).expect("it joins")).collect();
    assert!(outcomes.iter().all(|outcome| &*outcome.protocol == "sticky"));
    assert!(outcomes[0].members.iter().all(|member| member.metadata[..] == *b"sticky"), "and what they say under it");
}

#[test]
fn subscriptions_and_assignments_are_stored_as_opaque_bytes() {
    let joining = JoinFields {
        protocol_type: "connect",
        protocols: vec![("sessioned", vec![0xff, 0, 0x80])],
        ..JoinFields::default()
    };
    let mut fixture = Fixture::new(hasty());
    let ids = fixture.stable(&[joining]);
    let group = fixture.coordinator.describe_classic(GROUP).expect("it is there");
    assert_eq!((&*group.protocol_type, &*group.protocol), ("connect", "sessioned"));
    assert_eq!(group.members[0].member_id.as_str(), ids[0]);
    assert_eq!(
        (&group.members[0].subscription[..], &group.members[0].assignment[..]),
        (&[0xff, 0, 0x80][..], &[0][..])
    );
}

#[test]
fn a_rebalancing_group_shows_its_last_assignments_but_no_protocol_or_subscriptions() {
    let mut fixture = Fixture::new(hasty());
    let ids = fixture.stable(&[JoinFields::default(), JoinFields::default()]);
    let check = |fixture: &Fixture, state: &str, assignment: &[u8]| {
        let group = fixture.coordinator.describe_classic(GROUP).expect("the group exists");
        let member = group.members.iter().find(|member| member.member_id.as_str() == ids[0]).expect("it has stayed");
        assert_eq!((group.state, &*group.protocol), (state, ""));
        assert_eq!((&*member.subscription, &*member.assignment), (&[][..], assignment));
    };

    fixture.leave(&[(&ids[1], None)]);
    check(&fixture, "PreparingRebalance", &[0]);
    fixture.ask_join(&again(&ids[0], &JoinFields::default()));
    check(&fixture, "CompletingRebalance", &[0]);

    // As in Kafka, a rebalance that restarts before the leader's sync forgets the assignments.
    fixture.join_twice(&JoinFields::default());
    check(&fixture, "PreparingRebalance", &[]);
}

#[test]
fn a_member_without_heartbeats_expires_after_its_session_timeout() {
    let mut fixture = Fixture::new(hasty());
    let ids = fixture.stable(&[JoinFields::default(), JoinFields::default()]);
    fixture.pass(9_000);
    assert_eq!(fixture.heartbeat(caller(&ids[0], 2)), Ok(()));
    fixture.pass(999);
    assert_eq!(fixture.state(), "Stable");
    fixture.pass(1);
    assert_eq!(fixture.heartbeat(caller(&ids[1], 2)), Err(GroupError::UnknownMember));
    assert_eq!(fixture.heartbeat(caller(&ids[0], 2)), Err(GroupError::RebalanceInProgress));
    let written = fixture.log.len();
    fixture.pass(10_000);
    assert_eq!(fixture.state(), "Empty");
    let [GroupRecord::ClassicGroup { state, .. }] = &fixture.log[written..] else { panic!("that is written") };
    assert_eq!((state.generation, state.members.len(), state.protocol.is_none()), (Generation(3), 0, true));
}

#[test]
fn a_member_does_not_expire_while_its_join_or_sync_waits() {
    let mut fixture = Fixture::new(hasty());
    let ids = fixture.stable(&[JoinFields::default(), JoinFields::default()]);
    let waiter = fixture.ask_join(&again(&ids[0], &JoinFields::default()));
    for _ in 0..6 {
        fixture.pass(9_000);
        assert_eq!(fixture.heartbeat(caller(&ids[1], 2)), Err(GroupError::RebalanceInProgress));
    }
    assert!(fixture.is_parked(waiter), "the other one lives and does not come");
    let other = fixture.ask_join(&again(&ids[1], &JoinFields::default()));
    assert!(fixture.joined(waiter).is_ok() && fixture.joined(other).is_ok());
    let waits = fixture.ask_sync(caller(&ids[1], 3), &[]);
    fixture.pass(9_999);
    assert_eq!(fixture.heartbeat(caller(&ids[0], 3)), Ok(()));
    fixture.pass(9_999);
    assert!(fixture.is_parked(waits), "one that waits for the leader lives longer than a session");
    let leader = fixture.ask_sync(caller(&ids[0], 3), &[]);
    assert!(fixture.synced(leader).is_ok() && fixture.synced(waits).is_ok());
    fixture.pass(9_999);
    assert_eq!(fixture.heartbeat(caller(&ids[1], 3)), Ok(()), "and has a whole one from its response on");
}

#[test]
fn a_member_that_does_not_rejoin_within_the_rebalance_timeout_is_removed() {
    for (rebalance_ms, ends_ms) in [(7_000, 7_000), (-1, 8_000)] {
        let joining = JoinFields { rebalance_ms, session_ms: 8_000, version: 3, ..JoinFields::default() };
        let mut fixture = Fixture::new(hasty());
        let ids = fixture.stable(&[joining.clone(), joining.clone()]);
        let waiter = fixture.ask_join(&again(&ids[0], &joining));
        fixture.pass(ends_ms - 2_000);
        assert_eq!(fixture.heartbeat(caller(&ids[1], 2)), Err(GroupError::RebalanceInProgress), "it lives");
        fixture.pass(1_999);
        assert!(fixture.is_parked(waiter));
        fixture.pass(1);
        assert_eq!(fixture.joined(waiter).expect("it goes on").members.len(), 1);
        assert_eq!(fixture.heartbeat(caller(&ids[1], 2)), Err(GroupError::UnknownMember));
    }
}

#[test]
fn a_member_that_joins_and_never_syncs_is_removed() {
    let joining = JoinFields { rebalance_ms: 5_000, session_ms: 30_000, ..JoinFields::default() };
    for silent in [0, 1] {
        let mut fixture = Fixture::new(GroupConfig::default());
        let waiters = [0, 1].map(|_| fixture.join_twice(&joining));
        fixture.pass(5_000);
        let ids = waiters.map(|waiter| fixture.joined(waiter).expect("both join").member_id.to_string());
        let other = 1 - silent;
        let waiter = fixture.ask_sync(caller(&ids[other], 1), &[(&ids[0], b"0"), (&ids[1], b"1")]);
        fixture.pass(4_999);
        assert_eq!(fixture.heartbeat(caller(&ids[silent], 1)), Ok(()), "it lives");
        fixture.pass(1);
        assert_eq!(fixture.heartbeat(caller(&ids[silent], 1)), Err(GroupError::UnknownMember));
        assert_eq!(fixture.heartbeat(caller(&ids[other], 1)), Err(GroupError::RebalanceInProgress));
        // If the leader is silent, nothing is assigned and the sync of the follower fails. If the follower is silent,
        // the leader has its assignment already.
        assert_eq!(fixture.synced(waiter).is_ok(), other == 0);
    }
}

#[test]
fn the_first_join_of_a_client_that_is_gone_ends() {
    let mut fixture = Fixture::new(hasty());
    let ids = fixture.stable(&[JoinFields { session_ms: 1_000_000, rebalance_ms: 1_000_000, ..JoinFields::default() }]);
    let joining = JoinFields { session_ms: 600_000, version: 3, ..JoinFields::default() };
    let waiter = fixture.ask_join(&joining);
    fixture.pass(299_999);
    assert!(fixture.is_parked(waiter));
    fixture.pass(1);
    assert_eq!(fixture.refused(waiter), GroupError::UnknownMember);
    assert_eq!(fixture.heartbeat(caller(&ids[0], 1)), Err(GroupError::RebalanceInProgress), "it is still to come back");
}

#[test]
fn a_rebalance_waits_for_a_pending_member() {
    let mut fixture = Fixture::new(hasty());
    let ids = fixture.stable(&[JoinFields::default()]);
    let waiter = fixture.ask_join(&JoinFields { session_ms: 8_000, ..JoinFields::default() });
    let given = fixture.joined(waiter).expect_err("it has no id").member_id.expect("an id is given").to_string();
    let leader = fixture.ask_join(&again(&ids[0], &JoinFields::default()));
    assert!(fixture.is_parked(leader), "one more is on its way");
    let mut gone = fixture.clone();
    gone.pass(8_000);
    assert_eq!(gone.joined(leader).expect("it did not come").members.len(), 1);
    let mut left = fixture.clone();
    assert_eq!(left.leave(&[(&given, None)])[0].outcome, Ok(()));
    assert_eq!(left.joined(leader).expect("it does not come").members.len(), 1);
    let waiter = fixture.ask_join(&again(&given, &JoinFields::default()));
    assert!(fixture.joined(waiter).is_ok());
    assert_eq!(fixture.joined(leader).expect("it came").members.len(), 2);
}

#[test]
fn a_replaced_join_or_sync_gets_a_response() {
    let mut fixture = Fixture::new(hasty());
    let ids = fixture.stable(&[JoinFields::default(), JoinFields::default()]);
    let older = fixture.ask_join(&again(&ids[0], &JoinFields::default()));
    let newer = fixture.ask_join(&again(&ids[0], &JoinFields::default()));
    assert_eq!(fixture.refused(older), GroupError::RebalanceInProgress);
    let other = fixture.ask_join(&again(&ids[1], &JoinFields::default()));
    assert!(fixture.joined(newer).is_ok() && fixture.joined(other).is_ok());
    let older = fixture.ask_sync(caller(&ids[1], 3), &[]);
    let newer = fixture.ask_sync(caller(&ids[1], 3), &[]);
    assert_eq!(fixture.synced(older), Err(GroupError::RebalanceInProgress));
    assert!(fixture.is_parked(newer));
}

#[test]
fn each_member_of_a_leave_request_has_its_own_outcome() {
    let mut fixture = Fixture::new(hasty());
    assert_eq!(fixture.leave(&[("a", None)])[0].outcome, Err(GroupError::UnknownMember), "no such group");
    let ids = fixture.stable(&[JoinFields::default(), fixed("b"), fixed("c"), fixed("d")]);
    let leaving = [
        (ids[0].as_str(), None),
        ("nobody", None),
        ("", Some("b")),
        ("", Some("nobody")),
        ("", None),
        (ids[3].as_str(), Some("c")),
        (ids[3].as_str(), Some("d")),
        (ids[3].as_str(), Some("d")),
    ];
    let results = fixture.leave(&leaving);
    let unknown = Err(GroupError::UnknownMember);
    let outcomes: Vec<_> = results.iter().map(|result| result.outcome.clone()).collect();
    let fenced = Err(GroupError::FencedInstance);
    let expected = [Ok(()), unknown.clone(), Ok(()), unknown.clone(), unknown.clone(), fenced, Ok(()), unknown];
    assert_eq!(outcomes, expected);
    assert_eq!(fixture.state(), "PreparingRebalance");
    let waiter = fixture.ask_join(&again(&ids[2], &fixed("c")));
    let outcome = fixture.joined(waiter).expect("it is alone");
    assert_eq!((outcome.members.len(), outcome.leader.as_str()), (1, ids[2].as_str()), "another leads");
    assert_eq!(fixture.leave(&[(&ids[2], None)])[0].outcome, Ok(()));
    assert_eq!(fixture.state(), "Empty");
}

#[test]
fn a_member_that_left_does_not_come_back_after_a_crash() {
    let mut fixture = Fixture::new(hasty());
    let ids = fixture.stable(&[JoinFields::default(), fixed("b"), JoinFields::default()]);
    let members = |fixture: &Fixture| -> BTreeSet<String> {
        let group = fixture.coordinator.describe_classic(GROUP).expect("it is there");
        group.members.iter().map(|member| member.member_id.to_string()).collect()
    };
    // The second member leaves while the others have to rejoin.
    for (leaving, left) in [((ids[0].as_str(), None), 1), (("", Some("b")), 2)] {
        assert_eq!(fixture.leave(&[leaving])[0].outcome, Ok(()));
        fixture.restart();
        assert_eq!(members(&fixture), ids[left..].iter().cloned().collect());
        assert_eq!(fixture.state(), "PreparingRebalance", "the others share what it had");
        assert_eq!(fixture.heartbeat(caller(&ids[2], 3)), Err(GroupError::RebalanceInProgress));
    }
    let waiter = fixture.ask_join(&again(&ids[2], &JoinFields::default()));
    assert_eq!(fixture.joined(waiter).expect("it is alone").members.len(), 1);
    assert_eq!(fixture.leave(&[(&ids[2], None)])[0].outcome, Ok(()));
    fixture.restart();
    assert_eq!(fixture.state(), "Empty");
}

#[test]
fn a_leave_in_a_rebalance_may_complete_it() {
    let mut fixture = Fixture::new(hasty());
    let ids = fixture.stable(&[JoinFields::default(), JoinFields::default()]);
    let waiter =
        fixture.ask_join(&again(&ids[1], &JoinFields { protocols: vec![("range", vec![7])], ..JoinFields::default() }));
    assert!(fixture.is_parked(waiter));
    fixture.leave(&[(&ids[0], None)]);
    assert_eq!(fixture.joined(waiter).expect("nobody else is to come").leader.as_str(), ids[1]);
    let sync = fixture.ask_sync(caller(&ids[1], 3), &[]);
    assert!(fixture.synced(sync).is_ok());
}

#[test]
fn a_pending_join_or_sync_is_refused_when_its_member_leaves() {
    let mut fixture = Fixture::new(GroupConfig::default());
    let waiters = [0, 1].map(|_| fixture.join_twice(&JoinFields::default()));
    fixture.pass(6_000);
    let ids = waiters.map(|waiter| fixture.joined(waiter).expect("both join").member_id.to_string());
    let sync = fixture.ask_sync(caller(&ids[1], 1), &[]);
    fixture.leave(&[(&ids[1], None)]);
    assert_eq!(fixture.synced(sync), Err(GroupError::UnknownMember));
    let join = fixture.ask_join(&again(&ids[0], &JoinFields::default()));
    assert!(fixture.joined(join).is_ok());
    let join = fixture.ask_join(&JoinFields { version: 3, ..JoinFields::default() });
    let parked = fixture.coordinator.describe_classic(GROUP).expect("it is there").members;
    let new_id = parked.iter().find(|member| member.member_id.as_str() != ids[0]).expect("it is a member");
    fixture.leave(&[(new_id.member_id.as_str(), None)]);
    assert_eq!(fixture.refused(join), GroupError::UnknownMember);
}

#[test]
fn a_full_group_refuses_joins_and_a_lowered_limit_removes_the_last_members() {
    let config = GroupConfig { member_count_max: 2, ..hasty() };
    let mut fixture = Fixture::new(config);
    let ids = fixture.stable(&[JoinFields::default(), JoinFields::default()]);
    let full = GroupError::GroupFull { max: 2 };
    for joining in [JoinFields::default(), fixed("a")] {
        let waiter = fixture.ask_join(&joining);
        assert_eq!(fixture.refused(waiter), full);
    }
    assert_eq!(fixture.state(), "Stable");
    let waiter = fixture.ask_join(&again(&ids[1], &JoinFields::default()));
    assert!(fixture.joined(waiter).is_ok(), "members may come back");

    fixture.coordinator.set_config(GroupConfig { member_count_max: 1, ..config });
    let leader = fixture.ask_join(&again(&ids[0], &JoinFields::default()));
    assert!(fixture.is_parked(leader));
    let other = fixture.ask_join(&again(&ids[1], &JoinFields::default()));
    assert_eq!(fixture.refused(other), GroupError::GroupFull { max: 1 });
    assert_eq!(fixture.joined(leader).expect("nobody else is to come").members.len(), 1);
}
