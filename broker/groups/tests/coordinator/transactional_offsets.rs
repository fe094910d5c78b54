//! Tests of offsets in transactions. The offset that was written last wins: in the live coordinator, after a replay of
//! the log, and after a snapshot with the log from the last stable offset on.

use std::collections::BTreeMap;

use ouzel_groups::{
    Caller, CommitPartition, CommitTopic, GroupConfig, GroupCoordinator, GroupError, GroupRecord, OffsetCommitRequest,
};
use ouzel_protocol::{Outcome, PartitionIndex, ProducerId};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use crate::support::seeds::{SeedOnPanic, seeds};
use crate::support::{Fixture, GROUP, JoinFields, again, at, caller, hasty, snapshot};

const TOPIC: &str = "bills";
const PARTITION_COUNT: u32 = 3;
const PRODUCER: ProducerId = ProducerId(1);

#[derive(Debug)]
enum Entry {
    Record(Option<ProducerId>, GroupRecord),
    Marker(ProducerId, Outcome),
}

fn commit_as(
    fixture: &mut Fixture,
    producer: ProducerId,
    caller: Caller<'_>,
    partition: u32,
    offset: i64,
) -> Result<(), GroupError> {
    let partition = PartitionIndex(partition);
    let partitions = vec![CommitPartition { partition, offset, leader_epoch: None, metadata: "" }];
    let topics = vec![CommitTopic { topic: TOPIC, topic_id: None, partitions }];
    let (waiter, request) = (fixture.waiter(), OffsetCommitRequest { caller, retention_ms: None, topics });
    let effects = fixture.coordinator.commit_as(Some(producer), fixture.now, waiter, GROUP, request);
    fixture.take(effects);
    fixture.committed(waiter).and_then(|results| results[0].partitions[0].outcome.clone())
}

/// Returns the committed offset of each partition, and whether an offset is pending.
fn offsets_of(coordinator: &GroupCoordinator) -> Vec<(Option<i64>, bool)> {
    let committed = |partition| Some(coordinator.group(GROUP)?.offsets().get(TOPIC, partition)?.offset);
    let partitions = (0..PARTITION_COUNT).map(PartitionIndex);
    partitions.map(|partition| (committed(partition), coordinator.is_pending(GROUP, TOPIC, partition))).collect()
}

/// Returns the same as [`offsets_of`], by a search from the end of the log.
fn expected(log: &[Entry]) -> Vec<(Option<i64>, bool)> {
    let of_partition = |wanted| {
        let (mut outcomes, mut latest, mut is_pending) = (BTreeMap::new(), None, false);
        for entry in log.iter().rev() {
            let (producer, partition, offset) = match entry {
                Entry::Marker(producer, outcome) => {
                    outcomes.insert(*producer, *outcome);
                    continue;
                }
                Entry::Record(by, GroupRecord::OffsetCommit { partition, commit, .. }) => {
                    (by, partition, Some(commit.offset))
                }
                Entry::Record(by, GroupRecord::OffsetTombstone { partition, .. }) => (by, partition, None),
                Entry::Record(..) => continue,
            };
            match producer.map_or(Some(&Outcome::Commit), |producer| outcomes.get(&producer)) {
                _ if partition.0 != wanted => {}
                // A deletion drops the pending offsets before it. A commit leaves them pending.
                _ if producer.is_none() && offset.is_none() => break,
                Some(Outcome::Commit) => latest = latest.or(Some(offset)),
                Some(Outcome::Abort) => {}
                None => is_pending = true,
            }
        }
        (latest.flatten(), is_pending)
    };
    (0..PARTITION_COUNT).map(of_partition).collect()
}

fn load(snapshot: &[GroupRecord], log: &[Entry]) -> GroupCoordinator {
    let mut coordinator = GroupCoordinator::new(hasty());
    snapshot.iter().for_each(|record| coordinator.apply(record.clone()).expect("readable"));
    for entry in log {
        match entry {
            Entry::Record(None, record) => coordinator.apply(record.clone()).expect("readable"),
            Entry::Record(Some(producer), record) => assert!(coordinator.apply_pending(*producer, record.clone())),
            Entry::Marker(producer, outcome) => coordinator.end_transaction(*producer, *outcome),
        }
    }
    assert!(coordinator.start(at(0)).is_empty());
    coordinator.assert_invariants();
    coordinator
}

#[test]
fn the_offset_that_was_written_last_wins_in_any_schedule() {
    for seed in seeds(200) {
        let (_guard, mut rng) = (SeedOnPanic(seed), SmallRng::seed_from_u64(seed));
        let (mut fixture, mut log) = (Fixture::new(hasty()), Vec::new());
        // The first entry of each open transaction.
        let mut open = BTreeMap::new();
        let (mut snapshot, mut snapshot_from) = (Vec::new(), 0);
        for step in 0..60u64 {
            let (producer, partition) = (ProducerId(rng.random_range(0..3)), rng.random_range(0..PARTITION_COUNT));
            let mut writer = None;
            match rng.random_range(0..20) {
                0..8 => {
                    let offset = if rng.random_ratio(7, 8) { step.cast_signed() } else { -2 };
                    assert_eq!(commit_as(&mut fixture, producer, caller("", -1), partition, offset), Ok(()));
                    open.entry(producer).or_insert(log.len());
                    writer = Some(producer);
                }
                8..14 => {
                    let outcome = if rng.random() { Outcome::Commit } else { Outcome::Abort };
                    fixture.coordinator.end_transaction(producer, outcome);
                    open.remove(&producer);
                    log.push(Entry::Marker(producer, outcome));
                }
                14 | 15 => assert_eq!(fixture.commit(caller("", -1), TOPIC, partition, step), Ok(())),
                16 => _ = fixture.delete_offsets(TOPIC, &[partition]),
                17 => _ = fixture.delete_group(),
                _ => {
                    snapshot = snapshot::all(&fixture.coordinator);
                    snapshot_from = open.values().copied().fold(log.len(), usize::min);
                }
            }
            log.extend(fixture.log.drain(..).map(|record| Entry::Record(writer, record)));
            fixture.coordinator.assert_invariants();
            for coordinator in [&fixture.coordinator, &load(&[], &log), &load(&snapshot, &log[snapshot_from..])] {
                assert_eq!(offsets_of(coordinator), expected(&log), "{log:#?}");
            }
        }
    }
}

#[test]
fn a_transaction_commits_without_a_member_and_before_the_sync_but_not_with_an_old_generation() {
    let mut fixture = Fixture::new(hasty());
    let ids = fixture.stable(&[JoinFields::default()]);
    assert_eq!(commit_as(&mut fixture, PRODUCER, caller("", -1), 0, 1), Ok(()));
    assert_eq!(commit_as(&mut fixture, PRODUCER, caller("stranger", 1), 0, 2), Err(GroupError::UnknownMember));
    let waiter = fixture.ask_join(&again(&ids[0], &JoinFields::default()));
    assert!(fixture.joined(waiter).is_ok());
    assert_eq!(fixture.commit(caller(&ids[0], 2), TOPIC, 1, 3), Err(GroupError::RebalanceInProgress));
    assert_eq!(commit_as(&mut fixture, PRODUCER, caller(&ids[0], 2), 1, 3), Ok(()));
    let refused = commit_as(&mut fixture, PRODUCER, caller(&ids[0], 1), 2, 4);
    assert!(matches!(refused, Err(GroupError::IllegalGeneration { .. })), "{refused:?}");
    fixture.coordinator.end_transaction(PRODUCER, Outcome::Commit);
    assert_eq!([0, 1, 2].map(|partition| fixture.offset(TOPIC, partition)), [Some(1), Some(3), None]);
}

#[test]
fn an_offset_does_not_expire_while_the_next_one_is_pending() {
    let limits = GroupConfig { offsets_retention_ms: 10_000, offsets_retention_check_interval_ms: 1_000, ..hasty() };
    let mut fixture = Fixture::new(limits);
    assert_eq!(fixture.commit(caller("", -1), TOPIC, 0, 1), Ok(()));
    assert_eq!(commit_as(&mut fixture, PRODUCER, caller("", -1), 0, 2), Ok(()));
    fixture.pass(20_000);
    assert_eq!(offsets_of(&fixture.coordinator)[0], (Some(1), true));
    fixture.coordinator.end_transaction(PRODUCER, Outcome::Commit);
    assert_eq!(offsets_of(&fixture.coordinator)[0], (Some(2), false));
    fixture.pass(20_000);
    assert_eq!(fixture.coordinator.group_count(), 0);
}

#[test]
fn an_abort_returns_the_memory_of_its_offsets() {
    let mut fixture = Fixture::new(hasty());
    let empty = fixture.coordinator.footprint();
    let footprints = [1, 2].map(|offset| {
        assert_eq!(commit_as(&mut fixture, PRODUCER, caller("", -1), 0, offset), Ok(()));
        fixture.coordinator.footprint()
    });
    assert!(footprints[0] != empty && footprints[0] == footprints[1], "{footprints:?}");
    fixture.coordinator.end_transaction(PRODUCER, Outcome::Abort);
    assert_eq!((fixture.coordinator.footprint(), fixture.coordinator.group_count()), (empty, 0));
}
