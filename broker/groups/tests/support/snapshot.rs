//! Snapshots that are taken a few records at a time while a schedule goes on. A coordinator that loads a snapshot and
//! the records since its start must equal one that loads the whole log.

use std::sync::Arc;

use ouzel_groups::{Effects, GroupConfig, GroupCoordinator, GroupRecord, Now, SnapshotCursor, Topics};
use rand::RngExt;
use rand::rngs::SmallRng;

/// The snapshots of one coordinator.
pub struct Snapshots {
    config: GroupConfig,
    topics: Arc<dyn Topics>,
    under_way: Option<Snapshot>,
    taken: Vec<Snapshot>,
    pub compared: usize,
}

#[derive(Default)]
struct Snapshot {
    /// Length of the log when the snapshot began.
    start: usize,
    cursor: SnapshotCursor,
    records: Vec<GroupRecord>,
}

impl Snapshots {
    pub fn new(config: GroupConfig, topics: Arc<dyn Topics>) -> Self {
        Self { config, topics, under_way: None, taken: Vec::new(), compared: 0 }
    }

    /// Takes the next step of a snapshot between two events: begins one, reads a few records, or checks a finished one.
    /// The log must contain all records of the coordinator.
    pub fn step(&mut self, rng: &mut SmallRng, coordinator: &GroupCoordinator, log: &[GroupRecord], now: Now) {
        match &mut self.under_way {
            None if rng.random_ratio(1, 8) => {
                self.under_way = Some(Snapshot { start: log.len(), ..Snapshot::default() });
            }
            None => {}
            Some(snapshot) if !snapshot.cursor.is_done() => {
                let records = coordinator.snapshot_slice(&mut snapshot.cursor, rng.random_range(1..6));
                snapshot.records.extend(records);
            }
            Some(_) => {
                self.taken.extend(self.under_way.take());
                self.check(log, now);
            }
        }
    }

    /// Gives up the unfinished snapshot, because the coordinator has ended.
    pub fn restarted(&mut self) {
        self.under_way = None;
    }

    /// Compares the last three snapshots with the whole log.
    pub fn check(&mut self, log: &[GroupRecord], now: Now) {
        let whole = LoadedState::of(self.load(&[log]), now);
        for snapshot in self.taken.iter().rev().take(3) {
            let tail = &log[snapshot.start..];
            assert_eq!(LoadedState::of(self.load(&[&snapshot.records, tail]), now), whole);
            self.compared += 1;
        }
    }

    fn load(&self, logs: &[&[GroupRecord]]) -> GroupCoordinator {
        let mut coordinator = GroupCoordinator::new(self.config);
        coordinator.set_topics(Arc::clone(&self.topics));
        for record in logs.iter().copied().flatten() {
            coordinator.apply(record.clone()).expect("what a coordinator wrote can be read");
        }
        coordinator
    }
}

/// The visible state of a loaded coordinator, before and after its start.
#[derive(Debug, PartialEq)]
struct LoadedState {
    loaded: Vec<GroupRecord>,
    effects: Effects,
    started: Vec<GroupRecord>,
    group_count: usize,
    offset_count: usize,
    groups: Vec<String>,
}

impl LoadedState {
    fn of(mut coordinator: GroupCoordinator, now: Now) -> Self {
        let loaded = all(&coordinator);
        let effects = coordinator.start(now);
        coordinator.assert_invariants();

        let groups = coordinator.list(&[], &[]).into_iter().map(|listed| {
            let group = coordinator.group(listed.group_id.as_str()).expect("the group is listed");
            format!("{:?}: {:?}", listed.group_id, group.kind())
        });
        Self {
            loaded,
            effects,
            started: all(&coordinator),
            group_count: coordinator.group_count(),
            offset_count: coordinator.offset_count(),
            groups: groups.collect(),
        }
    }
}

/// Takes a snapshot in one step.
pub fn all(coordinator: &GroupCoordinator) -> Vec<GroupRecord> {
    let mut cursor = SnapshotCursor::new();
    let records = coordinator.snapshot_slice(&mut cursor, usize::MAX / 2);
    assert!(cursor.is_done());
    records
}
