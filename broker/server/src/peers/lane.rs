//! The two connections of a link, and the messages that each one carries.

use ouzel_protocol::SetId;
use ouzel_protocol::peer::{Call, Message, RaftKind};

/// Most bytes of payloads in an entry or a request that takes the control lane.
const CONTROL_BYTES_MAX: usize = 64 * 1024;

/// One connection of a link. A response takes the lane of its request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Lane {
    /// Carries the small messages that must not wait behind records: heartbeats, votes, responses and news. They
    /// keep their order.
    Control,
    /// Carries entries, snapshots and copies. Only the messages of one replica set keep their order, and so do those
    /// without a set.
    Bulk,
}

impl Lane {
    /// Returns the lane for a message.
    pub(super) fn of(message: &mut Message) -> Self {
        let is_urgent = match message {
            Message::Raft(raft) if raft.kind == RaftKind::Append => raft.set == SetId::METADATA,
            Message::Raft(raft) => raft.kind != RaftKind::Snapshot,
            Message::Request(request) => {
                let is_of_move = matches!(request.call, Call::Extents | Call::Progress | Call::End | Call::Arrive);
                let is_report =
                    matches!(request.call, Call::Report | Call::Security | Call::Outlook | Call::Sizes | Call::Remains);
                is_of_move
                    || is_report
                    || matches!(request.call, Call::Propose | Call::Compacted | Call::Relay | Call::Owner)
            }
            // Relayed messages keep their order, because their sender cannot see that one of them waits.
            _ => return Self::Control,
        };
        if is_urgent && payload_bytes(message) <= CONTROL_BYTES_MAX { Self::Control } else { Self::Bulk }
    }

    /// Returns the message with which the dialer confirms a connection as this lane.
    pub(crate) fn confirmation(self) -> Message {
        match self {
            Self::Control => Message::Ping,
            Self::Bulk => Message::Bulk,
        }
    }

    /// Returns the lane that a dialer confirms with `message`.
    pub(crate) fn confirmed_by(message: &Message) -> Option<Self> {
        [Self::Control, Self::Bulk].into_iter().find(|lane| lane.confirmation() == *message)
    }
}

pub(super) fn payload_bytes(message: &mut Message) -> usize {
    message.payloads().map(|payload| payload.bytes().len()).sum()
}
