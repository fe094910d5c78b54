//! The promise of an early acknowledgement (rules G33 and G34): every later leader has the entry, unless a majority of
//! the voters crashed while they had it only in memory. An orderly stop is no excuse.

use std::collections::{BTreeMap, BTreeSet};

use ouzel_broker_core::replica::Replica;
use ouzel_protocol::peer::Payload;

use super::node::Disk;

/// The proposals whose fate is still open, by term and index.
#[derive(Default)]
pub(super) struct EarlyAcks(BTreeMap<(u64, u64), Proposal>);

struct Proposal {
    body: Payload,
    /// The nodes that have lost the entry in a crash. That can happen before it is acknowledged, too.
    lost_by: BTreeSet<usize>,
    /// The size of a majority, once the entry is acknowledged early.
    majority: Option<usize>,
}

impl EarlyAcks {
    pub(super) fn note_proposed(&mut self, term: u64, index: u64, body: Payload) {
        self.0.insert((term, index), Proposal { body, lost_by: BTreeSet::new(), majority: None });
    }

    /// Acknowledges the entries that a leader's voters have received, as the broker does. Returns how many are new.
    pub(super) fn acknowledge(&mut self, leader: &Replica) -> u64 {
        let term = leader.term();
        self.0.retain(|(proposed_in, index), _| *proposed_in != term || *index > leader.applied());

        let majority = leader.members().voters.len() / 2 + 1;
        let received = self.0.range_mut((term, 0)..=(term, leader.received()));
        received.filter_map(|(_, proposal)| proposal.majority.replace(majority).is_none().then_some(1)).sum()
    }

    /// Notes that a node whose log reached `last` is left with `disk`.
    pub(super) fn note_crash(&mut self, node: usize, last: u64, disk: &Disk) {
        for ((_, index), proposal) in self.0.iter_mut().filter(|((_, index), _)| *index <= last) {
            if disk.set.entries.get(index).is_none_or(|(_, entry)| entry.body != proposal.body) {
                proposal.lost_by.insert(node);
            }
        }
    }

    /// Checks the proposals before `term`, whose leader has applied all entries that have survived. Returns how many
    /// were lost because a majority crashed.
    pub(super) fn check_before(&mut self, term: u64, applied: &BTreeMap<u64, Payload>) -> u64 {
        let mut lost_count = 0;
        for ((_, index), proposal) in self.0.extract_if(..(term, 0), |_, _| true) {
            let Some(majority) = proposal.majority.filter(|_| applied.get(&index) != Some(&proposal.body)) else {
                continue;
            };
            let crashed = proposal.lost_by;
            assert!(
                crashed.len() >= majority,
                "entry {index} was acknowledged early and lost, although only {crashed:?} crashed"
            );
            lost_count += 1;
        }
        lost_count
    }
}
