//! Adapts the state machine of `ouzel_groups` to the coordinator runtime.

use std::cell::RefCell;
use std::sync::Arc;

use ouzel_broker_core::allowance::Ledger;
use ouzel_broker_core::coordination::{MonotonicMs, Now, Waiter};
use ouzel_broker_core::metadata::internal::OFFSETS_TOPIC;
use ouzel_broker_core::{MetadataImage, StateKind, Topic};
use ouzel_groups::{GroupCoordinator, GroupId, GroupRecord, HeartbeatPace, Response, SnapshotCursor};
use ouzel_protocol::holders::Holder;
use ouzel_protocol::kafka::{EncodeError, StoredGroupRecord};
use ouzel_protocol::native::{HeldEntries, PurgeRequest};
use ouzel_protocol::{Outcome, ProducerId};
use ouzel_runtime::sync::Semaphore;

use super::records;
use crate::config::cluster_values;
use crate::limits::OFFSET_LOOKUP_COUNT_MAX;
use crate::memory::state_memory::{Charge, StateMemory};
use crate::services::coordinators::{EffectsOf, StateMachine};

/// The state that all group coordinators of a shard share.
pub(crate) struct SharedByGroups {
    pub(super) pace: RefCell<HeartbeatPace>,
    /// Limits the offset lookups that are in flight for share groups.
    pub(super) lookups: Semaphore,
}

impl SharedByGroups {
    pub(super) fn new() -> Self {
        Self { pace: RefCell::default(), lookups: Semaphore::new(OFFSET_LOOKUP_COUNT_MAX) }
    }
}

impl StateMachine for GroupCoordinator {
    const TOPIC: &str = OFFSETS_TOPIC;
    const SUBJECT: &str = "groups";

    type Record = GroupRecord;
    type Response = Response;
    type Shared = SharedByGroups;
    type SnapshotCursor = SnapshotCursor;
    type PurgeCursor = Option<GroupId>;

    fn empty(_: &SharedByGroups, image: &MetadataImage) -> Self {
        Self::new(cluster_values::group_config(image))
    }

    fn encode(record: &GroupRecord, key: &mut Vec<u8>, value: &mut Vec<u8>) -> Result<bool, EncodeError> {
        let stored = records::to_stored(record);
        stored.encode_key(key)?;
        stored.encode_value(value)
    }

    fn holder_of(&self, record: &GroupRecord) -> Holder {
        self.holder(record.group_id().as_str())
    }

    fn replay_holder(&mut self, holder: &Holder) {
        self.used_by(holder);
    }

    fn replay(&mut self, key: &[u8], value: Option<&[u8]>) -> bool {
        decode(key, value).is_some_and(|record| self.apply(record).inspect_err(|error| warn(error)).is_ok())
    }

    fn replay_pending(&mut self, producer: ProducerId, key: &[u8], value: Option<&[u8]>) -> bool {
        decode(key, value).is_some_and(|record| self.apply_pending(producer, record))
    }

    fn replay_marker(&mut self, producer: ProducerId, outcome: Outcome) {
        self.end_transaction(producer, outcome);
    }

    fn start(&mut self, now: Now) -> EffectsOf<Self> {
        GroupCoordinator::start(self, now)
    }

    fn next_slice(&self, cursor: &mut SnapshotCursor, count_max: usize) -> Option<Vec<GroupRecord>> {
        (!cursor.is_done()).then(|| self.snapshot_slice(cursor, count_max))
    }

    fn next_deadline(&self) -> MonotonicMs {
        GroupCoordinator::next_deadline(self)
    }

    fn tick(&mut self, now: Now) -> EffectsOf<Self> {
        GroupCoordinator::tick(self, now)
    }

    fn postpone(&mut self) {
        self.turned_away();
    }

    fn parked(&self) -> impl Iterator<Item = Waiter> {
        GroupCoordinator::parked(self)
    }

    fn follow(&mut self, _: &SharedByGroups, image: Arc<MetadataImage>) {
        let config = cluster_values::group_config(&image);
        self.set_topics(image);
        self.set_config(config);
    }

    fn refers_to_topics(&self) -> bool {
        self.has_topic_state()
    }

    fn forget_topic(&mut self, topic: &Topic) {
        self.drop_topic(&topic.name, Some(topic.topic_id));
    }

    fn forget_unknown_topics(&mut self) {
        self.drop_unknown_topics();
    }

    fn purge(
        &mut self,
        request: &PurgeRequest,
        cursor: &mut Option<GroupId>,
        found: &mut HeldEntries,
    ) -> (bool, EffectsOf<Self>) {
        self.purge_slice(request, cursor, found)
    }

    fn limit_growth(&mut self, memory: &StateMemory) {
        self.set_room(memory.room());
    }

    fn charge(&mut self, charge: &mut Charge) -> Option<StateKind> {
        let footprint = self.footprint();
        let [groups, pending, members] = self.ledgers();
        charge.set(StateKind::Groups, footprint.group_bytes, groups, pending);
        charge.set(StateKind::Members, footprint.member_bytes, members, &mut Ledger::default());
        self.room().refused()
    }
}

fn decode(key: &[u8], value: Option<&[u8]>) -> Option<GroupRecord> {
    StoredGroupRecord::decode(key, value).inspect_err(|error| warn(error)).ok().flatten().and_then(records::from_stored)
}

fn warn(error: &dyn std::error::Error) {
    tracing::warn!(%error, "skipped an invalid group record");
}
