//! Tells followers about commits sooner if they are serving consumers. A follower normally learns of a commit with the
//! next entry or heartbeat, which would delay the last records of a burst by up to 100 ms.

use std::cell::Cell;

use ouzel_protocol::NodeId;
use ouzel_protocol::peer::Message;

use crate::replication::local::LocalReplica;

/// Time between two messages of a follower, and the time for which its leader remembers one.
const REMINDER_MS: u64 = 1_000;
const MEMORY_MS: u64 = 5_000;

/// A replica's knowledge of the readers at followers.
#[derive(Default)]
pub(super) struct Readers {
    /// The leader that this follower has told last, and the time of the next reminder.
    told: Cell<Option<(NodeId, u64)>>,
    /// The time until which this leader sends each commit at once.
    until_ms: Cell<Option<u64>>,
}

impl LocalReplica {
    /// Notes that a consumer reads at this follower, and tells `leader` from time to time.
    pub(crate) fn note_reader(&self, leader: NodeId) {
        let now_ms = self.now_ms();
        if self.readers.told.get().is_none_or(|(told, due_ms)| told != leader || now_ms >= due_ms) {
            self.readers.told.set(Some((leader, now_ms + REMINDER_MS)));
            self.links.borrow().get(&leader).into_iter().for_each(|link| link.send(Message::Readers(self.config.set)));
        }
    }

    /// Notes that a consumer reads at a follower of this replica.
    pub(crate) fn hear_of_readers(&self) {
        if self.readers.until_ms.replace(Some(self.now_ms() + MEMORY_MS)).is_none() {
            self.event(|replica| replica.set_followers_read(true));
        }
    }

    /// Returns to lazy commits once no follower has had a reader for a while.
    pub(super) fn forget_old_readers(&self) {
        if self.readers.until_ms.get().is_some_and(|until_ms| until_ms <= self.now_ms()) {
            self.readers.until_ms.set(None);
            self.event(|replica| replica.set_followers_read(false));
        }
    }
}
