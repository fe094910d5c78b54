//! The seam to the control plane, which handles all of Kafka's requests except Produce and Fetch.

use std::rc::Rc;

use futures_util::future::LocalBoxFuture;

use crate::kafka::connection::KafkaConnection;
use crate::kafka::request::{Handled, KafkaRequest, Ticket};

/// The handlers of one shard for requests about topics, settings, groups and offsets.
pub trait ControlPlane {
    /// Handles a request that came on a connection of either protocol, and responds through `ticket`.
    fn handle(
        &self,
        connection: Rc<KafkaConnection>,
        request: KafkaRequest,
        ticket: Ticket,
    ) -> LocalBoxFuture<'_, Handled>;
}
