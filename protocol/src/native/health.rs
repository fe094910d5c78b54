//! Health: a cluster's problems and warnings, and the state of each node and topic.

use super::field::Field;
use super::reader::Reader;
use super::table::structures;
use crate::ids::{NodeId, TopicId};
use crate::kafka::DecodeError;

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
        topic_state: TopicState;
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

/// The state of a topic as a whole, regardless of the health of its partitions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum TopicState {
    /// Clients can use the topic as usual.
    Active,
    /// The topic is being restored from a backup, and is hidden from clients until that finishes.
    Restoring,
    /// The topic follows a topic in another cluster, so clients can read it but not write to it.
    Mirror,
    /// A state that was added in a later version, with its number on the wire.
    Unknown(u8),
}

/// One byte. Every value is legal, because a newer broker may have more states.
impl Field for TopicState {
    const BYTES_MIN: usize = 1;

    fn read(reader: &mut Reader<'_>, what: &'static str) -> Result<Self, DecodeError> {
        Ok(match reader.read::<u8>(what)? {
            0 => Self::Active,
            1 => Self::Restoring,
            2 => Self::Mirror,
            number => Self::Unknown(number),
        })
    }

    fn write(&self, out: &mut Vec<u8>) {
        out.push(match *self {
            Self::Active => 0,
            Self::Restoring => 1,
            Self::Mirror => 2,
            Self::Unknown(number) => number,
        });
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
    /// `one replica` or `in sync`. A topic in a state that this version does not know is `unknown`, unless one of its
    /// partitions has a problem.
    pub fn state(&self) -> &'static str {
        let states = [
            (self.leaderless, "leaderless"),
            (u32::from(self.topic_state == TopicState::Restoring), "restoring"),
            (self.damaged, "damaged"),
            (self.differing, "differing"),
            (self.under_replicated, "under-replicated"),
            (u32::from(matches!(self.topic_state, TopicState::Unknown(_))), "unknown"),
            (self.with_one_replica(), "one replica"),
        ];
        states.into_iter().find(|(count, _)| *count > 0).map_or("in sync", |(_, state)| state)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::native::testing::{check_golden, check_golden_field};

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
                topic_state: TopicState::Restoring,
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

    #[test]
    fn a_topic_state_from_a_later_version_is_unknown_and_hides_no_problem() {
        check_golden_field(&TopicState::Active, "00");
        check_golden_field(&TopicState::Restoring, "01");
        check_golden_field(&TopicState::Mirror, "02");
        check_golden_field(&TopicState::Unknown(255), "ff");

        let topic = TopicHealth {
            name: "t".into(),
            topic_id: TopicId(4),
            topic_state: TopicState::Unknown(7),
            replicas: 3,
            partitions: 1,
            leaderless: 0,
            damaged: 0,
            differing: 0,
            under_replicated: 0,
        };
        let golden = "0100 74 04000000000000000000000000000000 07 0300 01000000 00000000 00000000 00000000 00000000";
        check_golden_field(&topic, golden);
        assert_eq!(topic.state(), "unknown");
        assert_eq!(TopicHealth { under_replicated: 1, ..topic }.state(), "under-replicated");
    }
}
