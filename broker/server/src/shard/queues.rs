//! The queues between the shards of a node. Every shard has an inbox for each queue, and a [`ShardLink`] with the
//! senders to each shard.
//!
//! Each kind of traffic has its own queue, so that none can starve another: produce batches, which stay in order, short
//! calls, long polls, transaction markers, other transaction calls, new metadata versions, and requests to the
//! controller. The coordinators and the admin server have additional queues, which `node/lifecycle.rs` opens.
//!
//! The queues can neither overflow nor deadlock (rule T2). A call holds one of its sender's credits until the result is
//! back, and calls only flow one way: from a connection to a partition's owner, or from a connection to the controller
//! and on to every shard. No queue ever waits for the queue that feeds it.
//!
//! Work for another shard is normally sent as a closure (`calls.rs`). There are four exceptions:
//! - [`ProduceMessage`] carries all batches of one turn, which saves a closure and a task for each batch.
//! - [`ControllerMessage`] is plain data, so that the controller can commit all waiting proposals together.
//! - [`MetadataUpdate`] also has to reach the coordinators, which are in a higher layer that a closure here cannot
//!   name.
//! - The startup steps (`node/lifecycle.rs`) arrive before the state that a closure would run on exists.

use std::cell::{Cell, RefCell};
use std::sync::Arc;

use ouzel_broker_core::MetadataImage;
use ouzel_protocol::{MetadataVersion, TopicId};
use ouzel_runtime::remote_oneshot::{self, Sender};
use ouzel_runtime::sync::Notify;
use ouzel_runtime::{Inbox, Mailbox, Shard};

use crate::limits;
use crate::peers::call::Queue;
use crate::requests::partition_requests::{AppendOutcome, AppendRequest, BatchList};
use crate::shard::calls::{Call, CallLink, ShardGone};
use crate::shard::controller_messages::{ControllerMessage, Shortfall};
use crate::shard::state::ShardState;

/// The batches of one produce request that belong to one shard.
#[derive(Debug)]
pub(crate) struct ProducePart {
    pub(crate) appends: BatchList<AppendRequest>,
    pub(crate) response: Sender<BatchList<AppendOutcome>>,
}

/// All parts that one shard had for another in one turn, in the order in which they were dispatched.
#[derive(Debug)]
pub(crate) struct ProduceMessage {
    pub(crate) version: MetadataVersion,
    pub(crate) parts: Vec<ProducePart>,
}

/// A new metadata version. The receiver applies it before it responds.
#[derive(Debug)]
pub(crate) struct MetadataUpdate {
    /// The metadata of this version.
    pub(crate) image: Arc<MetadataImage>,
    /// Topics that were created, altered or deleted since the previous version.
    pub(crate) changed: Arc<[TopicId]>,
    /// Receives the steps that the shard could not do, usually none.
    pub(crate) response: Sender<Vec<Shortfall>>,
}

/// The senders to one shard. Each shard hands them out when it starts.
#[derive(Clone, Debug)]
pub(crate) struct ShardAddress {
    /// Batches to append.
    pub(crate) produce: Mailbox<ProduceMessage>,
    /// Calls that end soon.
    pub(crate) requests: Mailbox<Call<ShardState>>,
    /// Calls that wait for records.
    pub(crate) parked: Mailbox<Call<ShardState>>,
    /// Calls that write markers. They may wait for calls of the next queue.
    pub(crate) markers: Mailbox<Call<ShardState>>,
    /// Calls of participants to their coordinators.
    pub(crate) coordinators: Mailbox<Call<ShardState>>,
    /// New metadata versions.
    pub(crate) publish: Mailbox<MetadataUpdate>,
    /// Only the inbox of shard 0 is read.
    pub(crate) controller: Mailbox<ControllerMessage>,
}

/// The inboxes of one shard, which it keeps for itself.
#[derive(Debug)]
pub(crate) struct ShardInboxes {
    pub(crate) produce: Inbox<ProduceMessage>,
    pub(crate) requests: Inbox<Call<ShardState>>,
    pub(crate) parked: Inbox<Call<ShardState>>,
    pub(crate) markers: Inbox<Call<ShardState>>,
    pub(crate) coordinators: Inbox<Call<ShardState>>,
    /// New metadata versions.
    pub(crate) publish: Inbox<MetadataUpdate>,
    /// Requests to the controller.
    pub(crate) controller: Inbox<ControllerMessage>,
}

/// Creates the queues to `shard`, for a node with this many shards.
pub(crate) fn open(shard: &Shard, shards: u16) -> (ShardAddress, ShardInboxes) {
    let shard_count = usize::from(shards);
    let (produce, produce_inbox) = shard.mailbox(limits::PRODUCE_QUEUE_COUNT_MAX);
    // There is capacity for every credit of every shard, so a sender that holds a credit never finds the queue full.
    let (requests, requests_inbox) = shard.mailbox(limits::REQUEST_CREDIT_COUNT * shard_count);
    let (parked, parked_inbox) = shard.mailbox(limits::PARKED_CREDIT_COUNT * shard_count);
    let (markers, markers_inbox) = shard.mailbox(limits::OWNER_CREDIT_COUNT * shard_count);
    let (coordinators, coordinators_inbox) = shard.mailbox(limits::OWNER_CREDIT_COUNT * shard_count);
    let (publish, publish_inbox) = shard.mailbox(limits::PUBLISH_COUNT_MAX);
    let (controller, controller_inbox) = shard.mailbox(limits::CONTROLLER_QUEUE_COUNT_MAX);
    (
        ShardAddress { produce, requests, parked, markers, coordinators, publish, controller },
        ShardInboxes {
            produce: produce_inbox,
            requests: requests_inbox,
            parked: parked_inbox,
            markers: markers_inbox,
            coordinators: coordinators_inbox,
            publish: publish_inbox,
            controller: controller_inbox,
        },
    )
}

/// The link from one shard to one other, or to itself.
#[derive(Debug)]
pub(crate) struct ShardLink {
    /// Queue for short calls about partitions.
    pub(crate) requests: CallLink<ShardState>,
    /// Queue for long polls. A call ends when a partition has new records, or at the deadline of a fetch.
    pub(crate) parked: CallLink<ShardState>,
    markers: CallLink<ShardState>,
    coordinators: CallLink<ShardState>,
    produce: Mailbox<ProduceMessage>,
    publish: Mailbox<MetadataUpdate>,
    controller: Mailbox<ControllerMessage>,
    outbox: RefCell<Vec<ProducePart>>,
    /// Set when the other shard does not run any more.
    is_gone: Cell<bool>,
    outbox_filled: Notify,
}

impl ShardLink {
    pub(crate) fn new(address: ShardAddress) -> Self {
        Self {
            requests: CallLink::new(address.requests, limits::REQUEST_CREDIT_COUNT),
            parked: CallLink::new(address.parked, limits::PARKED_CREDIT_COUNT),
            markers: CallLink::new(address.markers, limits::OWNER_CREDIT_COUNT),
            coordinators: CallLink::new(address.coordinators, limits::OWNER_CREDIT_COUNT),
            produce: address.produce,
            publish: address.publish,
            controller: address.controller,
            outbox: RefCell::default(),
            is_gone: Cell::new(false),
            outbox_filled: Notify::new(),
        }
    }

    pub(crate) fn queue(&self, queue: Queue) -> &CallLink<ShardState> {
        match queue {
            Queue::Requests => &self.requests,
            Queue::Parked => &self.parked,
            Queue::Markers => &self.markers,
            Queue::Coordinators => &self.coordinators,
        }
    }

    /// Queues a part after all earlier ones. Its position among them is fixed when this returns. If the other shard has
    /// exited, the part is dropped, and the task that is waiting for its result gets an error.
    pub(crate) fn dispatch(&self, part: ProducePart) {
        if self.is_gone.get() {
            return;
        }
        self.outbox.borrow_mut().push(part);
        self.outbox_filled.notify_one();
    }

    /// Sends the dispatched parts, one message a turn, until the other shard ends. The request budget of this shard's
    /// connections limits the parts that are queued.
    pub(crate) async fn send_dispatched(&self, version: impl Fn() -> MetadataVersion) {
        loop {
            let parts = std::mem::take(&mut *self.outbox.borrow_mut());
            if parts.is_empty() {
                self.outbox_filled.notified().await;
                continue;
            }
            let message = ProduceMessage { version: version(), parts };
            if self.produce.send_wait(message).await.is_err() {
                // The message was dropped with the response channels of its parts. Those of later parts are dropped
                // here. The tasks that wait for results get an error.
                self.is_gone.set(true);
                let later = std::mem::take(&mut *self.outbox.borrow_mut());
                drop(later);
                return;
            }
        }
    }

    /// Sends a metadata version to the shard and waits until the shard has applied it. Returns the steps that the shard
    /// could not do.
    pub(crate) async fn publish(
        &self,
        image: Arc<MetadataImage>,
        changed: Arc<[TopicId]>,
    ) -> Result<Vec<Shortfall>, ShardGone> {
        let (response, outcome) = remote_oneshot::channel();
        self.publish.send_wait(MetadataUpdate { image, changed, response }).await.map_err(|_| ShardGone)?;
        outcome.await.map_err(|_| ShardGone)
    }

    /// Sends a message to the controller and waits for the response. Works only on the link to shard 0. The
    /// response to a proposal is sent once every shard has applied the change.
    pub(crate) async fn ask_controller<R: Send>(
        &self,
        question: impl FnOnce(Sender<R>) -> ControllerMessage,
    ) -> Result<R, ShardGone> {
        let (response, outcome) = remote_oneshot::channel();
        self.controller.send_wait(question(response)).await.map_err(|_| ShardGone)?;
        outcome.await.map_err(|_| ShardGone)
    }
}
