//! The per-connection state that the Kafka handlers need: the order of responses, the fetch and share sessions, and the
//! produce requests in flight.
//!
//! A native connection gets one too when it first sends a Kafka request, although of these it only uses the share
//! session.

use std::cell::{OnceCell, RefCell};
use std::ops::Deref;
use std::rc::Rc;

use ouzel_protocol::kafka::KafkaError;

use crate::api::kafka::authentication_state::Login;
use crate::api::kafka::fetch::{PendingFetch, SessionSlot};
use crate::api::kafka::produce::{ProduceContext, Topics};
use crate::api::kafka::response_order::ResponseOrder;
use crate::api::kafka::share_session::ShareSlot;
use crate::connection::Connection;
use crate::connection::work_queue::WorkQueue;
use crate::partitions::Scratch;
use crate::partitions::produce_queues::ProduceQueues;
use crate::requests::wire_protocol::WireProtocol;
use crate::services::Services;
use crate::services::groups::Groups;
use crate::services::queues::Queues;
use crate::services::transactions::Transactions;

/// A connection, as the handlers of Kafka requests use it.
pub(crate) struct KafkaConnection {
    connection: Rc<Connection>,
    /// The consumer groups of the connection's shard.
    pub(super) groups: Rc<Groups>,
    /// The transactional ids of the connection's shard.
    pub(super) transactions: Rc<Transactions>,
    /// The share partitions of the connection's shard.
    pub(super) queues: Rc<Queues>,
    /// Holds each response back until the earlier ones are ready.
    pub(super) response_order: Rc<ResponseOrder>,
    /// The partitions that a fetch request need not name again.
    pub(super) fetch_session: SessionSlot,
    /// Its share session, from its first request for one.
    share_slot: OnceCell<Rc<ShareSlot>>,
    /// Its fetch requests that wait for their turn.
    pub(super) fetches: Rc<WorkQueue<PendingFetch>>,
    /// Its produce requests between dispatch and response.
    pub(super) producing: Rc<ProduceQueues<ProduceContext>>,
    /// Memory for the topics of the next produce requests.
    pub(super) spare_topics: RefCell<Vec<Topics>>,
    pub(super) scratch: Rc<Scratch>,
    pub(crate) login: Login,
    /// Checksums of the names of the last groups whose offsets this client has set without being their member.
    pub(super) reset_groups: RefCell<Vec<u32>>,
}

impl KafkaConnection {
    pub(crate) fn new(connection: &Rc<Connection>, services: &Services, scratch: &Rc<Scratch>) -> Rc<Self> {
        Rc::new(Self {
            connection: Rc::clone(connection),
            groups: Rc::clone(&services.groups),
            transactions: Rc::clone(&services.transactions),
            queues: Rc::clone(&services.queues),
            response_order: Rc::default(),
            fetch_session: SessionSlot::default(),
            share_slot: OnceCell::new(),
            fetches: Rc::default(),
            producing: Rc::default(),
            spare_topics: RefCell::default(),
            scratch: Rc::clone(scratch),
            login: Login::default(),
            reset_groups: RefCell::default(),
        })
    }

    pub(super) fn share_slot(&self) -> &ShareSlot {
        self.share_slot.get_or_init(|| ShareSlot::start(&self.connection, &self.queues))
    }

    /// Returns the code of a list that has all entries of this node. Kafka's clients drop a list with an error, so only
    /// native clients learn that the entries of a leaderless partition are in no node's list.
    pub(super) fn list_code(&self, has_leaderless_partition: bool) -> KafkaError {
        let is_told = has_leaderless_partition && self.protocol == WireProtocol::Native;
        if is_told { KafkaError::LEADER_NOT_AVAILABLE } else { KafkaError::NONE }
    }

    /// Drops the responses that are ready or awaited when the connection ends.
    pub(super) fn close_at_end(&self) {
        let Self { response_order, fetches, producing, .. } = self;
        let response_order = Rc::clone(response_order);
        let fetches = Rc::clone(fetches);
        let producing = Rc::clone(producing);
        self.connection.at_end(move || {
            response_order.close();
            fetches.close();
            producing.close();
        });
    }
}

impl Deref for KafkaConnection {
    type Target = Connection;

    fn deref(&self) -> &Connection {
        &self.connection
    }
}
