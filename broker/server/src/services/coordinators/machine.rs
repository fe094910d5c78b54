//! The trait that a state machine implements so that the coordinator runtime can load, run and snapshot it.

use std::sync::Arc;

use ouzel_broker_core::coordination::{Effects, MonotonicMs, Now, Waiter};
use ouzel_broker_core::{MetadataImage, StateKind, Topic};
use ouzel_protocol::holders::Holder;
use ouzel_protocol::kafka::EncodeError;
use ouzel_protocol::native::{HeldEntries, PurgeRequest};
use ouzel_protocol::{Outcome, ProducerId};

use crate::memory::state_memory::{Charge, StateMemory};

/// The effects of one kind of coordinator.
pub(crate) type EffectsOf<M> = Effects<<M as StateMachine>::Record, <M as StateMachine>::Response>;

/// The state of one partition of an internal topic. It must be possible to rebuild it from its records.
pub(crate) trait StateMachine: Sized + 'static {
    /// The name of the compacted topic that stores the records.
    const TOPIC: &str;
    /// A plural noun for the entries of the state, such as "groups", for log messages.
    const SUBJECT: &str;

    type Record;
    type Response;
    /// The state that all coordinators of this kind on a shard share, such as the node's settings.
    type Shared;
    /// The position of a snapshot. The default is the start.
    type SnapshotCursor: Default;
    /// The position of a purge. The default is the start.
    type PurgeCursor: Default;

    /// Creates the state of an empty log.
    fn empty(shared: &Self::Shared, image: &MetadataImage) -> Self;

    /// Appends the bytes of a record to `key` and `value`. Returns false for a tombstone, which has no value.
    fn encode(record: &Self::Record, key: &mut Vec<u8>, value: &mut Vec<u8>) -> Result<bool, EncodeError>;

    /// Returns the current holder of the entry that a record is about. It is stored with the record.
    fn holder_of(&self, record: &Self::Record) -> Holder;

    /// Sets the holder of the next record that is replayed.
    fn replay_holder(&mut self, holder: &Holder);

    /// Applies a record from a snapshot or from the log during the load. Returns whether the record was understood.
    fn replay(&mut self, key: &[u8], value: Option<&[u8]>) -> bool;

    /// Returns the key of the entry whose whole state a record contains, if it does. When one append has several such
    /// records for the same key, only the last one is written.
    fn subject_of(_: &Self::Record) -> Option<&str> {
        None
    }

    /// Applies a record of a producer's open transaction, as [`Self::replay`] does. Only participants have these.
    fn replay_pending(&mut self, _: ProducerId, _key: &[u8], _value: Option<&[u8]>) -> bool {
        false
    }

    /// Applies a marker of the log.
    fn replay_marker(&mut self, _: ProducerId, _: Outcome) {}

    /// Tells the state that the log has lost records at this point of the replay. If that changes the state,
    /// returns a record with the same effect.
    fn replay_loss(&mut self) -> Option<Self::Record> {
        None
    }

    /// Returns a no-op record if a loss would change the state. Appending it gives the log a recent leader epoch.
    fn renewal(&self) -> Option<Self::Record> {
        None
    }

    /// Ends the replay. All deadlines count from `now`.
    fn start(&mut self, now: Now) -> EffectsOf<Self>;

    /// Returns about `count_max` further records of a snapshot; `None` after the last ones. Events may come between two
    /// slices. All slices, followed by the log since before the first one, must rebuild the state.
    fn next_slice(&self, cursor: &mut Self::SnapshotCursor, count_max: usize) -> Option<Vec<Self::Record>>;

    /// Returns the time at which [`Self::tick`] has work.
    fn next_deadline(&self) -> MonotonicMs;

    /// Handles the deadlines that have passed.
    fn tick(&mut self, now: Now) -> EffectsOf<Self>;

    /// Extends the deadlines of clients, which must not expire while the log is full and their requests are rejected.
    fn postpone(&mut self);

    /// Returns the requests that wait for other clients, and not only for the log.
    fn parked(&self) -> impl Iterator<Item = Waiter>;

    /// Applies newer metadata, including the cluster settings.
    fn follow(&mut self, shared: &Self::Shared, image: Arc<MetadataImage>);

    /// Returns whether the state has anything to forget if a topic is deleted.
    fn refers_to_topics(&self) -> bool;

    /// Forgets a topic that was deleted.
    fn forget_topic(&mut self, topic: &Topic);

    /// Forgets the topics that are not in the metadata. The caller has made sure that the metadata is current.
    fn forget_unknown_topics(&mut self);

    /// Does the next slice of a purge, and adds its entries to `found`. Returns whether entries may be left.
    fn purge(
        &mut self,
        request: &PurgeRequest,
        cursor: &mut Self::PurgeCursor,
        found: &mut HeldEntries,
    ) -> (bool, EffectsOf<Self>);

    /// Limits the growth of the next event to the memory that the node has left.
    fn limit_growth(&mut self, memory: &StateMemory);

    /// Charges the memory of the state after an event. Returns the kind of state that was not allowed to grow, if any.
    fn charge(&mut self, charge: &mut Charge) -> Option<StateKind>;
}
