//! Adapts the state machine of `ouzel_transactions` to the coordinator runtime.

use std::rc::Rc;
use std::sync::Arc;

use ouzel_broker_core::coordination::{MonotonicMs, Now, Waiter};
use ouzel_broker_core::metadata::internal::TRANSACTIONS_TOPIC;
use ouzel_broker_core::{MetadataImage, StateKind, Topic};
use ouzel_protocol::ProducerEpoch;
use ouzel_protocol::holders::Holder;
use ouzel_protocol::kafka::EncodeError;
use ouzel_protocol::native::{HeldEntries, PurgeRequest};
use ouzel_transactions::{IdCursor, Response, TransactionCoordinator, TransactionCounts, TransactionRecord};

use crate::config::cluster_values;
use crate::memory::state_memory::{Charge, StateMemory};
use crate::services::coordinators::{EffectsOf, StateMachine};
use crate::services::groups::Groups;
use crate::services::transactions::producer_ids::ProducerIds;
use crate::shard::state::ShardState;

/// The state that all transaction coordinators of a shard share.
pub(crate) struct SharedByTransactions {
    epoch_max: ProducerEpoch,
    pub(super) counts: Rc<TransactionCounts>,
    /// The source of ids for idempotent and transactional producers.
    pub(super) producer_ids: ProducerIds,
    /// The group coordinators, which take part in the transactions that commit offsets.
    pub(super) groups: Rc<Groups>,
}

impl SharedByTransactions {
    pub(super) fn new(state: &ShardState, groups: &Rc<Groups>, epoch_max: ProducerEpoch) -> Self {
        let producer_ids = ProducerIds::new(&state.shard, state.node, state.index);
        Self { epoch_max, counts: Rc::default(), producer_ids, groups: Rc::clone(groups) }
    }
}

impl StateMachine for TransactionCoordinator {
    const TOPIC: &str = TRANSACTIONS_TOPIC;
    const SUBJECT: &str = "transactional ids";

    type Record = TransactionRecord;
    type Response = Response;
    type Shared = SharedByTransactions;
    type SnapshotCursor = IdCursor;
    type PurgeCursor = u32;

    fn empty(shared: &SharedByTransactions, image: &MetadataImage) -> Self {
        Self::new(cluster_values::transaction_config(image, shared.epoch_max), Rc::clone(&shared.counts))
    }

    fn encode(record: &TransactionRecord, key: &mut Vec<u8>, value: &mut Vec<u8>) -> Result<bool, EncodeError> {
        Ok(record.encode(key, value))
    }

    fn subject_of(record: &TransactionRecord) -> Option<&str> {
        Some(&record.id)
    }

    fn holder_of(&self, record: &TransactionRecord) -> Holder {
        self.holder(&record.id)
    }

    fn replay_holder(&mut self, holder: &Holder) {
        self.used_by(holder);
    }

    fn replay(&mut self, key: &[u8], value: Option<&[u8]>) -> bool {
        TransactionRecord::decode(key, value).map(|record| self.apply(record)).is_some()
    }

    fn replay_loss(&mut self) -> Option<TransactionRecord> {
        let [id_count, ..] = self.sizes();
        self.apply(TransactionRecord::loss());
        (id_count > 0).then(TransactionRecord::loss)
    }

    fn renewal(&self) -> Option<TransactionRecord> {
        self.next_slice(&mut IdCursor::default(), 1)?.pop()
    }

    fn start(&mut self, now: Now) -> EffectsOf<Self> {
        TransactionCoordinator::start(self, now)
    }

    /// Ignores the limit, because the coordinator's own slices are always smaller.
    fn next_slice(&self, cursor: &mut IdCursor, _: usize) -> Option<Vec<TransactionRecord>> {
        Some(self.slice(cursor)?.into_iter().map(|(id, state)| TransactionRecord { id, state: Some(state) }).collect())
    }

    fn next_deadline(&self) -> MonotonicMs {
        TransactionCoordinator::next_deadline(self)
    }

    fn tick(&mut self, now: Now) -> EffectsOf<Self> {
        TransactionCoordinator::tick(self, now)
    }

    fn postpone(&mut self) {
        TransactionCoordinator::postpone(self);
    }

    fn parked(&self) -> impl Iterator<Item = Waiter> {
        TransactionCoordinator::parked(self)
    }

    fn follow(&mut self, shared: &SharedByTransactions, image: Arc<MetadataImage>) {
        self.set_config(cluster_values::transaction_config(&image, shared.epoch_max));
    }

    /// There is nothing to forget, because deleted partitions are simply skipped when markers are written.
    fn refers_to_topics(&self) -> bool {
        false
    }

    fn forget_topic(&mut self, _: &Topic) {}

    fn forget_unknown_topics(&mut self) {}

    fn purge(&mut self, request: &PurgeRequest, cursor: &mut u32, found: &mut HeldEntries) -> (bool, EffectsOf<Self>) {
        self.purge_slice(request, cursor, found)
    }

    fn limit_growth(&mut self, memory: &StateMemory) {
        self.set_room(memory.room_of_transactions());
    }

    fn charge(&mut self, charge: &mut Charge) -> Option<StateKind> {
        let used_bytes = self.bytes();
        let [ids, transactions] = self.ledgers();
        charge.set(StateKind::Transactions, used_bytes, ids, transactions);
        self.is_short().then_some(StateKind::Transactions)
    }
}
