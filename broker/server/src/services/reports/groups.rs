//! Copies groups and their committed offsets out of a shard's coordinators. The copies feed this node's `/metrics`, and
//! `lag.rs` and `queues.rs` sum them up for the cluster.

use std::rc::Rc;
use std::sync::Arc;

use ouzel_broker_core::MetadataImage;
use ouzel_groups::{Group, GroupCoordinator, GroupId, GroupKind, GroupListing, TopicName};
use ouzel_protocol::holders::Holdings;
use ouzel_protocol::peer::Caller;
use ouzel_protocol::{GroupDescription, Offset, PartitionIndex};

use super::reporter::Reporter;
use super::share_progress::ShareProgress;
use crate::limits;
use crate::peers::call::{Queue, ShardCall};
use crate::peers::reports::{Lag, LogQuery, PartitionLog};
use crate::services::coordinators::CoordinatorError;
use crate::services::groups::{CoordinatorRef, described, offsets_topic};
use crate::shard::leader_wait::LeaderWait;

/// Asks a shard for its groups and their committed offsets, up to these limits.
pub(crate) struct GetGroupsSnapshot {
    pub(crate) count_max: usize,
    pub(crate) offset_count_max: usize,
}

impl ShardCall for GetGroupsSnapshot {
    type Output = GroupsSnapshot;
    const QUEUE: Queue = Queue::Requests;
}

/// Asks the shard that coordinates a group for its details. The result is `None` if the group does not exist.
pub(crate) struct GetGroupDetail {
    pub(crate) group_id: String,
}

impl ShardCall for GetGroupDetail {
    type Output = Result<Option<Box<GroupDetail>>, CoordinatorError>;
    const QUEUE: Queue = Queue::Requests;
}

/// A group's committed offset in one partition. For a share group, this is the first unfinished offset.
#[derive(Clone, Debug)]
#[expect(missing_docs, reason = "the names of the fields suffice")]
pub struct PartitionCommit {
    pub topic: TopicName,
    pub partition: PartitionIndex,
    pub offset: Offset,
    pub share: Option<ShareProgress>,
}

impl PartitionCommit {
    /// Returns the topic and the partition.
    pub fn at(&self) -> (&str, PartitionIndex) {
        (self.topic.as_str(), self.partition)
    }

    /// Returns the query for the partition's log. It does not ask for the lag in time, which may need the disk.
    pub fn log_query(&self, image: &MetadataImage) -> LogQuery {
        LogQuery::named(image, self.topic.as_str(), self.partition, None)
    }

    /// Returns how far this offset is behind the end of the log.
    pub fn lag(&self, log: Option<&PartitionLog>) -> Lag {
        let Some(log) = log else { return Lag::UNKNOWN };
        Lag {
            known_count: 1,
            unknown_count: 0,
            untimed_count: log.lag_ms.is_none().into(),
            uncommitted_count: 0,
            known_records: match &self.share {
                Some(share) => share.lag(&(log.log_start..log.high_watermark)),
                None => log.high_watermark.0.saturating_sub(self.offset.0),
            },
            known_ms_max: log.lag_ms.unwrap_or(0),
        }
    }
}

/// The summary of one group.
#[derive(Clone, Debug)]
#[expect(missing_docs, reason = "the names of the fields suffice")]
pub struct GroupSnapshot {
    pub group_id: String,
    pub kind: &'static str,
    pub protocol_type: String,
    pub state: &'static str,
    pub members: usize,
    /// Whether this is a share group that has no room to track all of its partitions.
    pub is_missing_partitions: bool,
    pub offsets_left_out: usize,
    pub committed: Vec<PartitionCommit>,
}

/// The groups of one shard.
#[derive(Clone, Debug, Default)]
pub struct GroupsSnapshot {
    /// The groups that fit within the limits.
    pub groups: Vec<GroupSnapshot>,
    /// The number of all groups, including those left out of `groups`.
    pub group_count: usize,
    /// Committed offsets of `groups` that are left out.
    pub offsets_left_out: usize,
    /// Coordinators that have not read their log yet, or cannot read it.
    pub unread_count: usize,
    /// The partitions of `__consumer_offsets` whose coordinators could be read.
    pub coordinators: Vec<PartitionIndex>,
}

/// Describes a group, using the metadata, with up to this many entries of each kind. Also returns the number of entries
/// left out.
type DescribeGroup = Box<dyn FnOnce(&MetadataImage, usize) -> (GroupDescription, usize) + Send>;

/// The details of one group.
pub struct GroupDetail {
    /// Describes the group. The work grows with the group, so the caller does it on its own thread.
    pub describe: DescribeGroup,
    /// The first committed offsets, by topic and partition.
    pub committed: Vec<PartitionCommit>,
    /// The number of all committed offsets.
    pub committed_count: usize,
}

impl Reporter {
    pub(super) async fn groups_snapshot(self: Rc<Self>, call: GetGroupsSnapshot, _: Caller) -> GroupsSnapshot {
        self.select_groups(|_| true, call.count_max, call.offset_count_max).await
    }

    /// Describes one group. Loads its coordinator if no request has done that yet.
    pub(super) async fn group_detail(
        self: Rc<Self>,
        call: GetGroupDetail,
        _: Caller,
    ) -> Result<Option<Box<GroupDetail>>, CoordinatorError> {
        if offsets_topic(&self.state).is_none() {
            return Ok(None);
        }

        let group_id = call.group_id.clone();
        let image = self.state.topics.image();
        let look =
            async move |coordinator: CoordinatorRef| coordinator.look(|groups| detail(&image, groups, &group_id));
        self.groups.at_coordinator(LeaderWait::begin(&self.state), &call.group_id, look).await.flatten()
    }

    /// Returns the wanted groups and their offsets. If there are more than the limits allow, the holders with the most
    /// are cut first, so that one user cannot push the groups of all others out of the report.
    pub(super) async fn select_groups(
        &self,
        is_wanted: fn(&Group) -> bool,
        count_max: usize,
        offset_count_max: usize,
    ) -> GroupsSnapshot {
        let mut found = GroupsSnapshot::default();
        let mut group_counts = Holdings::default();
        let mut offset_counts = Holdings::default();
        for coordinator in self.groups.existing() {
            let counted = coordinator.look(|groups| {
                found.coordinators.push(coordinator.partition().partition);
                found.group_count += groups.group_count();
                groups.group_counts().iter().for_each(|(holder, count)| group_counts.add(holder, count));
                let positions = groups.offset_counts().iter().chain(groups.share_partition_counts().iter());
                positions.for_each(|(holder, count)| offset_counts.add(holder, count));
            });
            found.unread_count += usize::from(counted.is_err());
            self.state.shard.yield_now().await;
        }

        let mut selection = GroupSelection {
            image: self.state.topics.image(),
            is_wanted,
            groups_left: group_counts.cut_to(count_max as u64),
            spare_count: (offset_count_max as u64).saturating_sub(offset_counts.total()),
            offsets_left: offset_counts.cut_to(offset_count_max as u64),
        };
        for coordinator in self.groups.existing() {
            let mut last = None;
            loop {
                let page = coordinator.look(|groups| found.add_page(groups, last, &mut selection));
                self.state.shard.yield_now().await;
                // A coordinator may have disappeared meanwhile.
                let Ok(Some(end)) = page else { break };
                last = Some(end);
            }
        }
        found
    }
}

/// The groups and offsets that a snapshot can still take.
struct GroupSelection {
    image: Arc<MetadataImage>,
    is_wanted: fn(&Group) -> bool,
    groups_left: Holdings,
    offsets_left: Holdings,
    /// The room for partitions that share groups have not started yet, which no holder has been charged for.
    spare_count: u64,
}

impl GroupsSnapshot {
    /// Adds the next page of groups after `last`, skipping those whose holders have used up their share. Returns the
    /// last group of the page, unless another page could not add anything.
    fn add_page(
        &mut self,
        groups: &GroupCoordinator,
        last: Option<GroupId>,
        selection: &mut GroupSelection,
    ) -> Option<GroupId> {
        let GroupSelection { image, is_wanted, groups_left, offsets_left, spare_count } = selection;
        let mut end = None;
        for (listing, group) in groups.groups_after(last).take(limits::ADMIN_SLICE_COUNT) {
            if is_wanted(group) && groups_left.take(group.holder(), 1) > 0 {
                let stored_count = stored_position_count(group);
                let unstarted_count =
                    (position_count(image, group).saturating_sub(stored_count) as u64).min(*spare_count);
                *spare_count -= unstarted_count;
                let offset_count = offsets_left.take(group.holder(), stored_count as u64) + unstarted_count;
                self.add_group(image, group, &listing, offset_count as usize);
            }
            end = Some(listing.group_id);
        }

        let can_add_more = groups_left.iter().any(|(holder, _)| groups.group_counts().of(holder) > 0);
        if can_add_more { end } else { None }
    }

    /// Adds one group, with its first `offset_count` offsets.
    fn add_group(&mut self, image: &MetadataImage, group: &Group, listing: &GroupListing, offset_count: usize) {
        let committed = committed(image, group, offset_count);
        let offsets_left_out = position_count(image, group) - offset_count;
        self.offsets_left_out += offsets_left_out;
        self.groups.push(GroupSnapshot {
            group_id: listing.group_id.to_string(),
            kind: listing.kind,
            state: listing.state,
            protocol_type: listing.protocol_type.to_string(),
            members: match group.kind() {
                GroupKind::Classic(group) => group.member_count(),
                GroupKind::Consumer(group) => group.member_count(),
                GroupKind::Share(group) => group.member_count(),
            },
            is_missing_partitions: matches!(group.kind(), GroupKind::Share(group) if group.lacks_partitions()),
            offsets_left_out,
            committed,
        });
    }
}

/// Returns the number of a group's committed offsets, or of its share partitions.
fn position_count(image: &MetadataImage, group: &Group) -> usize {
    match group.kind() {
        GroupKind::Share(group) => group.positions(image).count(),
        GroupKind::Classic(_) | GroupKind::Consumer(_) => group.offsets().count(),
    }
}

/// Returns the number of those that the coordinator stores.
fn stored_position_count(group: &Group) -> usize {
    match group.kind() {
        GroupKind::Share(group) => group.partition_count(),
        GroupKind::Classic(_) | GroupKind::Consumer(_) => group.offsets().count(),
    }
}

/// Returns a group's first offsets. Leaves out negative commits, which have no position and therefore no lag.
fn committed(image: &MetadataImage, group: &Group, count_max: usize) -> Vec<PartitionCommit> {
    if let GroupKind::Share(group) = group.kind() {
        let starts = group.partitions(image).take(count_max).filter_map(|(at, stored)| {
            Some(PartitionCommit {
                topic: TopicName::from(&*image.topic(at.topic_id)?.name),
                partition: at.partition,
                offset: stored.start_offset(),
                share: Some(ShareProgress::Stored(stored)),
            })
        });
        return starts.collect();
    }

    let commits = group.offsets().iter().take(count_max);
    commits
        .filter_map(|(topic, partition, commit)| {
            Some(PartitionCommit { topic: topic.clone(), partition, offset: commit.position()?, share: None })
        })
        .collect()
}

fn detail(image: &MetadataImage, groups: &GroupCoordinator, group_id: &str) -> Option<Box<GroupDetail>> {
    let describe = Box::new(described(groups, group_id)?);
    let group = groups.group(group_id)?;
    let left_out = position_count(image, group).saturating_sub(limits::ADMIN_ROW_COUNT_MAX);
    let committed = committed(image, group, limits::ADMIN_ROW_COUNT_MAX);
    Some(Box::new(GroupDetail { describe, committed_count: committed.len() + left_out, committed }))
}
