//! What a crashed replica knows about the logs of the other voters, and how long it has waited for them (rule G35).

use std::collections::BTreeMap;

use ouzel_protocol::NodeId;
use ouzel_protocol::peer::LogPosition;

/// Ticks for which a crashed replica waits for the other voters.
pub(super) const WAIT_TICKS: u64 = 100;
/// Ticks between two requests for the voters' positions.
const REQUEST_TICKS: u64 = 4;

/// The state of a replica that has crashed, and may be missing entries that were acknowledged early. It outlasts the
/// wait, because voters that have restarted later are still waiting, and must not take this replica for a survivor.
#[derive(Default)]
pub(super) struct Crash {
    /// Ticks since the wait began or was last restarted. It keeps counting after the wait has timed out.
    waited_ticks: u64,
    /// The last report of each other voter.
    reports: BTreeMap<NodeId, Report>,
}

/// The end of another voter's log.
pub(super) struct Report {
    pub(super) last: LogPosition,
    /// Whether the voter has neither crashed nor lost writes, and so has every entry that was acknowledged early.
    pub(super) is_survivor: bool,
}

impl Crash {
    /// Returns whether the wait for the other voters has not timed out yet.
    pub(super) fn is_waiting(&self) -> bool {
        self.waited_ticks < WAIT_TICKS
    }

    /// Counts a tick. Returns whether it is time to ask the voters for their positions. Those requests go on after the
    /// wait has timed out.
    pub(super) fn tick(&mut self) -> bool {
        let is_request_due = self.waited_ticks.is_multiple_of(REQUEST_TICKS);
        self.waited_ticks += 1;
        is_request_due
    }

    /// Notes a voter's report, replacing its previous one. If this is that voter's first report and its log reaches
    /// beyond `own`, the wait restarts, even after it has timed out, because a voter that only just made it still needs
    /// time to win its election.
    pub(super) fn note(&mut self, from: NodeId, report: Report, own: LogPosition) {
        if report.last > own && !self.reports.contains_key(&from) {
            self.waited_ticks = 0;
        }
        self.reports.insert(from, report);
    }

    /// Returns whether a log that ends at `own` has reached that of a survivor, or those of all other voters. A voter
    /// that hasn't reported counts as not reached, and without `others` this is true.
    pub(super) fn has_caught_up(&self, own: LogPosition, others: impl Iterator<Item = NodeId>) -> bool {
        let mut has_reached_all = true;
        for voter in others {
            match self.reports.get(&voter) {
                Some(report) if report.last <= own => {
                    if report.is_survivor {
                        return true;
                    }
                }
                _ => has_reached_all = false,
            }
        }
        has_reached_all
    }
}
