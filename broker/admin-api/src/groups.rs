//! Groups, their lag, jobs and settings, and resets of their offsets.

use std::collections::BTreeMap;

use ouzel_protocol::{AssignedTopic, MemberDescription};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::missing::Missing;
use crate::states::{GroupKind, GroupState};
use crate::topics::ResourceSetting;

/// The groups in the whole cluster.
#[derive(Debug, Default, Deserialize, Serialize, JsonSchema)]
pub struct GroupSummaries {
    pub groups: Vec<GroupSummary>,
    #[serde(default)]
    pub left_out: usize,
    pub missing: Option<Missing>,
    /// Whether every group is listed.
    pub complete: bool,
}

/// A summary of a group. The lag is null unless all end offsets are known.
#[derive(Clone, Debug, Default, Deserialize, Serialize, JsonSchema)]
pub struct GroupSummary {
    pub group: String,
    pub kind: GroupKind,
    pub protocol_type: String,
    pub state: GroupState,
    pub members: usize,
    pub topics: Vec<String>,
    pub topics_left_out: usize,
    pub lag: Option<u64>,
    /// The age of the oldest unread batch.
    pub lag_seconds: Option<f64>,
    /// Partitions whose end offset is unknown.
    #[serde(default)]
    pub unknown_partitions: u64,
    /// Partitions that `lag_seconds` does not cover. If there are any, it is a lower bound.
    #[serde(default)]
    pub untimed_partitions: u64,
    /// Assigned partitions without a committed offset. The lag does not cover them.
    #[serde(default)]
    pub uncommitted_partitions: u64,
    /// Null unless this is a share group.
    pub jobs: Option<Jobs>,
    /// The rate at which a share group finished jobs in its latest sample. Omitted if it is unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub finished_per_s: Option<f64>,
    /// A share group's dead-letter topic. Omitted if it has none, or if the user may not see the group's settings.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dead_letter_topic: Option<String>,
}

/// The job counts of a share group, each null if it is unknown. The group's lag is `waiting` plus `locked`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
pub struct Jobs {
    /// Unfinished jobs that are waiting for a worker.
    pub waiting: Option<u64>,
    /// Jobs currently held by a worker.
    pub locked: Option<u64>,
    /// Unfinished jobs with a failed delivery.
    pub retried: Option<u64>,
    /// Jobs waiting for an earlier job with the same key.
    pub key_blocked: Option<u64>,
    /// Jobs that were rejected or have used up their deliveries, since the last reset.
    pub dead: Option<u64>,
    /// Jobs that were deleted before they had finished, since the last reset.
    pub expired: Option<u64>,
}

/// A group's lag over the last hour, oldest sample first. Samples are closer together in a node's first minute.
#[derive(Debug, Serialize, JsonSchema)]
pub struct LagHistory {
    pub every_ms: u64,
    pub samples: Vec<LagSample>,
}

/// The lag at one point in time, or null if it was unknown.
#[derive(Clone, Debug, Default, Serialize, JsonSchema)]
pub struct LagSample {
    pub at_ms: u64,
    pub lag: Option<u64>,
    pub lag_seconds: Option<f64>,
    /// Omitted unless this is a share group.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub jobs: Option<Box<JobSample>>,
}

/// A share group's job counts at one point in time, each null if it was unknown.
#[derive(Clone, Copy, Debug, Serialize, JsonSchema)]
pub struct JobSample {
    pub waiting: Option<u64>,
    pub locked: Option<u64>,
    pub dead: Option<u64>,
    /// The jobs that finished per second since the previous sample, derived from the end offsets and the other counts.
    pub finished_per_s: Option<f64>,
}

/// A group with its members and offsets.
#[derive(Debug, Serialize, JsonSchema)]
pub struct Group {
    pub group: String,
    pub kind: GroupKind,
    pub state: GroupState,
    pub protocol_type: String,
    pub assignor: String,
    pub epoch: Option<i32>,
    pub assignment_epoch: Option<i32>,
    pub members: Vec<GroupMember>,
    pub members_left_out: usize,
    pub offsets: Vec<GroupOffset>,
    /// Null unless this is a share group.
    pub jobs: Option<Jobs>,
    pub missing: Option<Missing>,
    pub left_out: usize,
}

/// A member of a group.
#[derive(Debug, Serialize, JsonSchema)]
pub struct GroupMember {
    pub member: String,
    pub instance: Option<String>,
    pub client: String,
    pub host: String,
    pub epoch: Option<i32>,
    pub topics: Vec<String>,
    pub pattern: Option<String>,
    pub assignment: Vec<Assignment>,
    pub target: Vec<Assignment>,
}

impl From<&MemberDescription> for GroupMember {
    fn from(member: &MemberDescription) -> Self {
        let assigned = |topic: &AssignedTopic| Assignment {
            topic: topic.name.clone(),
            partitions: topic.partitions.iter().map(|partition| partition.0).collect(),
        };
        Self {
            member: member.member_id.clone(),
            instance: member.instance_id.clone(),
            client: member.client_id.clone(),
            host: member.host.clone(),
            epoch: member.epoch.map(|epoch| epoch.0),
            topics: member.topics.clone(),
            pattern: member.pattern.clone(),
            assignment: member.assignment.iter().map(assigned).collect(),
            target: member.target.iter().map(assigned).collect(),
        }
    }
}

/// The partitions of one topic that are assigned to a member.
#[derive(Debug, Serialize, JsonSchema)]
pub struct Assignment {
    pub topic: String,
    pub partitions: Vec<u32>,
}

/// A group's position in one partition.
#[derive(Debug, Serialize, JsonSchema)]
pub struct GroupOffset {
    pub topic: String,
    pub partition: u32,
    /// In a share group, the first unfinished offset.
    pub committed_offset: Option<u64>,
    pub end_offset: Option<u64>,
    pub lag: Option<u64>,
    /// The age of the first unread batch.
    pub lag_seconds: Option<f64>,
    pub member: Option<String>,
}

/// The settings of a group.
#[derive(Debug, Serialize, JsonSchema)]
pub struct GroupSettings {
    pub group: String,
    pub settings: Vec<ResourceSetting>,
}

/// A request to change a group's settings. A null value resets a setting to its default.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct GroupChange {
    pub configs: BTreeMap<String, Option<String>>,
}

/// The result of changing a group's settings.
#[derive(Debug, Serialize, JsonSchema)]
pub struct GroupChanged {
    pub group: String,
    pub changed: bool,
    pub partial_failure: String,
    pub warnings: Option<BTreeMap<String, String>>,
}

/// A request to reset a group's offsets.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Reset {
    /// The topic, or null for all topics in which the group has offsets.
    pub topic: Option<String>,
    /// One partition of `topic`, or null for all.
    pub partition: Option<u32>,
    /// The target, which is clamped to each partition's range of offsets.
    pub to: ResetTarget,
    pub dry_run: bool,
}

/// The target of a reset. A timestamp is in milliseconds since 1970, and a shift is relative to the committed offset.
#[derive(Clone, Copy, Debug, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum ResetTarget {
    Earliest,
    Latest,
    Offset(u64),
    Timestamp(u64),
    Shift(i64),
}

/// The result of an offset reset, or of its dry run.
#[derive(Debug, Serialize, JsonSchema)]
pub struct MovedOffsets {
    pub group: String,
    pub dry_run: bool,
    pub offsets: Vec<MovedOffset>,
    pub left_out: usize,
}

/// The committed offset of one partition before and after a reset.
#[derive(Debug, Serialize, JsonSchema)]
pub struct MovedOffset {
    pub topic: String,
    pub partition: u32,
    pub from: Option<u64>,
    pub to: u64,
}

/// A request to move a queue's dead letters back to its topics.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Redrive {
    /// The maximum number of dead letters to move. One request never moves more than 1,000, which is also the default.
    pub count: Option<u64>,
    /// The topics that jobs may be written to. The default is the topic with the group's name.
    #[serde(default)]
    pub topics: Vec<String>,
    /// The topic that the letters may be read from, which must be the group's dead-letter topic. The default is
    /// `dlq.GROUP`.
    pub dead_letter_topic: Option<String>,
    pub dry_run: bool,
}

/// The result of a redrive, or of its dry run.
#[derive(Debug, Serialize, JsonSchema)]
pub struct Redriven {
    pub group: String,
    pub dead_letter_topic: String,
    /// The topics that the redrive was allowed to write to.
    pub topics: Vec<String>,
    pub dry_run: bool,
    pub moved: u64,
    /// The letters that remain in the dead-letter topic.
    pub left: u64,
    pub stuck: Vec<StuckLetter>,
}

/// A dead letter that cannot be moved, and so blocks the later ones in its partition.
#[derive(Debug, Serialize, JsonSchema)]
pub struct StuckLetter {
    pub partition: u32,
    pub offset: u64,
    pub reason: String,
}

/// The result of deleting a group.
#[derive(Debug, Serialize, JsonSchema)]
pub struct GroupDeleted {
    pub group: String,
    pub deleted: bool,
}
