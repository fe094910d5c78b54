//! The states and kinds that appear in responses. A newer cluster may add values to any of them.

use crate::open_enum::open_enums;

open_enums! {
    /// The state of a node, as seen by the node that responds.
    pub enum NodeState {
        Up = "up",
        /// The node is starting or catching up.
        Behind = "behind",
        /// The node responds, but reports a problem.
        Faulty = "faulty",
        /// The node is connected, but did not report in time.
        Silent = "silent",
        /// The node is running, but the responding node is not connected to it.
        Unreachable = "unreachable",
        Down = "down",
    }

    /// The phase of a node's process.
    pub enum NodePhase {
        Starting = "starting",
        Serving = "serving",
        Stopping = "stopping",
    }

    /// The state of a shard's log.
    pub enum ShardState {
        Online = "online",
        /// Writes are rejected until space is freed.
        DiskFull = "disk-full",
        /// A write or an fsync has failed, so the shard accepts no more writes.
        Poisoned = "poisoned",
        /// The shard did not respond.
        Silent = "silent",
    }

    /// The state of a partition. If its leader has reported, this is the state of the shard that stores it.
    pub enum PartitionState {
        Online = "online",
        DiskFull = "disk-full",
        Poisoned = "poisoned",
        /// The partition has no leader.
        Offline = "offline",
        /// The partition has a leader, but the leader did not report.
        Unknown = "unknown",
    }

    /// The health of a topic, which is that of its least healthy partition.
    pub enum TopicHealth {
        InSync = "in sync",
        OneReplica = "one replica",
        UnderReplicated = "under-replicated",
        /// The replicas of a partition contain different records.
        Differing = "differing",
        Damaged = "damaged",
        /// The topic is being restored from a backup.
        Restoring = "restoring",
        Leaderless = "leaderless",
    }

    /// The phase of a topic that is or was a mirror.
    pub enum MirrorPhase {
        /// An existing topic is being turned into a mirror.
        Adopting = "adopting",
        Following = "following",
        /// The topic is no longer a mirror, so it accepts producers.
        Promoted = "promoted",
    }

    /// The kind of problem that a mirror has.
    pub enum MirrorProblemKind {
        /// The source has different records than the mirror.
        Diverged = "diverged",
        /// The source deleted records before they were copied.
        Lost = "lost",
        Stalled = "stalled",
        /// The source no longer has the topic.
        Deleted = "deleted",
        Setting = "setting",
        Group = "group",
        Access = "access",
        Schema = "schema",
        /// The source has received records since the promotion.
        SourceGrew = "source-grew",
        /// Another topic that the copier should follow has no mirror.
        Unmirrored = "unmirrored",
    }

    /// The protocol of a listener or a connection.
    pub enum Protocol {
        Kafka = "kafka",
        Native = "native",
        Admin = "admin",
        Peer = "peer",
        Http = "http",
    }

    /// How a node treats clients that don't have TLS, credentials or a permission.
    pub enum SecurityMode {
        /// The node has no token, so it checks nothing.
        Open = "open",
        /// The node accepts such clients, and lists them.
        Permissive = "permissive",
        /// The node rejects such clients.
        Enforcing = "enforcing",
        /// The node did not report.
        Unknown = "unknown",
    }

    /// The kind of a group, using Kafka's names.
    pub enum GroupKind {
        Classic = "Classic",
        Consumer = "Consumer",
        Share = "Share",
    }

    /// The state of a group, using Kafka's names.
    pub enum GroupState {
        Empty = "Empty",
        PreparingRebalance = "PreparingRebalance",
        CompletingRebalance = "CompletingRebalance",
        Assigning = "Assigning",
        Reconciling = "Reconciling",
        Stable = "Stable",
    }

    /// The state of a transaction, using Kafka's names.
    pub enum TransactionState {
        Empty = "Empty",
        Ongoing = "Ongoing",
        PrepareCommit = "PrepareCommit",
        PrepareAbort = "PrepareAbort",
        CompleteCommit = "CompleteCommit",
        CompleteAbort = "CompleteAbort",
    }

    /// The phase of a reassignment.
    pub enum MovePhase {
        Queued = "queued",
        Copying = "copying",
        /// The partition serves no requests while it switches to its new replicas.
        Frozen = "frozen",
    }

    /// The reason for a reassignment.
    pub enum MoveCause {
        /// A client chose the nodes.
        Reassignment = "reassignment",
        /// The partition does not have its topic's replication factor.
        Factor = "factor",
        /// One of the partition's nodes is being drained or removed.
        Drain = "drain",
        /// The replicas could be spread over more racks.
        Racks = "racks",
        /// The nodes have uneven shares of the replicas or leaders.
        Balance = "balance",
        /// The nodes' disks are unevenly full.
        Disks = "disks",
        /// The shards of a node have uneven shares of its partitions.
        Cores = "cores",
    }

    /// The way in which a node is decommissioned. A request may only use the values that the node knows.
    pub enum Decommission {
        /// The node gives up its partitions, but remains a member.
        Drain = "drain",
        /// The node gives up its partitions, and then leaves the cluster.
        Removal = "removal",
    }

    /// The unit in which a table's usage is measured.
    pub enum UsageUnit {
        Bytes = "bytes",
        Entries = "entries",
    }
}

#[cfg(test)]
mod tests {
    use std::fmt::{Debug, Display};

    use schemars::JsonSchema;
    use serde::Serialize;
    use serde::de::DeserializeOwned;
    use serde_json::json;

    use super::*;
    use crate::cluster::{Node, NodeStatus, ShardStatus};

    /// Checks that an enum's known values and a new one can all be parsed, printed and serialized again.
    pub(super) fn check_enum<T>(known: &[(T, &str)], unrecognized: fn(String) -> T)
    where
        T: Debug + Display + PartialEq + Serialize + DeserializeOwned + JsonSchema,
    {
        let new = (unrecognized("brand-new".to_owned()), "brand-new");
        for (value, text) in known.iter().chain([&new]) {
            assert_eq!(&serde_json::from_value::<T>(json!(text)).expect("any string is accepted"), value);
            assert_eq!(value.to_string(), *text);
            assert_eq!(json!(value), json!(text));
        }

        let schema = T::json_schema(&mut schemars::SchemaGenerator::default());
        assert!(schema.get("enum").is_none(), "{schema:?}");
        assert_eq!(schema.get("examples"), Some(&json!(Vec::from_iter(known.iter().map(|(_, text)| *text)))));
    }

    #[test]
    fn every_enum_accepts_and_prints_a_value_from_a_newer_version() {
        check_every_enum();
    }

    /// `Node::status` is a flattened `Option`, which serde silently sets to `None` if any of its fields is invalid.
    #[test]
    fn a_node_keeps_its_status_when_its_states_are_new() {
        let status = NodeStatus { shards: vec![ShardStatus::default()], ..NodeStatus::default() };
        let mut response = json!(Node { status: Some(status), ..Node::default() });
        response["phase"] = json!("upgrading");
        response["shards"][0]["state"] = json!("read-only");

        let node: Node = serde_json::from_value(response).expect("a node");
        let status = node.status.expect("a status");
        assert_eq!(status.phase, NodePhase::Unrecognized("upgrading".to_owned()));
        assert_eq!(status.shards[0].state, ShardState::Unrecognized("read-only".to_owned()));
    }
}
