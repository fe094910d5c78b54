//! Tells followers about commits sooner if they are serving consumers. A follower normally learns of a commit with the
//! next entry or heartbeat, which would delay the last records of a burst by up to 100 ms.

use std::cell::Cell;

use ouzel_protocol::NodeId;
use ouzel_protocol::peer::Message;

use crate::replication::local::LocalReplica;

/// How often a follower reminds its leader that it has readers.
const REMINDER_MS: u64 = 1_000;
/// How long the leader keeps broadcasting commits after the last reminder.
const EXPIRY_MS: u64 = 5_000;

/// What a replica knows about consumers that read from followers.
#[derive(Default)]
pub(super) struct Readers {
    /// The last reminder that this replica sent as a follower.
    last_reminder: Cell<Option<Reminder>>,
    /// The time until which this replica, as the leader, broadcasts each commit immediately.
    until_ms: Cell<Option<u64>>,
}

/// A message that told `leader` that this follower has readers.
#[derive(Clone, Copy)]
struct Reminder {
    leader: NodeId,
    sent_ms: u64,
}

impl LocalReplica {
    /// Notes that a consumer is reading from this follower, and tells `leader` unless we have done so recently.
    pub(crate) fn note_reader(&self, leader: NodeId) {
        let now_ms = self.now_ms();
        if let Some(last) = self.readers.last_reminder.get()
            && last.leader == leader
            && now_ms < last.sent_ms + REMINDER_MS
        {
            return;
        }

        self.readers.last_reminder.set(Some(Reminder { leader, sent_ms: now_ms }));
        if let Some(link) = self.links.borrow().get(&leader) {
            link.send(Message::Readers(self.config.set));
        }
    }

    /// Handles a follower's reminder that it has readers, by broadcasting commits for a while.
    pub(crate) fn hear_of_readers(&self) {
        self.readers.until_ms.set(Some(self.now_ms() + EXPIRY_MS));
        // Every reminder sets this again, because a replica forgets it when it starts over.
        self.event(|replica| replica.set_followers_read(true));
    }

    /// Returns to lazy commits once no follower has had a reader for a while.
    pub(super) fn forget_old_readers(&self) {
        if self.readers.until_ms.get().is_some_and(|until_ms| until_ms <= self.now_ms()) {
            self.readers.until_ms.set(None);
            self.event(|replica| replica.set_followers_read(false));
        }
    }
}
