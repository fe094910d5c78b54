//! Copies the committed offsets of the source's groups.
//!
//! A group must never be ahead of its input or its output. So we read its offsets first and the high watermarks second,
//! and only commit the offsets once the mirrors have reached these watermarks.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use futures_util::{StreamExt, TryStreamExt, stream};
use ouzel_client::{Admin, ClientError};
use ouzel_migration::error::settled;
use ouzel_migration::groups::{Listing, coordinator, list};
use ouzel_migration::side::{Side, offset};
use ouzel_migration::topics::Place;
use ouzel_protocol::kafka::{
    ApiKey, DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsResponse, DescribeShareOffsetsGroup,
    OffsetFetchRequest, OffsetFetchResponse,
};
use ouzel_protocol::native::{
    MirrorDescription, MirrorGroupOutcome, MirrorGroupRequest, MirrorPhase, MirrorProblemKind, MirroredTopic,
    RestoredOffset,
};
use ouzel_protocol::{Offset, PartitionIndex};
use ouzel_toolkit::kafka::RunError;

use crate::catalog::{Bound, Catalog};
use crate::copier::Copier;
use crate::endpoint::{CONCURRENCY, Endpoint};
use crate::error::MirrorError;
use crate::selection::Selection;
use crate::topics;

/// How long an open transaction may hold up all groups. Kafka aborts one after 15 minutes at the latest, unless it hangs.
const TRANSACTION_WAIT_MAX: Duration = Duration::from_secs(20 * 60);
/// How long a partition may hold up all groups before the status says so.
const WAIT_REPORTED: Duration = Duration::from_secs(20);
/// The groups that a problem names.
const NAMED_GROUP_COUNT_MAX: usize = 3;

/// The groups of the source at one moment.
#[derive(Debug)]
pub(crate) struct GroupSnapshot {
    /// The mirrors from before the offsets were read. The broker refuses the offsets if a promotion has begun since.
    pub(crate) mirrors: BTreeMap<String, MirrorDescription>,
    /// The groups that have offsets in these mirrors.
    pub(crate) groups: BTreeMap<String, SourceGroup>,
    /// The groups whose offsets cannot be read, each with the reason.
    pub(crate) unreadable: Vec<String>,
    pub(crate) watermarks: BTreeMap<Place, Offset>,
    taken_at: Instant,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct SourceGroup {
    pub(crate) has_members: bool,
    is_share_group: bool,
    /// Each offset with its metadata, which Kafka Streams uses.
    pub(crate) offsets: BTreeMap<Place, (Offset, String)>,
}

/// Why a group's offsets were not copied.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Omission {
    /// The group already runs here, which is how consumers move before their producers.
    HasMembers,
    HasOwnOffsets,
    /// It reads a partition that has stopped.
    HeldBack,
    Fenced,
    Refused(String),
}

impl GroupSnapshot {
    pub(crate) async fn take(copier: &Copier) -> Result<GroupSnapshot, MirrorError> {
        let source = &copier.source;
        let following =
            topics::mirrors(copier).await?.into_iter().filter(|one| one.state.phase == MirrorPhase::Following);
        let mirrors = BTreeMap::from_iter(following.map(|mirror| (mirror.name.clone(), mirror)));

        let mut groups = BTreeMap::new();
        let mut unreadable = Vec::new();
        for (name, group) in read_groups(source, &copier.selection).await? {
            match group {
                Err(reason) => {
                    unreadable.push(format!("cannot read the offsets of group {name} on the source: {reason}"))
                }
                Ok(mut group) => {
                    group.offsets.retain(|(topic, _), _| mirrors.contains_key(topic));
                    groups.extend((!group.offsets.is_empty()).then_some((name, group)));
                }
            }
        }

        let watermarks = Catalog::read(source, &copier.selection).await?.offsets(source, Bound::HighWatermark).await;
        Ok(GroupSnapshot { mirrors, groups, unreadable, watermarks, taken_at: Instant::now() })
    }

    /// Returns whether every partition has reached its watermark, apart from those that never will.
    pub(crate) fn is_covered(&self, copier: &Copier) -> bool {
        // A new topic may hold a group's output, so we wait until the copier has had the chance to find it.
        let knows_all_topics = copier.topics_seen_at.get().is_some_and(|seen_at| seen_at > self.taken_at);
        let is_overdue = self.taken_at.elapsed() > TRANSACTION_WAIT_MAX;
        self.watermarks.iter().all(|(place, watermark)| match copier.partition(place) {
            Some(partition) => {
                partition.has_reached(*watermark)
                    || partition.is_stopped()
                    || is_overdue && partition.is_at_stable_end.get()
            }
            None => knows_all_topics || copier.is_promoted(&place.0),
        })
    }

    /// Returns whether the source has been truncated below a watermark, which the mirror may then never reach.
    pub(crate) async fn is_outdated(&self, copier: &Copier) -> bool {
        let ends = copier.source_catalog().offsets(&copier.source, Bound::HighWatermark).await;
        ends.iter().any(|(place, end)| self.watermarks.get(place).is_some_and(|watermark| watermark > end))
    }

    /// Reports a partition that has kept the snapshot from being covered for a while.
    pub(crate) fn report_wait(&self, copier: &Copier) {
        let partitions = self.watermarks.iter().filter_map(|(place, end)| Some((copier.partition(place)?, *end)));
        let mut behind = partitions.filter(|(partition, end)| !partition.has_reached(*end) && !partition.is_stopped());
        if let Some((partition, _)) = behind.next()
            && self.taken_at.elapsed() >= WAIT_REPORTED
        {
            let (topic, index) = &partition.place;
            let event = if partition.is_at_stable_end.get() { "ends its open transaction" } else { "has caught up" };
            report_pause(copier, &format!("until topic {topic} partition {index} {event}"));
        }
    }

    /// Returns the groups that have a copied offset here which the source no longer has, each with one such partition.
    /// It may have expired, or somebody may have deleted it to make the group start over.
    pub(crate) async fn deleted_offsets(&self, copier: &Copier) -> Result<Vec<(String, Place)>, MirrorError> {
        let mut deleted = Vec::new();
        for (name, ours) in read_groups(&copier.target, &copier.selection).await? {
            let Ok(mut ours) = ours else { continue };
            let theirs = self.groups.get(&name);
            ours.offsets.retain(|place, _| {
                self.mirrors.contains_key(&place.0) && !theirs.is_some_and(|group| group.offsets.contains_key(place))
            });
            let Some(place) = ours.offsets.keys().next() else { continue };

            // A request without offsets changes nothing, and tells whether the group's offsets are copies.
            let mut request = self.request(&name, &ours);
            request.topics.iter_mut().for_each(|topic| topic.offsets.clear());
            if copier.admin.mirror_group(&request).await.is_ok_and(|outcome| outcome == MirrorGroupOutcome::Copied) {
                deleted.push((name, place.clone()));
            }
        }
        Ok(deleted)
    }

    /// Commits the offsets here. Returns the groups that were left out.
    pub(crate) async fn commit(&self, copier: &Copier) -> Result<BTreeMap<&str, Omission>, MirrorError> {
        let mut omissions = BTreeMap::new();
        for (name, group) in &self.groups {
            let is_copied = |place| {
                let partition = copier.partition(place);
                partition.zip(self.watermarks.get(place)).is_some_and(|(partition, end)| partition.has_reached(*end))
            };
            let omission = if group.offsets.keys().all(is_copied) {
                match commit_group(&copier.admin, &self.request(name, group)).await {
                    Ok(MirrorGroupOutcome::Copied) => continue,
                    Ok(MirrorGroupOutcome::HasMembers) => Omission::HasMembers,
                    Ok(MirrorGroupOutcome::HasOwnOffsets) => Omission::HasOwnOffsets,
                    Ok(MirrorGroupOutcome::Fenced) => Omission::Fenced,
                    Err(error) if error.is_retriable() => return Err(error.into()),
                    Err(error) => Omission::Refused(error.to_string()),
                }
            } else {
                Omission::HeldBack
            };
            omissions.insert(name.as_str(), omission);
        }
        Ok(omissions)
    }

    /// Records the groups that were left out as a problem of each topic that they read.
    pub(crate) fn report(&self, copier: &Copier, omissions: &BTreeMap<&str, Omission>) {
        let mut by_topic = BTreeMap::<&str, Vec<String>>::new();
        for (name, omission) in omissions.iter().filter(|(_, omission)| **omission != Omission::Fenced) {
            for topic in BTreeSet::from_iter(self.groups[*name].offsets.keys().map(|(topic, _)| topic)) {
                by_topic.entry(topic).or_default().push(omission.describe(name));
            }
        }

        for topic in self.mirrors.keys() {
            let mut texts = by_topic.remove(topic.as_str()).unwrap_or_default();
            texts.extend(self.unreadable.iter().cloned());
            if texts.len() > NAMED_GROUP_COUNT_MAX {
                let more = texts.split_off(NAMED_GROUP_COUNT_MAX).len();
                texts.push(format!("and {more} more"));
            }
            copier.set_problem(topic, MirrorProblemKind::Group, (!texts.is_empty()).then(|| texts.join("; ")));
        }
    }

    fn request(&self, name: &str, group: &SourceGroup) -> MirrorGroupRequest {
        let mut topics = BTreeMap::<&str, Vec<RestoredOffset>>::new();
        for ((topic, partition), (offset, metadata)) in &group.offsets {
            let copied = RestoredOffset { partition: *partition, offset: *offset, metadata: metadata.clone() };
            topics.entry(topic).or_default().push(copied);
        }

        let topics = topics.into_iter().map(|(topic, offsets)| {
            let mirror = &self.mirrors[topic];
            MirroredTopic { topic_id: mirror.topic_id, group_epoch: mirror.state.group_epoch, offsets }
        });
        let is_share_group = group.is_share_group;
        MirrorGroupRequest { group: name.to_owned(), is_share_group, takes_over: false, topics: topics.collect() }
    }
}

impl SourceGroup {
    /// Returns a partition in which the group's offset on this cluster is missing or lower than on the source.
    pub(crate) async fn first_behind(&self, copier: &Copier, name: &str) -> Result<Option<&Place>, MirrorError> {
        let listing = Listing { has_members: false, is_share_group: self.is_share_group };
        let ours = read_group(&mut copier.target.lease(), name, listing).await;
        let ours = ours.map_err(|error| copier.target.failed(error))?.offsets;
        let mut theirs = self.offsets.iter();
        let behind = theirs.find(|(place, (offset, _))| ours.get(*place).is_none_or(|(own, _)| own < offset));
        Ok(behind.map(|(place, _)| place))
    }

    /// Ignores a rewind, which is the bug that a mutation injects.
    pub(crate) fn keep_higher_offsets(&mut self, earlier: SourceGroup) {
        for (place, (offset, _)) in earlier.offsets {
            self.offsets.entry(place).and_modify(|(now, _)| *now = offset.max(*now));
        }
    }
}

impl Omission {
    pub(crate) fn describe(&self, group: &str) -> String {
        match self {
            Self::HasMembers => format!("group {group} is not copied while it has members here"),
            Self::HasOwnOffsets => {
                format!("group {group} has committed its own offsets here, so it is no longer copied")
            }
            Self::HeldBack => format!("group {group} is held back, because it reads a partition that has stopped"),
            Self::Fenced => format!("group {group} reads a topic that somebody else is promoting"),
            Self::Refused(reason) => format!("cannot copy group {group}: {reason}"),
        }
    }
}

/// Commits a group's offsets. If it has its own offsets in some of the topics, the other topics are still copied.
async fn commit_group(admin: &Admin, request: &MirrorGroupRequest) -> Result<MirrorGroupOutcome, ClientError> {
    let outcome = admin.mirror_group(request).await?;
    if outcome == MirrorGroupOutcome::HasOwnOffsets && request.topics.len() > 1 {
        for topic in &request.topics {
            let group = request.group.clone();
            let part = MirrorGroupRequest { group, topics: vec![topic.clone()], ..*request };
            if admin.mirror_group(&part).await? == MirrorGroupOutcome::Fenced {
                return Ok(MirrorGroupOutcome::Fenced);
            }
        }
    }
    Ok(outcome)
}

/// Reports in every mirror that no group is being copied. `why` continues that sentence.
pub(crate) fn report_pause(copier: &Copier, why: &str) {
    for topic in copier.topics.borrow_mut().values_mut().filter(|topic| !topic.partitions.is_empty()) {
        topic.problems.insert(MirrorProblemKind::Group, format!("no group's offsets are being copied {why}"));
    }
}

/// Returns the selected groups of a cluster, each with its offsets or the reason why they cannot be read.
pub(crate) async fn read_groups(
    cluster: &Endpoint,
    selection: &Selection,
) -> Result<Vec<(String, Result<SourceGroup, String>)>, MirrorError> {
    let listed = list(&mut cluster.lease()).await.map_err(|error| cluster.failed(error))?;
    let reads = stream::iter(listed.into_iter().filter(|(name, _)| selection.has_group(name)))
        .map(async |(name, listing)| {
            let group = settled(read_group(&mut cluster.lease(), &name, listing).await)?;
            Ok::<_, RunError>((name, group))
        })
        .buffer_unordered(CONCURRENCY);
    reads.try_collect().await.map_err(|error| cluster.failed(error))
}

async fn read_group(side: &mut Side, name: &str, listing: Listing) -> Result<SourceGroup, RunError> {
    let Listing { has_members, is_share_group } = listing;
    let mut group = SourceGroup { has_members, is_share_group, offsets: BTreeMap::new() };
    let mut add = |topic: &str, index: i32, on_wire, metadata: &str| {
        let place = (topic.to_owned(), PartitionIndex(index.cast_unsigned()));
        group.offsets.extend(offset(on_wire).map(|offset| (place, (offset, metadata.to_owned()))));
    };

    let coordinator = coordinator(side, name).await?;
    if is_share_group {
        let groups = [DescribeShareOffsetsGroup { group_id: name, topics: None }].into();
        let response = side.call(coordinator, &DescribeShareGroupOffsetsRequest { groups }).await?;
        for described in &response.decode::<DescribeShareGroupOffsetsResponse<'_>>()?.groups {
            RunError::check(ApiKey::DescribeShareGroupOffsets, described.error_code, None)?;
            for topic in &described.topics {
                for partition in &topic.partitions {
                    RunError::check(ApiKey::DescribeShareGroupOffsets, partition.error_code, None)?;
                    add(topic.topic_name, partition.partition_index, partition.start_offset, "");
                }
            }
        }
    } else {
        let request = OffsetFetchRequest { group_id: name, topics: None, ..Default::default() };
        let response = side.call(coordinator, &request).await?;
        let fetched: OffsetFetchResponse<'_> = response.decode()?;
        RunError::check(ApiKey::OffsetFetch, fetched.error_code, None)?;
        for topic in &fetched.topics {
            for partition in &topic.partitions {
                RunError::check(ApiKey::OffsetFetch, partition.error_code, None)?;
                let metadata = partition.metadata.unwrap_or_default();
                add(topic.name, partition.partition_index, partition.committed_offset, metadata);
            }
        }
    }
    Ok(group)
}
