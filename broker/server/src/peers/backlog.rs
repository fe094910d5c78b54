//! Queues the messages that are waiting to be sent on one connection. They can be sent in pieces of any size, and their
//! payloads are never copied.
//!
//! Each replica set has its own queue and gets an equal share of the bandwidth, so that an offset commit does not wait
//! for megabytes of a busy topic. The algorithm is self-clocked fair queueing (Golestani, 1994): messages are sent in
//! the order of the position that their last byte has in their own queue, and an empty queue starts at the position of
//! the last message that was sent.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use ouzel_protocol::SetId;
use ouzel_protocol::peer::{Message, encode_frame};
use ouzel_runtime::Outgoing;

use crate::peers::lane::payload_bytes;

/// The bytes that a message counts for, without its payloads.
const MESSAGE_BYTES: usize = 128;
/// The shares of the queue without a set. It has the copies of a catch-up, which must be faster than the producers.
const COPY_SHARE_COUNT: usize = 4;

/// The name of a queue. One queue takes all messages that name no replica set.
pub(super) type QueueId = Option<SetId>;

#[derive(Default)]
pub(super) struct Backlog {
    /// The messages, by their end in their queue.
    messages: BTreeMap<(u64, QueueId), Message>,
    queues: BTreeMap<QueueId, Queue>,
    /// The key of the last message that has begun to leave.
    leaving: (u64, QueueId),
    /// The remaining payloads of that message.
    rest: VecDeque<Bytes>,
    bytes: usize,
}

#[derive(Default)]
struct Queue {
    bytes: usize,
    /// The position behind its last message.
    end: u64,
}

impl Backlog {
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the bytes that the messages of one replica set have here.
    pub(super) fn bytes_of(&self, set: SetId) -> usize {
        self.queues.get(&Some(set)).map_or(0, |queue| queue.bytes)
    }

    /// Adds a message. Messages of one queue keep their order.
    pub(super) fn push(&mut self, id: QueueId, mut message: Message) {
        let bytes = MESSAGE_BYTES + payload_bytes(&mut message);
        let queue = self.queues.entry(id).or_default();
        queue.end = queue.end.max(self.leaving.0) + id.map_or(bytes / COPY_SHARE_COUNT, |_| bytes) as u64;
        queue.bytes += bytes;
        self.bytes += bytes;
        self.messages.insert((queue.end, id), message);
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
            } else if let Some((key, mut message)) = self.messages.pop_first() {
                outgoing.write(|out| encode_frame(&mut message, out));
                self.rest.extend(message.payloads().map(|payload| payload.bytes().clone()));
                self.leaving = key;
                self.count_off(MESSAGE_BYTES);
            } else {
                return;
            }
        }
    }

    fn count_off(&mut self, bytes: usize) {
        self.bytes -= bytes;
        self.queues.get_mut(&self.leaving.1).expect("a queue stays").bytes -= bytes;
    }
}

#[cfg(test)]
mod tests {
    use ouzel_protocol::peer::{Destination, Hop, Payload, Request};

    use super::*;

    const KIB: usize = 1024;

    fn push(backlog: &mut Backlog, set: SetId, bytes: usize) {
        let request = Request {
            id: 0,
            call: 1,
            destination: Destination::Shard(ouzel_protocol::ShardIndex(0)),
            hop: Hop::Direct,
            body: Payload::new(vec![0; bytes]),
        };
        backlog.push(Some(set), Message::Request(request));
    }

    #[test]
    fn copies_outrun_the_entries_of_a_busy_set() {
        let mut backlog = Backlog::default();
        for queue in [Some(SetId(1)), None].repeat(100) {
            let request = Request {
                id: 0,
                call: 1,
                destination: Destination::Shard(ouzel_protocol::ShardIndex(0)),
                hop: Hop::Direct,
                body: Payload::new(vec![0; 10 * KIB]),
            };
            backlog.push(queue, Message::Request(request));
        }
        backlog.take(1_000 * KIB, &mut Outgoing::new());
        assert!(backlog.bytes_of(SetId(1)) > 750 * KIB);
    }

    #[test]
    fn a_quiet_set_waits_for_one_message_of_the_busy_ones_which_share_the_rest() {
        let [large, small, quiet] = [1, 2, 3].map(SetId);
        let mut backlog = Backlog::default();
        (0..10).for_each(|_| push(&mut backlog, large, 100 * KIB));
        (0..100).for_each(|_| push(&mut backlog, small, 10 * KIB));
        backlog.take(950 * KIB, &mut Outgoing::new());
        assert!(backlog.bytes_of(large).abs_diff(backlog.bytes_of(small)) <= 110 * KIB);

        push(&mut backlog, quiet, 100);
        backlog.take(111 * KIB, &mut Outgoing::new());
        assert_eq!(backlog.bytes_of(quiet), 0);
        backlog.take(usize::MAX, &mut Outgoing::new());
        assert_eq!([backlog.bytes(), backlog.bytes_of(large), backlog.bytes_of(small)], [0; 3]);
    }
}
