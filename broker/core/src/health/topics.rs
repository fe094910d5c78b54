//! The findings about topics.

use std::collections::{BTreeMap, BTreeSet};

use ouzel_protocol::native::{TopicHealth, TopicState};
use ouzel_protocol::peer::Fault;
use ouzel_protocol::{NodeId, PartitionId};

use super::sets::Sets;
use super::{Findings, Survey, named};
use crate::metadata::replica_count;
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
    let restoring = topics.iter().filter(|topic| topic.topic_state == TopicState::Restoring);
    if let Some(names) = named(restoring.map(|topic| &topic.name)) {
        let advice = "clients cannot use them until `ouzel backup restore` has finished; if it was \
                      interrupted, run it again, or delete the topic to give up";
        findings.warning(format!("topics being restored: {names}"), advice);
    }
    // One replica may be a choice, and a single node has no other.
    let single = topics.iter().filter(|topic| topic.with_one_replica() > 0 && survey.image.members().len() > 1);
    if let Some(names) = named(single.map(|topic| &topic.name)) {
        let advice = "each partition goes offline when its node is down, and is lost if that node's disk fails";
        findings.warning(format!("topics with one replica: {names}"), advice);
    }
    warn_of_crowded_racks(survey.image, findings);
    topics
}

/// Warns about the topics that would go offline together with a single rack. A cluster whose nodes are all in one rack
/// does not try to survive that.
fn warn_of_crowded_racks(image: &MetadataImage, findings: &mut Findings) {
    let racks: BTreeSet<_> = image.members().values().map(|member| &member.registration.rack).collect();
    if racks.len() < 2 {
        return;
    }

    let crowded: BTreeMap<_, _> =
        image.sets().filter_map(|(id, set)| Some((id, majority_rack(image, &set.nodes)?))).collect();
    let mut by_rack = BTreeMap::<&str, BTreeSet<&str>>::new();
    for (topic, _, partition) in image.partitions() {
        if let Some(rack) = partition.set.and_then(|id| crowded.get(&id)) {
            by_rack.entry(rack).or_default().insert(&topic.name);
        }
    }

    for (rack, topics) in by_rack {
        let names = named(topics).unwrap_or_default();
        let advice = "those partitions go offline if the rack fails; to survive that, spread their replicas over at \
                      least three racks";
        findings.warning(format!("rack {rack} holds a majority of the replicas of partitions in: {names}"), advice);
    }
}

/// Returns the rack that has more than half of these nodes.
fn majority_rack<'a>(image: &'a MetadataImage, nodes: &[NodeId]) -> Option<&'a str> {
    let node = nodes.iter().find(|node| image.rack_mates(**node, nodes) > nodes.len() / 2)?;
    image.members()[node].registration.rack.as_deref()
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
        let replicas = |partition: &Partition| match partition.is_pinned() {
            true => self.image.replicas_wanted(topic, partition) as u16,
            false => replica_count(topic.replication_factor),
        };
        TopicHealth {
            name: topic.name.clone(),
            topic_id: topic.topic_id,
            topic_state: topic.state(),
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
