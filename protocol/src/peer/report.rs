//! The report of a node about itself: the bodies of the call `GetReport`. Their tables are
//! their layouts.

use super::message::SetStatus;
use crate::ids::{MetadataVersion, NodeId, PartitionId, SetId, ShardIndex};
use crate::native::DiskSpace;
use crate::native::table::{choices, structures};

structures! {
    /// A request for a [`NodeReport`].
    #[derive(Copy)]
    ReportRequest: extensible = "report request" {
        /// The version of the sender's metadata. A receiver that does not reach it soon is behind.
        version: MetadataVersion;
        /// The age up to which a successful probe of the disk or of a port is not repeated.
        probe_age_ms_max: u64;
    }

    /// The state of a node at the time of a request.
    #[derive(Default)]
    NodeReport: extensible = "node report" {
        /// The version of the node's metadata.
        version: MetadataVersion;
        disk: Option<DiskSpace>;
        /// The replica sets that the node leads.
        led: Vec<SetStatus>;
        faults: Vec<Fault>;
    }

    /// A text for people.
    Reason {
        text: String, cut TEXT_BYTES_MAX;
    }
}

choices! {
    /// A flaw that a node has found in itself.
    Fault {
        /// The metadata does not have this start of the node yet.
        1: Starting;
        2: Stopping;
        /// A shard has not reported in time.
        3: ShardSilent(shard: ShardIndex);
        /// A shard lacks the metadata of the request.
        4: MetadataBehind;
        5: DiskFull;
        /// A write has not ended in time.
        6: DiskHangs;
        /// A write or an fsync has failed.
        7: DiskFails(reason: Reason);
        /// The peer port of a shard of another node accepts no connection, or the link to that shard is down.
        8: Unreachable(peer: (NodeId, ShardIndex));
        /// A replica is out of service.
        9: ReplicaFailed(set: SetId);
        /// A replica copies its state from another one, or is no member of its set yet.
        10: ReplicaBehind(set: SetId);
        /// The node's copy of a partition has damage that is not repaired yet.
        11: Damaged(partition: PartitionId);
        /// The copies of a partition differed at their last comparison.
        12: Differs(partition: PartitionId);
        /// A setting of the node differs from that of the cluster.
        13: SettingDiffers(reason: Reason);
        /// The node was started with a list of this many nodes, and fewer have joined.
        14: NodesDue(count: u32);
        /// A certificate that the node shows to clients has expired.
        15: CertificateExpired;
    }
}

impl<T: std::fmt::Display> From<&T> for Reason {
    fn from(reason: &T) -> Self {
        Self { text: reason.to_string() }
    }
}
