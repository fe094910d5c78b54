//! Random schedules for one transactional id and two partitions (rules X1 to X8). Messages are delayed, lost and
//! repeated. Leaders fail and lose writes that are not durable. A deposed coordinator keeps responding, and partitions
//! forget the producer. At the end, every transaction must be whole or absent, as its client was told.
//!
//! The schedules assume that no batch outlives the forgetting of its producer, and that a marker from before the last
//! one is not the first thing that the partition learns about that producer afterwards.
//!
//! `OUZEL_SEED` replays one schedule and prints its events. `OUZEL_SEED_COUNT` sets the number of schedules.

mod client;
mod host;
mod partition;

use std::sync::atomic::{AtomicU64, Ordering};

use ouzel_broker_core::coordination::Now;
use ouzel_protocol::mutation::Mutation;
use ouzel_protocol::peer::{ResolveRequest, TransactionVerification, Verified, VerifyRequest};
use ouzel_protocol::{ErrorCode, Marker, ProducerEpoch, ProducerIdentity};
use ouzel_transactions::{Request, Response};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use crate::at;
use client::{Client, KnownOutcome};
use host::Host;
use partition::Partition;

const SEED_COUNT: u64 = 1_000;
/// Schedules within which each mutation must break a promise.
const SEARCH_COUNT_MAX: u64 = 20_000;
const STEP_COUNT: u64 = 2_000;
const STEP_MS: u64 = 5;

/// The number that connects a response with its request.
type Call = u64;

#[derive(Clone, Copy, Debug, PartialEq)]
struct Batch {
    call: Call,
    producer: ProducerIdentity,
    sequence: u32,
    value: u64,
    joins: bool,
}

#[derive(Clone, Debug)]
enum Message {
    Client(Call, Response),
    Coordinator(ToCoordinator),
    Partition(usize, ToPartition),
}

#[derive(Clone, Debug)]
enum ToCoordinator {
    Request(Call, Request),
    Verify(Call, VerifyRequest),
    Resolve(Call, ResolveRequest),
    Marked(usize, Marker),
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum ToPartition {
    Batch(Batch),
    /// Has the epoch of the transaction's batches.
    Marker(Marker, ProducerEpoch),
    Verified(Call, Result<Verified, ErrorCode>),
    Resolved(Call, Option<TransactionVerification>),
}

/// The surroundings that all parties share.
struct Network {
    rng: SmallRng,
    now: Now,
    messages: Vec<Message>,
    last_number: u64,
}

impl Network {
    fn send(&mut self, message: Message) {
        self.messages.push(message);
    }

    /// Returns a number that nobody has had.
    fn fresh(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }

    fn happens(&mut self, probability: f64) -> bool {
        self.rng.random_bool(probability)
    }

    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.rng.random_range(0..choices.len())]
    }
}

/// The probabilities that differ between schedules.
struct FaultProbabilities {
    coordinator_fails: f64,
    partition_fails: f64,
    forgets: f64,
    reaches_deposed: f64,
    delays: f64,
}

struct World {
    network: Network,
    odds: FaultProbabilities,
    delayed: Vec<Message>,
    client: Client,
    host: Host,
    deposed: Option<Host>,
    partitions: [Partition; 2],
    is_traced: bool,
}

impl World {
    fn new(seed: u64, is_traced: bool) -> Self {
        let mut network = Network { rng: SmallRng::seed_from_u64(seed), now: at(0), messages: vec![], last_number: 0 };
        let odds = FaultProbabilities {
            coordinator_fails: network.pick(&[0.001, 0.004, 0.015]),
            partition_fails: network.pick(&[0.001, 0.01, 0.03]),
            forgets: network.pick(&[0.0, 0.5]),
            reaches_deposed: network.pick(&[0.1, 0.3]),
            delays: network.pick(&[0.03, 0.1]),
        };
        let (client, host) = (Client::new(&mut network), Host::start(&[], &mut network));
        let partitions = [0, 1].map(|index| Partition::start(index, Vec::new()));
        Self { network, odds, delayed: Vec::new(), client, host, deposed: None, partitions, is_traced }
    }

    fn trace(&self, event: std::fmt::Arguments<'_>) {
        if self.is_traced {
            eprintln!("{} ms: {event}", self.network.now.monotonic.0);
        }
    }

    fn step(&mut self) {
        let index = self.network.rng.random_range(0..2);
        if self.network.happens(self.odds.coordinator_fails) {
            let next = self.host.depose(&mut self.network);
            self.deposed = Some(std::mem::replace(&mut self.host, next));
            self.trace(format_args!("a new coordinator has {:?}", self.host.state()));
        }
        if self.network.happens(self.odds.partition_fails) {
            self.partitions[index].fail(&mut self.network);
            self.trace(format_args!("partition {index} has a new leader"));
        }
        let network = &mut self.network;
        match network.rng.random_range(0..100) {
            0..60 => self.transmit(),
            60..70 => self.host.sync(network),
            70..82 => self.partitions[index].sync(network),
            82..85 if network.happens(self.odds.forgets) => self.forget(index),
            85..90 => self.host.tick(network),
            90 => self.deposed.iter_mut().for_each(|deposed| deposed.tick(network)),
            91 => self.partitions[index].tick(network),
            92..94 if !self.delayed.is_empty() => {
                let message = self.delayed.swap_remove(network.rng.random_range(0..self.delayed.len()));
                self.deliver(message);
            }
            94.. if network.messages.len() < 2 => self.client.time_out(network),
            _ => {}
        }
    }

    /// Delivers, delays, repeats or loses one message.
    fn transmit(&mut self) {
        let network = &mut self.network;
        if network.messages.is_empty() {
            return;
        }
        let message = network.messages.swap_remove(network.rng.random_range(0..network.messages.len()));
        if network.happens(self.odds.delays) {
            return self.delayed.extend(network.happens(0.8).then_some(message));
        }
        if matches!(message, Message::Partition(_, ToPartition::Marker(..))) && network.happens(0.25) {
            self.delayed.push(message.clone());
        }
        self.deliver(message);
    }

    fn deliver(&mut self, message: Message) {
        let is_misled = self.deposed.is_some() && self.network.happens(self.odds.reaches_deposed);
        self.trace(format_args!("{message:?}, to the deposed coordinator if any: {is_misled}"));
        match message {
            Message::Client(call, response) => self.client.receive(call, &response, &mut self.network),
            Message::Partition(index, message) => self.partitions[index].receive(message, &mut self.network),
            Message::Coordinator(message) => {
                let host = self.deposed.as_mut().filter(|_| is_misled).unwrap_or(&mut self.host);
                host.receive(message, &mut self.network);
            }
        }
    }

    /// Lets a partition forget its producers. That takes a day, so no batch is still on its way.
    fn forget(&mut self, index: usize) {
        if self.partitions[index].forget() {
            self.trace(format_args!("partition {index} forgets"));
            let stays =
                |message: &Message| !matches!(message, Message::Partition(to, ToPartition::Batch(_)) if *to == index);
            self.network.messages.retain(stays);
            self.delayed.retain(stays);
        }
    }

    /// Ends all faults and the client. Lets the timeouts pass.
    fn heal(&mut self) {
        self.deposed = None;
        self.network.messages.append(&mut self.delayed);
        for _ in 0..12 {
            self.network.now = at(self.network.now.monotonic.0 + 30_000);
            self.host.tick(&mut self.network);
            self.partitions.iter_mut().for_each(|partition| partition.tick(&mut self.network));
            for _ in 0..6 {
                self.host.sync(&mut self.network);
                self.partitions.iter_mut().for_each(|partition| partition.sync(&mut self.network));
                let messages = std::mem::take(&mut self.network.messages).into_iter();
                messages.filter(|message| !matches!(message, Message::Client(..))).for_each(|one| self.deliver(one));
            }
        }
    }

    /// Checks the promises. Returns the number of commits.
    fn check(&self) -> usize {
        assert!(self.host.state().is_none_or(|state| state.transactions().next().is_none()), "a transaction hangs");
        let visible: Vec<u64> = self.partitions.iter().flat_map(Partition::committed_values).collect();
        for (values, fate) in self.client.history() {
            let count = |value: &u64| visible.iter().filter(|seen| *seen == value).count();
            let counts: Vec<usize> = values.iter().map(count).collect();
            let is_all = |expected| counts.iter().all(|count| *count == expected);
            let is_kept =
                (is_all(0) && *fate != KnownOutcome::Committed) || (is_all(1) && *fate != KnownOutcome::Aborted);
            assert!(is_kept, "the values {values:?} of a transaction that is {fate:?} are read {counts:?} times");
        }
        self.client.history().iter().filter(|(_, fate)| *fate == KnownOutcome::Committed).count()
    }
}

/// A guard that prints the seed when a schedule panics.
struct SeedOnPanic(u64);

impl Drop for SeedOnPanic {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("replay with OUZEL_SEED={}", self.0);
        }
    }
}

/// Runs one schedule. Returns the number of its commits.
fn run(seed: u64, is_traced: bool) -> usize {
    let _guard = SeedOnPanic(seed);
    let mut world = World::new(seed, is_traced);
    for step in 1..STEP_COUNT {
        world.network.now = at(step * STEP_MS);
        world.step();
    }
    world.heal();
    world.check()
}

fn number_in(variable: &str) -> Option<u64> {
    std::env::var(variable).ok().map(|text| text.parse().expect("a number"))
}

#[test]
fn every_transaction_is_whole_or_absent_in_any_schedule() {
    if let Some(seed) = number_in("OUZEL_SEED") {
        run(seed, true);
        return;
    }
    let seed_count = number_in("OUZEL_SEED_COUNT").unwrap_or(SEED_COUNT);
    let commit_count: usize = (0..seed_count).map(|seed| run(seed, false)).sum();
    println!("{commit_count} commits in {seed_count} schedules");
    assert!(commit_count as u64 > 2 * seed_count, "the schedules test too little");
}

/// Checks that a schedule fails with a mutation, and passes without it.
fn assert_caught(mutation: Mutation) {
    let last_seed = AtomicU64::new(0);
    mutation.assert_caught_by(|| {
        for seed in (0..SEARCH_COUNT_MAX).take_while(|_| mutation.is_active()) {
            last_seed.store(seed, Ordering::Relaxed);
            run(seed, false);
        }
    });
    run(last_seed.into_inner(), false);
}

#[test]
fn a_stranger_needs_a_recorded_verification() {
    assert_caught(Mutation::StrangerOnFastPath);
}

#[test]
fn a_marker_closes_only_its_own_range() {
    assert_caught(Mutation::MarkerIgnoresNumber);
}

#[test]
fn an_addition_must_wait_for_the_last_markers() {
    assert_caught(Mutation::AddDoesNotWait);
}

#[test]
fn a_decision_must_wait_for_the_last_markers() {
    assert_caught(Mutation::DecisionDoesNotWait);
}

#[test]
fn a_success_needs_a_record() {
    assert_caught(Mutation::SuccessFromMemory);
}

#[test]
fn an_old_connection_must_not_end_a_transaction() {
    assert_caught(Mutation::OldConnectionAccepted);
}

#[test]
fn an_end_of_protocol_2_must_raise_the_epoch() {
    assert_caught(Mutation::EndKeepsEpoch);
}
