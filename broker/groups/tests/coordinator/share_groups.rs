//! Share groups at their coordinator: members, starts, tickets, resets and limits.

mod fixture;
mod pages;
mod schedules;

use ouzel_broker_core::allowance::Allowance;
use ouzel_broker_core::{Heartbeats, ShareStart, StateKind};
use ouzel_groups::limits::{
    SHARE_LOOKUP_COUNT_MAX, SHARE_MEMBER_PARTITION_COUNT_MAX, SHARE_PARTITION_COUNT_MAX, SHARE_SUBSCRIBED_COUNT_MAX,
    TIGHT_UNFINISHED_COUNT_MAX,
};
use ouzel_groups::{
    Caller, CommitPartition, CommitTopic, Footprint, Generation, GroupError, MemoryHeadroom, OffsetCommitRequest,
    Response, TicketError, Waiter,
};
use ouzel_protocol::peer::{LoadShareRequest, StoreShareRequest};
use ouzel_protocol::share::{DeadCause, ShareSequence, ShareState};
use ouzel_protocol::{LeaderEpoch, MetadataVersion, Offset, PartitionIndex, ProducerId};

use fixture::{END, Fixture, GROUP, ORDERS, key, request, state, store_request};

const MONTH_MS: u32 = 30 * 24 * 3_600_000;

/// Commits an offset under the id of the share group, as a client that is no member.
fn commit(fixture: &mut Fixture, producer: Option<ProducerId>) -> Response {
    let row = CommitPartition { partition: PartitionIndex(0), offset: 7, leader_epoch: None, metadata: "" };
    let topics = vec![CommitTopic { topic: "orders", topic_id: Some(ORDERS), partitions: vec![row] }];
    let caller = Caller { member_id: "", instance_id: None, generation: Generation::NONE };
    let request = OffsetCommitRequest { caller, retention_ms: None, topics };
    fixture.ask(|groups, now| groups.commit_as(producer, now, Waiter(0), GROUP, request))
}

fn fill_groups(fixture: &mut Fixture) {
    let full = Allowance::new(1, 1, None);
    fixture.groups.set_room(MemoryHeadroom::new(full, Allowance::default(), Allowance::default()));
}

#[test]
fn every_member_gets_every_partition() {
    let mut fixture = Fixture::new(3);
    assert_eq!(["a", "b", "c", "d"].map(|id| fixture.join(id)), [[0, 1, 2]; 4]);
}

#[test]
fn in_a_very_wide_topic_each_member_gets_a_window_and_each_partition_has_a_member() {
    for (member_count, window) in [(2, 150), (7, SHARE_MEMBER_PARTITION_COUNT_MAX)] {
        let mut fixture = Fixture::new(300);
        let members = Vec::from_iter((0..member_count).map(|number| format!("member {number}")));
        members.iter().for_each(|id| drop(fixture.join(id)));

        let assignments = Vec::from_iter(members.iter().map(|id| fixture.join(id)));
        assert!(assignments.iter().all(|partitions| partitions.len() == window));
        assert!((0..300).all(|index| assignments.iter().any(|partitions| partitions.contains(&index))));
    }
}

#[test]
fn a_partition_that_is_added_while_no_member_runs_counts_from_its_beginning() {
    let mut fixture = Fixture::new(1);
    fixture.join("a");
    fixture.pass(MONTH_MS);
    fixture.add_partitions("orders", 2);
    assert_eq!(fixture.starts(), [END, 0, 0]);
}

#[test]
fn a_patient_load_waits_until_the_previous_leader_has_closed() {
    let mut fixture = Fixture::new(1);
    fixture.reset(0).unwrap();
    let patient = LoadShareRequest { key: key(), leader_epoch: LeaderEpoch(1), awaits_close: true };
    let ticket = fixture.load_with(patient.clone()).unwrap().unwrap().ticket;
    fixture.reload();
    assert_eq!(fixture.load_with(patient.clone()), Err(TicketError::StillOpen));

    fixture.store_with(&StoreShareRequest { is_closed: true, ..store_request(ticket, 1, state(3, 1)) }).unwrap();
    assert_eq!(fixture.load_with(patient).unwrap().unwrap().state, state(3, 1));
}

#[test]
fn changes_to_a_state_that_the_coordinator_has_lost_are_refused() {
    let mut fixture = Fixture::new(1);
    fixture.reset(0).unwrap();
    let request = StoreShareRequest { base: ShareSequence(1), ..store_request(fixture.ticket(), 2, state(3, 1)) };
    assert_eq!(fixture.store_with(&request), Err(TicketError::Fenced));
}

#[test]
fn a_new_coordinator_knows_the_partitions_that_have_dead_letters_to_write() {
    for run_count in [1, 500] {
        let mut fixture = Fixture::new(1);
        fixture.reset(0).unwrap();
        let ticket = fixture.ticket();
        let mut archiving = state(0, run_count);
        archiving.unfinished[0].archiving = Some(DeadCause::Rejected);
        fixture.store(ticket, 1, archiving).unwrap();
        assert_eq!(fixture.groups.awaiting_dead_letters().len(), 1);
        fixture.reload();
        assert_eq!(fixture.groups.awaiting_dead_letters().len(), 1);

        fixture.store(ticket, 2, state(1, run_count)).unwrap();
        assert_eq!(fixture.groups.awaiting_dead_letters(), []);
    }
}

#[test]
fn a_heartbeat_without_a_change_writes_nothing_and_neither_does_a_refused_one() {
    let mut fixture = Fixture::new(1);
    assert_eq!(fixture.heartbeat("a", 1, None), Err(GroupError::UnknownGroup));
    assert!(matches!(fixture.heartbeat("a", 0, None), Err(GroupError::InvalidRequest { .. })));
    assert_eq!(fixture.groups.group_count(), 0);

    fixture.join("a");
    fixture.log.clear();
    fixture.add_partitions("other", 1);
    assert_eq!(fixture.heartbeat("a", 1, None).unwrap().assignment, None);
    assert_eq!(fixture.heartbeat("b", 1, None), Err(GroupError::UnknownMember));
    assert!(matches!(fixture.heartbeat("a", 2, None), Err(GroupError::FencedMemberEpoch { .. })));
    assert_eq!(fixture.log, []);
}

#[test]
fn a_member_outlives_its_coordinator_and_expires_by_the_settings_of_its_group() {
    let mut fixture = Fixture::new(1);
    fixture.metadata.rules.share_heartbeats = Heartbeats { session_timeout_ms: Some(9_000), interval_ms: Some(700) };
    fixture.join("a");
    fixture.join("b");
    fixture.reload();

    fixture.pass(8_999);
    let outcome = fixture.heartbeat("a", 1, None).unwrap();
    assert_eq!((outcome.interval_ms, outcome.assignment.unwrap().len()), (700, 1));
    fixture.pass(1);
    assert_eq!(fixture.heartbeat("b", 2, None), Err(GroupError::UnknownMember));
}

#[test]
fn a_topic_starts_at_its_beginning_only_if_its_absence_was_confirmed() {
    for (confirmed, reloads, start) in
        [(Some(1), false, 0), (Some(1), true, END), (Some(99), false, END), (None, false, END)]
    {
        let mut fixture = Fixture::new(1);
        fixture.confirmed = confirmed.map(MetadataVersion);
        fixture.heartbeat("a", 0, Some(&["later"])).unwrap();
        if reloads {
            fixture.reload();
        }

        fixture.add_partitions("later", 1);
        fixture.heartbeat("a", 1, Some(&["later", "orders"])).unwrap();
        assert_eq!(fixture.starts(), [END, start], "{confirmed:?}, {reloads}");
    }
}

#[test]
fn a_partition_starts_by_the_setting_unless_it_was_added_later() {
    for (start, offset) in
        [(ShareStart::Latest, END), (ShareStart::Earliest, 0), (ShareStart::ByDuration { ms: 20 }, 50)]
    {
        let mut fixture = Fixture::new(2);
        fixture.metadata.rules.share.start = start;
        fixture.publish();
        fixture.pass(70);
        fixture.offline_count = 1;
        assert_eq!((fixture.join("a"), fixture.load(1)), (vec![1], Ok(None)));

        fixture.offline_count = 0;
        fixture.add_partitions("orders", 1);
        fixture.reload();
        assert_eq!((fixture.join("a"), fixture.starts()), (vec![0, 1, 2], vec![offset, offset, 0]));
    }
}

#[test]
fn many_partitions_without_a_leader_do_not_keep_another_one_from_its_start() {
    let offline_count = SHARE_LOOKUP_COUNT_MAX as u32;
    let mut fixture = Fixture::new(offline_count + 1);
    fixture.offline_count = offline_count;
    assert!((0..3).any(|_| fixture.join("a") == [offline_count]));
}

#[test]
fn a_late_lookup_neither_replaces_a_state_nor_revives_a_deleted_topic() {
    let mut fixture = Fixture::new(1);
    fixture.add_partitions("mail", 1);
    let join = request("a", 0, Some(&["mail", "orders"]));
    let starts = fixture.look_up(&join);

    fixture.reset(7).unwrap();
    fixture.delete_topic("mail");
    fixture.heartbeat_with(&join, &starts).unwrap();
    assert_eq!(fixture.starts(), [7]);
}

#[test]
fn a_load_fences_earlier_writers_and_keeps_the_epoch_of_the_state() {
    let mut fixture = Fixture::new(1);
    fixture.reset(0).unwrap();
    let first = fixture.ticket();
    fixture.store(first, 5, state(3, 2)).unwrap();

    let second = fixture.load(2).unwrap().unwrap();
    fixture.reload();
    assert_eq!(second.state, state(3, 2));
    assert_eq!(fixture.store(first, 6, state(9, 0)), Err(TicketError::Fenced));
    assert_eq!(fixture.load(1), Err(TicketError::Fenced));
    assert_eq!((fixture.store(second.ticket, 1, state(4, 0)), fixture.starts()), (Ok(()), vec![4]));
}

#[test]
fn a_late_repeated_or_unsound_store_writes_nothing() {
    let mut fixture = Fixture::new(1);
    fixture.reset(0).unwrap();
    let ticket = fixture.ticket();
    fixture.store(ticket, 2, state(5, 0)).unwrap();
    fixture.log.clear();

    assert_eq!(fixture.store(ticket, 1, state(3, 0)), Err(TicketError::Fenced));
    assert_eq!(fixture.store(ticket, 2, state(5, 0)), Ok(()));
    let unsound = ShareState { next_offset: Offset(0), ..state(6, 1) };
    assert_eq!(fixture.store(ticket, 3, unsound), Err(TicketError::Unsound));
    assert_eq!((fixture.starts(), fixture.log.len()), (vec![5], 0));
}

#[test]
fn a_reset_or_a_deletion_needs_an_empty_group_and_ends_the_ticket() {
    let changes: [fn(&mut Fixture) -> bool; 3] =
        [|it| it.reset(END).is_ok(), |it| it.delete_offsets() == Ok(vec![ORDERS]), Fixture::delete_group];
    for change in changes {
        let mut fixture = Fixture::new(1);
        fixture.join("a");
        let ticket = fixture.ticket();
        assert!(!change(&mut fixture));
        fixture.store(ticket, 1, state(END + 5, 3)).unwrap();

        fixture.heartbeat("a", -1, None).unwrap();
        assert!(change(&mut fixture));
        fixture.join("a");
        assert_eq!((fixture.store(ticket, 2, state(9, 0)), fixture.starts()), (Err(TicketError::Fenced), vec![END]));
    }
}

#[test]
fn a_state_never_expires_but_ends_with_its_topic() {
    for is_reloaded in [false, true] {
        let mut fixture = Fixture::new(1);
        fixture.join("a");
        fixture.pass(MONTH_MS);
        fixture.pass(MONTH_MS);
        assert_eq!(fixture.starts(), [END]);

        fixture.delete_topic("orders");
        if is_reloaded {
            fixture.reload();
        }
        fixture.pass(0);
        assert_eq!(fixture.starts().len(), 0);
        fixture.pass(MONTH_MS);
        assert_eq!((fixture.groups.group_count(), fixture.groups.footprint()), (0, Footprint::default()));
    }
}

#[test]
fn committed_or_pending_offsets_and_a_share_group_exclude_each_other() {
    for producer in [None, Some(ProducerId(1))] {
        let mut fixture = Fixture::new(1);
        fixture.reset(0).unwrap();
        let refusal = Response::OffsetCommit(Err(GroupError::OtherKind { expected: "consumer" }));
        assert_eq!(commit(&mut fixture, producer), refusal);

        fixture.delete_group();
        commit(&mut fixture, producer);
        assert_eq!(fixture.reset(0), Err(GroupError::OtherKind { expected: "share" }));
    }
}

#[test]
fn a_full_node_keeps_members_and_small_states_and_refuses_growth() {
    let mut fixture = Fixture::new(1);
    fixture.join("a");
    fixture.add_partitions("orders", 1);
    let full = || Allowance::new(1, 1, None);
    fixture.groups.set_room(MemoryHeadroom::new(full(), full(), full()));

    let ticket = fixture.ticket();
    assert_eq!(fixture.join("a"), [0]);
    assert_eq!(fixture.store(ticket, 1, state(END, 32)), Ok(()));
    assert_eq!(fixture.store(ticket, 2, state(END, 33)), Err(TicketError::MemoryFull));
    assert_eq!(fixture.heartbeat("b", 0, Some(&["orders"])), Err(GroupError::MemoryFull { kind: StateKind::Members }));
}

#[test]
fn a_full_node_says_so_and_stores_any_work_on_the_first_records() {
    // Has 1,000 records, of which the first ones are runs of their own.
    let scattered = |count: u32| {
        let mut state = ShareState { next_offset: Offset(1_000), ..state(0, u64::from(count) + 1) };
        state.unfinished.last_mut().unwrap().record_count = 1_000 - count;
        state
    };
    let mut fixture = Fixture::new(1);
    fixture.reset(0).unwrap();
    let before = fixture.load(1).unwrap().unwrap();
    fixture.store(before.ticket, 1, scattered(0)).unwrap();

    fill_groups(&mut fixture);
    let after = fixture.load(1).unwrap().unwrap();
    assert_eq!([before.is_tight, after.is_tight], [false, true]);
    assert_eq!(fixture.store(after.ticket, 1, scattered(TIGHT_UNFINISHED_COUNT_MAX)), Ok(()));
    assert_eq!(fixture.store(after.ticket, 2, scattered(TIGHT_UNFINISHED_COUNT_MAX + 1)), Err(TicketError::MemoryFull));
}

#[test]
fn added_partitions_without_room_are_reported_and_keep_no_member_out() {
    let lacks_partitions = |fixture: &Fixture| fixture.groups.share_group(GROUP).unwrap().lacks_partitions();
    for count in [2, SHARE_PARTITION_COUNT_MAX] {
        let mut fixture = Fixture::new(count as u32);
        while fixture.join("a").len() < count {}
        assert!(!lacks_partitions(&fixture));

        if count < SHARE_PARTITION_COUNT_MAX {
            fill_groups(&mut fixture);
        }
        fixture.add_partitions("orders", 1);
        assert_eq!((fixture.join("b").len(), lacks_partitions(&fixture)), (count.div_ceil(2).max(2), true));
    }
}

#[test]
fn a_subscription_beyond_the_limits_of_a_group_is_refused() {
    let mut fixture = Fixture::new(1);
    fixture.join("a");
    fixture.add_partitions("wide", SHARE_PARTITION_COUNT_MAX as u32);
    let names: Vec<_> = (0..SHARE_SUBSCRIBED_COUNT_MAX).map(|number| number.to_string()).collect();
    for topics in [vec!["wide"], names.iter().map(String::as_str).collect()] {
        assert!(matches!(fixture.heartbeat("b", 0, Some(&topics)), Err(GroupError::LimitReached { .. })));
    }
    assert_eq!(fixture.starts(), [END]);
}

#[test]
fn the_footprint_covers_the_memory_of_a_group() {
    for (partition_count, member_count) in [(1, 1), (300, 2), (2, 100)] {
        let mut fixture = Fixture::new(partition_count);
        // The first nodes of the coordinator's own maps belong to no group.
        fixture.join("first");
        fixture.pass(MONTH_MS);
        fixture.delete_group();
        fixture.log = Vec::new();

        let measured = allocation_counter::measure(|| {
            (0..member_count).for_each(|number| drop(fixture.join(&format!("member {number}"))));
            let ticket = fixture.ticket();
            fixture.store(ticket, 1, state(END, 1_000)).unwrap();
            fixture.log = Vec::new();
        });
        let Footprint { group_bytes, member_bytes } = fixture.groups.footprint();
        assert!(measured.bytes_current as usize <= group_bytes + member_bytes, "{measured:?}");
    }
}
