//! The two connections that make up a link, so that control messages do not wait for bulk data.

use ouzel_protocol::peer::Message;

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
