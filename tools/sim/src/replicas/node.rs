//! One node: its disk, which survives a crash, and its process, which does not.

use std::collections::VecDeque;

use ouzel_broker_core::replica::{Loss, Replica, ReplicaConfig, WriteMark, first_state, state_after_loss};
use ouzel_protocol::ReplicaId;
use ouzel_protocol::peer::{Members, Payload, Write};
use ouzel_storage::StoredSet;

pub(super) struct Node {
    pub(super) config: ReplicaConfig,
    /// The plan that the node has last learned.
    pub(super) plan: Members,
    pub(super) disk: Disk,
    pub(super) process: Option<Process>,
    /// Number of crashes. The events of earlier incarnations are void.
    pub(super) incarnation: u32,
    /// The disk as the last start found it.
    pub(super) disk_at_start: Disk,
}

#[derive(Clone, Default)]
pub(super) struct Disk {
    pub(super) set: StoredSet,
    /// The state machine: the index of the last proposal whose effect it has.
    pub(super) content: u64,
}

/// An entry of the journal.
#[derive(Clone)]
pub(super) enum Change {
    Set(Write, Option<WriteMark>),
    Content(u64),
}

pub(super) struct Process {
    pub(super) replica: Replica,
    /// The time at which the clock of this process was 0.
    started: u64,
    /// The disk as it will be after `unflushed`.
    pub(super) written: Disk,
    pub(super) unflushed: VecDeque<Change>,
    /// Term, index and body of each proposal without a response.
    pub(super) proposals: VecDeque<(u64, u64, Payload)>,
    pub(super) is_writing: bool,
    pub(super) is_flushing: bool,
    pub(super) is_applying: bool,
    pub(super) frozen_until: u64,
    pub(super) unfit_until: u64,
    pub(super) disk_stalled_until: u64,
}

impl Disk {
    fn apply(&mut self, change: Change) {
        match change {
            Change::Set(write, _) => self.set.apply(write, 0),
            Change::Content(index) => self.content = self.content.max(index),
        }
    }
}

impl Node {
    pub(super) fn new(config: ReplicaConfig, plan: Members) -> Self {
        Self { config, plan, disk: Disk::default(), process: None, incarnation: 0, disk_at_start: Disk::default() }
    }

    pub(super) fn start(&mut self, now: u64, bootstrap_nodes: &[ReplicaId]) {
        self.disk_at_start = self.disk.clone();
        let (state, entries) = if self.disk.set == StoredSet::default() {
            (first_state(self.config.id, bootstrap_nodes), Vec::new())
        } else {
            self.disk.set.clone().into_log().expect("a crash leaves no gap in the log")
        };
        self.process = Some(Process {
            replica: Replica::new(self.config, state, entries, self.plan.clone())
                .expect("a crash leaves a sound state"),
            started: now,
            written: self.disk.clone(),
            unflushed: VecDeque::new(),
            proposals: VecDeque::new(),
            is_writing: false,
            is_flushing: false,
            is_applying: false,
            frozen_until: 0,
            unfit_until: 0,
            disk_stalled_until: 0,
        });
    }

    /// Takes the writes since the last start from the disk, and then does as recovery does after this loss.
    pub(super) fn lose(&mut self, loss: Loss, bootstrap_nodes: &[ReplicaId]) {
        let Disk { mut set, content } = self.disk_at_start.clone();
        let state = set.state.take().unwrap_or_else(|| first_state(self.config.id, bootstrap_nodes));
        set.state = Some(state_after_loss(loss, state, set.last_entry()));
        set.entries.retain(|_, _| loss == Loss::LastWrites);
        self.disk = Disk { set, content: if loss == Loss::Effects { 0 } else { content } };
    }

    pub(super) fn is_recovering(&self) -> bool {
        self.disk.set.state.as_ref().is_some_and(|state| state.recovery.is_some())
    }

    /// Makes the oldest `count` changes durable. Returns their marks.
    pub(super) fn flush(&mut self, count: usize) -> Vec<WriteMark> {
        let mut marks = Vec::new();
        for change in self.process.iter_mut().flat_map(|process| process.unflushed.drain(..count)) {
            if let Change::Set(_, Some(mark)) = change {
                marks.push(mark);
            }
            self.disk.apply(change);
        }
        marks
    }
}

impl Process {
    pub(super) fn clock_ms(&self, now: u64) -> u64 {
        (now - self.started) / super::rng::MS
    }

    pub(super) fn write(&mut self, change: Change) {
        self.written.apply(change.clone());
        self.unflushed.push_back(change);
    }

    pub(super) fn is_idle(&self) -> bool {
        !(self.is_writing || self.is_flushing || self.is_applying)
    }
}
