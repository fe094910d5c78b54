//! Random schedules of groups with members of both protocols, which change between the classic and the KIP-848
//! protocol. Responses are lost, members join, leave and die, static members restart with either protocol, and
//! coordinators restart from the log. Each schedule prints its seed, and `OUZEL_GROUP_SEED` replays one.

mod support;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ouzel_groups::{
    Caller, ConsumerGroupDescription, ConsumerMemberDescription, Effects, GroupError, HeartbeatCaller, JoinedMember,
    Response, Waiter,
};
use ouzel_protocol::kafka::{
    Array, ConsumerGroupHeartbeatRequest, ConsumerProtocolAssignment, ConsumerProtocolSubscription,
    ConsumerProtocolTopic, MemberTopic,
};
use rand::rngs::SmallRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};
use support::orders::{ORDERS, Orders};
use support::snapshot::Snapshots;
use support::{Fixture, GROUP, JoinFields, caller, hasty, subscription};

const PARTITIONS: i32 = 7;

type OwnedPartitions = BTreeSet<i32>;

fn assignment(partitions: &OwnedPartitions) -> Vec<u8> {
    let topic = ConsumerProtocolTopic { topic: "orders", partitions: partitions.iter().copied().collect() };
    let mut bytes = Vec::new();
    ConsumerProtocolAssignment { assigned_partitions: [topic].into(), user_data: None }.encode(1, &mut bytes).unwrap();
    bytes
}

fn read(bytes: &[u8]) -> OwnedPartitions {
    let (_, assignment) = ConsumerProtocolAssignment::decode(bytes).unwrap();
    assignment.assigned_partitions.iter().flat_map(|topic| topic.partitions.iter().collect::<Vec<_>>()).collect()
}

/// The next request of a classic member, or the one that it waits for.
#[derive(Clone, Debug)]
enum NextRequest {
    Join(Option<Waiter>),
    Sync(Option<Waiter>, Vec<(String, Vec<u8>)>),
    Heartbeat,
}

#[derive(Clone, Debug)]
struct Client {
    is_classic: bool,
    instance: Option<String>,
    member_id: String,
    epoch: i32,
    /// The partitions that the client reads.
    owned: OwnedPartitions,
    next: NextRequest,
    is_alive: bool,
}

impl Client {
    /// Stops reading. The client joins next, as a new member.
    fn forget(&mut self, keeps_id: bool) {
        if !keeps_id {
            self.member_id.clear();
        }
        self.epoch = 0;
        self.owned.clear();
        self.next = NextRequest::Join(None);
    }

    fn caller(&self) -> Caller<'_> {
        Caller { instance_id: self.instance.as_deref(), ..caller(&self.member_id, self.epoch) }
    }
}

struct World {
    rng: SmallRng,
    fixture: Fixture,
    clients: Vec<Client>,
    /// Whether classic members keep their partitions while they rejoin (KIP-429).
    is_cooperative: bool,
    lost: bool,
    names: u32,
    has_restarted: bool,
    /// The group after the last event. `None` if it was a classic group then.
    seen: Option<ConsumerGroupDescription>,
    /// The last known state of the group as a KIP-848 group.
    last_seen: Option<ConsumerGroupDescription>,
    snapshots: Snapshots,
    /// A generator of its own, so that snapshots do not change the schedule.
    snapshot_rng: SmallRng,
}

impl World {
    fn new(seed: u64) -> World {
        let mut rng = SmallRng::seed_from_u64(seed);
        let mut fixture = Fixture::new(hasty());
        fixture.coordinator.set_topics(Arc::new(Orders(PARTITIONS as u32)));
        let is_cooperative = rng.random_bool(0.5);
        let snapshots = Snapshots::new(hasty(), Arc::new(Orders(PARTITIONS as u32)));
        let snapshot_rng = SmallRng::seed_from_u64(!seed);
        let clients = Vec::new();
        let seen = None;
        let last_seen = None;
        World {
            rng,
            fixture,
            clients,
            is_cooperative,
            lost: true,
            names: 0,
            has_restarted: false,
            seen,
            last_seen,
            snapshots,
            snapshot_rng,
        }
    }

    fn add(&mut self) {
        self.names += 1;
        let instance = self.rng.random_bool(0.3).then(|| format!("instance-{}", self.names));
        let client = self.started(instance);
        self.clients.push(client);
    }

    /// Creates a client that knows nothing but its instance id.
    fn started(&mut self, instance: Option<String>) -> Client {
        self.names += 1;
        let is_classic = self.rng.random_bool(0.5);
        let member_id = if is_classic { String::new() } else { format!("new-{}", self.names) };
        Client {
            is_classic,
            instance,
            member_id,
            epoch: 0,
            owned: OwnedPartitions::new(),
            next: NextRequest::Join(None),
            is_alive: true,
        }
    }

    fn is_lost(&mut self) -> bool {
        self.lost && self.rng.random_ratio(1, 8)
    }

    /// Lets a second pass, in which every client acts once.
    fn step(&mut self) {
        self.fixture.pass(1_000);
        let mut order: Vec<usize> = (0..self.clients.len()).filter(|at| self.clients[*at].is_alive).collect();
        order.shuffle(&mut self.rng);
        for at in order {
            let mut client = self.clients[at].clone();
            if client.is_classic {
                self.act_classic(&mut client)
            } else {
                self.act(&mut client)
            }
            self.clients[at] = client;
            self.check();
            let coordinator = &self.fixture.coordinator;
            let log = &self.fixture.log;
            self.snapshots.step(&mut self.snapshot_rng, coordinator, log, self.fixture.now);
        }
    }

    fn act(&mut self, client: &mut Client) {
        let waiter = self.fixture.waiter();
        let topic = MemberTopic { topic_id: ORDERS, partitions: client.owned.iter().copied().collect() };
        let owned = if client.owned.is_empty() { Array::EMPTY } else { [topic].into() };
        let request = ConsumerGroupHeartbeatRequest {
            group_id: GROUP,
            member_id: &client.member_id,
            member_epoch: client.epoch,
            instance_id: client.instance.as_deref(),
            rebalance_timeout_ms: 60_000,
            subscribed_topic_names: Some(["orders"].into()),
            topic_partitions: Some(owned),
            ..Default::default()
        };
        let outcome = self.hear(waiter, &request);
        if self.is_lost() {
            return;
        }
        match outcome {
            Ok(outcome) => {
                client.epoch = outcome.epoch.0;
                let assigned = outcome.assignment.expect("who says everything is told everything");
                let goal: OwnedPartitions = assigned.iter().map(|partition| partition.partition.0 as i32).collect();
                // If partitions have to be given back, the client gives them back now, and its next heartbeat reports
                // that.
                let kept: OwnedPartitions = client.owned.intersection(&goal).copied().collect();
                client.owned = if kept == client.owned { goal } else { kept };
            }
            Err(GroupError::FencedMemberEpoch { .. } | GroupError::UnknownMember) => client.forget(true),
            // The group became classic and does not know this member.
            Err(GroupError::UnknownGroup) if client.epoch != 0 => client.forget(true),
            // The previous member with this instance id has not left, and its session has not expired yet.
            Err(GroupError::UnreleasedInstance { .. }) if client.instance.is_some() => {}
            Err(error) => panic!("{error}: {client:?}"),
        }
    }

    fn hear(
        &mut self,
        waiter: Waiter,
        request: &ConsumerGroupHeartbeatRequest<'_>,
    ) -> Result<ouzel_groups::HeartbeatOutcome, GroupError> {
        let caller =
            HeartbeatCaller { client_id: "new", client_host: "/host", drawn: 0, makes_its_id: true, matches: None };
        let mut effects = Effects::new();
        self.fixture.coordinator.consumer_heartbeat(self.fixture.now, waiter, request, caller, &mut effects);
        self.fixture.take(effects);
        match self.fixture.responses.remove(&waiter) {
            Some(Response::ConsumerHeartbeat(outcome)) => outcome,
            other => panic!("{other:?}"),
        }
    }

    fn act_classic(&mut self, client: &mut Client) {
        match client.next.clone() {
            NextRequest::Heartbeat => {
                let outcome = self.fixture.heartbeat(client.caller());
                if let Err(error) = outcome
                    && !self.is_lost()
                {
                    self.refused(client, &error);
                }
            }
            NextRequest::Join(None) => {
                if !self.is_cooperative {
                    client.owned.clear();
                }
                let mut metadata = subscription(&["orders"]);
                let encoded = assignment(&client.owned);
                metadata.extend_from_slice(&encoded[2..encoded.len() - 4]);
                let protocols = vec![("any", metadata)];
                // A member with an id may leave out its instance id.
                let is_named = client.member_id.is_empty() || self.rng.random_ratio(3, 4);
                let instance_id = client.instance.as_deref().filter(|_| is_named);
                let joining =
                    JoinFields { member_id: &client.member_id, instance_id, protocols, ..JoinFields::default() };
                let waiter = self.fixture.ask_join(&joining);
                client.next = NextRequest::Join(Some(waiter));
                self.hear_join(client, waiter);
            }
            NextRequest::Join(Some(waiter)) => self.hear_join(client, waiter),
            NextRequest::Sync(None, parts) => {
                let parts: Vec<(&str, &[u8])> = parts.iter().map(|(id, part)| (id.as_str(), part.as_slice())).collect();
                let waiter = self.fixture.ask_sync(client.caller(), &parts);
                if let NextRequest::Sync(pending, _) = &mut client.next {
                    *pending = Some(waiter);
                }
                self.hear_sync(client, waiter);
            }
            NextRequest::Sync(Some(waiter), _) => self.hear_sync(client, waiter),
        }
    }

    fn hear_join(&mut self, client: &mut Client, waiter: Waiter) {
        match self.fixture.responses.remove(&waiter) {
            None => assert!(self.fixture.is_parked(waiter)),
            Some(_) if self.is_lost() => client.next = NextRequest::Join(None),
            Some(Response::Join(Ok(outcome))) => {
                client.member_id = outcome.member_id.to_string();
                client.epoch = outcome.generation.0;
                client.next = NextRequest::Sync(None, share(&outcome.members));
            }
            Some(Response::Join(Err(refusal))) if refusal.error == GroupError::MemberIdRequired => {
                client.member_id = refusal.member_id.expect("an id").to_string();
                client.next = NextRequest::Join(None);
            }
            Some(Response::Join(Err(refusal))) => self.refused(client, &refusal.error),
            other => panic!("{other:?}"),
        }
    }

    fn hear_sync(&mut self, client: &mut Client, waiter: Waiter) {
        match self.fixture.responses.remove(&waiter) {
            None => assert!(self.fixture.is_parked(waiter)),
            Some(_) if self.is_lost() => {
                if let NextRequest::Sync(pending, _) = &mut client.next {
                    *pending = None;
                }
            }
            Some(Response::Sync(Ok(outcome))) => {
                let goal = read(&outcome.assignment);
                let gives_back = !client.owned.is_subset(&goal);
                client.owned = goal;
                client.next = if gives_back { NextRequest::Join(None) } else { NextRequest::Heartbeat };
            }
            Some(Response::Sync(Err(error))) => self.refused(client, &error),
            other => panic!("{other:?}"),
        }
    }

    fn refused(&mut self, client: &mut Client, error: &GroupError) {
        match error {
            GroupError::RebalanceInProgress => client.next = NextRequest::Join(None),
            GroupError::UnknownMember => client.forget(false),
            // If the coordinator restarted before the leader had assigned, the generation was not written, and neither
            // were the members that rejoined in it.
            GroupError::IllegalGeneration { expected, got } if self.has_restarted && got > expected => {
                client.forget(true);
            }
            GroupError::FencedInstance if self.has_restarted => client.forget(false),
            GroupError::IllegalGeneration { .. } => {
                // Apart from restarts, only a member that was still on its way to the latest assignment can miss a
                // generation, when the group becomes classic again.
                let group = self.last_seen.as_ref().expect("its broker assigned once");
                let member = group.members.iter().find(|member| member.member_id.as_str() == client.member_id);
                let is_behind = member.is_some_and(|member| member.current.epoch < group.assignment_epoch);
                assert!(is_behind, "{error}: {client:?}, {group:#?}");
                client.forget(true);
            }
            error => panic!("{error}: {client:?}"),
        }
    }

    fn disturb(&mut self) {
        let alive: Vec<usize> = (0..self.clients.len()).filter(|at| self.clients[*at].is_alive).collect();
        match self.rng.random_range(0..6) {
            0 | 1 if alive.len() < 5 => self.add(),
            2 => self.restart(),
            3 | 4 if !alive.is_empty() => {
                let at = alive[self.rng.random_range(0..alive.len())];
                self.clients[at].is_alive = false;
                self.clients[at].owned.clear();
                if self.rng.random_bool(0.5) {
                    self.leave(at);
                }
            }
            5 if alive.len() < 5 => {
                let is_away = |client: &Client| !client.is_alive && client.instance.is_some();
                if let Some(at) = self.clients.iter().position(is_away) {
                    self.clients[at] = self.started(self.clients[at].instance.clone());
                }
            }
            _ => {}
        }
    }

    fn leave(&mut self, at: usize) {
        let client = self.clients[at].clone();
        if client.is_classic {
            self.fixture.leave(&[(&client.member_id, client.instance.as_deref())]);
        } else if client.epoch > 0 {
            let waiter = self.fixture.waiter();
            let request = ConsumerGroupHeartbeatRequest {
                group_id: GROUP,
                member_id: &client.member_id,
                instance_id: client.instance.as_deref(),
                member_epoch: -1,
                ..Default::default()
            };
            let _ = self.hear(waiter, &request);
        }
    }

    /// Restarts the coordinator from its log. Clients that wait for a response send their requests again.
    fn restart(&mut self) {
        self.fixture.restart();
        self.has_restarted = true;
        self.fixture.coordinator.set_topics(Arc::new(Orders(PARTITIONS as u32)));
        self.snapshots.restarted();
        for client in &mut self.clients {
            match &mut client.next {
                NextRequest::Join(waiter) | NextRequest::Sync(waiter, _) => *waiter = None,
                NextRequest::Heartbeat => {}
            }
        }
    }

    fn check(&mut self) {
        self.check_untouched();
        let mut readers = BTreeMap::new();
        for client in &self.clients {
            for partition in &client.owned {
                if let Some(other) = readers.insert(*partition, &client.member_id) {
                    panic!("{other} and {} both read {partition}: {:#?}", client.member_id, self.clients);
                }
            }
        }
    }

    /// Checks that no member has lost a partition that it had and that is still part of its target.
    fn check_untouched(&mut self) {
        let group = self.fixture.coordinator.describe_consumer(GROUP);
        if let (Some(before), Some(after)) = (&self.seen, &group) {
            for member in &after.members {
                let instance = |member: &ConsumerMemberDescription| member.subscription.instance_id.clone();
                let is_same = |was: &&ConsumerMemberDescription| {
                    was.member_id == member.member_id || instance(was).is_some_and(|id| Some(id) == instance(member))
                };
                let Some(was) = before.members.iter().find(is_same) else { continue };
                let untouched = was.current.assigned.and(&member.target);
                assert!(untouched.minus(&member.current.assigned).is_empty(), "{before:#?}, {after:#?}");
            }
        }
        if group.is_some() {
            self.last_seen.clone_from(&group);
        }
        self.seen = group;
    }

    fn check_settled(&self) {
        let alive: Vec<_> = self.clients.iter().filter(|client| client.is_alive).collect();
        let all: usize = alive.iter().map(|client| client.owned.len()).sum();
        let expected = if alive.is_empty() { 0 } else { PARTITIONS as usize };
        assert_eq!(all, expected, "{:#?} {:#?}", self.clients, self.fixture.coordinator.describe_consumer(GROUP));
        if alive.is_empty() {
            return;
        }
        let kind = if alive.iter().all(|client| client.is_classic) { "Classic" } else { "Consumer" };
        assert_eq!(self.fixture.coordinator.list(&["Stable"], &[kind]).len(), 1);
        let most = alive.iter().map(|client| client.owned.len()).max().unwrap_or(0);
        let fewest = alive.iter().map(|client| client.owned.len()).min().unwrap_or(0);
        assert!(most <= fewest + 1, "{:#?}", self.clients);
    }
}

/// Assigns the partitions as a leader does. A partition that another member still owns is left out: its owner gives it
/// back and rejoins.
fn share(members: &[JoinedMember]) -> Vec<(String, Vec<u8>)> {
    let owned: Vec<OwnedPartitions> = members
        .iter()
        .map(|member| {
            let (_, embedded) = ConsumerProtocolSubscription::decode(&member.metadata).unwrap();
            embedded.owned_partitions.iter().flat_map(|topic| topic.partitions.iter().collect::<Vec<_>>()).collect()
        })
        .collect();
    let mut parts = vec![OwnedPartitions::new(); members.len()];
    for partition in 0..PARTITIONS {
        let Some(wanted) = (partition as usize).checked_rem(members.len()) else { break };
        let has = owned.iter().position(|owned| owned.contains(&partition));
        if has.is_none_or(|has| has == wanted) {
            parts[wanted].insert(partition);
        }
    }
    members.iter().zip(parts).map(|(member, part)| (member.member_id.to_string(), assignment(&part))).collect()
}

fn run(seed: u64) {
    println!("OUZEL_GROUP_SEED={seed}");
    let mut world = World::new(seed);
    for _ in 0..world.rng.random_range(10..250) {
        if world.rng.random_ratio(1, 4) {
            world.disturb();
        }
        world.step();
    }
    world.snapshots.check(&world.fixture.log, world.fixture.now);
    world.lost = false;
    (0..200).for_each(|_| world.step());
    world.check_settled();
}

#[test]
#[ignore = "slow: a long search"]
fn members_of_both_protocols_never_share_a_partition_and_settle() {
    if let Ok(seed) = std::env::var("OUZEL_GROUP_SEED") {
        return run(seed.parse().expect("a number"));
    }
    (0..600).for_each(run);
}
