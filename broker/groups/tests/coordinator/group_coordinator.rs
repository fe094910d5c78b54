//! Tests of the coordinator for all groups of a partition: refused requests, the load from the log, the descriptions of
//! groups, and the partition that a group belongs to.

use ouzel_groups::{Caller, ClassicGroupState, Generation, GroupConfig, GroupError, GroupRecord, partition_for};

use crate::support::{Fixture, GROUP, JoinFields, again, caller, fixed, hasty};

#[test]
fn an_illegal_join_is_refused_and_creates_no_group() {
    let long = "x".repeat(4_097);
    let big = vec![("range", vec![0; 4 * 1024 * 1024])];
    let many = (0..33).map(|_| ("range", Vec::new())).collect();
    let cases = [
        (JoinFields { group: "", ..JoinFields::default() }, "illegal group id"),
        (JoinFields { group: &long[..1_025], ..JoinFields::default() }, "illegal group id"),
        (JoinFields { session_ms: 5_999, ..JoinFields::default() }, "expected 6000 to 1800000 ms"),
        (JoinFields { session_ms: 1_800_001, ..JoinFields::default() }, "expected 6000 to 1800000 ms"),
        (JoinFields { session_ms: -1, ..JoinFields::default() }, "expected 6000 to 1800000 ms"),
        (JoinFields { member_id: &long, ..JoinFields::default() }, "a member id of 4097 bytes"),
        (JoinFields { instance_id: Some(&long), ..JoinFields::default() }, "a group instance id of 4097 bytes"),
        (JoinFields { protocol_type: &long, ..JoinFields::default() }, "a protocol type of 4097 bytes"),
        (JoinFields { protocols: vec![(&long, Vec::new())], ..JoinFields::default() }, "a protocol name of 4097 bytes"),
        (JoinFields { protocols: big, ..JoinFields::default() }, "a member's metadata of 4194309 bytes"),
        (JoinFields { protocols: many, ..JoinFields::default() }, "are incompatible with"),
        (JoinFields { member_id: "a", ..JoinFields::default() }, "no such member"),
    ];
    let mut fixture = Fixture::new(hasty());
    for (joining, expected) in cases {
        let waiter = fixture.ask_join(&joining);
        let refusal = fixture.refused(waiter).to_string();
        assert!(refusal.contains(expected), "{refusal:?} does not say {expected:?}");
        assert_eq!(fixture.coordinator.group_count(), 0);
    }
}

#[test]
fn the_stored_metadata_of_a_group_has_a_limit() {
    let joining =
        JoinFields { protocols: vec![("range", vec![0; 3 * 1024 * 1024])], version: 3, ..JoinFields::default() };
    let mut fixture = Fixture::new(GroupConfig::default());
    let mut waiters: Vec<_> = (0..6).map(|_| fixture.ask_join(&joining)).collect();
    let last = waiters.pop().expect("there are six");
    assert!(matches!(fixture.refused(last), GroupError::TooLarge { what: "the group's metadata", .. }));
    fixture.pass(6_000);
    let ids: Vec<_> =
        waiters.into_iter().map(|waiter| fixture.joined(waiter).expect("it joins").member_id.to_string()).collect();
    let part = vec![0; 16 * 1024 * 1024 + 1];
    let waiter = fixture.ask_sync(caller(&ids[0], 1), &[(&ids[0], &part)]);
    assert!(matches!(fixture.synced(waiter), Err(GroupError::TooLarge { what: "the group's assignment", .. })));
    let changed = JoinFields { protocols: vec![("range", vec![1; 3 * 1024 * 1024])], ..joining };
    let waiter = fixture.ask_join(&again(&ids[0], &changed));
    assert!(fixture.is_parked(waiter), "what it said before counts no more");
}

#[test]
fn a_restarted_coordinator_continues_from_its_log() {
    let mut fixture = Fixture::new(hasty());
    let ids = fixture.stable(&[JoinFields::default(), fixed("b")]);
    fixture.commit(caller(&ids[0], 2), "orders", 3, 77).expect("a member commits");
    let before = fixture.coordinator.describe_classic(GROUP);
    fixture.pass(8_000);
    fixture.restart();
    assert_eq!(fixture.coordinator.describe_classic(GROUP), before);
    assert_eq!(fixture.offset("orders", 3), Some(77));
    fixture.pass(9_999);
    for (at, id) in ids.iter().enumerate() {
        let who = Caller { instance_id: [None, Some("b")][at], ..caller(id, 2) };
        assert_eq!(fixture.heartbeat(who), Ok(()), "a session begins anew");
        let waiter = fixture.ask_sync(who, &[]);
        assert_eq!(fixture.synced(waiter).expect("its part").assignment[..], [at as u8]);
    }
    let waiter = fixture.ask_join(&again(&ids[1], &fixed("b")));
    assert_eq!(fixture.joined(waiter).expect("nothing changed").generation, Generation(2));
    fixture.pass(10_000);
    assert_eq!(fixture.state(), "Empty");
    fixture.restart();
    assert_eq!(fixture.state(), "Empty");
    let waiter = fixture.join_twice(&JoinFields::default());
    assert_eq!(fixture.joined(waiter).expect("it begins anew").generation, Generation(4), "generations go on");
}

#[test]
fn a_record_that_contradicts_itself_is_refused() {
    let mut fixture = Fixture::new(hasty());
    fixture.stable(&[fixed("a"), fixed("b")]);
    let Some(GroupRecord::ClassicGroup { group_id, state }) = fixture.log.last().cloned() else { panic!("a record") };
    let mut broken = vec![ClassicGroupState::clone(&state); 5];
    broken[0].members[1].member_id = broken[0].members[0].member_id.clone();
    broken[1].members[1].instance_id = broken[1].members[0].instance_id.clone();
    broken[2].protocol = None;
    broken[3].leader = Some("nobody".into());
    broken[4].protocol_type = "".into();
    let before = fixture.coordinator.describe_classic(GROUP);
    for state in broken {
        let record = GroupRecord::ClassicGroup { group_id: group_id.clone(), state: state.into() };
        assert!(fixture.coordinator.apply(record.clone()).is_err(), "{record:?}");
        assert_eq!(fixture.coordinator.describe_classic(GROUP), before);
    }
}

#[test]
fn a_group_that_was_stored_with_too_many_members_rebalances() {
    let mut fixture = Fixture::new(hasty());
    let ids = fixture.stable(&[JoinFields::default(), JoinFields::default()]);
    let mut fixture = Fixture::restarted(GroupConfig { member_count_max: 1, ..hasty() }, fixture.log, 0, 100);
    assert_eq!(fixture.heartbeat(caller(&ids[0], 2)), Err(GroupError::RebalanceInProgress));
}

#[test]
fn groups_are_listed_described_and_deleted() {
    let mut fixture = Fixture::new(hasty());
    fixture.commit(caller("", -1), "orders", 0, 1).expect("anybody may");
    assert_eq!(fixture.delete_group(), Ok(()));
    assert_eq!(fixture.delete_group(), Err(GroupError::UnknownGroup));
    let ids = fixture.stable(&[JoinFields::default()]);
    fixture.join_twice(&JoinFields { group: "a", protocol_type: "connect", ..JoinFields::default() });
    let list = |fixture: &Fixture, states: &[&str], kinds: &[&str]| {
        let listed = fixture.coordinator.list(states, kinds);
        listed.iter().map(|group| format!("{}:{}", group.group_id, group.state)).collect::<Vec<_>>().join(" ")
    };
    assert_eq!(list(&fixture, &[], &[]), "a:CompletingRebalance readers:Stable");
    assert_eq!(list(&fixture, &["stable", "Empty"], &["classic"]), "readers:Stable");
    assert_eq!(list(&fixture, &[], &["consumer"]), "");
    assert_eq!(&*fixture.coordinator.list(&[], &[])[0].protocol_type, "connect");
    let described = fixture.coordinator.describe_classic("a").expect("it is there");
    assert_eq!((&*described.protocol, described.members[0].subscription.len()), ("", 0), "it is not stable");
    assert_eq!(fixture.coordinator.describe_classic("nobody"), None);

    assert_eq!(fixture.delete_group(), Err(GroupError::NonEmptyGroup));
    fixture.commit(caller(&ids[0], 1), "orders", 0, 5).expect("a member commits");
    fixture.leave(&[(&ids[0], None)]);
    let written = fixture.log.len();
    assert_eq!(fixture.delete_group(), Ok(()));
    let [GroupRecord::OffsetTombstone { .. }, GroupRecord::ClassicGroupTombstone { .. }] = &fixture.log[written..]
    else {
        panic!("both are written: {:?}", &fixture.log[written..])
    };
    fixture.restart();
    assert_eq!(fixture.coordinator.group_count(), 0, "the other group was never written");
}

#[test]
fn the_partition_of_a_group_follows_from_its_java_hash() {
    // Hashes of Java's `String.hashCode`, with the sign bit cleared. The last one is -2^31 in Java, so it becomes 0.
    let cases = [("", 0), ("test", 3_556_498), ("hello", 99_162_322), ("😀", 1_772_899), ("polygenelubricants", 0)];
    for (group_id, hash) in cases {
        for count in [1, 7, 50, 1_000_000_007] {
            assert_eq!(partition_for(group_id, count).0, hash % count, "{group_id} of {count}");
        }
    }
    assert_eq!(partition_for("readers-of-orders", 50).0, java_hash("readers-of-orders") % 50);
}

/// Computes the same hash in another way: by powers of 31, beginning with the last unit.
fn java_hash(text: &str) -> u32 {
    let units: Vec<u16> = text.encode_utf16().collect();
    let mut power = 1u32;
    let mut hash = 0u32;
    for unit in units.iter().rev() {
        hash = hash.wrapping_add(power.wrapping_mul(u32::from(*unit)));
        power = power.wrapping_mul(31);
    }
    hash & 0x7fff_ffff
}
