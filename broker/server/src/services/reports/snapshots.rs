//! The work of the admin server's calls to a shard. Runs on every shard.
//!
//! The shard sends copies of its state, because most of it (partitions, groups, connections) is behind `Rc` and
//! `RefCell` and cannot be read by the admin thread. A copy that is made in one turn is also consistent. Counters on
//! the path of a record are plain cells.
//!
//! A shard handles one call at a time, about itself alone. It waits only for its turn, so the queue can neither
//! block nor deadlock, and a call that was given up costs nothing. A call that must wait, for the disk or for
//! other shards, gets a task of its own. The admin server's limit on concurrent requests bounds the number of these
//! tasks.
//!
//! Walks over partitions, groups or connections yield to other tasks every few hundred steps. The list of all
//! connections is made in one turn.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::fmt;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use ouzel_broker_core::tables::TableUsage;
use ouzel_broker_core::{MetadataImage, StateKind, Topic};
use ouzel_groups::{Group, GroupCoordinator, GroupId, GroupKind, GroupListing, TopicName};
use ouzel_protocol::holders::Holdings;
use ouzel_protocol::{GroupDescription, MetadataVersion, Offset, PartitionIndex, TopicId};
use ouzel_runtime::{Shard, Stalls, timeout_at};
use ouzel_storage::{StoreMeasures, StoreStats};

use crate::api::admin::verifications::Verifications;
use crate::connection::connections::Connections;
use crate::limits;
use crate::memory::state_memory::StateUsage;
use crate::partitions::log::PartitionLog;
use crate::requests::query_service::QueryService;
use crate::services::coordinators::CoordinatorError;
use crate::services::groups::Groups;
use crate::services::reports::bucket::{self, BucketSnapshot};
use crate::services::reports::share_progress::ShareProgress;
use crate::services::reports::tables;
use crate::services::transactions::{TransactionStats, Transactions};
use crate::services::{Services, groups};
use crate::shard::calls::Callee;
use crate::shard::leader_wait::LeaderWait;
use crate::shard::metrics::MetricsSnapshot;
use crate::shard::state::ShardState;
use crate::shard::status::{self, ShardStatus};
use crate::shard::work_memory::Growth;

/// Bytes of the client's request that a probe imitates.
const PROBE_BYTES: usize = 100;

/// The parts of one shard that the admin server's calls can use.
#[derive(Clone)]
pub(crate) struct ShardParts {
    pub(crate) state: Rc<ShardState>,
    pub(crate) services: Rc<Services>,
    pub(crate) groups: Rc<Groups>,
    pub(crate) transactions: Rc<Transactions>,
    pub(crate) connections: Rc<Connections>,
    pub(crate) verifications: Rc<Verifications>,
    /// Keeps the handler of queries alive.
    pub(crate) _queries: Rc<dyn QueryService>,
}

impl fmt::Debug for ShardParts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Observed").field("shard", &self.state.index).finish_non_exhaustive()
    }
}

impl Callee for ShardParts {
    fn shard(&self) -> &Shard {
        self.state.shard()
    }

    async fn reached(&self, version: MetadataVersion) {
        self.state.reached(version).await;
    }
}

/// The counters of one shard at one moment.
#[derive(Debug)]
#[expect(missing_docs, reason = "the names of the fields suffice")]
pub struct ShardSnapshot {
    pub described: ShardStatus,
    pub uptime_ms: u64,
    pub stats: StoreStats,
    pub store: StoreMeasures,
    pub requests: MetricsSnapshot,
    pub stalls: Stalls,
    pub requests_in_flight: u64,
    pub connection_bytes: u64,
    pub compared_bytes: u64,
    pub set_aside_bytes: u64,
    pub differing_partitions: usize,
    pub transactions: TransactionStats,
    pub bucket: Option<BucketSnapshot>,
    /// The age of the oldest ongoing transaction in the shard's partitions, also in the copies of followers; 0 without
    /// one.
    pub last_stable_age_ms: u64,
    /// The shard's part for [`TableUsage::of_node`].
    pub tables: Vec<TableUsage>,
    /// The memory of the whole node's state, by kind.
    pub state_memory: [StateUsage; StateKind::ALL.len()],
}

/// The topics that have metrics of their own, with their names.
pub type KeptTopics = BTreeMap<TopicId, String>;

/// Sums over a shard's partitions of one topic.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names of the fields suffice")]
pub struct TopicTotals {
    pub led_partitions: u64,
    pub led_records: u64,
    pub led_bytes: u64,
    pub led_remote_bytes: u64,
    pub bytes_in: u64,
    pub records_in: u64,
    pub bytes_out: u64,
    pub stored_bytes: u64,
    pub segments: u64,
    pub uncompacted_bytes: u64,
}

impl TopicTotals {
    /// Adds the sums of another shard or topic.
    pub fn add(&mut self, other: &Self) {
        self.led_partitions += other.led_partitions;
        self.led_records += other.led_records;
        self.led_bytes += other.led_bytes;
        self.led_remote_bytes += other.led_remote_bytes;
        self.bytes_in += other.bytes_in;
        self.records_in += other.records_in;
        self.bytes_out += other.bytes_out;
        self.stored_bytes += other.stored_bytes;
        self.segments += other.segments;
        self.uncompacted_bytes += other.uncompacted_bytes;
    }
}

/// The sums of one shard for all topics.
#[derive(Clone, Debug, Default)]
pub struct TopicsSnapshot {
    /// The sums of each topic that has metrics of its own.
    pub kept: BTreeMap<TopicId, TopicTotals>,
    /// The sum of all topics that have no metrics of their own.
    pub others: TopicTotals,
}

/// A group's committed offset in one partition. That of a share group is its first unfinished offset.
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
    pub lacks_partitions: bool,
    pub offsets_left_out: usize,
    pub committed: Vec<PartitionCommit>,
}

/// The groups of one shard.
#[derive(Clone, Debug, Default)]
pub struct GroupsSnapshot {
    /// The first groups.
    pub groups: Vec<GroupSnapshot>,
    /// The number of all groups, including those left out of `groups`.
    pub group_count: usize,
    /// Committed offsets of `groups` that are left out.
    pub offsets_left_out: usize,
    /// Coordinators that have not read their log yet, or cannot read it.
    pub unread_count: usize,
    /// The partitions of the other coordinators.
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

/// The summary of one connection.
#[derive(Clone, Debug)]
#[expect(missing_docs, reason = "the names of the fields suffice")]
pub struct ConnectionSnapshot {
    pub shard: u16,
    pub peer: std::net::SocketAddr,
    pub protocol: &'static str,
    /// The name that the client gave itself, once it has sent one.
    pub client: Option<String>,
    pub age_ms: u64,
    pub requests_in_flight: usize,
}

/// The connections of one shard.
#[derive(Clone, Debug, Default)]
pub struct ConnectionsSnapshot {
    /// The first connections.
    pub connections: Vec<ConnectionSnapshot>,
    /// The number of further connections.
    pub left_out: usize,
}

/// A counter of steps that yields to other tasks after every [`limits::ADMIN_SLICE_COUNT`] steps.
pub(super) struct Steps<'a> {
    shard: &'a Shard,
    left: Cell<usize>,
}

impl<'a> Steps<'a> {
    pub(super) fn new(state: &'a ShardState) -> Self {
        Self { shard: &state.shard, left: Cell::new(limits::ADMIN_SLICE_COUNT) }
    }

    pub(super) async fn step(&self) {
        let left = self.left.get();
        self.left.set(if left == 0 { limits::ADMIN_SLICE_COUNT } else { left - 1 });
        if left == 0 {
            self.shard.yield_now().await;
        }
    }
}

/// Responds after the same waits as a small request of a client: for the memory of the request, for a small grant of
/// work memory, for one of the few slots among requests for descriptions, for capacity among unsent responses, and for
/// the shard's queue. Gives up soon after the admin server does.
pub(crate) async fn probe(here: Rc<ShardParts>) -> Option<ShardStatus> {
    let state = &*here.state;
    let deadline = state.shard.now() + Duration::from_millis(2 * limits::ADMIN_RESPONSE_MS_MAX);
    let described = timeout_at(&state.shard, deadline, async {
        let _memory = match state.memory.connections.try_reserve_body(PROBE_BYTES, PROBE_BYTES) {
            Some(permit) => permit,
            None => state.memory.connections.body(PROBE_BYTES, PROBE_BYTES).await,
        };
        drop(state.memory.work.grant(limits::WORK_FREE_BYTES + PROBE_BYTES, Growth::Growing).await);
        let _one_of_few = here.connections.permits.describing.acquire(1).await;
        state.memory.connections.responses_allowed().await;
        state.link(state.index).requests.call(state.topics.version(), async |here| status::describe(&here)).await
    });
    described.await.ok()?.ok()
}

/// Returns the shard's counters.
pub(crate) async fn shard(here: Rc<ShardParts>) -> Box<ShardSnapshot> {
    let state = &*here.state;
    let opened_ms = state.store.ongoing_transactions().iter().map(|range| range.opened_ms).min();
    let age_ms = opened_ms.map_or(0, |opened_ms| state.shard.wall_ms().saturating_sub(opened_ms));
    Box::new(ShardSnapshot {
        described: status::describe(state),
        uptime_ms: status::uptime_ms(state),
        stats: state.store.stats(),
        store: state.store.measures(),
        requests: state.metrics.snapshot(),
        stalls: state.shard.stalls(),
        requests_in_flight: state.requests_in_flight.count() as u64,
        set_aside_bytes: state.topics.set_aside.bytes(),
        compared_bytes: state.comparisons.read_bytes.get(),
        differing_partitions: state.comparisons.differing(&state.store).len(),
        connection_bytes: state.memory.connection_bytes() as u64,
        transactions: here.transactions.stats(),
        bucket: bucket::snapshot(state),
        last_stable_age_ms: u64::try_from(age_ms).unwrap_or(0),
        tables: tables::of_shard(state),
        state_memory: StateKind::ALL.map(|kind| state.memory.node_state.usage(kind)),
    })
}

/// Returns traffic and size of the shard's partitions, summed by topic.
pub(crate) async fn topics(here: Rc<ShardParts>, kept: Arc<KeptTopics>) -> TopicsSnapshot {
    let state = &*here.state;
    let image = state.topics.image();
    let steps = Steps::new(state);
    let mut found = TopicsSnapshot::default();
    for topic in image.topics() {
        found.of(&kept, topic.topic_id).add(&topic_totals(state, topic, &steps).await);
    }

    let others = &mut found.others;
    [others.bytes_in, others.records_in, others.bytes_out] =
        state.metrics.others([others.bytes_in, others.records_in, others.bytes_out]);
    found
}

impl TopicsSnapshot {
    fn of(&mut self, kept: &KeptTopics, topic_id: TopicId) -> &mut TopicTotals {
        if kept.contains_key(&topic_id) { self.kept.entry(topic_id).or_default() } else { &mut self.others }
    }
}

pub(super) async fn topic_totals(state: &ShardState, topic: &Topic, steps: &Steps<'_>) -> TopicTotals {
    let traffic = state.metrics.traffic(topic.topic_id);
    let mut totals = TopicTotals {
        bytes_in: traffic.bytes_in.total,
        records_in: traffic.records_in.total,
        bytes_out: traffic.bytes_out.total,
        ..TopicTotals::default()
    };

    for partition in &topic.partitions {
        steps.step().await;
        if !state.topics.stores(partition) {
            continue;
        }

        // The partition may have been dropped since the image was made.
        let Ok(offsets) = PartitionLog::new(state, partition.partition_id).offsets() else { continue };
        let segments = state.store.segments(partition.partition_id).unwrap_or_default();
        let bytes = state.store.stored_bytes(partition.partition_id).unwrap_or(0);
        totals.stored_bytes += bytes;
        totals.segments += segments.count;
        totals.uncompacted_bytes += segments.uncompacted_bytes;

        let led = state.topics.resolve(partition);
        if (led.leader, led.shard) == (Some(state.node), state.index) {
            totals.led_partitions += 1;
            totals.led_records += offsets.high_watermark.0.saturating_sub(offsets.log_start.0);
            totals.led_bytes += bytes;
            totals.led_remote_bytes += state.topics.tier(partition.partition_id).map_or(0, |tier| tier.bytes);
        }
    }
    totals
}

/// Returns the shard's groups and their offsets, up to these numbers. Leaves out those of the largest holders.
pub(crate) async fn all_groups(here: &Rc<Groups>, count_max: usize, offset_count_max: usize) -> GroupsSnapshot {
    some_groups(here, |_| true, count_max, offset_count_max).await
}

/// Returns those of [`all_groups`] that are wanted.
pub(super) async fn some_groups(
    here: &Rc<Groups>,
    is_wanted: fn(&Group) -> bool,
    count_max: usize,
    offset_count_max: usize,
) -> GroupsSnapshot {
    let mut found = GroupsSnapshot::default();
    let mut group_counts = Holdings::default();
    let mut offset_counts = Holdings::default();
    for coordinator in here.existing() {
        let counted = coordinator.look(|groups| {
            found.coordinators.push(coordinator.partition().partition);
            found.group_count += groups.group_count();
            groups.group_counts().iter().for_each(|(holder, count)| group_counts.add(holder, count));
            let positions = groups.offset_counts().iter().chain(groups.share_partition_counts().iter());
            positions.for_each(|(holder, count)| offset_counts.add(holder, count));
        });
        found.unread_count += usize::from(counted.is_err());
        here.state.shard.yield_now().await;
    }

    let mut selection = GroupSelection {
        image: here.state.topics.image(),
        is_wanted,
        groups_left: group_counts.cut_to(count_max as u64),
        offsets_left: offset_counts.cut_to(offset_count_max as u64),
    };
    for coordinator in here.existing() {
        let mut last = None;
        loop {
            let page = coordinator.look(|groups| found.note_page(groups, last, &mut selection));
            here.state.shard.yield_now().await;
            // A coordinator may have disappeared meanwhile.
            let Ok(Some(end)) = page else { break };
            last = Some(end);
        }
    }
    found
}

/// The groups and offsets that a snapshot can still take.
struct GroupSelection {
    image: Arc<MetadataImage>,
    is_wanted: fn(&Group) -> bool,
    groups_left: Holdings,
    offsets_left: Holdings,
}

impl GroupsSnapshot {
    /// Adds those of the groups behind `last` whose holders have some left. Returns the end of the page, if a further
    /// page may add more.
    fn note_page(
        &mut self,
        groups: &GroupCoordinator,
        last: Option<GroupId>,
        selection: &mut GroupSelection,
    ) -> Option<GroupId> {
        let GroupSelection { image, is_wanted, groups_left, offsets_left } = selection;
        let mut end = None;
        for (listing, group) in groups.groups_after(last).take(limits::ADMIN_SLICE_COUNT) {
            if is_wanted(group) && groups_left.take(group.holder(), 1) > 0 {
                let offset_count = offsets_left.take(group.holder(), position_count(group) as u64);
                self.note(image, group, &listing, offset_count as usize);
            }
            end = Some(listing.group_id);
        }
        end.filter(|_| groups_left.iter().any(|(holder, _)| groups.group_counts().of(holder) > 0))
    }

    /// Adds one group, with the first of its offsets.
    fn note(&mut self, image: &MetadataImage, group: &Group, listing: &GroupListing, offset_count: usize) {
        let committed = committed(image, group, offset_count);
        let offsets_left_out = position_count(group) - offset_count;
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
            lacks_partitions: matches!(group.kind(), GroupKind::Share(group) if group.lacks_partitions()),
            offsets_left_out,
            committed,
        });
    }
}

/// Returns the number of a group's committed offsets, or of its share partitions.
fn position_count(group: &Group) -> usize {
    match group.kind() {
        GroupKind::Share(group) => group.partition_count(),
        GroupKind::Classic(_) | GroupKind::Consumer(_) => group.offsets().count(),
    }
}

/// Leaves out negative commits, which have no position and no lag.
fn committed(image: &MetadataImage, group: &Group, count_max: usize) -> Vec<PartitionCommit> {
    if let GroupKind::Share(group) = group.kind() {
        let starts = group.partitions().take(count_max).filter_map(|(at, stored)| {
            Some(PartitionCommit {
                topic: TopicName::from(&*image.topic(at.topic_id)?.name),
                partition: at.partition,
                offset: stored.state.start_offset(),
                share: Some(ShareProgress::Stored(Arc::clone(stored))),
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

/// Returns `None` if no group has this name. Loads the group's coordinator if no request has done that yet.
pub(crate) async fn group(
    here: Rc<ShardParts>,
    group_id: String,
) -> Result<Option<Box<GroupDetail>>, CoordinatorError> {
    if groups::offsets_topic(&here.state).is_none() {
        return Ok(None);
    }
    let id = group_id.clone();
    let image = here.state.topics.image();
    let look = async move |coordinator: groups::CoordinatorRef| coordinator.look(|groups| detail(&image, groups, &id));
    here.groups.at_coordinator(LeaderWait::begin(&here.state), &group_id, look).await.flatten()
}

fn detail(image: &MetadataImage, groups: &GroupCoordinator, group_id: &str) -> Option<Box<GroupDetail>> {
    let describe = Box::new(groups::described(groups, group_id)?);
    let group = groups.group(group_id)?;
    let left_out = position_count(group).saturating_sub(limits::ADMIN_ROW_COUNT_MAX);
    let committed = committed(image, group, limits::ADMIN_ROW_COUNT_MAX);
    Some(Box::new(GroupDetail { describe, committed_count: committed.len() + left_out, committed }))
}

pub(crate) async fn some_connections(here: Rc<ShardParts>, count_max: usize) -> ConnectionsSnapshot {
    let ShardParts { state, connections, .. } = &*here;
    let now = state.shard.now();
    let steps = Steps::new(state);
    let all = connections.all();
    let left_out = all.len().saturating_sub(count_max);
    let mut found = Vec::with_capacity(all.len().min(count_max));
    for connection in all.into_iter().take(count_max) {
        steps.step().await;
        let age = now.saturating_duration_since(connection.opened);
        found.push(ConnectionSnapshot {
            shard: state.index.0,
            peer: connection.peer,
            protocol: connection.protocol.into(),
            client: connection.client.get().cloned(),
            age_ms: u64::try_from(age.as_millis()).unwrap_or(u64::MAX),
            requests_in_flight: connection.request_in_flight_count(),
        });
    }
    ConnectionsSnapshot { connections: found, left_out }
}
