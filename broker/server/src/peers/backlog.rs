//! The messages that wait for one connection. They leave in pieces of any size, and their payloads are not copied.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use ouzel_protocol::SetId;
use ouzel_protocol::peer::{Message, encode_frame};
use ouzel_runtime::Outgoing;

use crate::peers::lane::payload_bytes;

/// The bytes that a message counts for, without its payloads.
const MESSAGE_BYTES: usize = 128;

#[derive(Default)]
pub(super) struct Backlog {
    messages: VecDeque<Message>,
    /// The remaining payloads of the message that has begun to leave.
    rest: VecDeque<Bytes>,
    /// The replica set of that message.
    rest_set: Option<SetId>,
    bytes: usize,
    bytes_of_sets: BTreeMap<SetId, usize>,
}

impl Backlog {
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the bytes that the messages of one replica set have here.
    pub(super) fn bytes_of(&self, set: SetId) -> usize {
        self.bytes_of_sets.get(&set).copied().unwrap_or(0)
    }

    pub(super) fn push(&mut self, mut message: Message) {
        let bytes = MESSAGE_BYTES + payload_bytes(&mut message);
        self.bytes += bytes;
        if let Some(set) = set_of(&message) {
            *self.bytes_of_sets.entry(set).or_default() += bytes;
        }
        self.messages.push_back(message);
    }

    /// Moves the next bytes to `outgoing`, until it has about `bytes_max`. Only payloads are cut.
    pub(super) fn take(&mut self, bytes_max: usize, outgoing: &mut Outgoing) {
        while outgoing.len() < bytes_max {
            if let Some(mut piece) = self.rest.pop_front() {
                let room = bytes_max - outgoing.len();
                if piece.len() > room {
                    self.rest.push_front(piece.split_off(room));
                }
                self.count_off(piece.len());
                outgoing.push(piece);
            } else if let Some(mut message) = self.messages.pop_front() {
                outgoing.write(|out| encode_frame(&mut message, out));
                self.rest.extend(message.payloads().map(|payload| payload.bytes().clone()));
                self.rest_set = set_of(&message);
                self.count_off(MESSAGE_BYTES);
            } else {
                return;
            }
        }
    }

    fn count_off(&mut self, bytes: usize) {
        self.bytes -= bytes;
        if let Some(of_set) = self.rest_set.and_then(|set| self.bytes_of_sets.get_mut(&set)) {
            *of_set -= bytes;
        }
    }
}

fn set_of(message: &Message) -> Option<SetId> {
    if let Message::Raft(raft) = message { Some(raft.set) } else { None }
}
