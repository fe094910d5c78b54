//! The requests with which `ouzel backup restore --topic` restores a topic into a running cluster (rules K16 to K19).
//! It begins the restore, [imports](super::ImportRequest) the records, restores each group, and finishes the restore.
//! All of these requests can be repeated.

use super::table::structures;
use crate::holders::Holder;
use crate::ids::{Offset, PartitionIndex, TopicId};
use crate::share::ShareState;

structures! {
    /// Creates a topic that stays hidden from clients until its restore is finished. If the topic is already being
    /// restored from the same source, that restore continues.
    BeginRestoreRequest = "begin restore request" {
        name: String;
        /// The topic gets more if the original had more when it was deleted.
        partitions: u32;
        /// 0 stands for the default.
        replication_factor: u16;
        configs: Vec<(String, String)>;
        plan: RestorePlan;
        /// The id of the topic in the backup, if it is restored under its own name.
        original_id: Option<TopicId>;
    }

    /// What distinguishes a restore from the creation of an ordinary topic.
    RestorePlan {
        /// Identifies the backup. The broker only compares it.
        source: String;
        /// Whether records that cannot be read may be skipped.
        accepts_loss: bool;
        replaces: Option<ReplacedTopic>;
    }

    /// The existing topic that gives up its name to a restored one.
    ReplacedTopic {
        topic_id: TopicId;
        /// The name under which its records are kept.
        kept_name: String;
    }

    /// The topic that is being restored.
    BeginRestoreResponse = "begin restore response" {
        topic_id: TopicId;
        /// For each partition, the highest end offset in any earlier topic with this name, or `None` if the cluster
        /// cannot prove one (rule K18).
        deleted_ends: Vec<Option<Offset>>;
    }

    /// Sets a group's positions in a topic that is being restored, even if the group has members. A request without
    /// positions changes nothing, and only asks for the response.
    RestoreGroupRequest = "restore group request" {
        topic_id: TopicId;
        group: String;
        /// The client that had used the group last, and is charged for its memory. If unknown, the sender is.
        holder: Holder;
        /// The committed offsets of a consumer group.
        offsets: Vec<RestoredOffset>;
        /// The state of a share group.
        shares: Vec<(PartitionIndex, ShareState)>;
    }

    /// A committed offset, without the leader epoch that it had in the old topic.
    RestoredOffset {
        partition: PartitionIndex;
        offset: Offset;
        metadata: String;
    }

    /// The state of a restored group's members.
    RestoreGroupResponse = "restore group response" {
        /// Whether a member may still have a position in an earlier topic with this name, which it would use instead of
        /// the restored one (rule K19).
        has_old_assignment: bool;
    }

    /// Makes a restored topic visible. The response has no body.
    FinishRestoreRequest = "finish restore request" {
        topic_id: TopicId;
        /// Ordered by partition and offset. The last gap of each partition ends where its new records begin, and may be
        /// empty.
        gaps: Vec<OffsetGap>;
    }

    /// Offsets that a restore has skipped, because the records that they once had are gone.
    #[derive(Copy)]
    OffsetGap {
        partition: PartitionIndex;
        start: Offset;
        /// The first offset after the gap.
        end: Offset;
    }

    /// The restore that has created a topic.
    RestoreStatus {
        source: String;
        /// Whether any run of the restore was allowed to skip records.
        accepts_loss: bool;
        is_finished: bool;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::native::testing::check_golden;

    const ID: &str = "01000000000000000000000000000000";

    #[test]
    fn the_start_of_a_restore_has_its_golden_bytes() {
        let replaces = Some(ReplacedTopic { topic_id: TopicId(1), kept_name: "o".into() });
        let request = BeginRestoreRequest {
            name: "t".into(),
            partitions: 2,
            replication_factor: 3,
            configs: vec![("k".into(), "v".into())],
            plan: RestorePlan { source: "s".into(), accepts_loss: true, replaces },
            original_id: None,
        };
        let golden = format!("0100 74 02000000 0300 01000000 0100 6b 0100 76 0100 73 01 01 {ID} 0100 6f 00");
        check_golden(&request, &golden, BeginRestoreRequest::encode, BeginRestoreRequest::decode);

        let response = BeginRestoreResponse { topic_id: TopicId(1), deleted_ends: vec![Some(Offset(2)), None] };
        let golden = format!("{ID} 02000000 01 0200000000000000 00");
        check_golden(&response, &golden, BeginRestoreResponse::encode, BeginRestoreResponse::decode);
    }

    #[test]
    fn the_groups_and_the_end_of_a_restore_have_their_golden_bytes() {
        let offsets = vec![RestoredOffset { partition: PartitionIndex(2), offset: Offset(3), metadata: "m".into() }];
        let holder = Holder::named("h");
        let request =
            RestoreGroupRequest { topic_id: TopicId(1), group: "g".into(), holder, offsets, shares: Vec::new() };
        let golden = format!("{ID} 0100 67 0100 68 01000000 02000000 0300000000000000 0100 6d 00000000");
        check_golden(&request, &golden, RestoreGroupRequest::encode, RestoreGroupRequest::decode);

        let gaps = vec![OffsetGap { partition: PartitionIndex(2), start: Offset(3), end: Offset(4) }];
        let request = FinishRestoreRequest { topic_id: TopicId(1), gaps };
        let golden = format!("{ID} 01000000 02000000 0300000000000000 0400000000000000");
        check_golden(&request, &golden, FinishRestoreRequest::encode, FinishRestoreRequest::decode);
    }
}
