//! The wait after a crash, in a set that acknowledges early (rule G35).
//!
//! A crash can take entries from a replica that were already acknowledged early. If a majority crashed, Raft would let
//! those replicas elect each other, and their leader would overwrite the entries on a voter that still has them. So a
//! crashed replica asks the other voters where their logs end. It counts as crashed until its own log has reached that
//! of one *survivor*, which has every such entry, or the logs of all voters. Until then it does not campaign, and only
//! votes for survivors.
//!
//! The wait has a time limit, because the missing voter may never return, and the level `replicated` allows this loss.
//! That is why it shares no state with `recovery.rs`, which protects committed entries and must never give up.

use ouzel_protocol::ReplicaId;
use ouzel_protocol::mutation::Mutation;
use ouzel_protocol::peer::{LogPosition, RaftKind, RaftMessage};

use super::crash::{Crash, Report, WAIT_TICKS};
use super::promises::EarlyAckLoss;
use super::{Replica, TICK_MS};

/// Time for which a crashed replica waits for the other voters.
pub const CRASH_WAIT_MS: u64 = WAIT_TICKS * TICK_MS;

impl Replica {
    /// Returns whether this replica has crashed, and is holding elections back in case a voter has more entries.
    pub fn is_waiting_after_crash(&self) -> bool {
        self.crash.as_ref().is_some_and(Crash::is_waiting) && !Mutation::NoWaitAfterCrash.is_active()
    }

    /// Counts a tick of the wait, and periodically asks the other voters where their logs end. It goes on asking for as
    /// long as this replica counts as crashed, even after the wait has timed out.
    pub(super) fn tick_crash_wait(&mut self) {
        let Some(crash) = &mut self.crash else { return };
        let is_request_due = crash.tick();
        if is_request_due {
            for voter in self.other_current_voters().collect::<Vec<_>>() {
                self.send_position(RaftKind::PositionRequest, voter, 0);
            }
        }
    }

    /// Handles a position request or response, both of which say where the sender's log ends. Every replica responds to
    /// a request, but only a crashed one records the sender's position, which may restart its wait.
    pub(super) fn handle_position(&mut self, message: &RaftMessage) {
        if message.kind == RaftKind::PositionRequest {
            self.send_position(RaftKind::PositionResponse, message.from, 0);
        }

        let own = self.last_position();
        let last = LogPosition { term: message.log_term, index: message.index };
        // A replica that is recovering, or has a new data directory, may have lost entries without a crash.
        let is_survivor =
            !message.has_crashed && !message.is_recovering && self.members().voters.contains(&message.from);
        if let Some(crash) = &mut self.crash {
            crash.note(message.from.node(), Report { last, is_survivor }, own);
        }
    }

    /// Stops counting this replica as crashed once no voter can have more early acknowledged entries, or once it leads.
    /// If it leads without having caught up, this records a possible loss for the caller to log.
    pub(super) fn end_crash_if_caught_up(&mut self) {
        let Some(crash) = &self.crash else { return };
        if crash.has_caught_up(self.last_position(), self.other_current_voters().map(ReplicaId::node)) {
            self.crash = None;
        } else if self.leadership.is_some() {
            self.crash = None;
            self.promises.loss = Some(EarlyAckLoss::ElectedAfterTimeout);
        }
    }

    /// Returns the other voters according to this replica's own log, because the metadata may be out of date.
    fn other_current_voters(&self) -> impl Iterator<Item = ReplicaId> {
        self.members().voters.iter().copied().filter(|voter| voter.node() != self.config.id.node())
    }
}
