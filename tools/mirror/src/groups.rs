//! Copies the committed offsets of the source's groups.
//!
//! A group must never be ahead of its input or its output. So we read its offsets first and the high watermarks second,
//! and only commit the offsets once the mirrors have reached these watermarks. Nothing tells us which topics a group
//! writes to, so every group waits for every mirror, except for one that has stopped or is in its first copy.
//!
//! A group without an offset would skip its backlog after a failover, so while it waits it gets the log start.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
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
    MIRROR_TOPIC_COUNT_MAX, MirrorDescription, MirrorGroupOutcome, MirrorGroupRequest, MirrorPhase, MirrorProblemKind,
    MirroredTopic, RestoredOffset,
};
use ouzel_protocol::{Offset, PartitionIndex, check_topic_name};
use ouzel_toolkit::kafka::RunError;

use crate::catalog::{Bound, Catalog};
use crate::copier::Copier;
use crate::endpoint::{CONCURRENCY, Endpoint};
use crate::error::MirrorError;
use crate::partition::MirrorPartition;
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
    /// The mirrors that only the groups which read them wait for.
    first_copies: BTreeSet<String>,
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
    /// It reads a partition that has stopped, or is in its first copy.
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
        Ok(GroupSnapshot { mirrors, groups, unreadable, watermarks, first_copies: [].into(), taken_at: Instant::now() })
    }

    /// Returns whether every partition has reached its watermark, apart from those that we don't wait for.
    pub(crate) fn is_covered(&self, copier: &Copier) -> bool {
        // A new topic may hold a group's output, so we wait until the copier has had the chance to find it.
        let knows_all_topics = copier.topics_seen_at.get().is_some_and(|seen_at| seen_at > self.taken_at);
        let is_overdue = self.taken_at.elapsed() > TRANSACTION_WAIT_MAX;
        self.watermarks.iter().all(|(place, watermark)| match copier.partition(place) {
            Some(partition) => {
                partition.has_reached(*watermark)
                    || self.is_exempt(&partition)
                    || is_overdue && partition.is_at_stable_end.get()
            }
            None => knows_all_topics || copier.is_promoted(&place.0),
        })
    }

    /// Stops waiting for the old topics that are being added to a working standby, whose first copy can take days. The
    /// groups were already ahead of such a topic while it had no mirror, and a failover warns that it is incomplete.
    ///
    /// A topic that is not in `first_catalog` was created while we were running, so we keep its writers behind it.
    pub(crate) fn exempt_first_copies(&mut self, copier: &Copier, first_catalog: &Catalog) {
        let topics = copier.topics.borrow();
        let mirrors = topics.values().map(|topic| &topic.description);
        let is_first_copy = |mirror: &&MirrorDescription| {
            let listed = first_catalog.topics.get(&mirror.name);
            mirror.report.synced_ms == 0
                && mirror.state.adopted_promotion == 0
                && listed.is_some_and(|listed| listed.topic_id == mirror.state.source.topic_id)
        };
        if mirrors.clone().any(|mirror| mirror.report.synced_ms > 0) {
            self.first_copies = mirrors.filter(is_first_copy).map(|mirror| mirror.name.clone()).collect();
        }
    }

    /// Returns whether the source has been truncated below a watermark, which the mirror may then never reach.
    pub(crate) async fn is_outdated(&self, copier: &Copier) -> bool {
        let ends = copier.source_catalog().offsets(&copier.source, Bound::HighWatermark).await;
        ends.iter().any(|(place, end)| self.watermarks.get(place).is_some_and(|watermark| watermark > end))
    }

    /// Reports a partition that has kept the snapshot from being covered for a while.
    pub(crate) fn report_wait(&self, copier: &Copier) {
        let partitions = self.watermarks.iter().filter_map(|(place, end)| Some((copier.partition(place)?, *end)));
        let mut behind =
            partitions.filter(|(partition, end)| !partition.has_reached(*end) && !self.is_exempt(partition));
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
            request.topics.truncate(MIRROR_TOPIC_COUNT_MAX);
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

    /// Moves the offsets of waiting groups as far as is safe without their output: a missing or expired offset goes to
    /// the log start, and a rewind is followed. After a failover, a group then repeats records but skips none.
    pub(crate) async fn commit_floors(
        &self,
        copier: &Copier,
        is_waiting: impl Fn(&str) -> bool,
    ) -> Result<(), MirrorError> {
        let waiting = Vec::from_iter(self.groups.iter().filter(|(name, _)| is_waiting(name)));
        if waiting.is_empty() {
            return Ok(());
        }

        let catalog = Rc::clone(&copier.target_catalog.borrow());
        let starts = catalog.offsets(&copier.target, Bound::Start).await;
        for (name, group) in waiting {
            let ours = settled(group.read_copy(copier, name).await).map_err(|error| copier.target.failed(error))?;
            let Ok(ours) = ours else { continue };

            let mut floors = group.floors(&ours, &starts);
            // A promotion that has fenced us may be making its final copy, which a floor must not replace. It never
            // does that while the group has members at the source.
            floors.offsets.retain(|(topic, _), _| group.has_members || self.mirrors[topic].state.group_epoch == 0);
            // Any other refusal is reported when the group's real offsets are copied.
            if let Err(error) = commit_group(&copier.admin, &self.request(name, &floors)).await
                && error.is_retriable()
            {
                return Err(error.into());
            }
        }
        Ok(())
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
            if self.first_copies.contains(topic) {
                let text = "other groups don't wait for its first copy, so what they wrote to it may be missing";
                texts.insert(0, text.to_owned());
            }
            texts.extend(self.unreadable.iter().cloned());
            if texts.len() > NAMED_GROUP_COUNT_MAX {
                let more = texts.split_off(NAMED_GROUP_COUNT_MAX).len();
                texts.push(format!("and {more} more"));
            }
            copier.set_problem(topic, MirrorProblemKind::Group, (!texts.is_empty()).then(|| texts.join("; ")));
        }
    }

    fn is_exempt(&self, partition: &MirrorPartition) -> bool {
        partition.is_stopped() || self.first_copies.contains(&partition.place.0)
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
        let ours = self.read_copy(copier, name).await.map_err(|error| copier.target.failed(error))?.offsets;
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

    /// Reads the group with this one's name and kind on this cluster.
    async fn read_copy(&self, copier: &Copier, name: &str) -> Result<SourceGroup, RunError> {
        let listing = Listing { has_members: false, is_share_group: self.is_share_group };
        read_group(&mut copier.target.lease(), name, listing).await
    }

    /// Returns the offsets that `ours` needs so that it is neither before the log start nor ahead of this group.
    fn floors(&self, ours: &SourceGroup, starts: &BTreeMap<Place, Offset>) -> SourceGroup {
        let mut offsets = BTreeMap::new();
        for (place, (theirs, metadata)) in &self.offsets {
            let Some(&start) = starts.get(place) else { continue };
            let own = ours.offsets.get(place).map(|(offset, _)| *offset);
            let floor = own.unwrap_or_default().max(start).min(*theirs);
            if own != Some(floor) {
                let metadata = if floor == *theirs { metadata.clone() } else { String::new() };
                offsets.insert(place.clone(), (floor, metadata));
            }
        }
        SourceGroup { offsets, ..*self }
    }
}

impl Omission {
    pub(crate) fn describe(&self, group: &str) -> String {
        match self {
            Self::HasMembers => format!("group {group} is not copied while it has members here"),
            Self::HasOwnOffsets => {
                format!("group {group} has committed its own offsets here, so it is no longer copied")
            }
            Self::HeldBack => format!("group {group} is held back, because it reads a stopped or unfinished mirror"),
            Self::Fenced => format!("group {group} reads a topic that somebody else is promoting"),
            Self::Refused(reason) => format!("cannot copy group {group}: {reason}"),
        }
    }
}

/// Commits a group's offsets, in as many requests as its topics need. Returns the first refusal, if there is one.
///
/// The broker stops at the first part of a request that it refuses, so we then send each topic by itself. That copies
/// the topics in which the group has no offsets of its own, and renews the earlier copies in all others.
async fn commit_group(admin: &Admin, request: &MirrorGroupRequest) -> Result<MirrorGroupOutcome, ClientError> {
    let send = async |topics: &[MirroredTopic]| {
        let part = MirrorGroupRequest { group: request.group.clone(), topics: topics.to_vec(), ..*request };
        admin.mirror_group(&part).await
    };

    let mut refusal = None;
    for topics in request.topics.chunks(MIRROR_TOPIC_COUNT_MAX) {
        match send(topics).await? {
            MirrorGroupOutcome::Copied => continue,
            MirrorGroupOutcome::Fenced => return Ok(MirrorGroupOutcome::Fenced),
            outcome => refusal = refusal.or(Some(outcome)),
        }
        if topics.len() > 1 {
            for topic in topics.chunks(1) {
                if send(topic).await? == MirrorGroupOutcome::Fenced {
                    return Ok(MirrorGroupOutcome::Fenced);
                }
            }
        }
    }
    Ok(refusal.unwrap_or(MirrorGroupOutcome::Copied))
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
        // Each offset gets a copy of the name, so a very long one would multiply the size of the response.
        if let (Ok(_), Some(offset)) = (check_topic_name(topic), offset(on_wire)) {
            let place = (topic.to_owned(), PartitionIndex(index.cast_unsigned()));
            group.offsets.insert(place, (offset, metadata.to_owned()));
        }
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
