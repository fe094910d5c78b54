//! Tests of the offsets that a mirror's copier stores for consumer groups and share groups.

use std::sync::Arc;

use ouzel_groups::{
    CommitPartition, CommitTopic, GroupConfig, GroupError, MirrorGroupError, OffsetCommitRequest, ShareCaller,
    ShareStarts, TicketError, TopicPartition, TopicView, Topics,
};
use ouzel_protocol::kafka::ShareGroupHeartbeatRequest;
use ouzel_protocol::native::MirrorGroupOutcome::{Copied, Fenced, HasMembers, HasOwnOffsets};
use ouzel_protocol::native::{
    MirrorGroupOutcome, MirrorGroupRequest, MirrorPhase, MirrorSource, MirrorState, MirroredTopic, RestoredOffset,
};
use ouzel_protocol::peer::{FoundOffset, LoadShareRequest, StoreShareRequest};
use ouzel_protocol::share::{OffsetRange, ShareKey, ShareSequence, ShareState, ShareTicket};
use ouzel_protocol::{LeaderEpoch, MetadataVersion, Offset, Outcome, PartitionIndex, ProducerId, TopicId};

use crate::support::orders::{ORDERS, Orders};
use crate::support::{Fixture, GROUP, JoinFields, caller, hasty};

const GROUP_EPOCH: u32 = 3;
const HOUR_MS: u64 = 3_600_000;
const FIRST: TopicPartition = TopicPartition { topic_id: ORDERS, partition: PartitionIndex(0) };

/// Metadata in which `orders` is a mirror with two partitions.
#[derive(Debug)]
struct Mirror(MirrorState);

impl Topics for Mirror {
    fn version(&self) -> MetadataVersion {
        Orders(2).version()
    }

    fn find(&self, name: &str) -> Option<TopicView> {
        Orders(2).find(name)
    }

    fn name(&self, topic_id: TopicId) -> Option<&str> {
        Orders(2).name(topic_id)
    }

    fn each(&self, each: &mut dyn FnMut(&str)) {
        Orders(2).each(each);
    }

    fn mirror(&self, topic_id: TopicId) -> Option<&MirrorState> {
        (topic_id == ORDERS).then_some(&self.0)
    }
}

fn set_phase(fixture: &mut Fixture, phase: MirrorPhase) {
    let source = MirrorSource { cluster_id: "source".into(), topic_id: TopicId(1) };
    let state = MirrorState { source, phase, group_epoch: GROUP_EPOCH, promotion: 0, adopted_promotion: 0 };
    fixture.coordinator.set_topics(Arc::new(Mirror(state)));
}

fn following(config: GroupConfig) -> Fixture {
    let mut fixture = Fixture::new(config);
    set_phase(&mut fixture, MirrorPhase::Following);
    fixture
}

fn restart(fixture: &mut Fixture) {
    fixture.restart();
    set_phase(fixture, MirrorPhase::Following);
}

/// Returns a request with these offsets for the first partitions.
fn offsets(offsets: &[u64]) -> MirrorGroupRequest {
    let rows = (0..).zip(offsets).map(|(index, offset)| RestoredOffset {
        partition: PartitionIndex(index),
        offset: Offset(*offset),
        metadata: "note".into(),
    });
    let topics = vec![MirroredTopic { topic_id: ORDERS, group_epoch: GROUP_EPOCH, offsets: rows.collect() }];
    MirrorGroupRequest { group: GROUP.into(), is_share_group: false, takes_over: false, topics }
}

fn starts(starts: &[u64]) -> MirrorGroupRequest {
    MirrorGroupRequest { is_share_group: true, ..offsets(starts) }
}

fn found(offset: Offset) -> FoundOffset {
    FoundOffset { offset, leader_epoch: LeaderEpoch(1) }
}

fn copy(fixture: &mut Fixture, request: &MirrorGroupRequest) -> Result<MirrorGroupOutcome, MirrorGroupError> {
    let due = fixture.coordinator.due_mirrored_starts(request);
    let starts = due.into_iter().map(|(at, offset)| (at, found(offset))).collect();
    let (outcome, effects) = fixture.coordinator.mirror_group(fixture.now, request, &starts);
    fixture.take(effects);
    outcome
}

fn share_starts(fixture: &Fixture) -> Vec<u64> {
    let partitions = fixture.coordinator.share_progress(GROUP).into_iter().flatten();
    partitions.map(|(_, progress)| progress.start_offset().0).collect()
}

fn share_key() -> ShareKey {
    ShareKey { group: GROUP.into(), topic_id: ORDERS, partition: FIRST.partition }
}

fn load(fixture: &mut Fixture) -> ShareTicket {
    let request = LoadShareRequest { key: share_key(), leader_epoch: LeaderEpoch(1), awaits_close: false };
    let (loaded, effects) = fixture.coordinator.load_share(&request, 77);
    fixture.take(effects);
    loaded.unwrap().unwrap().ticket
}

fn store(fixture: &mut Fixture, ticket: ShareTicket, start: u64, expired_count: u64) -> Result<(), TicketError> {
    let mut state = ShareState::starting_at(Offset(start), LeaderEpoch(1));
    state.totals.expired_count = expired_count;
    let (stored, effects) = fixture.coordinator.store_share(&StoreShareRequest {
        key: share_key(),
        ticket,
        sequence: ShareSequence(1),
        base: ShareSequence(0),
        replaced: vec![OffsetRange { start: Offset::ZERO, end: Offset::MAX }],
        state,
        is_closed: false,
    });
    fixture.take(effects);
    stored.map(drop)
}

#[test]
fn copied_offsets_move_in_both_directions_and_unchanged_ones_write_nothing() {
    let mut fixture = following(hasty());
    assert_eq!(copy(&mut fixture, &offsets(&[10, 20])), Ok(Copied));
    restart(&mut fixture);
    assert_eq!(copy(&mut fixture, &offsets(&[10, 20])), Ok(Copied));
    assert_eq!(fixture.log.len(), 2);

    assert_eq!(copy(&mut fixture, &offsets(&[5, 20])), Ok(Copied));
    assert_eq!(fixture.log.len(), 3);
    let stored = fixture.coordinator.group(GROUP).unwrap().offsets().get("orders", FIRST.partition).unwrap();
    assert_eq!((stored.offset, stored.leader_epoch, &*stored.metadata), (5, None, "note"));
}

#[test]
fn a_commit_keeps_the_copier_out_until_it_takes_the_group_over() {
    let mut fixture = following(hasty());
    assert_eq!(copy(&mut fixture, &offsets(&[10, 20])), Ok(Copied));
    fixture.commit(caller("", -1), "orders", 1, 20).unwrap();
    restart(&mut fixture);
    assert_eq!(copy(&mut fixture, &offsets(&[11])), Ok(HasOwnOffsets));

    let takeover = MirrorGroupRequest { takes_over: true, ..offsets(&[11]) };
    assert_eq!(copy(&mut fixture, &takeover), Ok(Fenced));
    assert_eq!(fixture.offset("orders", 0), Some(10));
    set_phase(&mut fixture, MirrorPhase::Adopting);
    assert_eq!(copy(&mut fixture, &takeover), Ok(Copied));

    restart(&mut fixture);
    assert_eq!(copy(&mut fixture, &offsets(&[12])), Ok(Copied));
    assert_eq!([fixture.offset("orders", 0), fixture.offset("orders", 1)], [Some(12), Some(20)]);
}

#[test]
fn pending_offsets_are_the_groups_own_unless_their_transaction_aborts() {
    for (outcome, expected) in [(Outcome::Abort, Copied), (Outcome::Commit, HasOwnOffsets)] {
        let mut fixture = following(hasty());
        assert_eq!(copy(&mut fixture, &offsets(&[10])), Ok(Copied));
        let row = CommitPartition { partition: FIRST.partition, offset: 15, leader_epoch: None, metadata: "" };
        let topics = vec![CommitTopic { topic: "orders", topic_id: Some(ORDERS), partitions: vec![row] }];
        let request = OffsetCommitRequest { caller: caller("", -1), retention_ms: None, topics };
        let waiter = fixture.waiter();
        let effects = fixture.coordinator.commit_as(Some(ProducerId(1)), fixture.now, waiter, GROUP, request);
        fixture.take(effects);

        // The copied offset is due for renewal by now, which must not replace the pending one.
        fixture.pass(25 * HOUR_MS);
        assert_eq!(copy(&mut fixture, &offsets(&[11])), Ok(HasOwnOffsets));
        fixture.coordinator.end_transaction(ProducerId(1), outcome);
        assert_eq!(copy(&mut fixture, &offsets(&[11])), Ok(expected));
    }
}

#[test]
fn copied_offsets_do_not_expire_while_the_copier_sends_them() {
    for has_own_offset in [false, true] {
        let mut fixture = following(GroupConfig { offsets_retention_ms: 4 * HOUR_MS, ..hasty() });
        for _ in 0..10 {
            copy(&mut fixture, &offsets(&[10])).unwrap();
            if has_own_offset {
                fixture.commit(caller("", -1), "orders", 1, 20).unwrap();
            }
            fixture.pass(HOUR_MS);
            assert_eq!(fixture.offset("orders", 0), Some(10));
        }
        fixture.pass(5 * HOUR_MS);
        assert_eq!(fixture.offset("orders", 0), None);
    }
}

#[test]
fn outdated_and_invalid_requests_write_nothing() {
    let mut fixture = following(hasty());
    let mut outdated = offsets(&[10]);
    outdated.topics[0].group_epoch -= 1;
    assert_eq!(copy(&mut fixture, &outdated), Ok(Fenced));
    let no_such_partition = GroupError::InvalidRequest { reason: "the topic has no such partition" };
    assert_eq!(copy(&mut fixture, &offsets(&[1, 2, 3])), Err(no_such_partition.into()));
    assert_eq!(copy(&mut fixture, &offsets(&[])), Ok(Copied));
    assert_eq!(copy(&mut fixture, &starts(&[])), Ok(Copied));

    fixture.coordinator.set_topics(Arc::new(Orders(2)));
    assert_eq!(copy(&mut fixture, &offsets(&[10])), Ok(Fenced));
    assert_eq!((fixture.log.len(), fixture.coordinator.group_count()), (0, 0));
}

#[test]
fn a_group_with_members_or_of_another_kind_is_left_alone() {
    let mut fixture = following(hasty());
    fixture.stable(&[JoinFields::default()]);
    assert_eq!(copy(&mut fixture, &offsets(&[10])), Ok(HasMembers));
    assert_eq!(copy(&mut fixture, &starts(&[10])), Err(GroupError::OtherKind { expected: "share" }.into()));
    assert_eq!(fixture.offset("orders", 0), None);

    let mut fixture = following(hasty());
    assert_eq!(copy(&mut fixture, &starts(&[10])), Ok(Copied));
    assert_eq!(copy(&mut fixture, &offsets(&[10])), Err(GroupError::OtherKind { expected: "consumer" }.into()));
}

#[test]
fn only_a_changed_start_offset_fences_the_leader() {
    let mut fixture = following(hasty());
    assert_eq!(copy(&mut fixture, &starts(&[10, 20])), Ok(Copied));
    let ticket = load(&mut fixture);
    restart(&mut fixture);
    let record_count = fixture.log.len();
    assert_eq!(copy(&mut fixture, &starts(&[10, 20])), Ok(Copied));
    assert_eq!(fixture.log.len(), record_count);

    assert_eq!(copy(&mut fixture, &starts(&[5, 20])), Ok(Copied));
    assert_eq!(store(&mut fixture, ticket, 11, 0), Err(TicketError::Fenced));
    assert_eq!(share_starts(&fixture), [5, 20]);
}

#[test]
fn a_workers_progress_keeps_the_copier_out_but_retention_does_not() {
    for (expired_count, expected) in [(5, Copied), (4, HasOwnOffsets)] {
        let mut fixture = following(hasty());
        assert_eq!(copy(&mut fixture, &starts(&[10, 20])), Ok(Copied));
        let ticket = load(&mut fixture);
        store(&mut fixture, ticket, 15, expired_count).unwrap();
        restart(&mut fixture);
        assert_eq!(copy(&mut fixture, &starts(&[30, 30])), Ok(expected));
    }
}

#[test]
fn a_reset_keeps_the_copier_out_until_it_takes_the_share_group_over() {
    let mut fixture = following(hasty());
    assert_eq!(copy(&mut fixture, &starts(&[10, 20])), Ok(Copied));
    let (_, effects) = fixture.coordinator.reset_share(fixture.now, GROUP, &[(FIRST, found(Offset(7)))].into());
    fixture.take(effects);
    assert_eq!(copy(&mut fixture, &starts(&[10, 20])), Ok(HasOwnOffsets));

    set_phase(&mut fixture, MirrorPhase::Adopting);
    assert_eq!(copy(&mut fixture, &MirrorGroupRequest { takes_over: true, ..starts(&[]) }), Ok(Copied));
    assert_eq!(copy(&mut fixture, &starts(&[11, 21])), Ok(Copied));
    assert_eq!(share_starts(&fixture), [11, 21]);
}

#[test]
fn a_worker_that_leaves_without_progress_does_not_keep_the_copier_out() {
    let mut fixture = following(hasty());
    let latest = ShareStarts::from([(FIRST, found(Offset(100)))]);
    for (member_epoch, expected) in [(0, HasMembers), (-1, Copied)] {
        let request = ShareGroupHeartbeatRequest {
            group_id: GROUP,
            member_id: "worker",
            member_epoch,
            rack_id: None,
            subscribed_topic_names: (member_epoch == 0).then(|| ["orders"].into_iter().collect()),
        };
        let caller = ShareCaller { client_id: "client", client_host: "/host", starts: &latest, confirmed: None };
        let (outcome, effects) = fixture.coordinator.share_heartbeat(fixture.now, &request, caller);
        fixture.take(effects);
        outcome.unwrap();
        assert_eq!(copy(&mut fixture, &starts(&[10, 20])), Ok(expected));
    }
    assert_eq!(share_starts(&fixture), [10, 20]);
}

#[test]
fn a_partition_without_a_leader_fails_the_request_after_the_others_are_stored() {
    let mut fixture = following(hasty());
    let found = [(FIRST, found(Offset(10)))].into();
    let (outcome, effects) = fixture.coordinator.mirror_group(fixture.now, &starts(&[10, 20]), &found);
    fixture.take(effects);
    assert_eq!(outcome, Err(MirrorGroupError::LeaderUnavailable));
    assert_eq!(share_starts(&fixture), [10, 0]);
}
