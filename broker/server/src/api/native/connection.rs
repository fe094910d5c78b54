//! The per-connection state that the native handlers need, such as the produce requests in flight.

use std::cell::{Cell, OnceCell};
use std::ops::Deref;
use std::rc::Rc;

use crate::api::kafka::connection::KafkaConnection;
use crate::api::native::produce::ProduceContext;
use crate::connection::Connection;
use crate::partitions::Scratch;
use crate::partitions::produce_queues::ProduceQueues;
use crate::services::Services;
use crate::shard::client_rack::ClientRack;

/// The state of one native connection.
pub(crate) struct NativeConnection {
    connection: Rc<Connection>,
    pub(super) services: Rc<Services>,
    /// The same connection for the handlers of Kafka's requests, once it sends one.
    kafka: OnceCell<Rc<KafkaConnection>>,
    /// Its produce requests between dispatch and response.
    pub(crate) producing: Rc<ProduceQueues<ProduceContext>>,
    pub(crate) scratch: Rc<Scratch>,
    /// The rack of this node, if the client reads at followers.
    pub(super) rack: Cell<ClientRack>,
    /// Whether the client can read the tiers in the description of a topic.
    pub(super) knows_tiers: Cell<bool>,
}

impl NativeConnection {
    pub(crate) fn new(connection: &Rc<Connection>, services: &Rc<Services>, scratch: &Rc<Scratch>) -> Rc<Self> {
        let producing = Rc::new(ProduceQueues::default());
        connection.at_end({
            let producing = Rc::clone(&producing);
            move || producing.close()
        });
        Rc::new(Self {
            connection: Rc::clone(connection),
            services: Rc::clone(services),
            kafka: OnceCell::new(),
            producing,
            scratch: Rc::clone(scratch),
            rack: Cell::default(),
            knows_tiers: Cell::new(false),
        })
    }

    /// Returns this connection for the handlers of Kafka's requests.
    pub(super) fn kafka(&self) -> &Rc<KafkaConnection> {
        self.kafka.get_or_init(|| KafkaConnection::new(&self.connection, &self.services, &self.scratch))
    }
}

impl Deref for NativeConnection {
    type Target = Connection;

    fn deref(&self) -> &Connection {
        &self.connection
    }
}
