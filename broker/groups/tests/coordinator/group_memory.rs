//! Tests of the memory of groups. Each way to pile up state is repeated until it is refused, and the allocator says how
//! much memory has stayed.

mod holders;

use std::sync::Arc;

use ouzel_broker_core::StateKind;
use ouzel_broker_core::allowance::{Allowance, Ledger};
use ouzel_groups::{
    ClassicProtocol, CommitPartition, CommitTopic, Effects, Footprint, GroupConfig, GroupCoordinator, GroupError,
    HeartbeatCaller, JoinOutcome, JoinRefusal, JoinRequest, LeavingMember, MemoryHeadroom, Now, OffsetCommitRequest,
    PatternMatches, Response, SyncRequest, TopicView, Topics, Waiter,
};
use ouzel_protocol::holders::{Holder, Holdings};
use ouzel_protocol::kafka::ConsumerGroupHeartbeatRequest;
use ouzel_protocol::{MetadataVersion, PartitionIndex, ProducerId, TopicId};

use crate::support::consumer::{beat, first};
use crate::support::{at, caller, hasty, subscription};

const LIMIT_BYTES: usize = 1024 * 1024;
const LIMIT: Footprint = Footprint { group_bytes: LIMIT_BYTES, member_bytes: LIMIT_BYTES };
/// Steps within which every way must be refused.
const STEP_COUNT: u32 = 30_000;

/// Topics `t0`, `t1` and so on, with 10 partitions each.
#[derive(Debug)]
struct Numbered(Vec<String>);

impl Numbered {
    fn shared(count: usize) -> Arc<Self> {
        Arc::new(Self((0..count).map(|number| format!("t{number}")).collect()))
    }
}

impl Topics for Numbered {
    fn version(&self) -> MetadataVersion {
        MetadataVersion(self.0.len() as u64)
    }

    fn find(&self, name: &str) -> Option<TopicView> {
        let number = name.strip_prefix('t')?.parse().ok().filter(|number: &usize| *number < self.0.len())?;
        Some(TopicView { topic_id: TopicId(number as u128), partition_count: 10 })
    }

    fn name(&self, topic_id: TopicId) -> Option<&str> {
        self.0.get(topic_id.0 as usize).map(String::as_str)
    }

    fn each(&self, each: &mut dyn FnMut(&str)) {
        self.0.iter().for_each(|name| each(name));
    }
}

/// A node with one coordinator, which keeps no log.
struct Node {
    groups: GroupCoordinator,
    topics: Arc<Numbered>,
    limit: Footprint,
    /// The producer in whose transaction offsets are committed.
    producer: Option<ProducerId>,
    caller: Holder,
    /// Number of events so far. Each takes 10 ms.
    event_count: u64,
}

type Outcome = Result<(), GroupError>;

impl Node {
    fn new() -> Self {
        let mut config = GroupConfig { member_count_max: 10_000, ..hasty() };
        config.consumer.member_count_max = 10_000;
        let mut groups = GroupCoordinator::new(config);
        groups.set_topics(Numbered::shared(20));
        Self {
            groups,
            topics: Numbered::shared(20),
            limit: LIMIT,
            producer: None,
            caller: Holder::UNKNOWN,
            event_count: 0,
        }
    }

    fn set_topic_count(&mut self, count: usize) {
        self.topics = Numbered::shared(count);
        self.groups.set_topics(Numbered::shared(count));
    }

    /// Handles an event as a shard does. Returns its response, unless it waits for other members.
    fn ask(&mut self, event: impl FnOnce(&mut GroupCoordinator, Now, Waiter) -> Effects) -> Option<Response> {
        self.event_count += 1;
        let room = self.room();
        self.groups.set_room(room);
        let waiter = Waiter(self.event_count);
        let effects = event(self.groups.used_by(&self.caller), at(10 * self.event_count), waiter);
        effects.responses.into_iter().find(|(to, _)| *to == waiter).map(|(_, response)| response)
    }

    fn room(&mut self) -> MemoryHeadroom {
        let used = self.groups.footprint();
        let [groups, pending, members] = self.groups.ledgers().map(|ledger| &*ledger);
        let shared = |ledgers: &[&Ledger]| {
            let holdings: Holdings = ledgers.iter().flat_map(|ledger| ledger.holdings().iter()).collect();
            (self.caller != Holder::UNKNOWN).then(|| Arc::new(holdings.into()))
        };
        MemoryHeadroom::new(
            Allowance::new(used.group_bytes, self.limit.group_bytes, shared(&[groups, pending])),
            Allowance::new(used.member_bytes, self.limit.member_bytes, shared(&[members])),
            Allowance::new(pending.total(), self.limit.group_bytes / 4, shared(&[pending])),
        )
    }

    fn commit(&mut self, group_id: &str, topic: &str, partition: u32, metadata: &str) -> Outcome {
        let partition = PartitionIndex(partition);
        let partitions = vec![CommitPartition { partition, offset: 7, leader_epoch: None, metadata }];
        self.commit_topic(group_id, CommitTopic { topic, topic_id: None, partitions })
    }

    fn commit_topic(&mut self, group_id: &str, topic: CommitTopic<'_>) -> Outcome {
        let request = OffsetCommitRequest { caller: caller("", -1), retention_ms: None, topics: vec![topic] };
        let producer = self.producer;
        match self.ask(|groups, now, waiter| groups.commit_as(producer, now, waiter, group_id, request)) {
            Some(Response::OffsetCommit(topics)) => {
                topics?.remove(0).partitions.pop().map_or(Ok(()), |one| one.outcome)
            }
            other => panic!("{other:?}"),
        }
    }

    fn join(&mut self, group_id: &str, request: JoinRequest<'_>) -> Result<Option<JoinOutcome>, JoinRefusal> {
        let request = JoinRequest { drawn: self.event_count.into(), ..request };
        match self.ask(|groups, now, waiter| groups.join(now, waiter, group_id, request)) {
            Some(Response::Join(outcome)) => outcome.map(Some),
            None => Ok(None),
            other => panic!("{other:?}"),
        }
    }

    /// Joins an empty group and assigns `assignment`. Returns the member id.
    fn lead(&mut self, group_id: &str, request: JoinRequest<'_>, assignment: &[u8]) -> Result<String, GroupError> {
        let joined = self.join(group_id, request).map_err(|refusal| refusal.error)?.expect("no other member");
        let member_id = joined.member_id.as_str();
        let request = SyncRequest {
            caller: caller(member_id, joined.generation.0),
            protocol_type: None,
            protocol: None,
            assignments: vec![(member_id, assignment.into())],
        };
        match self.ask(|groups, now, waiter| groups.sync(now, waiter, group_id, request)) {
            Some(Response::Sync(outcome)) => outcome.map(|_| member_id.to_owned()),
            other => panic!("{other:?}"),
        }
    }

    fn leave(&mut self, group_id: &str, member_id: &str) {
        let leaving = [LeavingMember { member_id, instance_id: None }];
        self.ask(|groups, now, waiter| groups.leave(now, waiter, group_id, &leaving));
    }

    /// Asks for a member id without joining.
    fn draw(&mut self, group_id: &str) -> Result<String, GroupError> {
        match self.join(group_id, JoinRequest { takes_id_first: true, ..joining(b"") }) {
            Err(JoinRefusal { member_id: Some(id), error: GroupError::MemberIdRequired }) => Ok(id.to_string()),
            other => Err(other.expect_err("no join without an id").error),
        }
    }

    /// Sends a heartbeat of a KIP-848 member. Returns its epoch.
    fn hear(&mut self, group_id: &str, request: ConsumerGroupHeartbeatRequest<'_>) -> Result<i32, GroupError> {
        let caller = HeartbeatCaller { client_id: "c", client_host: "/h", drawn: 1, makes_its_id: true, matches: None };
        let request = ConsumerGroupHeartbeatRequest { group_id, ..request };
        let due = self.groups.due_pattern(at(10 * self.event_count), &request);
        let matches = due.map(|pattern| PatternMatches::find(pattern, &*self.topics));
        let caller = HeartbeatCaller { matches: matches.as_ref(), ..caller };
        let response = self.ask(|groups, now, waiter| {
            let mut effects = Effects::new();
            groups.consumer_heartbeat(now, waiter, &request, caller, &mut effects);
            effects
        });
        match response {
            Some(Response::ConsumerHeartbeat(outcome)) => outcome.map(|outcome| outcome.epoch.0),
            other => panic!("{other:?}"),
        }
    }

    fn counted_bytes(&self) -> usize {
        let Footprint { group_bytes, member_bytes } = self.groups.footprint();
        group_bytes + member_bytes
    }
}

fn joining(metadata: &[u8]) -> JoinRequest<'static> {
    JoinRequest {
        member_id: "",
        instance_id: None,
        client_id: "c",
        client_host: "/h",
        session_timeout_ms: 1_800_000,
        rebalance_timeout_ms: 1_800_000,
        protocol_type: "consumer",
        protocols: vec![ClassicProtocol { name: "range".into(), metadata: metadata.into() }],
        drawn: 0,
        takes_id_first: false,
        skips_assignment: false,
    }
}

fn matching<'a>(member_id: &'a str, pattern: &'a str) -> ConsumerGroupHeartbeatRequest<'a> {
    ConsumerGroupHeartbeatRequest { subscribed_topic_regex: Some(pattern), ..first(member_id) }
}

/// Returns the metadata of a classic member that subscribes to 2,000 topics with short names.
fn many_topics() -> Vec<u8> {
    let names: Vec<String> = (0..2_000).map(|number| number.to_string()).collect();
    subscription(&names.iter().map(String::as_str).collect::<Vec<_>>())
}

/// Returns a classic assignment with 1,000 partitions of `t0`.
fn many_partitions() -> Vec<u8> {
    let partitions = (0..1_000_u32).flat_map(u32::to_be_bytes);
    b"\0\0\0\0\0\x01\0\x02t0\0\0\x03\xe8".iter().copied().chain(partitions).chain([0xff; 4]).collect()
}

/// Returns the metadata of a classic member that a KIP-848 group can read: it owns no partitions.
fn complete(mut metadata: Vec<u8>) -> Vec<u8> {
    metadata.extend([0; 4]);
    metadata
}

/// One step of a way to pile up state. It gets its number, and that number as a name.
type Step = fn(&mut Node, u32, &str) -> Outcome;

const WAYS: &[(&str, Step)] = &[
    ("groups", |node, _, name| node.commit(name, "t0", 0, "")),
    ("long group ids", |node, _, name| node.commit(&format!("{name:>1024}"), "t0", 0, "")),
    ("partitions", |node, step, _| node.commit("g", "t0", step, "")),
    ("topics", |node, _, name| node.commit("g", &format!("{name:>249}"), 0, "")),
    ("texts", |node, step, _| node.commit("g", "t0", step, &"x".repeat(4_096))),
    ("texts that grow", |node, step, _| {
        node.commit("g", "t0", step, "")?;
        node.commit("g", "t0", step / 2, &"x".repeat(4_096))
    }),
    ("member ids", |node, _, _| node.draw("g").map(drop)),
    ("member ids in many groups", |node, _, name| node.draw(name).map(drop)),
    ("members", |node, _, _| node.join("g", joining(b"")).map(drop).map_err(|refusal| refusal.error)),
    ("metadata", |node, _, name| node.lead(name, joining(&[0; 50_000]), b"").map(drop)),
    ("assignments", |node, _, name| node.lead(name, joining(b""), &[0; 50_000]).map(drop)),
    ("classic subscriptions", |node, _, name| node.lead(name, joining(&many_topics()), b"").map(drop)),
    ("last generations", |node, _, name| {
        let member_id = node.lead(name, joining(&[0; 50_000]), b"")?;
        node.join(name, JoinRequest { member_id: &member_id, ..joining(b"") }).map(drop).map_err(|no| no.error)
    }),
    ("groups that were left", |node, _, name| {
        let member_id = node.lead(name, JoinRequest { instance_id: Some("i"), ..joining(b"") }, b"")?;
        node.leave(name, &member_id);
        Ok(())
    }),
    ("protocol types", |node, _, name| {
        let member_id = node.lead(name, JoinRequest { protocol_type: &"x".repeat(4_096), ..joining(b"") }, b"")?;
        node.leave(name, &member_id);
        Ok(())
    }),
    ("KIP-848 members", |node, _, name| node.hear("g", first(name)).map(drop)),
    ("KIP-848 groups that were left", |node, _, name| {
        node.hear(name, matching("m", "t0"))?;
        node.hear(name, beat("m", -1)).map(drop)
    }),
    ("patterns", |node, _, name| node.hear(name, matching("m", "t.*")).map(drop)),
    ("upgrades", |node, _, name| {
        node.lead(name, joining(&complete(subscription(&["t0"]))), &many_partitions())?;
        node.hear(name, first("m")).map(drop)
    }),
    ("classic members of KIP-848 groups", |node, _, name| {
        node.hear(name, first("m"))?;
        node.join(name, joining(&complete(many_topics()))).map(drop).map_err(|refusal| refusal.error)
    }),
];

/// Returns the bytes that `work` has allocated and not freed.
fn kept_bytes(work: impl FnOnce()) -> usize {
    usize::try_from(allocation_counter::measure(work).bytes_current).unwrap_or(0)
}

#[test]
fn every_way_to_pile_up_state_is_counted_and_refused_at_the_limit() {
    for (way, step) in WAYS {
        let mut node = Node::new();
        let mut refusal = None;
        let kept = kept_bytes(|| {
            refusal = (0..STEP_COUNT).find_map(|number| step(&mut node, number, &number.to_string()).err());
        });
        let counted = node.counted_bytes();
        println!("{way}: {kept} bytes kept, {counted} counted");
        assert!(matches!(refusal, Some(GroupError::MemoryFull { .. })), "{way}: {refusal:?}");
        assert!(kept <= counted && counted <= 5 * kept, "{way}: {kept} bytes kept, {counted} counted");
        let Footprint { group_bytes, member_bytes } = node.groups.footprint();
        assert!(group_bytes.max(member_bytes) <= LIMIT_BYTES / 8 * 9, "{way}: {group_bytes} and {member_bytes}");
        node.groups.assert_invariants();
    }
}

#[test]
fn requests_that_store_nothing_leave_nothing_behind() {
    let mut node = Node::new();
    let kept = kept_bytes(|| {
        for number in 0..1_000 {
            let name = format!("{number:>1000}");
            let member_id = node.draw(&name).expect("there is room");
            node.leave(&name, &member_id);
            let unknown = CommitTopic { topic: &name, topic_id: None, partitions: Vec::new() };
            node.commit_topic("g", unknown).expect("nothing to refuse");
            node.groups.drop_topic(&name, None);
        }
    });
    assert!(kept < 4_096, "{kept} bytes");
    assert_eq!(node.counted_bytes(), 0);
}

#[test]
fn topics_that_appear_later_are_assigned_only_while_there_is_room() {
    let mut node = Node::new();
    node.set_topic_count(0);
    let names: Vec<String> = (0..50).map(|number| number.to_string()).collect();
    let join = |name: &String| node.hear(name, matching("m", "t.*")).expect("there is room");
    let epochs: Vec<i32> = names.iter().map(join).collect();
    node.set_topic_count(20);
    node.event_count += 1_000;
    let assigned_count = |node: &mut Node| {
        let renewed = names.iter().zip(&epochs).map(|(name, epoch)| (node.hear(name, matching("m", "t.*")), epoch));
        renewed.filter(|(new, old)| new.as_ref().expect("a member stays") > old).count()
    };
    assert!((1..50).contains(&assigned_count(&mut node)));
    assert_eq!(node.groups.room().refused(), Some(StateKind::Members));
    assert!(node.groups.footprint().member_bytes <= LIMIT_BYTES / 8 * 9);
    node.limit.member_bytes *= 4;
    node.event_count += 1_000;
    assert_eq!(assigned_count(&mut node), 50);
}

#[test]
fn groups_that_exist_work_at_and_beyond_the_limit() {
    let mut node = Node::new();
    let full = Err(GroupError::MemoryFull { kind: StateKind::Groups });
    node.commit("old", "t0", 0, "9").expect("there is room");
    let count = (0..).take_while(|number| node.commit(&format!("{number:05}"), "t0", 0, "").is_ok()).count();
    assert_eq!(node.commit("fresh", "t0", 0, ""), full);
    assert_eq!(node.commit("old", "t1", 0, ""), Ok(()), "a part of the limit is kept for groups that exist");
    node.ask(|groups, _, waiter| groups.delete_group(waiter, "00000"));
    node.ask(|groups, _, waiter| groups.delete_group(waiter, "00001"));
    assert_eq!(node.commit("fresh", "t0", 0, ""), Ok(()), "a deletion makes room");
    assert_eq!(node.groups.group_count(), count);

    node.limit.group_bytes /= 4;
    assert_eq!(node.commit("old", "t0", 0, "a longer note"), Ok(()));
    assert_eq!(node.commit("old", "t0", 1, ""), full);
    let member_id = node.lead("old", joining(&[0; 1_000]), &[0; 1_000]).expect("members have their own limit");
    node.limit.member_bytes = 0;
    let again = JoinRequest { member_id: &member_id, ..joining(&[1; 1_000]) };
    assert_eq!(node.lead("old", again, &[1; 1_000]), Ok(member_id.clone()), "a rebalance adds nothing");
}

#[test]
fn beyond_the_limit_transactions_replace_offsets_within_their_reserve() {
    let mut node = Node::new();
    (0..1_000).for_each(|partition| node.commit("old", "t0", partition, "").expect("there is room"));
    node.limit.group_bytes = node.counted_bytes() / 2;
    node.producer = Some(ProducerId(1));
    assert_eq!(node.commit("old", "t1", 0, ""), Err(GroupError::MemoryFull { kind: StateKind::Groups }));

    let count = (0..1_000).take_while(|partition| node.commit("old", "t0", *partition, "").is_ok()).count();
    let [_, pending, _] = node.groups.ledgers();
    assert!(count > 0 && pending.total() <= node.limit.group_bytes / 4, "{count} pending offsets");
}

#[test]
fn expiry_frees_all_memory() {
    let mut node = Node::new();
    let _ = node.groups.start(at(0));
    for (way, step) in WAYS {
        node.limit = node.groups.footprint() + LIMIT;
        // Some ways share one group, and refuse each other.
        let _ = step(&mut node, 1, way);
    }
    let month_ms = 30 * 24 * 3_600_000;
    for month in 1..=6 {
        let _ = node.groups.tick(at(month * month_ms));
    }
    assert_eq!(node.groups.footprint(), Footprint::default());
}
