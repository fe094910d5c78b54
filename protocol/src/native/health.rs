//! Health: a cluster's problems and warnings, and the state of each node and topic.

use super::table::structures;
use crate::ids::{NodeId, TopicId};

structures! {
    /// A request for the [`Health`] of the cluster.
    HealthRequest = "health request" {
        /// Whether every node probes its disk and the ports of its peers now. Otherwise it may rely on probes of the
        /// last minute.
        is_thorough: bool;
    }

    /// The health of a cluster, from the reports of all its nodes.
    Health = "health response" {
        /// One line for people. It has the words "all replicas are in sync" exactly if the cluster is healthy.
        summary: String, cut TEXT_BYTES_MAX;
        /// The reasons why the cluster is not healthy.
        problems: Vec<Finding>;
        /// Risks that do not make the cluster unhealthy.
        warnings: Vec<Finding>;
        /// All nodes, by id.
        nodes: Vec<NodeHealth>;
        /// All topics, by name.
        topics: Vec<TopicHealth>;
    }

    /// A problem or a warning, for people.
    Finding {
        what: String, cut TEXT_BYTES_MAX;
        /// The consequence, or the next step.
        advice: String, cut TEXT_BYTES_MAX;
    }

    /// The health of one node.
    NodeHealth, list NODES_MAX {
        node: NodeId;
        /// `up`, `behind`, `faulty`, `silent`, `unreachable` or `down`.
        state: String, cut TEXT_BYTES_MAX;
        /// `None` if the node has not reported it.
        disk: Option<DiskSpace>;
    }

    /// The file system of a node's data directory.
    #[derive(Copy)]
    DiskSpace {
        free_bytes: u64;
        total_bytes: u64;
    }

    /// The health of one topic. The last four fields count its partitions, and a partition may be in several of them.
    TopicHealth, list TOPICS_MAX {
        name: String;
        topic_id: TopicId;
        /// Whether the topic is being restored, and is therefore hidden from clients.
        is_restoring: bool;
        /// The copies of each partition.
        replicas: u16;
        partitions: u32;
        leaderless: u32;
        /// Partitions with a copy whose damage is not repaired yet.
        damaged: u32;
        /// Partitions whose copies differed at their last comparison.
        differing: u32;
        /// Partitions with a replica that is down, behind, unable to write, or not made yet.
        under_replicated: u32;
    }
}

impl Health {
    /// Returns whether the cluster has no problem.
    pub fn is_healthy(&self) -> bool {
        self.problems.is_empty()
    }

    /// Returns the sum of a count over all topics.
    pub fn total(&self, count: impl Fn(&TopicHealth) -> u32) -> u64 {
        self.topics.iter().map(|topic| u64::from(count(topic))).sum()
    }
}

impl TopicHealth {
    /// Returns the number of partitions that have no second copy.
    pub fn with_one_replica(&self) -> u32 {
        if self.replicas == 1 { self.partitions } else { 0 }
    }

    /// Returns the worst state of a partition: `leaderless`, `restoring`, `damaged`, `differing`, `under-replicated`,
    /// `one replica` or `in sync`.
    pub fn state(&self) -> &'static str {
        let states = [
            (self.leaderless, "leaderless"),
            (self.is_restoring.into(), "restoring"),
            (self.damaged, "damaged"),
            (self.differing, "differing"),
            (self.under_replicated, "under-replicated"),
            (self.with_one_replica(), "one replica"),
        ];
        states.into_iter().find(|(count, _)| *count > 0).map_or("in sync", |(_, state)| state)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::native::testing::check_golden;

    #[test]
    fn health_has_its_golden_bytes() {
        check_golden(&HealthRequest { is_thorough: true }, "01", HealthRequest::encode, HealthRequest::decode);
        let disk = Some(DiskSpace { free_bytes: 2, total_bytes: 3 });
        let health = Health {
            summary: "v".into(),
            problems: vec![Finding { what: "w".into(), advice: "a".into() }],
            warnings: Vec::new(),
            nodes: vec![NodeHealth { node: NodeId(1), state: "up".into(), disk }],
            topics: vec![TopicHealth {
                name: "t".into(),
                topic_id: TopicId(4),
                is_restoring: true,
                replicas: 5,
                partitions: 6,
                leaderless: 7,
                damaged: 8,
                differing: 9,
                under_replicated: 10,
            }],
        };
        let golden = "0100 76 01000000 0100 77 0100 61 00000000
            01000000 01000000 0200 7570 01 0200000000000000 0300000000000000
            01000000 0100 74 04000000000000000000000000000000 01 0500 06000000 07000000 08000000 09000000 0a000000";
        check_golden(&health, golden, Health::encode, Health::decode);
    }
}
