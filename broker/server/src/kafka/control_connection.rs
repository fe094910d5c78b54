//! A connection as the handlers of this folder see it.

use std::ops::Deref;
use std::rc::Rc;

use crate::groups::Groups;
use crate::kafka::connection::KafkaConnection;

/// A connection of either protocol, with the groups of its shard.
pub(super) struct ControlConnection {
    pub(super) connection: Rc<KafkaConnection>,
    pub(super) groups: Rc<Groups>,
}

impl Deref for ControlConnection {
    type Target = KafkaConnection;

    fn deref(&self) -> &KafkaConnection {
        &self.connection
    }
}
