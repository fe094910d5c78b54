//! A connection of the native protocol, with the state that its handlers need. Owns its produce requests between
//! dispatch and response.

use std::cell::OnceCell;
use std::ops::Deref;
use std::rc::Rc;

use crate::connection::Connection;
use crate::kafka::connection::KafkaConnection;
use crate::kafka::control::ControlPlane;
use crate::native::produce::Produced;
use crate::partitions::Scratch;
use crate::partitions::producing::ProducingQueues;

/// The state of one native connection.
pub(crate) struct NativeConnection {
    connection: Rc<Connection>,
    pub(super) control: Rc<dyn ControlPlane>,
    /// The same connection for the handlers of Kafka's requests, once it sends one.
    kafka: OnceCell<Rc<KafkaConnection>>,
    /// Its produce requests between dispatch and response.
    pub(crate) producing: Rc<ProducingQueues<Produced>>,
    pub(crate) scratch: Rc<Scratch>,
}

impl NativeConnection {
    pub(crate) fn new(connection: &Rc<Connection>, control: &Rc<dyn ControlPlane>, scratch: &Rc<Scratch>) -> Rc<Self> {
        let producing = Rc::new(ProducingQueues::default());
        connection.at_end({
            let producing = Rc::clone(&producing);
            move || producing.close()
        });
        let (connection, control, scratch) = (Rc::clone(connection), Rc::clone(control), Rc::clone(scratch));
        Rc::new(Self { connection, control, kafka: OnceCell::new(), producing, scratch })
    }

    /// Returns this connection for the handlers of Kafka's requests.
    pub(super) fn kafka(&self) -> &Rc<KafkaConnection> {
        self.kafka.get_or_init(|| KafkaConnection::new(&self.connection, &self.scratch))
    }
}

impl Deref for NativeConnection {
    type Target = Connection;

    fn deref(&self) -> &Connection {
        &self.connection
    }
}
