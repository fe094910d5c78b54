//! Random events of one group id. Each assignment must be complete, and each way to load the group must give its state.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ouzel_groups::{GroupConfig, GroupCoordinator, GroupRecord, PartitionSet, ShareRecord, TopicPartition};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use super::fixture::{Fixture, GROUP, Metadata, state};
use crate::support::seeds::{SeedOnPanic, seeds};
use crate::support::snapshot::{Snapshots, all};

const TOPICS: [&str; 3] = ["orders", "mail", "images"];
const MEMBERS: [&str; 5] = ["a", "b", "c", "d", "e"];

/// The epoch and the partitions that each client knows.
type Clients = BTreeMap<&'static str, (i32, PartitionSet)>;

#[test]
fn random_events_keep_the_assignment_and_the_log_complete() {
    for seed in seeds(100) {
        let _seed = SeedOnPanic(seed);
        let mut rng = SmallRng::seed_from_u64(seed);
        let mut fixture = Fixture::new(2);
        let mut clients = Clients::new();
        let mut snapshots = Snapshots::new(GroupConfig::default(), Arc::new(Metadata::default()));
        for _ in 0..200 {
            match rng.random_range(0..24) {
                0 => fixture.add_partitions(TOPICS[rng.random_range(0..3)], 1),
                1 => fixture.delete_topic(TOPICS[rng.random_range(1..3)]),
                2..=4 => fixture.pass(rng.random_range(0..60_000)),
                5 => fixture.reload(),
                6 => _ = fixture.reset(7),
                7 => _ = fixture.delete_offsets(),
                8..=9 => _ = fixture.delete_group(),
                10 => _ = super::commit(&mut fixture, None),
                11..=12 => {
                    let Some(loaded) = fixture.load(1).unwrap() else { continue };
                    fixture.store(loaded.ticket, 1, state(9, rng.random_range(0..300))).unwrap();
                }
                _ => heartbeat(&mut fixture, &mut clients, &mut rng),
            }
            snapshots.step(&mut rng, &fixture.groups, &fixture.log, fixture.now);
        }

        for log in [compacted(&fixture.log), fixture.log] {
            let mut loaded = GroupCoordinator::new(GroupConfig::default());
            log.into_iter().for_each(|record| loaded.apply(record).unwrap());
            assert_eq!(all(&loaded), all(&fixture.groups));
        }
    }
}

/// Sends the heartbeat of a random client. Its response may be lost.
fn heartbeat(fixture: &mut Fixture, clients: &mut Clients, rng: &mut SmallRng) {
    let member_id = MEMBERS[rng.random_range(0..MEMBERS.len())];
    let (epoch, partitions) = clients.remove(member_id).unwrap_or_default();
    let topics = (epoch == 0 || rng.random_ratio(1, 8)).then(|| &TOPICS[rng.random_range(0..3)..]);
    let Ok(outcome) = fixture.heartbeat(member_id, epoch, topics) else { return };
    if rng.random_ratio(1, 5) {
        clients.insert(member_id, (epoch, partitions));
        return;
    }

    let partitions = outcome.assignment.unwrap_or(partitions);
    let members = fixture.groups.share_group(GROUP).unwrap().describe().members;
    assert!(members.iter().any(|member| member.member_id == outcome.member_id && member.partitions == partitions));
    clients.insert(member_id, (outcome.epoch.0, partitions));
    assert_complete(fixture);
}

fn assert_complete(fixture: &Fixture) {
    let group = fixture.groups.share_group(GROUP).unwrap();
    for (name, view) in &fixture.metadata.topics {
        let is_of_topic = |at: &TopicPartition| at.topic_id == view.topic_id;
        let (readers, others): (Vec<_>, Vec<_>) =
            group.describe().members.into_iter().partition(|one| one.subscription.topics.contains(&(*name).into()));
        assert!(!others.iter().flat_map(|one| one.partitions.iter()).any(|at| is_of_topic(&at)));

        let assigned = readers.iter().map(|one| Vec::from_iter(one.partitions.iter().filter(is_of_topic)));
        assert!(BTreeSet::from_iter(assigned).len() <= 1, "the readers of {name} have different partitions");
    }
}

/// Returns a log with only the last record for each key of the share group.
pub(super) fn compacted(log: &[GroupRecord]) -> Vec<GroupRecord> {
    let mut seen = BTreeSet::new();
    let is_last = |record: &&GroupRecord| {
        let GroupRecord::Share { record, .. } = record else { return true };
        seen.insert(match record {
            ShareRecord::Group(_) => (None, None, None),
            ShareRecord::Member(member_id, _) => (Some(member_id.clone()), None, None),
            ShareRecord::Topic(topic_id, _) => (None, Some(*topic_id), None),
            ShareRecord::Partition(at, _) => (None, None, Some((*at, None))),
            ShareRecord::Page(at, number, _) => (None, None, Some((*at, Some(*number)))),
        })
    };
    let mut kept: Vec<_> = log.iter().rev().filter(is_last).cloned().collect();
    kept.reverse();
    kept
}
