//! Tests of the rules of classic groups, one example each. `static_members.rs` tests static members, and
//! `group_schedules.rs` runs random schedules.

use std::collections::BTreeSet;

use ouzel_groups::{Generation, GroupConfig, GroupError, GroupRecord, JoinRefusal};

use crate::support::{GROUP, JoinFields, Scene, again, caller, fixed, hasty, subscription};

#[test]
fn a_new_member_is_given_its_id_before_it_joins() {
    let mut scene = Scene::new(hasty());
    let waiter = scene.ask_join(&JoinFields::default());
    let JoinRefusal { member_id, error } = scene.joined(waiter).expect_err("it has no id");
    assert_eq!(error, GroupError::MemberIdRequired);
    let given = member_id.expect("an id is given").to_string();
    assert_eq!(given, "client-00000000-0000-0000-0000-000000000001");
    assert_eq!(scene.state(), "Empty");
    let waiter = scene.ask_join(&again(&given, &JoinFields::default()));
    assert_eq!(scene.joined(waiter).expect("it has an id").member_id.as_str(), given);

    // Old clients (here version 3) and static members join at once. They are not given an id first.
    for joining in
        [JoinFields { version: 3, group: "old", ..JoinFields::default() }, JoinFields { group: "fixed", ..fixed("i") }]
    {
        let waiter = scene.ask_join(&joining);
        assert_eq!(scene.joined(waiter).expect("it joins at once").generation, Generation(1));
    }
}

#[test]
fn an_unused_member_id_expires_together_with_its_group() {
    let mut scene = Scene::new(hasty());
    let waiter = scene.ask_join(&JoinFields::default());
    let given = scene.joined(waiter).expect_err("it has no id").member_id.expect("an id is given").to_string();
    scene.pass(9_999);
    assert_eq!(scene.state(), "Empty");
    scene.pass(1);
    assert_eq!(scene.state(), "Dead");
    let waiter = scene.ask_join(&again(&given, &JoinFields::default()));
    assert_eq!(scene.refused(waiter), GroupError::UnknownMember);
    assert_eq!((scene.state(), scene.log.len()), ("Dead", 0), "nothing is left, and nothing was written");
}

#[test]
fn each_new_member_extends_the_initial_rebalance_delay() {
    let mut scene = Scene::new(GroupConfig::default());
    let joining = JoinFields { rebalance_ms: 8_000, version: 3, ..JoinFields::default() };
    let first = scene.ask_join(&joining);
    scene.pass(2_999);
    assert!(scene.is_parked(first));
    let second = scene.ask_join(&joining);
    scene.pass(1);
    assert!(scene.is_parked(first), "somebody came: it waits again");
    scene.pass(2_900);
    let third = scene.ask_join(&joining);
    scene.pass(2_099);
    assert!(scene.is_parked(first));
    scene.pass(1);
    let leader = scene.joined(first).expect("the wait ends with the rebalance timeout");
    assert_eq!(leader.members.len(), 3);
    for waiter in [second, third] {
        let follower = scene.joined(waiter).expect("it joins too");
        assert_eq!((follower.generation, &follower.leader), (leader.generation, &leader.member_id));
        assert!(follower.members.is_empty(), "only the leader is told of everybody");
    }

    let mut scene = Scene::new(GroupConfig::default());
    let alone = scene.ask_join(&joining);
    scene.pass(3_000);
    assert!(scene.joined(alone).is_ok(), "nobody came");
}

#[test]
fn members_get_their_assignments_once_the_leader_has_assigned_and_the_record_is_written() {
    let mut scene = Scene::new(GroupConfig::default());
    let waiters = [0, 1].map(|_| scene.join_twice(&JoinFields::default()));
    scene.pass(6_000);
    let [leader, follower] = waiters.map(|waiter| scene.joined(waiter).expect("both join"));
    let leader = leader.member_id.to_string();
    let follower = follower.member_id.to_string();
    assert_eq!(scene.state(), "CompletingRebalance");
    assert_eq!(scene.heartbeat(caller(&follower, 1)), Ok(()), "it waits and lives");
    let of_follower = scene.ask_sync(caller(&follower, 1), &[]);
    assert!(scene.is_parked(of_follower));
    assert_eq!(scene.log.len(), 0);
    let of_leader = scene.ask_sync(caller(&leader, 1), &[(&leader, b"1"), ("gone", b"2")]);
    let [GroupRecord::ClassicGroup { state, .. }] = &scene.log[..] else { panic!("one record: {:?}", scene.log) };
    assert_eq!((state.generation, state.members.len()), (Generation(1), 2));
    assert_eq!(state.protocol.as_deref(), Some("range"));
    assert_eq!(scene.synced(of_leader).expect("its part").assignment[..], *b"1");
    assert_eq!(scene.synced(of_follower).expect("nothing").assignment[..], *b"", "the leader did not name it");
    assert_eq!(scene.state(), "Stable");
    let late = scene.ask_sync(caller(&leader, 1), &[]);
    assert_eq!(scene.synced(late).expect("its part").assignment[..], *b"1", "who asks again gets the same");
}

#[test]
fn requests_need_a_known_member_id_and_the_current_generation() {
    let mut scene = Scene::new(hasty());
    assert_eq!(scene.heartbeat(caller("a", 1)), Err(GroupError::UnknownMember), "no such group");
    let ids = scene.stable(&[JoinFields::default()]);
    assert_eq!(scene.heartbeat(caller(&ids[0], 1)), Ok(()));
    assert_eq!(scene.heartbeat(caller("a", 1)), Err(GroupError::UnknownMember));
    let illegal = |got| GroupError::IllegalGeneration { expected: Generation(1), got: Generation(got) };
    for generation in [-1, 0, 2] {
        assert_eq!(scene.heartbeat(caller(&ids[0], generation)), Err(illegal(generation)));
        let waiter = scene.ask_sync(caller(&ids[0], generation), &[]);
        assert_eq!(scene.synced(waiter), Err(illegal(generation)));
    }
    let waiter = scene.ask_join(&again("a", &JoinFields::default()));
    assert_eq!(scene.refused(waiter), GroupError::UnknownMember);
    let waiter = scene.ask_sync_as(caller(&ids[0], 1), Some("connect"), None, &[]);
    assert_eq!(scene.synced(waiter), Err(GroupError::InconsistentProtocol));
    let waiter = scene.ask_sync_as(caller(&ids[0], 1), Some("consumer"), Some("sticky"), &[]);
    assert_eq!(scene.synced(waiter), Err(GroupError::InconsistentProtocol));
    let waiter = scene.ask_sync_as(caller(&ids[0], 1), Some("consumer"), Some("range"), &[]);
    assert!(scene.synced(waiter).is_ok());
}

#[test]
fn a_stable_group_rebalances_for_its_leader_and_for_changes_only() {
    let start = |scene: &mut Scene| scene.stable(&[JoinFields::default(), JoinFields::default()]);
    let mut scene = Scene::new(hasty());
    let ids = start(&mut scene);
    let waiter = scene.ask_join(&again(&ids[1], &JoinFields::default()));
    let outcome = scene.joined(waiter).expect("a follower that has not changed goes on");
    assert_eq!((outcome.generation, outcome.members.len(), scene.state()), (Generation(2), 0, "Stable"));

    let waiter = scene.ask_join(&again(&ids[0], &JoinFields::default()));
    assert!(scene.is_parked(waiter), "the leader has news");
    assert_eq!(scene.state(), "PreparingRebalance");
    assert_eq!(scene.heartbeat(caller(&ids[1], 2)), Err(GroupError::RebalanceInProgress));
    let sync = scene.ask_sync(caller(&ids[1], 2), &[]);
    assert_eq!(scene.synced(sync), Err(GroupError::RebalanceInProgress));
    let other = scene.ask_join(&again(&ids[1], &JoinFields::default()));
    assert_eq!(scene.joined(waiter).expect("all are in").generation, Generation(3));
    assert_eq!(scene.joined(other).expect("all are in").generation, Generation(3));

    let mut scene = Scene::new(hasty());
    let ids = start(&mut scene);
    let protocols = vec![("range", subscription(&["orders", "bills"]))];
    let waiter = scene.ask_join(&JoinFields { protocols, ..again(&ids[1], &JoinFields::default()) });
    assert!(scene.is_parked(waiter), "a follower has changed");
}

#[test]
fn a_rejoin_during_assignment_starts_a_rebalance_only_if_the_member_changed() {
    let mut scene = Scene::new(GroupConfig::default());
    let waiters = [0, 1].map(|_| scene.join_twice(&JoinFields::default()));
    scene.pass(6_000);
    let ids = waiters.map(|waiter| scene.joined(waiter).expect("both join").member_id.to_string());
    for (at, id) in ids.iter().enumerate() {
        let waiter = scene.ask_join(&again(id, &JoinFields::default()));
        let outcome = scene.joined(waiter).expect("its response got lost");
        assert_eq!((outcome.generation, outcome.members.len()), (Generation(1), [2, 0][at]));
    }
    let waits = scene.ask_sync(caller(&ids[1], 1), &[]);
    let protocols = vec![("range", subscription(&["bills"]))];
    let waiter = scene.ask_join(&JoinFields { protocols, ..again(&ids[0], &JoinFields::default()) });
    assert!(scene.is_parked(waiter));
    assert_eq!(scene.synced(waits), Err(GroupError::RebalanceInProgress), "this generation gets no assignment");
}

#[test]
fn the_group_picks_the_common_protocol_with_the_most_votes() {
    let offers = |names: &[&'static str]| JoinFields {
        protocols: names.iter().map(|name| (*name, name.as_bytes().to_vec())).collect(),
        version: 3,
        ..JoinFields::default()
    };
    let mut scene = Scene::new(GroupConfig::default());
    let mut waiters = Vec::new();
    for names in [&["mine", "range", "sticky"][..], &["sticky", "range"], &["sticky", "range", "range", "other"]] {
        waiters.push(scene.ask_join(&offers(names)));
    }
    for (joining, why) in [
        (offers(&["mine", "other"]), "no protocol that all have"),
        (offers(&[]), "no protocol"),
        (JoinFields { protocol_type: "connect", ..offers(&["range"]) }, "another type"),
        (JoinFields { protocol_type: "", ..offers(&["range"]) }, "no type"),
    ] {
        let waiter = scene.ask_join(&joining);
        assert_eq!(scene.refused(waiter), GroupError::InconsistentProtocol, "{why}");
    }
    scene.pass(6_000);
    let outcomes: Vec<_> = waiters.into_iter().map(|waiter| scene.joined(waiter).expect("it joins")).collect();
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
    let mut scene = Scene::new(hasty());
    let ids = scene.stable(&[joining]);
    let group = scene.coordinator.describe_classic(GROUP).expect("it is there");
    assert_eq!((&*group.protocol_type, &*group.protocol), ("connect", "sessioned"));
    assert_eq!(group.members[0].member_id.as_str(), ids[0]);
    assert_eq!(
        (&group.members[0].subscription[..], &group.members[0].assignment[..]),
        (&[0xff, 0, 0x80][..], &[0][..])
    );
}

#[test]
fn a_member_without_heartbeats_expires_after_its_session_timeout() {
    let mut scene = Scene::new(hasty());
    let ids = scene.stable(&[JoinFields::default(), JoinFields::default()]);
    scene.pass(9_000);
    assert_eq!(scene.heartbeat(caller(&ids[0], 2)), Ok(()));
    scene.pass(999);
    assert_eq!(scene.state(), "Stable");
    scene.pass(1);
    assert_eq!(scene.heartbeat(caller(&ids[1], 2)), Err(GroupError::UnknownMember));
    assert_eq!(scene.heartbeat(caller(&ids[0], 2)), Err(GroupError::RebalanceInProgress));
    let written = scene.log.len();
    scene.pass(10_000);
    assert_eq!(scene.state(), "Empty");
    let [GroupRecord::ClassicGroup { state, .. }] = &scene.log[written..] else { panic!("that is written") };
    assert_eq!((state.generation, state.members.len(), state.protocol.is_none()), (Generation(3), 0, true));
}

#[test]
fn a_member_does_not_expire_while_its_join_or_sync_waits() {
    let mut scene = Scene::new(hasty());
    let ids = scene.stable(&[JoinFields::default(), JoinFields::default()]);
    let waiter = scene.ask_join(&again(&ids[0], &JoinFields::default()));
    for _ in 0..6 {
        scene.pass(9_000);
        assert_eq!(scene.heartbeat(caller(&ids[1], 2)), Err(GroupError::RebalanceInProgress));
    }
    assert!(scene.is_parked(waiter), "the other one lives and does not come");
    let other = scene.ask_join(&again(&ids[1], &JoinFields::default()));
    assert!(scene.joined(waiter).is_ok() && scene.joined(other).is_ok());
    let waits = scene.ask_sync(caller(&ids[1], 3), &[]);
    scene.pass(9_999);
    assert_eq!(scene.heartbeat(caller(&ids[0], 3)), Ok(()));
    scene.pass(9_999);
    assert!(scene.is_parked(waits), "one that waits for the leader lives longer than a session");
    let leader = scene.ask_sync(caller(&ids[0], 3), &[]);
    assert!(scene.synced(leader).is_ok() && scene.synced(waits).is_ok());
    scene.pass(9_999);
    assert_eq!(scene.heartbeat(caller(&ids[1], 3)), Ok(()), "and has a whole one from its response on");
}

#[test]
fn a_member_that_does_not_rejoin_within_the_rebalance_timeout_is_removed() {
    for (rebalance_ms, ends_ms) in [(7_000, 7_000), (-1, 8_000)] {
        let joining = JoinFields { rebalance_ms, session_ms: 8_000, version: 3, ..JoinFields::default() };
        let mut scene = Scene::new(hasty());
        let ids = scene.stable(&[joining.clone(), joining.clone()]);
        let waiter = scene.ask_join(&again(&ids[0], &joining));
        scene.pass(ends_ms - 2_000);
        assert_eq!(scene.heartbeat(caller(&ids[1], 2)), Err(GroupError::RebalanceInProgress), "it lives");
        scene.pass(1_999);
        assert!(scene.is_parked(waiter));
        scene.pass(1);
        assert_eq!(scene.joined(waiter).expect("it goes on").members.len(), 1);
        assert_eq!(scene.heartbeat(caller(&ids[1], 2)), Err(GroupError::UnknownMember));
    }
}

#[test]
fn a_member_that_joins_and_never_syncs_is_removed() {
    let joining = JoinFields { rebalance_ms: 5_000, session_ms: 30_000, ..JoinFields::default() };
    for silent in [0, 1] {
        let mut scene = Scene::new(GroupConfig::default());
        let waiters = [0, 1].map(|_| scene.join_twice(&joining));
        scene.pass(5_000);
        let ids = waiters.map(|waiter| scene.joined(waiter).expect("both join").member_id.to_string());
        let other = 1 - silent;
        let waiter = scene.ask_sync(caller(&ids[other], 1), &[(&ids[0], b"0"), (&ids[1], b"1")]);
        scene.pass(4_999);
        assert_eq!(scene.heartbeat(caller(&ids[silent], 1)), Ok(()), "it lives");
        scene.pass(1);
        assert_eq!(scene.heartbeat(caller(&ids[silent], 1)), Err(GroupError::UnknownMember));
        assert_eq!(scene.heartbeat(caller(&ids[other], 1)), Err(GroupError::RebalanceInProgress));
        // If the leader is silent, nothing is assigned and the sync of the follower fails. If the follower is silent,
        // the leader has its assignment already.
        assert_eq!(scene.synced(waiter).is_ok(), other == 0);
    }
}

#[test]
fn the_first_join_of_a_client_that_is_gone_ends() {
    let mut scene = Scene::new(hasty());
    let ids = scene.stable(&[JoinFields { session_ms: 1_000_000, rebalance_ms: 1_000_000, ..JoinFields::default() }]);
    let joining = JoinFields { session_ms: 600_000, version: 3, ..JoinFields::default() };
    let waiter = scene.ask_join(&joining);
    scene.pass(299_999);
    assert!(scene.is_parked(waiter));
    scene.pass(1);
    assert_eq!(scene.refused(waiter), GroupError::UnknownMember);
    assert_eq!(scene.heartbeat(caller(&ids[0], 1)), Err(GroupError::RebalanceInProgress), "it is still to come back");
}

#[test]
fn a_rebalance_waits_for_a_pending_member() {
    let mut scene = Scene::new(hasty());
    let ids = scene.stable(&[JoinFields::default()]);
    let waiter = scene.ask_join(&JoinFields { session_ms: 8_000, ..JoinFields::default() });
    let given = scene.joined(waiter).expect_err("it has no id").member_id.expect("an id is given").to_string();
    let leader = scene.ask_join(&again(&ids[0], &JoinFields::default()));
    assert!(scene.is_parked(leader), "one more is on its way");
    let mut gone = scene.clone();
    gone.pass(8_000);
    assert_eq!(gone.joined(leader).expect("it did not come").members.len(), 1);
    let mut left = scene.clone();
    assert_eq!(left.leave(&[(&given, None)])[0].outcome, Ok(()));
    assert_eq!(left.joined(leader).expect("it does not come").members.len(), 1);
    let waiter = scene.ask_join(&again(&given, &JoinFields::default()));
    assert!(scene.joined(waiter).is_ok());
    assert_eq!(scene.joined(leader).expect("it came").members.len(), 2);
}

#[test]
fn a_replaced_join_or_sync_gets_a_response() {
    let mut scene = Scene::new(hasty());
    let ids = scene.stable(&[JoinFields::default(), JoinFields::default()]);
    let older = scene.ask_join(&again(&ids[0], &JoinFields::default()));
    let newer = scene.ask_join(&again(&ids[0], &JoinFields::default()));
    assert_eq!(scene.refused(older), GroupError::RebalanceInProgress);
    let other = scene.ask_join(&again(&ids[1], &JoinFields::default()));
    assert!(scene.joined(newer).is_ok() && scene.joined(other).is_ok());
    let older = scene.ask_sync(caller(&ids[1], 3), &[]);
    let newer = scene.ask_sync(caller(&ids[1], 3), &[]);
    assert_eq!(scene.synced(older), Err(GroupError::RebalanceInProgress));
    assert!(scene.is_parked(newer));
}

#[test]
fn each_member_of_a_leave_request_has_its_own_outcome() {
    let mut scene = Scene::new(hasty());
    assert_eq!(scene.leave(&[("a", None)])[0].outcome, Err(GroupError::UnknownMember), "no such group");
    let ids = scene.stable(&[JoinFields::default(), fixed("b"), fixed("c"), fixed("d")]);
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
    let results = scene.leave(&leaving);
    let unknown = Err(GroupError::UnknownMember);
    let outcomes: Vec<_> = results.iter().map(|result| result.outcome.clone()).collect();
    let fenced = Err(GroupError::FencedInstance);
    let expected = [Ok(()), unknown.clone(), Ok(()), unknown.clone(), unknown.clone(), fenced, Ok(()), unknown];
    assert_eq!(outcomes, expected);
    assert_eq!(scene.state(), "PreparingRebalance");
    let waiter = scene.ask_join(&again(&ids[2], &fixed("c")));
    let outcome = scene.joined(waiter).expect("it is alone");
    assert_eq!((outcome.members.len(), outcome.leader.as_str()), (1, ids[2].as_str()), "another leads");
    assert_eq!(scene.leave(&[(&ids[2], None)])[0].outcome, Ok(()));
    assert_eq!(scene.state(), "Empty");
}

#[test]
fn a_member_that_left_does_not_come_back_after_a_crash() {
    let mut scene = Scene::new(hasty());
    let ids = scene.stable(&[JoinFields::default(), fixed("b"), JoinFields::default()]);
    let members = |scene: &Scene| -> BTreeSet<String> {
        let group = scene.coordinator.describe_classic(GROUP).expect("it is there");
        group.members.iter().map(|member| member.member_id.to_string()).collect()
    };
    // The second member leaves while the others have to rejoin.
    for (leaving, left) in [((ids[0].as_str(), None), 1), (("", Some("b")), 2)] {
        assert_eq!(scene.leave(&[leaving])[0].outcome, Ok(()));
        scene.restart();
        assert_eq!(members(&scene), ids[left..].iter().cloned().collect());
        assert_eq!(scene.state(), "PreparingRebalance", "the others share what it had");
        assert_eq!(scene.heartbeat(caller(&ids[2], 3)), Err(GroupError::RebalanceInProgress));
    }
    let waiter = scene.ask_join(&again(&ids[2], &JoinFields::default()));
    assert_eq!(scene.joined(waiter).expect("it is alone").members.len(), 1);
    assert_eq!(scene.leave(&[(&ids[2], None)])[0].outcome, Ok(()));
    scene.restart();
    assert_eq!(scene.state(), "Empty");
}

#[test]
fn a_leave_in_a_rebalance_may_complete_it() {
    let mut scene = Scene::new(hasty());
    let ids = scene.stable(&[JoinFields::default(), JoinFields::default()]);
    let waiter =
        scene.ask_join(&again(&ids[1], &JoinFields { protocols: vec![("range", vec![7])], ..JoinFields::default() }));
    assert!(scene.is_parked(waiter));
    scene.leave(&[(&ids[0], None)]);
    assert_eq!(scene.joined(waiter).expect("nobody else is to come").leader.as_str(), ids[1]);
    let sync = scene.ask_sync(caller(&ids[1], 3), &[]);
    assert!(scene.synced(sync).is_ok());
}

#[test]
fn a_pending_join_or_sync_is_refused_when_its_member_leaves() {
    let mut scene = Scene::new(GroupConfig::default());
    let waiters = [0, 1].map(|_| scene.join_twice(&JoinFields::default()));
    scene.pass(6_000);
    let ids = waiters.map(|waiter| scene.joined(waiter).expect("both join").member_id.to_string());
    let sync = scene.ask_sync(caller(&ids[1], 1), &[]);
    scene.leave(&[(&ids[1], None)]);
    assert_eq!(scene.synced(sync), Err(GroupError::UnknownMember));
    let join = scene.ask_join(&again(&ids[0], &JoinFields::default()));
    assert!(scene.joined(join).is_ok());
    let join = scene.ask_join(&JoinFields { version: 3, ..JoinFields::default() });
    let parked = scene.coordinator.describe_classic(GROUP).expect("it is there").members;
    let new_id = parked.iter().find(|member| member.member_id.as_str() != ids[0]).expect("it is a member");
    scene.leave(&[(new_id.member_id.as_str(), None)]);
    assert_eq!(scene.refused(join), GroupError::UnknownMember);
}

#[test]
fn a_full_group_refuses_joins_and_a_lowered_limit_removes_the_last_members() {
    let config = GroupConfig { member_count_max: 2, ..hasty() };
    let mut scene = Scene::new(config);
    let ids = scene.stable(&[JoinFields::default(), JoinFields::default()]);
    let full = GroupError::GroupFull { max: 2 };
    for joining in [JoinFields::default(), fixed("a")] {
        let waiter = scene.ask_join(&joining);
        assert_eq!(scene.refused(waiter), full);
    }
    assert_eq!(scene.state(), "Stable");
    let waiter = scene.ask_join(&again(&ids[1], &JoinFields::default()));
    assert!(scene.joined(waiter).is_ok(), "members may come back");

    scene.coordinator.set_config(GroupConfig { member_count_max: 1, ..config });
    let leader = scene.ask_join(&again(&ids[0], &JoinFields::default()));
    assert!(scene.is_parked(leader));
    let other = scene.ask_join(&again(&ids[1], &JoinFields::default()));
    assert_eq!(scene.refused(other), GroupError::GroupFull { max: 1 });
    assert_eq!(scene.joined(leader).expect("nobody else is to come").members.len(), 1);
}
