//! The requests that shards send to the controller (`controller.rs`), and the results and errors that they get back.

use ouzel_broker_core::{Command, MetadataError, MetadataImage};
use ouzel_protocol::{ErrorCode, MetadataVersion, TopicId};
use ouzel_runtime::remote_oneshot::Sender;
use ouzel_storage::StorageError;

use crate::limits::{CHANGE_COUNT_MAX, CHANGE_PARTITION_COUNT_MAX};

/// A request to the controller, from any shard.
#[derive(Debug)]
pub(crate) enum ControllerMessage {
    /// Changes the metadata by at most `CHANGE_COUNT_MAX` commands. The outcomes
    /// have the same order.
    Propose { commands: Vec<Command>, response: Sender<Vec<Result<AppliedChange, ProposeError>>> },
    /// Asks for the newest committed version.
    Newest { response: Sender<MetadataVersion> },
}

/// A change that every shard has applied.
#[derive(Clone, Debug)]
pub(crate) struct AppliedChange {
    /// Message about steps that failed although the change is committed, such as dropping a partition. Usually empty.
    pub(crate) shortfall: String,
}

/// A step that a shard could not do although the change is committed.
#[derive(Clone, Debug)]
pub(crate) struct Shortfall {
    /// The topic; `None` if the step concerns every topic.
    pub(crate) topic_id: Option<TopicId>,
    /// A human-readable message.
    pub(crate) detail: String,
}

/// Reason why a change was not made.
#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum ProposeError {
    /// The state machine refused the command.
    #[error("{0}")]
    Refused(#[from] MetadataError),
    /// The metadata log could not store the change.
    #[error("{0}")]
    Log(#[from] StorageError),
    /// The metadata leader rejected the command, or did not respond.
    #[error("{1}")]
    Cluster(ErrorCode, String),
}

/// The size of commands that share one commit and one publication.
#[derive(Default)]
pub(crate) struct ProposalSize {
    command_count: usize,
    partition_count: usize,
}

impl ProposalSize {
    pub(crate) fn add(&mut self, command: &Command, image: &MetadataImage) {
        self.command_count += 1;
        self.partition_count += command.partition_count(image);
    }

    pub(crate) fn is_full(&self) -> bool {
        self.command_count >= CHANGE_COUNT_MAX || self.partition_count >= CHANGE_PARTITION_COUNT_MAX
    }
}
