//! The requests with which `ouzel mirror` keeps a topic at the same offsets as a topic in another cluster. The records
//! themselves arrive through [imports](super::ImportManyRequest). All of these requests can be repeated, and only a
//! broker with [`FEATURE_MIRRORS`](super::FEATURE_MIRRORS) knows them.

use super::restore::RestoredOffset;
use super::table::{choices, structures};
use crate::ids::{PartitionIndex, TopicId};

/// The most topics in one [`MirrorChange`] or [`MirrorGroupRequest`].
pub const MIRROR_TOPIC_COUNT_MAX: usize = 1000;

choices! {
    /// The stage that a mirror has reached. The topic is a mirror until it is promoted.
    #[derive(Copy)]
    MirrorPhase {
        /// An existing topic has become a mirror, and the copier has yet to take over its groups.
        0: Adopting;
        1: Following;
        2: Promoted;
    }

    /// The kind of a problem that a copier has found.
    #[derive(Copy, PartialOrd, Ord, Hash)]
    MirrorProblemKind {
        /// The source has another history than the mirror.
        0: Diverged;
        /// The source deleted records before they were copied.
        1: Lost;
        /// A partition cannot be copied at the moment.
        2: Stalled;
        /// The source no longer has the topic.
        3: Deleted;
        /// A topic setting could not be copied.
        4: Setting;
        /// A group's positions could not be copied.
        5: Group;
        /// An ACL, a quota or a user is missing.
        6: Access;
        /// A schema is missing, or its id means something else here.
        7: Schema;
        /// The source received records after the promotion.
        8: SourceGrew;
        /// Another topic that the copier should follow has no mirror.
        9: Unmirrored;
    }

    /// The result of copying a group's positions.
    #[derive(Copy)]
    MirrorGroupOutcome {
        0: Copied;
        /// The group has members in this cluster.
        1: HasMembers;
        /// Someone other than the copier has committed an offset in one of the topics.
        2: HasOwnOffsets;
        /// One of the topics is not a mirror, or has another group epoch.
        3: Fenced;
    }
}

structures! {
    /// The topic that a mirror follows.
    MirrorSource {
        cluster_id: String;
        /// 0 if the source has no topic ids.
        topic_id: TopicId;
    }

    /// The state of a topic that is a mirror, or was one.
    MirrorState {
        source: MirrorSource;
        phase: MirrorPhase;
        /// Rises to fence copiers, whose requests for groups must name the current value.
        group_epoch: u32;
        /// 0 until the topic is promoted, and then a number that identifies this promotion.
        promotion: u64;
        /// The source's `promotion` when this topic was last adopted, or 0.
        adopted_promotion: u64;
    }

    /// A problem that a copier has found.
    MirrorProblem {
        kind: MirrorProblemKind;
        partition: Option<PartitionIndex>;
        text: String, cut MIRROR_PROBLEM_BYTES_MAX;
    }

    /// A copier's latest view of a mirror.
    #[derive(Default)]
    MirrorReport {
        /// Set by the broker. 0 if no copier has reported yet.
        reported_ms: i64;
        /// The last time at which the mirror had everything that the source had, or 0.
        synced_ms: i64;
        /// The lag in offsets, summed over all partitions.
        lag: u64;
        problems: Vec<MirrorProblem>;
    }

    /// A topic that is a mirror, or was one.
    MirrorDescription, list TOPICS_MAX {
        name: String;
        topic_id: TopicId;
        partitions: u32;
        state: MirrorState;
        report: MirrorReport;
    }

    /// The mirrors and promoted topics that the user may describe. The request has no body.
    DescribeMirrorsResponse = "describe mirrors response" {
        mirrors: Vec<MirrorDescription>;
    }

    /// Creates or changes mirrors. The response has no body.
    AlterMirrorsRequest = "alter mirrors request" {
        change: MirrorChange;
    }

    /// Copies a group's positions in some mirrors.
    MirrorGroupRequest = "mirror group request" {
        group: String;
        is_share_group: bool;
        /// Whether the group's existing offsets in these topics become the copier's first. Only while adopting.
        takes_over: bool;
        topics: Vec<MirroredTopic>;
    }

    /// A group's positions in one mirror. For a share group, these are the start offsets.
    MirroredTopic {
        topic_id: TopicId;
        group_epoch: u32;
        offsets: Vec<RestoredOffset>;
    }

    /// The result of a [`MirrorGroupRequest`].
    MirrorGroupResponse = "mirror group response" {
        outcome: MirrorGroupOutcome;
    }
}

/// A change to mirrors. A list has at most [`MIRROR_TOPIC_COUNT_MAX`] entries.
#[derive(Debug, Clone, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names of the fields suffice")]
pub enum MirrorChange {
    /// Creates a mirror with the default replication factor.
    Create { name: String, partitions: u32, source: MirrorSource },
    /// Turns an ordinary or promoted topic into a mirror. Each `promotion` of the source can be adopted only once.
    Adopt { topic_id: TopicId, source: MirrorSource, promotion: u64 },
    /// Ends an adoption, once the copier has taken over the groups.
    FinishAdoption { topic_id: TopicId },
    /// Replaces the reports of these topics, but keeps their [lasting](MirrorProblemKind::is_lasting) problems.
    Report { reports: Vec<(TopicId, MirrorReport)> },
    /// Raises the group epochs, so that requests that are already on their way change no more offsets.
    FenceGroups { topic_ids: Vec<TopicId> },
    /// Makes all of these topics writable, or none of them.
    Promote { topic_ids: Vec<TopicId> },
}

choices! {
    impl MirrorChange {
        1: Create { name, partitions, source };
        2: Adopt { topic_id, source, promotion };
        3: FinishAdoption { topic_id };
        4: Report { reports };
        5: FenceGroups { topic_ids };
        6: Promote { topic_ids };
    }
}

impl MirrorChange {
    /// Returns the number of topics that the change names.
    pub fn topic_count(&self) -> usize {
        match self {
            Self::Create { .. } | Self::Adopt { .. } | Self::FinishAdoption { .. } => 1,
            Self::Report { reports } => reports.len(),
            Self::FenceGroups { topic_ids } | Self::Promote { topic_ids } => topic_ids.len(),
        }
    }
}

impl MirrorProblemKind {
    /// Returns the name that people and scripts see.
    pub fn name(self) -> &'static str {
        match self {
            Self::Diverged => "diverged",
            Self::Lost => "lost",
            Self::Stalled => "stalled",
            Self::Deleted => "deleted",
            Self::Setting => "setting",
            Self::Group => "group",
            Self::Access => "access",
            Self::Schema => "schema",
            Self::SourceGrew => "source-grew",
            Self::Unmirrored => "unmirrored",
        }
    }

    /// Returns whether the broker remembers such a problem until the promotion, because a restarted copier might not
    /// notice it again.
    pub fn is_lasting(self) -> bool {
        matches!(self, Self::Diverged | Self::Lost)
    }

    /// Returns whether such a problem prevents a planned promotion.
    pub fn blocks_promotion(self) -> bool {
        matches!(self, Self::Diverged | Self::Stalled | Self::Deleted | Self::Setting | Self::Schema | Self::Unmirrored)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::Offset;
    use crate::native::limits::MIRROR_PROBLEM_BYTES_MAX;
    use crate::native::testing::{check_golden, check_golden_field, decode, encode};

    const ID: &str = "01000000000000000000000000000000";
    const REPORT: &str = "0200000000000000 0300000000000000 0400000000000000 01000000 01 01 05000000 0100 70";

    fn source() -> MirrorSource {
        MirrorSource { cluster_id: "c".into(), topic_id: TopicId(1) }
    }

    fn problem(text: &str) -> MirrorProblem {
        MirrorProblem { kind: MirrorProblemKind::Lost, partition: Some(PartitionIndex(5)), text: text.into() }
    }

    fn report() -> MirrorReport {
        MirrorReport { reported_ms: 2, synced_ms: 3, lag: 4, problems: vec![problem("p")] }
    }

    #[test]
    fn the_description_of_a_mirror_has_its_golden_bytes() {
        let phase = MirrorPhase::Promoted;
        let state = MirrorState { source: source(), phase, group_epoch: 7, promotion: 8, adopted_promotion: 9 };
        let mirror =
            MirrorDescription { name: "t".into(), topic_id: TopicId(1), partitions: 6, state, report: report() };
        let golden = format!(
            "01000000 0100 74 {ID} 06000000 0100 63 {ID} 02 07000000 0800000000000000 0900000000000000 {REPORT}"
        );
        let response = DescribeMirrorsResponse { mirrors: vec![mirror] };
        check_golden(&response, &golden, DescribeMirrorsResponse::encode, DescribeMirrorsResponse::decode);
    }

    #[test]
    fn each_change_has_its_golden_bytes() {
        let topic_id = TopicId(1);
        let create = MirrorChange::Create { name: "t".into(), partitions: 2, source: source() };
        let adopt = MirrorChange::Adopt { topic_id, source: source(), promotion: 3 };
        for (change, golden) in [
            (create, format!("01 0100 74 02000000 0100 63 {ID}")),
            (adopt, format!("02 {ID} 0100 63 {ID} 0300000000000000")),
            (MirrorChange::FinishAdoption { topic_id }, format!("03 {ID}")),
            (MirrorChange::Report { reports: vec![(topic_id, report())] }, format!("04 01000000 {ID} {REPORT}")),
            (MirrorChange::FenceGroups { topic_ids: vec![topic_id] }, format!("05 01000000 {ID}")),
            (MirrorChange::Promote { topic_ids: vec![topic_id] }, format!("06 01000000 {ID}")),
        ] {
            let request = AlterMirrorsRequest { change };
            check_golden(&request, &golden, AlterMirrorsRequest::encode, AlterMirrorsRequest::decode);
        }
    }

    #[test]
    fn the_positions_of_a_group_have_their_golden_bytes() {
        let offsets = vec![RestoredOffset { partition: PartitionIndex(3), offset: Offset(4), metadata: "m".into() }];
        let topics = vec![MirroredTopic { topic_id: TopicId(1), group_epoch: 2, offsets }];
        let request = MirrorGroupRequest { group: "g".into(), is_share_group: false, takes_over: true, topics };
        let golden = format!("0100 67 00 01 01000000 {ID} 02000000 01000000 03000000 0400000000000000 0100 6d");
        check_golden(&request, &golden, MirrorGroupRequest::encode, MirrorGroupRequest::decode);
        check_golden_field(&MirrorGroupResponse { outcome: MirrorGroupOutcome::Fenced }, "03");
    }

    #[test]
    fn the_text_of_a_problem_is_cut_when_it_is_sent() {
        let sent = encode(&problem(&"é".repeat(MIRROR_PROBLEM_BYTES_MAX)));
        assert_eq!(decode(&sent), Ok(problem(&"é".repeat(MIRROR_PROBLEM_BYTES_MAX / 2))));
    }
}
