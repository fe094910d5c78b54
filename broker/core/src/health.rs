//! The verdict on a cluster, as a pure function of the metadata and of the reports of its nodes. The command line, the
//! console and the metrics all show its result.
//!
//! The cluster is healthy only on evidence: every node has responded to this survey without a fault, and every replica
//! set has a leader that reports all replicas as in sync. Earlier news can describe a problem, but never remove one.

mod moves;
mod nodes;
mod sets;
#[cfg(test)]
mod tests;
mod topics;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;

use ouzel_protocol::native::{Finding, Health};
use ouzel_protocol::peer::{Fault, MoveEstimate, NodeReport, SetStatus};
use ouzel_protocol::{NodeId, SetId};

use crate::MetadataImage;
use crate::tables::TableUsage;
use sets::Sets;

/// Most items that one finding names.
const NAMED_COUNT_MAX: usize = 10;

/// The facts that one node has gathered for a verdict.
#[derive(Clone, Copy, Debug)]
pub struct Survey<'a> {
    /// The node that has asked.
    pub node: NodeId,
    /// The metadata of that node.
    pub image: &'a MetadataImage,
    /// The other nodes to which that node has a link.
    pub linked: &'a BTreeSet<NodeId>,
    /// The last news of each replica set, of any age.
    pub heard: &'a BTreeMap<SetId, SetStatus>,
    /// The responses to this survey, including that of the node that has asked.
    pub reports: &'a BTreeMap<NodeId, NodeReport>,
    /// The warnings of those nodes about their tables, their waits and their files.
    pub node_warnings: &'a [Finding],
    /// The progress of the moves, if the leader of the metadata has reported it.
    pub estimate: Option<&'a MoveEstimate>,
}

/// The findings so far, the most important first.
#[derive(Default)]
struct Findings {
    problems: Vec<Finding>,
    warnings: Vec<Finding>,
}

/// Returns the health of a cluster, or of a single node.
pub fn judge(survey: Survey<'_>) -> Health {
    let mut findings = Findings::default();
    let sets = Sets::of(survey);
    let nodes = nodes::judge(survey, &sets, &mut findings);
    let topics = topics::judge(survey, &sets, &mut findings);
    sets.judge(&mut findings);
    moves::judge(survey, &mut findings);
    findings.warnings.extend_from_slice(survey.node_warnings);
    findings.warnings.extend(TableUsage::of_metadata(survey.image).iter().filter_map(|usage| usage.warning(None)));
    let Findings { problems, warnings } = findings;
    let health = Health { summary: String::new(), problems, warnings, nodes, topics };
    Health { summary: verdict(survey, &health), ..health }
}

/// Returns the first line of a status. Scripts look for the words "all replicas are in sync".
fn verdict(survey: Survey<'_>, health: &Health) -> String {
    let up = health.nodes.iter().filter(|node| survey.reports.contains_key(&node.node)).count();
    let nodes = match (up, health.nodes.len()) {
        (1, 1) => "the only node is up".to_owned(),
        (up, all) => format!("{up} of {all} nodes are up"),
    };
    let Some(first) = health.problems.first() else { return format!("{nodes}, and all replicas are in sync") };
    let counts = topics::STATES.iter().map(|state| (health.total(state.count), state.word));
    let counts: Vec<_> =
        counts.filter(|(count, _)| *count > 0).map(|(count, word)| format!("{count} {word}")).collect();
    if counts.is_empty() {
        format!("unhealthy: {nodes}; {}", first.what)
    } else {
        format!("unhealthy: {nodes}; partitions: {}", counts.join(", "))
    }
}

impl<'a> Survey<'a> {
    /// Returns all nodes. A single node is no member of a cluster.
    fn nodes(self) -> BTreeSet<NodeId> {
        self.image.members().keys().copied().chain([self.node]).collect()
    }

    /// Returns the faults that a node has reported.
    fn faults(self, node: NodeId) -> &'a [Fault] {
        self.reports.get(&node).map_or(&[], |report| &report.faults)
    }

    /// Returns whether a node seems to run, but has not reported in time.
    fn is_silent(self, node: NodeId) -> bool {
        !self.reports.contains_key(&node) && (node == self.node || self.linked.contains(&node))
    }
}

impl Findings {
    fn problem(&mut self, what: String, advice: &str) {
        self.problems.push(Finding { what, advice: advice.to_owned() });
    }

    fn warning(&mut self, what: String, advice: &str) {
        self.warnings.push(Finding { what, advice: advice.to_owned() });
    }
}

/// Returns the first items with commas between them, and the number of the others. Returns `None` without items.
fn named(items: impl IntoIterator<Item = impl Display>) -> Option<String> {
    let mut items = items.into_iter();
    let first: Vec<_> = items.by_ref().take(NAMED_COUNT_MAX).map(|item| item.to_string()).collect();
    match items.count() {
        _ if first.is_empty() => None,
        0 => Some(first.join(", ")),
        more => Some(format!("{} and {more} more", first.join(", "))),
    }
}
