//! A coordinator with the share group `jobs`, its log, and the metadata around it.

use std::collections::BTreeMap;
use std::sync::Arc;

use ouzel_broker_core::GroupRules;
use ouzel_groups::{
    Effects, GroupConfig, GroupCoordinator, GroupError, GroupRecord, HeartbeatOutcome, Now, Response, ShareCaller,
    ShareStarts, TicketError, TopicPartition, TopicView, Topics, Waiter,
};
use ouzel_protocol::kafka::ShareGroupHeartbeatRequest;
use ouzel_protocol::peer::{FoundOffset, LoadShareRequest, LoadedShare, StoreShareRequest};
use ouzel_protocol::share::{OffsetRange, ShareKey, ShareSequence, ShareState, ShareTicket, UnfinishedRun};
use ouzel_protocol::{LeaderEpoch, MetadataVersion, Offset, OffsetSpec, PartitionIndex, TopicId};

pub(super) const GROUP: &str = "jobs";
/// The id of the first topic, `orders`.
pub(super) const ORDERS: TopicId = TopicId(1);
/// The end of every log. Logs start at 0, and the offset of a record is its timestamp.
pub(super) const END: u64 = 100;

#[derive(Clone, Debug, Default)]
pub(super) struct Metadata {
    version: u64,
    pub(super) topics: BTreeMap<&'static str, TopicView>,
    pub(super) rules: GroupRules,
}

impl Topics for Metadata {
    fn version(&self) -> MetadataVersion {
        MetadataVersion(self.version)
    }

    fn find(&self, name: &str) -> Option<TopicView> {
        self.topics.get(name).copied()
    }

    fn name(&self, topic_id: TopicId) -> Option<&str> {
        self.topics.iter().find(|(_, view)| view.topic_id == topic_id).map(|(name, _)| *name)
    }

    fn each(&self, each: &mut dyn FnMut(&str)) {
        self.topics.keys().for_each(|name| each(name));
    }

    fn group_rules(&self, _: &str) -> &GroupRules {
        &self.rules
    }
}

pub(super) struct Fixture {
    pub(super) groups: GroupCoordinator,
    pub(super) log: Vec<GroupRecord>,
    pub(super) metadata: Metadata,
    pub(super) now: Now,
    /// Partitions below this index have no leader.
    pub(super) offline_count: u32,
    /// The version of the metadata that the cluster confirms to heartbeats.
    pub(super) confirmed: Option<MetadataVersion>,
    drawn: u64,
}

impl Fixture {
    /// Creates a coordinator, and the topic `orders`.
    pub(super) fn new(partition_count: u32) -> Self {
        let groups = GroupCoordinator::new(GroupConfig::default());
        let metadata = Metadata::default();
        let mut fixture = Self {
            groups,
            log: Vec::new(),
            metadata,
            now: Now::default(),
            offline_count: 0,
            confirmed: None,
            drawn: 0,
        };
        fixture.add_partitions("orders", partition_count);
        fixture.reload();
        fixture
    }

    /// Replaces the coordinator by one that has read the log.
    pub(super) fn reload(&mut self) {
        self.groups = GroupCoordinator::new(GroupConfig::default());
        self.publish();
        self.log.iter().for_each(|record| self.groups.apply(record.clone()).unwrap());
        self.event(|groups, now| ((), groups.start(now)));
        self.groups.drop_unknown_topics();
        self.pass(0);
    }

    /// Gives the coordinator the next version of the metadata.
    pub(super) fn publish(&mut self) {
        self.metadata.version += 1;
        self.groups.set_topics(Arc::new(self.metadata.clone()));
    }

    /// Adds partitions to a topic, which need not exist.
    pub(super) fn add_partitions(&mut self, name: &'static str, count: u32) {
        let new = TopicView { topic_id: TopicId(u128::from(self.metadata.version) + 1), partition_count: 0 };
        self.metadata.topics.entry(name).or_insert(new).partition_count += count;
        self.publish();
    }

    pub(super) fn delete_topic(&mut self, name: &str) {
        let Some(view) = self.metadata.topics.remove(name) else { return };
        self.publish();
        self.groups.drop_topic(name, Some(view.topic_id));
    }

    pub(super) fn event<R>(&mut self, event: impl FnOnce(&mut GroupCoordinator, Now) -> (R, Effects)) -> R {
        let (outcome, effects) = event(&mut self.groups, self.now);
        self.log.extend(effects.records);
        self.groups.assert_invariants();
        outcome
    }

    /// Handles an event with one response.
    pub(super) fn ask(&mut self, event: impl FnOnce(&mut GroupCoordinator, Now) -> Effects) -> Response {
        self.event(|groups, now| {
            let mut effects = event(groups, now);
            (effects.responses.pop().unwrap().1, effects)
        })
    }

    pub(super) fn pass(&mut self, ms: u32) {
        self.now.monotonic = self.now.monotonic.after(ms);
        self.now.wall.0 += i64::from(ms);
        while self.groups.next_deadline() <= self.now.monotonic {
            self.event(|groups, now| ((), groups.tick(now)));
        }
    }

    pub(super) fn heartbeat(
        &mut self,
        member_id: &str,
        member_epoch: i32,
        topics: Option<&[&str]>,
    ) -> Result<HeartbeatOutcome, GroupError> {
        let request = request(member_id, member_epoch, topics);
        let starts = self.look_up(&request);
        self.heartbeat_with(&request, &starts)
    }

    pub(super) fn look_up(&mut self, request: &ShareGroupHeartbeatRequest<'_>) -> ShareStarts {
        let drawn = self.draw();
        let due = self.groups.due_starts(self.now, request, drawn).into_iter();
        let offset = |spec| match spec {
            OffsetSpec::Earliest => 0,
            OffsetSpec::Timestamp(ms) => ms as u64,
            _ => END,
        };
        due.filter(|(at, _)| at.partition.0 >= self.offline_count).map(|(at, spec)| (at, found(offset(spec)))).collect()
    }

    pub(super) fn heartbeat_with(
        &mut self,
        request: &ShareGroupHeartbeatRequest<'_>,
        starts: &ShareStarts,
    ) -> Result<HeartbeatOutcome, GroupError> {
        let caller = ShareCaller { client_id: "client", client_host: "/host", starts, confirmed: self.confirmed };
        self.event(|groups, now| groups.share_heartbeat(now, request, caller))
    }

    /// Lets a member join with the topic `orders`, or join again. Returns its partitions.
    pub(super) fn join(&mut self, member_id: &str) -> Vec<u32> {
        let outcome = self.heartbeat(member_id, 0, Some(&["orders"])).unwrap();
        outcome.assignment.unwrap().iter().map(|at| at.partition.0).collect()
    }

    /// Returns the start offsets of the partitions that have a state.
    pub(super) fn starts(&self) -> Vec<u64> {
        let partitions = self.groups.share_progress(GROUP).into_iter().flatten();
        partitions.map(|(_, stored)| stored.start_offset().0).collect()
    }

    /// Resets the first partition of `orders`. Loads and stores are about this partition too.
    pub(super) fn reset(&mut self, offset: u64) -> Result<(), GroupError> {
        let starts = [(TopicPartition { topic_id: ORDERS, partition: PartitionIndex(0) }, found(offset))].into();
        self.event(|groups, now| groups.reset_share(now, GROUP, &starts))
    }

    pub(super) fn delete_offsets(&mut self) -> Result<Vec<TopicId>, GroupError> {
        self.event(|groups, now| groups.delete_share_topics(now, GROUP, &[ORDERS].into()))
    }

    pub(super) fn delete_group(&mut self) -> bool {
        self.ask(|groups, _| groups.delete_group(Waiter(0), GROUP)) == Response::DeleteGroup(Ok(()))
    }

    pub(super) fn load(&mut self, epoch: u32) -> Result<Option<LoadedShare>, TicketError> {
        self.load_with(LoadShareRequest { key: key(), leader_epoch: LeaderEpoch(epoch), awaits_close: false })
    }

    pub(super) fn load_with(&mut self, request: LoadShareRequest) -> Result<Option<LoadedShare>, TicketError> {
        let drawn = self.draw();
        self.event(|groups, _| groups.load_share(&request, drawn))
    }

    pub(super) fn ticket(&mut self) -> ShareTicket {
        self.load(1).unwrap().unwrap().ticket
    }

    /// Replaces the whole state.
    pub(super) fn store(&mut self, ticket: ShareTicket, sequence: u64, state: ShareState) -> Result<(), TicketError> {
        self.store_with(&store_request(ticket, sequence, state))
    }

    pub(super) fn store_with(&mut self, request: &StoreShareRequest) -> Result<(), TicketError> {
        self.event(|groups, _| groups.store_share(request)).map(drop)
    }

    fn draw(&mut self) -> u64 {
        self.drawn += 401;
        self.drawn
    }
}

pub(super) fn request<'a>(
    member_id: &'a str,
    member_epoch: i32,
    topics: Option<&[&'a str]>,
) -> ShareGroupHeartbeatRequest<'a> {
    let subscribed_topic_names = topics.map(|names| names.iter().copied().collect());
    ShareGroupHeartbeatRequest { group_id: GROUP, member_id, member_epoch, rack_id: None, subscribed_topic_names }
}

pub(super) fn store_request(ticket: ShareTicket, sequence: u64, state: ShareState) -> StoreShareRequest {
    StoreShareRequest {
        key: key(),
        ticket,
        sequence: ShareSequence(sequence),
        base: ShareSequence(0),
        replaced: vec![OffsetRange { start: Offset::ZERO, end: Offset::MAX }],
        state,
        is_closed: false,
    }
}

/// Returns a state with this start offset, and with runs of one record that cannot be merged.
pub(super) fn state(start: u64, run_count: u64) -> ShareState {
    let run = |offset| UnfinishedRun {
        first_offset: Offset(offset),
        record_count: 1,
        due_ms: offset as i64,
        ..UnfinishedRun::default()
    };
    let unfinished = (start..start + run_count).map(run).collect();
    ShareState { unfinished, ..ShareState::starting_at(Offset(start + run_count), LeaderEpoch(1)) }
}

fn found(offset: u64) -> FoundOffset {
    FoundOffset { offset: Offset(offset), leader_epoch: LeaderEpoch(1) }
}

pub(super) fn key() -> ShareKey {
    ShareKey { group: GROUP.to_owned(), topic_id: ORDERS, partition: PartitionIndex(0) }
}
