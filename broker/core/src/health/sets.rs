//! The leader and the replicas of each replica set, as the reports prove them.

use std::collections::{BTreeMap, BTreeSet};

use ouzel_protocol::peer::{Fault, SetStatus};
use ouzel_protocol::{NodeId, SetId};

use super::{Findings, Survey, named};

const LEADERLESS_ADVICE: &str = "start the nodes that are down; if they are permanently lost or too many have damaged \
                                 disks, check their logs and see docs/guides/disaster-recovery.md for how to use \
                                 `ouzel cluster rescue`";
const METADATA_ADVICE: &str = "start the nodes that are down; if a majority is permanently lost or all journals are \
                               damaged, see docs/guides/disaster-recovery.md for how to use `ouzel cluster recover`";

/// All replica sets of a cluster.
pub(super) struct Sets(BTreeMap<SetId, SetHealth>);

/// One replica set.
pub(super) struct SetHealth {
    pub(super) has_leader: bool,
    /// The voters that its leader, or the voter itself, reports as behind.
    behind: BTreeSet<NodeId>,
    /// Whether every voter has reported, keeps up and can write.
    pub(super) is_replicated: bool,
}

impl Sets {
    pub(super) fn of(survey: Survey<'_>) -> Self {
        let mut claims = BTreeMap::<SetId, &SetStatus>::new();
        for status in survey.reports.values().flat_map(|report| &report.led) {
            // A deposed leader may not know of its successor yet.
            let newest = claims.entry(status.set).or_insert(status);
            *newest = if status.term > newest.term { status } else { newest };
        }
        let mut copying = BTreeSet::new();
        let mut writing = BTreeSet::new();
        for (node, report) in survey.reports {
            copying.extend(report.faults.iter().filter_map(|fault| match fault {
                Fault::ReplicaBehind(set) | Fault::ReplicaFailed(set) => Some((*set, *node)),
                _ => None,
            }));
            let of_disk = |fault: &Fault| matches!(fault, Fault::DiskFull | Fault::DiskHangs | Fault::DiskFails(_));
            writing.extend((!report.faults.iter().any(of_disk)).then_some(*node));
        }
        let health = |(id, _)| {
            let voters = survey.image.plan(id).voters.into_iter().map(|voter| voter.node());
            // A silent leader may still serve. Its silence is a problem of its own.
            let of_silent =
                || survey.heard.get(&id).filter(|news| news.leader.is_some_and(|node| survey.is_silent(node)));
            let status = claims.get(&id).copied().or_else(of_silent);
            let is_behind = |node: &NodeId| {
                copying.contains(&(id, *node)) || status.is_some_and(|status| !status.in_sync.contains(node))
            };
            let behind: BTreeSet<_> = voters.clone().filter(is_behind).collect();
            let is_replicated = behind.is_empty() && voters.into_iter().all(|node| writing.contains(&node));
            (id, SetHealth { has_leader: status.is_some(), behind, is_replicated })
        };
        Self(survey.image.sets().map(health).collect())
    }

    pub(super) fn get(&self, set: SetId) -> &SetHealth {
        self.0.get(&set).expect("the metadata has the set of each partition")
    }

    /// Counts the sets in which a node is behind.
    pub(super) fn behind_count(&self, node: NodeId) -> usize {
        self.0.values().filter(|set| set.behind.contains(&node)).count()
    }

    /// Finds the sets without a leader. They may have no partitions yet.
    pub(super) fn judge(&self, findings: &mut Findings) {
        let leaderless = || self.0.iter().filter(|(_, set)| !set.has_leader).map(|(id, _)| *id);
        if leaderless().any(|id| id == SetId::METADATA) {
            findings.problem("there is no metadata leader, so topics cannot be changed".to_owned(), METADATA_ADVICE);
        }
        if let Some(sets) = named(leaderless().filter(|id| *id != SetId::METADATA).map(|id| id.0)) {
            findings.problem(format!("replica sets without a leader: {sets}"), LEADERLESS_ADVICE);
        }
    }
}
