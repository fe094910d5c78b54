//! Tracks the partitions that this shard leads as participants in transactions, with one entry for each partition and
//! producer. An entry records what the coordinator has verified in the current leader epoch, and keeps the producer's
//! batches and markers in order. The logic that uses it is in `partitions/participation.rs`.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

use ouzel_broker_core::Partition;
use ouzel_protocol::mutation::Mutation;
use ouzel_protocol::{LeaderEpoch, PartitionId, ProducerId};
use ouzel_runtime::Instant;
use ouzel_runtime::sync::{Event, Notify, Semaphore};
use ouzel_transactions::Participation;

use crate::requests::partition_requests::PartitionRef;

/// One partition in the transactions of one producer, during one leader epoch.
pub(crate) struct Participant {
    pub(crate) at: PartitionRef,
    pub(crate) id: PartitionId,
    pub(crate) producer: ProducerId,
    pub(crate) leader_epoch: LeaderEpoch,
    pub(crate) participation: RefCell<Participation>,
    /// One permit. Its holder may append a batch or a marker, or ask about the ongoing transaction. It waits for no
    /// marker.
    pub(crate) lock: Semaphore,
    /// Signals that the ongoing transaction was closed.
    pub(crate) closed: Notify,
    /// Set when the last batch that has arrived has its position in the log, or is refused.
    last_batch: RefCell<Option<Rc<Event>>>,
    /// The last time at which the coordinator has named the transaction.
    pub(crate) heard_at: Cell<Instant>,
}

/// The place of a batch among those of its participant. Dropping it lets the next batch go.
pub(crate) struct Turn {
    before: Option<Rc<Event>>,
    own: Rc<Event>,
}

impl Participant {
    /// Takes a place in line after all earlier batches.
    pub(crate) fn line_up(&self) -> Turn {
        let own = Rc::new(Event::new());
        Turn { before: self.last_batch.replace(Some(Rc::clone(&own))), own }
    }
}

impl Turn {
    /// Waits until all earlier batches have their positions, or are refused.
    pub(crate) async fn wait(&self) {
        if let Some(before) = &self.before {
            before.wait().await;
        }
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        self.own.set();
    }
}

#[derive(Default)]
pub(crate) struct Participants {
    all: RefCell<BTreeMap<(PartitionId, ProducerId), Rc<Participant>>>,
    /// The ongoing transactions that were aborted because no transaction claimed them (rule X6).
    pub(crate) orphan_count: Cell<u64>,
}

impl Participants {
    /// Returns the participant of a partition that this shard leads. In a new leader epoch, it has no verification,
    /// and neither has it after a restore has moved the partition to another topic id.
    pub(crate) fn of(
        &self,
        at: PartitionRef,
        partition: &Partition,
        producer: ProducerId,
        now: Instant,
    ) -> Rc<Participant> {
        let Partition { partition_id: id, leader_epoch, .. } = *partition;
        let mut all = self.all.borrow_mut();
        let earlier = all.get(&(id, producer));
        if let Some(present) = earlier.filter(|present| present.leader_epoch == leader_epoch && present.at == at) {
            return Rc::clone(present);
        }
        let kept = earlier.filter(|_| Mutation::EnrolmentSurvivesTerm.is_active());
        let participant = Rc::new(Participant {
            at,
            id,
            producer,
            leader_epoch,
            participation: kept.map(|kept| kept.participation.clone()).unwrap_or_default(),
            lock: Semaphore::new(1),
            closed: Notify::new(),
            last_batch: RefCell::default(),
            heard_at: Cell::new(now),
        });
        all.insert((id, producer), Rc::clone(&participant));
        participant
    }

    /// Forgets the participants that no task uses, unless they `stay`.
    pub(crate) fn sweep(&self, stays: impl Fn(&Participant) -> bool) {
        self.all.borrow_mut().retain(|_, participant| Rc::strong_count(participant) > 1 || stays(participant));
    }
}
