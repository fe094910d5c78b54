//! The findings about topics.

use std::collections::BTreeSet;

use ouzel_protocol::native::TopicHealth;
use ouzel_protocol::peer::Fault;
use ouzel_protocol::{NodeId, PartitionId};

use super::sets::Sets;
use super::{Findings, Survey, named};
use crate::{MetadataImage, Partition, Topic};

/// A state of partitions that is a problem.
pub(super) struct State {
    pub(super) word: &'static str,
    pub(super) count: fn(&TopicHealth) -> u32,
    advice: &'static str,
}

pub(super) const STATES: [State; 4] = [
    State {
        word: "under-replicated",
        count: |topic| topic.under_replicated,
        advice: "a replica is down, lagging, unable to write or not created yet; do not stop another node",
    },
    State {
        word: "leaderless",
        count: |topic| topic.leaderless,
        advice: "they are offline for reads and writes; fix the problems above, or run `ouzel cluster rescue` with the \
                 ids of any permanently lost nodes",
    },
    State {
        word: "damaged",
        count: |topic| topic.damaged,
        advice: "a replica is repaired automatically if another node has an intact copy; otherwise a warning tells you \
             what to do",
    },
    State {
        word: "differing",
        count: |topic| topic.differing,
        advice: "run `ouzel cluster verify` to see how the replicas differ",
    },
];

/// Returns the health of each topic, in the order of the names.
pub(super) fn judge(survey: Survey<'_>, sets: &Sets, findings: &mut Findings) -> Vec<TopicHealth> {
    let facts = Facts::of(survey, sets);
    let mut topics: Vec<_> = survey.image.topics().map(|topic| facts.topic(topic)).collect();
    topics.sort_unstable_by(|a, b| a.name.cmp(&b.name));
    for State { word, count, advice } in STATES {
        let affected = topics.iter().filter(|topic| count(topic) > 0);
        let described = affected.map(|topic| format!("{} ({} of {})", topic.name, count(topic), topic.partitions));
        if let Some(names) = named(described) {
            findings.problem(format!("{word} partitions: {names}"), advice);
        }
    }
    // One replica may be a choice, and a single node has no other.
    let single = topics.iter().filter(|topic| topic.with_one_replica() > 0 && survey.image.members().len() > 1);
    if let Some(names) = named(single.map(|topic| &topic.name)) {
        let advice = "each partition goes offline when its node is down, and is lost if that node's disk fails";
        findings.warning(format!("topics with one replica: {names}"), advice);
    }
    topics
}

/// The facts that decide on the state of a partition.
struct Facts<'a> {
    image: &'a MetadataImage,
    sets: &'a Sets,
    /// The nodes that serve their partitions without replicas.
    serving: BTreeSet<NodeId>,
    damaged: BTreeSet<PartitionId>,
    differing: BTreeSet<PartitionId>,
}

impl<'a> Facts<'a> {
    fn of(survey: Survey<'a>, sets: &'a Sets) -> Self {
        let serves = |node: &NodeId| {
            survey.reports.get(node).map_or(survey.is_silent(*node), |report| !report.faults.contains(&Fault::Starting))
        };
        let serving = survey.nodes().into_iter().filter(serves).collect();
        let mut facts =
            Self { image: survey.image, sets, serving, damaged: BTreeSet::new(), differing: BTreeSet::new() };
        for fault in survey.reports.values().flat_map(|report| &report.faults) {
            match fault {
                Fault::Damaged(partition) => _ = facts.damaged.insert(*partition),
                Fault::Differs(partition) => _ = facts.differing.insert(*partition),
                _ => {}
            }
        }
        facts
    }

    fn topic(&self, topic: &Topic) -> TopicHealth {
        let count =
            |holds: &dyn Fn(&Partition) -> bool| topic.partitions.iter().filter(|one| holds(one)).count() as u32;
        // A reassignment can give one partition fewer replicas than its topic has. The weakest one counts.
        let replicas = |partition: &Partition| match partition.is_pinned {
            true => self.image.replicas_wanted(topic, partition) as u16,
            false => topic.replication_factor,
        };
        TopicHealth {
            name: topic.name.clone(),
            topic_id: topic.topic_id,
            replicas: topic.partitions.iter().map(replicas).min().unwrap_or(topic.replication_factor),
            partitions: topic.partitions.len() as u32,
            leaderless: count(&|partition| !self.has_leader(partition)),
            damaged: count(&|partition| self.damaged.contains(&partition.partition_id)),
            differing: count(&|partition| self.differing.contains(&partition.partition_id)),
            under_replicated: count(&|partition| self.lacks_replicas(topic, partition)),
        }
    }

    fn lacks_replicas(&self, topic: &Topic, partition: &Partition) -> bool {
        // A single node cannot have more replicas.
        let can_grow = !self.image.members().is_empty();
        let has_too_few = self.image.replicas(partition).len() < self.image.replicas_wanted(topic, partition);
        (can_grow && has_too_few) || partition.set.is_some_and(|set| !self.sets.get(set).is_replicated)
    }

    fn has_leader(&self, partition: &Partition) -> bool {
        match partition.set {
            Some(set) => self.sets.get(set).has_leader,
            None => partition.leader.is_some_and(|node| self.serving.contains(&node)),
        }
    }
}
