//! A coordinator with its log and a clock that the tests control. Every effect passes through [`Fixture::take`], so a
//! waiter that gets two responses fails any test.
#![allow(dead_code, unreachable_pub, reason = "each test binary uses its part")]

pub mod consumer;
pub mod orders;
pub mod seeds;
pub mod shard;
pub mod snapshot;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ouzel_groups::{
    Caller, ClassicProtocol, CommitPartition, CommitTopic, DeleteTopicOffsets, Effects, Generation, GroupConfig,
    GroupCoordinator, GroupError, GroupRecord, JoinOutcome, JoinRefusal, JoinRequest, LeavingMember, LeftMember,
    MonotonicMs, Now, OffsetCommitRequest, Response, SyncOutcome, SyncRequest, TopicOutcomes, Waiter, WallMs,
};
use ouzel_protocol::{PartitionIndex, TopicId};

/// Wall clock time at which the monotonic clock shows 0.
pub const WALL_START: i64 = 1_700_000_000_000;

/// Id of the group in most tests.
pub const GROUP: &str = "readers";

/// A coordinator with its log and its responses.
#[derive(Clone)]
pub struct Fixture {
    pub coordinator: GroupCoordinator,
    pub now: Now,
    /// All records that were appended.
    pub log: Vec<GroupRecord>,
    /// Responses that no test has taken yet.
    pub responses: BTreeMap<Waiter, Response>,
    waiters: BTreeSet<Waiter>,
    responded: BTreeSet<Waiter>,
    config: GroupConfig,
    drawn: u128,
}

/// The fields of a join request. By default a consumer joins with version 5 and the protocol `range`.
#[derive(Clone, Debug)]
pub struct JoinFields<'a> {
    pub group: &'a str,
    pub member_id: &'a str,
    pub instance_id: Option<&'a str>,
    pub session_ms: i32,
    pub rebalance_ms: i32,
    pub protocol_type: &'a str,
    pub protocols: Vec<(&'a str, Vec<u8>)>,
    pub version: i16,
}

impl Default for JoinFields<'_> {
    fn default() -> Self {
        Self {
            group: GROUP,
            member_id: "",
            instance_id: None,
            session_ms: 10_000,
            rebalance_ms: 60_000,
            protocol_type: "consumer",
            protocols: vec![("range", subscription(&["orders"]))],
            version: 5,
        }
    }
}

/// Returns the same join for a member that has an id.
pub fn again<'a>(member_id: &'a str, joining: &JoinFields<'a>) -> JoinFields<'a> {
    JoinFields { member_id, ..joining.clone() }
}

/// Returns the join of a static member.
pub fn fixed(instance_id: &str) -> JoinFields<'_> {
    JoinFields { instance_id: Some(instance_id), ..JoinFields::default() }
}

/// Returns the identity of a static member in its requests.
pub fn instance<'a>(member_id: &'a str, instance_id: &'a str, generation: i32) -> Caller<'a> {
    Caller { instance_id: Some(instance_id), ..caller(member_id, generation) }
}

/// A topic with its id, and its partitions with offsets and metadata.
pub type CommitFields<'a> = (&'a str, Option<u128>, &'a [(u32, u64, &'a str)]);

/// Returns the subscription to these topics, as a consumer sends it to its leader.
pub fn subscription(topics: &[&str]) -> Vec<u8> {
    let mut bytes = vec![0, 1];
    bytes.extend_from_slice(&(topics.len() as u32).to_be_bytes());
    for topic in topics {
        bytes.extend_from_slice(&(topic.len() as u16).to_be_bytes());
        bytes.extend_from_slice(topic.as_bytes());
    }
    bytes.extend_from_slice(&[0xff; 4]);
    bytes
}

/// Returns settings without the initial delay, so that the first member joins at once.
pub fn hasty() -> GroupConfig {
    GroupConfig { initial_rebalance_delay_ms: 0, ..GroupConfig::default() }
}

pub fn caller(member_id: &str, generation: i32) -> Caller<'_> {
    Caller { member_id, instance_id: None, generation: Generation(generation) }
}

impl Fixture {
    pub fn new(config: GroupConfig) -> Self {
        Self::restarted(config, Vec::new(), 0, 0)
    }

    /// Creates a coordinator that starts from `log` at `monotonic_ms`.
    pub fn restarted(config: GroupConfig, log: Vec<GroupRecord>, monotonic_ms: u64, drawn: u128) -> Self {
        let mut fixture = Self {
            coordinator: GroupCoordinator::new(config),
            now: at(monotonic_ms),
            log: log.clone(),
            responses: BTreeMap::new(),
            waiters: BTreeSet::new(),
            responded: BTreeSet::new(),
            config,
            drawn,
        };
        for record in log {
            fixture.coordinator.apply(record).expect("what a coordinator wrote can be read");
        }
        let effects = fixture.coordinator.start(fixture.now);
        fixture.take(effects);
        fixture
    }

    /// Replaces the coordinator by one that starts from the log. Requests that wait are forgotten, because the shard
    /// responds to them.
    pub fn restart(&mut self) {
        self.restart_with(self.log.clone());
    }

    pub fn restart_with(&mut self, log: Vec<GroupRecord>) {
        *self = Self::restarted(self.config, log, self.now.monotonic.0, self.drawn);
    }

    /// Handles effects as a shard does: appends the records and stores the responses.
    pub fn take(&mut self, effects: Effects) {
        self.log.extend(effects.records);
        for (waiter, response) in effects.responses {
            assert!(self.waiters.contains(&waiter), "{waiter:?} never asked");
            assert!(self.responded.insert(waiter), "{waiter:?} has two responses: {response:?}");
            self.responses.insert(waiter, response);
        }
        self.coordinator.assert_invariants();
        let parked: BTreeSet<Waiter> = self.coordinator.parked().collect();
        let owed: BTreeSet<Waiter> = self.waiters.difference(&self.responded).copied().collect();
        assert_eq!(parked, owed, "who is owed a response is parked, and nobody else");
    }

    pub fn waiter(&mut self) -> Waiter {
        let waiter = Waiter(self.waiters.len() as u64);
        self.waiters.insert(waiter);
        waiter
    }

    /// Lets time pass. The coordinator ticks at each of its deadlines.
    pub fn pass(&mut self, ms: u64) {
        let end = self.now.monotonic.0 + ms;
        for _ in 0..100_000 {
            let next = self.coordinator.next_deadline();
            if next > MonotonicMs(end) {
                break;
            }
            self.now = at(next.0.max(self.now.monotonic.0));
            let effects = self.coordinator.tick(self.now);
            self.take(effects);
        }
        assert!(self.coordinator.next_deadline() > MonotonicMs(end), "ticks come to an end");
        self.now = at(end);
    }

    pub fn ask_join(&mut self, joining: &JoinFields<'_>) -> Waiter {
        let waiter = self.waiter();
        self.drawn += 1;
        let protocols = joining.protocols.iter().map(|(name, metadata)| ClassicProtocol {
            name: Arc::from(*name),
            metadata: Arc::from(metadata.as_slice()),
        });
        let request = JoinRequest {
            member_id: joining.member_id,
            instance_id: joining.instance_id,
            client_id: "client",
            client_host: "/127.0.0.1",
            session_timeout_ms: joining.session_ms,
            rebalance_timeout_ms: joining.rebalance_ms,
            protocol_type: joining.protocol_type,
            protocols: protocols.collect(),
            drawn: self.drawn,
            takes_id_first: joining.version >= 4,
            skips_assignment: joining.version >= 9,
        };
        let effects = self.coordinator.join(self.now, waiter, joining.group, request);
        self.take(effects);
        waiter
    }

    /// Sends a join as `ask_join` does. If the client is given an id, it joins again with the id.
    pub fn join_twice(&mut self, joining: &JoinFields<'_>) -> Waiter {
        let waiter = self.ask_join(joining);
        match self.responses.get(&waiter) {
            Some(Response::Join(Err(JoinRefusal { member_id: Some(given), error: GroupError::MemberIdRequired }))) => {
                let given = given.clone();
                self.responses.remove(&waiter);
                self.ask_join(&JoinFields { member_id: given.as_str(), ..joining.clone() })
            }
            _ => waiter,
        }
    }

    pub fn ask_sync(&mut self, caller: Caller<'_>, assignments: &[(&str, &[u8])]) -> Waiter {
        self.ask_sync_as(caller, None, None, assignments)
    }

    pub fn ask_sync_as(
        &mut self,
        caller: Caller<'_>,
        protocol_type: Option<&str>,
        protocol: Option<&str>,
        assignments: &[(&str, &[u8])],
    ) -> Waiter {
        let waiter = self.waiter();
        let assignments = assignments.iter().map(|(member_id, part)| (*member_id, Arc::from(*part))).collect();
        let request = SyncRequest { caller, protocol_type, protocol, assignments };
        let effects = self.coordinator.sync(self.now, waiter, GROUP, request);
        self.take(effects);
        waiter
    }

    pub fn heartbeat(&mut self, caller: Caller<'_>) -> Result<(), GroupError> {
        self.coordinator.heartbeat(self.now, GROUP, caller)
    }

    pub fn leave(&mut self, leaving: &[(&str, Option<&str>)]) -> Vec<LeftMember> {
        let waiter = self.waiter();
        let leaving: Vec<_> = leaving
            .iter()
            .map(|(member_id, instance_id)| LeavingMember { member_id, instance_id: *instance_id })
            .collect();
        let effects = self.coordinator.leave(self.now, waiter, GROUP, &leaving);
        self.take(effects);
        match self.responses.remove(&waiter) {
            Some(Response::Leave(Ok(results))) => results,
            other => panic!("expected results, got {other:?}"),
        }
    }

    pub fn ask_commit(&mut self, caller: Caller<'_>, topics: &[CommitFields<'_>]) -> Waiter {
        self.ask_commit_for(caller, None, topics)
    }

    pub fn ask_commit_for(
        &mut self,
        caller: Caller<'_>,
        retention_ms: Option<u64>,
        topics: &[CommitFields<'_>],
    ) -> Waiter {
        let waiter = self.waiter();
        let mut commit_topics = Vec::new();
        for (topic, topic_id, partitions) in topics {
            let partitions: Vec<CommitPartition<'_>> = partitions
                .iter()
                .map(|(partition, offset, metadata)| CommitPartition {
                    partition: PartitionIndex(*partition),
                    offset: offset.cast_signed(),
                    leader_epoch: None,
                    metadata,
                })
                .collect();
            commit_topics.push(CommitTopic { topic, topic_id: topic_id.map(TopicId), partitions });
        }
        let request = OffsetCommitRequest { caller, retention_ms, topics: commit_topics };
        let effects = self.coordinator.commit_offsets(self.now, waiter, GROUP, request);
        self.take(effects);
        waiter
    }

    /// Commits one offset.
    pub fn commit(&mut self, caller: Caller<'_>, topic: &str, partition: u32, offset: u64) -> Result<(), GroupError> {
        let waiter = self.ask_commit(caller, &[(topic, None, &[(partition, offset, "")])]);
        self.committed(waiter).map(|results| results[0].partitions[0].outcome.clone()).and_then(|outcome| outcome)
    }

    pub fn committed(&mut self, waiter: Waiter) -> Result<Vec<TopicOutcomes>, GroupError> {
        match self.responses.remove(&waiter) {
            Some(Response::OffsetCommit(outcome)) => outcome,
            other => panic!("expected the response to a commit, got {other:?}"),
        }
    }

    /// Returns the committed offset.
    pub fn offset(&self, topic: &str, partition: u32) -> Option<u64> {
        let commit = self.coordinator.group(GROUP)?.offsets().get(topic, PartitionIndex(partition))?;
        Some(commit.position()?.0)
    }

    pub fn delete_offsets(&mut self, topic: &str, partitions: &[u32]) -> Result<Vec<TopicOutcomes>, GroupError> {
        let waiter = self.waiter();
        let partitions = partitions.iter().map(|partition| PartitionIndex(*partition)).collect();
        let effects = self.coordinator.delete_offsets(waiter, GROUP, &[DeleteTopicOffsets { topic, partitions }]);
        self.take(effects);
        match self.responses.remove(&waiter) {
            Some(Response::OffsetDelete(outcome)) => outcome,
            other => panic!("expected the response to a deletion, got {other:?}"),
        }
    }

    pub fn delete_group(&mut self) -> Result<(), GroupError> {
        let waiter = self.waiter();
        let effects = self.coordinator.delete_group(waiter, GROUP);
        self.take(effects);
        match self.responses.remove(&waiter) {
            Some(Response::DeleteGroup(outcome)) => outcome,
            other => panic!("expected the response to a deletion, got {other:?}"),
        }
    }

    pub fn is_parked(&self, waiter: Waiter) -> bool {
        assert!(self.waiters.contains(&waiter));
        !self.responded.contains(&waiter)
    }

    /// Returns the response to a join.
    #[track_caller]
    pub fn joined(&mut self, waiter: Waiter) -> Result<JoinOutcome, JoinRefusal> {
        match self.responses.remove(&waiter) {
            Some(Response::Join(outcome)) => outcome,
            other => panic!("expected the response to a join, got {other:?}"),
        }
    }

    /// Returns the error of a refused join.
    #[track_caller]
    pub fn refused(&mut self, waiter: Waiter) -> GroupError {
        self.joined(waiter).expect_err("it is refused").error
    }

    /// Returns the response to a sync.
    #[track_caller]
    pub fn synced(&mut self, waiter: Waiter) -> Result<SyncOutcome, GroupError> {
        match self.responses.remove(&waiter) {
            Some(Response::Sync(outcome)) => outcome,
            other => panic!("expected the response to a sync, got {other:?}"),
        }
    }

    /// Returns Kafka's name for the state of the group.
    pub fn state(&self) -> &'static str {
        self.coordinator.describe_classic(GROUP).map_or("Dead", |group| group.state)
    }

    /// Brings `members` into one stable generation and returns their ids in the same order, the leader first. The
    /// assignment of each member is one byte: its index.
    pub fn stable(&mut self, members: &[JoinFields<'_>]) -> Vec<String> {
        let mut waiters = vec![self.join_twice(&members[0])];
        self.pass(u64::from(self.config.initial_rebalance_delay_ms));
        let mut ids = vec![self.joined(waiters[0]).expect("the first joins").member_id.to_string()];
        for member in &members[1..] {
            waiters.push(self.join_twice(member));
            // The new member has begun a rebalance, so the earlier members rejoin.
            for (at, id) in ids.clone().iter().enumerate() {
                waiters[at] = self.ask_join(&JoinFields { member_id: id, ..members[at].clone() });
            }
            let outcomes: Vec<_> = waiters.iter().map(|waiter| self.responses.remove(waiter)).collect();
            let last = outcomes.into_iter().next_back().flatten();
            let Some(Response::Join(Ok(outcome))) = last else { panic!("expected a generation, got {last:?}") };
            ids.push(outcome.member_id.to_string());
        }
        let generation = self.coordinator.describe_classic(GROUP).expect("it is there").generation.0;
        let instances: Vec<_> = members.iter().map(|member| member.instance_id).collect();
        let who = |at: usize| Caller { instance_id: instances[at], ..caller(&ids[at], generation) };
        let parts: Vec<_> = (0..ids.len()).map(|at| vec![at as u8]).collect();
        let assignments: Vec<_> = ids.iter().zip(&parts).map(|(id, part)| (id.as_str(), part.as_slice())).collect();
        let syncs: Vec<_> =
            (0..ids.len()).map(|at| self.ask_sync(who(at), if at == 0 { &assignments } else { &[] })).collect();
        for (waiter, part) in syncs.into_iter().zip(&parts) {
            assert_eq!(self.synced(waiter).expect("an assignment").assignment[..], part[..]);
        }
        assert_eq!(self.state(), "Stable");
        ids
    }
}

pub fn at(monotonic_ms: u64) -> Now {
    Now { monotonic: MonotonicMs(monotonic_ms), wall: WallMs(WALL_START + monotonic_ms as i64) }
}
