//! The state that the transactional clients of one cluster share: its partitions and its history.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use ouzel_broker_core::coordination::partition_for;
use ouzel_broker_core::metadata::internal::{OFFSETS_TOPIC, TRANSACTIONS_TOPIC};
use ouzel_broker_core::{MetadataImage, Partition};
use ouzel_protocol::{PartitionIndex, TopicId};

use super::history::History;
use crate::cluster::clients::Clients;
use crate::cluster::connection::Connection;
use crate::cluster::ledger::Kind;

/// The group whose offset travels in transactions.
pub(super) const GROUP: &str = "copier";
/// The place that the group consumes.
pub(super) const INPUT: usize = 0;
/// The place that gets the copies.
pub(super) const OUTPUT: usize = 1;

/// A partition that transactions write to. Its topic has the name of its kind.
#[derive(Clone, Copy, Debug)]
pub(super) struct Place {
    pub(super) kind: Kind,
    pub(super) topic_id: TopicId,
    pub(super) index: PartitionIndex,
}

pub(super) struct TransactionCluster {
    pub(super) clients: Rc<Clients>,
    /// Other types name a place by its index in this list.
    pub(super) places: Vec<Place>,
    pub(super) history: RefCell<History>,
    /// The longest timeout of a producer whose delayed batch or offset was accepted at the end. In protocol 1, that may
    /// be in a transaction which a delayed addition has opened, and which only its timeout ends.
    pub(super) stray_timeout: Cell<Duration>,
}

impl TransactionCluster {
    pub(super) fn new(clients: &Rc<Clients>, places: Vec<Place>) -> Rc<Self> {
        let history = RefCell::new(History::new(places.iter().map(|place| place.kind)));
        Rc::new(Self { clients: Rc::clone(clients), places, history, stray_timeout: Cell::default() })
    }

    /// Returns the state for the clients of a restored cluster.
    pub(super) fn restored(&self) -> Rc<Self> {
        let history = RefCell::new(self.history.borrow().without_reads());
        Rc::new(Self {
            clients: Rc::clone(&self.clients),
            places: self.places.clone(),
            history,
            stray_timeout: Cell::default(),
        })
    }

    /// Returns a connection in Kafka's protocol or in the native one.
    pub(super) fn connection(&self, is_kafka: bool) -> Connection {
        let mut connection = Connection::new(&self.clients.shard, self.clients.node_count);
        connection.is_kafka = is_kafka;
        connection
    }

    /// Returns true in one of `count` calls.
    pub(super) fn once_in(&self, count: u64) -> bool {
        self.clients.draw(count) == 0
    }
}

/// Returns the partition that coordinates a transactional id.
pub(super) fn coordinator(image: &MetadataImage, id: &str) -> Option<Partition> {
    partition_of(image, TRANSACTIONS_TOPIC, id)
}

/// Returns the partition that coordinates [`GROUP`].
pub(super) fn group_coordinator(image: &MetadataImage) -> Option<Partition> {
    partition_of(image, OFFSETS_TOPIC, GROUP)
}

/// Returns the partition of an internal topic that has a key.
pub(super) fn partition_of(image: &MetadataImage, topic: &str, key: &str) -> Option<Partition> {
    let topic = image.topic_named(topic)?;
    image.partition(topic.topic_id, partition_for(key, topic.partitions.len() as u32)).copied()
}
