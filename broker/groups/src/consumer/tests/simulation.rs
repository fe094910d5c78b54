//! Random schedules: members that behave like Kafka's clients, slow and lost messages, crashes, static restarts,
//! changes of subscriptions and topics, and a coordinator that restarts from its durable records. Every failure prints
//! its seed; `OUZEL_GROUP_SEED` runs that seed again.

use std::collections::BTreeMap;

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use super::support::*;
use super::*;
use crate::error::GroupError;
use crate::partition_set::{PartitionSet, TopicPartition};

const SESSION_MS: u64 = 45_000;
/// Longer than a session, as in Kafka's clients: a client that hears nothing for so long has given up before.
const REBALANCE_MS: u64 = 60_000;
const REQUEST_TIMEOUT_MS: u64 = 3_000;
const NAMES: [&str; 3] = ["a", "b", "c"];

/// A consumer that behaves like Kafka's clients.
#[derive(Debug)]
struct Client {
    number: u32,
    /// Number of starts of this consumer. Each start has a new member id and begins without memory.
    starts: u32,
    instance: Option<String>,
    member_id: String,
    epoch: i32,
    /// Partitions that the client reads, because it believes that they are its own.
    owned: PartitionSet,
    /// Partitions in the last assignment that the client received.
    goal: PartitionSet,
    /// Time at which the client starts to read the new partitions in `goal`, for which it needs metadata first.
    takes_at: Option<u64>,
    /// Time at which the client has revoked the partitions that are not in `goal`.
    revokes_at: Option<u64>,
    /// Time by which the coordinator must have heard of that. Afterwards it may give all partitions of this client to
    /// others.
    revoked_until: Option<u64>,
    names: Vec<&'static str>,
    pattern: Option<&'static str>,
    is_full: bool,
    /// Whether a timeout makes the next heartbeat a full one. It does in Java, but not in librdkafka.
    reports_timeouts: bool,
    next_at: u64,
    /// Number of the request in flight, and the time at which it was sent.
    asking: Option<(u64, u64)>,
    heard_at: u64,
    is_alive: bool,
}

#[derive(Clone, Debug)]
struct SentHeartbeat {
    client: usize,
    starts: u32,
    request: u64,
    member_id: String,
    epoch: i32,
    instance: Option<String>,
    owned: Option<PartitionSet>,
    subscription: Option<(Vec<&'static str>, Option<&'static str>)>,
}

enum Message {
    Request(SentHeartbeat),
    Response(SentHeartbeat, Result<HeartbeatOutcome, GroupError>),
}

struct World {
    rng: SmallRng,
    fixture: Fixture,
    clients: Vec<Client>,
    /// Messages in flight, by the time at which they arrive.
    messages: BTreeMap<(u64, u64), Message>,
    /// Effects that are not durable yet: the time at which they will be, the records, and the response.
    undurable: Vec<(u64, Vec<ConsumerRecord>, Option<Message>)>,
    sequence: u64,
    /// One of so many messages is lost; 0 if none is.
    lost: u32,
}

impl World {
    fn new(seed: u64) -> World {
        let mut rng = SmallRng::seed_from_u64(seed);
        let count = |rng: &mut SmallRng| rng.random_range(1..8);
        let fixture = Fixture::new(&[("a", count(&mut rng)), ("b", count(&mut rng))]);
        let clients = (0..rng.random_range(1..6)).map(|number| Client::new(number, &mut rng)).collect();
        let lost = rng.random_range(0..2) * rng.random_range(3..30);
        World { rng, fixture, clients, messages: BTreeMap::new(), undurable: Vec::new(), sequence: 0, lost }
    }

    fn send(&mut self, message: Message) {
        if self.lost > 0 && self.rng.random_ratio(1, self.lost) {
            return;
        }
        self.sequence += 1;
        // A client has only one request in flight, so messages never overtake each other.
        let arrives = self.fixture.now + self.rng.random_range(1..400);
        self.messages.insert((arrives, self.sequence), message);
    }

    /// Lets 50 ms pass.
    fn step(&mut self) {
        self.fixture.now += 50;
        self.deliver();
        for index in 0..self.clients.len() {
            self.act(index);
        }
        let before = self.fixture.records.len();
        self.fixture.tick();
        self.keep(before, None);
        self.settle();
        self.check();
    }

    fn deliver(&mut self) {
        let later = self.messages.split_off(&(self.fixture.now + 1, 0));
        for message in std::mem::replace(&mut self.messages, later).into_values() {
            match message {
                Message::Request(sent) => self.respond(sent),
                Message::Response(sent, outcome) => self.hear(sent, outcome),
            }
        }
    }

    /// Lets the coordinator handle a request.
    fn respond(&mut self, sent: SentHeartbeat) {
        let before = self.fixture.records.len();
        let names = sent.subscription.as_ref().map(|(names, _)| names.as_slice());
        let request = ouzel_protocol::kafka::ConsumerGroupHeartbeatRequest {
            instance_id: sent.instance.as_deref(),
            rebalance_timeout_ms: if sent.subscription.is_some() { REBALANCE_MS as i32 } else { -1 },
            subscribed_topic_names: names.map(Into::into),
            subscribed_topic_regex: sent.subscription.as_ref().map(|(_, pattern)| pattern.unwrap_or_default()),
            topic_partitions: sent.owned.as_ref().map(member_topics),
            ..beat(&sent.member_id, sent.epoch)
        };
        let outcome = self.fixture.hear(&request);
        if outcome.as_ref().is_ok_and(|outcome| outcome.epoch.0 > 0 && outcome.assignment.is_none()) {
            self.check_knows_assignment(&sent);
        }
        self.keep(before, Some(Message::Response(sent, outcome)));
    }

    /// Holds back records and a response until they are durable. Effects become durable in order.
    fn keep(&mut self, before: usize, response: Option<Message>) {
        let records = self.fixture.records.split_off(before);
        let last = self.undurable.last().map_or(0, |(at, ..)| *at);
        let at = last.max(self.fixture.now + self.rng.random_range(0..150));
        self.undurable.push((at, records, response));
    }

    fn settle(&mut self) {
        let durable = self.undurable.iter().take_while(|(at, ..)| *at <= self.fixture.now).count();
        for (_, records, response) in self.undurable.drain(..durable).collect::<Vec<_>>() {
            self.fixture.records.extend(records);
            if let Some(response) = response {
                self.send(response);
            }
        }
    }

    /// Ends the coordinator, and starts another one from the log.
    fn restart(&mut self) {
        self.undurable.clear();
        let before = self.fixture.records.len();
        self.fixture.restart();
        self.keep(before, None);
    }

    /// Lets a client handle a response, unless the client has given up on it.
    fn hear(&mut self, sent: SentHeartbeat, outcome: Result<HeartbeatOutcome, GroupError>) {
        let now = self.fixture.now;
        let slow = if self.rng.random_ratio(1, 12) { 80_000 } else { 6_000 };
        let delay = self.rng.random_range(0..slow);
        let metadata_delay = self.rng.random_range(0..4 * REQUEST_TIMEOUT_MS);
        let client = &mut self.clients[sent.client];
        let Some((request, sent_at)) = client.asking else { return };
        if request != sent.request || client.starts != sent.starts || !client.is_alive {
            return;
        }
        client.asking = None;
        client.next_at = now + 3_000;
        match outcome {
            Ok(outcome) => {
                // The coordinator asked for partitions back at some time since it last heard this client.
                let revoked_since = std::mem::replace(&mut client.heard_at, sent_at);
                // Changes since the request was sent must still be reported.
                let said_all = sent.owned.as_ref() == Some(&client.owned)
                    && sent.subscription == Some((client.names.clone(), client.pattern));
                client.is_full &= !said_all;
                client.epoch = outcome.epoch.0;
                if let Some(goal) = outcome.assignment {
                    client.goal = goal;
                    client.is_full |= client.owned != client.goal;
                }
                if client.owned.minus(&client.goal).is_empty() {
                    if client.owned != client.goal {
                        client.takes_at.get_or_insert(now + metadata_delay);
                    }
                    client.revokes_at = None;
                    if said_all {
                        client.revoked_until = None;
                    }
                } else if client.revokes_at.is_none() {
                    client.revokes_at = Some(now + delay);
                    client.revoked_until.get_or_insert(revoked_since + REBALANCE_MS);
                }
            }
            Err(GroupError::UnreleasedInstance { .. }) => {}
            Err(GroupError::FencedMemberEpoch { .. } | GroupError::UnknownMember) => client.abandon(),
            // Another client has the same instance id, so this one ends.
            Err(GroupError::FencedInstance) => client.is_alive = false,
            Err(error) => panic!("{error}"),
        }
    }

    /// Lets a client act on its own: give up, revoke partitions, or send a request.
    fn act(&mut self, index: usize) {
        let now = self.fixture.now;
        let client = &mut self.clients[index];
        if !client.is_alive {
            return;
        }
        let is_lost = now >= client.heard_at + SESSION_MS - 1_000;
        if client.revoked_until.is_some_and(|until| now >= until) {
            client.abandon();
        }
        if client.takes_at.take_if(|at| now >= *at).is_some() {
            client.owned = client.owned.or(&client.goal);
            client.is_full = true;
        }
        if client.revokes_at.is_some_and(|at| now >= at) {
            client.owned = client.goal.clone();
            client.revokes_at = None;
            client.is_full = true;
            client.next_at = now;
        }
        if is_lost && client.epoch != 0 {
            client.abandon();
        }
        if client.asking.is_some_and(|(_, sent_at)| now >= sent_at + REQUEST_TIMEOUT_MS) {
            client.asking = None;
            client.is_full |= client.reports_timeouts;
            client.next_at = now;
        }
        if client.asking.is_none() && now >= client.next_at {
            self.sequence += 1;
            let sent = client.request(index, self.sequence);
            if client.epoch == 0 {
                client.heard_at = now;
            }
            client.asking = Some((self.sequence, now));
            self.send(Message::Request(sent));
        }
    }

    /// Causes a random fault or a random change of clients, subscriptions or topics.
    fn disturb(&mut self) {
        let index = self.rng.random_range(0..self.clients.len());
        match self.rng.random_range(0..12) {
            0 => self.restart(),
            1 => self.clients[index].is_alive = false,
            2 | 3 => self.leave(index),
            4 | 5 => {
                let client = &mut self.clients[index];
                if !client.is_alive {
                    client.start(self.fixture.now);
                }
            }
            6 => {
                let (names, pattern) = wish(&mut self.rng);
                let client = &mut self.clients[index];
                client.names = names;
                client.pattern = pattern;
                client.is_full = true;
            }
            7 => {
                let name = NAMES[self.rng.random_range(0..3)];
                let count = self.fixture.topics.topics.get(name).map_or(0, |view| view.partition_count);
                self.fixture.topics.set(name, count + self.rng.random_range(1..4));
            }
            8 => self.fixture.topics.delete(NAMES[self.rng.random_range(0..3)]),
            9 if self.clients.len() < 7 => {
                let number = self.clients.len() as u32;
                let mut client = Client::new(number, &mut self.rng);
                client.heard_at = self.fixture.now;
                self.clients.push(client);
            }
            _ => {}
        }
    }

    /// Lets a client leave: a static one for a while, another one for good.
    fn leave(&mut self, index: usize) {
        self.sequence += 1;
        let client = &mut self.clients[index];
        if !client.is_alive || client.epoch == 0 || client.asking.is_some() {
            return;
        }
        let epoch = if client.instance.is_some() { -2 } else { -1 };
        let sent = SentHeartbeat { epoch, owned: None, subscription: None, ..client.request(index, self.sequence) };
        client.is_alive = false;
        self.send(Message::Request(sent));
    }

    /// Checks that no partition is read by two clients that both have reason to believe that it is their own.
    fn check(&self) {
        let mut readers: BTreeMap<TopicPartition, u32> = BTreeMap::new();
        for client in self.clients.iter().filter(|client| client.is_alive) {
            for partition in client.owned.iter() {
                if let Some(other) = readers.insert(partition, client.number) {
                    panic!("{other} and {} both read {partition:?}: {:#?}", client.number, self.clients);
                }
            }
        }
    }

    /// Checks that the sender of a heartbeat already has its assignment, unless it has given up on that heartbeat.
    fn check_knows_assignment(&self, sent: &SentHeartbeat) {
        let client = &self.clients[sent.client];
        if client.epoch == sent.epoch && client.asking.is_some_and(|(request, _)| request == sent.request) {
            assert_eq!(client.goal, self.fixture.assigned(&sent.member_id), "the response omits a change: {client:?}");
        }
    }

    /// Checks that every live client has its assignment, and that together they have all subscribed partitions.
    fn check_settled(&self) {
        let alive: Vec<_> = self.clients.iter().filter(|client| client.is_alive).collect();
        let group = &self.fixture.group;
        assert_eq!(group.member_count(), alive.len());
        let expected = if alive.is_empty() { ConsumerGroupPhase::Empty } else { ConsumerGroupPhase::Stable };
        assert_eq!(group.phase(), expected, "{group:#?}");
        let mut all = Vec::new();
        for client in &alive {
            assert_eq!(client.owned, self.fixture.assigned(&client.member_id), "{client:?}");
            all.extend(client.owned.iter());
            let reads = |name: &str| client.names.contains(&name) || client.pattern.is_some_and(|_| name != "c");
            let ids = self.fixture.topics.topics.iter().filter(|(name, _)| reads(name)).map(|(_, view)| view.topic_id);
            let ids: Vec<_> = ids.collect();
            assert!(client.owned.iter().all(|partition| ids.contains(&partition.topic_id)), "{client:?}");
        }
        let is_read = |name: &str| {
            alive.iter().any(|client| client.names.contains(&name) || client.pattern.is_some_and(|_| name != "c"))
        };
        let read = self.fixture.topics.topics.iter().filter(|(name, _)| is_read(name));
        assert_eq!(all.len(), read.map(|(_, view)| view.partition_count as usize).sum::<usize>());
    }

    /// Checks that the durable epochs of the group never decrease.
    fn check_epochs(&self) {
        let mut group = Generation(0);
        let mut target = Generation(0);
        for record in &self.fixture.records {
            match record {
                ConsumerRecord::Group(Some(stored)) => {
                    assert!(stored.epoch >= group);
                    group = stored.epoch;
                }
                ConsumerRecord::TargetEpoch(Some(epoch)) => {
                    assert!(*epoch >= target);
                    target = *epoch;
                }
                _ => {}
            }
        }
    }
}

/// Returns a random subscription: some names, or a pattern that matches all names but the last.
fn wish(rng: &mut SmallRng) -> (Vec<&'static str>, Option<&'static str>) {
    if rng.random_ratio(1, 5) {
        return (Vec::new(), Some("[ab]"));
    }
    let names: Vec<_> = NAMES.into_iter().filter(|_| rng.random_bool(0.6)).collect();
    (if names.is_empty() { vec!["a"] } else { names }, None)
}

impl Client {
    fn new(number: u32, rng: &mut SmallRng) -> Client {
        let (names, pattern) = wish(rng);
        let instance = rng.random_bool(0.4).then(|| format!("instance-{number}"));
        let mut client = Client {
            number,
            starts: 0,
            instance,
            member_id: String::new(),
            epoch: 0,
            owned: PartitionSet::default(),
            goal: PartitionSet::default(),
            takes_at: None,
            revokes_at: None,
            revoked_until: None,
            names,
            pattern,
            is_full: true,
            reports_timeouts: rng.random_bool(0.5),
            next_at: 0,
            asking: None,
            heard_at: 0,
            is_alive: false,
        };
        client.start(0);
        client
    }

    /// Starts the client again, with a new member id and without partitions.
    fn start(&mut self, now: u64) {
        self.starts += 1;
        self.member_id = format!("member-{}-{}", self.number, self.starts);
        self.abandon();
        self.asking = None;
        self.next_at = now;
        self.heard_at = now;
        self.is_alive = true;
    }

    /// Gives up all partitions. The next heartbeat joins again.
    fn abandon(&mut self) {
        self.epoch = 0;
        self.owned = PartitionSet::default();
        self.goal = PartitionSet::default();
        self.takes_at = None;
        self.revokes_at = None;
        self.revoked_until = None;
        self.is_full = true;
    }

    fn request(&self, client: usize, request: u64) -> SentHeartbeat {
        let is_full = self.is_full || self.epoch == 0;
        SentHeartbeat {
            client,
            starts: self.starts,
            request,
            member_id: self.member_id.clone(),
            epoch: self.epoch,
            instance: self.instance.clone(),
            owned: is_full.then(|| self.owned.clone()),
            subscription: is_full.then(|| (self.names.clone(), self.pattern)),
        }
    }
}

fn run(seed: u64) {
    println!("OUZEL_GROUP_SEED={seed}");
    let mut world = World::new(seed);
    for _ in 0..world.rng.random_range(20..2_000) {
        if world.rng.random_ratio(1, 60) {
            world.disturb();
        }
        world.step();
    }
    // After any schedule, every client must have its assignment once nothing is disturbed for a few sessions and
    // rebalances.
    world.lost = 0;
    for _ in 0..(3 * (SESSION_MS + REBALANCE_MS) / 50) {
        world.step();
    }
    world.check_settled();
    world.check_epochs();
}

#[test]
#[ignore = "slow: a long search"]
fn random_schedules_never_give_a_partition_twice_and_settle() {
    if let Ok(seed) = std::env::var("OUZEL_GROUP_SEED") {
        return run(seed.parse().expect("a number"));
    }
    (0..400).for_each(run);
}
